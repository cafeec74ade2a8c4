//! At the target of a switchover: tells the source whether this server could take writes now.

use plimsoll_mysql::server;
use plimsoll_node::cluster::causes;
use wal::Lsn;

use crate::engine::mysql::eligibility::handle::Event;
use crate::engine::mysql::locks;
use crate::engine::mysql::parts::MysqlParts;
use crate::inquiry::Readiness;
use crate::replica::readiness::{applies_soon, lagging};

/// At the target: waits briefly until `through` is applied, and checks for findings and locks.
pub(crate) async fn of(parts: &MysqlParts, through: Option<Lsn>) -> Readiness {
    check(parts, through).await.unwrap_or_else(|error| Readiness::Refused(causes(&error)))
}

async fn check(parts: &MysqlParts, through: Option<Lsn>) -> Result<Readiness, server::Error> {
    let Some(server) = parts.config.server().map(|server| &server.connection) else {
        return Ok(Readiness::Refused("it has no server".to_owned()));
    };
    parts.eligibility.notify(Event::Check).await;
    if let Some(reason) = parts.shared.now().eligibility.reasons.into_iter().next() {
        return Ok(Readiness::Refused(reason.text));
    }
    let mut session = locks::yielding_session(server).await?;
    let reached = applies_soon(&parts.applied, through).await;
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
        None => lagging(&parts.applied, through),
    };
    session.close().await;
    Ok(readiness)
}
