//! The JSON messages of a seeding connection (`schemas/wire.md`).

use std::collections::BTreeMap;

use plimsoll_mysql::server::Flavor;
use plimsoll_node::explain::Coded;
use serde::{Deserialize, Serialize};
use wal::{Lsn, Timestamp};

use crate::schema::Export;
use crate::snapshot::{Catalog, Digest, Offsets};
use crate::verify;

pub use crate::feed::snapshot::export::Cursor;

/// The request for a snapshot.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct Ask {
    /// Tables to read in turns, so that the target's sessions seldom load the same one.
    pub interleave: usize,
    /// Bytes of rows per second, before compression.
    pub max_rate: Option<u64>,
    /// No operator would repeat this request after a migration. DDL before the copy is then only an interruption.
    #[serde(default)]
    pub automatic: bool,
    /// The target has some of the rows, and would like to send [`Want`]s.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub selective: bool,
}

/// What the target asks for after [`Start::selective`]. Tables are named by their index in the catalog.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
pub enum Want {
    /// A table, a range, and the most rows that the target has there. Answered with [`Note::Digest`].
    Digest(usize, verify::Range, u64),
    /// Answered with rows and [`Note::Done`], which also confirms the digests of these tables.
    Rows(Selection),
    /// The donor reads these tables, and sends no rows. Answered with [`Note::Done`].
    Readable(Vec<usize>),
    /// Ends the snapshot.
    Nothing,
}

/// Tables and their ranges in ascending order.
pub type Selection = BTreeMap<usize, Vec<verify::Range>>;

/// What a PostgreSQL replica asks for, other than a snapshot that is valid only as a whole.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
pub enum ExportRequest {
    /// A snapshot in which each table is confirmed or skipped by itself.
    Copy,
    /// No snapshot, only an [`Answer`].
    Question(Question),
}

/// What the log does not tell about a statement.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct Question {
    /// Databases and names.
    pub tables: Vec<(String, String)>,
    /// The record after which to look for DDL on them.
    pub after: Option<Lsn>,
    /// [`Answer::default_zone`] is wanted.
    #[serde(default)]
    pub default_zone: bool,
    /// Not if [`Answer::zone_name`] is still this.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub known_zone: Option<String>,
}

/// The donor's server as it is now.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct Answer {
    /// For each of [`Question::tables`], whether such a table or view exists.
    pub exist: Vec<bool>,
    /// DDL has named one of them since [`Question::after`].
    pub changed: bool,
    /// Its `system_time_zone`.
    pub system_time_zone: String,
    /// Its global `time_zone`.
    #[serde(default)]
    pub default_zone: Option<Offsets>,
    /// Its global `time_zone` and its `system_time_zone`.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub zone_name: Option<String>,
}

/// No DDL has changed the table between the snapshot and the rows that were sent since the last range.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct Range {
    /// `None`: the table has no more rows.
    pub next: Option<Cursor>,
    /// For a non-transactional table: the rows may have the writes up to this record.
    pub written_until: Option<(Lsn, Timestamp)>,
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
    /// For [`ExportRequest::Question`].
    Answer(Answer),
    /// For [`ExportRequest::Copy`]: the log shows that these tables' rows are the snapshot's. Some may still be on their way.
    Confirmed(Vec<usize>),
    /// For [`ExportRequest::Copy`]: this table has changed. What was sent of it is worthless, and the others go on.
    Skipped(usize, Coded),
    /// For a choice with a [`Cursor`], after the rows of each range.
    Range(Range),
    /// For [`Want::Digest`]. `None` if it is unknown.
    Digest(Option<Digest>),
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
    #[serde(rename = "family")]
    pub flavor: Flavor,
    /// The donor's `lower_case_table_names`.
    pub lower_case_table_names: String,
    /// The GTID state to give the server. A promotion adds what the log has.
    pub gtids: String,
    /// The XA transactions that are prepared at `lsn`, and their first records.
    pub prepared: BTreeMap<String, Lsn>,
    pub catalog: Catalog,
    /// No rows follow until they are asked for.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub selective: bool,
}
