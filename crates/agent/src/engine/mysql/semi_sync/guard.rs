//! Checks once a second that only our quorum can release COMMITs (I3).

use std::time::{Duration, Instant};

use plimsoll_mysql::server::{Error, Variables};
use plimsoll_node::config::ServerConfig;
use plimsoll_node::explain::{Code, Coded};
use plimsoll_replication::report::Commits;
use tokio_util::sync::CancellationToken;

use super::protection::{Memory, Observation};
use super::rollover::{Detector, Sample};
use crate::engine::mysql::monitor::Monitor;
use crate::engine::mysql::startup;
use crate::state::{ProtectionState, Shared, Topic};

const PERIOD: Duration = Duration::from_secs(1);
/// With these, every COMMIT can return before the quorum has it although semi-sync is on.
const BYPASSES: [Code; 2] = [Code::UNPROTECTED_ROLLOVER, Code::UNPROTECTED_FOREIGN_ACK];
/// What a RESET itself causes. MariaDB suspends semi-sync while it runs.
const OF_RESET: [Code; 3] =
    [Code::UNPROTECTED_RESET, Code::UNPROTECTED_PASSED, Code::UNPROTECTED_FALLEN_BACK];

/// The guard's state, kept across epochs.
pub(crate) struct Guard {
    monitor: Monitor,
    memory: Memory,
    rollover: Detector,
}

impl Guard {
    /// Opens the monitor's connection before waiting COMMITs can use up the server's connections.
    pub async fn connect(monitor: &Monitor, server: &ServerConfig) -> Result<Guard, Error> {
        // A connection from before a restart of the server fails here, and is opened again below.
        let _ = monitor.quick.lock_on_any_port(server).await?.ping().await;
        let status =
            Variables::semi_sync_status(&mut *monitor.quick.lock_on_any_port(server).await?)
                .await?;
        let rollover = Detector::new(Sample::new(&status, None));
        Ok(Guard { monitor: monitor.clone(), memory: Memory::default(), rollover })
    }

    /// Runs until `stop`, and returns the guard for the next epoch.
    pub async fn run(
        mut self,
        server: ServerConfig,
        shared: Shared,
        stop: CancellationToken,
    ) -> Guard {
        // The tail has just connected: the server may not count it yet.
        loop {
            tokio::select! {
                () = stop.cancelled() => return self,
                () = tokio::time::sleep(PERIOD) => {}
            }
            let Err(error) = self.observe(&server, &shared, &stop).await else { continue };
            tracing::debug!(error = %error, "the session for the semi-sync check was lost");
            let text = format!("the server does not answer the semi-sync check: {error}");
            let unknown = Coded::new(Code::UNPROTECTED_UNKNOWN, text);
            shared.protect(|protection_state| protection_state.reasons = vec![unknown]);
        }
    }

    async fn observe(
        &mut self,
        server: &ServerConfig,
        shared: &Shared,
        stop: &CancellationToken,
    ) -> Result<(), Error> {
        let session = stop.run_until_cancelled(self.monitor.quick.lock_on_any_port(server)).await;
        let Some(mut session) = session.transpose()? else { return Ok(()) };
        let observing = shared.now().in_role.observing;
        let serving = shared.now().serving;
        let variables = Variables::with_semi_sync_status(&mut session, "TRUE").await?;
        if shared.now().in_role.observing != observing {
            // The answers may be from either side of the switch.
            self.memory.forget_commits();
            return Ok(());
        }
        let ack_state = shared.ack_state().clone();
        let mut assessment = self.memory.observe(&Observation {
            flavor: session.flavor(),
            variables: &variables,
            status: &variables,
            now: Instant::now(),
            observing,
        });
        let off = assessment.reasons.iter().any(|reason| reason.code == Code::UNPROTECTED_OFF);
        if off && !serving && variables.is_on("read_only") {
            // A new source gets semi-sync before it takes writes.
            return Ok(());
        }
        let (file, sample) =
            (shared.ack_state().file.take(), Sample::new(&variables, ack_state.acknowledged));
        match observing || file.switched_off {
            // Switching semi-sync off is the fix for a rollover.
            true => self.rollover = Detector::new(sample),
            false => assessment.reasons.extend(self.rollover.check(&file, sample)),
        }
        metrics::counter!(plimsoll_node::metrics::UNACKNOWLEDGED_COMMITS)
            .increment(assessment.passed);
        let flavor = session.flavor();
        drop(session);
        // No COMMIT has passed the quorum for that, so it does not prevent a failover.
        let at_restart = if observing { None } else { startup::check(server, flavor).await };
        let reasons: Vec<Coded> = assessment.reasons.iter().cloned().chain(at_restart).collect();
        shared.alarm(Topic::Protection, alarm(&reasons));
        let bypassed = assessment.reasons.iter().any(|reason| BYPASSES.contains(&reason.code));
        shared.change(|state| {
            if std::mem::replace(&mut state.in_role.bypassed, bypassed) && !bypassed {
                // Until `switch` has seen the log catch up.
                state.in_role.commits = Some(Commits::Asynchronous);
            }
        });
        shared.protect(|protection_state| {
            record(protection_state, assessment.reasons);
            protection_state.reasons = reasons;
        });
        Ok(())
    }
}

/// After a RESET the log can never catch up with earlier COMMITs, so waiting for that would only prolong the outage (I19).
fn record(protection_state: &mut ProtectionState, reasons: Vec<Coded>) {
    let was_reset = reasons.iter().any(|reason| reason.code == Code::UNPROTECTED_RESET);
    let unprotected = reasons.iter().any(|reason| !(was_reset && OF_RESET.contains(&reason.code)));
    if !unprotected {
        protection_state.unprotected_until =
            protection_state.bypassed_at().filter(|_| !was_reset || protection_state.was_reset);
    }
    protection_state.found_unprotected = unprotected;
    (protection_state.checked, protection_state.was_reset, protection_state.reasons) =
        (true, was_reset, reasons);
}

/// All reasons in one alarm, under the code of the first.
fn alarm(reasons: &[Coded]) -> Option<Coded> {
    let texts: Vec<&str> = reasons.iter().map(|reason| &*reason.text).collect();
    let text = texts.join(". ");
    reasons.first().map(|first| Coded::new(first.code, text).of("unprotected"))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_reset_excuses_only_itself_whenever_the_checks_meet_it() {
        let ([reset, passed, suspended], off) = (OF_RESET, Code::UNPROTECTED_OFF);
        for (checks, prevents_failover) in [
            (vec![vec![reset]], false),
            (vec![vec![suspended, passed], vec![reset, passed]], false),
            (vec![vec![suspended, reset], vec![suspended, reset], vec![reset]], false),
            (vec![vec![passed], vec![]], true),
            (vec![vec![off], vec![off, reset], vec![reset]], true),
            (vec![vec![reset], vec![off, reset], vec![reset]], true),
        ] {
            let mut protection_state = ProtectionState::default();
            for codes in &checks {
                record(
                    &mut protection_state,
                    codes.iter().map(|code| Coded::new(*code, "")).collect(),
                );
            }
            assert_eq!(protection_state.bypassed_at().is_some(), prevents_failover, "{checks:?}");
        }
    }
}
