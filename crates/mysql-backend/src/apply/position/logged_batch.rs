//! The intent row of a batch that a replica writes to its own binlog (I8).
//!
//! Such a transaction cannot update the checkpoint: the update would be in the binlog, and stop every native replica
//! that reads it. The server commits a GTID together with its rows, so while this row exists, the server's GTID state
//! says how far the batch has got.

use std::collections::HashSet;

use plimsoll_mysql::binlog::GtidState;
use plimsoll_mysql::changes;
use plimsoll_mysql::server::{Flavor, Session, flushes, text};
use wal::{Gtid, LogReader, Lsn, Timestamp, Transaction, TransactionClass};

use super::checkpoint;
use super::history;
use super::parked;
use crate::apply::plan::schedule::Mark;
use crate::apply::plan::work::Origin;
use crate::apply::{Error, Format, read_log};
use crate::gtids::lookup;
use crate::gtids::server::ServerGtids;

/// Belongs in the transaction that moves the checkpoint past the batch.
pub const DELETE: &str = "DELETE FROM plimsoll.intent WHERE id=0";
/// Gives a row if the checkpoint may be older than the data, and no applier is there to correct it.
pub const INTERRUPTED: &str =
    "SELECT 1 FROM plimsoll.intent WHERE id=0 AND IS_FREE_LOCK('plimsoll.applier')";

/// Writes the row for a batch that ends at `last`. `schemas/checkpoint.sql` describes its fingerprint.
pub async fn begin(session: &mut Session, last: &Mark, gtids: &[&Gtid]) -> Result<(), Error> {
    let executed = ServerGtids::read(session).await?.executed;
    let distinct: HashSet<_> = gtids.iter().filter(|gtid| !shows(&executed, gtid)).collect();
    let all_new = distinct.len() == gtids.len();
    let has_gtid = match session.flavor() {
        Flavor::Mariadb => "FIND_IN_SET(gtid,@@GLOBAL.gtid_binlog_state)>0",
        Flavor::Mysql if all_new => "GTID_SUBSET(gtid,@@GLOBAL.gtid_executed)",
        // It would skip such a transaction without an error.
        Flavor::Mysql => return Err(Error::CheckpointLost),
    };
    let trust = match all_new {
        // No applier starts after a power loss with relaxed flushes (I25).
        true => format!(
            "IF((@@sync_binlog,@@innodb_flush_log_at_trx_commit) IN ((1,1),({0},1),({0},2)),\
             'durable',UNIX_TIMESTAMP())",
            flushes::RELAXED
        ),
        false => "'repeated'".to_owned(),
    };
    let sql = format!(
        "REPLACE INTO plimsoll.intent SELECT 0,{},'logged',CONCAT_WS(' ','{}',IFNULL({has_gtid},0),{trust}) \
         FROM plimsoll.checkpoint WHERE id=1",
        last.lsn,
        last.timestamp.bits()
    );
    match session.execute_unbounded(sql).await?[..] {
        [rows] if rows > 0 => Ok(()),
        _ => Err(Error::CheckpointLost),
    }
}

/// MariaDB's state has only the latest GTID of each domain and server, and sequence numbers can go back.
fn shows(executed: &GtidState, gtid: &Gtid) -> bool {
    executed.mysql().contains(gtid) || executed.mariadb().any(|latest| latest == *gtid)
}

/// Whether the server's GTIDs agree with its rows. Without an fsync of both, a crash may have lost either.
async fn is_reliable(session: &mut Session, trust: &str) -> Result<bool, Error> {
    let Ok(began) = trust.parse::<u64>() else { return Ok(trust == "durable") };
    let now =
        session.value("SELECT UNIX_TIMESTAMP()").await?.and_then(|now| now.parse::<u64>().ok());
    let uptime = text(&session.row("SHOW GLOBAL STATUS LIKE 'Uptime'").await?, 1).parse().ok();
    Ok(now.zip(uptime).is_some_and(|(now, uptime)| now.saturating_sub(uptime) <= began))
}

/// Moves the checkpoint to where an interrupted batch has got. The session holds the applier's lock.
///
/// # Errors
/// [`Error::NoPosition`] for a backup that was taken during a batch, and restored without its GTID state, or if
/// that state is not reliable.
pub async fn recover(session: &mut Session, reader: &LogReader) -> Result<(), Error> {
    let sql = format!(
        "SELECT c.lsn, c.gtid, i.lsn, i.fingerprint FROM plimsoll.checkpoint c, plimsoll.intent i \
         WHERE c.id=1 AND i.id=0 AND c.role='replica' AND c.cluster='{}'",
        reader.cluster()
    );
    let row = session.row(sql).await?;
    if row.is_empty() {
        return Ok(());
    }
    let batch = Batch::parse([0, 1, 2, 3].map(|column| text(&row, column)));
    let batch =
        batch.ok_or_else(|| Error::BadRow { table: "intent", found: format!("{row:?}") })?;
    if let Some(first) = reader.first_lsn().filter(|first| *first > batch.first) {
        return Err(Error::LogGone { needed: batch.first, first });
    }
    let written = reader.written().ok_or(Error::Busy)?.lsn;
    if written < batch.last.0 {
        // The log is still being fetched.
        history::may_be_ours(reader, written, batch.last).await?;
        return Err(Error::Busy);
    }
    history::is_ours(reader, batch.last).await?;
    if !is_reliable(session, &batch.trust).await? {
        let example = "a batch that was interrupted by a restart while sync_binlog or \
                       innodb_flush_log_at_trx_commit was not 1, or that repeats a GTID";
        return Err(Error::NoPosition { example: example.to_owned() });
    }
    let executed = ServerGtids::read(session).await?.executed;
    let advance = read_log(reader, move |log| batch.advance(log, &executed)).await?;
    session.execute(format!("SET sql_log_bin=0;BEGIN;{advance}{DELETE};COMMIT")).await?;
    Ok(())
}

struct Batch {
    first: Lsn,
    last: (Lsn, Timestamp),
    /// The server had this GTID when the batch began.
    before: Option<Gtid>,
    trust: String,
}

impl Batch {
    fn parse([applied, gtid, last, fingerprint]: [String; 4]) -> Option<Batch> {
        let [timestamp, had_gtid, trust] = fingerprint.split(' ').collect::<Vec<_>>()[..] else {
            return None;
        };
        Some(Batch {
            first: Lsn::after(applied.parse().ok().and_then(Lsn::new)),
            last: (Lsn::new(last.parse().ok()?)?, Timestamp::from_bits(timestamp.parse().ok()?)?),
            before: gtid.parse().ok().filter(|_| had_gtid == "1"),
            trust: trust.to_owned(),
        })
    }

    /// The statements that move the checkpoint to the last transaction in `executed`.
    fn advance(&self, log: &LogReader, executed: &GtidState) -> Result<String, Error> {
        let (mut reached, mut seen) = (None, GtidState::from_iter(self.before.clone()));
        for record in lookup::records(log, self.first, self.last.0)? {
            let record = record?;
            let Some(one @ Transaction { gtid: Some(gtid), .. }) = lookup::transaction(&record)
            else {
                continue;
            };
            seen.add(gtid);
            if shows(executed, gtid) {
                reached = Some((record.lsn, record.timestamp, one.clone()));
            }
        }
        let after = lookup::next_transaction(log, self.last.0.next())?.and_then(|one| one.gtid);
        let ahead = after.is_some_and(|gtid| executed.contains(&gtid) && !seen.contains(&gtid));
        let behind =
            reached.is_none() && self.before.as_ref().is_some_and(|gtid| !executed.contains(gtid));
        if ahead || behind {
            let example = "a backup of a busy replica, without its GTID state".to_owned();
            return Err(Error::NoPosition { example });
        }
        let Some((lsn, timestamp, transaction)) = reached else { return Ok(String::new()) };
        let epoch = log.point_at(lsn)?.ok_or(Error::ReaderGone)?.epoch;
        let (format_lsn, event) = log.format_at(lsn)?;
        let origin = Origin { gtid: transaction.gtid.clone(), end: transaction.end.clone() };
        let mut sql =
            checkpoint::advance(&Mark { lsn, timestamp, epoch }, format_lsn, Some(&origin));
        // It is always a batch of its own.
        if transaction.class == TransactionClass::XaCommit {
            let xid = changes::xid(&transaction, Format::new(format_lsn, event)?.checksum);
            let xid =
                xid.ok().flatten().ok_or(Error::Malformed { what: "XA COMMIT without an XID" })?;
            sql = format!("{sql};{}", parked::delete(&xid));
        }
        Ok(sql + ";")
    }
}
