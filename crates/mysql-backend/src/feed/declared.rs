//! The fields of a row's line that describe its table, from the table's definition alone. Pure.

use plimsoll_mysql::changes::line::field;

use super::described::{Known, declared_key};
use super::shape::{Fields, Shape};
use super::{HashKey, Mask};
use crate::schema::{self, Kind};

/// The fields after `after` in a row's line.
pub(super) fn ending(table: &schema::Table, shape: &Shape, mariadb: bool) -> String {
    let one = |column: &schema::Column| match shape.masks.of_column(&table.name, &column.name) {
        Some(Mask::Excluded) => None,
        Some(Mask::Hashed(_)) => Some((column.name.clone(), HashKey::TYPE.to_owned())),
        None => Some((column.name.clone(), sql_type(column, mariadb))),
    };
    let types = Fields(table.columns.iter().filter_map(one).collect());
    let (known, key, mut out) =
        (Known { mariadb, declared: Some(table) }, declared_key(table), Vec::new());
    let mut written = field("key", &key, &mut out);
    if shape.column_types {
        written = written.and(field("types", &types, &mut out));
    }
    if shape.describe_tables {
        written = written.and(field("definition", &known.describe_declared(&types.0), &mut out));
    }
    written.expect("plain data, written to memory");
    String::from_utf8_lossy(&out).into_owned()
}

/// As in the field `types`.
fn sql_type(column: &schema::Column, mariadb: bool) -> String {
    let details = column.details;
    let signed =
        |name: &str, unsigned| format!("{name}{}", if unsigned { " unsigned" } else { "" });
    let time = |name: &str, digits: u8| match digits {
        0 => name.to_owned(),
        _ => format!("{name}({digits})"),
    };
    let string = |(short, long): (&str, &str), length: u64, fixed: bool| match length {
        _ if !details.blob => format!("{}{short}({length})", if fixed { "" } else { "var" }),
        ..0x100 => format!("tiny{long}"),
        0x100..0x1_0000 => long.to_owned(),
        0x1_0000..0x100_0000 => format!("medium{long}"),
        _ => format!("long{long}"),
    };
    let name = match column.kind {
        Kind::Integer { bytes, unsigned } => {
            let size = ["", "tiny", "small", "medium", ""].get(usize::from(bytes));
            return signed(&format!("{}int", size.unwrap_or(&"big")), unsigned);
        }
        Kind::Decimal { precision, scale } => {
            return signed(&format!("decimal({precision},{scale})"), details.unsigned);
        }
        Kind::Float => return signed("float", details.unsigned),
        Kind::Double => return signed("double", details.unsigned),
        Kind::Bit(width) => return format!("bit({width})"),
        Kind::Time(digits) => return time("time", digits),
        Kind::Datetime(digits) => return time("datetime", digits),
        Kind::Timestamp(digits) => return time("timestamp", digits),
        Kind::Text { length, fixed, .. } => return string(("char", "text"), length, fixed),
        Kind::Binary { length, fixed } => return string(("binary", "blob"), length, fixed),
        Kind::Vector if mariadb => {
            return format!("varbinary({})", 4 * details.digits.unwrap_or_default().0);
        }
        Kind::Vector => "vector",
        Kind::Year => "year",
        Kind::Date => "date",
        Kind::Enum(_) => "enum",
        Kind::Set(_) => "set",
        Kind::Json => "json",
        Kind::Geometry => "geometry",
        Kind::Uuid => "uuid",
        Kind::Inet4 => "inet4",
        Kind::Inet6 => "inet6",
    };
    name.to_owned()
}
