//! Parses a table map's column metadata, for decoding values.

use super::label::Label;
use super::{Column, DeclaredColumns, Detail, Dialect, Error, Table};
use crate::binlog::reader::Reader;
use crate::binlog::{ColumnType, TableMap, TableMetadata};
use crate::charset::Charset;

const BIGINT: u8 = 8;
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
                is_5_7: dialect.is_5_7,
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
            let defined =
                declared.define(&table).map_err(|what| Error::Unrepresentable { what })?;
            if let Some(defined) = defined.filter(|_| detail != Detail::Full) {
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
            remove_row_hashes(&mut table, declared);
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
            words.push(column.label(word).map(Label::Text));
        }
        // Unless all labels convert, use none: the numbers carry the same information.
        column.words = words.into_iter().collect::<Option<_>>().unwrap_or_default();
    }
    Ok(())
}

/// Removes the internal columns that MariaDB appends to a table for UNIQUE keys on long values. No statement can read
/// or write them, but a table map lists them like any other. A user's last column can have the same name and type,
/// which only `declared` can tell.
fn remove_row_hashes(table: &mut Table, declared: Option<&dyn DeclaredColumns>) {
    while let Some(column) = table.columns.last()
        && let Some(number) = column.name.strip_prefix("DB_ROW_HASH_")
        && number.parse::<u16>().is_ok()
        && !number.starts_with(['0', '+'])
        && column.kind.code == BIGINT
        && column.unsigned
        && table.columns.len() > 1
        && !table.key.contains(&(table.columns.len() - 1))
        && !declared.is_some_and(|declared| declared.is_declared(table, &column.name))
    {
        table.columns.pop();
    }
}
