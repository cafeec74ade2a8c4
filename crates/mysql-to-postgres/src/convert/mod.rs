//! A source value as PostgreSQL's input for a column's type. The copy and the log share it. Pure.
//!
//! No value changes silently: one that the type would refuse, round or normalize is [`Unfit`].

mod json;
mod replace;
mod row;
mod temporal;

use std::io::Write;
use std::net::IpAddr;

use plimsoll_mysql::changes::Value;
use plimsoll_mysql_backend::feed::sql::{address, uuid};
pub use replace::Replaced;
pub(crate) use replace::Replacements;
pub use row::Cells;
pub(crate) use row::{Converter, push_cell};
pub(crate) use temporal::exists as date_exists;

use crate::layout::Type;
use crate::schema::Kind;

/// In the type word of EWKB: an SRID follows.
const HAS_SRID: u32 = 0x2000_0000;

/// A value that a type cannot hold.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Unfit {
    /// What is wrong with it.
    pub why: String,
    /// A type that holds it.
    pub better: Option<Type>,
}

fn unfit(why: impl Into<String>, better: Type) -> Unfit {
    Unfit { why: why.into(), better: Some(better) }
}

fn unexpected() -> Unfit {
    Unfit { why: "a value of another type".to_owned(), better: None }
}

fn write(out: &mut Vec<u8>, text: std::fmt::Arguments<'_>) {
    // Writing to memory cannot fail.
    let _ = out.write_fmt(text);
}

/// Appends a value that is not NULL: its bytes for `bytea`, its text for any other type.
///
/// # Errors
/// `to` cannot hold it. `out` may then have a part of it.
pub fn convert(value: &Value, kind: &Kind, to: Type, out: &mut Vec<u8>) -> Result<(), Unfit> {
    match (value, kind) {
        (Value::UnknownLabel, _) => {
            let why = "a label that the source shows only in rows".to_owned();
            return Err(Unfit { why, better: None });
        }
        (Value::Integer(_), Kind::Enum(_)) => return Err(unreadable_label()),
        (Value::Integer(number), _) if to == Type::of(kind) => write(out, format_args!("{number}")),
        (Value::Integer(number), _) => number_text(&number.to_string(), kind, to, out)?,
        (Value::Float(number), _) if to == Type::Real => write(out, format_args!("{number:?}")),
        (Value::Double(number), _) if to == Type::Double => write(out, format_args!("{number:?}")),
        (Value::Text(text), Kind::Integer { .. } | Kind::Decimal { .. } | Kind::Bit(_)) => {
            number_text(text, kind, to, out)?
        }
        (Value::Text(text), Kind::Date | Kind::Datetime(_) | Kind::Timestamp(_)) => {
            temporal::instant(text, to, out)?
        }
        (Value::Text(text), Kind::Time(_)) => temporal::duration(text, to, out)?,
        (Value::Text(text), Kind::Set(labels)) if is_number_for_labels(text, labels) => {
            return Err(unreadable_label());
        }
        (Value::Text(text), _) => string(text, kind, to, out)?,
        (Value::Document(document), _) => string(&document.to_string(), kind, to, out)?,
        (Value::Bytes { bytes, charset }, _) => binary(bytes, *charset, kind, to, out)?,
        (Value::Geometry { srid, wkb }, _) => ewkb(*srid, wkb, out),
        (Value::Vector(numbers), _) => vector(numbers.iter().copied(), out),
        _ => return Err(unexpected()),
    }
    Ok(())
}

fn unreadable_label() -> Unfit {
    Unfit { why: "a label that is not valid in its character set".to_owned(), better: None }
}

/// A SET whose labels cannot be converted is given as its bits.
fn is_number_for_labels(text: &str, labels: &[String]) -> bool {
    !text.is_empty()
        && text.bytes().all(|byte| byte.is_ascii_digit())
        && !labels.iter().any(|label| label == text)
}

fn number_text(text: &str, kind: &Kind, to: Type, out: &mut Vec<u8>) -> Result<(), Unfit> {
    let is_bits = matches!(kind, Kind::Bit(_));
    if to == Type::of(kind) || to == Type::Text || to == Type::Numeric(None) && !is_bits {
        out.extend_from_slice(text.as_bytes());
        return Ok(());
    }
    let range: std::ops::RangeInclusive<i128> = match to {
        Type::Boolean => 0..=1,
        Type::Smallint => i16::MIN.into()..=i16::MAX.into(),
        Type::Integer => i32::MIN.into()..=i32::MAX.into(),
        Type::Bigint => i64::MIN.into()..=i64::MAX.into(),
        _ => 0..=u64::MAX.into(),
    };
    let number = i128::from_str_radix(text, if is_bits { 2 } else { 10 })
        .ok()
        .filter(|number| range.contains(number));
    let usual = Some(Type::of(kind))
        .filter(|usual| matches!(usual, Type::Smallint | Type::Integer | Type::Bigint));
    let too_large = || unfit(format!("the number {text}"), usual.unwrap_or(Type::Numeric(None)));
    let number = number.ok_or_else(too_large)?;
    write(out, format_args!("{number}"));
    Ok(())
}

fn string(text: &str, kind: &Kind, to: Type, out: &mut Vec<u8>) -> Result<(), Unfit> {
    match to {
        Type::Bytea => {}
        _ if text.as_bytes().contains(&0) => {
            return Err(unfit("text with a NUL character", Type::Bytea));
        }
        Type::Jsonb => {
            json::check(text, *kind == Kind::Json).map_err(|why| unfit(why, Type::Text))?
        }
        Type::Uuid if !is_uuid(text) => {
            return Err(unfit("text that is not a UUID in lower case", Type::Text));
        }
        Type::Inet if !text.parse::<IpAddr>().is_ok_and(|ip| ip.to_string() == text) => {
            return Err(unfit("text that is not an IP address in its shortest form", Type::Text));
        }
        Type::Text | Type::Uuid | Type::Inet => {}
        _ => return Err(unexpected()),
    }
    out.extend_from_slice(text.as_bytes());
    Ok(())
}

/// With or without its hyphens.
fn is_uuid(text: &str) -> bool {
    let fits = |(at, byte): (usize, u8)| match text.len() == 36 && [8, 13, 18, 23].contains(&at) {
        true => byte == b'-',
        false => matches!(byte, b'0'..=b'9' | b'a'..=b'f'),
    };
    matches!(text.len(), 32 | 36) && text.bytes().enumerate().all(fits)
}

fn binary(
    bytes: &[u8],
    charset: Option<&str>,
    kind: &Kind,
    to: Type,
    out: &mut Vec<u8>,
) -> Result<(), Unfit> {
    match (kind, to, charset) {
        (Kind::Uuid, ..) => out.extend_from_slice(uuid(bytes).ok_or_else(unexpected)?.as_bytes()),
        (Kind::Inet4 | Kind::Inet6, ..) => {
            out.extend_from_slice(address(bytes).ok_or_else(unexpected)?.as_bytes())
        }
        (Kind::Vector, ..) => {
            vector(bytes.as_chunks().0.iter().copied().map(f32::from_le_bytes), out)
        }
        (_, Type::Bytea, _) => out.extend_from_slice(bytes),
        (_, _, Some(charset)) => {
            return Err(unfit(format!("{charset} text that has no form in Unicode"), Type::Bytea));
        }
        (_, Type::Uuid, _) if bytes.len() == 16 => {
            out.extend_from_slice(hex::encode(bytes).as_bytes())
        }
        _ => {
            let text = std::str::from_utf8(bytes)
                .map_err(|_| unfit("bytes that are not UTF-8", Type::Bytea))?;
            return string(text, kind, to, out);
        }
    }
    Ok(())
}

/// The form that PostGIS reads with a cast. The servers store little-endian WKB.
fn ewkb(srid: u32, wkb: &[u8], out: &mut Vec<u8>) {
    match wkb {
        [1, a, b, c, d, rest @ ..] if srid != 0 => {
            out.push(1);
            out.extend_from_slice(&(u32::from_le_bytes([*a, *b, *c, *d]) | HAS_SRID).to_le_bytes());
            out.extend_from_slice(&srid.to_le_bytes());
            out.extend_from_slice(rest);
        }
        _ => out.extend_from_slice(wkb),
    }
}

fn vector(numbers: impl Iterator<Item = f32>, out: &mut Vec<u8>) {
    let numbers: Vec<String> = numbers.map(|number| format!("{number:?}")).collect();
    write(out, format_args!("{{{}}}", numbers.join(",")));
}

#[cfg(test)]
mod tests {
    use super::*;

    fn converted(text: &str, kind: &Kind, to: Type) -> Result<String, Option<Type>> {
        let mut out = Vec::new();
        convert(&Value::text(text), kind, to, &mut out).map_err(|unfit| unfit.better)?;
        Ok(String::from_utf8(out).unwrap())
    }

    #[test]
    fn what_a_type_would_change_is_refused_with_a_type_that_holds_it() {
        let text = Kind::Text { length: 99, fixed: false, charset: "utf8mb4".to_owned() };
        let big = Kind::Integer { bytes: 8, unsigned: true };
        for (value, kind, to, expected) in [
            ("a\0", &text, Type::Text, Err(Type::Bytea)),
            ("18446744073709551615", &big, Type::Bigint, Err(Type::Numeric(None))),
            ("2", &big, Type::Boolean, Err(Type::Numeric(None))),
            ("101", &Kind::Bit(3), Type::Smallint, Ok("5")),
            ("0000-00-00", &Kind::Date, Type::Date, Ok("-infinity")),
            ("0000-00-00T00:00:00.00Z", &Kind::Timestamp(2), Type::Timestamptz, Ok("-infinity")),
            ("0000-00-00T00:00:01", &Kind::Datetime(0), Type::Timestamp, Err(Type::Text)),
            ("1900-02-29", &Kind::Date, Type::Date, Err(Type::Text)),
            ("2000-02-29", &Kind::Date, Type::Date, Ok("2000-02-29")),
            ("2020-00-15T01:02:03", &Kind::Datetime(0), Type::Text, Ok("2020-00-15 01:02:03")),
            ("-00:00:01", &Kind::Time(0), Type::Time, Err(Type::Text)),
            ("100:00:00", &Kind::Time(0), Type::Time, Err(Type::Text)),
            (r#"["\u0000"]"#, &Kind::Json, Type::Jsonb, Err(Type::Text)),
            (r#"["\\u0000"]"#, &Kind::Json, Type::Jsonb, Ok(r#"["\\u0000"]"#)),
            (r#"[{"a":1,"a":2}]"#, &text, Type::Jsonb, Err(Type::Text)),
            ("::ffff:10.0.0.1", &text, Type::Inet, Ok("::ffff:10.0.0.1")),
            ("2001:DB8:0::1", &text, Type::Inet, Err(Type::Text)),
            ("{", &text, Type::Jsonb, Err(Type::Text)),
            ("0C0D0E0F-0A0B-0809-8607-000102030405", &text, Type::Uuid, Err(Type::Text)),
        ] {
            assert_eq!(
                converted(value, kind, to),
                expected.map(str::to_owned).map_err(Some),
                "{value}"
            );
            if let Err(better) = expected {
                assert!(converted(value, kind, better).is_ok(), "{value} as {better}");
            }
        }
    }
}
