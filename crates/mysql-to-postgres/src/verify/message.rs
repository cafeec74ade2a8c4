//! The JSON of `POST /v1/postgres/verify`.

use std::collections::BTreeMap;

use plimsoll_mysql_backend::verify::TableName;
use schemars::JsonSchema;
use serde::{Deserialize, Serialize};
use wal::Lsn;

/// What to compare, and how fast.
#[derive(Debug, Clone, Serialize, Deserialize, JsonSchema)]
#[serde(deny_unknown_fields)]
#[schemars(rename = "PostgresVerifyRequest")]
pub struct Request {
    /// Names the run. It ends unless its lease is renewed at `/v1/verify`.
    pub id: String,
    /// Empty for all tables.
    pub tables: Vec<TableName>,
    /// Rows between two pauses.
    pub chunk: u64,
    /// The length of a pause.
    pub pause_ms: u64,
    /// How long the replica may take to reach a snapshot of the source.
    pub wait_seconds: u64,
}

/// The result of a comparison.
#[derive(Debug, Clone, Default, Serialize, Deserialize, JsonSchema)]
#[schemars(rename = "PostgresVerifyReport")]
pub struct Report {
    /// The LSN of each snapshot.
    pub records: Vec<Lsn>,
    /// Tables and columns that differ.
    pub definitions: Vec<Definition>,
    /// By `database.table`.
    pub tables: BTreeMap<String, Outcome>,
    /// Tables that the member is configured to leave out.
    pub excluded: Vec<String>,
}

/// A table whose definition differs.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[schemars(rename = "PostgresDefinitionDifference")]
pub struct Definition {
    /// As the source names it.
    pub table: String,
    /// How it differs.
    pub difference: Difference,
}

/// How a table's definition differs.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(rename_all = "snake_case")]
#[schemars(rename = "PostgresTableDifference")]
pub enum Difference {
    /// PostgreSQL lacks the table.
    Missing,
    /// The source lacks the table.
    Extra,
    /// A column is missing on one side, or has another type.
    Column {
        /// What the source's definition calls for.
        expected: String,
        /// What PostgreSQL has.
        found: String,
    },
}

/// What is known of a table's rows.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(tag = "verdict", rename_all = "snake_case")]
#[schemars(rename = "PostgresTableVerdict")]
pub enum Outcome {
    /// Equal at one LSN.
    Equal {
        /// On each side.
        rows: u64,
    },
    /// Different at one LSN.
    Different {
        /// The number of rows at the source.
        source_rows: u64,
        /// The number of rows in PostgreSQL.
        replica_rows: u64,
        /// A sentence for each of some differing rows.
        rows: Vec<String>,
        /// How many more were found.
        more_rows: usize,
        /// Still others differ.
        incomplete: bool,
    },
    /// Not compared.
    Unproven {
        /// The reason.
        why: String,
    },
}
