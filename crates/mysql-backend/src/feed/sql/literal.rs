//! Values as literals.

use plimsoll_mysql::changes::{Column, DECIMAL, Json, Value};

use super::columns::Special;

const BIT: u8 = 16;
const BIGINT: u8 = 8;
const SET: u8 = 248;

/// A column's value as a SQL literal. `None` if SQL cannot express it.
pub fn literal(column: &Column, special: Option<Special>, value: &Value) -> Option<String> {
    Some(match value {
        Value::Null => "NULL".to_owned(),
        Value::Integer(number) => number.to_string(),
        // Every FLOAT converts to DOUBLE and back without loss.
        Value::Float(number) if number.is_finite() => format!("{:e}", f64::from(*number)),
        Value::Double(number) if number.is_finite() => format!("{number:e}"),
        Value::Text(text) => match column.kind.code {
            BIGINT | DECIMAL | SET => text.to_string(),
            BIT => u64::from_str_radix(text, 2).ok()?.to_string(),
            7 | 10..=12 | 14 | 17..=19 => {
                format!("'{}'", text.trim_end_matches('Z').replace('T', " "))
            }
            _ => quoted(text),
        },
        Value::Bytes { bytes, charset: None } => match special {
            Some(Special::Uuid) => format!("'{}'", uuid(bytes)?),
            Some(Special::Address) => format!("'{}'", address(bytes)?),
            Some(Special::Generated) | None => binary(bytes),
        },
        Value::Bytes { bytes, charset: Some(charset) } => {
            let ascii = matches!(*charset, "latin1" | "ascii");
            match std::str::from_utf8(bytes).ok().filter(|text| ascii && text.is_ascii()) {
                Some(text) => quoted(text),
                None => format!("_{charset} {}", binary(bytes)),
            }
        }
        // As it is stored; both flavors take that.
        Value::Geometry { srid, wkb } => binary(&[&srid.to_le_bytes()[..], wkb].concat()),
        Value::Vector(numbers) => {
            let bytes: Vec<u8> = numbers.iter().flat_map(|number| number.to_le_bytes()).collect();
            binary(&bytes)
        }
        Value::Document(json) => document(json)?,
        Value::Float(_)
        | Value::Double(_)
        | Value::Differences(_)
        | Value::Ambiguous { .. }
        | Value::UnknownLabel => {
            return None;
        }
    })
}

/// The column's HEX(), for values that `=` could confuse with others that differ in case or accents.
pub fn shown_as_hex(value: &Value) -> Option<String> {
    Some(match value {
        Value::Bytes { bytes, charset: Some(_) } => digits(bytes),
        Value::Geometry { srid, wkb } => digits(&[&srid.to_le_bytes()[..], wkb].concat()),
        Value::Vector(numbers) => {
            let bytes: Vec<u8> = numbers.iter().flat_map(|number| number.to_le_bytes()).collect();
            digits(&bytes)
        }
        _ => return None,
    })
}

/// Two hexadecimal digits for each byte.
pub fn digits(bytes: &[u8]) -> String {
    // Values have up to 1 GiB, and `hex::encode_upper` builds its result one `char` at a time.
    const DIGITS: &[u8; 16] = b"0123456789ABCDEF";
    let mut text = vec![0; bytes.len() * 2];
    let (letters, mut at) = (&mut text[..], 0);
    for &byte in bytes {
        (letters[at], letters[at + 1]) = (DIGITS[byte as usize >> 4], DIGITS[byte as usize & 15]);
        at += 2;
    }
    String::from_utf8(text).unwrap_or_default()
}

fn binary(bytes: &[u8]) -> String {
    format!("X'{}'", digits(bytes))
}

/// A text of UTF-8, for a session whose backslashes escape.
pub fn quoted(text: &str) -> String {
    let mut out = String::with_capacity(text.len() + 2);
    out.push('\'');
    for letter in text.chars() {
        match letter {
            '\'' => out.push_str("''"),
            '\\' => out.push_str("\\\\"),
            '\0' => out.push_str("\\0"),
            '\n' => out.push_str("\\n"),
            '\r' => out.push_str("\\r"),
            '\x1a' => out.push_str("\\Z"),
            letter => out.push(letter),
        }
    }
    out.push('\'');
    out
}

/// MariaDB keeps the parts of most UUIDs in the reverse order, so that those made one after another lie
/// beside each other: where the highest bit of the seventh byte is set and the ninth is from 1 to 127.
pub fn uuid(bytes: &[u8]) -> Option<String> {
    let stored: &[u8; 16] = bytes.try_into().ok()?;
    let reversed = stored[6] & 0x80 != 0 && (1..0x80).contains(&stored[8]);
    let parts: [&[u8]; 5] = match reversed {
        true => [&stored[12..], &stored[10..12], &stored[8..10], &stored[6..8], &stored[..6]],
        false => [&stored[..4], &stored[4..6], &stored[6..8], &stored[8..10], &stored[10..]],
    };
    Some(uuid::Uuid::from_slice(&parts.concat()).ok()?.to_string())
}

/// The text of MariaDB's INET4 or INET6.
pub fn address(bytes: &[u8]) -> Option<String> {
    if let Ok(four) = <[u8; 4]>::try_from(bytes) {
        return Some(std::net::Ipv4Addr::from(four).to_string());
    }
    Some(std::net::Ipv6Addr::from(<[u8; 16]>::try_from(bytes).ok()?).to_string())
}

/// MySQL's JSON. Values of types that JSON lacks are built with functions, since text would lose the type.
fn document(json: &Json) -> Option<String> {
    match json {
        Json::Typed(..) => Some(format!("CAST({} AS JSON)", part(json)?)),
        json => part(json),
    }
}

fn part(json: &Json) -> Option<String> {
    if !is_typed(json) {
        return Some(format!("CAST({} AS JSON)", quoted(&json.to_string())));
    }
    Some(match json {
        Json::Array(values) => {
            let values: Option<Vec<String>> = values.iter().map(part).collect();
            format!("JSON_ARRAY({})", values?.join(","))
        }
        Json::Object(members) => {
            let member = |(key, value): &(Vec<u8>, Json)| {
                Some(format!("{},{}", quoted(str::from_utf8(key).ok()?), part(value)?))
            };
            let members: Option<Vec<String>> = members.iter().map(member).collect();
            format!("JSON_OBJECT({})", members?.join(","))
        }
        Json::Typed(DECIMAL, digits) => match digits.split_once('.') {
            Some(_) => digits.clone(),
            None => format!("CAST({digits} AS DECIMAL(65))"),
        },
        Json::Typed(7 | 12, text) => format!("CAST('{text}' AS DATETIME(6))"),
        Json::Typed(10, text) => format!("CAST('{text}' AS DATE)"),
        Json::Typed(11, text) => format!("CAST('{text}' AS TIME(6))"),
        _ => return None,
    })
}

/// Whether it has a value of a type that JSON lacks.
pub fn is_typed(json: &Json) -> bool {
    match json {
        Json::Typed(..) => true,
        Json::Array(values) => values.iter().any(is_typed),
        Json::Object(members) => members.iter().any(|(_, value)| is_typed(value)),
        Json::Plain(_) | Json::Double(_) | Json::Text(_) => false,
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn texts_are_one_literal_each() {
        assert_eq!(quoted("it's \\ \u{1F6A2}\n\0"), "'it''s \\\\ \u{1F6A2}\\n\\0'");
        assert_eq!(binary(&[0, 255, 16]), "X'00FF10'");
    }

    /// As MariaDB 10.11 writes them: those of versions 1 to 5 with their parts reversed.
    #[test]
    fn uuids_and_addresses() {
        let reversed: Vec<u8> = (0..16).map(|byte| byte + 0x80 * u8::from(byte == 6)).collect();
        assert_eq!(uuid(&reversed).unwrap(), "0c0d0e0f-0a0b-0809-8607-000102030405");
        let straight = [0; 15].into_iter().chain([1]).collect::<Vec<u8>>();
        assert_eq!(uuid(&straight).unwrap(), "00000000-0000-0000-0000-000000000001");
        assert_eq!(address(&[1, 2, 3, 4]).unwrap(), "1.2.3.4");
        assert_eq!(address(&straight).unwrap(), "::1");
        assert_eq!((uuid(&[1]), address(&[1])), (None, None));
    }

    #[test]
    fn documents_keep_their_types() {
        let plain = |text: &str| Json::Plain(text.to_owned());
        let pure = Json::Array(vec![plain("1"), Json::Text(b"a'b".to_vec())]);
        assert_eq!(document(&pure).unwrap(), "CAST('[1, \"a''b\"]' AS JSON)");
        let decimal = Json::Typed(DECIMAL, "1.50".to_owned());
        assert_eq!(document(&decimal).unwrap(), "CAST(1.50 AS JSON)");
        let within = Json::Object(vec![(b"k".to_vec(), decimal), (b"n".to_vec(), plain("null"))]);
        assert_eq!(document(&within).unwrap(), "JSON_OBJECT('k',1.50,'n',CAST('null' AS JSON))");
        assert_eq!(document(&Json::Typed(252, "base64:type252:AA==".to_owned())), None);
    }
}
