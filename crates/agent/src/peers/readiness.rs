//! At the target of a switchover: tells the source whether this server could take writes now.

use std::time::Duration;

use plimsoll_mysql::server;
use plimsoll_node::cluster::causes;
use tokio::time::timeout;
use wal::Lsn;

use super::PeerParts;
use crate::eligibility::handle::Event;
use crate::inquiry::Readiness;
use crate::mysql::locks;

/// A target that needs longer to apply its backlog would stop writes for too long.
const APPLY_WITHIN: Duration = Duration::from_secs(2);
/// At the target: waits briefly until `through` is applied, and checks for findings and locks.
pub(crate) async fn of(parts: &PeerParts, through: Option<Lsn>) -> Readiness {
    if parts.config.postgres_server().is_some() {
        return of_standby(parts, through).await;
    }
    check(parts, through).await.unwrap_or_else(|error| Readiness::Refused(causes(&error)))
}

async fn check(parts: &PeerParts, through: Option<Lsn>) -> Result<Readiness, server::Error> {
    let Some(server) = parts.config.server.as_ref().map(|server| &server.connection) else {
        return Ok(Readiness::Refused("it has no server".to_owned()));
    };
    parts.eligibility.notify(Event::Check).await;
    if let Some(reason) = parts.shared.now().eligibility.reasons.into_iter().next() {
        return Ok(Readiness::Refused(reason.text));
    }
    let mut session = locks::yielding_session(server).await?;
    let reached = applies_soon(parts, through).await;
    let mut lock = locks::backup_lock(&mut session).await?;
    if lock.is_none() {
        lock = match reached {
            true => locks::table_lock(&mut session).await?,
            false => locks::applier_wait(&mut session).await?,
        };
    }
    let readiness = match lock {
        Some(lock) => Readiness::Refused(lock.describe(&mut session, &server.user).await?),
        None if reached => Readiness::Ready,
        None => lagging(parts, through),
    };
    session.close().await;
    Ok(readiness)
}

async fn of_standby(parts: &PeerParts, through: Option<Lsn>) -> Readiness {
    let reached = applies_soon(parts, through).await;
    let state = parts.shared.now();
    match state.unfit {
        Some(unfit) => Readiness::Refused(unfit.text),
        None if !state.serving => {
            Readiness::Refused(format!("its server is not replicating: {}", state.phase))
        }
        None if reached => Readiness::Ready,
        None => lagging(parts, through),
    }
}

async fn applies_soon(parts: &PeerParts, through: Option<Lsn>) -> bool {
    let mut applied = parts.applied.watch();
    let reached = applied.wait_for(|applied| applied.map(|(lsn, _)| lsn) >= through);
    timeout(APPLY_WITHIN, reached).await.is_ok()
}

fn lagging(parts: &PeerParts, through: Option<Lsn>) -> Readiness {
    let applied = parts.applied.now().map_or(0, |(lsn, _)| lsn.get());
    Readiness::Lagging(through.map_or(0, Lsn::get).saturating_sub(applied))
}
