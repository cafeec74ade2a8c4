//! Rewrites a value of the feed as Debezium's, by its column's type.

use std::io::Write;
use std::str::FromStr;

use base64::Engine;
use base64::engine::general_purpose::STANDARD;
use jiff::civil::{self, Date};
use serde::Serialize;

pub(super) const MICROS: i64 = 1_000_000;
const DAY_MICROS: i64 = 86_400 * MICROS;
const EPOCH: Date = civil::date(1970, 1, 1);
const DECIMAL_DIGITS_MAX: usize = 66;

/// Debezium spells some values differently in each.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum Place {
    Change,
    Snapshot,
    Key,
}

/// The column types that are converted alike.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum Kind {
    Integer,
    Bigint,
    Decimal,
    Float,
    /// `FLOAT(M,D)`, which Debezium widens to a DOUBLE.
    WideFloat,
    Boolean,
    Bits,
    /// DATE and DATETIME, which count units of so many microseconds since 1970.
    Count {
        unit: i64,
        is_nullable: bool,
    },
    Timestamp {
        is_nullable: bool,
    },
    Time,
    Text,
    /// A SET whose value may be its bit mask.
    UncertainSet,
    Bytes,
    Json,
    Geometry,
    Point,
    Vector,
}

impl Kind {
    /// Of a type in a line's `definition`.
    pub fn of(sql: &str) -> Option<Kind> {
        let mut words = sql.split(['(', ')', ' ']);
        let (name, size) = (words.next()?, words.next().and_then(|it| it.parse::<u16>().ok()));
        let is_nullable = !sql.ends_with(" not null");
        Some(match name {
            "tinyint" | "smallint" | "mediumint" | "int" | "year" => Kind::Integer,
            "bigint" => Kind::Bigint,
            "decimal" => Kind::Decimal,
            "float" if sql.contains('(') => Kind::WideFloat,
            "float" | "double" => Kind::Float,
            "bit" if size == Some(1) => Kind::Boolean,
            "bit" => Kind::Bits,
            "date" => Kind::Count { unit: DAY_MICROS, is_nullable },
            "datetime" => Kind::Count { unit: if size > Some(3) { 1 } else { 1000 }, is_nullable },
            "timestamp" => Kind::Timestamp { is_nullable },
            "time" => Kind::Time,
            "set" if sql.ends_with(" uncertain") => Kind::UncertainSet,
            "char" | "varchar" | "tinytext" | "text" | "mediumtext" | "longtext" | "enum"
            | "set" | "uuid" | "inet4" | "inet6" => Kind::Text,
            "binary" | "varbinary" | "tinyblob" | "blob" | "mediumblob" | "longblob" => Kind::Bytes,
            "json" => Kind::Json,
            "geometry" => Kind::Geometry,
            "point" => Kind::Point,
            "vector" => Kind::Vector,
            _ => return None,
        })
    }

    /// What a value is that cannot be written.
    pub fn fault(self) -> &'static str {
        match self {
            Kind::Count { .. } => {
                "a date that is not in the calendar, such as one with the month 0"
            }
            Kind::Text | Kind::UncertainSet | Kind::Json => {
                "bytes that are no text in its character set"
            }
            _ => "a value that is invalid for its type",
        }
    }

    /// Appends the value whose JSON is `value`. `None` if Debezium's type cannot hold it.
    pub fn write(self, value: &[u8], place: Place, out: &mut Vec<u8>) -> Option<()> {
        let is_number = |text: &[u8]| matches!(text.first(), Some(b'-' | b'0'..=b'9'));
        let is_integer = |text: &&[u8]| is_number(text) && text[1..].iter().all(u8::is_ascii_digit);
        let text = value.strip_prefix(b"\"").and_then(|rest| rest.strip_suffix(b"\""));
        match self {
            _ if value == b"null" => out.extend_from_slice(value),
            Kind::Float if place == Place::Key => as_java(parse::<f64>(value)?, out)?,
            Kind::Integer | Kind::Float => {
                out.extend_from_slice(is_number(value).then_some(value)?)
            }
            Kind::WideFloat => as_java(f64::from(parse::<f32>(value)?), out)?,
            Kind::Bigint => out.extend_from_slice(text.filter(is_integer)?),
            Kind::Decimal => decimal(text?, out)?,
            Kind::Boolean => json(&(parse::<u8>(text?)? == 1), out),
            Kind::Bits => {
                let bits = u64::from_str_radix(str::from_utf8(text?).ok()?, 2).ok()?;
                base64(bits.to_le_bytes().get(..text?.len().div_ceil(8))?, out)?;
            }
            Kind::Count { is_nullable: true, .. } | Kind::Timestamp { is_nullable: true }
                if is_zero(text?) =>
            {
                out.extend_from_slice(b"null");
            }
            Kind::Count { .. } if is_zero(text?) => out.push(b'0'),
            Kind::Count { unit, .. } => integer(since_epoch(text?)? / unit, out),
            Kind::Timestamp { .. } => timestamp(text?, place, out)?,
            Kind::Time => match text?.strip_prefix(b"-") {
                Some(rest) => integer(-clock(rest)?, out),
                None => integer(clock(text?)?, out),
            },
            Kind::UncertainSet if is_integer(&text?) => return None,
            Kind::Json if place == Place::Change => compact(text?, out),
            Kind::Text | Kind::UncertainSet | Kind::Json => {
                out.extend_from_slice(text.and(Some(value))?);
            }
            Kind::Bytes => out.extend_from_slice(bytes(value)?),
            Kind::Geometry | Kind::Point => geometry(value, self == Kind::Point, out)?,
            Kind::Vector if value.starts_with(b"[") => out.extend_from_slice(value),
            // MariaDB's.
            Kind::Vector => {
                let bytes = decoded(bytes(value)?)?;
                let numbers = bytes.as_chunks::<4>().0.iter().map(|it| f32::from_le_bytes(*it));
                json(&numbers.collect::<Vec<_>>(), out);
            }
        }
        Some(())
    }
}

pub(super) fn integer(number: impl itoa::Integer, out: &mut Vec<u8>) {
    out.extend_from_slice(itoa::Buffer::new().format(number).as_bytes());
}

pub(super) fn json(value: &impl Serialize, out: &mut Vec<u8>) {
    serde_json::to_writer(out, value).expect("plain data, written to memory");
}

fn parse<T: FromStr>(text: &[u8]) -> Option<T> {
    str::from_utf8(text).ok()?.parse().ok()
}

/// Of up to six digits.
fn digits(text: &[u8]) -> Option<i64> {
    let add = |sum, digit: &u8| digit.is_ascii_digit().then(|| sum * 10 + i64::from(digit - b'0'));
    (text.len() <= 6).then(|| text.iter().try_fold(0, add))?
}

/// Appends up to 32 bytes as a string.
fn base64(bytes: &[u8], out: &mut Vec<u8>) -> Option<()> {
    let mut text = [b'"'; 46];
    let length = STANDARD.encode_slice(bytes, &mut text[1..]).ok()?;
    out.extend_from_slice(&text[..=length]);
    out.push(b'"');
    Some(())
}

/// The base64 of a binary value, with its quotes.
fn bytes(value: &[u8]) -> Option<&[u8]> {
    let quoted = value.strip_prefix(b"{\"base64\":")?.strip_suffix(b"}")?;
    memchr::memchr(b',', quoted).is_none().then_some(quoted)
}

fn decoded(quoted: &[u8]) -> Option<Vec<u8>> {
    STANDARD.decode(quoted.strip_prefix(b"\"")?.strip_suffix(b"\"")?).ok()
}

/// The number without its point, in two's complement and as few bytes as possible, the highest first.
fn decimal(text: &[u8], out: &mut Vec<u8>) -> Option<()> {
    let size = text.strip_prefix(b"-").unwrap_or(text);
    let (mut high, mut low) = (0_u128, 0_u128);
    for (at, digit) in size.iter().filter(|byte| **byte != b'.').enumerate() {
        let digit = digit.checked_sub(b'0').filter(|it| *it < 10 && at < DECIMAL_DIGITS_MAX)?;
        let carry;
        (low, carry) = low.carrying_mul(10, u128::from(digit));
        high = high * 10 + carry;
    }
    if size.len() < text.len() {
        (high, low) = ((!high).wrapping_add(u128::from(low == 0)), low.wrapping_neg());
    }
    let all = [high.to_be_bytes(), low.to_be_bytes()];
    let mut bytes = all.as_flattened();
    while let [0, 0..0x80, ..] | [0xff, 0x80..=0xff, ..] = bytes {
        bytes = &bytes[1..];
    }
    base64(bytes, out)
}

fn is_zero(date: &[u8]) -> bool {
    date.starts_with(b"0000-00-00") && !date.iter().any(|byte| matches!(byte, b'1'..=b'9'))
}

/// The microseconds of `H:MM:SS`, with or without a fraction.
fn clock(text: &[u8]) -> Option<i64> {
    let (hours, rest) = text.split_at(text.iter().position(|byte| *byte == b':')?);
    let minutes = digits(hours)? * 60 + digits(rest.get(1..3)?)?;
    let fraction = rest.get(7..).unwrap_or_default();
    let micros = digits(fraction)? * 10_i64.pow(6 - fraction.len() as u32);
    Some((minutes * 60 + digits(rest.get(4..6)?)?) * MICROS + micros)
}

/// The microseconds from 1970 to a DATE or DATETIME, in the Gregorian calendar.
pub(super) fn since_epoch(text: &[u8]) -> Option<i64> {
    let (year, month, day) = (text.get(..4)?, text.get(5..7)?, text.get(8..10)?);
    let date = Date::new(digits(year)? as i16, digits(month)? as i8, digits(day)? as i8).ok()?;
    Some(date.duration_since(EPOCH).as_secs() * MICROS + text.get(11..).map_or(Some(0), clock)?)
}

fn timestamp(text: &[u8], place: Place, out: &mut Vec<u8>) -> Option<()> {
    let mut time = text.strip_suffix(b"Z")?;
    if is_zero(time) {
        time = b"1970-01-01T00:00:00";
    } else if place == Place::Snapshot && time.contains(&b'.') {
        time = &time[..=time.iter().rposition(|byte| *byte != b'0')?];
        time = time.strip_suffix(b".").unwrap_or(time);
    }
    out.push(b'"');
    out.extend_from_slice(time);
    out.extend_from_slice(b"Z\"");
    Some(())
}

/// Appends a string that holds a JSON document, without the spaces between the document's tokens.
fn compact(text: &[u8], out: &mut Vec<u8>) {
    let (mut in_string, mut is_escaped, mut bytes) = (false, false, text.iter().copied());
    out.push(b'"');
    while let Some(mut byte) = bytes.next() {
        if byte == b'\\' {
            out.push(byte);
            byte = bytes.next().unwrap_or(byte);
        }
        in_string ^= byte == b'"' && !is_escaped;
        is_escaped = byte == b'\\' && !is_escaped;
        if in_string || byte != b' ' {
            out.push(byte);
        }
    }
    out.push(b'"');
}

fn geometry(value: &[u8], is_point: bool, out: &mut Vec<u8>) -> Option<()> {
    let rest = value.strip_prefix(b"{\"srid\":")?.strip_suffix(b"}")?;
    let (srid, rest) = rest.split_at(memchr::memchr(b',', rest)?);
    let wkb = rest.strip_prefix(b",\"wkb\":")?;
    out.push(b'{');
    if is_point {
        // Little-endian, and the type Point.
        let bytes = decoded(wkb)?;
        let ([x, y], []) = bytes.strip_prefix(&[1, 1, 0, 0, 0])?.as_chunks::<8>() else {
            return None;
        };
        for (name, number) in [(b"\"x\":", x), (b"\"y\":", y)] {
            out.extend_from_slice(name);
            as_java(f64::from_le_bytes(*number), out)?;
            out.push(b',');
        }
    }
    out.extend_from_slice(b"\"wkb\":");
    out.extend_from_slice(wkb);
    out.extend_from_slice(b",\"srid\":");
    out.extend_from_slice(if srid == b"0" { b"null" } else { srid });
    out.push(b'}');
    Some(())
}

/// As Java prints a finite number.
fn as_java(number: f64, out: &mut Vec<u8>) -> Option<()> {
    if number == 0.0 || (1e-3..1e7).contains(&number.abs()) {
        return write!(out, "{number:?}").ok();
    }
    let text = format!("{number:e}");
    let (digits, exponent) = text.split_once('e')?;
    write!(out, "{digits}{}E{exponent}", if digits.contains('.') { "" } else { ".0" }).ok()
}

/// The same JSON as Kafka Connect's library writes it: hexadecimal digits are capitals, and characters beyond U+FFFF are
/// escaped.
pub(super) fn as_jackson(json: Vec<u8>) -> Vec<u8> {
    if !json.iter().any(|byte| *byte == b'\\' || *byte >= 0xf0) {
        return json;
    }
    let (text, mut out) = (String::from_utf8_lossy(&json), String::new());
    let mut characters = text.chars();
    while let Some(character) = characters.next() {
        if character.len_utf16() == 2 {
            let units = character.encode_utf16(&mut [0; 2]).to_vec();
            out.extend(units.iter().map(|unit| format!("\\u{unit:04X}")));
            continue;
        }
        out.push(character);
        if character == '\\' {
            let letter = characters.next();
            out.extend(letter);
            let hexadecimal = characters.by_ref().take(if letter == Some('u') { 4 } else { 0 });
            out.extend(hexadecimal.map(|digit| digit.to_ascii_uppercase()));
        }
    }
    out.into_bytes()
}
