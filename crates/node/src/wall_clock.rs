//! Wall-clock times as people write them. UTC unless an offset is given, and always printed as
//! UTC: a log is read on many machines.

use std::fmt;
use std::str::FromStr;

use jiff::SignedDuration;
use jiff::civil::{self, DateTime};

const MICROS: i64 = 1_000_000;
const EPOCH: DateTime = civil::date(1970, 1, 1).at(0, 0, 0, 0);

/// Microseconds since 1970 UTC.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct Time(i64);

impl Time {
    pub fn from_micros(micros: i64) -> Time {
        Time(micros)
    }

    /// By this machine's clock.
    pub fn now() -> Time {
        #[cfg(feature = "sim")]
        if let Some(micros) = crate::simulation::now_micros() {
            return Time(micros);
        }
        let since = std::time::SystemTime::now().duration_since(std::time::UNIX_EPOCH);
        Time(since.map_or(0, |since| i64::try_from(since.as_micros()).unwrap_or(i64::MAX)))
    }

    /// Microseconds since 1970 UTC.
    pub fn micros(self) -> i64 {
        self.0
    }
}

impl FromStr for Time {
    type Err = String;

    fn from_str(text: &str) -> Result<Time, String> {
        let micros = parse_seconds(text).or_else(|| parse_date(text.trim()));
        micros.map(Time).ok_or_else(|| {
            format!(
                "invalid time {text:?}: write 2026-11-21T12:00:00Z, 2026-11-21T14:00:00+02:00 or \
                 seconds since 1970"
            )
        })
    }
}

/// `seconds[.fraction]`
fn parse_seconds(text: &str) -> Option<i64> {
    let (whole, fraction) = text.split_once('.').unwrap_or((text, ""));
    let seconds: i64 = whole.parse().ok()?;
    seconds.checked_mul(MICROS)?.checked_add(parse_fraction(fraction)?)
}

fn parse_fraction(digits: &str) -> Option<i64> {
    if digits.len() > 6 || !digits.bytes().all(|byte| byte.is_ascii_digit()) {
        return None;
    }
    format!("{digits:0<6}").parse().ok()
}

/// `YYYY-MM-DD[THH:MM[:SS[.fraction]]][Z|UTC|+HH[[:]MM]]`
fn parse_date(text: &str) -> Option<i64> {
    let utc = ["Z", "z", "UTC"].iter().find_map(|zone| text.strip_suffix(zone));
    let text = utc.unwrap_or(text).trim_end();
    let (date, time) = text.split_once(['T', 't', ' ']).unwrap_or((text, "00:00"));
    let (time, offset) = match time.find(['+', '-']) {
        Some(sign) if utc.is_none() => (time[..sign].trim_end(), parse_offset(&time[sign..])?),
        _ => (time, 0),
    };
    let (time, fraction) = time.split_once('.').unwrap_or((time, ""));
    let [year @ 1..=9999, month, day] = numbers(date, '-')?[..] else { return None };
    let (hour, minute, second) = match numbers(time, ':')?[..] {
        [hour, minute] if fraction.is_empty() => (hour, minute, 0),
        [hour, minute, second] => (hour, minute, second),
        _ => return None,
    };
    let [Ok(month), Ok(day), Ok(hour), Ok(minute), Ok(second)] =
        [month, day, hour, minute, second].map(i8::try_from)
    else {
        return None;
    };
    let local = DateTime::new(year, month, day, hour, minute, second, 0).ok()?;
    let seconds = local.duration_since(EPOCH).as_secs() - offset;
    // Nanoseconds, as `date` prints them, are cut off.
    let digits = fraction.bytes().all(|byte| byte.is_ascii_digit()).then_some(fraction)?;
    Some(seconds * MICROS + parse_fraction(&digits[..digits.len().min(6)])?)
}

/// `+02:00`, `+0200` or `+02`, in seconds.
fn parse_offset(text: &str) -> Option<i64> {
    let (sign, rest) = text.split_at_checked(1)?;
    let (hours, minutes) = rest.split_at_checked(2)?;
    let minutes =
        if minutes.is_empty() { "00" } else { minutes.strip_prefix(':').unwrap_or(minutes) };
    let [hours @ 0..24, minutes @ 0..60] =
        numbers(&format!("{hours}:{minutes}"), ':').filter(|_| minutes.len() == 2)?[..]
    else {
        return None;
    };
    let seconds = i64::from(hours * 60 + minutes) * 60;
    Some(if sign == "-" { -seconds } else { seconds })
}

fn numbers(text: &str, separator: char) -> Option<Vec<i16>> {
    let digits = |part: &str| part.bytes().all(|byte| byte.is_ascii_digit());
    text.split(separator).map(|part| part.parse().ok().filter(|_| digits(part))).collect()
}

impl fmt::Display for Time {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let (seconds, micros) = (self.0.div_euclid(MICROS), self.0.rem_euclid(MICROS));
        match EPOCH.checked_add(SignedDuration::from_secs(seconds)) {
            Ok(time) => write!(f, "{time}.{micros:06}Z"),
            // Beyond the year 9999.
            Err(_) => write!(f, "{seconds}.{micros:06}"),
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn an_offset_is_converted_to_utc() {
        for text in [
            "2026-11-21T14:00:00+02:00",
            "2026-11-21 14:00:00 +0200",
            "2026-11-21 14:00+02",
            "2026-11-21T06:30:00-05:30",
            "2026-11-22T01:00:00.000000999+13:00",
            "2026-11-21 12:00:00 UTC",
            "2026-11-21 12:0:0",
            "1795262400",
        ] {
            let time = text.parse::<Time>().map(|time| time.to_string());
            assert_eq!(time.as_deref(), Ok("2026-11-21T12:00:00.000000Z"), "{text}");
        }
    }

    #[test]
    fn an_unclear_zone_is_refused() {
        for zone in ["+02:00Z", "+24:00", "+02:60", "+2", "+02:00:30", "+02:00 x", " CET", "+"] {
            let text = format!("2026-11-21T14:00:00{zone}");
            assert!(text.parse::<Time>().is_err(), "{text}");
        }
    }

    #[test]
    fn the_largest_time_prints_and_reads_back() {
        let time = Time::from_micros(i64::MAX);
        assert_eq!(time.to_string().parse(), Ok(time));
        let last_date = "9999-12-31T23:59:59.999999Z";
        assert_eq!(last_date.parse::<Time>().unwrap().to_string(), last_date);
    }
}
