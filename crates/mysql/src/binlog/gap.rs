//! The record that marks a gap in the log: an INCIDENT event, at which every reader of a binlog stops.

use wal::{BinlogPosition, Transaction, TransactionClass};

use super::{Checksum, Error, EventFlags, EventHeader, EventKind, build_event, events};

/// The only kind of incident.
const LOST_EVENTS: [u8; 2] = [1, 0];
const MESSAGE: &[u8] = b"plimsoll resync: the log lacks transactions of the source";

/// The marker for a log that continues at `position`. It takes no room in the binlog.
pub fn marker(
    position: &BinlogPosition,
    (server_id, checksum): (u32, Checksum),
    micros: i64,
) -> Result<Transaction, Error> {
    let header = EventHeader {
        timestamp: u32::try_from(micros / 1_000_000).unwrap_or(0),
        kind: EventKind::INCIDENT,
        server_id,
        event_len: 0,
        log_pos: 0,
        flags: EventFlags(0),
    };
    let events = build_event(&header, &[&LOST_EVENTS, &[MESSAGE.len() as u8], MESSAGE], checksum)?;
    Ok(Transaction {
        class: TransactionClass::Rows,
        start: position.clone(),
        end: position.clone(),
        gtid: None,
        commit_micros: micros,
        end_crc: events
            .last_chunk()
            .filter(|_| !checksum.is_empty())
            .map_or(0, |crc| u32::from_le_bytes(*crc)),
        events,
    })
}

/// Whether `transaction` is a [`marker`].
pub fn is_marker(transaction: &Transaction) -> bool {
    let first = || events(&transaction.events).next().and_then(Result::ok);
    transaction.start == transaction.end
        && first().is_some_and(|event| event.header.kind == EventKind::INCIDENT)
}
