//! The structured values in a report.

use std::collections::BTreeMap;

use plimsoll_node::cluster::MemberName;
use plimsoll_node::explain::Coded;
use serde::{Deserialize, Serialize};
use wal::Lsn;

/// A member's binlog server.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize, schemars::JsonSchema)]
#[serde(default)]
pub struct BinlogServer {
    /// Its `agent.binlog.listen`.
    pub listen: String,
    /// The dumps that it serves.
    pub readers: Vec<BinlogReader>,
}

/// A native replica or CDC tool that reads from a binlog port.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize, schemars::JsonSchema)]
#[serde(default)]
pub struct BinlogReader {
    /// The `server_id` in its request.
    pub server_id: u32,
    /// Its account's name.
    pub user: String,
    /// The address that it connects from, which may be a router's.
    pub address: String,
    /// How far it has been sent the binlog, as `file:position`.
    pub position: String,
    /// Committed records that it has not been sent.
    pub lag_records: u64,
    /// The age of the oldest of them, in milliseconds.
    pub lag_ms: u64,
}

/// How a server's configuration differs from the source's, beyond [`Rehearsal::settings`], and from its own files.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default)]
pub struct Drift {
    /// In words.
    pub differences: Vec<String>,
    /// The settings that wait for a restart.
    pub pending_restart: Vec<String>,
}

/// What quorum durability has changed at a server.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default)]
pub struct Flushing {
    /// Its COMMITs do not flush.
    pub relaxed: bool,
    /// It would have to be seeded after a power loss.
    pub marked: bool,
    /// It writes a binlog also as a replica.
    pub replica_binlog: bool,
    /// Why it is not as the coordinator permits.
    pub obstacle: Option<String>,
}

/// What a server is applying. Unlike `Report::applied`, it lasts through a promotion, and is only for estimates.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct Applying {
    /// The last applied record.
    pub applied: Option<Lsn>,
    /// The DDL statement or chunked transaction that is running.
    pub long: Option<LongTransaction>,
}

/// A transaction whose duration does not follow from its number of records.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
pub struct LongTransaction {
    pub first: Lsn,
    /// Its last record, as far as the log has been read.
    pub last: Lsn,
    /// The expected time from its start to its end, in milliseconds.
    pub total_ms: u64,
}

/// What the latest fresh logins have shown.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default)]
pub struct Rehearsal {
    /// Why the member's own server refuses the agent.
    pub own_refusal: Option<String>,
    /// Why a new client could not write at this replica's server after a promotion. Unlike a refusal, it may pass by itself.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub own_problem: Option<String>,
    /// The source, and why its server refuses this agent.
    pub source_refusal: Option<(MemberName, String)>,
    /// The server's settings that all servers should share.
    pub settings: BTreeMap<String, String>,
}

impl Rehearsal {
    /// Among the settings: the default time zone by its effect, since `SYSTEM` hides a difference between hosts.
    pub const UTC_OFFSETS: &str = "the offset from UTC in January and July";

    /// A setting with which this server would compute other values than `source`, with the two values. Release series
    /// have different defaults, so between those only the time zone counts.
    pub fn changed_result<'a>(&'a self, source: &'a Rehearsal) -> Option<[&'a str; 3]> {
        const IN_ONE_SERIES: [&str; 6] = [
            "sql_mode",
            "block_encryption_mode",
            "default_week_format",
            "div_precision_increment",
            "group_concat_max_len",
            "lc_time_names",
        ];
        let is_one_series = self.settings.get("version") == source.settings.get("version");
        let names = IN_ONE_SERIES.into_iter().filter(|_| is_one_series);
        std::iter::once(Self::UTC_OFFSETS).chain(names).find_map(|name| {
            let (own, theirs) = (self.settings.get(name)?, source.settings.get(name)?);
            (own != theirs).then_some([name, own, theirs])
        })
    }
}

/// The database of a PostgreSQL replica.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize, schemars::JsonSchema)]
#[serde(default)]
pub struct PostgresServer {
    /// Name or address.
    pub host: String,
    /// TCP port.
    pub port: u16,
    /// The database that has a schema for each database of the source.
    pub database: String,
    /// Such as `15.8`, once the agent has logged in.
    pub version: Option<String>,
    /// Tables that were copied from a snapshot since the agent started.
    pub tables_copied: u64,
}

/// The progress of seeding a member's server.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize, schemars::JsonSchema)]
#[serde(default)]
pub struct Seeding {
    /// The step, such as `waiting`, `checking`, `comparing`, `copying`, `indexing` or `finishing`; `stopped` until an operator acts.
    pub phase: String,
    /// The member whose server is copied. Empty until it is chosen.
    pub from: String,
    /// Bytes of rows received, before compression.
    pub bytes: u64,
    /// An estimate, which is corrected as tables complete.
    pub bytes_total: u64,
    /// Tables received completely.
    pub tables: u64,
    pub tables_total: u64,
    /// Estimated time until all rows are received. Indexes are built after that.
    pub eta_seconds: Option<u64>,
    /// Why the last attempt failed.
    pub error: Option<Coded>,
}

/// Counters from which the coordinator derives commit rate and latency. They restart with the source role.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct CommitTotals {
    /// Transactions that the quorum has confirmed.
    pub transactions: u64,
    /// The sum of their times from shipping to confirmation, in microseconds.
    pub wait_us: u64,
}

impl CommitTotals {
    /// Counts `transactions` that each waited so long.
    pub fn add(&mut self, transactions: u64, waited: std::time::Duration) {
        let waited = u64::try_from(waited.as_micros()).unwrap_or(u64::MAX);
        self.transactions = self.transactions.saturating_add(transactions);
        self.wait_us = self.wait_us.saturating_add(waited.saturating_mul(transactions));
    }
}

/// Whether the log has everything that the source's clients heard OK for.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
pub enum Commits {
    /// It has: COMMITs wait for the quorum.
    Protected,
    /// COMMITs return without waiting, or did so and the log has not caught up yet.
    Asynchronous,
    /// The agent was stopped beside a running server, which can answer OK to waiting COMMITs at shutdown.
    AgentStopped,
    /// Recorded by the coordinator: after `AgentStopped`, the server was seen down.
    ServerStopped,
}

/// Whether a source's server can commit without its agent.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
pub enum Probe {
    /// It is writable and semi-sync does not hold its COMMITs, or it carries the mark of a release.
    Unguarded,
    /// Semi-sync is on, but COMMITs have returned in the last seconds.
    Committing,
    /// Semi-sync holds every COMMIT.
    Holding,
    /// It is read-only.
    ReadOnly,
    /// It accepts TCP connections and does not answer.
    Frozen,
    /// The login failed, and why.
    Unknown(String),
}
