//! The agent's status: role, phase, alarms, and what is known about its server.

use std::collections::{BTreeMap, BTreeSet};

use plimsoll_node::cluster::{MemberName, Voter};
use plimsoll_node::explain::{Code, Coded};
use plimsoll_node::freshness::message::BinlogPort;
use plimsoll_replication::report::{
    Commits, MemberRole, PostgresServer, Protection, Seeding, SourceHealth,
};
use schemars::JsonSchema;
use serde::Serialize;
use tokio::time::Instant;

use super::alarm::Topic;
use super::eligibility::Decision;
use super::phase::Phase;

/// The state of an agent.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, JsonSchema)]
pub(crate) struct AgentState {
    /// The member's name.
    pub name: MemberName,
    pub role: MemberRole,
    /// What the agent is doing.
    #[schemars(with = "String")]
    pub phase: Phase,
    /// Active alarms, by topic.
    pub alarms: BTreeMap<Topic, Coded>,
    /// The server is writable as the source, or serves reads as a replica.
    pub serving: bool,
    #[serde(flatten)]
    pub in_role: RoleState,
    #[serde(flatten)]
    pub in_epoch: EpochState,
    /// Present while the server is being seeded.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub seeding: Option<Seeding>,
    /// Present at a member that applies to PostgreSQL.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub postgres: Option<PostgresServer>,
    /// The last epoch that the coordinator granted to this process.
    #[serde(skip)]
    pub granted: Option<wal::Epoch>,
    /// The lock that keeps the server from taking writes, and its holder.
    #[serde(skip)]
    pub locked: Option<String>,
    /// At a replica: the findings against its data.
    #[serde(skip)]
    pub eligibility: Decision,
    /// A PostgreSQL standby has a `recovery_min_apply_delay` of a second or more.
    #[serde(skip)]
    pub delayed: bool,
    /// PLM748, while a PostgreSQL standby that is being promoted has WAL to replay.
    #[serde(skip)]
    pub slow_promotion: Option<Coded>,
    /// Whether this host reaches the server of a source that the coordinator doubts.
    #[serde(skip)]
    pub reaches_source: Option<bool>,
    /// `agent.server.external`.
    #[serde(skip)]
    pub external: bool,
    /// At an unprotected PostgreSQL source: the WAL stream must not match the `*` in `synchronous_standby_names`.
    #[serde(skip)]
    pub passive_stream: bool,
    /// The server's own binlog had readers, or an account for one, when it was last the source.
    #[serde(skip)]
    pub had_readers: bool,
    /// Present once the binlog port is open.
    #[serde(skip)]
    pub binlog_port: Option<BinlogPort>,
}

/// What ends with the member's role.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, JsonSchema)]
pub(crate) struct RoleState {
    /// Source only: the server accepts no connections.
    pub gone: bool,
    /// At the source: overload may explain the fault in `health`.
    pub overloaded: bool,
    /// Source only: COMMITs do not wait for the quorum, by design or not yet.
    pub observing: bool,
    /// Replica only: why its server cannot be promoted.
    pub unfit: Option<Coded>,
    /// A PostgreSQL standby has paused its replay.
    #[serde(skip)]
    pub replay_paused: bool,
    /// A former source is read-only, and waits until the log shows where its epoch ended.
    #[serde(skip)]
    pub is_former_source: bool,
    /// When the source's server was last started again in place.
    #[serde(skip)]
    pub restarted_at: Option<Instant>,
    /// A PostgreSQL source refuses logins, while its remaining clients still commit.
    #[serde(skip)]
    pub shuts_down: bool,
    /// A switchover is about to shut this PostgreSQL source down. It expires, in case that is canceled.
    #[serde(skip)]
    pub drains_until: Option<Instant>,
    /// At the source: whether the event scheduler ran when the server was last seen writable.
    #[serde(skip)]
    pub event_scheduler: Option<bool>,
    /// At the source, once its server was inspected: whether the log has every commit that clients got OK for.
    #[serde(skip)]
    pub commits: Option<Commits>,
    /// At the source: its server was not read-only when it was last polled.
    #[serde(skip)]
    pub writable: bool,
    /// At a source in observe mode: why its log may lack clients' writes, when it was last asked for its position.
    #[serde(skip)]
    pub writes_elsewhere: Option<&'static str>,
    /// At the source: at the guard's last check, semi-sync was on but did not wait for our ACKs.
    #[serde(skip)]
    pub bypassed: bool,
    /// At the source: the shipper must not connect as a semi-synchronous replica.
    #[serde(skip)]
    pub reads_without_acks: bool,
    /// At the source: the mark of `plimsoll release`, as last read.
    #[serde(skip)]
    pub release_mark: Option<String>,
    /// At the source: COMMITs do not wait, because an attach or detach has not finished.
    #[serde(skip)]
    pub migrating: bool,
    /// At the source: epochs keep failing, for a cause on this host.
    #[serde(skip)]
    pub cannot_start: bool,
}

/// What ends with the source's epoch.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, JsonSchema)]
pub(crate) struct EpochState {
    /// The members that a blocked COMMIT waits for.
    pub waiting_for: Vec<MemberName>,
    /// Members with a connection problem, and the problem.
    pub peers: BTreeMap<MemberName, String>,
    /// The logs that have lost records (I16).
    #[serde(skip)]
    pub shortened: BTreeSet<(wal::Epoch, Voter)>,
    /// Source only: the server answers but commits nothing, despite a quorum.
    pub stuck: bool,
    /// Present once the server takes writes.
    #[serde(skip)]
    pub health: Option<SourceHealth>,
    /// Someone else has made the server read-only.
    #[serde(skip)]
    pub refuses_writes: bool,
    /// A PostgreSQL source runs crash recovery, and may accept reads before it has replayed everything.
    #[serde(skip)]
    pub recovering: Option<Coded>,
    #[serde(skip)]
    pub protection: ProtectionState,
}

/// What keeps a COMMIT from returning without the quorum (I3).
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub(crate) struct ProtectionState {
    /// We are attached as the semi-synchronous replica.
    pub attached: bool,
    /// The guard has checked the server.
    pub checked: bool,
    /// What the guard found.
    pub reasons: Vec<Coded>,
    /// At the last check that the server answered, COMMITs could return without the quorum.
    pub found_unprotected: bool,
    /// When that ended.
    pub unprotected_until: Option<Instant>,
    /// The binlog was reset, by the last check that the server answered.
    pub was_reset: bool,
}

impl ProtectionState {
    /// The last time at which a COMMIT may have returned without the quorum.
    pub fn bypassed_at(&self) -> Option<tokio::time::Instant> {
        self.found_unprotected.then(tokio::time::Instant::now).or(self.unprotected_until)
    }

    /// The guard has not seen the server since: somebody else may have attached meanwhile.
    pub fn attach(&mut self) {
        (self.attached, self.checked) = (true, false);
    }
}

impl AgentState {
    pub(super) fn new(name: MemberName, role: MemberRole, phase: Phase) -> AgentState {
        AgentState {
            name,
            role,
            phase,
            alarms: BTreeMap::new(),
            serving: false,
            in_role: RoleState::default(),
            in_epoch: EpochState::default(),
            seeding: None,
            postgres: None,
            granted: None,
            locked: None,
            eligibility: Decision::default(),
            delayed: false,
            slow_promotion: None,
            reaches_source: None,
            external: false,
            passive_stream: false,
            had_readers: false,
            binlog_port: None,
        }
    }

    /// Why this server's data must not be read.
    pub fn in_doubt(&self) -> Option<&Coded> {
        self.eligibility
            .unreadable()
            .filter(|_| self.role == MemberRole::Replica)
            .or(self.in_epoch.recovering.as_ref())
    }

    /// Whether reads may be sent to the server.
    pub fn serves_reads(&self) -> bool {
        self.serving && self.in_doubt().is_none() && self.seeding.is_none()
    }

    /// Whether COMMITs at this member's server depend on the quorum alone, and why not; `None` where
    /// it takes no writes.
    pub fn protection(&self) -> Option<(Protection, Vec<Coded>)> {
        if self.role != MemberRole::Source {
            return None;
        }
        let ProtectionState { attached, checked, reasons, .. } = &self.in_epoch.protection;
        let mut reasons = reasons.clone();
        reasons.extend(self.alarms.get(&Topic::Filters).cloned());
        if self.external {
            let text = "the source is external: COMMITs do not wait for the quorum";
            reasons.insert(0, Coded::new(Code::OBSERVE_MODE, text));
        } else if self.in_role.observing && self.in_role.reads_without_acks {
            let text = "observe mode: COMMITs do not wait for the quorum, and there is no automatic \
                        failover; `plimsoll protect on` turns both on";
            reasons.insert(0, Coded::new(Code::OBSERVE_MODE, text));
        } else if !attached {
            let text = "the agent is not attached to the server as its synchronous replica yet";
            let text = format!("{text}: {}", self.phase);
            reasons.insert(0, Coded::new(Code::UNPROTECTED_UNKNOWN, text));
        } else if !checked {
            let text = "the server's synchronous replication settings have not been checked yet";
            reasons.push(Coded::new(Code::UNPROTECTED_UNKNOWN, text));
        } else if reasons.is_empty() && self.in_role.commits == Some(Commits::Asynchronous) {
            let text = "the log is catching up with COMMITs that did not wait for the quorum";
            reasons.push(Coded::new(Code::UNPROTECTED_UNKNOWN, text));
        }
        let protection =
            if reasons.is_empty() { Protection::Protected } else { Protection::Unprotected };
        Some((protection, reasons))
    }
}
