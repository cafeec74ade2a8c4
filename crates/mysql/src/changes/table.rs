//! Parses a table map's column metadata, for decoding values.

use super::Error;
use super::charset::Charset;
use super::decode_legacy;
use super::row_hash::{self, DeclaredColumns};
use crate::binlog::reader::Reader;
use crate::binlog::{Checksum, ColumnType, FormatDescription, TableMap, TableMetadata};

/// The parts of a format description that decoding the following events depends on.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct Dialect {
    pub checksum: Checksum,
    /// MariaDB counts GEOMETRY among the columns that have a character set.
    pub mariadb: bool,
}

impl Dialect {
    pub fn of(event: &[u8]) -> Result<Dialect, Error> {
        let format = FormatDescription::decode(event)?;
        let mariadb = format.server_version.contains("MariaDB");
        Ok(Dialect { checksum: format.checksum, mariadb })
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
    pub(super) words: Vec<String>,
    /// Its values are wanted as they are stored: see [`Table::verbatim`].
    pub(super) verbatim: bool,
    /// Legacy character sets such as sjis are converted too.
    pub(super) convert_charsets: bool,
}

impl Column {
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

const YEAR: u8 = 13;
/// MySQL counts it among the columns that have a character set.
const VECTOR: u8 = 242;
const ENUM: u8 = 247;
const SET: u8 = 248;
const GEOMETRY: u8 = 255;
/// Kinds of optional metadata that hold lists.
const DEFAULT_CHARSET: u8 = 2;
const COLUMN_CHARSET: u8 = 3;
const SET_LABELS: u8 = 5;
const ENUM_LABELS: u8 = 6;
const ENUM_SET_DEFAULT_CHARSET: u8 = 10;
const ENUM_SET_COLUMN_CHARSET: u8 = 11;

impl Table {
    /// Fails if the map's metadata is malformed, or does not match its columns.
    pub fn new(map: TableMap, dialect: Dialect) -> Result<Table, Error> {
        Table::read(map, dialect, false, None)
    }

    pub(super) fn read(
        map: TableMap,
        dialect: Dialect,
        convert_charsets: bool,
        declared: Option<&dyn DeclaredColumns>,
    ) -> Result<Table, Error> {
        let metadata = map.metadata()?;
        let mut columns: Vec<Column> = map
            .columns
            .iter()
            .enumerate()
            .map(|(index, &kind)| Column {
                name: match metadata.names.get(index) {
                    Some(name) => String::from_utf8_lossy(name).into_owned(),
                    None => format!("@{}", index + 1),
                },
                kind,
                unsigned: false,
                charset: None,
                words: Vec::new(),
                verbatim: false,
                convert_charsets,
            })
            .collect();
        signs(&mut columns, &metadata);
        let is_text = |code| match code {
            GEOMETRY => dialect.mariadb,
            code => matches!(code, 15 | 140 | 141 | VECTOR | 249..=254),
        };
        charsets(&mut columns, &metadata, (DEFAULT_CHARSET, COLUMN_CHARSET), is_text)?;
        let kinds = (ENUM_SET_DEFAULT_CHARSET, ENUM_SET_COLUMN_CHARSET);
        charsets(&mut columns, &metadata, kinds, |code| matches!(code, ENUM | SET))?;
        read_labels(&mut columns, &metadata, SET, SET_LABELS)?;
        read_labels(&mut columns, &metadata, ENUM, ENUM_LABELS)?;
        let key = metadata.primary_key.iter().filter_map(|&(index, _)| usize::try_from(index).ok());
        let key = key.filter(|&index| index < columns.len()).collect();
        let detail = match (metadata.names.len() == columns.len(), map.optional.is_empty()) {
            (true, _) => Detail::Full,
            (false, false) => Detail::Minimal,
            (false, true) => Detail::Absent,
        };
        let text = |bytes| String::from_utf8_lossy(bytes).into_owned();
        let (database, name) = (text(&map.database), text(&map.table));
        let mut table = Table { database, name, columns, key, detail, map };
        if let Some(declared) = declared {
            if detail != Detail::Full
                && let Some(defined) =
                    declared.define(&table).map_err(|what| Error::Unrepresentable { what })?
            {
                defined.complete(&mut table, dialect.mariadb);
            }
            let Table { database, name, columns, map, .. } = &mut table;
            for (column, logged) in columns.iter_mut().zip(&mut map.columns) {
                column.verbatim = declared.wants_bytes(database, name, &column.name);
                if dialect.mariadb && may_have_old_fraction(*logged) {
                    *logged =
                        logged.with_old_fraction(declared.fraction(database, name, &column.name));
                    column.kind = *logged;
                }
            }
        }
        if dialect.mariadb {
            row_hash::remove(&mut table, declared);
        }
        Ok(table)
    }

    /// Fails if the length of a MariaDB column's values is unknown. Any guess could decode to wrong values.
    pub(super) fn check_fractions(&self, declared: &dyn DeclaredColumns) -> Result<(), Error> {
        let is_known =
            |column: &Column| declared.knows_fraction(&self.database, &self.name, &column.name);
        let mut old = self.columns.iter().filter(|column| may_have_old_fraction(column.kind));
        let Some(column) = old.find(|column| !is_known(column)) else { return Ok(()) };
        let what = format!(
            "a row of {}, whose column {} has MariaDB 5.3's temporal format and an unknown precision \
             (convert the table with ALTER TABLE ... FORCE under mysql56_temporal_format=ON)",
            self.display(),
            column.name
        );
        Err(Error::Unrepresentable { what })
    }

    /// Keeps values as they are stored, for callers that write them back: text that is not UTF-8 stays in its
    /// character set, and ENUM and SET stay numbers.
    pub(super) fn verbatim(mut self) -> Table {
        for column in &mut self.columns {
            column.verbatim = true;
            column.words.clear();
        }
        self
    }

    /// `database.table`, for messages.
    pub fn display(&self) -> String {
        format!("{}.{}", self.database, self.name)
    }
}

/// TIMESTAMP, TIME and DATETIME in the formats from before MySQL 5.6.
fn may_have_old_fraction(kind: ColumnType) -> bool {
    matches!(kind.code, 7 | 11 | 12)
}

/// One bit for each numeric column, highest first. Both flavors count YEAR as numeric, but not BIT.
fn signs(columns: &mut [Column], metadata: &TableMetadata<'_>) {
    let Some(bits) = metadata.unsigned else { return };
    let is_number = |column: &&mut Column| matches!(column.kind.code, 0..=5 | 8 | 9 | YEAR | 246);
    for (index, column) in columns.iter_mut().filter(is_number).enumerate() {
        column.unsigned = bits.get(index / 8).is_some_and(|byte| byte << (index % 8) & 0x80 != 0);
    }
}

fn field<'a>(metadata: &TableMetadata<'a>, kind: u8) -> Option<Reader<'a>> {
    let found = metadata.others.iter().find(|(found, _)| *found == kind);
    found.map(|(_, bytes)| Reader::new(bytes, "optional metadata of TABLE_MAP"))
}

/// Either one collation for all such columns, with exceptions by their number among them, or one each.
fn charsets(
    columns: &mut [Column],
    metadata: &TableMetadata<'_>,
    (default, each): (u8, u8),
    applies: impl Fn(u8) -> bool,
) -> Result<(), Error> {
    let mut columns: Vec<&mut Column> =
        columns.iter_mut().filter(|column| applies(column.kind.code)).collect();
    if let Some(mut reader) = field(metadata, default) {
        let usual = Charset::of_collation(reader.lenenc()?);
        columns.iter_mut().for_each(|column| column.charset = usual);
        while !reader.is_empty() {
            let (index, id) = (reader.lenenc()?, reader.lenenc()?);
            let column = usize::try_from(index).ok().and_then(|index| columns.get_mut(index));
            column.ok_or(reader.malformed())?.charset = Charset::of_collation(id);
        }
    } else if let Some(mut reader) = field(metadata, each) {
        for column in columns {
            column.charset = Charset::of_collation(reader.lenenc()?);
        }
        if !reader.is_empty() {
            return Err(reader.malformed().into());
        }
    }
    Ok(())
}

fn read_labels(
    columns: &mut [Column],
    metadata: &TableMetadata<'_>,
    code: u8,
    kind: u8,
) -> Result<(), Error> {
    let Some(mut reader) = field(metadata, kind) else { return Ok(()) };
    for column in columns.iter_mut().filter(|column| column.kind.code == code) {
        let mut words = Vec::new();
        for _ in 0..reader.lenenc()? {
            let len = reader.lenenc()?;
            let word = reader.take_u64(len)?;
            words.push(column.label(word));
        }
        // Unless all labels convert, use none: the numbers carry the same information.
        column.words = words.into_iter().collect::<Option<_>>().unwrap_or_default();
    }
    Ok(())
}
