//! `/v1/status`: the cluster for people and scripts. Pure: picture, board and time in, status out.
//!
//! The fields are specified by `schemas/status.schema.json`, which is made from these types.

use plimsoll_node::certificate::CertificateStatus;
use plimsoll_node::cluster::{AckWhen, LogFormat};
use plimsoll_node::explain::Coded;
use plimsoll_node::wall_clock::Time;
use plimsoll_replication::performance::Performance;
use plimsoll_replication::quorum::rule;
use plimsoll_replication::report::{Consumer, Protection};
use schemars::JsonSchema;
use serde::{Deserialize, Serialize};
use tokio::time::Instant;

use crate::observed::cluster::Observed;
use crate::observed::reports::Board;

mod findings;
mod full;
pub(crate) mod health;
mod member;
pub(crate) mod metrics;
mod protection;
mod risks;
pub(crate) mod routing;
pub(crate) mod throttle;
pub(crate) mod slow_failover;
mod timestamps;

#[doc(hidden)]
pub use full::{Extras, MemberExtras, Mode};
pub use timestamps::{TimestampServerStatus, TimestampStatus};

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
}

/// A snapshot of one member's state, with the LSNs and timestamps that it last reported.
#[derive(Debug, Clone, PartialEq, Serialize, Deserialize, JsonSchema)]
pub struct MemberStatus {
    /// Name.
    pub name: String,
    /// `source`, `replica` or `witness`.
    pub role: String,
    /// `counts` (a voter), `unknown` (never registered), `joining` or `excluded`.
    pub standing: String,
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
}

impl MemberStatus {
    /// Whether it applies a binlog to PostgreSQL: its agent runs as a replica, and has registered no server.
    #[doc(hidden)]
    pub fn is_postgres_replica(&self) -> bool {
        self.role == "replica" && self.http.is_some() && self.server.is_none()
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
    pub family: Option<String>,
}

/// The status of now.
pub fn status(name: &str, observed: Observed<'_>) -> Status {
    let Observed { picture, board, now, .. } = observed;
    let state = &picture.state;
    let commit = board.commit();
    let members: Vec<MemberStatus> =
        state.members.iter().map(|member| member::status(member, picture, board, now)).collect();
    let consumers: Vec<ConsumerStatus> =
        state.consumers.iter().map(|known| consumer(known, board, now)).collect();
    let mut found = findings::look(observed, &members);
    found.consumers(&consumers);
    let timestamps = timestamps::status(picture, board, now);
    found.timestamps(&timestamps);
    found.alarms.extend(board.coordinator_alarms.iter().cloned());
    let configs = state.commit();
    let words: Vec<String> = configs.iter().map(rule::in_words).collect();
    let (protection, reasons) = protection::of(observed);
    Status {
        cluster: state.cluster.to_string(),
        name: name.to_owned(),
        healthy: found.healthy,
        protection,
        reasons,
        epoch: state.epoch().map(wal::Epoch::get),
        shipper: state.granted.as_ref().map(|granted| granted.voter.member.to_string()),
        complete: state.granted.as_ref().is_some_and(|granted| granted.complete),
        source: state.source.to_string(),
        handing_over: picture.view.handover.is_some(),
        rule: words.join(", and "),
        generation: state.config.as_ref().map(|config| config.generation),
        joining_generation: state.incoming.as_ref().map(|config| config.generation),
        ack: state.ack,
        log_format: state.log_format,
        log_format_available: Some(LogFormat::CURRENT).filter(|newest| *newest > state.log_format),
        commit_lsn: commit.map(|mark| mark.lsn.get()),
        commit_timestamp: commit.and_then(|mark| mark.timestamp).map(wal::Timestamp::bits),
        waiting_for: found.waiting_for,
        alarms: found.alarms,
        certificates: Vec::new(),
        members,
        consumers,
        timestamps,
    }
}

fn consumer(known: &Consumer, board: &Board, now: Instant) -> ConsumerStatus {
    let acknowledged = known.acknowledged.map_or(0, wal::Lsn::get);
    let lag = board.commit().map(|mark| mark.lsn.get().saturating_sub(acknowledged));
    ConsumerStatus {
        name: known.name.to_string(),
        acknowledged_lsn: known.acknowledged.map(wal::Lsn::get),
        token: known.token.clone(),
        since: Time::from_micros(known.since).to_string(),
        lag_records: lag,
        lag_seconds: board.behind_for(known.acknowledged, now).as_secs_f64(),
    }
}

#[cfg(test)]
mod tests;
