//! Holds back writes during a switchover, and keeps them from a former source. The server's `read_only` does neither
//! for a privileged account.

use std::time::Duration;

use tokio::sync::watch;
use tokio::time::{Instant, timeout, timeout_at};

use super::{Fleet, Target, Unserved};
use crate::statement::Impact;

/// How long open transactions may go on after a pause has begun.
const TRANSACTIONS_END_WITHIN: Duration = Duration::from_secs(1);

/// Admits writes to one server.
#[derive(Debug, Clone, Default)]
pub(super) struct Gate(watch::Sender<Usage>);

#[derive(Debug, Default)]
struct Usage {
    phase: Phase,
    permits: usize,
    writes: usize,
}

#[derive(Debug, Clone, Copy, Default, PartialEq, Eq)]
enum Phase {
    #[default]
    Open,
    /// Only open transactions go on.
    Draining,
    Closed,
}

/// What a client is about to do at the source.
#[derive(Debug, Clone, Copy)]
pub(crate) struct Intent {
    /// The client has a transaction or locks there, which other sessions may wait for.
    pub continues: bool,
    /// The statement may add to the binlog.
    pub writes: bool,
}

/// Held for a statement, and then for as long as its transaction is open.
#[derive(Debug)]
pub(crate) struct Permit {
    gate: Gate,
    writes: bool,
}

/// What one client's current statement or transaction holds at the source.
#[derive(Debug, Default)]
pub(crate) struct Admission {
    permit: Option<Permit>,
    /// A COMMIT may add to the binlog.
    has_written: bool,
}

impl Gate {
    /// Returns whether it was paused.
    pub fn open(&self) -> bool {
        self.0.send_if_modified(|usage| std::mem::take(&mut usage.phase) != Phase::Open)
    }

    /// Admits nothing new from now on. The future closes the gate, and ends with the last write.
    pub fn pause(&self) -> impl Future<Output = ()> + use<> {
        self.advance(Phase::Open, Phase::Draining);
        let gate = self.clone();
        async move {
            let mut usage = gate.0.subscribe();
            drop(timeout(TRANSACTIONS_END_WITHIN, usage.wait_for(|now| now.permits == 0)).await);
            gate.finish_draining();
            drop(usage.wait_for(|now| now.writes == 0).await);
        }
    }

    pub fn finish_draining(&self) {
        self.advance(Phase::Draining, Phase::Closed);
    }

    fn advance(&self, from: Phase, to: Phase) {
        self.0
            .send_modify(|usage| usage.phase = if usage.phase == from { to } else { usage.phase });
    }

    fn enter(&self, Intent { continues, writes }: Intent) -> Option<Permit> {
        let mut admitted = false;
        self.0.send_if_modified(|usage| {
            admitted = usage.phase == Phase::Open || usage.phase == Phase::Draining && continues;
            usage.permits += usize::from(admitted);
            usage.writes += usize::from(admitted && writes);
            false
        });
        admitted.then(|| Permit { gate: self.clone(), writes })
    }
}

impl Admission {
    /// What a statement must be admitted for. `None` if it need not wait for a switchover.
    pub fn intent(&self, impact: Impact, in_transaction: bool) -> Option<Intent> {
        let writes = impact.writes || impact.boundary && self.has_written;
        let waits = writes || !in_transaction && impact != Impact::default();
        waits.then_some(Intent { continues: in_transaction, writes })
    }

    /// Waits as [`Fleet::permit`] does, and holds the permit. `false` if another server is the source.
    pub async fn wait(
        &mut self,
        fleet: &Fleet,
        target: &Target,
        intent: Intent,
        deadline: Instant,
    ) -> Result<bool, Unserved> {
        self.permit = fleet.permit(target, intent, deadline).await?;
        self.has_written |= intent.writes;
        Ok(self.permit.is_some())
    }

    /// The statement has ended, and its transaction stays open.
    pub fn statement_ended(&mut self) {
        if let Some(permit) = &mut self.permit {
            permit.release(0);
        }
    }
}

impl Permit {
    fn release(&mut self, permits: usize) {
        let writes = usize::from(std::mem::take(&mut self.writes));
        self.gate.0.send_if_modified(|usage| {
            usage.permits -= permits;
            usage.writes -= writes;
            usage.phase != Phase::Open
        });
    }
}

impl Drop for Permit {
    fn drop(&mut self) {
        self.release(1);
    }
}

impl Fleet {
    pub(super) fn gate(&self, target: &Target) -> Option<Gate> {
        Some(self.shared.state().topology.servers.get(&target.name)?.server.gate.clone())
    }

    /// Whether a switchover holds back writes to this server.
    pub(crate) fn is_paused(&self, target: &Target) -> bool {
        self.gate(target).is_some_and(|gate| gate.0.borrow().phase != Phase::Open)
    }

    /// Waits for the end of a switchover, if there is one. `None` if another server is the source.
    ///
    /// # Errors
    /// [`Unserved::NoSource`] at `deadline`.
    pub(crate) async fn permit(
        &self,
        target: &Target,
        intent: Intent,
        deadline: Instant,
    ) -> Result<Option<Permit>, Unserved> {
        let mut changes = self.shared.changes.subscribe();
        loop {
            let replaced = self.source().is_ok_and(|source| source != *target);
            let Some(gate) = self.gate(target).filter(|_| !replaced) else { return Ok(None) };
            if let Some(permit) = gate.enter(intent) {
                return Ok(Some(permit));
            }
            if timeout_at(deadline, changes.changed()).await.is_err() {
                let why = format!("the switchover from {} has not finished", target.name);
                return Err(Unserved::NoSource { why });
            }
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_transaction_waits_only_to_write_or_to_commit_its_writes() {
        let read = Impact { tables: true, ..Impact::default() };
        let commit = Impact { boundary: true, ..Impact::default() };
        for (impact, in_transaction, has_written, writes) in [
            (Impact::default(), false, false, None),
            (read, false, false, Some(false)),
            (read, true, true, None),
            (Impact::WRITES, true, false, Some(true)),
            (commit, true, false, None),
            (commit, true, true, Some(true)),
        ] {
            let intent = Admission { permit: None, has_written }.intent(impact, in_transaction);
            assert_eq!(intent.map(|intent| intent.writes), writes, "{impact:?}");
        }
    }

    #[tokio::test(start_paused = true)]
    async fn a_pause_waits_for_writes_but_not_for_idle_transactions() {
        let [begin, commit] = [false, true].map(|continues| Intent { continues, writes: true });
        let gate = Gate::default();
        let mut running = Admission { permit: Some(gate.enter(begin).unwrap()), has_written: true };
        let mut paused = Box::pin(gate.pause());
        assert!(gate.enter(begin).is_none() && gate.enter(commit).is_some());
        assert!(timeout(9 * TRANSACTIONS_END_WITHIN, &mut paused).await.is_err());
        assert!(gate.enter(commit).is_none());
        running.statement_ended();
        paused.await;
        assert!(gate.open() && gate.enter(begin).is_some());
    }
}
