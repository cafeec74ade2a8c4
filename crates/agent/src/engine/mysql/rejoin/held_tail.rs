//! A former source's tail that waits for an operator's decision (`plimsoll rejoin`).

use std::path::PathBuf;
use std::sync::Arc;

use schemars::JsonSchema;
use serde::{Deserialize, Serialize};
use tokio::sync::watch;
use wal::{BinlogPosition, Epoch, Gtid};

use super::replay::Step;
use crate::engine::mysql::capture::reader::Rest;

/// SQL in one answer, in bytes (I14).
pub(crate) const PAGE: usize = 1 << 20;

/// The tail that keeps this member's server out, if there is one.
pub(crate) type Slot = watch::Sender<Option<Arc<HeldTail>>>;

pub(crate) struct HeldTail {
    pub tail: Arc<Tail>,
    pub epoch: Epoch,
    pub rest: Arc<Rest>,
    /// When the tail was read.
    pub binlog_end: BinlogPosition,
    /// The log has one of its GTIDs, so the two histories conflict.
    pub is_in_log: bool,
}

/// What `plimsoll rejoin` needs.
#[derive(Serialize, Deserialize)]
pub(crate) struct Tail {
    pub summary: Summary,
    pub steps: Vec<Step>,
}

/// Transactions in a former source's binlog that are not in the cluster's log.
#[derive(Debug, Clone, Serialize, Deserialize, JsonSchema)]
#[schemars(rename = "UnreplicatedTransactions")]
pub struct Summary {
    /// Identifies this set of transactions.
    pub id: String,
    pub from: BinlogPosition,
    pub up_to: BinlogPosition,
    pub transactions: usize,
    /// Why a client may have received OK for one of them.
    pub doubt: Option<String>,
    pub cannot_undo: Option<String>,
    pub cannot_replay: Option<String>,
    /// A file on the agent's host with the transactions as SQL.
    pub file: PathBuf,
    /// The beginning of that file.
    pub sql: String,
    pub sql_truncated: bool,
}

/// A step of `plimsoll rejoin`.
#[derive(Debug, Serialize, Deserialize, JsonSchema)]
#[serde(tag = "do", rename_all = "snake_case", deny_unknown_fields)]
#[schemars(rename = "RejoinRequest")]
pub enum Request {
    /// Returns `UnreplicatedTransactions`, or `null` if there are none.
    Show,
    /// Returns the next `ReplayStep`s; none at the end.
    Steps { id: String, skip: usize },
    /// Lets the agent undo the transactions. Returns `null`.
    Drop { id: String },
    /// Records the GTIDs that `plimsoll rewind` is about to remove. Returns `null`.
    Truncate { gtids: Vec<Gtid> },
    /// Ends the alarm PLM270. Returns the readers that it named.
    ReadersChecked,
}
