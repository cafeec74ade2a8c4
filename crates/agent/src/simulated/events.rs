//! What a simulated server writes to its binlog and sends: events of a real one, put elsewhere.

use bytes::Bytes;
use plimsoll_mysql::binlog::{self, EventFlags, EventHeader, EventKind};
use wal::{BinlogPosition, Body, Record};

const CORPUS: &[u8] = include_bytes!("mysql-9.7.bin");

/// A row transaction in it, as a range of events.
const TRANSACTION: std::ops::Range<usize> = 8..14;

/// Where the GTID event has the transaction's number.
const NUMBER: std::ops::Range<usize> = 36..44;

/// Its only binlog file.
pub(super) const FILE: &str = "binlog.000001";

fn corpus() -> Vec<Bytes> {
    binlog::events(&Bytes::from_static(&CORPUS[4..]))
        .map(|event| event.expect("a valid corpus").raw)
        .collect()
}

/// The event with these bytes, whose place ends at `log_pos`.
fn placed(raw: &[u8], log_pos: u64) -> Bytes {
    let mut raw = raw.to_vec();
    raw[13..17].copy_from_slice(&(log_pos as u32).to_le_bytes());
    sealed(raw)
}

fn sealed(mut raw: Vec<u8>) -> Bytes {
    let body = raw.len() - 4;
    let crc = crc32fast::hash(&raw[..body]);
    raw[body..].copy_from_slice(&crc.to_le_bytes());
    raw.into()
}

/// Before everything else.
pub(super) fn format_description() -> Bytes {
    placed(&corpus()[0], 0)
}

fn artificial(kind: EventKind, body: &[u8], log_pos: u64) -> Bytes {
    let header = EventHeader {
        timestamp: 0,
        kind,
        server_id: 1,
        event_len: (EventHeader::LEN + body.len() + 4) as u32,
        log_pos: log_pos as u32,
        flags: EventFlags::ARTIFICIAL,
    };
    sealed([&header.encode()[..], body, &[0; 4]].concat())
}

/// The dump begins at `position`.
pub(super) fn rotate(position: &BinlogPosition) -> Bytes {
    let body = [&position.offset.to_le_bytes()[..], position.file.as_bytes()].concat();
    artificial(EventKind::ROTATE, &body, 0)
}

/// Nothing is written after `end`.
pub(super) fn heartbeat(end: u64) -> Bytes {
    artificial(EventKind::HEARTBEAT, FILE.as_bytes(), end)
}

/// The transaction of that number, from `start` on.
pub(super) fn transaction(number: u64, start: u64) -> Vec<Bytes> {
    let (mut end, corpus) = (start, corpus());
    let events = corpus[TRANSACTION].iter().enumerate().map(|(index, raw)| {
        end += raw.len() as u64;
        let mut raw = raw.to_vec();
        if index == 0 {
            raw[NUMBER].copy_from_slice(&number.to_le_bytes());
        }
        placed(&raw, end)
    });
    events.collect()
}

/// Which transaction a record is; `None` for every other record.
pub(crate) fn number(record: &Record) -> Option<u64> {
    match &record.body {
        Body::Transaction(transaction) => {
            transaction.events.get(NUMBER)?.try_into().ok().map(u64::from_le_bytes)
        }
        _ => None,
    }
}
