//! The JSON messages of a seeding connection (`schemas/wire.md`).

use std::collections::BTreeMap;

use plimsoll_mysql::server::Family;
use plimsoll_node::explain::Coded;
use serde::{Deserialize, Serialize};
use wal::{Lsn, Timestamp};

use crate::feed::snapshot::export::Export;
use crate::snapshot::Catalog;

/// The request for a snapshot.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct Ask {
    /// Tables to read in turns, so that the target's sessions seldom load the same one.
    pub interleave: usize,
    /// Bytes of rows per second, before compression.
    pub max_rate: Option<u64>,
}

/// What the donor sends besides rows.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
pub enum Note {
    /// It has had nothing to send for some seconds.
    Working,
    /// The snapshot is open. Rows follow.
    Start(Box<Start>),
    /// The snapshot is open for another engine. Rows follow when tables are chosen.
    Export(Box<Export>),
    /// All rows were sent, and the log shows that they are the snapshot's.
    Done,
    /// It has given up.
    Failed(Coded),
}

/// A snapshot without its rows.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct Start {
    /// The last record that it contains.
    pub lsn: Lsn,
    /// That record's timestamp, which tells it from another history's.
    pub timestamp: Timestamp,
    /// The donor's flavor.
    pub family: Family,
    /// The donor's `lower_case_table_names`.
    pub lower_case_table_names: String,
    /// The GTID state to give the server. A promotion adds what the log has.
    pub gtids: String,
    /// The XA transactions that are prepared at `lsn`, and their first records.
    pub prepared: BTreeMap<String, Lsn>,
    /// The definitions.
    pub catalog: Catalog,
}
