//! A table and its columns, as decoding values needs them.

use super::Error;
use super::decode_legacy;
use super::label::Label;
use crate::binlog::{Checksum, ColumnType, FormatDescription, TableMap};
use crate::charset::Charset;
use crate::flavor::Flavor;
use crate::server::version::is_mysql_5_7;

/// The parts of a format description that decoding the following events depends on.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct Dialect {
    pub checksum: Checksum,
    /// MariaDB counts GEOMETRY among the columns that have a character set.
    pub mariadb: bool,
    /// MySQL 5.7 prints JSON in its own way.
    pub is_5_7: bool,
}

impl Dialect {
    pub fn of(event: &[u8]) -> Result<Dialect, Error> {
        let format = FormatDescription::decode(event)?;
        let mariadb = format.server_version.contains("MariaDB");
        let flavor = if mariadb { Flavor::Mariadb } else { Flavor::Mysql };
        let is_5_7 = is_mysql_5_7(flavor, &format.server_version);
        Ok(Dialect { checksum: format.checksum, mariadb, is_5_7 })
    }
}

/// How much the server wrote about its tables: its `binlog_row_metadata`.
#[derive(Debug, Clone, Copy, PartialEq, Eq, serde::Serialize)]
#[serde(rename_all = "snake_case")]
pub enum Detail {
    /// FULL: names, keys, and the labels of ENUM and SET.
    Full,
    /// MINIMAL: signs and character sets; columns are called `@1`, `@2`, …
    Minimal,
    /// NO_LOG, MariaDB's default: not even those. A negative or large integer is
    /// [`Value::Ambiguous`](super::Value::Ambiguous).
    Absent,
}

/// A table at the moment of a change.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Table {
    pub database: String,
    pub name: String,
    pub columns: Vec<Column>,
    /// The primary key, as column indices. Empty if there is none, or the table map omits it.
    pub key: Vec<usize>,
    pub detail: Detail,
    /// As in the binlog.
    pub(super) map: TableMap,
}

/// A column.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Column {
    /// Its name, or `@` and its number from 1.
    pub name: String,
    pub kind: ColumnType,
    /// Its numbers are UNSIGNED.
    pub unsigned: bool,
    /// For strings, ENUM and SET, if the table map has it.
    pub(super) charset: Option<Charset>,
    /// The labels of an ENUM or SET, if the table map has them and they can be converted.
    pub(super) words: Vec<Label>,
    /// Its values are wanted as they are stored: see [`Table::verbatim`].
    pub(super) verbatim: bool,
    /// Legacy character sets such as sjis are converted too.
    pub(super) convert_charsets: bool,
    /// As in [`Dialect`].
    pub(super) is_5_7: bool,
}

impl Column {
    /// Whether `bytes` are their own text, if they are valid UTF-8.
    #[inline]
    pub(super) fn is_utf8(&self, bytes: &[u8]) -> bool {
        self.charset.is_some_and(|charset| {
            charset.is_utf8()
                || !self.verbatim
                    && charset.extends_ascii()
                    && bytes.is_ascii()
                    && (self.convert_charsets || charset.text(b"").is_some())
        })
    }

    /// `bytes` as text, if the column's character set is known and is converted.
    pub(super) fn text(&self, bytes: &[u8]) -> Option<String> {
        let charset = self.charset?;
        let legacy = || self.convert_charsets.then(|| decode_legacy(charset.name(), bytes))?;
        charset.text(bytes).or_else(legacy)
    }

    /// A label of an ENUM or SET. One in the binary character set converts if it is UTF-8.
    pub(super) fn label(&self, bytes: &[u8]) -> Option<String> {
        match self.convert_charsets && self.charset?.is_binary() {
            true => String::from_utf8(bytes.to_vec()).ok(),
            false => self.text(bytes),
        }
    }
}

impl Table {
    /// Keeps values as they are stored, for callers that write them back: text that is not UTF-8 stays in its
    /// character set, and ENUM and SET stay numbers.
    pub(super) fn verbatim(mut self) -> Table {
        for column in &mut self.columns {
            column.verbatim = true;
            column.words.clear();
        }
        self
    }

    /// The server gives a table a new one at DDL, and when it opens the table again.
    pub fn id(&self) -> u64 {
        self.map.table_id
    }

    /// Whether the column names are from the table map, and not from a definition.
    pub fn has_logged_names(&self) -> bool {
        self.map.metadata().is_ok_and(|metadata| !metadata.names.is_empty())
    }

    /// Whether the column takes NULL. `None` for the table of a snapshot.
    pub fn is_nullable(&self, column: usize) -> Option<bool> {
        self.map.nullable.get(column / 8).map(|bits| (bits >> (column % 8)) & 1 == 1)
    }

    /// Whether the table map says that the table has triggers. Only MariaDB's does.
    pub fn has_logged_triggers(&self) -> bool {
        self.map.flags & (1 << 14) != 0
    }

    /// `database.table`, for messages.
    pub fn display(&self) -> String {
        format!("{}.{}", self.database, self.name)
    }
}
