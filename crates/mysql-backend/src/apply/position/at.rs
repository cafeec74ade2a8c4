//! A GTID set or a binlog position, and its text form. Pure.

use std::fmt;
use std::str::FromStr;

use plimsoll_mysql::binlog::GtidSet;
use wal::BinlogPosition;

use crate::apply::Error;

/// A position at the source, as backup tools record it.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum At {
    /// All transactions of the set, and no other.
    Gtids(GtidSet),
    /// The end of a transaction in the source's binlog.
    Position(BinlogPosition),
}

impl fmt::Display for At {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            At::Gtids(GtidSet::Mysql(set)) => set.fmt(f),
            At::Gtids(GtidSet::Mariadb(list)) => list.fmt(f),
            At::Position(position) => position.fmt(f),
        }
    }
}

impl FromStr for At {
    type Err = Error;

    fn from_str(text: &str) -> Result<At, Error> {
        let bad = || Error::BadPosition { text: text.to_owned() };
        let text = text.trim();
        if let Ok(set) = text.parse::<GtidSet>() {
            return if set.is_empty() { Err(bad()) } else { Ok(At::Gtids(set)) };
        }
        let (file, offset) = text.rsplit_once(':').ok_or_else(bad)?;
        let offset = offset.parse().map_err(|_| bad())?;
        if file.is_empty() || file.contains(['/', ' ']) {
            return Err(bad());
        }
        Ok(At::Position(BinlogPosition::new(file, offset)))
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn gtid_sets_and_binlog_positions_are_distinguished() {
        for (text, at) in [
            ("bin.000001:1234", "position"),
            ("0-11-5", "gtids"),
            ("0-11-5,1-11-7", "gtids"),
            ("3e11fa47-71ca-11e1-9e33-c80aa9429562:1-5", "gtids"),
        ] {
            let found = text.parse::<At>().unwrap();
            assert_eq!(matches!(found, At::Position(_)), at == "position", "{text}");
            assert_eq!(found.to_string(), text);
        }
        for bad in ["", "bin.000001", "bin.000001:x", "/var/lib/bin.1:4"] {
            assert!(bad.parse::<At>().is_err(), "{bad}");
        }
    }
}
