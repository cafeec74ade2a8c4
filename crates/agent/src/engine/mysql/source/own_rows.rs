//! Keeps the source's rows in the `plimsoll` schema right when a restored dump replaces them (I8).
//!
//! A dump may come from a replica, an earlier epoch or another cluster. With its checkpoint, this server would
//! later apply the log again from the dump's position.

use std::time::Duration;

use plimsoll_mysql::server::{self, Flavor, Session, quote, text};
use plimsoll_mysql_backend::apply::{self, Role};
use plimsoll_mysql_backend::power_loss::{self, Mark};
use plimsoll_node::Error;
use plimsoll_node::cluster::causes;
use plimsoll_node::config::ServerConfig;
use plimsoll_replication::report::Durability;
use wal::BinlogPosition;

use crate::engine::mysql::parts::MysqlParts;
use crate::engine::mysql::rejoin::source_marker::SourceMarker;

const EVERY: Duration = Duration::from_secs(1);
/// Checks that a missing row or table is left to a restore, whose own CREATE or INSERT would otherwise fail.
const CHECKS_BEFORE_REPAIR: u32 = 10;
/// Unknown database or table.
const MISSING: [u16; 2] = [1049, 1146];

/// Checks the rows whenever the source has logged something, until the epoch ends. `start` is where it began.
pub(crate) async fn watch(parts: &MysqlParts, server: &ServerConfig, start: &BinlogPosition) {
    let (mut missing, mut checked) = (0, None);
    loop {
        tokio::time::sleep(EVERY).await;
        let position = parts.shared.ack_state().received.map(|(_, lsn)| lsn);
        // Twice for each position: a transaction becomes visible some time after it is logged.
        let again = match &checked {
            Some((at, true)) if *at == position => continue,
            Some((at, _)) => *at == position,
            None => false,
        };
        let check = async {
            let mut session = parts.monitor.slow.lock(server).await?;
            repair(parts, &mut session, start, missing >= CHECKS_BEFORE_REPAIR).await
        };
        match check.await {
            Ok(true) => (missing, checked) = (0, Some((position, again))),
            Ok(false) => (missing, checked) = (missing + 1, None),
            Err(error) => {
                tracing::debug!(error = causes(&error), "the source's checkpoint was not checked");
                (missing, checked) = (0, None);
            }
        }
    }
}

/// Corrects wrong rows, and with `create` writes missing ones. Returns whether all are there now.
pub(crate) async fn repair(
    parts: &MysqlParts,
    session: &mut Session,
    start: &BinlogPosition,
    create: bool,
) -> Result<bool, Error> {
    let marker = SourceMarker::load(&parts.config.data_dir)
        .map_err(plimsoll_replication::log::Error::Log)?;
    // Until the server is writable, the rows are still those of its previous role.
    let marker = marker.filter(|_| parts.shared.now().serving);
    let Some(SourceMarker { epoch, server_uuid }) = marker else { return Ok(true) };
    if create {
        server::create_schema(session).await?;
    }
    let (cluster, me) = (parts.log.cluster(), &parts.config.name);
    let sql = "SELECT (SELECT member FROM plimsoll.checkpoint WHERE id=1), \
               (SELECT CONCAT(uuid,IF(server_id=@@GLOBAL.server_id,'','?')) FROM plimsoll.identity WHERE id=1), \
               EXISTS(SELECT 1 FROM plimsoll.xa_parked) OR EXISTS(SELECT 1 FROM plimsoll.undone), \
               EXISTS(SELECT 1 FROM plimsoll.relaxed)";
    let row = match session.row(sql).await {
        Err(error) if error.number().is_some_and(|number| MISSING.contains(&number)) => {
            return Ok(false);
        }
        row => row?,
    };
    let (member, uuid) = (text(&row, 0), text(&row, 1));
    let right = apply::read_checkpoint(session).await?.is_some_and(|found| {
        matches!(found.role, Role::Source { epoch: found, .. } if found == Some(epoch))
            && found.cluster == cluster.to_string()
            && member == me.to_string()
    });
    if !right && (create || !member.is_empty()) {
        apply::mark_source(session, cluster, me, epoch, start).await?;
        tracing::info!("the source's row in plimsoll.checkpoint was changed, and is written again");
    }
    let has_identity = session.flavor() == Flavor::Mariadb;
    if has_identity && uuid != server_uuid && (create || !uuid.is_empty()) {
        let uuid = quote(&server_uuid);
        let sql = format!("REPLACE INTO plimsoll.identity VALUES (1,{uuid},@@GLOBAL.server_id)");
        session.without_binlog().await?;
        session.execute(sql).await?;
    }
    if text(&row, 2) == "1" {
        session.without_binlog().await?;
        session.execute("DELETE FROM plimsoll.xa_parked;DELETE FROM plimsoll.undone").await?;
    }
    // With quorum durability, `durability` watches this row.
    if text(&row, 3) == "1"
        && parts.link.controls().durability == Durability::Local
        && parts.power.check(session).await? == Mark::Earlier
    {
        power_loss::clear_mark(session).await?;
    }
    Ok(create || !(member.is_empty() || has_identity && uuid.is_empty()))
}
