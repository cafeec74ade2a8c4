//! Logs in at a source whose agent is silent, to see whether it commits without the cluster (I19).

use std::time::Duration;

use plimsoll_mysql::server::{self, CommitGate, Session};
use plimsoll_node::cluster::causes;
use plimsoll_node::config::{ServerConfig, TlsMode};
use plimsoll_replication::report::Probe;
use tokio::time::{Instant, sleep};
use tokio_util::sync::CancellationToken;

use crate::health::HealthParts;
use crate::health::doubted::{self, at};

const POLL: Duration = Duration::from_millis(200);
/// A server that takes longer for a login or a status query counts as frozen.
pub(super) const ANSWER: Duration = Duration::from_secs(5);
/// A source counts as committing for so long after its last COMMIT returned.
const QUIET: Duration = Duration::from_secs(3);
/// Between refused logins, which can lock an account.
const AFTER_REFUSAL: Duration = Duration::from_secs(60);

/// Probes whichever server the coordinator doubts, until `stop`.
pub(crate) async fn run(parts: HealthParts, stop: CancellationToken) {
    let Some(own) = parts.config.server().map(|server| &server.connection) else { return };
    doubted::probe(&parts, stop, |address| probe(&parts, own, address)).await;
}

/// Logs in at another member's server. Where that is without TLS, a server with `require_secure_transport` gets
/// unverified TLS. Older MariaDB refuses as for a wrong password, so any refusal is retried the other way.
pub(crate) async fn log_in(
    source: &ServerConfig,
    tls_first: &mut bool,
) -> Result<Session, server::Error> {
    if plimsoll_node::server_tls::mode_at(&source.tls, &source.host).await != TlsMode::Disabled {
        return Session::open(source, ANSWER).await;
    }
    let with = |tls| ServerConfig {
        tls: if tls { TlsMode::Required } else { source.tls.clone() },
        ..source.clone()
    };
    match Session::open(&with(*tls_first), ANSWER).await {
        Err(refusal) if refusal.is_denial() => {
            let session =
                Session::open(&with(!*tls_first), ANSWER).await.map_err(|error| match error {
                    // The login itself has succeeded, and `init_connect` has failed.
                    server::Error::Lost { .. } | server::Error::Server { .. } => error,
                    _ => refusal,
                })?;
            *tls_first = !*tls_first;
            Ok(session)
        }
        done => done,
    }
}

async fn probe(parts: &HealthParts, own: &ServerConfig, address: String) {
    let Some(source) = at(own, &address) else { return };
    let report = |probe| parts.link.update(|all| all.probe = Some((address.clone(), probe)));
    let (mut session, mut history) = (None, History::default());
    loop {
        let mut pause = POLL;
        report(match read(&source, &mut session).await {
            Ok((_, true)) => Probe::Unguarded,
            Ok((gate, false)) => history.judge(&gate, Instant::now()),
            Err(server::Error::Deadline { .. })
                if parts.shared.now().reaches_source == Some(true) =>
            {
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
        None => Box::pin(log_in(source, &mut false)).await?,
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
