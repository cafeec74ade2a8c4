//! Adds what only a table's definition says to a table map that lacks `binlog_row_metadata=FULL`.

use super::{Column, Detail, Label, Table};
use crate::charset::Charset;

/// A table's columns and key, as full metadata would give them.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Defined {
    pub columns: Vec<DefinedColumn>,
    /// Indices into `columns`.
    pub key: Vec<usize>,
}

#[derive(Debug, Clone, PartialEq, Eq)]
pub struct DefinedColumn {
    pub name: String,
    pub unsigned: bool,
    /// Of a string, which is `binary` for bytes.
    pub charset: Option<String>,
    /// Of an ENUM or SET.
    pub labels: Vec<Label>,
}

impl DefinedColumn {
    fn known_charset(&self) -> Option<Charset> {
        Charset::named(self.charset.as_ref()?.as_bytes())
    }

    /// Whether the table map gives no character set that decodes differently.
    pub fn has_charset_of(&self, logged: &Column) -> bool {
        let is_alike = |other: Charset| {
            self.known_charset().is_some_and(|own| own == other || own.is_utf8() && other.is_utf8())
        };
        self.charset.is_none() || logged.charset.is_none_or(is_alike)
    }
}

impl Defined {
    /// `table` must fit. Its further columns are the server's internal ones.
    pub(super) fn complete(&self, table: &mut Table, mariadb: bool) {
        let (own, internal) = table.columns.split_at_mut(self.columns.len());
        for (column, defined) in own.iter_mut().zip(&self.columns) {
            column.name.clone_from(&defined.name);
            column.words.clone_from(&defined.labels);
            column.unsigned = defined.unsigned;
            column.charset = column.charset.or_else(|| defined.known_charset());
        }
        let prefix = if mariadb { "DB_ROW_HASH_" } else { "!hidden!" };
        // As the server does, it skips a name that a user's column has.
        let is_free = |name: &String| !own.iter().any(|it| it.name.eq_ignore_ascii_case(name));
        let names = (1..).map(|number| format!("{prefix}{number}")).filter(is_free);
        for (column, name) in internal.iter_mut().zip(names) {
            column.name = name;
            column.unsigned |= mariadb;
        }
        table.key.clone_from(&self.key);
        table.detail = Detail::Full;
    }
}
