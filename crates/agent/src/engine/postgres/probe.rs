//! Logs in at a source whose agent is silent, to see whether it commits without the cluster (I19), and whether
//! its slot fills its disk.

use std::time::Duration;

use plimsoll_node::config::ServerConfig;
use plimsoll_postgres::facts::{Facts, State};
use plimsoll_postgres::session::Session;
use plimsoll_postgres::{Error, Kind, checks};
use plimsoll_replication::report::Probe;
use tokio::time::sleep;
use tokio_util::sync::CancellationToken;

use super::server::Server;
use crate::health::HealthParts;
use crate::health::doubted::{self, at};
use crate::state::{Shared, Topic};

const POLL: Duration = Duration::from_millis(200);
/// The pause after a refused login, because the server logs each one.
const AFTER_REFUSAL: Duration = Duration::from_secs(10);

/// Probes whichever server the coordinator doubts, until `stop`.
pub(crate) async fn run(parts: HealthParts, server: Server, stop: CancellationToken) {
    doubted::probe(&parts, stop, |address| probe(&parts, &server, address)).await;
}

async fn probe(parts: &HealthParts, own: &Server, address: String) {
    let Some(source) = at(&own.config().connection, &address) else { return };
    let (mut session, mut alarm) = (None, SlotAlarm { shared: &parts.shared, raised: false });
    loop {
        let state = read(&source, &own.config().database, &mut session).await;
        if let Some(((_, facts), state)) = session.as_ref().zip(state.as_ref().ok()) {
            alarm.update(facts, state);
        }
        let refused = state.as_ref().is_err_and(|error| error.kind == Kind::Login);
        let probe = match state {
            Ok(state) if state.in_recovery && state.release_mark.is_none() => Probe::ReadOnly,
            Ok(state) if state.names_agent() && !state.is_bypassed() => Probe::Holding,
            Ok(_) => Probe::Unguarded,
            Err(error)
                if error.kind == Kind::Timeout
                    && parts.shared.now().reaches_source == Some(true) =>
            {
                Probe::Frozen
            }
            Err(error) => Probe::Unknown(error.text),
        };
        parts.link.update(|all| all.probe = Some((address.clone(), probe)));
        sleep(if refused { AFTER_REFUSAL } else { POLL }).await;
    }
}

/// The alarm about the source's slot, which this member raises while the source's agent is silent.
struct SlotAlarm<'a> {
    shared: &'a Shared,
    raised: bool,
}

impl SlotAlarm<'_> {
    fn update(&mut self, facts: &Facts, state: &State) {
        let alarm = checks::retention(facts, state)
            .map(|alarm| alarm.of("at the source, whose agent is away"));
        if std::mem::replace(&mut self.raised, alarm.is_some()) != alarm.is_some() {
            self.shared.alarm(Topic::Binlog, alarm);
        }
    }
}

impl Drop for SlotAlarm<'_> {
    fn drop(&mut self) {
        if self.raised {
            self.shared.alarm(Topic::Binlog, None);
        }
    }
}

async fn read(
    source: &ServerConfig,
    database: &str,
    kept: &mut Option<(Session, Facts)>,
) -> Result<State, Error> {
    let (session, facts) = match kept.take() {
        Some(kept) => kept,
        None => {
            let session = Session::connect_to(source, database).await?;
            let facts = Facts::read(&session).await?;
            (session, facts)
        }
    };
    let state = State::read(&session).await?;
    *kept = Some((session, facts));
    Ok(state)
}
