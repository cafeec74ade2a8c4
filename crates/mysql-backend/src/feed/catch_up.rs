//! Brings the rows that a reader has to the position of a new snapshot, which then delivers the others.
//!
//! Changes to rows after the [`Cursor`] are left out, because the snapshot contains them, unless the reader has a destination.
//! All DDL is delivered.

use plimsoll_mysql::changes::{Error, Operation, Row, RowChange, Table, Value};
use wal::Lsn;

use super::Tables;
use super::cursor::{Attempt, Cursor};

/// The filter for the changes between a token and a snapshot.
#[derive(Debug, Clone)]
pub struct CatchUp {
    pub(super) cursor: Cursor,
    /// The tables that the snapshot is about, among the selected ones.
    pub(super) added: Tables,
    pub(super) through: Lsn,
    /// The reader may have rows after the cursor, from an earlier attempt. Only their deletes remove them.
    pub(super) keeps_all: bool,
    /// For the `foreign_keys` lines.
    pub attempt: Attempt,
}

impl CatchUp {
    /// Where the snapshot continues.
    pub fn cursor(&self) -> &Cursor {
        &self.cursor
    }

    /// Whether the snapshot reads the whole table, so that none of its changes is delivered.
    pub(super) fn skips(&self, logged: &Table) -> bool {
        !self.keeps_all && self.reads_whole((&logged.database, &logged.name))
    }

    /// Whether the snapshot has all rows of this table.
    pub(super) fn reads_whole(&self, name: (&String, &String)) -> bool {
        let Cursor { table, key, .. } = &self.cursor;
        self.added.wants_name(name.0, name.1)
            && (name > (&table.0, &table.1) || name == (&table.0, &table.1) && key.is_empty())
    }

    /// An update that moves a row across the cursor becomes a delete or an insert.
    pub(super) fn row(&self, mut row: RowChange) -> Result<Option<RowChange>, Error> {
        if self.skips(&row.table) {
            return Ok(None);
        }
        let (name, Cursor { table, key, .. }) =
            ((&row.table.database, &row.table.name), &self.cursor);
        if self.keeps_all || !self.added.wants_name(name.0, name.1) || name < (&table.0, &table.1) {
            return Ok(Some(row));
        }
        let incomplete = || {
            let what = format!(
                "during an unfinished snapshot of {}, a change without all column names and values \
                 (set binlog_row_metadata and binlog_row_image to FULL, and take a new snapshot)",
                row.table.display()
            );
            Error::Unrepresentable { what }
        };
        let is_delivered = |images: &[Option<&Row>]| match images[0] {
            Some(_) => key_of(&row.table.key, images).map(|own| own <= *key).ok_or_else(incomplete),
            None => Ok(false),
        };
        // A minimal after image lacks the columns that stay.
        let (before, after) = (row.before.as_ref(), row.after.as_ref());
        let (was, is) = (is_delivered(&[before])?, is_delivered(&[after, before])?);
        match (was, is) {
            (false, false) => return Ok(None),
            (true, true) => {}
            (true, false) => (row.operation, row.after) = (Operation::Delete, None),
            (false, true) => {
                let is_partial = |after: &Row| after.values.len() < row.table.columns.len();
                if row.before.is_some() && row.after.as_ref().is_some_and(is_partial) {
                    return Err(incomplete());
                }
                (row.operation, row.before) = (Operation::Insert, None);
            }
        }
        Ok(Some(row))
    }
}

/// The integers in these columns, each from the first image that has it.
pub(super) fn key_of(columns: &[usize], images: &[Option<&Row>]) -> Option<Vec<i128>> {
    let part = |column: &usize| {
        let mut values = images.iter().copied().flatten().flat_map(|row| &row.values);
        match &values.find(|(at, _)| at == column)?.1 {
            Value::Integer(number) => Some(i128::from(*number)),
            Value::Text(digits) => digits.parse().ok(),
            _ => None,
        }
    };
    columns.iter().map(part).collect::<Option<Vec<_>>>().filter(|key| !key.is_empty())
}
