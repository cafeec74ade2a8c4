//! The handle through which the parts read and change the agent's status.

use std::sync::{Arc, Mutex, MutexGuard, PoisonError, Weak};

use plimsoll_node::cluster::MemberName;
use plimsoll_node::config::AgentConfig;
use plimsoll_node::explain::Coded;
use plimsoll_node::token::AppliedTables;
use plimsoll_replication::report::{Applying, Commits, MemberRole};
use tokio::sync::{Notify, watch};

use super::acknowledged::AckState;
use super::alarm::{Lifetime, Topic};
use super::phase::Phase;
use super::readers::Readers;
use super::router_pause::RouterPause;
use super::status::{AgentState, EpochState, ProtectionState, RoleState};

/// The phase of a member that does not know its role yet.
const UNDECIDED: &str = "waiting for the coordinator";

/// The state, shared by the parts.
#[derive(Clone)]
pub(crate) struct Shared {
    state: watch::Sender<AgentState>,
    ack_state: Arc<Mutex<AckState>>,
    damage: Arc<Notify>,
    suspicion: Arc<Notify>,
    pub readers: Readers,
    pub router_pause: RouterPause,
    /// The first record that the applier may still read, where that is not the one after the applied record. At a
    /// source, that of its log reader.
    pub applier_needs: watch::Sender<Option<wal::Lsn>>,
    /// At the source: no later record has DDL or a step of XA, and only `last_definitions` has table definitions. `None` if that
    /// is not known.
    pub only_rows_after: watch::Sender<Option<wal::Lsn>>,
    /// At the source: the last record of table definitions.
    pub last_definitions: watch::Sender<Option<wal::Lsn>>,
    /// The record from which the log is about to be read, for as long as its reader holds this. Only a spool keeps it.
    pub reads_from: watch::Sender<Weak<wal::Lsn>>,
    /// The first record of the oldest file that a reader of the binlog port is in.
    pub file_in_use: watch::Sender<Option<wal::Lsn>>,
    pub applied_tables: watch::Sender<AppliedTables>,
    pub applying: watch::Sender<Applying>,
    /// The record and the expected milliseconds of each slow DDL statement that is not applied yet.
    pub queued_ddl: watch::Sender<Vec<(wal::Lsn, u64)>>,
    pub promotion_steps: watch::Sender<u64>,
}

impl Shared {
    pub fn new(config: &AgentConfig) -> Shared {
        let applies = config.server_connection().is_some() || config.postgres().is_some();
        let role = if applies { MemberRole::Replica } else { MemberRole::Witness };
        let shared = Shared::of_member(config.name.clone(), role);
        shared.change(|state| state.external = config.is_external());
        shared
    }

    /// Of a member with a server, for tests.
    #[cfg(test)]
    pub fn of(name: &str) -> Shared {
        Shared::of_member(MemberName::new(name).unwrap(), MemberRole::Replica)
    }

    fn of_member(name: MemberName, role: MemberRole) -> Shared {
        let state = watch::Sender::new(AgentState::new(name, role, UNDECIDED.into()));
        let (ack_state, damage, suspicion, readers) = Default::default();
        Shared {
            state,
            ack_state,
            damage,
            suspicion,
            readers,
            router_pause: RouterPause::default(),
            applier_needs: watch::Sender::new(None),
            only_rows_after: watch::Sender::new(None),
            last_definitions: watch::Sender::new(None),
            reads_from: watch::Sender::new(Weak::new()),
            file_in_use: watch::Sender::new(None),
            applied_tables: watch::Sender::default(),
            applying: watch::Sender::default(),
            queued_ddl: watch::Sender::default(),
            promotion_steps: watch::Sender::default(),
        }
    }

    pub fn watch(&self) -> watch::Receiver<AgentState> {
        self.state.subscribe()
    }

    pub fn now(&self) -> AgentState {
        self.state.borrow().clone()
    }

    /// Whether the source's clients may have received OK for transactions that the log lacks.
    pub fn is_asynchronous(&self) -> bool {
        self.state.borrow().in_role.commits == Some(Commits::Asynchronous)
    }

    /// As [`Shared::is_asynchronous`], or semi-sync is on and bypassed.
    pub fn server_may_be_ahead(&self) -> bool {
        self.is_asynchronous() || self.state.borrow().in_role.bypassed
    }

    /// Whether the source's shipper is to connect as a semi-synchronous replica.
    pub fn acknowledges(&self) -> bool {
        !self.state.borrow().in_role.reads_without_acks
    }

    /// Locks the state of the ACKs.
    pub fn ack_state(&self) -> MutexGuard<'_, AckState> {
        // No code that can panic runs under the lock.
        self.ack_state.lock().unwrap_or_else(PoisonError::into_inner)
    }

    /// Keeps the coordinator from giving this member's promotion up.
    pub fn promotion_advanced(&self) {
        self.promotion_steps.send_modify(|steps| *steps += 1);
    }

    /// Reports corruption in the log.
    pub fn damage_met(&self) {
        self.damage.notify_one();
    }

    /// Waits for that; for one listener.
    pub async fn damage(&self) {
        self.damage.notified().await;
    }

    /// Asks for a check of the source's server, after a connection to it was lost.
    pub fn suspect(&self) {
        self.suspicion.notify_one();
    }

    /// Waits for that; for one listener.
    pub async fn suspicion(&self) {
        self.suspicion.notified().await;
    }

    /// Changes the state; watchers are woken only if it differs.
    pub fn change(&self, change: impl FnOnce(&mut AgentState)) {
        self.state.send_if_modified(|state| {
            let before = state.clone();
            change(state);
            *state != before
        });
    }

    pub fn phase(&self, role: MemberRole, phase: impl Into<Phase>) {
        let phase = phase.into();
        self.change(|state| {
            if state.phase != phase {
                tracing::info!(phase = phase.as_str(), "phase");
            }
            state.role = role;
            state.phase = phase;
        });
    }

    /// Changes what is known of the source's protection.
    pub fn protect(&self, change: impl FnOnce(&mut ProtectionState)) {
        self.change(|state| change(&mut state.in_epoch.protection));
    }

    /// Clears the state of the epoch that has ended.
    pub fn clear_epoch(&self) {
        self.ack_state().released = None;
        self.ack_state().received = None;
        self.clear_alarms(Lifetime::Epoch);
        self.change(|state| {
            state.in_epoch = EpochState::default();
            (state.serving, state.locked) = (false, None);
        });
        // Only now: a router resumes when a source is serving without a pause.
        self.router_pause.end();
    }

    /// Clears the state of the role that has ended.
    pub fn clear_role(&self) {
        self.clear_epoch();
        *self.ack_state() = AckState::default();
        self.clear_alarms(Lifetime::Role);
        self.change(|state| state.in_role = RoleState::default());
        self.phase(MemberRole::Replica, UNDECIDED);
    }

    fn clear_alarms(&self, lifetime: Lifetime) {
        for topic in Topic::ALL.into_iter().filter(|topic| topic.lifetime() == lifetime) {
            self.alarm(topic, None);
        }
    }

    /// Raises or clears the alarm of a topic; each change is logged once.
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
                    tracing::info!(topic = ?topic, "alarm cleared");
                    state.alarms.remove(&topic);
                }
            }
        });
    }
}

#[cfg(test)]
mod tests {
    use plimsoll_node::explain::Code;
    use plimsoll_replication::report::Protection;

    use super::*;

    /// Another replica may have attached meanwhile. Only a guard check during this attachment shows that COMMITs
    /// depend on the quorum alone.
    #[test]
    fn an_attached_source_is_protected_only_after_a_guard_check() {
        let shared = Shared::of("s1");
        assert_eq!(shared.now().protection(), None, "a replica takes no writes");
        shared.phase(MemberRole::Source, "shipping");
        let foreign = Coded::new(Code::UNPROTECTED_OFF, "semi-sync is off");
        for (attached, checked, reasons, expected) in [
            (false, false, vec![], Some(Code::UNPROTECTED_UNKNOWN)),
            (false, true, vec![], Some(Code::UNPROTECTED_UNKNOWN)),
            (true, false, vec![], Some(Code::UNPROTECTED_UNKNOWN)),
            (true, true, vec![foreign.clone()], Some(foreign.code)),
            (true, true, vec![], None),
        ] {
            shared.protect(|protection_state| {
                *protection_state =
                    ProtectionState { attached, checked, reasons, ..ProtectionState::default() }
            });
            let (protection, reasons) = shared.now().protection().unwrap();
            let first = reasons.first().map(|reason| reason.code);
            assert_eq!(first, expected, "attached {attached}, looked {checked}");
            assert_eq!(protection == Protection::Protected, expected.is_none());
        }
    }
}
