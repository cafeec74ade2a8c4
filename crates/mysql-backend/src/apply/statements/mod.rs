//! Statement-format events: DML inside transactions, with its context events, LOAD DATA files and temporary tables.
//!
//! `read` turns events into [`Logged`] parts and a [`Summary`]. `execute/` has the rest: `sender`, `temporary` and `preparation`.

pub(crate) mod definers;
pub(crate) mod failed_load;
pub(crate) mod load_data;
pub(crate) mod programs;
mod reach;
mod read;
mod text;
pub(crate) mod variables;

use std::collections::BTreeSet;

use bytes::Bytes;
use plimsoll_mysql::binlog::context_events::{ContextEvent, Duplicates};

pub(crate) use programs::StoredPrograms;
pub(crate) use read::StatementReader;
pub(crate) use text::{fuzz_text, savepoint};

use super::table_name::TableName;

/// Which of these a duplicate key gives depends on the server version and the code path.
pub const DUPLICATE_KEY: [u16; 4] = [1022, 1062, 1569, 1586];

/// A statement-format part of a transaction.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum Logged {
    /// A statement.
    Query(Box<Query>),
    /// Data for the next LOAD DATA statement.
    FileBlock {
        /// It starts a new file.
        first: bool,
        /// The file's next bytes.
        data: Bytes,
    },
}

impl Logged {
    /// Its approximate size as sent.
    pub fn len(&self) -> usize {
        match self {
            Logged::Query(query) => {
                query.text.len() + query.variables.iter().map(variables::len).sum::<usize>()
            }
            Logged::FileBlock { data, .. } => data.len(),
        }
    }
}

/// A statement, and the session that it ran in at the source.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Query {
    pub thread_id: u32,
    pub seconds: u32,
    /// The error with which it failed at the source, or 0.
    pub error_code: u16,
    pub status_vars: Bytes,
    pub database: Bytes,
    pub text: Bytes,
    pub variables: Vec<ContextEvent>,
    /// For LOAD DATA.
    pub load: Option<Duplicates>,
}

impl Query {
    /// The start of its text, for messages.
    pub fn brief(&self) -> String {
        String::from_utf8_lossy(&self.text[..self.text.len().min(80)]).into_owned()
    }
}

/// A client connection of a source.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq)]
pub struct Connection {
    pub server_id: u32,
    pub thread_id: u32,
}

/// What a statement does to its connection's set of temporary tables.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum TemporaryChange {
    Create {
        table: TableName,
        if_not_exists: bool,
    },
    Drop(TableName),
    /// Concerns a temporary table only if `from` is one.
    Rename {
        from: TableName,
        to: TableName,
    },
}

/// What the applier must know about a transaction's statements before it executes them.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub struct Summary {
    /// Every table that the texts may name. Most entries are keywords and columns.
    pub names: BTreeSet<TableName>,
    /// The binlog proves that the source changed only transactional tables.
    pub transactional: bool,
    /// A statement without a default database calls DATABASE(), which must then return NULL.
    pub asks_for_no_database: bool,
    /// Those of `names` whose triggers may fire.
    pub changed: BTreeSet<TableName>,
    pub failed_loads: Vec<failed_load::FailedLoad>,
    pub connection: Connection,
    pub seconds: u32,
    /// The source flagged a statement as depending on its connection, other than DROP TEMPORARY TABLE.
    pub thread_specific: bool,
    pub temporary: Vec<TemporaryChange>,
    /// Temporary tables that no statement names before the one that creates them.
    pub created_before_use: Vec<TableName>,
    /// The context events of a DDL statement.
    pub ddl_variables: Vec<ContextEvent>,
}

impl Summary {
    /// Whether it may create, use or drop a temporary table. A ROLLBACK does not undo all of that.
    pub(crate) fn uses_temporary_tables(&self) -> bool {
        self.thread_specific || !self.temporary.is_empty()
    }
}
