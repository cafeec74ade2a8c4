//! Opens this member's log, or creates it.

use anyhow::Context;
use plimsoll_node::config::AgentConfig;
use plimsoll_replication::archive::Archive;
use plimsoll_replication::log::PromiseFile;
use plimsoll_replication::report::View;
use tokio::sync::watch;
use tokio_util::sync::CancellationToken;
use wal::{Disk, Incarnation, Log, LogOptions};

use super::archive_restore;
use super::archived::Archived;

/// Whether there is a log folder with something in it.
pub(crate) fn is_made(disk: &Disk, config: &AgentConfig) -> bool {
    disk.list(&config.log_dir()).is_ok_and(|entries| !entries.is_empty())
}

/// Opens the log, or creates it once the coordinator has named the cluster (I16). A log that no shipper has connected
/// to is first filled from the archive, if there is one.
pub(crate) async fn open(
    config: &AgentConfig,
    view: watch::Receiver<Option<View>>,
    stop: &CancellationToken,
) -> anyhow::Result<(Log, Option<Archived>)> {
    let log = open_or_make(&Disk::system(), config, view).await?;
    let Some(archive) = &config.archive else { return Ok((log, None)) };
    let archive = Archive::new(archive, log.cluster());
    // Such a log holds only records from the archive, and those are all committed.
    let log = match PromiseFile::new(log.disk(), &config.log_dir()).load()? {
        None => archive_restore::fill(log, &archive, config.keep, stop).await?,
        Some(_) => log,
    };
    Ok((log, Some(Archived::new(archive))))
}

pub(crate) async fn open_or_make(
    disk: &Disk,
    config: &AgentConfig,
    mut view: watch::Receiver<Option<View>>,
) -> anyhow::Result<Log> {
    let folder = config.log_dir();
    let options = LogOptions { segment_bytes: config.segment_bytes };
    let log = if is_made(disk, config) {
        Log::open_on(disk, &folder, options)
            .with_context(|| format!("opening the log in {}", folder.display()))?
    } else {
        let cluster = loop {
            let known = view.borrow_and_update().as_ref().map(|view| view.cluster);
            if let Some(cluster) = known {
                break cluster;
            }
            view.changed().await.map_err(|_| plimsoll_replication::report::Error::Stopped)?;
        };
        disk.create_folders(&config.data_dir)
            .with_context(|| format!("creating agent.data_dir = {}", config.data_dir.display()))?;
        let incarnation = Incarnation::from_bytes(rand::random());
        tracing::info!(%cluster, %incarnation, "creating a new log");
        Log::create_on(disk, &folder, cluster, incarnation, options)
            .with_context(|| format!("creating the log in {}", folder.display()))?
    };
    Ok(log)
}
