//! Prepared XA transactions, before a replica's server is opened as source.
//!
//! A replica keeps a prepared XA transaction as the number of its record, and applies it at its XA
//! COMMIT. That XA COMMIT comes from a client once this server is the source, so the transaction must
//! really be prepared by then: its rows are read from the log again, under its own id.
//!
//! Native replicas have the XA PREPARE from the old source, and would stop at a second one. So MariaDB prepares it
//! without the binlog. MySQL logs an XA COMMIT only if it has logged the XA PREPARE, so it uses the original GTID,
//! which they skip. Only a server that has that GTID already, such as a former source, logs it under a new one. The
//! binlog server recognizes that repeat by [`REPEATED_XA_THREAD`].

use std::time::Duration;

use plimsoll_mysql::server::{Flavor, Row, Session};
use plimsoll_node::config::ServerConfig;
use wal::{LogReader, Lsn};

use super::preparation::Preparation;
use super::replay;
use crate::apply::ddl::overrides;
use crate::apply::plan::packet;
use crate::apply::position::open_xa;
use crate::apply::position::parked::{delete, gtid_at, insert, parked};
use crate::apply::read::feed;
use crate::apply::sql::context;
use crate::apply::statements::StoredPrograms;
use crate::apply::{Error, read_log};
use crate::gtids::lookup;
use crate::gtids::server::{ServerGtids, log_as};

const DEADLINE: Duration = Duration::from_secs(30);
/// The thread id in the `XA END` event of a transaction that a promotion prepares again. No connection has it.
pub const REPEATED_XA_THREAD: u32 = 0;

/// Prepares the parked transactions before the binlog position at which capture starts. They stay parked until
/// [`prepare_parked`], in case the promotion fails.
pub async fn prepare_for_promotion(
    session: &mut Session,
    reader: &LogReader,
    config: &ServerConfig,
) -> Result<(), Error> {
    let done = prepared_and_parked(session).await?;
    for (xid, lsn) in parked(session).await?.into_iter().filter(|(xid, _)| !done.contains(xid)) {
        let logging = match session.flavor() {
            Flavor::Mariadb => "SET sql_log_bin=0".to_owned(),
            Flavor::Mysql => {
                let executed = ServerGtids::read(session).await?.executed;
                let free = gtid_at(reader, lsn).await?.filter(|gtid| !executed.contains(gtid));
                let Some(gtid) = free else { continue };
                log_as(Some(&gtid)).join(";")
            }
        };
        session.without_binlog().await?;
        prepare(session, reader, config, (&xid, lsn), &logging).await?;
    }
    Ok(())
}

/// Parks the XA transactions that are prepared at a former source, which has the log up to `last`. Returns false, and
/// changes nothing, unless the log has each of them as open there.
pub async fn park_prepared(
    session: &mut Session,
    reader: &LogReader,
    last: Lsn,
) -> Result<bool, Error> {
    let xids = prepared(session).await?;
    let find = move |log: &LogReader| {
        let open = match open_xa::prepared_at(log, last, &xids) {
            Err(open_xa::Error::Log(error)) => return Err(error.into()),
            open => open.unwrap_or_default(),
        };
        let each = xids.iter().map(|xid| Some(insert(xid, *open.get(xid)?)));
        Ok::<Option<Vec<String>>, Error>(each.collect())
    };
    let inserts = read_log(reader, find).await?.unwrap_or_default();
    session.without_binlog().await?;
    for sql in &inserts {
        session.execute(sql).await?;
    }
    Ok(!inserts.is_empty())
}

/// Rolls back parked transactions that are also prepared, at a former source or after a failed promotion. The applier
/// would wait for their locks.
pub(crate) async fn roll_back_prepared(session: &mut Session) -> Result<(), Error> {
    for xid in prepared_and_parked(session).await? {
        session.execute(format!("XA ROLLBACK {xid}")).await?;
    }
    Ok(())
}

/// Whether an earlier attempt at a promotion has applied the whole log, and prepared transactions. An applier would roll
/// those back, and MySQL cannot log them under their GTIDs a second time.
pub async fn is_prepared_for_promotion(
    session: &mut Session,
    reader: &LogReader,
    applied: Lsn,
) -> Result<bool, Error> {
    let next = move |log: &LogReader| lookup::next_transaction(log, applied.next());
    Ok(!prepared_and_parked(session).await?.is_empty() && read_log(reader, next).await?.is_none())
}

async fn prepared_and_parked(session: &mut Session) -> Result<Vec<String>, Error> {
    let parked = parked(session).await?;
    // On MySQL, XA RECOVER needs a privilege of its own.
    let mut both = if parked.is_empty() { Vec::new() } else { prepared(session).await? };
    both.retain(|xid| parked.iter().any(|(parked, _)| parked == xid));
    Ok(both)
}

/// Prepares the parked transactions, and returns how many it prepared.
///
/// Safe to interrupt and repeat: it skips those that XA RECOVER lists, and deletes a parked row only after its
/// transaction is prepared. The checkpoint must already mark the server as a source, so that no applier waits for
/// these transactions' locks. COMMITs are acknowledged by now.
///
/// Fails if the server refuses the rows, or the log does not have them.
pub async fn prepare_parked(reader: &LogReader, config: &ServerConfig) -> Result<usize, Error> {
    let mut session = Session::open(config, DEADLINE).await?;
    session.without_binlog().await?;
    // The applier may have been cut off with overrides in force.
    overrides::revert(&mut session).await?;
    let mut done = 0;
    for (xid, lsn) in parked(&mut session).await? {
        if !prepared(&mut session).await?.contains(&xid) {
            prepare(&mut session, reader, config, (&xid, lsn), "SET sql_log_bin=1").await?;
            done += 1;
        }
        session.execute(delete(&xid)).await?;
    }
    session.close().await;
    Ok(done)
}

/// The ids of the server's prepared transactions, in the log's notation.
async fn prepared(session: &mut Session) -> Result<Vec<String>, Error> {
    Ok(prepared_xids(&session.rows("XA RECOVER").await?))
}

/// The ids in the result of `XA RECOVER`.
pub(crate) fn prepared_xids(rows: &[Row]) -> Vec<String> {
    rows.iter().filter_map(xid_of).collect()
}

/// From format id, length of the global and of the branch part, and both parts' bytes.
fn xid_of(row: &Row) -> Option<String> {
    let number = |column: usize| -> Option<usize> {
        std::str::from_utf8(row.get(column)?.as_deref()?).ok()?.parse().ok()
    };
    let (format, global, branch) = (number(0)?, number(1)?, number(2)?);
    let data = row.get(3)?.as_deref()?;
    let (global, branch) = data.get(..global.checked_add(branch)?)?.split_at(global);
    Some(plimsoll_mysql::binlog::xid_text(global, branch, format as u64))
}

/// In a session of its own: the transaction stays with the server when that session ends. `admin`, which has no
/// binlog, enables the overrides that it needs.
async fn prepare(
    admin: &mut Session,
    reader: &LogReader,
    config: &ServerConfig,
    parked: (&str, Lsn),
    logging: &str,
) -> Result<(), Error> {
    let prepared = Box::pin(prepare_with_overrides(admin, reader, config, parked, logging)).await;
    let reverted = overrides::revert(admin).await;
    prepared?;
    Ok(reverted?)
}

async fn prepare_with_overrides(
    admin: &mut Session,
    reader: &LogReader,
    config: &ServerConfig,
    (xid, lsn): (&str, Lsn),
    logging: &str,
) -> Result<(), Error> {
    let mut packet_bytes = 0;
    let (mut session, limit, (format, changes)) = loop {
        let (session, limit) = super::large_packets::open(config, DEADLINE, packet_bytes).await?;
        let id = xid.to_owned();
        match read_log(reader, move |log| feed::parked(log, lsn, &id, limit)).await {
            Ok(read) => break (session, limit, read),
            Err(error) => {
                packet_bytes = super::large_packets::needed(&error, packet_bytes).ok_or(error)?
            }
        }
    };
    if let Some(needed) =
        Preparation::of(admin, &mut StoredPrograms::default(), &[&changes]).await?
    {
        needed.enable(admin).await?;
    }
    session.execute(context::ROWS).await?;
    session.execute(packet::binlog_statement(&format.event)).await?;
    if session.flavor() == Flavor::Mysql {
        session.execute("SET gtid_next='AUTOMATIC'").await?;
        // Compression would hide the mark below. The variable exists since 8.0.20.
        session.execute("/*!80020 SET binlog_transaction_compression=0 */").await?;
    }
    session.execute(format!("{logging};XA START {xid}")).await?;
    Box::pin(replay::send_all(&mut session, config, reader, &[&changes], &format, limit)).await?;
    let end = format!("SET pseudo_thread_id={REPEATED_XA_THREAD};XA END {xid};XA PREPARE {xid}");
    session.execute_unbounded(end).await?;
    session.close().await;
    Ok(())
}

#[cfg(test)]
mod tests {
    use super::*;

    fn row(parts: &[&str]) -> Row {
        parts.iter().map(|part| Some(part.as_bytes().to_vec())).collect()
    }

    #[test]
    fn xa_recover_ids_match_those_in_the_log() {
        assert_eq!(xid_of(&row(&["1", "2", "0", "x1"])).unwrap(), "x'7831',x'',1");
        assert_eq!(xid_of(&row(&["77", "1", "2", "bbr"])).unwrap(), "x'62',x'6272',77");
        for bad in [&["1", "9", "0", "x1"][..], &["1", "x", "0", ""], &["1"]] {
            assert_eq!(xid_of(&row(bad)), None, "{bad:?}");
        }
    }
}
