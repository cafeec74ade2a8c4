//! Durations and sizes, written as text: `"1h30m"`, `"512M"`, `"never"`.
//!
//! humantime and bytesize supply the units. The arithmetic is done here, because bytesize saturates on
//! overflow and humantime reads `1 5s` as 15 seconds.

use std::borrow::Cow;
use std::fmt;
use std::time::Duration;

use bytesize::ByteSize;
use schemars::{JsonSchema, Schema, SchemaGenerator, json_schema};
use serde::de::{Error, Visitor};
use serde::{Deserialize, Deserializer};

use super::error::Problem;

/// `"500ms"`, `"1h30m"`, `"7d"`.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub(super) struct DurationText(pub Duration);

/// `"512M"`, `"100GB"`, `"1TiB"`, or a number of bytes.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub(super) struct SizeText(pub u64);

/// A duration or size, or `"never"` or `"off"`.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) struct OrOff<T>(pub Option<T>);

const SECOND: u64 = 1_000_000;
const DAY: u64 = 86_400 * SECOND;
/// The units that are printed, in microseconds, ascending.
const DURATION_UNITS: [(&str, u64); 6] =
    [("us", 1), ("ms", 1_000), ("s", SECOND), ("m", 60 * SECOND), ("h", 3600 * SECOND), ("d", DAY)];
/// The units that are printed, ascending.
const SIZE_UNITS: [(&str, u64); 9] = [
    ("B", 1),
    ("KiB", bytesize::KIB),
    ("MB", bytesize::MB),
    ("MiB", bytesize::MIB),
    ("GB", bytesize::GB),
    ("GiB", bytesize::GIB),
    ("TB", bytesize::TB),
    ("TiB", bytesize::TIB),
    ("PiB", bytesize::PIB),
];

const DURATION_FORM: &str =
    "write a number and us, ms, s, m, h, d or w, such as 500ms, 1h30m or 7d";
const SIZE_FORM: &str = "write a number and a unit, such as 512M, 100GB or 1TiB";
const TOO_LARGE: &str = "the value is too large";

const DURATION_PATTERN: &str = "([0-9]+(\\.[0-9]+)? *(us|µs|usec|ms|msec|millis|s|secs?|seconds?|m|\
                                mins?|minutes?|h|hrs?|hours?|d|days?|w|wks?|weeks?) *)+";
const SIZE_PATTERN: &str = "[0-9]+(\\.[0-9]+)? *([KMGTPEkmgtpe][Ii]?)?[Bb]? *";
const OFF_PATTERN: &str = "([Nn][Ee][Vv][Ee][Rr]|[Oo][Ff][Ff]) *";

fn is_off(text: &str) -> bool {
    ["never", "off"].iter().any(|word| text.trim().eq_ignore_ascii_case(word))
}

/// Splits `1.5 h 30m` into `1.5`, `h` and `30m`. `None` unless it starts with a decimal number.
fn split_term(text: &str) -> Option<(&str, &str, &str)> {
    let rest = text.trim_start_matches(|c: char| c.is_ascii_digit() || c == '.');
    let number = &text[..text.len() - rest.len()];
    let rest = rest.trim_start();
    let after = rest.trim_start_matches(char::is_alphabetic);
    let valid = number.split('.').count() <= 2 && !number.split('.').any(str::is_empty);
    valid.then(|| (number, &rest[..rest.len() - after.len()], after.trim_start()))
}

/// `number` times `factor`, rounded down. `None` on overflow.
fn multiply(number: &str, factor: u64) -> Option<u64> {
    let (whole, fraction) = number.split_once('.').unwrap_or((number, ""));
    let digits: u128 = format!("{whole}{fraction}").parse().ok()?;
    let scale = 10u128.checked_pow(u32::try_from(fraction.len()).ok()?)?;
    u64::try_from(digits.checked_mul(factor.into())? / scale).ok()
}

fn parse_micros(text: &str) -> Result<u64, &'static str> {
    if is_off(text) {
        return Err(
            "this setting cannot be switched off; write a duration, such as 500ms or 1h30m",
        );
    }
    let (mut rest, mut sum) = (text.trim(), 0u64);
    loop {
        let (number, unit, after) = split_term(rest).ok_or(DURATION_FORM)?;
        let one = humantime::parse_duration(&format!("1{unit}")).map_err(|_| DURATION_FORM)?;
        let factor = match u64::try_from(one.as_micros()) {
            Ok(0) => return Err(DURATION_FORM),
            Ok(micros) if micros <= 7 * DAY => micros,
            _ => return Err("months and years vary in length; write m for minutes, or days (30d)"),
        };
        sum = multiply(number, factor).and_then(|term| sum.checked_add(term)).ok_or(TOO_LARGE)?;
        if after.is_empty() {
            return Ok(sum);
        }
        rest = after;
    }
}

fn parse_bytes(text: &str) -> Result<u64, &'static str> {
    if is_off(text) {
        return Err("this setting cannot be switched off; write a size, such as 512M");
    }
    let Some((number, unit, "")) = split_term(text.trim()) else { return Err(SIZE_FORM) };
    // K, M, G and T alone are binary, as in my.cnf. bytesize would read them as decimal.
    let binary = if unit.len() == 1 && !unit.eq_ignore_ascii_case("b") { "iB" } else { "" };
    let one: ByteSize = format!("1{unit}{binary}").parse().map_err(|_| SIZE_FORM)?;
    multiply(number, one.as_u64()).ok_or(TOO_LARGE)
}

/// Parses a duration in the configuration's syntax. The error describes the expected form.
pub fn duration(text: &str) -> Result<Duration, String> {
    let micros = parse_micros(text).map_err(|why| format!("invalid duration {text:?}: {why}"))?;
    Ok(Duration::from_micros(micros))
}

/// Parses a size in the configuration's syntax. The error describes the expected form.
pub fn size(text: &str) -> Result<u64, String> {
    parse_bytes(text).map_err(|why| format!("invalid size {text:?}: {why}"))
}

/// The shortest text that [`duration`] reads as the same, to the microsecond.
pub fn duration_text(duration: Duration) -> String {
    // Without days, which older versions cannot read.
    print(micros(duration), &DURATION_UNITS[..DURATION_UNITS.len() - 1])
}

fn micros(duration: Duration) -> u64 {
    u64::try_from(duration.as_micros()).unwrap_or(u64::MAX)
}

/// `amount` in the largest unit that divides it.
fn print(amount: u64, units: &[(&str, u64)]) -> String {
    let fits = |(_, factor): &&(&str, u64)| amount > 0 && amount.is_multiple_of(*factor);
    let (name, factor) = units.iter().rev().find(fits).unwrap_or(&units[0]);
    format!("{}{name}", amount / factor)
}

impl fmt::Display for DurationText {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(&print(micros(self.0), &DURATION_UNITS))
    }
}

impl fmt::Display for SizeText {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(&print(self.0, &SIZE_UNITS))
    }
}

/// A value with a unit.
pub(super) trait Quantity: Sized {
    /// The type's name in the schema and the reference.
    const NAME: &str;
    const PATTERN: &str;
    /// JSON schema types.
    const TYPES: &[&str];

    fn parse(text: &str) -> Result<Self, String>;
}

impl Quantity for DurationText {
    const NAME: &str = "duration";
    const PATTERN: &str = DURATION_PATTERN;
    const TYPES: &[&str] = &["string"];

    fn parse(text: &str) -> Result<DurationText, String> {
        duration(text).map(DurationText)
    }
}

impl Quantity for SizeText {
    const NAME: &str = "size";
    const PATTERN: &str = SIZE_PATTERN;
    const TYPES: &[&str] = &["string", "integer"];

    fn parse(text: &str) -> Result<SizeText, String> {
        parse_bytes(text).map(SizeText).map_err(|why| format!("invalid size {text:?}: {why}"))
    }
}

/// Takes an unquoted number as text too, so that a missing unit gets the same message.
struct Text;

impl Visitor<'_> for Text {
    type Value = String;

    fn expecting(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str("a quoted value with a unit, such as \"30s\" or \"512M\"")
    }

    fn visit_str<E: Error>(self, text: &str) -> Result<String, E> {
        Ok(text.to_owned())
    }

    fn visit_i64<E: Error>(self, number: i64) -> Result<String, E> {
        Ok(number.to_string())
    }
}

impl<'de> Deserialize<'de> for DurationText {
    fn deserialize<D: Deserializer<'de>>(from: D) -> Result<DurationText, D::Error> {
        DurationText::parse(&from.deserialize_any(Text)?).map_err(Error::custom)
    }
}

impl<'de> Deserialize<'de> for SizeText {
    fn deserialize<D: Deserializer<'de>>(from: D) -> Result<SizeText, D::Error> {
        SizeText::parse(&from.deserialize_any(Text)?).map_err(Error::custom)
    }
}

impl<'de, T: Quantity> Deserialize<'de> for OrOff<T> {
    fn deserialize<D: Deserializer<'de>>(from: D) -> Result<OrOff<T>, D::Error> {
        let text = from.deserialize_any(Text)?;
        if is_off(&text) {
            return Ok(OrOff(None));
        }
        let value = T::parse(&text).map_err(|why| Error::custom(format!("{why}, or \"never\"")))?;
        Ok(OrOff(Some(value)))
    }
}

impl<T> Default for OrOff<T> {
    fn default() -> OrOff<T> {
        OrOff(None)
    }
}

impl<T: PartialOrd + fmt::Display + Copy> OrOff<T> {
    /// The value, checked by [`in_range`]; `None` for never.
    pub fn within(self, range: (T, T)) -> Result<Option<T>, Problem> {
        self.0.map(|value| in_range(value, range).map(|()| value)).transpose()
    }
}

fn schema<T: Quantity>(title: &str, pattern: &str) -> Schema {
    json_schema!({ "title": title, "type": T::TYPES, "pattern": format!("^ *({pattern})$") })
}

impl<T: Quantity> JsonSchema for OrOff<T> {
    fn inline_schema() -> bool {
        true
    }

    fn schema_name() -> Cow<'static, str> {
        format!("{} or \"never\"", T::NAME).into()
    }

    fn json_schema(_: &mut SchemaGenerator) -> Schema {
        schema::<T>(&Self::schema_name(), &format!("{}|{OFF_PATTERN}", T::PATTERN))
    }
}

impl JsonSchema for DurationText {
    fn inline_schema() -> bool {
        true
    }

    fn schema_name() -> Cow<'static, str> {
        Self::NAME.into()
    }

    fn json_schema(_: &mut SchemaGenerator) -> Schema {
        schema::<Self>(Self::NAME, Self::PATTERN)
    }
}

impl JsonSchema for SizeText {
    fn inline_schema() -> bool {
        true
    }

    fn schema_name() -> Cow<'static, str> {
        Self::NAME.into()
    }

    fn json_schema(_: &mut SchemaGenerator) -> Schema {
        schema::<Self>(Self::NAME, Self::PATTERN)
    }
}

/// Refuses a value outside the inclusive range.
pub(super) fn in_range<T: PartialOrd + std::fmt::Display>(
    value: T,
    (least, most): (T, T),
) -> Result<(), Problem> {
    if value >= least && value <= most {
        return Ok(());
    }
    let (least, most) = (least.to_string(), most.to_string());
    Err(Problem::Range { value: value.to_string(), least, most })
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn text_and_amount_agree() {
        for (text, micros) in
            [("250us", 250), ("500ms", 500_000), ("5s", 5_000_000), ("2m", 120_000_000), ("0us", 0)]
        {
            assert_eq!(parse_micros(text), Ok(micros), "{text}");
            assert_eq!(DurationText(Duration::from_micros(micros)).to_string(), text);
        }
        for (text, bytes) in [
            ("512B", 512),
            ("64KiB", 65_536),
            ("64MiB", 64 << 20),
            ("100GB", 100_000_000_000),
            ("1TiB", 1 << 40),
        ] {
            assert_eq!(parse_bytes(text), Ok(bytes), "{text}");
            assert_eq!(SizeText(bytes).to_string(), text);
        }
        assert_eq!(duration_text(Duration::from_micros(7 * DAY)), "168h");
    }

    #[test]
    fn durations_are_read_as_people_type_them() {
        for (text, micros) in [
            ("7d", 7 * DAY),
            ("2w", 14 * DAY),
            ("7 days", 7 * DAY),
            ("1h30m", 5400 * SECOND),
            (" 1h 30min ", 5400 * SECOND),
            ("1m", 60 * SECOND),
            ("5 s", 5 * SECOND),
            ("1.5s", 1_500_000),
            ("18446744073709551615us", u64::MAX),
        ] {
            assert_eq!(parse_micros(text), Ok(micros), "{text}");
        }
    }

    #[test]
    fn a_single_letter_is_binary_as_in_my_cnf() {
        for (text, bytes) in [
            ("512M", 512 << 20),
            ("512m", 512 << 20),
            ("64k", 64 << 10),
            ("1.5G", 3 << 29),
            ("2T", 2 << 40),
            ("1Gi", 1 << 30),
            ("512MB", 512_000_000),
            ("100 gb", 100_000_000_000),
            ("65536", 65_536),
        ] {
            assert_eq!(parse_bytes(text), Ok(bytes), "{text}");
        }
    }

    #[test]
    fn ambiguous_and_overflowing_values_are_refused() {
        for text in ["", "5", "s", "-5s", "5S", "5sx", "é5s", "1h30", "1 5s", "1,5s", "1.s", "5ns"]
        {
            assert_eq!(parse_micros(text), Err(DURATION_FORM), "{text}");
        }
        for text in ["1M", "1h30M", "2months", "1y"] {
            assert!(parse_micros(text).unwrap_err().contains("m for minutes"), "{text}");
        }
        for text in ["18446744073709551615h", "18446744073709551615us1us", "40000000w"] {
            assert_eq!(parse_micros(text), Err(TOO_LARGE), "{text}");
        }
        for text in ["", "M", "-1M", "1,5G", "1G512M", "1 000", "1X", "1.2.3G"] {
            assert_eq!(parse_bytes(text), Err(SIZE_FORM), "{text}");
        }
        for text in ["16EiB", "18446744073709551616", "99999999999.5T"] {
            assert_eq!(parse_bytes(text), Err(TOO_LARGE), "{text}");
        }
    }
}
