//! Finds and sets the log position of a replica that was restored from a backup.

use std::time::Duration;

use plimsoll_mysql::binlog::GtidState;
use plimsoll_mysql::server::{self, Session};
use plimsoll_node::cluster::MemberName;
use plimsoll_node::config::ServerConfig;
use wal::{LogReader, Lsn};

use super::at::At;
use super::backup::{Backup, Owner};
use super::checkpoint;
use super::locate::Position;
use super::lock;
use crate::apply::gtid_at;
use crate::apply::remove_gtids;
use crate::apply::{Error, read_log};
use crate::gtids::lookup;

const DEADLINE: Duration = Duration::from_secs(30);

/// Finds the record that `at` names, and writes it into the server's checkpoint, so that the applier continues after
/// it. Only committed records (up to `visible`) count.
///
/// Fails with [`Error::Follows`] or [`Error::Busy`] while an applier runs, and with [`Error::NoSuchPosition`] or
/// [`Error::GivenUp`] if the log does not match.
pub async fn adopt(
    reader: &LogReader,
    server: &ServerConfig,
    member: &MemberName,
    visible: Option<Lsn>,
    at: At,
) -> Result<Lsn, Error> {
    let session = Session::open(server, DEADLINE).await?;
    Adoption::prepare(session, reader, visible, Backup::at(&at)).await?.commit(member).await
}

/// The two steps of [`adopt`]. No applier can start between them.
pub struct Adoption {
    session: Session,
    reader: LogReader,
    position: Position,
}

impl Adoption {
    /// Finds the backup's position in the log. Changes nothing.
    pub async fn prepare(
        mut session: Session,
        reader: &LogReader,
        visible: Option<Lsn>,
        backup: Backup,
    ) -> Result<Adoption, Error> {
        if !lock::take(&mut session, 0).await? {
            return Err(follows(&mut session).await?);
        }
        server::create_schema(&mut session).await?;
        let owner = Owner::read(&mut session).await?;
        let position =
            read_log(reader, move |log| backup.find(log, visible, owner.as_ref())).await?;
        Ok(Adoption { session, reader: reader.clone(), position })
    }

    /// Resets the server's binlog if it has `discarded` transactions, or ones that the applier is going to log again.
    pub async fn correct_gtids(
        &mut self,
        discarded: GtidState,
        replica_binlog: bool,
    ) -> Result<(), Error> {
        let (reader, lsn) = (&self.reader, self.position.lsn);
        let mut absent = discarded.without(&read_log(reader, lookup::executed_at_end).await?.gtids);
        if replica_binlog && let Some(next) = gtid_at(reader, lsn.next()).await? {
            absent.add(&next);
        }
        self.session.execute("DELETE FROM plimsoll.xa_parked").await?;
        remove_gtids(&mut self.session, reader, lsn, &absent).await
    }

    /// Writes the position into the server's checkpoint.
    pub async fn commit(mut self, member: &MemberName) -> Result<Lsn, Error> {
        self.position.write(&mut self.session, self.reader.cluster(), member).await?;
        self.session.close().await;
        Ok(self.position.lsn)
    }
}

/// The error for an adoption while an applier runs.
async fn follows(session: &mut Session) -> Result<Error, Error> {
    let found = checkpoint::read(session).await?.and_then(|found| found.applied);
    Ok(match found {
        Some((lsn, timestamp)) => Error::Follows { lsn, timestamp },
        None => Error::Busy,
    })
}
