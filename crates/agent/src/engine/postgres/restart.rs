//! Restarts this member's server for `plimsoll restart`.

use std::collections::BTreeMap;
use std::time::Duration;

use plimsoll_postgres::checks::{self, Problem};
use plimsoll_postgres::directory::control::LIMITS;
use plimsoll_postgres::facts::Facts;
use plimsoll_postgres::session::Session;
use plimsoll_postgres::slots::Slots;
use plimsoll_postgres::{Error, Kind};
use plimsoll_replication::report::MemberRole;
use schemars::JsonSchema;
use serde::{Deserialize, Serialize};

use super::server::Server;
use super::shutdown;
use super::stored::Step;
use crate::replica::ReplicaParts;

/// How long to wait for the failover pause, which the command sets just before its request.
const PAUSE_ARRIVES: Duration = Duration::from_secs(2);

/// What a restart of a PostgreSQL server would change.
#[derive(Debug, Clone, Default, Serialize, Deserialize, JsonSchema)]
pub struct RestartOutlook {
    /// When the server was started.
    pub started: String,
    /// Its agent has it in service.
    pub serving: bool,
    /// It has `recovery_min_apply_delay`, and streams again only when it has replayed its own WAL.
    pub delayed: bool,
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

/// Fails if the server would not start with its configuration files, or its agent could not use it then.
pub(crate) async fn outlook(
    parts: &ReplicaParts,
    server: &Server,
) -> Result<RestartOutlook, Error> {
    let ((session, facts), directory) = (server.connect().await?, &server.directory);
    let (pending, mut limits) = (session.pending_restart().await?, BTreeMap::new());
    let checked = async {
        for ((name, _), needed) in LIMITS.into_iter().zip(directory.control().await?.limits) {
            let running = facts.number(name);
            let configured = directory.read_setting(name).await?.parse().unwrap_or(running);
            limits.insert(name.to_owned(), Limit { running, configured, needed });
        }
        directory.check_own_files().await?;
        check_logins(server, &session).await?;
        check_pending(server, &session, facts.clone(), &pending).await
    };
    Box::pin(checked).await.map_err(|error| {
        Error::new(Kind::Unfit, format!("the server would not come back: {error}"))
    })?;
    let started = session.value("SELECT pg_postmaster_start_time()").await?;
    let state = parts.shared.now();
    let delayed = state.delayed && state.role == MemberRole::Replica;
    Ok(RestartOutlook { started, serving: state.serving, delayed, pending, limits })
}

fn refuse<T>(why: impl Into<String>) -> Result<T, Error> {
    Err(Error::new(Kind::Unfit, why.into()))
}

async fn check_logins(server: &Server, session: &Session) -> Result<(), Error> {
    if let Some(error) = session.hba_errors().await?.first() {
        return refuse(format!("pg_hba.conf, {error}"));
    }
    let user = &server.config().connection.user;
    if !session.may_have_replication_rule(user).await? {
        return refuse(format!("pg_hba.conf has no `host replication` rule for the role {user}"));
    }
    Ok(())
}

async fn check_pending(
    server: &Server,
    session: &Session,
    mut facts: Facts,
    pending: &[String],
) -> Result<(), Error> {
    let slots = Slots::read(session).await?;
    let logical = slots.all.iter().find(|slot| slot.plugin.is_some() && !slot.temporary);
    // `postgres -C` does not know an extension's settings.
    for name in pending.iter().filter(|name| !name.contains('.')) {
        let value = server.directory.read_setting(name).await?;
        match (name.as_str(), logical) {
            ("port", _) => {
                return refuse(
                    "its port would change: restart it by hand, and set agent.postgres_server.port",
                );
            }
            ("listen_addresses", _) if value.is_empty() => {
                return refuse("listen_addresses is empty");
            }
            ("wal_level", Some(slot)) if value != "logical" => {
                return refuse(format!(
                    "wal_level would be {value}, and the logical slot {} exists: drop that at the primary",
                    slot.name
                ));
            }
            _ => facts.settings.entry(name.clone()).or_default().value = value,
        }
    }
    let is_new =
        |problem: &Problem| problem.refuses && pending.iter().any(|name| name == problem.topic);
    checks::problems(&facts).into_iter().find(is_new).map_or(Ok(()), |problem| refuse(problem.text))
}

/// Returns when a primary is starting, or when a standby's role has the request.
pub(crate) async fn restart(parts: ReplicaParts, server: Server) -> Result<(), Error> {
    let (session, _) = server.connect().await?;
    // While clients still work, so that the shutdown has little left to flush.
    session.checkpoint().await?;
    let is_standby = session.in_recovery().await?;
    if !is_standby && !parts.link.controls().paused {
        tokio::time::sleep(PAUSE_ARRIVES).await;
    }
    let (state, controls) = (parts.shared.now(), parts.link.controls());
    let is_busy =
        server.step().is_some() || state.seeding.is_some() || server.stored.borrow().detached;
    match state.role {
        MemberRole::Replica if is_standby && !is_busy => {
            shutdown::limit_wait_for_consumers(&server, &session).await?;
            server.set_step(Some(Step::Stopped))
        }
        MemberRole::Source if !controls.paused && !controls.observe => {
            refuse("restarting the source would cause a failover: run `plimsoll pause` first")
        }
        MemberRole::Source if state.serving && !is_busy => {
            tracing::info!("restarting the primary");
            shutdown::limit_wait_for_consumers(&server, &session).await?;
            shutdown::stop_for_restart(&server).await?;
            let started = server.directory.start().await;
            if !server.directory.is_running() {
                // The role goes on trying. It starts a standby, because a failover may follow.
                server.set_step(Some(Step::Starting))?;
            }
            started
        }
        _ => refuse(format!("the server cannot be restarted now: {}", state.phase)),
    }
}
