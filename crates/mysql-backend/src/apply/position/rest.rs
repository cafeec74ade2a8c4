//! Where a replica's server stands while nothing applies to it: for whoever is to go on there.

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
    /// Everything up to this record is in it, and nothing else.
    At(Option<Lsn>),
    /// This record was begun, and may be half done: only an applier can tell.
    Interrupted(Lsn),
    /// Prepared at the source, applied at its XA COMMIT from the log: native replication would not know it.
    Prepared(String),
}

/// Looks, reverts the overrides that an interrupted applier has left, and keeps appliers away until the session ends.
///
/// # Errors
/// [`Error::Busy`] while one applies; [`Error::FormerSource`], [`Error::OtherCluster`], [`Error::Unplaced`] where
/// no applier has a place here; [`Error::GivenUp`]; [`Error::Server`].
pub async fn at_rest(session: &mut Session, reader: &LogReader) -> Result<Rest, Error> {
    if !lock::take(session, lock::SOON_SECONDS).await? {
        return Err(Error::Busy);
    }
    logged_batch::recover(session, reader).await?;
    let Some(found) = checkpoint::read(session).await? else {
        return Err(Error::Unplaced { example: "plimsoll.checkpoint is empty".to_owned() });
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

/// Forgets the place: from here on the server has more than the log's records up to it.
///
/// # Errors
/// [`Error::Server`].
pub async fn leave(session: &mut Session) -> Result<(), Error> {
    session.without_binlog().await?;
    session.execute("DELETE FROM plimsoll.checkpoint").await?;
    Ok(())
}
