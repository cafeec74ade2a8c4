//! Logs in at a source whose agent is silent, to see whether it commits without the cluster (I19).

use std::time::Duration;

use plimsoll_mysql::server::{self, CommitGate, Session};
use plimsoll_node::cluster::causes;
use plimsoll_node::config::ServerConfig;
use plimsoll_node::explain::Code;
use plimsoll_replication::report::{Handle, Probe};
use tokio::time::{Instant, sleep};
use tokio_util::sync::CancellationToken;

use crate::health::HealthParts;
use crate::health::doubted::{self, at};

const POLL: Duration = Duration::from_millis(200);
/// A server that takes longer for a login or a status query counts as frozen.
const ANSWER: Duration = Duration::from_secs(5);
/// A source counts as committing for so long after its last COMMIT returned.
const QUIET: Duration = Duration::from_secs(3);
/// Between refused logins, which can lock an account.
const AFTER_REFUSAL: Duration = Duration::from_secs(60);

/// Probes whichever server the coordinator doubts, until `stop`.
pub(crate) async fn run(parts: HealthParts, stop: CancellationToken) {
    let Some(own) = parts.config.server().map(|server| &server.connection) else { return };
    doubted::probe(&parts, stop, |address| probe(&parts, own, address)).await;
}

/// Warns if a later probe of the source would be refused.
pub(crate) async fn check_login(link: Handle, own: ServerConfig) {
    let mut controls = link.watch_controls();
    let source = |now: &plimsoll_replication::report::Controls| {
        at(&own, now.servers.get(now.source.as_ref()?)?)
    };
    let known = controls.wait_for(|now| source(now).is_some()).await.ok();
    let Some(source) = known.and_then(|now| source(&now)) else { return };
    // Not in the way of a promotion.
    sleep(ANSWER).await;
    match Session::open(&source, ANSWER).await {
        Ok(session) => session.close().await,
        Err(error) => tracing::warn!(code = %Code::SOURCE_MAY_COMMIT, error = causes(&error),
            "cannot log in at the source: no automatic failover if only its agent fails"),
    }
}

async fn probe(parts: &HealthParts, own: &ServerConfig, address: String) {
    let Some(source) = at(own, &address) else { return };
    let report = |probe| parts.link.details(|all| all.probe = Some((address.clone(), probe)));
    let (mut session, mut history) = (None, History::default());
    loop {
        let mut pause = POLL;
        report(match read(&source, &mut session).await {
            Ok((_, true)) => Probe::Unguarded,
            Ok((gate, false)) => history.judge(&gate, Instant::now()),
            Err(server::Error::Deadline { .. }) if parts.shared.now().reaches == Some(true) => {
                Probe::Frozen
            }
            Err(error) => {
                if matches!(error, server::Error::Login { .. }) {
                    pause = AFTER_REFUSAL;
                }
                Probe::Unknown(causes(&error))
            }
        });
        sleep(pause).await;
    }
}

/// The gate, and whether the server was released and has been restarted since.
async fn read(
    source: &ServerConfig,
    kept: &mut Option<Session>,
) -> Result<(CommitGate, bool), server::Error> {
    let mut session = match kept.take() {
        Some(session) => session,
        None => Session::open(source, ANSWER).await?,
    };
    let gate = CommitGate::read(&mut session).await?;
    let released = match gate.read_only {
        false => false,
        true => match server::release_mark(&mut session).await {
            Err(server::Error::Privilege { .. }) => false,
            mark => mark?.is_some(),
        },
    };
    *kept = Some(session);
    Ok((gate, released))
}

/// The server's count of returned COMMITs, and when it last grew.
#[derive(Default)]
struct History {
    returned: Option<u64>,
    grew: Option<Instant>,
}

impl History {
    fn judge(&mut self, gate: &CommitGate, now: Instant) -> Probe {
        if self.returned.replace(gate.returned).is_some_and(|before| before < gate.returned) {
            self.grew = Some(now);
        }
        if gate.is_open() {
            Probe::Unguarded
        } else if self.grew.is_some_and(|at| now.duration_since(at) < QUIET) {
            Probe::Committing
        } else if gate.read_only {
            Probe::ReadOnly
        } else {
            Probe::Holding
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use plimsoll_mysql::server::SemiSync;

    #[test]
    fn a_source_holds_its_commits_only_while_none_returns() {
        let on =
            SemiSync { enabled: true, active: true, clients: 1, waiting: 0, passed: 0, switch: "" };
        let held =
            CommitGate { semi_sync: Some(on), unlimited: true, read_only: false, returned: 7 };
        let (mut history, now) = (History::default(), Instant::now());
        assert_eq!(history.judge(&held, now), Probe::Holding);
        let acknowledged = CommitGate { returned: 8, ..held.clone() };
        assert_eq!(history.judge(&acknowledged, now), Probe::Committing, "by another replica");
        assert_eq!(history.judge(&acknowledged, now + QUIET), Probe::Holding);
        let times_out = CommitGate { unlimited: false, ..held };
        assert_eq!(history.judge(&times_out, now + QUIET), Probe::Unguarded);
        let restarted = CommitGate { read_only: true, ..CommitGate::default() };
        assert_eq!(history.judge(&restarted, now + QUIET), Probe::ReadOnly);
    }
}
