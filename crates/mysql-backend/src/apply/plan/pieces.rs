//! A large transaction that arrives in chunks (I14). Pure.
//!
//! A run begins with the chunk that starts with a GTID event, and ends with the transaction's record. A run that is
//! followed by another run or an EpochStart was never committed: a shipper that has reconnected, or a new one, reads
//! the transaction again from its beginning.

use bytes::Bytes;
use plimsoll_mysql::binlog::{Event, EventKind, MariadbGtidEvent, MysqlGtidEvent, Opening, events};
use wal::{Gtid, Lsn, TransactionClass};

use super::changes::{Changes, Walk};
use super::packet::PacketLimit;
use crate::apply::{Error, Format};

/// The state that an open run carries from one chunk to the next.
#[derive(Debug)]
pub(crate) struct Run {
    walk: Walk,
    pub gtid: Option<Gtid>,
    /// For XA and CREATE TABLE … SELECT, whose rows are applied later (`replay`): everything but the rows of the
    /// chunks so far.
    pub deferred: Option<Changes>,
}

impl Run {
    /// A new run, if `piece`, the record `lsn`, begins one.
    pub fn begun_by(lsn: Lsn, piece: &Bytes, format: &Format) -> Result<Option<Run>, Error> {
        let Some(first) = events(piece).next().transpose()? else { return Ok(None) };
        let Some(gtid) = name(&first, format)? else { return Ok(None) };
        let class = match Opening::of(piece, format.checksum)? {
            Opening::Rows => TransactionClass::Rows,
            Opening::CreateSelect => TransactionClass::CreateSelect,
            Opening::Xa(_) => TransactionClass::XaPrepare,
        };
        let deferred = (class != TransactionClass::Rows).then(|| Changes::in_log(lsn));
        Ok(Some(Run { walk: Walk::new(format, class), gtid, deferred }))
    }

    /// The changes of the next chunk.
    pub fn piece(&mut self, piece: &Bytes, limit: PacketLimit) -> Result<Changes, Error> {
        self.walk.all(piece)?;
        self.walk.cut(limit)
    }

    /// Reads a chunk, and keeps its changes for [`Run::last`].
    pub fn keep(&mut self, piece: &Bytes) -> Result<(), Error> {
        self.walk.all(piece)
    }

    /// The changes of the last chunk.
    pub fn last(mut self, piece: &Bytes, limit: PacketLimit) -> Result<Changes, Error> {
        self.walk.all(piece)?;
        self.walk.finish(true, limit)
    }
}

/// For a GTID event, its GTID, if it has one.
fn name(event: &Event, format: &Format) -> Result<Option<Option<Gtid>>, Error> {
    let body = event.body(format.checksum)?;
    Ok(match event.header.kind {
        EventKind::GTID | EventKind::ANONYMOUS_GTID | EventKind::GTID_TAGGED => {
            Some(MysqlGtidEvent::decode(&event.header, body)?.gtid)
        }
        EventKind::MARIADB_GTID => Some(Some(MariadbGtidEvent::decode(&event.header, body)?.gtid)),
        _ => None,
    })
}
