//! Probes the source's server, and reports whether clients can commit there (I28).

use std::convert::Infallible;
use std::time::Duration;

use plimsoll_node::Error;
use plimsoll_replication::report::ServerFault;
use tokio::sync::watch;
use tokio::time::{Instant, sleep_until, timeout};

use super::load::{Load, run_queue};
use super::verdict::{Evidence, FAILED_AFTER, Finding, PERIOD, TICK, Tick};
use crate::state::{AgentState, Shared};

/// After a finding, so that its end is noticed soon.
const RETRY: Duration = Duration::from_millis(500);
/// Every second probe logs in.
const LOGIN_AFTER: Duration = Duration::from_secs(3);

/// An engine's checks. They write nothing that a replica or a CDC reader would see.
pub(crate) trait Probe: Send {
    /// The pause after a login that has failed for a cause which may concern only the agent.
    const AFTER_REFUSAL: Duration;

    /// Takes as long as a client's COMMIT would. Sets `load` before it waits.
    fn commit(
        &mut self,
        load: &watch::Sender<Load>,
    ) -> impl Future<Output = Result<(), Finding>> + Send;

    /// Opens a new connection.
    fn log_in(&mut self) -> impl Future<Output = Result<(), Finding>> + Send;
}

/// Runs until it is dropped with its epoch.
pub(crate) async fn watch(shared: Shared, probe: impl Probe) -> Result<(), Error> {
    let (evidence, load) = (watch::Sender::default(), watch::Sender::default());
    // So that the first report of a writable server says that it is unchecked.
    publish(&shared, &evidence.borrow());
    drop(shared.watch().wait_for(|state| state.serving).await);
    tokio::select! {
        never = Box::pin(run_probes(&shared, probe, &evidence, &load)) => match never {},
        never = report(&shared, &evidence, &load) => match never {},
    }
}

/// The evidence ends with its epoch. A server that was at fault then has failed if no new epoch gets it writable soon.
pub(crate) async fn watch_between_epochs(shared: Shared) {
    let is_sick = |state: &AgentState| {
        !state.in_role.overloaded
            && state
                .in_epoch
                .health
                .as_ref()
                .is_some_and(|health| health.fault != ServerFault::None)
    };
    let mut state = shared.watch();
    while state.wait_for(is_sick).await.is_ok()
        && state.wait_for(|state| !is_sick(state)).await.is_ok()
    {
        let mut patience = FAILED_AFTER;
        while timeout(patience, state.wait_for(|state| state.serving)).await.is_err() {
            shared.change(|state| {
                state.in_role.cannot_start |= !state.serving && state.in_role.restarted_at.is_none()
            });
            patience = TICK;
        }
    }
}

async fn run_probes<P: Probe>(
    shared: &Shared,
    mut probe: P,
    evidence: &watch::Sender<Evidence>,
    load: &watch::Sender<Load>,
) -> Infallible {
    // The agent has just logged in there.
    let (mut due, mut login_due) = (Instant::now(), Instant::now() + LOGIN_AFTER);
    let mut login = Ok(());
    loop {
        sleep_until(due).await;
        let began = Instant::now();
        evidence.send_modify(Evidence::probe_started);
        let result = probe.commit(load).await;
        if result.is_ok() && began >= login_due {
            let login_began = Instant::now();
            // The commit has worked, so these sessions do not wait for a hung disk.
            let Load { heavy_io, crowded, .. } = *load.borrow();
            login = match probe.log_in().await {
                Err(Finding::Broken(why) | Finding::LoginHangs(why)) if heavy_io || crowded => {
                    Err(Finding::NoLogin(why))
                }
                other => other,
            };
            evidence.send_modify(|evidence| evidence.login_took(login_began.elapsed()));
            login_due = match login {
                Ok(()) => began + LOGIN_AFTER,
                Err(Finding::Unknown(_)) => began + P::AFTER_REFUSAL,
                Err(_) => began,
            };
        }
        due = began + if result.is_ok() && login_due > began { PERIOD } else { RETRY };
        evidence.send_modify(|evidence| {
            evidence.login_fails = login.is_err();
            evidence.probe_ended(result.and(login.clone()));
        });
        publish(shared, &evidence.borrow());
    }
}

async fn report(
    shared: &Shared,
    evidence: &watch::Sender<Evidence>,
    load: &watch::Sender<Load>,
) -> Infallible {
    let mut before = shared.ack_state().clone();
    loop {
        publish(shared, &evidence.borrow());
        let due = Instant::now() + TICK;
        sleep_until(due).await;
        evidence.send_modify(|evidence| evidence.delayed(due.elapsed()));
        let now = shared.ack_state().clone();
        let (received_at, received) = now.received.unzip();
        let bypassed_at = shared.watch().borrow().in_epoch.protection.bypassed_at();
        let tick = Tick {
            client_commit: now.totals.transactions > before.totals.transactions,
            changes: now.received != before.received,
            waits_for_quorum: !now.is_fresh() || now.released.map(|last| last.lsn) < received,
            // A COMMIT that has bypassed the quorum may not have been sent since.
            unprotected: shared.server_may_be_ahead() || bypassed_at > received_at,
            load: *load.borrow(),
            run_queue: run_queue(),
        };
        evidence.send_modify(|evidence| evidence.tick(tick));
        before = now;
    }
}

fn publish(shared: &Shared, evidence: &Evidence) {
    let health = evidence.verdict();
    shared.change(|state| {
        let before = state.in_epoch.health.take().unwrap_or_default();
        if (before.problem.is_some(), before.fault) != (health.problem.is_some(), health.fault) {
            tracing::info!(problem = health.problem, fault = ?health.fault, "the source's health has changed");
        }
        state.in_epoch.stuck = health.fault == ServerFault::Failed;
        state.in_role.overloaded = evidence.is_overloaded() && !state.in_epoch.stuck;
        state.in_epoch.refuses_writes = matches!(evidence.finding(), Some(Finding::ReadOnly(_)));
        state.locked = health.problem.clone().filter(|_| matches!(evidence.finding(), Some(Finding::Blocked(_))));
        state.in_epoch.health = Some(health);
    });
}

#[cfg(test)]
mod tests {
    use plimsoll_replication::report::SourceHealth;

    use super::*;

    #[tokio::test(start_paused = true)]
    async fn only_a_server_that_was_at_fault_must_return_soon() {
        for (fault, overloaded, must_return) in [
            (ServerFault::None, false, false),
            (ServerFault::Stalled, false, true),
            (ServerFault::Stalled, true, false),
        ] {
            let shared = Shared::of("s1");
            shared.change(|state| {
                state.in_role.overloaded = overloaded;
                (state.serving, state.in_epoch.health) =
                    (true, Some(SourceHealth { fault, ..SourceHealth::default() }))
            });
            tokio::spawn(watch_between_epochs(shared.clone()));
            tokio::time::sleep(TICK).await;
            shared.clear_epoch();
            tokio::time::sleep(FAILED_AFTER + TICK).await;
            assert_eq!(shared.now().in_role.cannot_start, must_return);
        }
    }
}
