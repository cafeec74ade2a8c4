//! A column's SQL type in one spelling, from a table map or from `information_schema`.
//!
//! It has only what both know: no display widths, labels, spatial subtypes or vector dimensions.

use super::Column;
use super::selected::Declared;
use crate::charset::Charset;

impl Column {
    /// Such as `decimal(10,2) unsigned`. Right only with `binlog_row_metadata=FULL`. MariaDB's UUID, INET4 and INET6
    /// are `binary(16)` and `binary(4)`.
    pub fn sql_type(&self) -> String {
        let meta = self.kind.meta;
        let number = |name: &str| signed(name, self.unsigned);
        let time = |name: &str| match self.kind.old_fraction().unwrap_or(meta) {
            0 => name.to_owned(),
            digits => format!("{name}({digits})"),
        };
        let is_binary = self.charset.is_some_and(Charset::is_binary);
        let string = |prefix: &str, bytes: u16| match is_binary {
            true => format!("{prefix}binary({bytes})"),
            false => format!("{prefix}char({})", bytes / self.charset.map_or(1, Charset::max_len)),
        };
        match self.kind.code {
            1 => number("tinyint"),
            2 => number("smallint"),
            9 => number("mediumint"),
            3 => number("int"),
            8 => number("bigint"),
            4 => number("float"),
            5 => number("double"),
            246 => number(&format!("decimal({},{})", meta & 0xff, meta >> 8)),
            16 => format!("bit({})", (meta >> 8) * 8 + (meta & 0xff)),
            13 => "year".to_owned(),
            10 | 14 => "date".to_owned(),
            11 | 19 => time("time"),
            12 | 18 => time("datetime"),
            7 | 17 => time("timestamp"),
            254 => string("", meta),
            15 => string("var", meta),
            // MariaDB's COMPRESSED adds a header byte.
            141 => string("var", meta.saturating_sub(1)),
            140 | 249..=252 => {
                let size = ["tiny", "", "medium", "long"][usize::from(meta.clamp(1, 4)) - 1];
                format!("{size}{}", if is_binary { "blob" } else { "text" })
            }
            242 => "vector".to_owned(),
            245 => "json".to_owned(),
            247 => "enum".to_owned(),
            248 => "set".to_owned(),
            255 => "geometry".to_owned(),
            _ => "unknown".to_owned(),
        }
    }
}

impl Declared {
    /// As [`Column::sql_type`], but with `uuid`, `inet4` and `inet6`.
    pub fn sql_type(&self, mariadb: bool) -> String {
        let name = self.data_type.as_str();
        // Without ZEROFILL and comments such as `/* mariadb-5.3 */`.
        let sized = self.column_type.split([' ', '/']).next().unwrap_or(name);
        let unsigned = self.column_type.contains(" unsigned");
        match name {
            "tinyint" | "smallint" | "mediumint" | "int" | "bigint" | "float" | "double" => {
                signed(name, unsigned)
            }
            "decimal" => signed(sized, unsigned),
            "bit" | "time" | "datetime" | "timestamp" | "char" | "varchar" | "binary"
            | "varbinary" => sized.to_owned(),
            "vector" if mariadb => {
                let dimensions = sized.split(['(', ')']).nth(1).and_then(|it| it.parse().ok());
                format!("varbinary({})", 4 * u32::from(dimensions.unwrap_or(0_u16)))
            }
            "point" | "linestring" | "polygon" | "multipoint" | "multilinestring"
            | "multipolygon" | "geometrycollection" | "geomcollection" => "geometry".to_owned(),
            _ => name.to_owned(),
        }
    }
}

fn signed(name: &str, unsigned: bool) -> String {
    format!("{name}{}", if unsigned { " unsigned" } else { "" })
}
