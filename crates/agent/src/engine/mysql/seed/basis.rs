//! What the agent knew of its server when it requested a repair. It is not stored: a restarted agent looks again.

use std::collections::BTreeSet;
use std::sync::Arc;

use plimsoll_mysql::server::{self, Session};
use plimsoll_mysql_backend::seed::Target;
use plimsoll_mysql_backend::snapshot::{Catalog, Error, Later};
use tokio::sync::watch;
use wal::{BinlogPosition, LogReader, Lsn};

use crate::engine::mysql::capture::reader::Rest;

pub(crate) type Slot = watch::Sender<Option<Basis>>;

#[derive(Clone)]
pub(crate) struct Basis {
    /// The binlog is saved up to here.
    pub binlog_end: BinlogPosition,
    /// The server has at least the log's records up to this one.
    pub applied: Option<Lsn>,
    /// At a former source: what it has beyond the log.
    pub tail: Option<Arc<Rest>>,
}

impl Basis {
    /// Whether nobody has written to the server or released it since.
    pub async fn holds(&self, session: &mut Session) -> Result<bool, server::Error> {
        Ok(server::binlog_end(session).await? == self.binlog_end
            && server::release_mark(session).await?.is_none())
    }

    /// Checks that the snapshot can replace all that the server has. Returns the tables that are the same in both.
    /// `log` must have the snapshot's record.
    pub async fn check(
        self,
        target: &mut Target,
        catalog: &Catalog,
        log: LogReader,
    ) -> Result<BTreeSet<String>, Error> {
        let is_only_difference = self.tail.as_ref().is_some_and(|tail| tail.obstacle.is_none());
        let reading = tokio::task::spawn_blocking(move || {
            let after = self.applied.filter(|applied| log.first_lsn() <= Some(applied.next()))?;
            let later = Later::read(&log, after, is_only_difference).ok()?;
            match self.tail {
                Some(tail) => later.with_tail(&tail.format, &tail.transactions),
                None => Some(later),
            }
        });
        let history = reading.await.ok().flatten();
        target.check_replaceable(catalog, history.as_ref().unwrap_or(&Later::default())).await?;
        Ok(history
            .filter(|_| is_only_difference)
            .map(|known| known.unchanged(&catalog.tables))
            .unwrap_or_default())
    }
}
