//! Copies the files of the source's logical slots into a stopped standby. That works at any position.

use std::time::Duration;

use plimsoll_postgres::directory::slots::SlotFiles;
use plimsoll_postgres::slots::Slots;
use plimsoll_postgres::{Error, Kind};
use tokio::time::timeout;

use super::missing::why_no_copies;
use super::plan::RESERVED;
use crate::engine::postgres::replica::copied::{becomes_committed, logged};
use crate::engine::postgres::server::Server;
use crate::engine::postgres::stored::SlotOrigin;
use crate::replica::ReplicaParts;

/// How long to wait for the quorum. The standby's start waits meanwhile.
const WITHIN: Duration = Duration::from_secs(3);

/// A failure only leaves slots missing, which the running standby reports.
pub(crate) async fn before_start(parts: &ReplicaParts, server: &Server) {
    let directory = &server.directory;
    let is_wanted = why_no_copies(parts, server, directory.major().unwrap_or(0), true).is_none();
    // With a lower wal_level, a logical slot keeps the server from starting.
    if is_wanted
        && server.tail().is_none()
        && !directory.is_running()
        && directory.configured("wal_level").await.as_deref() == Some("logical")
        && let Err(error) = Box::pin(import(parts, server)).await
    {
        tracing::info!(%error, "cannot copy the source's logical slots before the start");
    }
}

async fn import(parts: &ReplicaParts, server: &Server) -> Result<(), Error> {
    let late = |_| Error::new(Kind::Timeout, "the quorum does not have the source's WAL");
    let (directory, log) =
        (&server.directory, timeout(WITHIN, logged(parts)).await.map_err(late)??);
    let (own, capacity) =
        (directory.slot_names(), directory.configured("max_replication_slots").await);
    let capacity: usize = capacity.and_then(|value| value.parse().ok()).unwrap_or(0);
    let source = server.connect_to_source(&parts.link.controls()).await?;
    let (listed, mut slots) = (Slots::read(&source).await?, Vec::new());
    let missing: Vec<_> =
        listed.surviving().filter(|slot| !slot.synced && !own.contains(&slot.name)).collect();
    for slot in missing.into_iter().take(capacity.saturating_sub(own.len() + RESERVED)) {
        slots.extend(SlotFiles::read(&source, slot).await?);
    }
    if slots.is_empty() || listed.timeline != Some(log.number) {
        return Ok(());
    }
    let end = (log.number, source.wal_end(false).await?.offset);
    if !timeout(WITHIN, becomes_committed(parts, server, end)).await.map_err(late)?? {
        return Ok(());
    }
    for slot in slots {
        if let Err(error) = directory.fetch_wal(&source, &log, &slot).await {
            tracing::info!(slot = slot.name, %error, "cannot copy the logical slot");
            continue;
        }
        server.set_slot_origin(&slot.name, SlotOrigin::Copy { timeline: log.number })?;
        directory.install_slot(&slot)?;
        tracing::info!(slot = slot.name, "copied the files of the source's logical slot");
    }
    Ok(())
}
