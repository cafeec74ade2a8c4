//! A timestamp that names the same instant in every cluster, as text: `timestamp:COUNTER.ID` or `timestamp:TIME`.

use std::fmt;
use std::str::FromStr;

use wal::{Lsn, Timestamp};

use crate::wall_clock::Time;

const PREFIX: &str = "timestamp:";
/// The counters that are Unix microseconds: the years 2005 to 2112. Older releases count from 1.
pub const CLOCK_COUNTERS: std::ops::Range<u64> = 1 << 50..1 << 52;

/// Includes every record with this timestamp or a lower one.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub struct Cut(pub Timestamp);

impl Cut {
    /// Whether `text` has the prefix of a cut, even if the rest is invalid.
    pub fn is_meant(text: &str) -> bool {
        text.starts_with(PREFIX)
    }

    /// `None` if the timestamp does not follow a clock, and so means nothing in another cluster.
    pub fn time(self) -> Option<Time> {
        let counter = self.0.counter();
        CLOCK_COUNTERS.contains(&counter).then(|| Time::from_micros(counter.cast_signed()))
    }

    /// The last record that it includes, given the first record with this timestamp or a higher one.
    pub fn last_record(self, (lsn, timestamp): (Lsn, Timestamp)) -> Option<Lsn> {
        if timestamp == self.0 { Some(lsn) } else { lsn.previous() }
    }
}

/// The reverse of a timestamp's `Display`.
pub fn parse_timestamp(text: &str) -> Option<Timestamp> {
    let (counter, id) = text.split_once('.')?;
    Timestamp::new(counter.parse().ok()?, id.parse().ok()?)
}

impl FromStr for Cut {
    type Err = String;

    fn from_str(text: &str) -> Result<Cut, String> {
        let rest = text.trim().strip_prefix(PREFIX).unwrap_or_default();
        let of_time = || {
            // A number could be a counter or Unix seconds.
            let time = rest.parse::<Time>().ok().filter(|_| rest.contains('-'))?;
            Timestamp::new(time.micros().try_into().ok()?, u8::MAX)
        };
        parse_timestamp(rest).or_else(of_time).map(Cut).ok_or_else(|| {
            "expected timestamp:2026-11-21T12:00:00Z, or timestamp:COUNTER.ID as Plimsoll prints it"
                .to_owned()
        })
    }
}

impl fmt::Display for Cut {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{PREFIX}{}", self.0)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_time_includes_its_whole_microsecond() {
        let cut: Cut = "timestamp:2026-11-21T13:00:00.5+01:00".parse().unwrap();
        assert_eq!(cut.to_string(), "timestamp:1795262400500000.255");
        assert_eq!(cut.time().unwrap().to_string(), "2026-11-21T12:00:00.500000Z");
        assert_eq!(cut.to_string().parse(), Ok(cut));
        assert_eq!("timestamp:7.1".parse::<Cut>().unwrap().time(), None);
        for wrong in [
            "",
            "7.1",
            "timestamp:",
            "timestamp:1795262400",
            "timestamp:7.256",
            "timestamp:1960-01-01",
        ] {
            assert!(wrong.parse::<Cut>().is_err(), "{wrong}");
        }
    }
}
