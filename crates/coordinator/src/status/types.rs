//! The body of `/v1/status`. `schemas/status.schema.json` is generated from these types.

use plimsoll_node::certificate::CertificateStatus;
use plimsoll_node::cluster::{AckWhen, LogFormat};
use plimsoll_node::config::Promotion;
use plimsoll_node::explain::{Code, Coded};
use plimsoll_replication::performance::Performance;
use plimsoll_replication::report::{
    BinlogServer, Durability, MemberRole, PostgresServer, Protection, Seeding,
};
use schemars::JsonSchema;
use serde::{Deserialize, Serialize};

use super::risks::Risk;
use super::timestamps::TimestampStatus;
use crate::database_engine::DatabaseEngine;
use crate::observed::coordinators::CoordinatorStatus;

/// A snapshot of the cluster's state.
#[derive(Debug, Clone, PartialEq, Serialize, Deserialize, JsonSchema)]
pub struct Status {
    /// The cluster's id: 32 hexadecimal digits.
    pub cluster: String,
    /// The cluster's name, from the configuration.
    pub name: String,
    /// There is recent evidence that a client can log in and commit at the source, and no router reports that it cannot serve one.
    pub healthy: bool,
    /// Whether a COMMIT returns only when the quorum has it, as reported by the source's agent.
    pub protection: Protection,
    /// Why commits are unprotected, or why that is unknown; one sentence each, with the resolution.
    pub reasons: Vec<Coded>,
    /// The last epoch granted.
    pub epoch: Option<u32>,
    /// The member that was granted the last epoch.
    pub shipper: Option<String>,
    /// Whether the first record of the last epoch is known to be committed.
    pub complete: bool,
    /// The member whose server accepts writes.
    pub source: String,
    /// A switchover is in progress, and the source is making its server read-only.
    #[serde(default)]
    pub handing_over: bool,
    /// The failover or switchover that is in progress, until the new source takes writes.
    #[serde(default)]
    pub source_change: Option<SourceChange>,
    /// The source has failed and is not replaced (PLM742), but the log has all its acknowledged commits, so a switchover loses none.
    #[serde(default)]
    pub failed_without_loss: bool,
    /// The quorum policy as text; both the old and the new one during a change.
    pub rule: String,
    /// Number of the active configuration; `null` until every member has registered once.
    pub generation: Option<u64>,
    /// Number of the new configuration during a change of members or quorum policy.
    pub joining_generation: Option<u64>,
    /// When a COMMIT is acknowledged.
    pub ack: AckWhen,
    /// The active log format. No member uses features of a later one.
    #[serde(default)]
    pub log_format: LogFormat,
    /// A later log format that `plimsoll upgrade finalize` enables once every member can read it;
    /// `null` if the newest format is active.
    #[serde(default)]
    pub log_format_available: Option<LogFormat>,
    /// The highest committed LSN reported.
    pub commit_lsn: Option<u64>,
    /// The 64-bit timestamp of `commit_lsn`.
    pub commit_timestamp: Option<u64>,
    /// Members that commits, a new epoch or the bootstrap are waiting for.
    pub waiting_for: Vec<String>,
    /// Problems that need an operator's attention, most severe first.
    pub alarms: Vec<Coded>,
    /// The coordinator's own certificates; an agent's `/v1/status` shows the agent's.
    #[serde(default)]
    pub certificates: Vec<CertificateStatus>,
    /// All members, in the configuration's order.
    pub members: Vec<MemberStatus>,
    /// Named consumers of the change feed.
    #[serde(default)]
    pub consumers: Vec<ConsumerStatus>,
    /// The timestamp servers.
    #[serde(default)]
    pub timestamps: TimestampStatus,
    /// Set with `plimsoll protect on|off`.
    #[serde(default)]
    pub mode: Mode,
    /// Automatic failover is suspended by `plimsoll pause`.
    #[serde(default)]
    pub paused: bool,
    /// Set with `plimsoll durability`.
    #[serde(default)]
    pub durability: Durability,
    /// Set with `plimsoll timestamp max-clock-skew`, as a duration such as `2ms`; `null` if it is off.
    #[serde(default)]
    pub max_clock_skew: Option<String>,
    /// Automatic failover is switched on: protect mode, not paused, and `promote = "auto"`.
    #[serde(default)]
    pub automatic_failover: Option<bool>,
    /// The source is external: Plimsoll only reads it.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub external: bool,
    /// Why the source canceled the last switchover.
    #[serde(default)]
    pub switchover_refused: Option<String>,
    /// `commit_timestamp` as `COUNTER.ID`, for JSON parsers that round integers above 2^53.
    #[serde(default)]
    pub commit_timestamp_text: Option<String>,
    /// Each host's coordinator; empty without `coordinator.managed_etcd`.
    #[serde(default)]
    pub coordinators: Vec<CoordinatorStatus>,
    /// The routers that are connected to the leading coordinator.
    #[serde(default)]
    pub routers: Vec<RouterStatus>,
    /// The routers that have lost their connection without being stopped.
    #[serde(default)]
    pub missing_routers: Vec<RouterStatus>,
    /// Each single failure after which writes would not resume by themselves, the source's first.
    #[serde(default)]
    pub risks: Vec<Risk>,
}

impl Status {
    /// As `healthy`, but a router's problem does not count. That alarm is raised only while the source works.
    pub fn source_works(&self) -> bool {
        self.healthy
            || self.complete && self.alarms.iter().any(|alarm| alarm.code == Code::ROUTER_UNUSABLE)
    }
}

/// A named consumer of the change feed.
#[derive(Debug, Clone, PartialEq, Serialize, Deserialize, JsonSchema)]
pub struct ConsumerStatus {
    /// Name.
    pub name: String,
    /// The consumer has acknowledged everything up to this LSN.
    pub acknowledged_lsn: Option<u64>,
    /// The token of its last acknowledgement.
    pub token: Option<String>,
    /// Time of its last acknowledgement (or of its creation), by the coordinator's clock.
    pub since: String,
    /// Committed records that it has not acknowledged.
    pub lag_records: Option<u64>,
    /// Age of the oldest committed record that it has not acknowledged.
    pub lag_seconds: f64,
    /// How far the changes that it has delivered are behind the commit point. Its offset may trail those.
    #[serde(default)]
    pub delivery_lag_seconds: f64,
}

/// A snapshot of one member's state, with the LSNs and timestamps that it last reported.
#[derive(Debug, Clone, Default, PartialEq, Serialize, Deserialize, JsonSchema)]
pub struct MemberStatus {
    /// Name.
    pub name: String,
    /// `source`, `replica` or `witness`.
    #[schemars(with = "String")]
    pub role: MemberRole,
    /// `counts` (a voter), `unknown` (never registered), `joining` or `excluded`.
    #[schemars(with = "String")]
    pub standing: Voting,
    /// Why it is excluded, with the resolution.
    pub reason: Option<String>,
    /// Where other members reach it.
    pub listen: String,
    /// Its agent's HTTP address.
    pub http: Option<String>,
    /// Its server.
    pub server: Option<ServerStatus>,
    /// Its agent is connected and reports.
    pub live: bool,
    /// Its current state, as a short phrase.
    pub state: String,
    /// The last LSN written to its log.
    pub written_lsn: Option<u64>,
    /// The last LSN fsynced to its log.
    pub flushed_lsn: Option<u64>,
    /// The last LSN applied to its server.
    pub applied_lsn: Option<u64>,
    /// The 64-bit timestamp of `applied_lsn`.
    pub applied_timestamp: Option<u64>,
    /// Committed records that its server (a witness: its log) does not have.
    pub lag_records: Option<u64>,
    /// Age of the oldest committed record that it lacks.
    pub lag_seconds: Option<f64>,
    /// Its server answers and may serve reads.
    pub serving: bool,
    /// Its own alarms.
    pub alarms: Vec<Coded>,
    /// Age of its newest report, milliseconds.
    pub report_age_ms: Option<u64>,
    /// Its agent's measurements, used to rank promotion candidates and to compute quorum weights.
    #[serde(default)]
    pub performance: Performance,
    /// The Plimsoll version that its agent last reported; `null` before a report.
    #[serde(default)]
    pub version: Option<String>,
    /// GTID of the last transaction in its server (a witness: in its log); `null` before the log has one, and with a PostgreSQL source.
    #[serde(default)]
    pub gtid: Option<String>,
    /// The corresponding position in the source's binlog, as `file:position`, or in its WAL, as `0/16B3748 on timeline 1`.
    #[serde(default)]
    pub position: Option<String>,
    /// `applied_timestamp` as `COUNTER.ID`, for JSON parsers that round integers above 2^53.
    #[serde(default)]
    pub applied_timestamp_text: Option<String>,
    /// It could be promoted now. `false` for the source.
    #[serde(default)]
    pub promotable: bool,
    /// Why it cannot be promoted.
    #[serde(default)]
    pub not_promotable: Option<String>,
    /// Findings against its data or accounts. Each excludes it from promotion.
    #[serde(default)]
    pub findings: Vec<Coded>,
    /// Its `agent.promotion`.
    #[serde(default)]
    pub promotion: Promotion,
    /// The settings and `pg_hba.conf` rules in which its server differs from the source's.
    #[serde(default)]
    pub differences: Vec<String>,
    /// The settings of its PostgreSQL server that wait for a restart.
    #[serde(default)]
    pub pending_restart: Vec<String>,
    /// The lock that keeps its server from taking writes, and the session that holds it.
    #[serde(default)]
    pub blocked: Option<String>,
    /// Its server does not flush at COMMIT, or has not put its earlier writes on disk yet.
    #[serde(default)]
    pub flushes_relaxed: bool,
    /// As a replica, its server writes what it applies to its own binlog.
    #[serde(default)]
    pub replica_binlog: bool,
    /// With quorum durability: why its server flushes at COMMIT all the same.
    #[serde(default)]
    pub not_relaxed: Option<String>,
    /// Present while its server is being seeded.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub seeding: Option<Seeding>,
    /// The kind of its server; `null` for a witness.
    #[serde(default)]
    pub engine: Option<DatabaseEngine>,
    /// Present for a PostgreSQL replica of a MySQL or MariaDB source, whose `server` is `null`.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub postgres: Option<PostgresServer>,
    /// Present while its agent is live and its binlog port is open.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub binlog: Option<BinlogServer>,
}

impl MemberStatus {
    /// The target of `plimsoll mirror`, which reads the source's log. Any other excluded member has a reason.
    pub fn is_log_reader(&self) -> bool {
        self.standing == Voting::Excluded && self.reason.is_none()
    }

    /// Whether it applies a binlog to PostgreSQL: its agent runs as a replica, and has registered no server.
    pub fn is_postgres_replica(&self) -> bool {
        self.role == MemberRole::Replica && self.http.is_some() && self.server.is_none()
    }
}

/// Where clients reach a member's server.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
pub struct ServerStatus {
    /// Name or address.
    pub host: String,
    /// TCP port.
    pub port: u16,
    /// `mysql`, `mariadb` or `postgresql`; omitted until the agent has reported it.
    #[serde(skip_serializing_if = "Option::is_none")]
    #[serde(rename = "family")]
    pub flavor: Option<String>,
}

/// Whether a member counts towards the quorum.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
pub enum Voting {
    Counts,
    Joining,
    Excluded,
    /// It has never registered.
    #[default]
    #[serde(other)]
    Unknown,
}

/// Whether COMMITs are meant to wait for the quorum.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(rename_all = "snake_case")]
pub enum Mode {
    /// COMMITs wait for the quorum.
    #[default]
    Protect,
    /// COMMITs never wait, and there is no automatic failover.
    Observe,
}

/// A failover or switchover in progress.
#[derive(Debug, Clone, PartialEq, Serialize, Deserialize, JsonSchema)]
pub struct SourceChange {
    /// The member that was the source when it began.
    pub from: String,
    /// The new source.
    pub to: String,
    /// The old source has failed, and does not hand over.
    pub failover: bool,
    /// How long ago it began.
    pub seconds: f64,
}

/// A router.
#[derive(Debug, Clone, PartialEq, Serialize, Deserialize, JsonSchema)]
pub struct RouterStatus {
    /// The address that it connects from.
    pub peer: String,
    /// Its `router.listen`; `null` until the router has sent it.
    pub listen: Option<String>,
    /// Its `router.http`, if it has one.
    pub http: Option<String>,
    /// Why new clients cannot write through it.
    #[serde(default)]
    pub problem: Option<String>,
}
