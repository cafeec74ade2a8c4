//! What decoding asks about a table beyond its table map.

use std::sync::Arc;

use super::Table;
use super::defined::Defined;

/// A source of table definitions.
pub trait DeclaredColumns: std::fmt::Debug + Send + Sync {
    /// Whether the table is known to have this column in its definition.
    fn is_declared(&self, table: &Table, column: &str) -> bool;

    /// The definition for a table map without column names, which it must fit. With `None` they stay numbers.
    /// It sees the table maps with names too, before anything else is asked about them.
    ///
    /// # Errors
    /// Why its rows cannot be read.
    fn define(&self, _logged: &Table) -> Result<Option<Arc<Defined>>, String> {
        Ok(None)
    }

    /// The digits in the fraction of a TIME, DATETIME or TIMESTAMP, which a table map lacks for MariaDB 5.3's formats.
    fn fraction(&self, _database: &str, _table: &str, _column: &str) -> u8 {
        0
    }

    /// Whether [`DeclaredColumns::fraction`] is certain. If not, the table's rows are an error.
    fn knows_fraction(&self, _database: &str, _table: &str, _column: &str) -> bool {
        true
    }

    /// Whether the table's rows are wanted. The others are not decoded, so they cannot fail.
    fn wants_rows(&self, _database: &str, _table: &str) -> bool {
        true
    }

    /// Whether the column's text is wanted in its own character set.
    fn wants_bytes(&self, _database: &str, _table: &str, _column: &str) -> bool {
        false
    }
}
