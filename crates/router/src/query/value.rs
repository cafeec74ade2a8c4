//! Result values and parameters as JSON. Pure.
//!
//! Results are encoded like changes (`schemas/change.md`), by their column's type alone, so one decoder reads both. A
//! result value can be sent back as a parameter, except for TIMESTAMP's `Z` and values other than a string, a number
//! or `{"base64": …}`.

use base64::Engine;
use base64::engine::general_purpose::STANDARD;
use mysql_async::consts::{ColumnFlags, ColumnType};
use mysql_async::{Column, Value as SqlValue};
use plimsoll_mysql::changes::{Value, charset_of_collation, clock, day};
use serde_json::Value as Json;

/// The number of the collation `binary`: bytes, not text.
const BINARY: u16 = 63;
/// How many digits a fraction has at most; MariaDB says 39, MySQL 31 where it is not known.
const FRACTION_MAX: u8 = 6;
/// Above it, doubles skip whole numbers.
const EXACT_MAX: f64 = 9_007_199_254_740_992.0;

/// A column's type, as CREATE TABLE would name it.
pub fn type_name(column: &Column) -> String {
    use ColumnType::*;
    let flags = column.flags();
    let is_binary = column.character_set() == BINARY;
    let by = |bytes: &'static str, text: &'static str| if is_binary { bytes } else { text };
    let name = match column.column_type() {
        _ if flags.contains(ColumnFlags::ENUM_FLAG) => "ENUM",
        _ if flags.contains(ColumnFlags::SET_FLAG) => "SET",
        MYSQL_TYPE_TINY => "TINYINT",
        MYSQL_TYPE_SHORT => "SMALLINT",
        MYSQL_TYPE_INT24 => "MEDIUMINT",
        MYSQL_TYPE_LONG => "INT",
        MYSQL_TYPE_LONGLONG => "BIGINT",
        MYSQL_TYPE_DECIMAL | MYSQL_TYPE_NEWDECIMAL => "DECIMAL",
        MYSQL_TYPE_FLOAT => "FLOAT",
        MYSQL_TYPE_DOUBLE => "DOUBLE",
        MYSQL_TYPE_BIT => "BIT",
        MYSQL_TYPE_YEAR => "YEAR",
        MYSQL_TYPE_DATE | MYSQL_TYPE_NEWDATE => "DATE",
        MYSQL_TYPE_TIME | MYSQL_TYPE_TIME2 => "TIME",
        MYSQL_TYPE_DATETIME | MYSQL_TYPE_DATETIME2 => "DATETIME",
        MYSQL_TYPE_TIMESTAMP | MYSQL_TYPE_TIMESTAMP2 => "TIMESTAMP",
        MYSQL_TYPE_JSON => "JSON",
        MYSQL_TYPE_GEOMETRY => "GEOMETRY",
        MYSQL_TYPE_VECTOR => "VECTOR",
        MYSQL_TYPE_NULL => "NULL",
        MYSQL_TYPE_STRING => by("BINARY", "CHAR"),
        MYSQL_TYPE_VARCHAR | MYSQL_TYPE_VAR_STRING => by("VARBINARY", "VARCHAR"),
        _ => by("BLOB", "TEXT"),
    };
    let is_number =
        matches!(name, "TINYINT" | "SMALLINT" | "MEDIUMINT" | "INT" | "BIGINT" | "DECIMAL");
    let unsigned = is_number && flags.contains(ColumnFlags::UNSIGNED_FLAG);
    format!("{name}{}", if unsigned { " UNSIGNED" } else { "" })
}

/// A value as the binary protocol gives it.
pub fn answered(column: &Column, value: SqlValue) -> Value {
    use ColumnType::*;
    let kind = column.column_type();
    match value {
        SqlValue::NULL => Value::Null,
        SqlValue::Int(number) if kind == MYSQL_TYPE_LONGLONG => Value::text(number.to_string()),
        SqlValue::Int(number) => Value::Integer(number),
        SqlValue::UInt(number) => match i64::try_from(number) {
            Ok(number) if kind != MYSQL_TYPE_LONGLONG => Value::Integer(number),
            _ => Value::text(number.to_string()),
        },
        SqlValue::Float(number) => Value::Float(number),
        SqlValue::Double(number) => Value::Double(number),
        SqlValue::Date(year, month, of_month, hour, minute, second, micros) => {
            let date = day(year.into(), month.into(), of_month.into());
            if matches!(kind, MYSQL_TYPE_DATE | MYSQL_TYPE_NEWDATE) {
                return Value::text(date);
            }
            let zone = if kind == MYSQL_TYPE_TIMESTAMP { "Z" } else { "" };
            let time = clock(hour.into(), minute.into(), second.into());
            Value::text(format!("{date}T{time}{}{zone}", fraction(column, micros)))
        }
        SqlValue::Time(negative, days, hours, minutes, seconds, micros) => {
            let hours = u64::from(days) * 24 + u64::from(hours);
            let time = clock(hours, minutes.into(), seconds.into());
            let sign = if negative { "-" } else { "" };
            Value::text(format!("{sign}{time}{}", fraction(column, micros)))
        }
        SqlValue::Bytes(bytes) => of_bytes(column, bytes),
    }
}

fn fraction(column: &Column, micros: u32) -> String {
    let digits = column.decimals();
    let digits = if digits > FRACTION_MAX { FRACTION_MAX } else { digits };
    match format!("{micros:06}").get(..usize::from(digits)) {
        Some(shown) if digits > 0 => format!(".{shown}"),
        _ => String::new(),
    }
}

fn of_bytes(column: &Column, bytes: Vec<u8>) -> Value {
    match column.column_type() {
        ColumnType::MYSQL_TYPE_BIT => {
            let width = usize::try_from(column.column_length()).unwrap_or(64).min(64);
            let bits = bytes.iter().fold(0_u64, |bits, byte| bits << 8 | u64::from(*byte));
            return Value::text(format!("{bits:0width$b}"));
        }
        ColumnType::MYSQL_TYPE_GEOMETRY => {
            if let Some((srid, wkb)) = bytes.split_first_chunk::<4>() {
                return Value::Geometry { srid: u32::from_le_bytes(*srid), wkb: wkb.to_vec() };
            }
        }
        ColumnType::MYSQL_TYPE_VECTOR => {
            let (numbers, rest) = bytes.as_chunks::<4>();
            if rest.is_empty() {
                let numbers = numbers.iter().map(|&number| f32::from_le_bytes(number));
                return Value::Vector(numbers.collect());
            }
        }
        _ => {}
    }
    let is_number = column.column_type().is_numeric_type();
    let is_text = is_number || column.column_type() == ColumnType::MYSQL_TYPE_JSON;
    if column.character_set() == BINARY && !is_text {
        return Value::Bytes { bytes: bytes.into(), charset: None };
    }
    // The server has converted it to utf8mb4; it cannot where the stored bytes are no text.
    match String::from_utf8(bytes) {
        Ok(text) => Value::text(text),
        Err(error) => {
            let charset = charset_of_collation(column.character_set().into());
            Value::Bytes { bytes: error.into_bytes().into(), charset }
        }
    }
}

/// Converts a JSON parameter for the server. The error says what is wrong, and how to write it.
pub fn parameter(json: Json) -> Result<SqlValue, &'static str> {
    match json {
        Json::Null => Ok(SqlValue::NULL),
        Json::Bool(truth) => Ok(SqlValue::Int(truth.into())),
        Json::String(text) => Ok(SqlValue::Bytes(text.into_bytes())),
        Json::Number(number) => match (number.as_i64(), number.as_u64(), number.as_f64()) {
            (Some(number), _, _) => Ok(SqlValue::Int(number)),
            (_, Some(number), _) => Ok(SqlValue::UInt(number)),
            (_, _, Some(number)) if number.fract() != 0.0 || number.abs() < EXACT_MAX => {
                Ok(SqlValue::Double(number))
            }
            _ => Err("is a number that may have lost precision: send it as a string"),
        },
        Json::Object(mut fields) => {
            const FORM: &str =
                "is an object: only {\"base64\": \"…\"} is accepted; send JSON as a string";
            match (fields.remove("base64"), fields.is_empty()) {
                (Some(Json::String(text)), true) => {
                    let bytes = STANDARD.decode(text);
                    bytes.map(SqlValue::Bytes).map_err(|_| "is not valid base64")
                }
                _ => Err(FORM),
            }
        }
        Json::Array(_) => Err("is an array: use one ? for each value; send JSON as a string"),
    }
}

#[cfg(test)]
mod tests {
    use serde_json::json;

    use super::*;

    fn column(kind: ColumnType) -> Column {
        Column::new(kind).with_character_set(45)
    }

    fn shown(column: &Column, value: SqlValue) -> Json {
        serde_json::to_value(answered(column, value)).unwrap()
    }

    #[test]
    fn answers_are_written_as_changes_are() {
        use ColumnType::*;
        let bytes = |bytes: &[u8]| SqlValue::Bytes(bytes.to_vec());
        let time = |kind, decimals| column(kind).with_decimals(decimals);
        let binary = Column::new(MYSQL_TYPE_VAR_STRING).with_character_set(BINARY);
        let bit = Column::new(MYSQL_TYPE_BIT).with_column_length(10).with_character_set(BINARY);
        let decimal = Column::new(MYSQL_TYPE_NEWDECIMAL).with_character_set(BINARY);
        for (column, value, expected) in [
            (column(MYSQL_TYPE_LONG), SqlValue::NULL, json!(null)),
            (column(MYSQL_TYPE_LONG), SqlValue::Int(-5), json!(-5)),
            (column(MYSQL_TYPE_LONGLONG), SqlValue::Int(5), json!("5")),
            (column(MYSQL_TYPE_LONGLONG), SqlValue::UInt(u64::MAX), json!("18446744073709551615")),
            (decimal, bytes(b"12.50"), json!("12.50")),
            (column(MYSQL_TYPE_FLOAT), SqlValue::Float(0.1), json!(0.1_f32)),
            (bit, bytes(&[2, 1]), json!("1000000001")),
            (column(MYSQL_TYPE_VAR_STRING), bytes("ä".as_bytes()), json!("ä")),
            (
                column(MYSQL_TYPE_VAR_STRING),
                bytes(b"\xff"),
                json!({"base64": "/w==", "charset": "utf8mb4"}),
            ),
            (binary, bytes(b"a"), json!({"base64": "YQ=="})),
            (column(MYSQL_TYPE_DATE), SqlValue::Date(2026, 1, 2, 0, 0, 0, 0), json!("2026-01-02")),
            (
                time(MYSQL_TYPE_DATETIME, 1),
                SqlValue::Date(2026, 1, 2, 3, 4, 5, 600_000),
                json!("2026-01-02T03:04:05.6"),
            ),
            (
                time(MYSQL_TYPE_TIMESTAMP, 0),
                SqlValue::Date(2026, 1, 2, 3, 4, 5, 0),
                json!("2026-01-02T03:04:05Z"),
            ),
            (
                time(MYSQL_TYPE_TIME, 3),
                SqlValue::Time(true, 34, 22, 59, 59, 1_000),
                json!("-838:59:59.001"),
            ),
        ] {
            assert_eq!(shown(&column, value.clone()), expected, "{column:?} {value:?}");
        }
    }

    #[test]
    fn types_have_their_names() {
        let unsigned = column(ColumnType::MYSQL_TYPE_LONG).with_flags(ColumnFlags::UNSIGNED_FLAG);
        assert_eq!(type_name(&unsigned), "INT UNSIGNED");
        let word = column(ColumnType::MYSQL_TYPE_STRING).with_flags(ColumnFlags::ENUM_FLAG);
        assert_eq!(type_name(&word), "ENUM");
        assert_eq!(type_name(&column(ColumnType::MYSQL_TYPE_BLOB)), "TEXT");
    }

    #[test]
    fn parameters_lose_nothing() {
        assert_eq!(parameter(json!(true)), Ok(SqlValue::Int(1)));
        assert_eq!(parameter(json!(u64::MAX)), Ok(SqlValue::UInt(u64::MAX)));
        assert_eq!(parameter(json!(0.1)), Ok(SqlValue::Double(0.1)));
        assert_eq!(parameter(json!({"base64": "/w=="})), Ok(SqlValue::Bytes(vec![255])));
        let long: Json = serde_json::from_str("123456789012345678901").unwrap();
        for refused in [long, json!([1]), json!({}), json!({"base64": 1}), json!({"base64": "?"})] {
            assert!(parameter(refused.clone()).is_err(), "{refused}");
        }
    }
}
