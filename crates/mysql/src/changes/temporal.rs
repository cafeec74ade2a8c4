//! Formats dates and times of all binlog formats. Out-of-range fields are printed as they are.

use jiff::SignedDuration;

use super::Text;
use crate::binlog::number::{big_endian, signed, unsigned};
use crate::binlog::{ColumnType, Digits};

/// The text of a value of type 7, 10-14 or 17-19. `None` if the bytes are malformed.
pub fn text(kind: ColumnType, bytes: &[u8]) -> Option<Text> {
    let mut digits = Digits::default();
    match kind.old_fraction() {
        Some(width) => with_old_fraction(kind.code, width, big_endian(bytes)?, &mut digits)?,
        None => write(kind, bytes, &mut digits)?,
    };
    digits.text().map(Text::from)
}

fn write<'a>(kind: ColumnType, bytes: &[u8], out: &'a mut Digits) -> Option<&'a mut Digits> {
    Some(match kind.code {
        10 | 14 => {
            let packed = unsigned(bytes)?;
            out.day(packed >> 9, packed >> 5 & 15, packed & 31)
        }
        11 => {
            let digits = signed(bytes)?;
            out.sign(digits < 0).decimal_clock(digits.unsigned_abs())
        }
        12 => {
            let digits = unsigned(bytes)?;
            let (date, time) = (digits / 1_000_000, digits % 1_000_000);
            out.day(date / 10_000, date / 100 % 100, date % 100).push(b'T').decimal_clock(time)
        }
        7 => out.timestamp(unsigned(bytes)?, (0, 0))?,
        17 => {
            let (seconds, rest) = bytes.split_at_checked(4)?;
            out.timestamp(big_endian(seconds)?, fraction(kind, big_endian(rest)?))?
        }
        18 => {
            let (whole, rest) = bytes.split_at_checked(5)?;
            // The highest bit is set in every date.
            let whole = big_endian(whole)? & !(1 << 39);
            out.packed_day(whole >> 17).push(b'T').packed_clock(whole & 0x1_ffff);
            out.fraction(fraction(kind, big_endian(rest)?))
        }
        // A signed number, offset by half its range: whole seconds in the high bits, and the fraction in the low bits.
        19 => {
            let fraction_bytes = bytes.len().checked_sub(3).filter(|&len| len <= 3)?;
            let bits = 8 * u32::try_from(fraction_bytes).ok()?;
            let value = i64::try_from(big_endian(bytes)?).ok()? - (0x80_0000 << bits);
            let size = value.unsigned_abs();
            out.sign(value < 0).packed_clock(size >> bits);
            out.fraction(fraction(kind, size & ((1 << bits) - 1)))
        }
        _ => return None,
    })
}

/// The formats of MariaDB 5.3, which count in units of the last digit.
fn with_old_fraction(code: u8, width: u16, value: u64, out: &mut Digits) -> Option<&mut Digits> {
    /// The offset in seconds that is added to a stored TIME.
    const TIME_ZERO: u64 = 839 * 3600;
    let units = 10u64.pow(width.into());
    let fraction = |value: u64| (value % units, usize::from(width));
    Some(match code {
        7 => {
            let bits = 8 * width.div_ceil(2);
            out.timestamp(value >> bits, fraction(value & ((1 << bits) - 1)))?
        }
        11 => {
            let size = value.abs_diff(TIME_ZERO * units);
            out.sign(value < TIME_ZERO * units).seconds(size / units).fraction(fraction(size))
        }
        _ => {
            out.packed_day(value / units / 86_400).push(b'T');
            out.seconds(value / units % 86_400).fraction(fraction(value))
        }
    })
}

/// The fraction's value, and its number of digits. Each stored byte holds two digits.
fn fraction(kind: ColumnType, stored: u64) -> (u64, usize) {
    let width = usize::from(kind.meta.min(6));
    (if width % 2 == 1 { stored / 10 } else { stored }, width)
}

impl Digits {
    fn sign(&mut self, is_negative: bool) -> &mut Digits {
        if is_negative { self.push(b'-') } else { self }
    }

    fn day(&mut self, year: u64, month: u64, day: u64) -> &mut Digits {
        self.number(year, 4).push(b'-').number(month, 2).push(b'-').number(day, 2)
    }

    /// Years and months are in 17 bits, with months as thirteenths.
    fn packed_day(&mut self, packed: u64) -> &mut Digits {
        let months = packed >> 5;
        self.day(months / 13, months % 13, packed & 31)
    }

    fn clock(&mut self, hours: u64, minutes: u64, seconds: u64) -> &mut Digits {
        self.number(hours, 2).push(b':').number(minutes, 2).push(b':').number(seconds, 2)
    }

    fn packed_clock(&mut self, packed: u64) -> &mut Digits {
        self.clock(packed >> 12, packed >> 6 & 63, packed & 63)
    }

    fn decimal_clock(&mut self, digits: u64) -> &mut Digits {
        self.clock(digits / 10_000, digits / 100 % 100, digits % 100)
    }

    fn seconds(&mut self, seconds: u64) -> &mut Digits {
        self.clock(seconds / 3600, seconds / 60 % 60, seconds % 60)
    }

    fn fraction(&mut self, (value, width): (u64, usize)) -> &mut Digits {
        if width > 0 { self.push(b'.').number(value, width) } else { self }
    }

    fn timestamp(&mut self, seconds: u64, fraction: (u64, usize)) -> Option<&mut Digits> {
        // The zero date. With a fraction, it is MariaDB's first second of 1970.
        if seconds == 0 && fraction.0 == 0 {
            self.day(0, 0, 0);
        } else {
            let since = SignedDuration::from_secs(u32::try_from(seconds).ok()?.into());
            let day = jiff::civil::date(1970, 1, 1).checked_add(since).ok()?;
            let [month, of_month] = [day.month(), day.day()].map(|part| part.unsigned_abs().into());
            self.day(day.year().unsigned_abs().into(), month, of_month);
        }
        Some(self.push(b'T').seconds(seconds % 86_400).fraction(fraction).push(b'Z'))
    }
}

/// `2026-11-21`
pub fn day(year: u64, month: u64, day: u64) -> String {
    Digits::default().day(year, month, day).text().unwrap_or_default().to_owned()
}

/// `23:59:59`
pub fn clock(hours: u64, minutes: u64, seconds: u64) -> String {
    Digits::default().clock(hours, minutes, seconds).text().unwrap_or_default().to_owned()
}

/// A date or time inside a MySQL JSON document, as the server prints it. It is a signed 8-byte number, with
/// microseconds in the low bits.
pub fn in_json(code: u8, bytes: &[u8]) -> Option<String> {
    let value = i64::from_le_bytes(bytes.try_into().ok()?);
    let (size, mut out) = (value.unsigned_abs(), Digits::default());
    let (whole, micros) = (size >> 24, (size & 0xff_ffff, 6));
    let digits = match code {
        10 => out.packed_day(whole >> 17),
        11 => out.sign(value < 0).packed_clock(whole).fraction(micros),
        7 | 12 => {
            out.packed_day(whole >> 17).push(b' ').packed_clock(whole & 0x1_ffff).fraction(micros)
        }
        _ => return None,
    };
    digits.text().map(str::to_owned)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn texts() {
        let text =
            |code, meta, bytes: &[u8]| text(ColumnType { code, meta }, bytes).unwrap().to_string();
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
        // Integers have up to 8 bytes; fractions follow 4, 5 or 3 bytes. A TIMESTAMP has 32 bits.
        for (code, lengths) in [
            (7, 0..=4),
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
