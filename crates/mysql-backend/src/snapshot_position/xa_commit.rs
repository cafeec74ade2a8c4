//! Finds XA COMMITs that MariaDB has logged but that a snapshot may not show.
//!
//! The second phase of an XA transaction bypasses MariaDB's commit ordering: `Binlog_snapshot_position` moves past it
//! first, and InnoDB commits it afterwards. `XA RECOVER` lists the transaction until InnoDB is done.

use std::collections::BTreeSet;

use plimsoll_mysql::binlog::{Checksum, MariadbGtidEvent, events, xid_text};
use plimsoll_mysql::server::Session;
use plimsoll_node::Error;
use wal::{BinlogPosition, Body, LogReader, Lsn, Record, Transaction, TransactionClass};

use super::begin::begin_at_mariadb;
use crate::apply::prepared_xids;
use crate::verify::unexpected;

/// How many of the log's last records are searched. An older XA COMMIT has long reached InnoDB.
const RECORDS: u64 = 4096;

/// The XA transactions that were still unfinished after the binlog had reached a position.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Unfinished {
    /// Every other XA COMMIT that ends at or before this position is visible to later snapshots.
    pub position: BinlogPosition,
    xids: Vec<String>,
}

impl Unfinished {
    /// Asks a MariaDB server, and leaves no transaction open.
    pub async fn read(session: &mut Session) -> Result<Unfinished, Error> {
        let position = begin_at_mariadb(session).await?;
        let xids = prepared_xids(&session.rows("XA RECOVER; ROLLBACK").await?);
        Ok(Unfinished { position, xids })
    }

    /// Whether a snapshot opened after [`Unfinished::read`] certainly shows each logged XA COMMIT up to `up_to`.
    pub async fn all_visible(
        self,
        reader: &LogReader,
        up_to: BinlogPosition,
    ) -> Result<bool, Error> {
        if self.xids.is_empty() && up_to <= self.position {
            return Ok(true);
        }
        let reader = reader.clone();
        let search = tokio::task::spawn_blocking(move || self.search(&reader, &up_to));
        search.await.map_err(|_| unexpected("reading the log"))?
    }

    fn search(&self, reader: &LogReader, up_to: &BinlogPosition) -> Result<bool, Error> {
        let (Some(first), Some(last)) = (reader.first_lsn(), reader.written()) else {
            return Ok(true);
        };
        let from = Lsn::new(last.lsn.get().saturating_sub(RECORDS)).unwrap_or(first).max(first);
        let (mut cursor, mut doubtful) = (reader.cursor(from)?, BTreeSet::new());
        while let Some(frame) = cursor.next_frame(last.lsn)? {
            // Positions of an earlier epoch may be another server's.
            if frame.header().epoch == last.epoch {
                frame.records()?.iter().for_each(|record| self.note(record, up_to, &mut doubtful));
            }
        }
        Ok(doubtful.is_empty())
    }

    /// Keeps in `doubtful` the ids whose XA COMMIT may be invisible. [pure]
    fn note(&self, record: &Record, up_to: &BinlogPosition, doubtful: &mut BTreeSet<String>) {
        let Body::Transaction(transaction) = &record.body else { return };
        if transaction.end > *up_to.max(&self.position) {
            return;
        }
        match transaction.class {
            TransactionClass::XaCommit if transaction.end <= *up_to => {
                let xid = xid(transaction).unwrap_or_default();
                if transaction.end > self.position || self.xids.contains(&xid) {
                    doubtful.insert(xid);
                }
            }
            // An id can be used again only after its last transaction has finished.
            TransactionClass::XaPrepare => {
                if let Some(xid) = xid(transaction) {
                    doubtful.remove(&xid);
                }
            }
            _ => {}
        }
    }
}

fn xid(transaction: &Transaction) -> Option<String> {
    let event = events(&transaction.events).next()?.ok()?;
    // A checksum at the end does not affect the id.
    let xid = MariadbGtidEvent::decode(&event.header, event.body(Checksum::None).ok()?).ok()?.xid?;
    Some(xid_text(&xid.gtrid, &xid.bqual, u64::from(xid.format_id)))
}

#[cfg(test)]
mod tests {
    use TransactionClass::{XaCommit, XaPrepare, XaRollback};

    use super::*;

    fn at(offset: u64) -> BinlogPosition {
        BinlogPosition::new("bin.000001", offset)
    }

    /// A record with only its GTID event, for the XA id `name` with format 1.
    fn record(end: u64, class: TransactionClass, name: u8) -> Record {
        let header = [0, 0, 0, 0, 162, 1, 0, 0, 0, 39, 0, 0, 0, 0, 0, 0, 0, 0, 0];
        let xid = [MariadbGtidEvent::COMPLETED_XA, 1, 0, 0, 0, 1, 0, name];
        let transaction = Transaction {
            class,
            start: at(end - 1),
            end: at(end),
            gtid: None,
            commit_micros: 0,
            end_crc: 0,
            events: [&header[..], &[0; 12], &xid].concat().into(),
        };
        let timestamp = wal::Timestamp::new(end, 0).unwrap();
        Record { lsn: Lsn::new(end).unwrap(), timestamp, body: Body::Transaction(transaction) }
    }

    #[test]
    fn a_logged_commit_is_doubtful_until_the_server_has_finished_it() {
        let log = [
            record(10, XaPrepare, b'a'),
            record(20, XaPrepare, b'b'),
            record(30, XaCommit, b'a'),
            record(40, XaRollback, b'b'),
            record(50, XaPrepare, b'a'),
        ];
        // The position before XA RECOVER, what it listed, the snapshot's position, and whether that is exact.
        for (position, listed, up_to, exact) in [
            (20, "ab", 20, true),
            (30, "ab", 30, false),
            (30, "b", 30, true),
            (20, "b", 30, false),
            (30, "b", 40, true),
            (40, "a", 40, false),
            (50, "a", 50, true),
            (30, "ab", 20, true),
            (50, "a", 30, true),
        ] {
            let xids = listed.bytes().map(|name| xid_text(&[name], &[], 1)).collect();
            let (unfinished, mut doubtful) =
                (Unfinished { position: at(position), xids }, BTreeSet::new());
            log.iter().for_each(|record| unfinished.note(record, &at(up_to), &mut doubtful));
            assert_eq!(doubtful.is_empty(), exact, "{position} {listed} {up_to}");
        }
    }
}
