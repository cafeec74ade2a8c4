//! What an agent reports beyond the public [`Report`].

use std::collections::BTreeMap;

use plimsoll_node::cluster::MemberName;
use plimsoll_node::config::Promotion;
use plimsoll_node::explain::Coded;
use serde::{Deserialize, Serialize};
use wal::Lsn;

use super::{Report, SourceHealth};

/// The `details` object of a report. Older builds send none.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default)]
#[doc(hidden)]
pub struct Details {
    /// The agent's Plimsoll version. Agents before 0.2.0 send none.
    pub version: Option<String>,
    /// At the source, once the agent has looked at its server.
    pub commits: Option<Commits>,
    /// At the source: the mark that `plimsoll release` left on its server.
    pub released: Option<String>,
    /// At the source: the agent keeps failing to start an epoch, for a cause on its own host.
    pub cannot_start: bool,
    /// At a replica: the findings that exclude it from promotion.
    pub findings: Vec<Coded>,
    /// The lock that keeps the server from taking writes, and its holder.
    pub locked: Option<String>,
    /// At a writable source. Older agents measure nothing, and send none.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub health: Option<SourceHealth>,
    /// At a writable source: not even heartbeats are committed.
    pub log_stalled: bool,
    /// At a writable source: the agent is not connected as its semi-synchronous replica.
    pub dump_lost: bool,
    /// At the source: why it called off the last switchover.
    pub switchover_refused: Option<String>,
    /// The GTID of the last transaction that the member has.
    pub gtid: Option<String>,
    /// How far that is in the source's binlog, as `file:position`.
    pub position: Option<String>,
    /// At the source: its host is shutting down, and it asks for a switchover.
    pub host_stopping: bool,
    /// At the source: whether its server runs the event scheduler.
    pub event_scheduler: Option<bool>,
    /// The address of the doubted source (`View::doubted`), and what a login there has shown.
    pub probe: Option<(String, Probe)>,
    /// At the source: its commits so far.
    pub totals: Option<CommitTotals>,
    /// At a replica whose server is being seeded.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub seeding: Option<Seeding>,
    /// At a member that applies to PostgreSQL. To the quorum and to failover it is a witness.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub postgres: Option<PostgresServer>,
    /// At a member whose server can be the source.
    pub rehearsal: Rehearsal,
    /// At a replica, and during its promotion.
    pub applying: Applying,
    /// Grows while a promotion makes progress. Agents before 0.2.0 send none.
    pub promotion_steps: Option<u64>,
    /// At a MySQL or MariaDB server.
    pub flushing: Flushing,
    /// `agent.promotion`.
    pub promotion: Promotion,
    /// At a PostgreSQL standby: how many of the source's logical slots it has.
    pub slot_copies: usize,
    /// At a PostgreSQL primary or standby.
    pub drift: Drift,
    /// Present while its binlog port is open.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub binlog: Option<BinlogServer>,
}

/// A member's binlog server.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize, schemars::JsonSchema)]
#[serde(default)]
#[doc(hidden)]
pub struct BinlogServer {
    /// Its `agent.binlog.listen`.
    pub listen: String,
    /// The dumps that it serves.
    pub readers: Vec<BinlogReader>,
}

/// A native replica or CDC tool that reads from a binlog port.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize, schemars::JsonSchema)]
#[serde(default)]
#[doc(hidden)]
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
#[doc(hidden)]
pub struct Drift {
    /// In words.
    pub differences: Vec<String>,
    /// The settings that wait for a restart.
    pub pending_restart: Vec<String>,
}

/// What quorum durability has changed at a server.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default)]
#[doc(hidden)]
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
#[doc(hidden)]
pub struct Applying {
    /// The last applied record.
    pub applied: Option<Lsn>,
    /// The DDL statement or chunked transaction that is running.
    pub long: Option<LongTransaction>,
}

/// A transaction whose duration does not follow from its number of records.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
#[doc(hidden)]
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
#[doc(hidden)]
pub struct Rehearsal {
    /// Why the member's own server refuses the agent.
    pub own_refusal: Option<String>,
    /// The source, and why its server refuses this agent.
    pub source_refusal: Option<(MemberName, String)>,
    /// The server's settings that all servers should share.
    pub settings: BTreeMap<String, String>,
}

/// The database of a PostgreSQL replica.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize, schemars::JsonSchema)]
#[serde(default)]
#[doc(hidden)]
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
#[doc(hidden)]
pub struct Seeding {
    /// `waiting`, `preparing`, `copying`, `indexing`, `finishing`, or `stopped` until an operator acts.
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
#[doc(hidden)]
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
#[doc(hidden)]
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
#[doc(hidden)]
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

impl Details {
    /// The body of a report message.
    pub fn with<'a>(&'a self, report: &'a Report) -> impl Serialize + Sync + 'a {
        #[derive(Serialize)]
        struct Body<'a> {
            #[serde(flatten)]
            report: &'a Report,
            details: &'a Details,
        }
        Body { report, details: self }
    }

    /// The details in a report message.
    pub fn of(message: &plimsoll_node::wire::Message) -> Result<Details, String> {
        #[derive(Deserialize)]
        struct Body {
            #[serde(default)]
            details: Details,
        }
        let Body { details } = message.json().map_err(|error| error.to_string())?;
        Ok(details)
    }
}
