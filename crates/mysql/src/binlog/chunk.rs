//! Splits a large transaction into chunks, and classifies it by the first one.

use bytes::Bytes;

use super::assembly::EVENT_MAX;
use super::{
    Checksum, Error, EventKind, MariadbGtidEvent, PIECE_BYTES, QueryEvent, QueryRole, events,
    expand_compressed, xid_of_statement, xid_text,
};

/// The kind of a chunked transaction, as far as its first chunk tells.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum Opening {
    /// An ordinary transaction.
    Rows,
    /// CREATE TABLE … SELECT.
    CreateSelect,
    /// An XA transaction with this xid. Only its last event tells XA PREPARE from a one-phase commit.
    Xa(String),
}

impl Opening {
    /// Reads the first chunk of a transaction.
    pub fn of(chunk: &Bytes, checksum: Checksum) -> Result<Opening, Error> {
        for event in events(chunk) {
            let event = event?;
            match event.header.kind {
                EventKind::MARIADB_GTID => {
                    let gtid = MariadbGtidEvent::decode(&event.header, event.body(checksum)?)?;
                    if let Some(xid) = gtid.xid {
                        return Ok(Opening::Xa(xid_text(
                            &xid.gtrid,
                            &xid.bqual,
                            xid.format_id.into(),
                        )));
                    }
                }
                EventKind::QUERY | EventKind::QUERY_COMPRESSED => {
                    let event = expand_compressed(&event, checksum, EVENT_MAX as u64)?;
                    let query = QueryEvent::decode(event.body(checksum)?)?;
                    match query.role() {
                        QueryRole::XaStart => return Ok(Opening::Xa(xid_of_statement(query.text))),
                        QueryRole::CreateTable | QueryRole::CreateTableStart => {
                            return Ok(Opening::CreateSelect);
                        }
                        _ => {}
                    }
                }
                _ => {}
            }
        }
        Ok(Opening::Rows)
    }
}

/// The GTID of the transaction that `chunk` begins. `None` for a later chunk.
pub fn first_gtid(chunk: &Bytes) -> Option<wal::Gtid> {
    let event = events(chunk).next()?.ok()?;
    let body = event.body(event.apparent_checksum()).ok()?;
    match event.header.kind {
        EventKind::MARIADB_GTID => Some(MariadbGtidEvent::decode(&event.header, body).ok()?.gtid),
        EventKind::GTID | EventKind::GTID_TAGGED => {
            super::MysqlGtidEvent::decode(&event.header, body).ok()?.gtid
        }
        _ => None,
    }
}

/// Takes whole events from the front of `rest` until they fill a chunk.
pub fn take_chunk(rest: &mut Bytes) -> Result<Bytes, Error> {
    let mut len = 0;
    for event in events(rest) {
        len += event?.raw.len();
        if len >= PIECE_BYTES {
            break;
        }
    }
    Ok(rest.split_to(len))
}
