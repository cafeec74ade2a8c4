//! Matches a table map to a definition, and gives it what `binlog_row_metadata=FULL` would have (I31).

use std::sync::Arc;

use plimsoll_mysql::binlog::ColumnType;
use plimsoll_mysql::changes::Label;
use plimsoll_mysql::changes::defined::{Defined, DefinedColumn};
use plimsoll_mysql::changes::{self, Detail};

use super::{Column, Doubt, Index, IndexKind, Kind, Table, labels_of};

const BIGINT: u8 = 8;
/// MySQL has a hidden column for each expression of an index.
const KEY_PARTS_MAX: usize = 16;

/// Whether a table map has this type for such a column.
pub fn has_type(kind: &Kind, ColumnType { code, meta }: ColumnType) -> bool {
    match *kind {
        Kind::Integer { bytes, .. } => {
            matches!((bytes, code), (1, 1) | (2, 2) | (3, 9) | (4, 3) | (8, 8))
        }
        Kind::Decimal { precision, scale } => {
            code == 246 && meta.to_le_bytes() == [precision, scale]
        }
        Kind::Float => code == 4,
        Kind::Double => code == 5,
        Kind::Bit(bits) => code == 16 && (meta >> 8) * 8 + (meta & 0xff) == u16::from(bits),
        Kind::Year => code == 13,
        Kind::Date => matches!(code, 10 | 14),
        Kind::Time(_) => matches!(code, 19 | 11),
        Kind::Datetime(_) => matches!(code, 18 | 12),
        Kind::Timestamp(_) => matches!(code, 17 | 7),
        Kind::Enum(_) => code == 247,
        Kind::Set(_) => code == 248,
        Kind::Json => code == 245,
        Kind::Geometry => code == 255,
        Kind::Text { .. }
        | Kind::Binary { .. }
        | Kind::Vector
        | Kind::Uuid
        | Kind::Inet4
        | Kind::Inet6 => {
            matches!(code, 15 | 140 | 141 | 242 | 249..=254)
        }
    }
}

/// What it takes to read a table's rows from the binlog.
#[derive(Debug)]
pub struct RowDefinition {
    defined: Arc<Defined>,
    kinds: Vec<Kind>,
    mariadb: bool,
    /// How many columns of its own the server may add.
    internal_max: usize,
}

impl RowDefinition {
    /// `None` if its columns are in doubt.
    pub fn of(table: &Table, mariadb: bool) -> Option<RowDefinition> {
        if table.doubts(Doubt::Columns) {
            return None;
        }
        let positions = |index: &Index| -> Option<Vec<usize>> {
            index.columns.iter().map(|name| table.position(name)).collect()
        };
        let of_kind = |kind| table.indexes.iter().filter(move |index| index.kind == kind);
        // Without a primary key, the server takes the first unique one that has no NULL and no prefix.
        let has_hash = |index: &Index| mariadb && index.details.hashed && table.engine != "memory";
        let is_whole = |index: &&Index| !index.details.partial && !has_hash(index);
        let unique =
            of_kind(IndexKind::Unique).filter(|_| !table.doubts(Doubt::Keys)).filter(is_whole);
        let mut unique = unique.filter_map(positions);
        let key = of_kind(IndexKind::Primary)
            .find_map(positions)
            .or_else(|| unique.find(|key| key.iter().all(|at| !table.columns[*at].nullable)));
        let may_be_long = |at: &usize| {
            matches!(
                table.columns[*at].kind,
                Kind::Text { .. } | Kind::Binary { .. } | Kind::Geometry
            )
        };
        let may_have_hash = |index: &&Index| {
            has_hash(index) || positions(index).is_some_and(|key| key.iter().any(may_be_long))
        };
        let internal_max = match mariadb {
            true => of_kind(IndexKind::Unique).filter(may_have_hash).count(),
            false => KEY_PARTS_MAX * of_kind(IndexKind::Other).count(),
        };
        let columns = table.columns.iter().map(defined).collect();
        Some(RowDefinition {
            defined: Arc::new(Defined { columns, key: key.unwrap_or_default() }),
            kinds: table.columns.iter().map(|column| column.kind.clone()).collect(),
            mariadb,
            internal_max,
        })
    }

    /// How many of its ENUM and SET labels are not known.
    pub fn unknown_labels(&self) -> usize {
        let labels = self.defined.columns.iter().flat_map(|column| &column.labels);
        labels.filter(|label| **label == Label::Unknown).count()
    }

    /// # Errors
    /// How `logged` differs.
    pub fn fit(&self, logged: &changes::Table) -> Result<Arc<Defined>, String> {
        let count = self.kinds.len();
        let may_be_internal = |more: &[changes::Column]| {
            more.len() <= self.internal_max
                && more.iter().all(|column| !self.mariadb || column.kind.code == BIGINT)
        };
        if !logged.columns.get(count..).is_some_and(may_be_internal) {
            let found = logged.columns.len();
            return Err(format!("its rows have {found} columns, and its definition has {count}"));
        }
        for ((kind, defined), column) in
            self.kinds.iter().zip(&self.defined.columns).zip(&logged.columns)
        {
            let has_sign = logged.detail != Detail::Absent && matches!(kind, Kind::Integer { .. });
            if !has_type(kind, column.kind)
                || has_sign && column.unsigned != defined.unsigned
                || !defined.has_charset_of(column)
            {
                return Err(format!("its column {} has another type in the rows", defined.name));
            }
        }
        Ok(Arc::clone(&self.defined))
    }
}

fn defined(column: &Column) -> DefinedColumn {
    let (mut charset, mut unsigned) = (None, column.details.unsigned);
    match &column.kind {
        Kind::Integer { unsigned: is_unsigned, .. } => unsigned = *is_unsigned,
        Kind::Text { charset: name, .. } => charset = Some(name.clone()),
        Kind::Binary { .. } | Kind::Vector | Kind::Uuid | Kind::Inet4 | Kind::Inet6 => {
            charset = Some("binary".to_owned());
        }
        _ => {}
    }
    DefinedColumn { name: column.name.clone(), unsigned, charset, labels: labels_of(column) }
}
