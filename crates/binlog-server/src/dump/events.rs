//! Builds the events that are not in the log. [pure]

use bytes::{BufMut, Bytes};
use plimsoll_mysql::binlog::{
    Checksum, Error, Event, EventFlags, EventHeader, EventKind, MariadbGtidEvent, MariadbGtidList,
    build_event,
};
use wal::Gtid;

use crate::binlog::{File, Position, file_name};

/// Where a format description has the time of the server's start. A replica drops its temporary tables if it is set.
const CREATED: std::ops::Range<usize> = 52..56;
/// In a GTID list's count.
const UNTIL_REACHED: u32 = 1 << 28;
const STATUS_TIME_ZONE: u8 = 5;
/// MySQL 8.0.14, the first version that reads the field.
const SERVER_VERSION: u32 = 80_014;

/// What the events of one file have in common.
#[derive(Debug, Clone, Copy)]
pub struct Builder {
    pub server_id: u32,
    pub checksum: Checksum,
}

impl Builder {
    fn header(self, kind: EventKind, log_pos: u64, flags: EventFlags) -> EventHeader {
        EventHeader {
            timestamp: 0,
            kind,
            server_id: self.server_id,
            event_len: 0,
            log_pos: log_pos as u32,
            flags,
        }
    }

    /// The `event` with the offset of its end, which MariaDB 11.4 and later leave out inside a transaction.
    pub fn with_position(self, event: &Event, end: u64) -> Result<Bytes, Error> {
        let header = EventHeader { log_pos: end as u32, ..event.header };
        build_event(&header, &[event.body(self.checksum)?], self.checksum)
    }

    /// Tells the reader where the next event is.
    pub(crate) fn artificial_rotate(self, to: Position) -> Result<Bytes, Error> {
        let header = self.header(EventKind::ROTATE, 0, EventFlags::ARTIFICIAL);
        build_event(
            &header,
            &[&to.offset.to_le_bytes(), file_name(to.file).as_bytes()],
            self.checksum,
        )
    }

    /// The last event of a file, at `offset`. Readers forget table ids only at this kind of ROTATE.
    pub fn rotate(self, offset: u64, next: Position, seconds: u32) -> Result<Bytes, Error> {
        let (name, start) = (file_name(next.file), next.offset.to_le_bytes());
        let end =
            offset + (EventHeader::LEN + start.len() + name.len() + self.checksum.len()) as u64;
        let header = EventHeader {
            timestamp: seconds.max(1),
            ..self.header(EventKind::ROTATE, end, EventFlags(0))
        };
        build_event(&header, &[&start, name.as_bytes()], self.checksum)
    }

    /// The copy for a dump that starts inside a file has no position.
    pub fn format_description(self, file: &File, is_copy: bool) -> Result<Bytes, Error> {
        let event = Event::new(file.format.clone())?;
        let mut body = event.body(Checksum::Crc32)?.to_vec();
        body.get_mut(CREATED).unwrap_or_default().fill(0);
        let header = self.header(
            EventKind::FORMAT_DESCRIPTION,
            if is_copy { 0 } else { file.header_end() },
            EventFlags(0),
        );
        build_event(
            &EventHeader { timestamp: file.started()?, ..header },
            &[&body],
            Checksum::Crc32,
        )
    }

    /// The size of the smallest event.
    pub fn overhead(self) -> u64 {
        (EventHeader::LEN + self.checksum.len()) as u64
    }

    /// An event of `bytes` that readers ignore. It has no position, so that one can be sent many times.
    pub fn filler(self, bytes: u64, file: &File) -> Result<Bytes, Error> {
        let header = self.header(EventKind::IGNORABLE, 0, EventFlags::IGNORABLE);
        let body = vec![0; bytes.saturating_sub(self.overhead()) as usize];
        build_event(&EventHeader { timestamp: file.started()?, ..header }, &[&body], self.checksum)
    }

    pub fn heartbeat(self, at: Position) -> Result<Bytes, Error> {
        let header = self.header(EventKind::HEARTBEAT, at.offset, EventFlags(0));
        build_event(&header, &[file_name(at.file).as_bytes()], self.checksum)
    }

    /// Tells a MariaDB reader its offset after skipped transactions, or that its UNTIL condition is met.
    pub(crate) fn gtid_list(
        self,
        list: &MariadbGtidList,
        offset: u64,
        until_reached: bool,
    ) -> Result<Bytes, Error> {
        self.list(
            &self.header(EventKind::GTID_LIST, offset, EventFlags::ARTIFICIAL),
            list,
            until_reached,
        )
    }

    /// The state at the start of a MariaDB file. It has no position, because the source's own header may be shorter.
    /// `mariadb-binlog` checks it for gaps only if it has a timestamp.
    pub fn previous_gtids(self, list: &MariadbGtidList, file: &File) -> Result<Bytes, Error> {
        let header = self.header(EventKind::GTID_LIST, 0, EventFlags::ARTIFICIAL);
        self.list(&EventHeader { timestamp: file.started()?, ..header }, list, false)
    }

    fn list(
        self,
        header: &EventHeader,
        list: &MariadbGtidList,
        until_reached: bool,
    ) -> Result<Bytes, Error> {
        let mut entries = Vec::new();
        for gtid in list.iter() {
            let Gtid::Mariadb { domain, server, sequence } = gtid else { continue };
            entries.put_u32_le(domain);
            entries.put_u32_le(server);
            entries.put_u64_le(sequence);
        }
        let count = list.iter().count() as u32 | if until_reached { UNTIL_REACHED } else { 0 };
        // MariaDB pads an empty list to the size of its smallest QUERY event.
        entries.resize(entries.len().max(2), 0);
        build_event(header, &[&count.to_le_bytes(), &entries], self.checksum)
    }

    /// The events of a transaction that changes nothing, placed from `offset` on. Without a GTID, it is MySQL's.
    pub(crate) fn empty_transaction(
        self,
        gtid: Option<&Gtid>,
        micros: u64,
        mut offset: u64,
    ) -> Result<Bytes, Error> {
        let overhead = EventHeader::LEN + self.checksum.len();
        let (begin, commit) = (query("BEGIN", 0), query("COMMIT", 0));
        let (server_id, events) = match gtid {
            Some(&Gtid::Mariadb { domain, server, sequence }) => {
                let flags = [MariadbGtidEvent::TRANSACTIONAL, 0, 0, 0, 0, 0, 0];
                let body = [&sequence.to_le_bytes()[..], &domain.to_le_bytes(), &flags].concat();
                (server, vec![(EventKind::MARIADB_GTID, body), (EventKind::QUERY, commit)])
            }
            _ => {
                let first = mysql_gtid(gtid, micros, 3 * overhead + begin.len() + commit.len());
                (self.server_id, vec![first, (EventKind::QUERY, begin), (EventKind::QUERY, commit)])
            }
        };
        let mut all = Vec::new();
        for (kind, body) in events {
            offset += (overhead + body.len()) as u64;
            let timestamp = (micros / 1_000_000) as u32;
            let header =
                EventHeader { timestamp, server_id, ..self.header(kind, offset, EventFlags(0)) };
            all.extend_from_slice(&build_event(&header, &[&body], self.checksum)?);
        }
        Ok(all.into())
    }

    /// What an older MariaDB reader gets for a GTID event: a BEGIN of the same size, or nothing before DDL.
    pub(crate) fn in_place_of_gtid(self, event: &Event) -> Result<Option<Bytes>, Error> {
        let body = event.body(self.checksum)?;
        let gtid = MariadbGtidEvent::decode(&event.header, body)?;
        if gtid.has(MariadbGtidEvent::STANDALONE) {
            return Ok(None);
        }
        let begin = query("BEGIN", body.len().saturating_sub(query("BEGIN", 0).len()));
        build_event(
            &EventHeader { kind: EventKind::QUERY, ..event.header },
            &[&begin],
            self.checksum,
        )
        .map(Some)
    }
}

/// The body of a QUERY event. From two bytes on, `padding` is filled with a time zone, which BEGIN ignores.
fn query(text: &str, padding: usize) -> Vec<u8> {
    let status = match padding.checked_sub(2).and_then(|length| u8::try_from(length).ok()) {
        Some(length) => [vec![STATUS_TIME_ZONE, length], vec![b' '; length.into()]].concat(),
        None => Vec::new(),
    };
    [&[0; 11][..], &(status.len() as u16).to_le_bytes(), &status, &[0], text.as_bytes()].concat()
}

/// `others` is the size of the transaction without this body. Its logical clock is 0, so a replica runs it alone.
fn mysql_gtid(gtid: Option<&Gtid>, micros: u64, others: usize) -> (EventKind, Vec<u8>) {
    let (kind, uuid, number) = match gtid {
        Some(Gtid::Mysql { uuid, number, .. }) => (EventKind::GTID, *uuid, *number),
        _ => (EventKind::ANONYMOUS_GTID, [0; 16], 0),
    };
    let mut body = vec![0];
    body.put_slice(&uuid);
    body.put_u64_le(number);
    body.put_u8(2);
    body.put_bytes(0, 16);
    body.put_uint_le(micros & ((1 << 55) - 1), 7);
    // One byte, because the length is below 251.
    body.put_u8((others + body.len() + 1 + size_of_val(&SERVER_VERSION)) as u8);
    body.put_u32_le(SERVER_VERSION);
    (kind, body)
}
