//! Builds the undo of a former source's last transactions, if they changed only rows. Pure.
//!
//! Each statement's row events are inverted, last first, so the server passes through its earlier states in reverse.
//! That needs full row images in the binlog. Anything else is an [`Obstacle`], and is never skipped (I9). `server`
//! executes the undo.

mod server;
#[cfg(test)]
mod tests;

use std::collections::{BTreeMap, BTreeSet};

use bytes::Bytes;
use plimsoll_mysql::binlog::{Checksum, Event, Image, QueryEvent, RowsEvent, TableMap, inverse};
use wal::{Lsn, Transaction, TransactionClass};

use super::plan::changes::{self, Changes};
use super::plan::packet::{PacketLimit, Part};
use super::row_event::{self, Group};
use super::statements::Logged;
use super::table_name::TableName;
use super::{Error, Format, Obstacle};

pub use server::{finish_undo, undone_up_to};

/// The statements that undo some transactions.
#[derive(Debug)]
pub struct Undo {
    format: Format,
    /// Statements, in the order in which they are to be run.
    groups: Vec<Group>,
    touched: BTreeMap<TableName, Touched>,
}

/// Changes that may have cascaded through foreign keys, which the binlog does not show.
#[derive(Debug, Default, PartialEq, Eq)]
struct Touched {
    /// Rows were deleted.
    deleted: bool,
    /// Columns that got another value.
    changed: BTreeSet<usize>,
}

impl Undo {
    /// `transactions` are in binlog order, and `format` is their raw format description.
    ///
    /// Fails with [`Error::Obstacle`] if they cannot be undone.
    pub fn of(format: Bytes, transactions: &[Transaction]) -> Result<Undo, Error> {
        let format = Format::new(Lsn::FIRST, format)?;
        let mut undo = Undo { format, groups: Vec::new(), touched: BTreeMap::new() };
        transactions.iter().try_for_each(|transaction| undo.add(transaction))?;
        undo.groups.reverse();
        Ok(undo)
    }

    /// Tables whose rows change.
    pub fn tables(&self) -> impl Iterator<Item = &TableName> {
        self.touched.keys()
    }

    fn add(&mut self, transaction: &Transaction) -> Result<(), Error> {
        // The packet limit is checked at execution.
        let any = PacketLimit::new(usize::MAX / 2);
        let found = match changes::changes(transaction, &self.format, any) {
            Err(Error::StatementEvent { what } | Error::NotApplicable { what }) => {
                return Err(Obstacle::NoRows(what).into());
            }
            found => found?,
        };
        if transaction.class != TransactionClass::Rows {
            return Err(Obstacle::NoRows(statement(&found, self.format.checksum)?).into());
        }
        if found.rolled_back {
            return Err(Obstacle::NoRows("ROLLBACK".to_owned()).into());
        }
        for part in &found.parts {
            match part {
                Part::Rows(groups) => {
                    for group in groups {
                        let back = self.inverse(group)?;
                        self.groups.push(back);
                    }
                }
                // A ROLLBACK TO SAVEPOINT, whose changes were logged.
                Part::Statement(text) => return Err(Obstacle::NoRows(brief(text)).into()),
                Part::Logged(Logged::Query(query)) => {
                    return Err(Obstacle::NoRows(query.brief()).into());
                }
                Part::Logged(Logged::FileBlock { .. }) => {}
            }
        }
        Ok(())
    }

    /// One statement: its table maps, then the inverse of its row events.
    fn inverse(&mut self, group: &Group) -> Result<Group, Error> {
        let checksum = self.format.checksum;
        let (mut tables, mut maps, mut rows) = (BTreeMap::new(), Group::new(), Group::new());
        for raw in group {
            let event = Event::new(raw.clone())?;
            let body = event.body(checksum)?;
            if row_event::is_map(raw) {
                let table = TableMap::decode(body)?;
                if tables.insert(table.table_id, table).is_none() {
                    maps.push(raw.clone());
                }
                continue;
            }
            let decoded = RowsEvent::decode(event.header.kind, body)?;
            let unknown = plimsoll_mysql::binlog::Error::NoTableMap(decoded.table_id);
            let table = tables.get(&decoded.table_id).ok_or(unknown)?;
            let name = TableName { database: table.database.clone(), table: table.table.clone() };
            let Some(back) = inverse(&event, table, checksum)? else {
                return Err(Obstacle::PartOfRow(name.display()).into());
            };
            self.touched.entry(name).or_default().see(&decoded, table)?;
            rows.push(back.raw);
        }
        rows.reverse();
        if let Some(last) = rows.last_mut() {
            *last = row_event::with_end(last, true, !checksum.is_empty());
        }
        maps.append(&mut rows);
        Ok(maps)
    }
}

impl Touched {
    fn see(&mut self, rows: &RowsEvent<'_>, table: &TableMap) -> Result<(), Error> {
        let seen = RowsEvent::NO_FOREIGN_KEY_CHECKS | RowsEvent::CASCADES_ARE_ROWS;
        if rows.flags & seen != 0 {
            return Ok(());
        }
        self.deleted |= rows.kind.is_delete_rows();
        if rows.kind.is_update_rows() {
            let mut before = BTreeMap::new();
            rows.walk(table, |cell| match cell.image {
                Image::Before => {
                    before.insert(cell.column, cell.value);
                }
                Image::After if before.get(&cell.column) == Some(&cell.value) => {}
                Image::After => {
                    self.changed.insert(cell.column);
                }
            })?;
        }
        Ok(())
    }
}

/// The start of a non-row transaction's statement, for messages.
fn statement(found: &Changes, checksum: Checksum) -> Result<String, Error> {
    Ok(match (&found.statement, &found.xid) {
        (Some(event), _) => brief(QueryEvent::decode(event.body(checksum)?)?.text),
        (None, Some(xid)) => format!("XA {xid}"),
        (None, None) => "a statement".to_owned(),
    })
}

fn brief(text: &[u8]) -> String {
    String::from_utf8_lossy(text).chars().take(80).collect()
}
