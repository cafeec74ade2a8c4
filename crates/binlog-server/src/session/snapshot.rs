//! Finds the record that matches the data which a session reads. It is never ahead of that data: a reader that starts
//! there would lose the transactions in between (I26).

use std::time::Duration;

use plimsoll_mysql::protocol::server::ok::Status;
use plimsoll_mysql::server::{self, Flavor, quote, text};
use plimsoll_mysql_backend::apply::{Role as CheckpointRole, read_checkpoint};
use plimsoll_mysql_backend::snapshot_position::begin_at_mariadb;
use plimsoll_mysql_backend::verify;
use tokio::time::{Instant, sleep, timeout};
use wal::{BinlogPosition, Lsn};

use super::Session;
use super::backend::Table;
use crate::binlog::files::{self, Landmark};
use crate::error::Error;
use crate::member::Role;

/// For each of the agent's own statements.
const STATEMENT: Duration = Duration::from_secs(10);
/// How long a position waits for this member to catch up. A CDC tool gives up if the position is behind its own.
const CATCH_UP: Duration = Duration::from_secs(5);
/// How long a lock or a snapshot is tried again while the applier is in the middle of DDL.
const RETRY_FOR: Duration = Duration::from_secs(60);
const POLL: Duration = Duration::from_millis(5);

/// The record at which a session's view of the data is fixed, or why that is not known.
type Pinned = Option<Result<Lsn, String>>;

/// What holds a session's view of the data.
#[derive(Debug, Default)]
pub struct Pin {
    snapshot: Pinned,
    global_lock: Pinned,
    /// It may be blocking the applier.
    locks_tables: bool,
}

impl Pin {
    pub(crate) fn end_snapshot(&mut self) {
        self.snapshot = None;
    }

    /// After each command.
    pub fn after(&mut self, status: Status) {
        if !status.in_transaction() {
            self.end_snapshot();
        }
    }
}

impl Session<'_> {
    /// Under a global lock or in a snapshot, exactly the last record in the data. Otherwise one that later reads will show.
    pub(super) async fn data_lsn(&self) -> Result<Lsn, Error> {
        if let Some(pinned) = self.pin.snapshot.as_ref().or(self.pin.global_lock.as_ref()) {
            return pinned.clone().map_err(Error::Unavailable);
        }
        if !self.pin.locks_tables {
            self.catch_up(|| self.server.member.applied()).await;
        }
        let mut own = self.own_session().await?;
        let lsn = match self.role()? {
            Role::Source => self.source_now(&mut own).await?,
            Role::Replica => self.checkpoint(&mut own).await?,
        };
        own.close().await;
        Ok(lsn)
    }

    /// Waits a while for `reached` to cover what the source has committed.
    pub(super) async fn catch_up(&self, reached: impl Fn() -> Option<Lsn>) {
        let Some(source) = self.server.member.source_log().await else { return };
        let deadline = Instant::now() + CATCH_UP;
        while reached() < Some(source.committed) && Instant::now() < deadline {
            sleep(POLL).await;
        }
    }

    pub(super) async fn lock_tables(&mut self, query: &[u8]) -> Result<Table, Error> {
        let done = self.backend.table(query).await?;
        (self.pin.snapshot, self.pin.locks_tables) = (None, true);
        Ok(done)
    }

    pub(super) async fn unlock(&mut self, query: &[u8]) -> Result<Table, Error> {
        let done = self.backend.table(query).await?;
        (self.pin.global_lock, self.pin.locks_tables) = (None, false);
        Ok(done)
    }

    pub(super) async fn lock_globally(&mut self, query: &[u8]) -> Result<Table, Error> {
        let deadline = Instant::now() + RETRY_FOR;
        loop {
            let done = self.backend.table(query).await?;
            let found = self.under_lock().await.transpose();
            if let Some(found) =
                found.or_else(|| (Instant::now() >= deadline).then(|| Err(mid_change())))
            {
                let global_lock = Some(found.map_err(|error| error.to_string()));
                self.pin = Pin { global_lock, ..Pin::default() };
                return Ok(done);
            }
            self.backend.rows("UNLOCK TABLES").await?;
            sleep(POLL).await;
        }
    }

    /// `None` if the lock has stopped the applier between a change and its checkpoint.
    async fn under_lock(&self) -> Result<Option<Lsn>, Error> {
        let mut own = self.own_session().await?;
        let lsn = match self.role()? {
            Role::Source => Some(self.source_now(&mut own).await?),
            Role::Replica => self.exact_checkpoint(&mut own).await?,
        };
        own.close().await;
        Ok(lsn)
    }

    pub(super) async fn start_snapshot(&mut self, query: &[u8]) -> Result<Table, Error> {
        // Also at the source, so that the snapshot may outlast a switchover.
        self.set_read_only(true).await?;
        let found = match self.pin.global_lock.clone() {
            Some(locked) => locked,
            None => match self.snapshot_at_known_record(query).await {
                Ok((done, lsn)) => {
                    (self.pin.snapshot, self.pin.locks_tables) = (Some(Ok(lsn)), false);
                    return Ok(done);
                }
                // The client may not need a position.
                Err(Error::Unavailable(why)) => Err(why),
                Err(error) => return Err(error),
            },
        };
        let done = self.backend.table(query).await?;
        (self.pin.snapshot, self.pin.locks_tables) = (Some(found), false);
        Ok(done)
    }

    async fn snapshot_at_known_record(&mut self, query: &[u8]) -> Result<(Table, Lsn), Error> {
        let mut own = self.own_session().await?;
        let found = match (self.role()?, self.flavor()) {
            (Role::Replica, _) => self.snapshot_at_replica(query, &mut own).await?,
            (Role::Source, Flavor::Mariadb) => {
                let done = self.backend.table(query).await?;
                let rows = self.backend.rows("SHOW STATUS WHERE Variable_name IN ('Binlog_snapshot_file', 'Binlog_snapshot_position')").await?;
                let value =
                    |index: usize| rows.get(index).map(|row| text(row, 1)).unwrap_or_default();
                let offset =
                    value(1).parse().map_err(|_| verify::unexpected("Binlog_snapshot_position"))?;
                (done, self.source_at(BinlogPosition::new(value(0), offset)).await?.lsn)
            }
            // MySQL does not tell a snapshot's position, so this one may be earlier.
            (Role::Source, Flavor::Mysql) => {
                let lsn = self.source_now(&mut own).await?;
                (self.backend.table(query).await?, lsn)
            }
        };
        own.close().await;
        Ok(found)
    }

    /// The applier commits its rows together with the checkpoint (I8). A lock on that row holds both still while the
    /// snapshot is opened.
    async fn snapshot_at_replica(
        &mut self,
        query: &[u8],
        own: &mut server::Session,
    ) -> Result<(Table, Lsn), Error> {
        let deadline = Instant::now() + RETRY_FOR;
        while Instant::now() < deadline {
            own.execute("START TRANSACTION; SELECT id FROM plimsoll.checkpoint WHERE id = 1 LOCK IN SHARE MODE").await?;
            let done = self.backend.table(query).await?;
            let found = self.exact_checkpoint(own).await?;
            own.execute("ROLLBACK").await?;
            if let Some(lsn) = found {
                return Ok((done, lsn));
            }
            sleep(POLL).await;
        }
        Err(mid_change())
    }

    fn role(&self) -> Result<Role, Error> {
        self.server.member.role().map_err(Error::Unavailable)
    }

    /// The reader's account may lack access to `plimsoll.checkpoint`.
    pub(super) async fn own_session(&self) -> Result<server::Session, Error> {
        Ok(server::Session::open(&self.server.agent, STATEMENT).await?)
    }

    /// For a server whose checkpoint cannot move. `None` while an intent row shows that the data may be ahead of it.
    async fn exact_checkpoint(&self, own: &mut server::Session) -> Result<Option<Lsn>, Error> {
        let lsn = self.checkpoint(own).await?;
        Ok(own.value("SELECT id FROM plimsoll.intent LIMIT 1").await?.is_none().then_some(lsn))
    }

    async fn checkpoint(&self, own: &mut server::Session) -> Result<Lsn, Error> {
        // Records without changes move no checkpoint.
        let applied = self.server.member.applied();
        let checkpoint =
            read_checkpoint(own).await?.filter(|found| found.role == CheckpointRole::Replica);
        let lsn = checkpoint.and_then(|found| found.applied.map(|(lsn, _)| lsn).max(applied));
        let lsn = lsn.ok_or_else(|| {
            Error::Unavailable("this member has not applied anything yet".to_owned())
        })?;
        self.until_visible(lsn).await?;
        Ok(lsn)
    }

    async fn source_now(&self, own: &mut server::Session) -> Result<Lsn, Error> {
        if own.flavor() == Flavor::Mariadb {
            let position = begin_at_mariadb(own).await?;
            return Ok(self.source_at(position).await?.lsn);
        }
        // MySQL's position includes transactions that still wait for their ACK.
        let last = self.source_at(server::binlog_end(own).await?).await?;
        if let Some(gtid) = &last.gtid {
            let wait = format!(
                "SELECT WAIT_FOR_EXECUTED_GTID_SET({}, {})",
                quote(&gtid.to_string()),
                CATCH_UP.as_secs()
            );
            if own.value(wait).await?.as_deref() != Some("0") {
                return Err(Error::Unavailable("the source's COMMITs are blocked".to_owned()));
            }
        }
        Ok(last.lsn)
    }

    /// The last transaction that ends at or before `position` in the local server's binlog, or the epoch's start.
    async fn source_at(&self, position: BinlogPosition) -> Result<Landmark, Error> {
        let logged = self.server.member.logged().await.map_err(Error::Unavailable)?;
        self.until_visible(logged).await?;
        let read = self.server.read(move |history, _| {
            let log = history.local();
            let epoch = log.point_at(logged)?.map(|point| point.epoch);
            let found = files::landmark(log, logged, |landmark| landmark.source <= position)?;
            // Positions of an earlier epoch may be another server's.
            let is_current = |found: &Landmark| {
                log.point_at(found.lsn).is_ok_and(|at| at.is_none_or(|at| Some(at.epoch) == epoch))
            };
            found
                .filter(is_current)
                .ok_or_else(|| Error::Unavailable("the source has just changed; retry".to_owned()))
        });
        read.await
    }

    async fn until_visible(&self, lsn: Lsn) -> Result<(), Error> {
        let mut visible = self.server.log.visible();
        match timeout(CATCH_UP, visible.wait_for(|now| *now >= Some(lsn))).await {
            Ok(Ok(_)) => Ok(()),
            _ => Err(Error::Unavailable("this member's log is behind its server".to_owned())),
        }
    }
}

fn mid_change() -> Error {
    Error::Unavailable(
        "the replica is in the middle of DDL, so its position is not known; retry later".to_owned(),
    )
}
