//! Brings a value that the source has selected, and PostgreSQL's output for it, to the same bytes. Pure.
//!
//! Nothing here calls the converter or the binlog decoder, whose faults it must find. Only the tables of the legacy
//! character sets are shared. A value that does not have its column's form stays as it is, and so differs.

use std::borrow::Cow;
use std::net::IpAddr;

use plimsoll_mysql::changes::decode_legacy;
use plimsoll_mysql::changes::selected::Declared;

use super::json;
use crate::convert::date_exists;
use crate::layout::Type;

type Bytes<'a> = Cow<'a, [u8]>;

/// In the type word of EWKB: an SRID follows.
const HAS_SRID: u32 = 1 << 29;

#[derive(Debug, Clone, PartialEq, Eq)]
enum Class {
    Number,
    /// MariaDB's YEAR(2).
    ShortYear,
    Bits(usize),
    Float,
    Instant,
    Duration,
    /// With the character set, as the next two.
    Text(String),
    Enum(String),
    Set(String),
    Binary,
    Json,
    Geometry,
    Vector,
    Uuid,
    Address,
}

/// A column's types on both sides.
#[derive(Debug, Clone)]
pub(super) struct Form {
    class: Class,
    stored: Type,
    /// MariaDB prints -0 as 0.
    signed_zero: bool,
    /// `unfit_values = "replace"` applies.
    replaces: bool,
}

/// ENUM and SET are selected as a number and a label.
pub(super) fn selected_values(column: &Declared) -> usize {
    1 + usize::from(matches!(column.data_type.as_str(), "enum" | "set"))
}

fn owned(text: String) -> Bytes<'static> {
    Cow::Owned(text.into_bytes())
}

fn without_trailing_zeros(text: &str) -> &str {
    if text.contains('.') { text.trim_end_matches('0').trim_end_matches('.') } else { text }
}

/// For ZEROFILL.
fn without_leading_zeros(mut text: &str) -> &str {
    while text.starts_with('0') && text.as_bytes().get(1).is_some_and(u8::is_ascii_digit) {
        text = &text[1..];
    }
    text
}

fn decode<'a>(charset: &str, bytes: &'a [u8]) -> Option<Bytes<'a>> {
    let exactly = |encoding: &'static encoding_rs::Encoding| {
        encoding.decode_without_bom_handling_and_without_replacement(bytes).map(Cow::into_owned)
    };
    let text = match charset {
        "utf8" | "utf8mb3" | "utf8mb4" | "ascii" | "binary" => return Some(bytes.into()),
        "latin1" => exactly(encoding_rs::WINDOWS_1252),
        "ucs2" | "utf16" => exactly(encoding_rs::UTF_16BE),
        "utf16le" => exactly(encoding_rs::UTF_16LE),
        "utf32" => bytes
            .as_chunks()
            .0
            .iter()
            .map(|code| char::from_u32(u32::from_be_bytes(*code)))
            .collect(),
        _ => decode_legacy(charset, bytes),
    };
    text.map(owned)
}

fn hyphenated(digits: &str) -> Option<Bytes<'static>> {
    let parts = [0..8, 8..12, 12..16, 16..20, 20..digits.len()].map(|part| digits.get(part));
    Some(owned(parts.into_iter().collect::<Option<Vec<_>>>()?.join("-")))
}

/// The source's storage format: the SRID, then WKB.
fn from_ewkb(bytes: &[u8]) -> Option<Vec<u8>> {
    let (order, rest) = bytes.split_first()?;
    let (kind, rest) = rest.split_first_chunk()?;
    let kind = u32::from_le_bytes(*kind);
    let (srid, rest) =
        if kind & HAS_SRID == 0 { (&[0; 4], rest) } else { rest.split_first_chunk::<4>()? };
    Some([&srid[..], &[*order], &(kind & !HAS_SRID).to_le_bytes(), rest].concat())
}

impl Form {
    pub fn new(column: &Declared, stored: Type, mariadb: bool) -> Form {
        let width =
            column.column_type.split(['(', ')']).nth(1).and_then(|width| width.parse().ok());
        let charset = || column.charset.clone().unwrap_or_else(|| "binary".to_owned());
        let class = match column.data_type.as_str() {
            "year" if width == Some(2) => Class::ShortYear,
            "tinyint" | "smallint" | "mediumint" | "int" | "bigint" | "decimal" | "year" => {
                Class::Number
            }
            "bit" => Class::Bits(width.unwrap_or(1).min(64)),
            "float" | "double" => Class::Float,
            "date" | "datetime" | "timestamp" => Class::Instant,
            "time" => Class::Duration,
            "enum" => Class::Enum(charset()),
            "set" => Class::Set(charset()),
            "json" => Class::Json,
            "vector" => Class::Vector,
            "uuid" => Class::Uuid,
            "inet4" | "inet6" => Class::Address,
            name if name.ends_with("char") || name.ends_with("text") => Class::Text(charset()),
            name if name.ends_with("binary") || name.ends_with("blob") => Class::Binary,
            _ => Class::Geometry,
        };
        Form { class, stored, signed_zero: !mariadb, replaces: false }
    }

    /// For a column whose values have become their hashes on both sides.
    pub fn hashed(self) -> Form {
        Form { class: Class::Text("ascii".to_owned()), ..self }
    }

    pub fn replacing(self, replaces: bool) -> Form {
        Form { replaces, ..self }
    }

    /// The replacement for a value that PostgreSQL cannot hold.
    fn replaced<'a>(&self, value: Bytes<'a>) -> Bytes<'a> {
        let Some(text) = str::from_utf8(&value).ok().filter(|_| self.replaces) else {
            return value;
        };
        match (&self.class, self.stored) {
            (Class::Instant, Type::Date | Type::Timestamp | Type::Timestamptz)
                if !date_exists(text) =>
            {
                b"-infinity".into()
            }
            (_, Type::Bytea) => value,
            // The canonical form has NUL as an escape, and U+FFFD as it is.
            (_, Type::Jsonb) => owned(
                text.split(r"\\")
                    .map(|part| part.replace(r"\u0000", "\u{fffd}"))
                    .collect::<Vec<_>>()
                    .join(r"\\"),
            ),
            (Class::Text(_) | Class::Enum(_) | Class::Set(_), _) => {
                owned(text.replace('\0', "\u{fffd}"))
            }
            _ => value,
        }
    }

    /// Whether a value reads best without quotes.
    pub fn is_number(&self) -> bool {
        matches!(self.class, Class::Number | Class::ShortYear | Class::Float | Class::Bits(_))
    }

    /// `values` starts with the column's [`selected_values`]. `None` for NULL.
    pub fn of_source<'a>(&self, values: &'a [Option<Vec<u8>>]) -> Option<Bytes<'a>> {
        let raw = values.first()?.as_deref()?;
        let label = values.get(1).and_then(Option::as_deref);
        // No text that PostgreSQL prints starts with this byte.
        Some(
            self.source(raw, label)
                .map_or_else(|| [&[0xff], raw].concat().into(), |value| self.replaced(value)),
        )
    }

    pub fn of_replica<'a>(&self, printed: &'a str) -> Bytes<'a> {
        self.replica(printed).unwrap_or(printed.as_bytes().into())
    }

    fn source<'a>(&self, raw: &'a [u8], label: Option<&'a [u8]>) -> Option<Bytes<'a>> {
        let text = || str::from_utf8(raw).ok();
        let plain = |text: &'a str| Some(Cow::Borrowed(text.as_bytes()));
        match (&self.class, self.stored) {
            (Class::Number, Type::Text) => plain(without_leading_zeros(text()?)),
            (Class::Number, _) => plain(without_trailing_zeros(without_leading_zeros(text()?))),
            (Class::ShortYear, _) => {
                let year = u32::from(text()?.parse::<u8>().ok()?);
                Some(owned((year + if year < 70 { 2000 } else { 1900 }).to_string()))
            }
            (&Class::Bits(width), Type::Bit(_) | Type::Text) => {
                Some(owned(format!("{:0width$b}", text()?.parse::<u64>().ok()?)))
            }
            (Class::Float, _) => Some(self.float(text()?.parse().ok()?)),
            (Class::Instant | Class::Duration, Type::Text) => Some(raw.into()),
            (Class::Instant, _) if raw.iter().all(|byte| b"0-:. ".contains(byte)) => {
                plain("-infinity")
            }
            (Class::Instant | Class::Duration, _) => plain(without_trailing_zeros(text()?)),
            (Class::Text(_), Type::Bytea) => Some(raw.into()),
            (Class::Text(charset), Type::Jsonb) => {
                json::canonical(&decode(charset, raw)?).map(owned)
            }
            (Class::Text(charset), Type::Uuid) => {
                hyphenated(&str::from_utf8(&decode(charset, raw)?).ok()?.replace('-', ""))
            }
            (Class::Text(charset), _) => decode(charset, raw),
            (Class::Enum(charset), _) => decode(charset, label?),
            (Class::Set(charset), _) => {
                let (members, labels) =
                    (text()?.parse::<u64>().ok()?.count_ones(), decode(charset, label?)?);
                // The server omits the comma after a first member whose label is empty.
                let is_short = labels.split(|byte| *byte == b',').count() < members as usize;
                Some(if is_short { [b",", &*labels].concat().into() } else { labels })
            }
            (Class::Binary, Type::Uuid) if raw.len() != 16 => hyphenated(&text()?.replace('-', "")),
            (Class::Binary, Type::Uuid) | (Class::Uuid, _) => hyphenated(&hex::encode(raw)),
            (Class::Json, _) => json::canonical(raw).map(owned),
            (Class::Address, _) => {
                let short = <[u8; 4]>::try_from(raw).map(IpAddr::from);
                let address = short.or_else(|_| <[u8; 16]>::try_from(raw).map(IpAddr::from));
                Some(owned(address.ok()?.to_string()))
            }
            (Class::Bits(_) | Class::Binary | Class::Geometry | Class::Vector, _) => {
                Some(raw.into())
            }
        }
    }

    fn replica<'a>(&self, printed: &'a str) -> Option<Bytes<'a>> {
        let bytes = || hex::decode(printed.strip_prefix("\\x")?).ok();
        let plain = |text: &'a str| Some(Cow::Borrowed(text.as_bytes()));
        match (&self.class, self.stored) {
            (Class::Geometry, _) if printed == "\\x" => plain(""),
            (Class::Geometry, _) => from_ewkb(&bytes()?).map(Cow::Owned),
            (Class::Json, Type::Bytea) => json::canonical(&bytes()?).map(owned),
            (Class::Json, _) | (_, Type::Jsonb) => json::canonical(printed.as_bytes()).map(owned),
            (Class::Address, _) | (_, Type::Inet) => {
                Some(owned(printed.parse::<IpAddr>().ok()?.to_string()))
            }
            (_, Type::Bytea) => bytes().map(Cow::Owned),
            (_, Type::Boolean) => plain(if printed == "t" { "1" } else { "0" }),
            (_, Type::Numeric(_)) => plain(without_trailing_zeros(printed)),
            (_, Type::Real) => Some(self.float(printed.parse::<f32>().ok()?.into())),
            (_, Type::Double) => Some(self.float(printed.parse().ok()?)),
            (_, Type::Timestamptz) => plain(printed.strip_suffix("+00")?),
            (_, Type::RealArray) => {
                let numbers = printed.strip_prefix('{')?.strip_suffix('}')?.split_terminator(',');
                let numbers = numbers.map(|number| number.parse().ok().map(f32::to_le_bytes));
                Some(numbers.collect::<Option<Vec<_>>>()?.concat().into())
            }
            _ => plain(printed),
        }
    }

    fn float(&self, number: f64) -> Bytes<'static> {
        let number = if self.signed_zero { number } else { number + 0.0 };
        owned(if self.stored == Type::Real {
            format!("{:?}", number as f32)
        } else {
            format!("{number:?}")
        })
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn form(column_type: &str, stored: Type) -> Form {
        let data_type = column_type.split('(').next().unwrap().to_owned();
        let (name, charset) = (String::new(), Some("latin1".to_owned()));
        Form::new(
            &Declared { name, data_type, column_type: column_type.to_owned(), charset },
            stored,
            false,
        )
    }

    #[test]
    fn each_side_prints_a_value_its_own_way() {
        for (column, stored, selected, same, other) in [
            ("int", Type::Integer, &b"00100"[..], "100", "1"),
            ("decimal", Type::Numeric(None), b"000.50", "0.5", "0.05"),
            ("year(2)", Type::Smallint, b"69", "2069", "1969"),
            ("bit(4)", Type::Bit(4), b"5", "0101", "1010"),
            ("double", Type::Double, b"1e15", "1e+15", "1.0000000000000001e+15"),
            ("double", Type::Double, b"-0", "-0", "0"),
            ("float", Type::Real, b"0.10000000149011612", "0.1", "0.10000001"),
            (
                "timestamp",
                Type::Timestamptz,
                b"2020-01-10 00:00:10.000",
                "2020-01-10 00:00:10+00",
                "infinity",
            ),
            ("date", Type::Date, b"0000-00-00", "-infinity", "infinity"),
            ("time", Type::Interval, b"-00:00:00.50", "-00:00:00.5", "00:00:00.5"),
            ("text", Type::Text, b"\x80 ", "€ ", "€"),
            (
                "point",
                Type::Bytea,
                b"\x07\0\0\0\x01\x01\0\0\0",
                "\\x010100002007000000",
                "\\x0101000000",
            ),
        ] {
            let (form, values) = (form(column, stored), [Some(selected.to_vec())]);
            assert_eq!(form.of_source(&values), Some(form.of_replica(same)), "{column}");
            assert_ne!(form.of_source(&values), Some(form.of_replica(other)), "{column}");
        }
    }
}
