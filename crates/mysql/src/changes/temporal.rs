//! Formats dates and times of all binlog formats. Out-of-range fields are printed as they are.

use plimsoll_node::wall_clock::Time;

use crate::binlog::ColumnType;
use crate::binlog::number::{big_endian, signed, unsigned};

/// What a MySQL TIME, DATETIME or DATE consists of, before it is text.
struct Parts {
    /// Years, months, days; years in 17 bits with months as thirteenths.
    date: u64,
    /// Hours, minutes, seconds, in bits from 12, from 6, from 0.
    time: u64,
}

/// The text of a value of type 7, 10-14 or 17-19. `None` if the bytes are malformed.
pub fn text(kind: ColumnType, bytes: &[u8]) -> Option<String> {
    if let Some(digits) = kind.old_fraction() {
        return with_old_fraction(kind.code, digits, big_endian(bytes)?);
    }
    match kind.code {
        10 | 14 => date(unsigned(bytes)?),
        11 => {
            let digits = signed(bytes)?;
            let (sign, digits) = (if digits < 0 { "-" } else { "" }, digits.unsigned_abs());
            Some(format!("{sign}{}", clock(digits / 10_000, digits / 100 % 100, digits % 100)))
        }
        12 => {
            let digits = unsigned(bytes)?;
            let (date, time) = (digits / 1_000_000, digits % 1_000_000);
            let date = day(date / 10_000, date / 100 % 100, date % 100);
            Some(format!("{date}T{}", clock(time / 10_000, time / 100 % 100, time % 100)))
        }
        7 => timestamp(unsigned(bytes)?, ""),
        17 => {
            let (seconds, fraction) = bytes.split_at_checked(4)?;
            let seconds = u64::from(u32::from_be_bytes(seconds.try_into().ok()?));
            timestamp(seconds, &self::fraction(kind, big_endian(fraction)?))
        }
        18 => {
            let (whole, fraction) = bytes.split_at_checked(5)?;
            // The highest bit is set in every date.
            let whole = big_endian(whole)? & !(1 << 39);
            let text = date_time(&Parts { date: whole >> 17, time: whole & 0x1_ffff });
            Some(format!("{text}{}", self::fraction(kind, big_endian(fraction)?)))
        }
        19 => time(kind, bytes),
        _ => None,
    }
}

/// The formats of MariaDB 5.3, which count in units of the last digit.
fn with_old_fraction(code: u8, digits: u16, value: u64) -> Option<String> {
    /// The offset in seconds that is added to a stored TIME.
    const TIME_ZERO: u64 = 839 * 3600;
    let (units, width) = (10u64.pow(digits.into()), usize::from(digits));
    let fraction = |value: u64| format!(".{:0width$}", value % units);
    let time = |seconds: u64| clock(seconds / 3600, seconds / 60 % 60, seconds % 60);
    match code {
        7 => {
            let bits = 8 * digits.div_ceil(2);
            timestamp(value >> bits, &fraction(value & ((1 << bits) - 1)))
        }
        11 => {
            let (sign, value) = (
                if value < TIME_ZERO * units { "-" } else { "" },
                value.abs_diff(TIME_ZERO * units),
            );
            Some(format!("{sign}{}{}", time(value / units), fraction(value)))
        }
        _ => Some(format!(
            "{}T{}{}",
            packed_day(value / units / 86_400),
            time(value / units % 86_400),
            fraction(value)
        )),
    }
}

/// A signed number, offset by half its range: whole seconds in the high bits, and the fraction in the low bits.
fn time(kind: ColumnType, bytes: &[u8]) -> Option<String> {
    let fraction_bytes = bytes.len().checked_sub(3).filter(|&len| len <= 3)?;
    let bits = 8 * u32::try_from(fraction_bytes).ok()?;
    let value = i64::try_from(big_endian(bytes)?).ok()? - (0x80_0000 << bits);
    let sign = if value < 0 { "-" } else { "" };
    let value = value.unsigned_abs();
    let (whole, fraction) = (value >> bits, value & ((1 << bits) - 1));
    Some(format!("{sign}{}{}", packed_clock(whole), self::fraction(kind, fraction)))
}

/// `.` and as many digits as the type has. Each stored byte holds two digits.
fn fraction(kind: ColumnType, value: u64) -> String {
    let digits = usize::from(kind.meta.min(6));
    let width = digits.div_ceil(2) * 2;
    let all = format!("{value:0width$}");
    match all.get(..digits) {
        Some(shown) if digits > 0 => format!(".{shown}"),
        _ => String::new(),
    }
}

fn timestamp(seconds: u64, fraction: &str) -> Option<String> {
    // The zero date. With a fraction, it is MariaDB's first second of 1970.
    if seconds == 0 && fraction.trim_matches(['.', '0']).is_empty() {
        return Some(format!("0000-00-00T00:00:00{fraction}Z"));
    }
    let text = Time::from_micros(i64::try_from(seconds).ok()?.checked_mul(1_000_000)?).to_string();
    Some(format!("{}{fraction}Z", text.get(..19)?))
}

fn date(packed: u64) -> Option<String> {
    Some(day(packed >> 9, packed >> 5 & 15, packed & 31))
}

/// `2026-11-21`
pub fn day(year: u64, month: u64, day: u64) -> String {
    format!("{year:04}-{month:02}-{day:02}")
}

/// `23:59:59`
pub fn clock(hours: u64, minutes: u64, seconds: u64) -> String {
    format!("{hours:02}:{minutes:02}:{seconds:02}")
}

fn packed_clock(packed: u64) -> String {
    clock(packed >> 12, packed >> 6 & 63, packed & 63)
}

fn packed_day(packed: u64) -> String {
    let months = packed >> 5;
    day(months / 13, months % 13, packed & 31)
}

fn date_time(parts: &Parts) -> String {
    format!("{}T{}", packed_day(parts.date), packed_clock(parts.time))
}

/// A date or time inside a MySQL JSON document, as the server prints it. It is a signed 8-byte number, with
/// microseconds in the low bits.
pub fn in_json(code: u8, bytes: &[u8]) -> Option<String> {
    let value = i64::from_le_bytes(bytes.try_into().ok()?);
    let sign = if value < 0 { "-" } else { "" };
    let value = value.unsigned_abs();
    let (whole, micros) = (value >> 24, value & 0xff_ffff);
    Some(match code {
        10 => packed_day(whole >> 17),
        11 => format!("{sign}{}.{micros:06}", packed_clock(whole)),
        7 | 12 => {
            let clock = packed_clock(whole & 0x1_ffff);
            format!("{} {clock}.{micros:06}", packed_day(whole >> 17))
        }
        _ => return None,
    })
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn texts() {
        let text = |code, meta, bytes: &[u8]| text(ColumnType { code, meta }, bytes).unwrap();
        assert_eq!(text(10, 0, &[0x21, 0x00, 0x00]), "0000-01-01");
        assert_eq!(text(19, 2, &[0x7f, 0xff, 0xff, 0xff]), "-00:00:00.01");
        assert_eq!(text(19, 0, &[0x80, 0x00, 0x00]), "00:00:00");
        assert_eq!(text(17, 0, &[0, 0, 0, 1]), "1970-01-01T00:00:01Z");
        assert_eq!(text(17, 3, &[0, 0, 0, 0, 0, 0]), "0000-00-00T00:00:00.000Z");
        assert_eq!(text(17, 2, &[0, 0, 0, 0, 6]), "1970-01-01T00:00:00.06Z");
        assert_eq!(text(7, 0, &[0xff; 4]), "2106-02-07T06:28:15Z");
        assert_eq!(text(12, 0, &20_200_102_030_405_u64.to_le_bytes()), "2020-01-02T03:04:05");
    }

    #[test]
    fn only_bytes_of_a_possible_length_are_a_value() {
        // Integers have up to 8 bytes; fractions follow 4, 5 or 3 bytes. Six 0xff overflow a TIMESTAMP.
        for (code, lengths) in [
            (7, 0..=5),
            (10, 0..=8),
            (11, 0..=8),
            (12, 0..=8),
            (14, 0..=8),
            (17, 4..=12),
            (18, 5..=13),
            (19, 3..=6),
        ] {
            for len in [0, 1, 2, 3, 4, 5, 6, 8, 9, 20] {
                for meta in [0, 1, 6, 255] {
                    let text = text(ColumnType { code, meta }, &vec![0xff; len]);
                    assert_eq!(text.is_some(), lengths.contains(&len), "{code}, {len}: {text:?}");
                }
            }
        }
    }
}
