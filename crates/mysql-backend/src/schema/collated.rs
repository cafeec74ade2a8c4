//! A character set with its collation.

use super::{Context, Table};

/// The character set and collation of a server, database, table or column.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub struct Collated {
    /// Empty if unknown.
    pub charset: String,
    /// `None` if unknown.
    pub collation: Option<String>,
}

impl Collated {
    /// By the number that the binlog has for a collation.
    pub fn numbered(id: u16) -> Collated {
        let collation = match id {
            8 => Some("latin1_swedish_ci"),
            33 => Some("utf8mb3_general_ci"),
            45 => Some("utf8mb4_general_ci"),
            46 => Some("utf8mb4_bin"),
            224 => Some("utf8mb4_unicode_ci"),
            255 => Some("utf8mb4_0900_ai_ci"),
            2048 => Some("utf8mb3_uca1400_ai_ci"),
            2304 => Some("utf8mb4_uca1400_ai_ci"),
            _ => None,
        };
        let charset = plimsoll_mysql::changes::charset_of_collation(id.into());
        Collated {
            charset: charset.unwrap_or_default().to_owned(),
            collation: collation.map(str::to_owned),
        }
    }

    pub fn of_database(context: &Context, database: &str) -> Collated {
        Collated {
            charset: context.databases.get(database).cloned().unwrap_or_default(),
            collation: context.collations.get(database).cloned(),
        }
    }

    pub fn of_table(table: &Table) -> Collated {
        Collated { charset: table.charset.clone(), collation: table.collation.clone() }
    }
}
