//! Finds the XA transactions that are prepared at a record, such as a snapshot's. Their rows are applied from the log.

use std::collections::{BTreeMap, BTreeSet};

use plimsoll_mysql::binlog::begins_transaction;
use plimsoll_mysql::changes::{self, Dialect};
use wal::{Body, LogReader, Lsn, TransactionClass};

/// Why the prepared transactions are not known.
#[derive(Debug, thiserror::Error)]
pub enum Error {
    /// One of them was not prepared in this log.
    #[error("{0}")]
    NotInLog(String),
    /// A record cannot be decoded.
    #[error("{0}")]
    Undecodable(String),
    #[error(transparent)]
    Log(#[from] wal::Error),
}

/// The whole log is searched only if a transaction was not prepared within so many records before the snapshot.
const RECENT: u64 = 4096;

/// The first record of each XA transaction that is prepared and not ended at `at`. `listed` are those that the server
/// named after the snapshot was opened; the log has everything up to that moment.
pub fn prepared_at(
    log: &LogReader,
    at: Lsn,
    listed: &[String],
) -> Result<BTreeMap<String, Lsn>, Error> {
    let first = log.first_lsn().unwrap_or(Lsn::FIRST);
    let recent = Lsn::new(at.get().saturating_sub(RECENT)).unwrap_or(first).max(first);
    match search(log, recent, at, listed) {
        Err(Error::NotInLog(_)) if recent > first => search(log, first, at, listed),
        found => found,
    }
}

fn search(
    log: &LogReader,
    from: Lsn,
    at: Lsn,
    listed: &[String],
) -> Result<BTreeMap<String, Lsn>, Error> {
    let unknown = |xid: &str| {
        Error::NotInLog(format!(
            "the XA transaction {xid} was not prepared within the log: commit it or roll it back"
        ))
    };
    let mut unseen: BTreeSet<&str> = listed.iter().map(String::as_str).collect();
    let (mut open, mut at_snapshot, mut first_chunk) = (BTreeMap::new(), None, None);
    let last = log.written().map_or(at, |written| written.lsn);
    let mut cursor = log.cursor(from)?;
    while let Some(frame) = cursor.next_frame(last)? {
        for record in frame.records()? {
            let lsn = record.lsn;
            if lsn > at && at_snapshot.is_none() {
                at_snapshot = Some(open.clone());
            }
            let (transaction, start) = match &record.body {
                Body::Transaction(transaction) => (transaction, Some(lsn)),
                Body::ChunkEnd(transaction) => (transaction, first_chunk.take()),
                Body::Chunk(events) if begins_transaction(events).unwrap_or(false) => {
                    first_chunk = Some(lsn);
                    continue;
                }
                _ => continue,
            };
            let prepares = match transaction.class {
                TransactionClass::XaPrepare => true,
                TransactionClass::XaCommit | TransactionClass::XaRollback => false,
                _ => continue,
            };
            let xid = Dialect::of(&log.format_at(lsn)?.1)
                .and_then(|dialect| changes::xid(transaction, dialect.checksum))
                .map_err(|error| Error::Undecodable(format!("cannot read LSN {lsn}: {error}")))?
                .unwrap_or_default();
            if prepares {
                unseen.remove(xid.as_str());
                open.insert(xid.clone(), start.ok_or_else(|| unknown(&xid))?);
            } else if open.remove(&xid).is_none() && lsn > at {
                return Err(unknown(&xid));
            }
        }
    }
    unseen.first().map_or(Ok(at_snapshot.unwrap_or(open)), |xid| Err(unknown(xid)))
}
