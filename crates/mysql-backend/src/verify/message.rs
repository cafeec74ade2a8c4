//! The messages between `plimsoll verify` and an agent: JSON over the agent's HTTP API.

use std::fmt;

use plimsoll_node::explain::Code;
use schemars::JsonSchema;
use serde::{Deserialize, Serialize};
use wal::Lsn;

use crate::table_sql::column::Column;
use crate::table_sql::key::{Key, KeyColumn, Range};

/// A step of `plimsoll verify`.
#[derive(Debug, Clone, Serialize, Deserialize, JsonSchema)]
#[schemars(rename = "VerifyRequest")]
pub struct Request {
    /// A random ID that the client chooses for the run.
    pub id: String,
    /// What is asked.
    #[serde(flatten)]
    pub ask: Ask,
}

/// What can be asked of an agent.
#[derive(Debug, Clone, Serialize, Deserialize, JsonSchema)]
#[serde(tag = "do", rename_all = "snake_case")]
pub enum Ask {
    /// Replica: pause applying, and begin a run. Returns `ApplierPaused`.
    Hold,
    /// Source: open a snapshot at or after `behind`, and begin a run.
    SourceSnapshot {
        /// The last record that any replica may have applied already.
        behind: Option<Lsn>,
    },
    /// Replica: apply up to `at`, open a snapshot, and resume.
    ReplicaSnapshot {
        /// The record that the source's snapshot shows.
        at: Lsn,
        /// How long the replica may take to come there.
        wait_seconds: u64,
    },
    /// Returns the `Catalog`.
    Catalog,
    /// Returns the checksum of a key range, or of its first `rows` rows.
    Chunk {
        /// Of the catalog.
        table: TableName,
        /// Which rows.
        range: Range,
        /// At most so many of them.
        rows: Option<u64>,
    },
    /// The rows of a small key range, each column digested by itself. Answer: [`Rows`].
    Rows {
        /// Of the catalog.
        table: TableName,
        /// Which rows.
        range: Range,
    },
    /// Only renews the lease.
    Renew,
    /// Closes the snapshot and resumes applying.
    End,
}

/// An empty object.
#[derive(Debug, Clone, Copy, Serialize, Deserialize, JsonSchema)]
#[schemars(rename = "Empty")]
pub struct Nothing {}

/// The applier is paused.
#[derive(Debug, Clone, Copy, Serialize, Deserialize, JsonSchema)]
#[schemars(rename = "ApplierPaused")]
pub struct Held {
    /// It applies nothing after this record, which it may not have reached yet.
    pub at: Option<Lsn>,
}

/// An open snapshot.
#[derive(Debug, Clone, Copy, Serialize, Deserialize, JsonSchema)]
pub struct Snapshot {
    /// It contains exactly the transactions up to this record.
    pub at: Lsn,
}

/// A failed step of `plimsoll verify`.
#[derive(Debug, Clone, Serialize, Deserialize, JsonSchema)]
#[schemars(rename = "VerifyError")]
pub struct Refusal {
    /// What failed.
    pub error: String,
    /// Its error code.
    pub code: Code,
    /// The table changed after the snapshot. A new snapshot may succeed.
    #[serde(default)]
    pub again: bool,
}

/// A table's full name.
#[derive(
    Debug, Clone, PartialEq, Eq, PartialOrd, Ord, Hash, Serialize, Deserialize, JsonSchema,
)]
pub struct TableName {
    /// Its database.
    pub schema: String,
    /// The table.
    pub name: String,
}

impl fmt::Display for TableName {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{}.{}", self.schema, self.name)
    }
}

/// A server's objects, without system schemas and `plimsoll`.
#[derive(Debug, Clone, Default, Serialize, Deserialize, JsonSchema)]
pub struct Catalog {
    /// Everything that has a definition, tables too.
    pub objects: Vec<Object>,
    /// The tables, in the order of their names.
    pub tables: Vec<Table>,
}

/// A schema object.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[schemars(rename = "SchemaObject")]
pub struct Object {
    /// What it is.
    pub kind: ObjectKind,
    /// Its full name.
    pub name: String,
    /// Its DDL, without AUTO_INCREMENT counters and event status.
    pub definition: String,
}

/// A schema object's type.
#[derive(
    Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize, JsonSchema,
)]
#[serde(rename_all = "snake_case")]
pub enum ObjectKind {
    /// A schema.
    Database,
    /// A table.
    Table,
    /// A sequence.
    Sequence,
    /// A view.
    View,
    /// A procedure, function or package.
    Routine,
    /// A trigger.
    Trigger,
    /// An event of the scheduler.
    Event,
}

impl fmt::Display for ObjectKind {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(match self {
            ObjectKind::Database => "database",
            ObjectKind::Table => "table",
            ObjectKind::Sequence => "sequence",
            ObjectKind::View => "view",
            ObjectKind::Routine => "routine",
            ObjectKind::Trigger => "trigger",
            ObjectKind::Event => "event",
        })
    }
}

/// A table to compare.
#[derive(Debug, Clone, Serialize, Deserialize, JsonSchema)]
pub struct Table {
    /// Its name.
    pub name: TableName,
    /// The server's estimate of its rows.
    pub estimate: u64,
    /// The unique key that splits it into chunks; empty if none is suitable.
    pub key: Vec<KeyColumn>,
    /// The key is the primary one.
    pub primary: bool,
    /// The compared columns, including invisible ones.
    pub columns: Vec<Column>,
    /// Its engine reads from the snapshot.
    pub transactional: bool,
    /// It is system-versioned; its history is compared too.
    pub versioned: bool,
}

/// The checksum of a key range.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
pub struct Chunk {
    /// The row count.
    pub rows: u64,
    /// Equal for equal rows.
    pub digest: String,
    /// The last key, where a limit cut the range short.
    pub through: Option<Key>,
}

/// The checksums of single rows.
#[derive(Debug, Clone, Serialize, Deserialize, JsonSchema)]
#[schemars(rename = "RowDigests")]
pub struct Rows {
    /// In the order of their keys.
    pub rows: Vec<RowPrint>,
}

/// A row's key, and a checksum of each column.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[schemars(rename = "RowDigest")]
pub struct RowPrint {
    /// The key.
    pub key: Key,
    /// A digest of each column.
    pub columns: Vec<String>,
}
