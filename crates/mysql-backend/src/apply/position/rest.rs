//! The position of a replica whose applier is stopped, for handing the server over to native replication.

use plimsoll_mysql::server::Session;
use wal::{LogReader, Lsn};

use super::checkpoint;
use super::history;
use super::intent;
use super::lock;
use super::logged_batch;
use super::parked;
use crate::apply::Error;
use crate::apply::ddl::overrides;

/// How an applier left its server.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum Rest {
    /// The server has exactly the records up to this one.
    At(Option<Lsn>),
    /// This record may be half applied. Only an applier can resolve that.
    Interrupted(Lsn),
    /// An XA transaction is parked until its XA COMMIT. Native replication would not know it.
    Prepared(String),
}

/// Reads the position, reverts the overrides that an interrupted applier has left, and locks appliers out until the
/// session ends.
///
/// Fails with [`Error::Busy`] while an applier runs, and if the server has no valid position in this log.
pub async fn at_rest(session: &mut Session, reader: &LogReader) -> Result<Rest, Error> {
    if !lock::take(session, lock::SOON_SECONDS).await? {
        return Err(Error::Busy);
    }
    logged_batch::recover(session, reader).await?;
    let Some(found) = checkpoint::read(session).await? else {
        return Err(Error::NoPosition { example: "plimsoll.checkpoint is empty".to_owned() });
    };
    let applied = found.replica_of(reader.cluster())?;
    session.without_binlog().await?;
    overrides::revert(session).await?;
    if let Some(applied) = applied {
        history::is_ours(reader, applied).await?;
    }
    if let Some(intent) = intent::read(session).await? {
        return Ok(Rest::Interrupted(intent.lsn));
    }
    if let Some((xid, _)) = parked::parked(session).await?.into_iter().next() {
        return Ok(Rest::Prepared(xid));
    }
    Ok(Rest::At(applied.map(|(lsn, _)| lsn)))
}

/// Deletes the position, because the server is about to get changes from outside the log.
pub async fn leave(session: &mut Session) -> Result<(), Error> {
    session.without_binlog().await?;
    session.execute("DELETE FROM plimsoll.checkpoint").await?;
    Ok(())
}
