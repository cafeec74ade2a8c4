//! Gives a replica's server the GTIDs of what it has applied without a binlog (I24).

use plimsoll_mysql::binlog::GtidState;
use plimsoll_mysql::server::{Flavor, Session, binlog_readers, reset_binlog};
use plimsoll_node::config::ServerConfig;
use plimsoll_node::explain::Code;
use wal::{LogReader, Lsn};

use super::parked;
use crate::apply::{Error, read_log};
use crate::gtids::{lookup, server};
use crate::missing_table::unless_missing;

/// Tells the server that it has executed all of the cluster's transactions. Semi-sync must be off, and its applier
/// must not run.
pub async fn add_applied_gtids(session: &mut Session, reader: &LogReader) -> Result<(), Error> {
    let executed = read_log(reader, lookup::executed_at_end).await?;
    add(session, reader, &executed.gtids).await?;
    if executed.recovering {
        // A rebuilt server would fill the gaps in its own numbers with new transactions.
        let gaps = server::ServerGtids::read(session).await?.own().gaps();
        server::add_unlogged(session, &gaps).await?;
    }
    Ok(())
}

async fn add(session: &mut Session, reader: &LogReader, applied: &GtidState) -> Result<(), Error> {
    let executed = server::ServerGtids::read(session).await?.executed;
    let missing = server::missing(applied, &executed);
    if missing.is_empty() {
        return Ok(());
    }
    // A server that logs what it applies lacks only GTIDs that the log never had, such as that of a FLUSH on a server
    // before its promotion. Those must not stop its native replicas.
    let last = session.value("SELECT gtid FROM plimsoll.checkpoint").await;
    let last = unless_missing(last)?.and_then(|gtid| gtid.parse().ok());
    if last.is_some_and(|last| executed.contains(&last))
        && missing.without(&read_log(reader, lookup::retained).await?) == missing
    {
        return Ok(server::add_empty(session, &missing).await?);
    }
    Ok(server::add_unlogged(session, &missing).await?)
}

/// The same for a server that has applied the log up to `lsn`, if the log has the set.
pub(crate) async fn add_gtids_through(
    session: &mut Session,
    reader: &LogReader,
    lsn: Lsn,
) -> Result<(), Error> {
    let Some(applied) = gtids_through(session, reader, lsn).await? else { return Ok(()) };
    add(session, reader, &applied).await
}

/// What the readers of a replica's binlog miss, if that replica has applied the log up to `lsn` without a binlog. `None`
/// if they have everything so far. Empty on MySQL without GTIDs, where that is not known.
pub async fn missed_by_readers(
    session: &mut Session,
    reader: &LogReader,
    lsn: Lsn,
) -> Result<Option<GtidState>, Error> {
    if session.flavor() == Flavor::Mysql
        && session.value("SELECT @@GLOBAL.gtid_mode LIKE 'OFF%'").await?.as_deref() == Some("1")
    {
        return Ok(Some(GtidState::default()));
    }
    let Some(applied) = gtids_through(session, reader, lsn).await? else { return Ok(None) };
    let missing = server::missing(&applied, &server::ServerGtids::read(session).await?.executed);
    Ok((!missing.is_empty()).then_some(missing))
}

/// Makes the native replicas of such a server stop with an error. A refusal does not keep the applier from running.
pub(crate) async fn stop_readers(
    session: &mut Session,
    agent: &ServerConfig,
    reader: &LogReader,
    lsn: Lsn,
) -> Result<(), Error> {
    let stopped = async {
        if !binlog_readers::list(session, agent).await?.is_empty()
            && let Some(missing) = missed_by_readers(session, reader, lsn).await?
        {
            server::stop_readers(session, &missing).await?;
        }
        Ok(())
    };
    match stopped.await {
        Err(Error::Server(error)) if error.number().is_some() => {
            tracing::warn!(code = %Code::READER_LEFT, %error, "cannot mark the gap in the binlog");
            Ok(session.without_binlog().await?)
        }
        done => done,
    }
}

/// A dump that is loaded over a server's data leaves its binlog as it was. This resets that binlog to `lsn` if it has
/// any of `absent`, which the data lacks.
pub(crate) async fn remove_gtids(
    session: &mut Session,
    reader: &LogReader,
    lsn: Lsn,
    absent: &GtidState,
) -> Result<(), Error> {
    let executed = server::ServerGtids::read(session).await?.executed;
    if absent.without(&executed) != *absent
        && let Some(applied) = gtids_through(session, reader, lsn).await?
    {
        reset_binlog(session, &applied.to_string()).await?;
    }
    Ok(())
}

async fn gtids_through(
    session: &mut Session,
    reader: &LogReader,
    lsn: Lsn,
) -> Result<Option<GtidState>, Error> {
    let parked = parked::parked(session).await?.into_iter().map(|(_, lsn)| lsn);
    let flavor = session.flavor();
    read_log(reader, move |log| applied_gtids(log, flavor, lsn, parked)).await
}

/// The GTIDs of a replica at `lsn`, whose open XA transactions begin at the records `parked`. On MySQL their GTIDs
/// stay free, because a promotion prepares them under those. Blocks.
pub fn applied_gtids(
    log: &LogReader,
    flavor: Flavor,
    lsn: Lsn,
    parked: impl Iterator<Item = Lsn>,
) -> Result<Option<GtidState>, wal::Error> {
    let Some(set) = lookup::executed_at(log, lsn)? else { return Ok(None) };
    let open = lookup::gtids_of(log, parked.filter(|_| flavor == Flavor::Mysql))?;
    Ok(Some(set.gtids.without(&open)))
}
