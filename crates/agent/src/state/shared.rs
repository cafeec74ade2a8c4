//! What an agent tells of itself: one value, watched by HTTP and the coordinator link.

use std::collections::BTreeMap;
use std::sync::{Arc, Mutex, MutexGuard, PoisonError};
use std::time::Duration;

use plimsoll_node::cluster::MemberName;
use plimsoll_node::config::AgentConfig;
use plimsoll_node::explain::{Code, Coded};
use plimsoll_replication::report::{Commits, Mark, MemberRole, Protection, Report};
use plimsoll_replication::ship::serve::AppliedPoint;
use serde::{Serialize, Serializer};
use tokio::sync::{Notify, watch};
use tokio::time::Instant;
use tokio_util::sync::CancellationToken;
use wal::{BinlogPosition, Epoch, Lsn, Timestamp};

use crate::Parts;
use crate::eligibility::Decision;

/// The phase of a member that has not been told its role.
const UNDECIDED: &str = "waiting for the coordinator";

/// Why something needs a person, by topic: a topic has one alarm at a time.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Serialize)]
#[serde(rename_all = "snake_case")]
pub(crate) enum Topic {
    /// Somebody other than our quorum can let COMMITs go (I3).
    Protection,
    /// The source cannot be shipped.
    Source,
    /// The source's binlog does not go on as it must.
    Binlog,
    /// The quorum is not there.
    Quorum,
    /// No timestamps.
    Timestamps,
    /// The coordinator does not take note that the epoch is complete.
    Completion,
    /// The coordinator does not take note that a change of members is committed.
    Change,
    /// The source's own log takes nothing.
    OwnLog,
    /// The applier has stopped.
    Applier,
    /// The log is damaged, and being mended.
    Log,
    /// The log's disk is nearly full.
    Room,
    /// The log does not get into the archive.
    Archive,
    /// The server has a binlog or replication filter.
    Filters,
    /// Findings exclude the replica from promotion.
    Eligibility,
    /// A lock blocks writes at the replica.
    Blocked,
}

impl Topic {
    /// Raised by the checks of a replica.
    pub const OF_CHECKS: [Topic; 2] = [Topic::Eligibility, Topic::Blocked];

    /// All others.
    pub const ALL: [Topic; 13] = [
        Topic::Protection,
        Topic::Source,
        Topic::Binlog,
        Topic::Quorum,
        Topic::Completion,
        Topic::Change,
        Topic::Timestamps,
        Topic::OwnLog,
        Topic::Applier,
        Topic::Log,
        Topic::Room,
        Topic::Archive,
        Topic::Filters,
    ];

    /// Of the log, and the filters: whoever raises them goes on through every role.
    const OF_THE_LOG: [Topic; 4] = [Topic::Log, Topic::Room, Topic::Archive, Topic::Filters];

    /// Who raises them, and would clear them, lives no longer than a reign.
    const OF_A_REIGN: [Topic; 7] = [
        Topic::Protection,
        Topic::Binlog,
        Topic::Quorum,
        Topic::Completion,
        Topic::Change,
        Topic::Timestamps,
        Topic::OwnLog,
    ];

    /// As in `/v1/status`.
    pub fn name(self) -> &'static str {
        match self {
            Topic::Protection => "protection",
            Topic::Source => "source",
            Topic::Binlog => "binlog",
            Topic::Quorum => "quorum",
            Topic::Completion => "completion",
            Topic::Change => "change",
            Topic::Timestamps => "timestamps",
            Topic::OwnLog => "own_log",
            Topic::Applier => "applier",
            Topic::Log => "log",
            Topic::Room => "room",
            Topic::Archive => "archive",
            Topic::Filters => "filters",
            Topic::Eligibility => "eligibility",
            Topic::Blocked => "blocked",
        }
    }
}

/// The state of an agent.
#[derive(Debug, Clone, PartialEq, Eq, Serialize)]
pub(crate) struct AgentState {
    pub name: MemberName,
    pub role: MemberRole,
    /// One short phrase.
    pub phase: String,
    pub alarms: BTreeMap<Topic, Coded>,
    /// Members that the quorum waits for, while a commit waits.
    pub waiting_for: Vec<MemberName>,
    /// Members whose connection is not in order.
    pub peers: BTreeMap<MemberName, String>,
    /// The server is writable as the source, or applies as a replica. See [`AgentState::serves_reads`].
    pub serving: bool,
    /// At the source: the server takes no connections.
    pub gone: bool,
    /// At the source: the server answers, and commits nothing although its quorum is there.
    pub stuck: bool,
    /// At a replica: why its server could not be the source.
    pub unfit: Option<Coded>,
    /// At a replica: the findings against its data.
    #[serde(skip)]
    pub eligibility: Decision,
    /// The lock that keeps the server from taking writes, and its holder.
    #[serde(skip)]
    pub locked: Option<String>,
    /// Whether a doubted source's server answers here.
    #[serde(skip)]
    pub reaches: Option<bool>,
    /// The server was the source and is closed; it waits until the log tells how its reign ended.
    #[serde(skip)]
    pub former: bool,
    /// When the server was last told to start again as the source that it is.
    #[serde(skip)]
    pub goes_on: Option<Instant>,
    /// At the source: what is known of its COMMITs' protection.
    #[serde(skip)]
    pub shield: Shield,
    /// At the source: its COMMITs deliberately do not wait for the quorum, or not yet.
    pub observing: bool,
    /// At the source: whether the event scheduler ran when the server was last seen writable.
    #[serde(skip)]
    pub event_scheduler: Option<bool>,
    /// At the source, once its server was inspected: whether the log has all that clients heard OK for.
    #[serde(skip)]
    pub commits: Option<Commits>,
    /// At the source: its server was not read-only when it was last polled.
    #[serde(skip)]
    pub writable: bool,
    /// At the source: at the guard's last check, semi-sync was on but did not wait for our ACKs.
    #[serde(skip)]
    pub bypassed: bool,
    /// At the source: the shipper is to connect as a semi-synchronous replica.
    #[serde(skip)]
    pub acknowledges: bool,
    /// At the source: the mark of `plimsoll release`, as last read.
    #[serde(skip)]
    pub release_mark: Option<String>,
    /// At the source: epochs keep failing, for a cause on this host.
    #[serde(skip)]
    pub cannot_start: bool,
}

/// What stands between a COMMIT and a return without the quorum (I3), in this reign.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub(crate) struct Shield {
    /// We are attached as the semi-synchronous replica.
    pub attached: bool,
    /// The guard has looked at the server.
    pub looked: bool,
    /// What the guard found.
    pub reasons: Vec<Coded>,
}

impl Shield {
    /// The guard has not seen the server since: somebody else may have attached meanwhile.
    pub fn attach(&mut self) {
        (self.attached, self.looked) = (true, false);
    }
}

impl AgentState {
    /// Why this replica's data must not be read.
    pub fn in_doubt(&self) -> Option<&Coded> {
        self.eligibility.unreadable().filter(|_| self.role == MemberRole::Replica)
    }

    /// Whether reads may be sent to the server.
    pub fn serves_reads(&self) -> bool {
        self.serving && self.in_doubt().is_none()
    }

    /// Whether COMMITs at this member's server depend on the quorum alone, and why not; `None` where
    /// it takes no writes.
    pub fn protection(&self) -> Option<(Protection, Vec<Coded>)> {
        if self.role != MemberRole::Source {
            return None;
        }
        let Shield { attached, looked, reasons } = &self.shield;
        let mut reasons = reasons.clone();
        reasons.extend(self.alarms.get(&Topic::Filters).cloned());
        if self.observing && !self.acknowledges {
            let text = "observe mode: COMMITs do not wait for the quorum, and there is no automatic \
                        failover; `plimsoll protect on` turns both on";
            reasons.insert(0, Coded::new(Code::OBSERVE_MODE, text));
        } else if !attached {
            let text =
                "the agent is not attached to the server as its semi-synchronous replica yet";
            let text = format!("{text}: {}", self.phase);
            reasons.insert(0, Coded::new(Code::UNPROTECTED_UNKNOWN, text));
        } else if !looked {
            let text = "the guard has not looked at the server yet";
            reasons.push(Coded::new(Code::UNPROTECTED_UNKNOWN, text));
        } else if reasons.is_empty() && self.commits == Some(Commits::Asynchronous) {
            let text = "the log is catching up with COMMITs that did not wait for the quorum";
            reasons.push(Coded::new(Code::UNPROTECTED_UNKNOWN, text));
        }
        let protection =
            if reasons.is_empty() { Protection::Protected } else { Protection::Unprotected };
        Some((protection, reasons))
    }
}

/// What the source has let go. Changes with every ACK: looked at, never waited for.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize)]
pub(crate) struct LetGo {
    /// While the epoch is not fenced: the newest released record. What a token covers.
    pub released: Option<Released>,
    /// The last binlog position that was acknowledged.
    #[serde(serialize_with = "as_text")]
    pub acknowledged: Option<BinlogPosition>,
    /// When something was released last: an idle source commits a heartbeat each second.
    #[serde(skip)]
    pub at: Option<Instant>,
    /// When the server last sent a transaction, or a piece of one, in this reign; and its record.
    #[serde(skip)]
    pub received: Option<(Instant, Lsn)>,
    /// The binlog file that capture reads.
    #[serde(skip)]
    pub file: crate::mysql::semi_sync::rollover::CurrentFile,
    /// The server reads no ACKs now, so they would only fill the socket.
    #[serde(skip)]
    pub semi_sync_off: bool,
}

/// Three heartbeats are missing.
const FRESH_FOR: Duration = Duration::from_secs(3);

impl LetGo {
    /// Whether commits were seen to go on a moment ago.
    pub fn is_fresh(&self) -> bool {
        self.released.is_some() && self.at.is_some_and(|at| at.elapsed() < FRESH_FOR)
    }
}

/// A released record of the present reign.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize)]
pub(crate) struct Released {
    pub epoch: Epoch,
    pub lsn: Lsn,
    pub timestamp: Timestamp,
}

fn as_text<S: Serializer>(position: &Option<BinlogPosition>, to: S) -> Result<S::Ok, S::Error> {
    position.as_ref().map(BinlogPosition::to_string).serialize(to)
}

/// The state, shared by the parts.
#[derive(Clone)]
pub(crate) struct Shared {
    state: watch::Sender<AgentState>,
    let_go: Arc<Mutex<LetGo>>,
    damage: Arc<Notify>,
    suspicion: Arc<Notify>,
}

impl Shared {
    pub fn new(config: &AgentConfig) -> Shared {
        let role = match config.server {
            None => MemberRole::Witness,
            Some(_) => MemberRole::Replica,
        };
        Shared::of_member(config.name.clone(), role)
    }

    /// Of a member with a server, for tests.
    #[cfg(test)]
    pub fn of(name: &str) -> Shared {
        Shared::of_member(MemberName::new(name).unwrap(), MemberRole::Replica)
    }

    fn of_member(name: MemberName, role: MemberRole) -> Shared {
        let state = watch::Sender::new(AgentState {
            name,
            role,
            phase: UNDECIDED.to_owned(),
            alarms: BTreeMap::new(),
            waiting_for: Vec::new(),
            peers: BTreeMap::new(),
            serving: false,
            gone: false,
            stuck: false,
            unfit: None,
            eligibility: Decision::default(),
            locked: None,
            reaches: None,
            former: false,
            goes_on: None,
            shield: Shield::default(),
            observing: false,
            bypassed: false,
            event_scheduler: None,
            writable: false,
            commits: None,
            acknowledges: true,
            release_mark: None,
            cannot_start: false,
        });
        let (let_go, damage, suspicion) = Default::default();
        Shared { state, let_go, damage, suspicion }
    }

    pub fn watch(&self) -> watch::Receiver<AgentState> {
        self.state.subscribe()
    }

    pub fn now(&self) -> AgentState {
        self.state.borrow().clone()
    }

    /// Whether the source's clients may have heard OK for transactions that the log lacks.
    pub fn is_asynchronous(&self) -> bool {
        self.state.borrow().commits == Some(Commits::Asynchronous)
    }

    /// As [`Shared::is_asynchronous`], or semi-sync is on and bypassed.
    pub fn server_may_be_ahead(&self) -> bool {
        self.is_asynchronous() || self.state.borrow().bypassed
    }

    /// What the source has let go so far.
    pub fn let_go(&self) -> MutexGuard<'_, LetGo> {
        // No code that can panic runs under the lock.
        self.let_go.lock().unwrap_or_else(PoisonError::into_inner)
    }

    /// Somebody met damage in the log.
    pub fn damage_met(&self) {
        self.damage.notify_one();
    }

    /// Waits for that; for one listener.
    pub async fn damage(&self) {
        self.damage.notified().await;
    }

    /// A connection to the source's server was lost: is it there?
    pub fn suspect(&self) {
        self.suspicion.notify_one();
    }

    /// Waits for that; for one listener.
    pub async fn suspicion(&self) {
        self.suspicion.notified().await;
    }

    /// Changes the state; nobody is woken where nothing changed.
    pub fn change(&self, change: impl FnOnce(&mut AgentState)) {
        self.state.send_if_modified(|state| {
            let before = state.clone();
            change(state);
            *state != before
        });
    }

    pub fn phase(&self, role: MemberRole, phase: impl Into<String>) {
        let phase = phase.into();
        self.change(|state| {
            if state.phase != phase {
                tracing::info!(phase, "phase");
            }
            state.role = role;
            state.phase = phase;
        });
    }

    /// Changes what is known of the source's protection.
    pub fn protect(&self, change: impl FnOnce(&mut Shield)) {
        self.change(|state| change(&mut state.shield));
    }

    /// Takes back what the tasks of a reign have told: they have ended.
    pub fn reign_over(&self) {
        self.let_go().released = None;
        self.let_go().received = None;
        for topic in Topic::OF_A_REIGN {
            self.alarm(topic, None);
        }
        self.change(|state| {
            state.serving = false;
            state.shield = Shield::default();
            state.locked = None;
            state.waiting_for.clear();
            state.peers.clear();
        });
    }

    /// Takes back all that a role has told: its tasks have ended, and the next one begins with nothing.
    pub fn role_over(&self) {
        self.reign_over();
        *self.let_go() = LetGo::default();
        self.alarm(Topic::Blocked, None);
        for topic in Topic::ALL.iter().filter(|topic| !Topic::OF_THE_LOG.contains(topic)) {
            self.alarm(*topic, None);
        }
        self.change(|state| {
            (state.gone, state.stuck, state.unfit) = (false, false, None);
            (state.former, state.goes_on) = (false, None);
            state.event_scheduler = None;
            (state.observing, state.commits, state.acknowledges) = (false, None, true);
            state.bypassed = false;
            (state.release_mark, state.cannot_start, state.writable) = (None, false, false);
        });
        self.phase(MemberRole::Replica, UNDECIDED);
    }

    /// Raises or clears the alarm of a topic; said in the log once, at each change.
    pub fn alarm(&self, topic: Topic, alarm: Option<Coded>) {
        self.change(|state| {
            if state.alarms.get(&topic) == alarm.as_ref() {
                return;
            }
            match alarm {
                Some(alarm) => {
                    tracing::error!(code = %alarm.code, topic = ?topic, reason = alarm.text, "alarm");
                    state.alarms.insert(topic, alarm);
                }
                None => {
                    tracing::info!(topic = ?topic, "alarm is over");
                    state.alarms.remove(&topic);
                }
            }
        });
    }
}

/// What is applied on this member's server.
#[derive(Clone)]
pub(crate) struct AppliedWatch(watch::Sender<AppliedPoint>);

impl Default for AppliedWatch {
    fn default() -> AppliedWatch {
        AppliedWatch(watch::Sender::new(None))
    }
}

impl AppliedWatch {
    pub fn set(&self, point: AppliedPoint) {
        self.0.send_if_modified(|now| {
            let changed = *now != point;
            *now = point;
            changed
        });
    }

    pub fn watch(&self) -> watch::Receiver<AppliedPoint> {
        self.0.subscribe()
    }

    pub fn now(&self) -> AppliedPoint {
        *self.0.borrow()
    }
}

/// Changes within so short a time are told together: the log's progress changes with every commit, and
/// the coordinator needs to know far less often.
const REPORT_PAUSE: Duration = Duration::from_millis(20);

/// Reports to the coordinator whenever something has changed, but not more often than it needs.
pub(crate) async fn tell_coordinator(parts: Parts, stop: CancellationToken) {
    let mut state = parts.shared.watch();
    let mut progress = parts.log.progress();
    let mut applied = parts.applied.watch();
    loop {
        parts.link.report(report(&parts));
        tokio::select! {
            () = stop.cancelled() => return,
            () = tokio::time::sleep(REPORT_PAUSE) => {}
        }
        tokio::select! {
            () = stop.cancelled() => return,
            Ok(()) = state.changed() => {}
            Ok(()) = progress.changed() => {}
            Ok(()) = applied.changed() => {}
            () = tokio::time::sleep(Duration::from_millis(200)) => {}
        }
    }
}

fn report(parts: &Parts) -> Report {
    let state = parts.shared.now();
    let progress = parts.log.progress().borrow().clone();
    let applied = parts.applied.now();
    let mark = |(lsn, timestamp)| Mark { lsn, timestamp: Some(timestamp) };
    let commit = match parts.shared.let_go().released {
        Some(released) => Some(mark((released.lsn, released.timestamp))),
        None => progress.visible.map(|lsn| Mark { lsn, timestamp: None }),
    };
    let matched = progress.visible.and_then(|lsn| parts.log.reader().point_at(lsn).ok().flatten());
    let mut alarms: Vec<Coded> = state.alarms.values().cloned().collect();
    if progress.no_room {
        let text = "the disk of the log is full: make room, it goes on by itself";
        alarms.push(Coded::new(Code::DISK_FULL, text));
    }
    alarms.extend(parts.doors.warnings());
    let (protection, reasons) = state.protection().unzip();
    let follows = state.role == MemberRole::Replica;
    let performance = parts.measured.figures(&progress, applied.filter(|_| follows));
    let writable = state.role == MemberRole::Source && state.serving;
    let log_stalled =
        writable && parts.shared.let_go().at.is_some_and(|at| at.elapsed() >= FRESH_FOR);
    parts.link.details(|details| {
        details.findings.clone_from(&state.eligibility.reasons);
        details.locked.clone_from(&state.locked);
        (details.log_stalled, details.dump_lost) =
            (log_stalled, writable && !state.shield.attached);
        details.commits = if state.bypassed { Some(Commits::Asynchronous) } else { state.commits };
        details.cannot_start = state.cannot_start;
        details.event_scheduler = state.event_scheduler;
        details.released.clone_from(&state.release_mark);
    });
    Report {
        role: state.role,
        shipper: progress.promised,
        written: progress.written,
        flushed: progress.flushed,
        applied: applied.map(mark),
        commit,
        matched_committed: matched,
        serving: state.serves_reads(),
        waiting_for: state.waiting_for,
        state: state.phase,
        alarms,
        protection,
        reasons: reasons.unwrap_or_default(),
        gone: state.gone || state.stuck,
        unfit: state
            .unfit
            .or_else(|| state.alarms.get(&Topic::Filters).filter(|_| follows).cloned()),
        reaches: state.reaches,
        former: state.former,
        performance,
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    /// Somebody else may have attached meanwhile: only a look of the guard at this very attachment says
    /// that COMMITs depend on the quorum alone.
    #[test]
    fn an_attached_source_is_protected_only_once_the_guard_has_looked() {
        let shared = Shared::of("s1");
        assert_eq!(shared.now().protection(), None, "a replica takes no writes");
        shared.phase(MemberRole::Source, "shipping");
        let foreign = Coded::new(Code::UNPROTECTED_OFF, "semi-sync is off");
        for (attached, looked, reasons, expected) in [
            (false, false, vec![], Some(Code::UNPROTECTED_UNKNOWN)),
            (false, true, vec![], Some(Code::UNPROTECTED_UNKNOWN)),
            (true, false, vec![], Some(Code::UNPROTECTED_UNKNOWN)),
            (true, true, vec![foreign.clone()], Some(foreign.code)),
            (true, true, vec![], None),
        ] {
            shared.protect(|shield| *shield = Shield { attached, looked, reasons });
            let (protection, reasons) = shared.now().protection().unwrap();
            let first = reasons.first().map(|reason| reason.code);
            assert_eq!(first, expected, "attached {attached}, looked {looked}");
            assert_eq!(protection == Protection::Protected, expected.is_none());
        }
    }
}
