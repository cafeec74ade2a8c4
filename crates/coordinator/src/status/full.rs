//! The whole body of `/v1/status`: the public [`Status`], and the fields that are not in the Rust API.

use plimsoll_node::config::Promotion;
use plimsoll_node::explain::Coded;
use plimsoll_replication::report::{BinlogServer, Durability, PostgresServer, Seeding};
use schemars::JsonSchema;
use serde::{Deserialize, Serialize};
use serde_json::Value;
use wal::Timestamp;

use super::Status;
use super::risks::{Risk, differences, risks};
use crate::database_engine::DatabaseEngine;
use crate::engine::Member;
use crate::failover::policy::Policy;
use crate::failover::{choose, durability};
use crate::observed::cluster::Observed;
use crate::observed::coordinators::CoordinatorStatus;

/// Whether COMMITs are meant to wait for the quorum.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(rename_all = "snake_case")]
#[doc(hidden)]
pub enum Mode {
    /// COMMITs wait for the quorum.
    #[default]
    Protect,
    /// COMMITs never wait, and there is no automatic failover.
    Observe,
}

/// Merged into the JSON of [`Status`], member by member.
#[derive(Debug, Clone, Default, PartialEq, Serialize, Deserialize, JsonSchema)]
#[serde(default)]
#[doc(hidden)]
pub struct Extras {
    /// Set with `plimsoll protect on|off`.
    pub mode: Mode,
    /// Automatic failover is suspended by `plimsoll pause`.
    pub paused: bool,
    /// Set with `plimsoll durability`.
    pub durability: Durability,
    /// Set with `plimsoll timestamp max-clock-skew`, as a duration such as `2ms`; `null` if it is off.
    pub max_clock_skew: Option<String>,
    /// Automatic failover is switched on: protect mode, not paused, and `promote = "auto"`.
    pub automatic_failover: Option<bool>,
    /// Why the source canceled the last switchover.
    pub switchover_refused: Option<String>,
    /// `commit_timestamp` as `COUNTER.ID`, for JSON parsers that round integers above 2^53.
    pub commit_timestamp_text: Option<String>,
    /// Each host's coordinator; empty without `coordinator.managed_etcd`.
    pub coordinators: Vec<CoordinatorStatus>,
    /// The routers that are connected to the leading coordinator.
    pub routers: Vec<RouterStatus>,
    /// Each single failure after which writes would not resume by themselves, the source's first.
    pub risks: Vec<Risk>,
    #[schemars(skip)]
    pub members: Vec<MemberExtras>,
}

/// A connected router.
#[derive(Debug, Clone, PartialEq, Serialize, Deserialize, JsonSchema)]
#[doc(hidden)]
pub struct RouterStatus {
    /// The address that it connects from.
    pub peer: String,
    /// Its `router.listen`; `null` for a router older than 0.2.0.
    pub listen: Option<String>,
    /// Its `router.http`, if it has one.
    pub http: Option<String>,
}

#[derive(Debug, Clone, Default, PartialEq, Serialize, Deserialize, JsonSchema)]
#[serde(default)]
#[doc(hidden)]
pub struct MemberExtras {
    /// The Plimsoll version that its agent last reported; `null` before a report, and for an agent older than 0.2.0.
    pub version: Option<String>,
    /// GTID of the last transaction in its server (a witness: in its log); `null` before the log has one, and with a PostgreSQL source.
    pub gtid: Option<String>,
    /// The corresponding position in the source's binlog, as `file:position`, or in its WAL, as `0/16B3748 on timeline 1`.
    pub position: Option<String>,
    /// `applied_timestamp` as `COUNTER.ID`, for JSON parsers that round integers above 2^53.
    pub applied_timestamp_text: Option<String>,
    /// It could be promoted now. `false` for the source.
    pub promotable: bool,
    /// Why it cannot be promoted.
    pub not_promotable: Option<String>,
    /// Findings against its data or accounts. Each excludes it from promotion.
    pub findings: Vec<Coded>,
    /// Its `agent.promotion`.
    pub promotion: Promotion,
    /// The settings and `pg_hba.conf` rules in which its server differs from the source's.
    pub differences: Vec<String>,
    /// The settings of its PostgreSQL server that wait for a restart.
    pub pending_restart: Vec<String>,
    /// The lock that keeps its server from taking writes, and the session that holds it.
    pub blocked: Option<String>,
    /// Its server does not flush at COMMIT, or has not put its earlier writes on disk yet.
    pub flushes_relaxed: bool,
    /// With quorum durability: why its server flushes at COMMIT all the same.
    pub not_relaxed: Option<String>,
    /// Present while its server is being seeded.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub seeding: Option<Seeding>,
    /// The kind of its server; `null` for a witness.
    pub engine: Option<DatabaseEngine>,
    /// Present for a PostgreSQL replica of a MySQL or MariaDB source, whose `server` is `null`.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub postgres: Option<PostgresServer>,
    /// Present while its agent is live and its binlog port is open.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub binlog: Option<BinlogServer>,
}

impl Extras {
    pub(crate) fn of(observed: Observed<'_>, policy: &Policy) -> Extras {
        let Observed { picture, board, now, wall } = observed;
        let ranking = choose::rank(picture, board, now, wall);
        let source = board.member(&picture.state.source);
        let member = |member: &Member| {
            let (name, postgres) = (&member.name, board.postgres(member));
            let engine =
                member.has_server.then_some(DatabaseEngine::of_source(picture.state.log_format));
            let details = board.member(name).map(|entry| entry.details.clone()).unwrap_or_default();
            let candidate = ranking.iter().find(|candidate| candidate.member == *name);
            let flushes_relaxed = details.flushing.relaxed
                || details.flushing.marked && details.flushing.obstacle.is_none();
            let is_meant = member.has_server && picture.controls.durability == Durability::Quorum;
            let not_relaxed = (is_meant && !details.flushing.relaxed).then(|| {
                let refusal = durability::refusal(name, picture, &picture.controls, board, now);
                let other =
                    "it is unprotected or not replicating, or its agent is older than 0.2.0";
                let known = refusal.map(str::to_owned).or(details.flushing.obstacle);
                known.unwrap_or_else(|| other.to_owned())
            });
            MemberExtras {
                flushes_relaxed,
                not_relaxed,
                version: details.version,
                applied_timestamp_text: None,
                gtid: details.gtid,
                position: details.position,
                promotable: candidate.is_some_and(|candidate| candidate.why_not.is_none()),
                not_promotable: candidate.and_then(|candidate| candidate.why_not.clone()),
                findings: details.findings,
                differences: differences(board, name, &picture.state.source),
                pending_restart: details.drift.pending_restart,
                promotion: details.promotion,
                blocked: details.locked,
                seeding: details.seeding,
                engine: postgres.is_some().then_some(DatabaseEngine::Postgresql).or(engine),
                postgres,
                binlog: details
                    .binlog
                    .filter(|_| board.member(name).is_some_and(|entry| entry.live(now))),
            }
        };
        let controls = &picture.controls;
        Extras {
            mode: if controls.observe { Mode::Observe } else { Mode::Protect },
            paused: controls.paused,
            durability: controls.durability,
            max_clock_skew: controls.max_clock_skew.map(plimsoll_node::config::duration_text),
            automatic_failover: Some(policy.automatic && !controls.observe && !controls.paused),
            switchover_refused: source.and_then(|entry| entry.details.switchover_refused.clone()),
            commit_timestamp_text: None,
            coordinators: board.coordinators.clone(),
            routers: Vec::from_iter(board.routers.iter().map(|(peer, ports)| RouterStatus {
                peer: peer.to_string(),
                listen: ports.listen.clone(),
                http: ports.http.clone(),
            })),
            risks: risks(observed, policy),
            members: picture.state.members.iter().map(member).collect(),
        }
    }

    /// The body of `/v1/status`.
    pub fn with(&self, status: &Status) -> Value {
        let text = |bits: Option<u64>| Some(Timestamp::from_bits(bits?)?.to_string());
        let mut extras =
            Extras { commit_timestamp_text: text(status.commit_timestamp), ..self.clone() };
        for (extra, member) in extras.members.iter_mut().zip(&status.members) {
            extra.applied_timestamp_text = text(member.applied_timestamp);
        }
        let mut body = serde_json::json!(status);
        merge(&mut body, serde_json::json!(extras));
        body
    }
}

fn merge(into: &mut Value, more: Value) {
    match (into, more) {
        (Value::Object(into), Value::Object(more)) => {
            for (key, value) in more {
                merge(into.entry(key).or_insert(Value::Null), value);
            }
        }
        (Value::Array(into), Value::Array(more)) => {
            into.iter_mut().zip(more).for_each(|(into, more)| merge(into, more));
        }
        (into, more) => *into = more,
    }
}

/// The JSON schema of `/v1/status`, as `schemas/status.schema.json` has it.
#[cfg(test)]
pub(super) fn schema() -> String {
    let cluster = schemars::schema_for!(Extras).to_value();
    let member = schemars::schema_for!(MemberExtras).to_value();
    let mut schema = schemars::schema_for!(Status).to_value();
    merge(&mut schema["properties"], cluster["properties"].clone());
    merge(&mut schema["$defs"], cluster["$defs"].clone());
    merge(&mut schema["$defs"], member["$defs"].clone());
    merge(&mut schema["$defs"]["MemberStatus"]["properties"], member["properties"].clone());
    serde_json::to_string_pretty(&schemars::Schema::try_from(schema).unwrap()).unwrap() + "\n"
}
