//! Restarts this member's server for `plimsoll restart`.

use std::collections::BTreeMap;
use std::time::Duration;

use plimsoll_postgres::directory::control::LIMITS;
use plimsoll_postgres::{Error, Kind};
use plimsoll_replication::report::MemberRole;
use schemars::JsonSchema;
use serde::{Deserialize, Serialize};

use super::server::Server;
use super::stored::Step;
use crate::replica::ReplicaParts;

/// The command pauses failover just before its request.
const PAUSE_ARRIVES: Duration = Duration::from_secs(2);

/// What a restart of a PostgreSQL server would change.
#[derive(Debug, Clone, Default, Serialize, Deserialize, JsonSchema)]
pub struct RestartOutlook {
    /// When the server was started.
    pub started: String,
    /// The settings that wait for a restart.
    pub pending: Vec<String>,
    /// The settings of which a standby needs at least the primary's value.
    pub limits: BTreeMap<String, Limit>,
}

/// The values of a setting such as `max_connections`.
#[derive(Debug, Clone, Copy, Serialize, Deserialize, JsonSchema)]
pub struct Limit {
    /// In effect.
    pub running: i64,
    /// In the configuration files.
    pub configured: i64,
    /// The primary's, as far as this server has replayed its WAL.
    pub needed: i64,
}

/// Fails if the server would not start with its configuration files.
pub(crate) async fn outlook(server: &Server) -> Result<RestartOutlook, Error> {
    let ((session, facts), directory) = (server.connect().await?, &server.directory);
    let unfit =
        |why: String| Error::new(Kind::Unfit, format!("the server would not start again: {why}"));
    if let Some(error) = session.hba_errors().await?.first() {
        return Err(unfit(format!("pg_hba.conf, {error}")));
    }
    let mut limits = BTreeMap::new();
    for ((name, _), needed) in LIMITS.into_iter().zip(directory.control().await?.limits) {
        let running = facts.number(name);
        let configured = directory.read_setting(name).await.map_err(|error| unfit(error.text))?;
        limits.insert(
            name.to_owned(),
            Limit { running, configured: configured.parse().unwrap_or(running), needed },
        );
    }
    let started = session.value("SELECT pg_postmaster_start_time()").await?;
    Ok(RestartOutlook { started, pending: session.pending_restart().await?, limits })
}

/// Returns when a primary is starting, or when a standby's role has the request.
pub(crate) async fn restart(parts: ReplicaParts, server: Server) -> Result<(), Error> {
    let (session, _) = server.connect().await?;
    // While clients still work, so that the shutdown has little left to flush.
    session.checkpoint().await?;
    let is_standby = session.in_recovery().await?;
    drop(session);
    if !is_standby && !parts.link.controls().paused {
        tokio::time::sleep(PAUSE_ARRIVES).await;
    }
    let (state, controls) = (parts.shared.now(), parts.link.controls());
    let is_busy =
        server.step().is_some() || state.seeding.is_some() || server.stored.borrow().detached;
    let refuse = |why: String| Err(Error::new(Kind::Unfit, why));
    match state.role {
        MemberRole::Replica if is_standby && !is_busy => server.set_step(Some(Step::Stopped)),
        MemberRole::Source if !controls.paused && !controls.observe => refuse(
            "restarting the source would cause a failover: run `plimsoll pause` first".to_owned(),
        ),
        MemberRole::Source if state.serving && !is_busy => {
            tracing::info!("restarting the primary");
            server.directory.stop().await?;
            server.directory.start().await
        }
        _ => refuse(format!("the server cannot be restarted now: {}", state.phase)),
    }
}
