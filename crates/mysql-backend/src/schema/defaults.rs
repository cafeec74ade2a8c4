//! Defaults: how the server stores them, and what ADD COLUMN puts into existing rows.

use std::net::{Ipv4Addr, Ipv6Addr};

use plimsoll_mysql::changes::{Json, Value};

use super::session::{Session, Zone, mode};
use super::{Column, ColumnDefault, Kind, charset, temporal};

#[derive(Debug, Clone, PartialEq)]
pub enum Literal {
    Null,
    /// As written, with its sign.
    Number(String),
    Text(String),
    /// `0x…` or `b'…'`, which are numbers too, or `x'…'`.
    Bytes {
        bytes: Vec<u8>,
        numeric: bool,
    },
    /// `CURRENT_TIMESTAMP`, with the digits of its fraction.
    Now(u64),
    /// An expression, or a string whose characters are not certain.
    Other,
}

#[derive(Debug, Clone, PartialEq)]
pub struct DefaultSpec {
    pub literal: Literal,
    pub parenthesized: bool,
    pub sql: String,
}

/// The default in one form, however it was written.
pub fn shown(session: &Session, column: &Column, default: &DefaultSpec) -> Option<ColumnDefault> {
    let text = match (&default.literal, &column.kind) {
        (Literal::Null, _) => return None,
        (&Literal::Now(digits), kind) if is_now(session, kind, digits) => {
            return Some(ColumnDefault::Now);
        }
        (Literal::Text(text), Kind::Json | Kind::Uuid | Kind::Inet4 | Kind::Inet6) => {
            Some(text.clone())
        }
        (
            Literal::Text(text) | Literal::Number(text),
            kind @ (Kind::Date | Kind::Time(_) | Kind::Datetime(_) | Kind::Timestamp(_)),
        ) => temporal::literal(kind, text),
        (literal, kind) => match stored(session, column, literal) {
            Some(Value::Text(bits)) if matches!(kind, Kind::Bit(_)) => {
                return Some(ColumnDefault::Expression(format!("b'{bits}'")));
            }
            Some(Value::Bytes { bytes, .. }) => match str::from_utf8(&bytes) {
                Ok(text) if text.bytes().all(|byte| matches!(byte, b' '..=b'~')) => {
                    Some(text.into())
                }
                _ => return Some(ColumnDefault::Expression(format!("x'{}'", hex::encode(bytes)))),
            },
            Some(Value::Text(text)) => Some(text.to_string()),
            Some(Value::Integer(number)) => Some(number.to_string()),
            Some(Value::Float(number)) => Some(number.to_string()),
            Some(Value::Double(number)) => Some(number.to_string()),
            _ => match literal {
                Literal::Text(text) if session.from_show_create => Some(text.clone()),
                _ => None,
            },
        },
    };
    Some(
        text.map_or_else(|| ColumnDefault::Expression(default.sql.clone()), ColumnDefault::Literal),
    )
}

/// Whether `CURRENT_TIMESTAMP(digits)` is the time with the precision of the column.
fn is_now(session: &Session, kind: &Kind, digits: u64) -> bool {
    let (&Kind::Datetime(own) | &Kind::Timestamp(own)) = kind else { return false };
    digits == u64::from(own) || session.mariadb && digits == 0
}

/// The value of a new column in the existing rows.
///
/// # Errors
/// Why it is not known.
pub fn filled(
    session: &Session,
    column: &Column,
    default: Option<&DefaultSpec>,
) -> Result<Value, &'static str> {
    const UNKNOWN: &str = "has a default that only the source can compute";
    const ZONE: &str = "has a default that depends on the source's time zone";
    if column.generated.is_some() {
        return Err("is generated");
    }
    if column.auto_increment {
        return Err("is AUTO_INCREMENT");
    }
    let timestamp = matches!(column.kind, Kind::Timestamp(_));
    let Some(default) = default.filter(|default| default.literal != Literal::Null) else {
        return match column.nullable {
            true => Ok(Value::Null),
            false if timestamp && session.legacy_timestamps => Err("has an implicit default"),
            false => implicit(session, column).ok_or("is NOT NULL and has no default"),
        };
    };
    // With PREPARE or SET STATEMENT, the logged sql_mode is not the one in which the text was read.
    // A backslash before a quote is what drivers write with the usual one.
    let is_usual =
        |rest: &str| rest.starts_with(['\'', '"']) && !session.has(mode::NO_BACKSLASH_ESCAPES);
    if !default.sql.split('\\').skip(1).all(is_usual) {
        return Err("has a backslash in its default");
    }
    // The server prints an expression and parses it again.
    let expression = default.parenthesized || column.details.blob;
    match &default.literal {
        &Literal::Now(digits) if is_now(session, &column.kind, digits) => {
            // As an expression it passes through local time on MySQL.
            let local = expression && !session.mariadb && !matches!(session.zone, Zone::Fixed(_));
            temporal::now(session, &column.kind).filter(|_| !local).map(Value::text).ok_or(ZONE)
        }
        Literal::Text(text)
            if expression
                && (session.has(mode::NO_BACKSLASH_ESCAPES) && text.contains(['\\', '\''])
                    || !text.is_ascii() && !charset::is_utf8(session.client_charset)) =>
        {
            Err(UNKNOWN)
        }
        literal => stored(session, column, literal).ok_or(if timestamp { ZONE } else { UNKNOWN }),
    }
}

/// The value of a NOT NULL column without a default.
fn implicit(session: &Session, column: &Column) -> Option<Value> {
    let zeros = |length| Some(Value::Bytes { bytes: vec![0; length].into(), charset: None });
    match &column.kind {
        Kind::Text { .. } | Kind::Set(_) => Some(Value::text("")),
        Kind::Binary { .. } => stored(session, column, &Literal::Text(String::new())),
        Kind::Enum(labels) => labels.first().cloned().map(Value::text),
        Kind::Json => Some(Value::text("null")),
        Kind::Uuid | Kind::Inet6 => zeros(16),
        Kind::Inet4 => zeros(4),
        _ => stored(session, column, &Literal::Number("0".to_owned())),
    }
}

/// What the column stores for a literal. `None` if that is not certain, as wherever the server rounds or cuts.
fn stored(session: &Session, column: &Column, literal: &Literal) -> Option<Value> {
    let bytes = |bytes: &[u8]| Value::Bytes { bytes: bytes.to_vec().into(), charset: None };
    match (&column.kind, literal) {
        (Kind::Bit(_), Literal::Text(_)) => None,
        (Kind::Year, Literal::Text(text)) if text.len() != 4 => None,
        (
            Kind::Integer { .. } | Kind::Decimal { .. } | Kind::Bit(_) | Kind::Year,
            Literal::Bytes { bytes, numeric: true },
        ) if bytes.len() <= 7 || matches!(column.kind, Kind::Bit(_)) && bytes.len() == 8 => {
            let number = bytes.iter().fold(0, |sum, &byte| sum << 8 | u64::from(byte));
            exact_number(column, &number.to_string())
        }
        (Kind::Float | Kind::Double, Literal::Text(text) | Literal::Number(text)) => {
            float(column, text)
        }
        (
            kind @ (Kind::Date | Kind::Time(_) | Kind::Datetime(_) | Kind::Timestamp(_)),
            Literal::Text(text) | Literal::Number(text),
        ) => temporal::value(session, kind, &temporal::literal(kind, text)?).map(Value::text),
        (Kind::Text { length, fixed, charset }, literal) => {
            let text = text_of(literal)?;
            let text = if *fixed { text.trim_end_matches(' ') } else { text };
            let width = if column.details.blob { charset::width(charset) } else { 1 };
            let fits = text.chars().count() as u64 * width <= *length;
            (fits && charset::holds(charset, text)).then(|| Value::text(text))
        }
        (&Kind::Binary { length, fixed }, literal) => {
            let utf8 = charset::is_utf8(session.connection_charset);
            let mut value = match literal {
                Literal::Bytes { bytes, .. } => bytes.clone(),
                _ => text_of(literal).filter(|text| text.is_ascii() || utf8)?.into(),
            };
            (value.len() as u64 <= length).then_some(())?;
            if fixed {
                value.resize(u8::try_from(length).ok()?.into(), 0);
            }
            Some(bytes(&value))
        }
        (Kind::Enum(labels), Literal::Text(text)) => {
            labels.get(label_position(labels, text)?).cloned().map(Value::text)
        }
        (Kind::Set(labels), Literal::Text(text)) => {
            let chosen = text.split(',').filter(|_| !text.is_empty());
            let chosen: Vec<_> =
                chosen.map(|one| label_position(labels, one)).collect::<Option<_>>()?;
            let ordered = labels.iter().enumerate().filter(|(at, _)| chosen.contains(at));
            Some(Value::text(ordered.map(|(_, label)| &**label).collect::<Vec<_>>().join(",")))
        }
        (Kind::Json, Literal::Text(text)) => {
            document(&serde_json::from_str(text).ok()?).map(|json| Value::text(json.to_string()))
        }
        (Kind::Inet4, Literal::Text(text)) => Some(bytes(&text.parse::<Ipv4Addr>().ok()?.octets())),
        (Kind::Inet6, Literal::Text(text)) => Some(bytes(&text.parse::<Ipv6Addr>().ok()?.octets())),
        (_, Literal::Text(text) | Literal::Number(text)) => exact_number(column, text),
        _ => None,
    }
}

/// A string, or a number that prints as it is written.
fn text_of(literal: &Literal) -> Option<&str> {
    match literal {
        Literal::Text(text) => Some(text),
        Literal::Number(text) => {
            let scale = text.split_once('.').map_or(0, |(_, fraction)| fraction.len());
            (text.len() <= 30 && decimal(text, scale)? == *text).then_some(text)
        }
        _ => None,
    }
}

/// Whether other spellings match depends on the collation.
fn label_position(labels: &[String], text: &str) -> Option<usize> {
    let position = labels.iter().position(|label| label.to_lowercase() == text.to_lowercase())?;
    (labels.get(position)? == text).then_some(position)
}

/// A decimal number with `scale` digits after the point, if no others are needed.
fn decimal(text: &str, scale: usize) -> Option<String> {
    let digits = text.strip_prefix(['-', '+']).unwrap_or(text);
    let (whole, fraction) = digits.split_once('.').unwrap_or((digits, ""));
    let mut all = whole.bytes().chain(fraction.bytes()).peekable();
    (all.peek().is_some() && all.all(|byte| byte.is_ascii_digit())).then_some(())?;
    let (whole, fraction) = (whole.trim_start_matches('0'), fraction.trim_end_matches('0'));
    let negative = text.starts_with('-') && !(whole.is_empty() && fraction.is_empty());
    let (sign, point) = (if negative { "-" } else { "" }, if scale > 0 { "." } else { "" });
    let zeros = "0".repeat(scale.checked_sub(fraction.len())?);
    Some(format!("{sign}{whole:0>1}{point}{fraction}{zeros}"))
}

pub fn exact_number(column: &Column, text: &str) -> Option<Value> {
    if let Kind::Decimal { precision, scale } = column.kind {
        let number = decimal(text, scale.into())?;
        let whole = number.trim_start_matches(['-', '0']).split('.').next()?.len();
        let fits = whole + usize::from(scale) <= usize::from(precision)
            && !(column.details.unsigned && number.starts_with('-'));
        return fits.then_some(Value::text(number));
    }
    let number: i128 = decimal(text, 0)?.parse().ok()?;
    let small = i64::try_from(number).ok().map(Value::Integer);
    match column.kind {
        Kind::Integer { bytes, unsigned } => {
            let count = 1_i128 << (8 * bytes.min(8));
            let lowest = if unsigned { 0 } else { -count / 2 };
            (lowest..lowest + count).contains(&number).then_some(())?;
            if bytes == 8 { Some(Value::text(number.to_string())) } else { small }
        }
        Kind::Year => small.filter(|_| matches!(number, 0 | 1901..=2155)),
        Kind::Bit(width) => {
            let width = usize::from(width);
            Some(format!("{number:0width$b}")).filter(|bits| bits.len() == width).map(Value::text)
        }
        _ => None,
    }
}

fn float(column: &Column, text: &str) -> Option<Value> {
    let mut number = text.parse::<f64>().ok().filter(|number| number.is_finite())?;
    if number.is_sign_negative() && (number == 0.0 || column.details.unsigned) {
        return None;
    }
    if let Some((digits, scale)) = column.details.digits {
        let power = |exponent: u64| format!("1e{exponent}").parse::<f64>().ok();
        let (factor, limit) = (power(scale)?, power(digits.checked_sub(scale)?)?);
        // The servers round the fraction alone.
        number = number.floor() + ((number - number.floor()) * factor).round_ties_even() / factor;
        (number.abs() < limit).then_some(())?;
    }
    match column.kind {
        Kind::Float => Some(number as f32).filter(|number| number.is_finite()).map(Value::Float),
        _ => Some(Value::Double(number)),
    }
}

/// In MySQL's order of keys. `serde_json` limits the depth.
fn document(json: &serde_json::Value) -> Option<Json> {
    use serde_json::Value as Parsed;
    Some(match json {
        // The two parsers may read a fraction differently.
        Parsed::Number(number) if number.is_f64() => return None,
        Parsed::Null | Parsed::Bool(_) | Parsed::Number(_) => Json::Plain(json.to_string()),
        Parsed::String(text) => {
            Json::Text(charset::holds("utf8mb4", text).then(|| text.clone().into_bytes())?)
        }
        Parsed::Array(items) => Json::Array(items.iter().map(document).collect::<Option<_>>()?),
        Parsed::Object(members) => {
            let member = |(key, value): (&String, _)| {
                charset::holds("utf8mb4", key)
                    .then_some((key.clone().into_bytes(), document(value)?))
            };
            let mut members: Vec<_> = members.iter().map(member).collect::<Option<_>>()?;
            members.sort_by(|(a, _), (b, _)| (a.len(), a).cmp(&(b.len(), b)));
            Json::Object(members)
        }
    })
}
