//! Raises an alarm while the server has filters. It makes a source unprotected and keeps a replica from
//! promotion. Shipping goes on: stopping it would hold the application's COMMITs.
//!
//! Runs on a session of its own, because MariaDB names its binlog filters only in SHOW MASTER STATUS, which
//! waits behind COMMITs that wait for an ACK.

use std::convert::Infallible;
use std::time::Duration;

use plimsoll_mysql::server::{self, Session};
use plimsoll_mysql_backend::doctor::{Finding, Role, Verdict, filters};
use plimsoll_node::cluster::causes;
use plimsoll_node::config::ServerConfig;
use plimsoll_node::explain::{Code, Coded};
use plimsoll_replication::report::MemberRole;
use tokio::time::{sleep, timeout};
use tokio_util::sync::CancellationToken;

use crate::engine::mysql::session::CONNECT;
use crate::health::HealthParts;
use crate::state::Topic;

const EVERY: Duration = Duration::from_secs(1);
/// Long, because each abandoned statement occupies a server connection until the quorum is back.
const STATEMENT_TIMEOUT: Duration = Duration::from_secs(3600);

/// Watches in every role, until `stop`.
pub(crate) async fn watch(parts: HealthParts, stop: CancellationToken) {
    let Some(server) = parts.config.server() else { return };
    // The spare port's few connections are for shipping.
    let server = ServerConfig { fallback_port: None, ..server.connection.clone() };
    let watching = async {
        loop {
            if let Ok(Ok(session)) =
                timeout(CONNECT, Session::open(&server, STATEMENT_TIMEOUT)).await
            {
                let Err(error) = in_session(&parts, &server, session).await;
                tracing::debug!(error = causes(&error), "the server's filters are not known");
            }
            sleep(EVERY).await;
        }
    };
    stop.run_until_cancelled(Box::pin(watching)).await;
}

async fn in_session(
    parts: &HealthParts,
    server: &ServerConfig,
    mut session: Session,
) -> Result<Infallible, server::Error> {
    // These change only with a restart, which ends the session.
    let binlog = filters::of_binlog(&server::binlog_status(&mut session).await?);
    let hidden = filters::hidden(&mut session, server).await?;
    loop {
        let replication = [filters::of_replication(&mut session).await?, hidden.clone()].concat();
        let is_source = parts.shared.now().role == MemberRole::Source;
        let role = if is_source { Role::Source } else { Role::Replica };
        let found = filters::findings(role, &binlog, &replication);
        let wrong = found.iter().filter(|finding| finding.verdict <= Verdict::Wrong);
        let text = wrong.map(Finding::sentence).collect::<Vec<_>>().join(". ");
        let alarm = (!text.is_empty()).then(|| Coded::new(Code::SERVER_FILTERS, text));
        parts.shared.alarm(Topic::Filters, alarm);
        sleep(EVERY).await;
    }
}
