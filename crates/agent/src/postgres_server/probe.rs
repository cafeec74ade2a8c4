//! Logs in at a source whose agent is silent, to see whether it commits without the cluster (I19).

use std::time::Duration;

use plimsoll_node::config::ServerConfig;
use plimsoll_postgres::physical::facts::State;
use plimsoll_postgres::physical::session::Session;
use plimsoll_postgres::physical::{Error, Kind};
use plimsoll_replication::report::Probe;
use tokio::time::sleep;
use tokio_util::sync::CancellationToken;

use super::server::Server;
use crate::health::HealthParts;
use crate::health::doubted::{self, at};

const POLL: Duration = Duration::from_millis(200);
/// After a refused login, which the server logs.
const AFTER_REFUSAL: Duration = Duration::from_secs(10);

/// Probes whichever server the coordinator doubts, until `stop`.
pub(crate) async fn run(parts: HealthParts, server: Server, stop: CancellationToken) {
    doubted::probe(&parts, stop, |address| probe(&parts, &server, address)).await;
}

async fn probe(parts: &HealthParts, own: &Server, address: String) {
    let Some(source) = at(&own.config().connection, &address) else { return };
    let mut session = None;
    loop {
        let state = read(&source, &own.config().database, &mut session).await;
        let refused = state.as_ref().is_err_and(|error| error.kind == Kind::Login);
        let probe = match state {
            Ok(state) if state.in_recovery && state.release_mark.is_none() => Probe::ReadOnly,
            Ok(state) if state.names_agent() && !state.is_bypassed() => Probe::Holding,
            Ok(_) => Probe::Unguarded,
            Err(error)
                if error.kind == Kind::Timeout && parts.shared.now().reaches == Some(true) =>
            {
                Probe::Frozen
            }
            Err(error) => Probe::Unknown(error.text),
        };
        parts.link.details(|all| all.probe = Some((address.clone(), probe)));
        sleep(if refused { AFTER_REFUSAL } else { POLL }).await;
    }
}

async fn read(
    source: &ServerConfig,
    database: &str,
    kept: &mut Option<Session>,
) -> Result<State, Error> {
    let session = match kept.take() {
        Some(session) => session,
        None => Session::connect_to(source, database).await?,
    };
    let state = State::read(&session).await?;
    *kept = Some(session);
    Ok(state)
}
