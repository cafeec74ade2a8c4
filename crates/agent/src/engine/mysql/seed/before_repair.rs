//! What the agent knew of its server when it requested a repair. It is not stored: a restarted agent checks again.

use std::collections::BTreeSet;
use std::sync::Arc;

use plimsoll_mysql::server::{self, Session};
use plimsoll_mysql_backend::seed::Target;
use plimsoll_mysql_backend::snapshot::{Catalog, Error, Later};
use tokio::sync::watch;
use wal::{BinlogPosition, LogReader, Lsn};

use crate::engine::mysql::capture::reader::Rest;

pub(crate) type Slot = watch::Sender<Option<BeforeRepair>>;

#[derive(Clone)]
pub(crate) struct BeforeRepair {
    /// The binlog is saved up to here.
    pub binlog_end: BinlogPosition,
    /// The server has at least the log's records up to this one.
    pub applied: Option<Lsn>,
    /// At a former source: what it has beyond the log.
    pub tail: Option<Arc<Rest>>,
    /// Nothing but the log's later records and the tail has made its rows differ.
    pub has_sound_rows: bool,
}

/// What a repair leaves as it is.
#[derive(Default)]
pub(super) struct Untouched {
    /// The quoted names of the tables that are the same at the donor.
    pub tables: BTreeSet<String>,
    /// If the donor lacks an account with one of these names, it is this server's own, such as a backup tool's.
    pub users: BTreeSet<String>,
}

impl BeforeRepair {
    /// Whether nobody has written to the server or released it since.
    pub async fn holds(&self, session: &mut Session) -> Result<bool, server::Error> {
        Ok(server::binlog_end(session).await? == self.binlog_end
            && server::release_mark(session).await?.is_none())
    }

    /// Checks that the snapshot can replace all that the server has. `log` must have the snapshot's record.
    pub(super) async fn check(
        self,
        target: &mut Target,
        catalog: &Catalog,
        log: LogReader,
    ) -> Result<Untouched, Error> {
        let has_sound_rows = self.has_sound_rows;
        let reading = tokio::task::spawn_blocking(move || {
            let after = self.applied.filter(|applied| log.first_lsn() <= Some(applied.next()))?;
            let later = Later::read(&log, after, has_sound_rows).ok()?;
            match self.tail {
                Some(tail) => later.with_tail(&tail.format, &tail.transactions),
                None => Some(later),
            }
        });
        let history = reading.await.ok().flatten();
        target.check_replaceable(catalog, history.as_ref().unwrap_or(&Later::default())).await?;
        let Some(history) = history else { return Ok(Untouched::default()) };
        let tables =
            if has_sound_rows { history.unchanged(&catalog.tables) } else { BTreeSet::new() };
        Ok(Untouched { tables, users: target.users_apart_from(&history).await? })
    }
}
