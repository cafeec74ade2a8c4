//! The temporary tables of the source's connections.
//!
//! They live in the applier's session, each under its connection's `pseudo_thread_id`, and end with that session.
//! `plimsoll.temporary_tables` lists them, so that the next session knows which ones are lost. It stops at a
//! statement that needs one, which could otherwise change a permanent table of the same name. `temporary_session` does
//! the work at the server.

use plimsoll_mysql::server::{self, Row, quote_bytes};
use wal::Lsn;

use crate::apply::plan::changes::Changes;
use crate::apply::statements::{Connection, Summary, TemporaryChange};
use crate::apply::table_name::{TableName, same_name};

/// A lock wait timeout would end the session. This is the highest value that both flavors accept.
const WAIT_FOREVER: &str = "SET innodb_lock_wait_timeout=100000000";

#[derive(Debug, Clone, PartialEq, Eq)]
pub(super) struct Table {
    pub(super) connection: Connection,
    pub(super) name: TableName,
    /// The record that created it, and that statement's time at the source.
    pub(super) lsn: u64,
    pub(super) seconds: u32,
    /// This session holds it. Otherwise it is lost, or about to be created.
    pub(super) open: bool,
}

impl Table {
    fn is(&self, connection: Connection, name: &TableName) -> bool {
        self.connection == connection && same_name(&self.name, name)
    }

    pub(super) fn key(&self) -> String {
        let Connection { server_id, thread_id } = self.connection;
        let (database, table) = (quote_bytes(&self.name.database), quote_bytes(&self.name.table));
        format!("{server_id},{thread_id},{database},{table}")
    }

    pub(super) fn parse(row: &Row) -> Option<Table> {
        let number = |column| server::text(row, column).parse().ok();
        let bytes = |column: usize| row.get(column).cloned().flatten();
        Some(Table {
            connection: Connection { server_id: number(0)?, thread_id: number(1)? },
            name: TableName { database: bytes(2)?, table: bytes(3)? },
            lsn: server::text(row, 4).parse().ok()?,
            seconds: number(5)?,
            open: false,
        })
    }
}

/// The temporary tables that the source's connections have, as far as the log is applied.
#[derive(Debug, Default)]
pub struct TemporaryTables {
    pub(super) tables: Vec<Table>,
    pub(super) loaded: bool,
}

impl TemporaryTables {
    /// Whether anything would be lost with the session.
    pub fn any_open(&self) -> bool {
        self.tables.iter().any(|table| table.open)
    }

    /// Whether the transaction comes from another source than the tables.
    pub fn outlived_by(&self, changes: &Changes) -> bool {
        let differs = |id| self.tables.iter().any(|table| table.connection.server_id != id);
        changes.server_id.is_some_and(differs)
    }

    /// A statement for the start of each transaction, while the session must not end.
    pub fn keep_session(&self) -> Option<String> {
        self.any_open().then(|| WAIT_FOREVER.to_owned())
    }

    /// The lost tables that the statements may need: those of their connection that they do not create anew.
    pub(super) fn lost(&self, summary: &Summary) -> Vec<TableName> {
        let created =
            |name: &TableName| summary.created_before_use.iter().any(|it| same_name(it, name));
        let of_connection = self.tables.iter().filter(|it| it.connection == summary.connection);
        of_connection
            .filter(|it| !it.open && !created(&it.name))
            .map(|it| it.name.clone())
            .collect()
    }

    /// The list after the statements of record `lsn`.
    pub(super) fn after(&self, summary: &Summary, lsn: Lsn) -> Vec<Table> {
        let (connection, seconds, mut tables) =
            (summary.connection, summary.seconds, self.tables.clone());
        for change in &summary.temporary {
            let has = |name| tables.iter().any(|it| it.is(connection, name) && it.open);
            let (old, new) = match change {
                TemporaryChange::Create { table, if_not_exists: true } if has(table) => continue,
                TemporaryChange::Create { table, .. } => (table, Some(table)),
                TemporaryChange::Drop(table) => (table, None),
                TemporaryChange::Rename { from, to } if has(from) => (from, Some(to)),
                TemporaryChange::Rename { .. } => continue,
            };
            tables.retain(|it| !it.is(connection, old));
            let table = |name: &TableName| Table {
                connection,
                name: name.clone(),
                lsn: lsn.get(),
                seconds,
                open: true,
            };
            tables.extend(new.map(table));
        }
        tables
    }
}
