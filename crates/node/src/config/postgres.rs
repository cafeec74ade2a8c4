//! `[agent.postgres]`: the PostgreSQL database that a member applies the log to.

use std::collections::BTreeMap;

use schemars::JsonSchema;
use serde::Deserialize;

use super::ServerConfig;

/// A PostgreSQL replica.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct PostgresConfig {
    /// How to reach the server. A host that starts with `/` is the directory of its Unix socket.
    pub connection: ServerConfig,
    /// The database that gets a schema for each database of the source.
    pub database: String,
    /// Patterns for `database.table`, in which `*` matches any text. Empty: all tables.
    pub include: Vec<String>,
    /// Patterns of tables to leave out, even if they are included.
    pub exclude: Vec<String>,
    /// Types that replace the default ones, by patterns for `database.table.column`.
    pub types: BTreeMap<String, TypeOverride>,
}

/// A PostgreSQL type that can replace a column's default type.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Deserialize, JsonSchema)]
#[serde(rename_all = "snake_case")]
#[allow(missing_docs)]
pub enum TypeOverride {
    Text,
    Bytea,
    Boolean,
    Smallint,
    Integer,
    Bigint,
    Numeric,
    Uuid,
    Jsonb,
    Time,
    Timestamp,
    Timestamptz,
}
