//! Saves the source's GTID baseline at intervals (`mysql/capture/gtid_baseline.rs`), and adds it to the cluster's set.

use std::time::Duration;

use plimsoll_mysql::binlog::GtidState;
use plimsoll_mysql::server::{self, Session};
use plimsoll_mysql_backend::gtids::record::ExecutedSet;
use plimsoll_node::Error;
use plimsoll_node::cluster::causes;
use wal::{Disk, Epoch, Gtid, Lsn};

use super::executed::Executed;
use super::own_read_only::observes;
use crate::engine::mysql::capture::gtid_baseline::{Baseline, FILE, server_gtids};
use crate::engine::mysql::capture::other_server;
use crate::engine::mysql::capture::reader::Reader;
use crate::engine::mysql::parts::MysqlParts;
use crate::engine::mysql::session::open_for_binlog_status;
use crate::source::acknowledge::{ToAckTask, reaches};
use crate::source::progress::{Progress, Reached};

/// The log covers the time since the last save, so this only has to be shorter than its retention.
const PERIOD: Duration = Duration::from_secs(60);

/// Keeps the baseline current during one epoch. No COMMIT waits for it.
pub(crate) struct Saver {
    pub parts: MysqlParts,
    pub reader: Reader,
    pub epoch: Epoch,
    pub progress: Progress,
    pub executed: Executed,
}

impl Saver {
    /// Runs until it is dropped.
    pub async fn run(self) -> Result<(), Error> {
        loop {
            if let Err(error) = self.save().await {
                tracing::info!(error = causes(&error), "the GTID baseline was not saved");
            }
            tokio::time::sleep(PERIOD).await;
        }
    }

    async fn save(&self) -> Result<(), Error> {
        let mut reached = self.progress.watch();
        // Without a quorum, MariaDB's SHOW MASTER STATUS would hang behind waiting COMMITs.
        reached.changed().await.map_err(|_| Error::task_failed())?;
        let now = reached.borrow().clone();
        let captured = now.as_ref().map(|(at, _)| at.clone());
        self.committed(now).await?;
        let mut session = open_for_binlog_status(&self.reader.server.connection).await?;
        server::external::expect_server(&mut session, &self.reader.uuid).await?;
        let before = self.executed.lock().set();
        // In this order, all of the GTIDs lie before the position.
        let gtids = server_gtids(&mut session).await?;
        let replicated = self.replicated(&mut session, before.as_ref()).await?;
        let end = server::binlog_end(&mut session).await?;
        session.close().await;
        if Some(&end) < captured.as_ref() {
            // The binlog was reset: these GTIDs are not the log's.
            return Ok(());
        }
        let read = |reached: &Reached| reached.as_ref().is_some_and(|(at, _)| *at >= end);
        let found = reached.wait_for(read).await.map_err(|_| Error::task_failed())?.clone();
        drop(reached);
        if let Some(mut gtids) = gtids.clone() {
            gtids.merge(&replicated);
            self.executed.lock().learn(&gtids, before.as_ref());
        }
        let gtids = gtids.map(|gtids| gtids.to_string());
        let lsn = self.committed(found).await?;
        let baseline =
            Baseline { server_uuid: self.reader.uuid.clone(), epoch: self.epoch, lsn, gtids };
        let text = serde_json::to_vec(&baseline).expect("plain data");
        let path = self.parts.config.data_dir.join(FILE);
        let written = tokio::task::spawn_blocking(move || Disk::system().replace(&path, &text));
        Ok(written
            .await
            .map_err(|_| Error::task_failed())?
            .map_err(plimsoll_replication::log::Error::Log)?)
    }

    /// In observe mode, the server may have been another's replica, and know a domain only from that.
    async fn replicated(
        &self,
        session: &mut Session,
        known: Option<&ExecutedSet>,
    ) -> Result<GtidState, Error> {
        if !observes(&self.parts) {
            return Ok(GtidState::default());
        }
        let counts = |gtid: &Gtid| match known {
            Some(known) => known.gtids.contains(gtid),
            None => self.reader.server.connection.external,
        };
        Ok(other_server::replicated(session).await?.mariadb().filter(counts).collect())
    }

    async fn committed(&self, reached: Reached) -> Result<Lsn, Error> {
        let lsn = reached.map_or(Lsn::FIRST, |(_, last)| last);
        reaches(&self.progress.ack_task, ToAckTask::WhenCommitted, lsn).await?;
        Ok(lsn)
    }
}
