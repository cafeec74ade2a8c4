//! Repeats the logins that a failover needs. The sessions that are open prove nothing: they outlive a password,
//! a grant and a TLS setting.

use std::collections::BTreeMap;
use std::time::Duration;

use plimsoll_node::config::ServerConfig;
use plimsoll_node::explain::Code;
use plimsoll_replication::report::{Drift, MemberRole, Rehearsal};
use tokio::time::{Instant, sleep, timeout};

use super::HealthParts;
use super::doubted::at;
use crate::state::Shared;

/// Not in the way of the agent's start.
const FIRST: Duration = Duration::from_secs(5);
const PERIOD: Duration = Duration::from_secs(15);
/// After a problem, so that its end is noticed soon.
const RETRY: Duration = Duration::from_secs(2);
/// A server that needs so long for a login and a few disk flushes would not get through a promotion.
const SLOW: Duration = Duration::from_secs(5);
/// A flush that takes so long is repeated, to tell a slow disk from a single pause.
pub(crate) const SLOW_FLUSH: Duration = Duration::from_millis(500);
pub(crate) const SLOW_FLUSHES: u32 = 4;
/// Rounds between logins at the source, which every replica makes, and which can lock an account if refused.
const SOURCE_ROUNDS: u64 = 4;

/// What an engine does for a rehearsal.
pub(crate) trait Logins {
    /// Logs in at this member's server, checks the privileges, and reads the settings that the servers should share.
    /// At a replica it also waits for the server's disk, [several times](SLOW_FLUSHES) if that is slow.
    async fn own_settings(
        &mut self,
        own: &ServerConfig,
        is_replica: bool,
    ) -> Result<BTreeMap<String, String>, Failure>;

    /// Logs in as a probe of the source does.
    async fn source(&mut self, source: &ServerConfig) -> Result<(), Failure>;

    /// Compares the rest of the configuration, which is too large for reports. `source` is `None` at the source.
    /// What cannot be read stays as it is in `drift`. Follows [`Logins::own_settings`].
    async fn compare(&mut self, _source: Option<&ServerConfig>, _drift: &mut Drift) {}
}

pub(crate) enum Failure {
    /// It will stay so until an operator acts.
    Refused(String),
    /// The server is down, hangs, is full, or would refuse a new client's writes.
    Unavailable(String),
}

/// Runs until it is dropped. `own` is the login at this member's server.
pub(crate) async fn run(parts: HealthParts, own: ServerConfig, mut logins: impl Logins) {
    let (mut found, mut drift, mut tried) = (Rehearsal::default(), Drift::default(), None);
    sleep(FIRST).await;
    for round in 0_u64..=u64::MAX {
        check_own(&parts, &own, &mut logins, &mut found).await;
        let controls = parts.link.controls();
        let source = controls.source.filter(|source| *source != parts.config.name);
        let login = source.as_ref().and_then(|source| at(&own, controls.servers.get(source)?));
        if source != tried {
            drift.differences.clear();
        }
        if source != tried || round % SOURCE_ROUNDS == 0 {
            let earlier = found.source_refusal.clone().filter(|_| source == tried);
            let refusal = match &login {
                Some(login) => match logins.source(login).await {
                    Ok(()) => None,
                    Err(Failure::Refused(reason)) => Some(reason),
                    // A timeout does not show that a refusal has ended.
                    Err(Failure::Unavailable(_)) => earlier.map(|(_, reason)| reason),
                },
                None => None,
            };
            if let Some(error) = refusal.as_ref().filter(|_| found.source_refusal.is_none()) {
                tracing::warn!(code = %Code::SOURCE_MAY_COMMIT, error,
                    "cannot log in at the source: no automatic failover if only its agent fails");
            }
            tried = source.filter(|_| login.is_some());
            found.source_refusal = tried.clone().zip(refusal);
        }
        parts.link.update(|report| report.rehearsal.clone_from(&found));
        // After that report, since a source that does not answer delays this.
        let login = login.filter(|_| found.source_refusal.is_none());
        Box::pin(logins.compare(login.as_ref(), &mut drift)).await;
        parts.link.update(|report| report.drift.clone_from(&drift));
        if found.own_problem.is_none() {
            until_due(&parts.shared).await;
        }
    }
}

/// Repeats the login for up to one period while a replica's server is unavailable.
async fn check_own(
    parts: &HealthParts,
    own: &ServerConfig,
    logins: &mut impl Logins,
    found: &mut Rehearsal,
) {
    let began = Instant::now();
    while began.elapsed() < PERIOD {
        let was_replica = is_replica(&parts.shared);
        (found.own_refusal, found.own_problem) = (None, None);
        let mut check = Box::pin(logins.own_settings(own, was_replica));
        let checked = match timeout(SLOW, &mut check).await {
            Ok(checked) => checked,
            // The check goes on, because it also finds a postmaster that hangs.
            Err(_) => {
                let slow =
                    format!("a login and a few disk flushes take more than {} s", SLOW.as_secs());
                parts.link.update(|report| {
                    report.rehearsal.own_problem = was_replica.then(|| slow.clone())
                });
                check.await.and(Err(Failure::Unavailable(slow)))
            }
        };
        match checked {
            Ok(settings) => found.settings = settings,
            Err(Failure::Refused(reason)) => found.own_refusal = Some(reason),
            // A source has its own probe, and the applier reports a server that is down.
            Err(Failure::Unavailable(reason)) => {
                found.own_problem = (was_replica && is_replica(&parts.shared)).then_some(reason);
            }
        }
        if found.own_problem.is_none() {
            return;
        }
        parts.link.update(|report| report.rehearsal.clone_from(found));
        sleep(RETRY).await;
    }
}

fn is_replica(shared: &Shared) -> bool {
    let state = shared.now();
    state.serving && state.role == MemberRole::Replica
}

/// Sooner than usual when a replica's server is back, since it may have another version or other settings.
async fn until_due(shared: &Shared) {
    let mut state = shared.watch();
    let returns = async {
        drop(state.wait_for(|now| !now.serving).await);
        drop(state.wait_for(|now| now.serving && now.role == MemberRole::Replica).await);
    };
    drop(timeout(PERIOD, returns).await);
}

#[cfg(test)]
mod tests {
    use super::*;

    #[tokio::test(start_paused = true)]
    async fn a_restarted_replica_is_checked_at_once() {
        let (shared, began) = (Shared::of("s2"), Instant::now());
        shared.change(|state| (state.role, state.serving) = (MemberRole::Replica, true));
        until_due(&shared).await;
        assert_eq!(began.elapsed(), PERIOD);
        let restart = async {
            for serving in [false, true] {
                sleep(Duration::from_secs(1)).await;
                shared.change(|state| state.serving = serving);
            }
        };
        tokio::join!(until_due(&shared), restart);
        assert_eq!(began.elapsed(), PERIOD + Duration::from_secs(2));
    }
}
