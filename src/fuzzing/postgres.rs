//! Input from a PostgreSQL source, its standbys and PostgreSQL's programs.

use std::collections::BTreeMap;

use bytes::{Buf, Bytes, BytesMut};
use plimsoll_postgres::directory::control::Control;
use plimsoll_postgres::directory::copy::parse_progress;
use plimsoll_postgres::directory::server_log::fatal_message;
use plimsoll_postgres::protocol::{Command, Streamed, data_row, error_response, take_message};
use plimsoll_postgres::scanner::Scanner;
use plimsoll_postgres::standby::stream::{Step, Stream};
use plimsoll_postgres::timeline::{Ancestor, System, Timeline, parse_history};
use wal::postgres::{Piece, lsn_text, parse_lsn, position, timeline_of};
use wal::{Body, Lsn, Record, Timestamp};

/// The smallest page, so that short inputs cross page boundaries.
const PAGE: u64 = 1 << 10;
const SEGMENT: u64 = 1 << 20;

fn timeline(number: u32, ancestors: Vec<Ancestor>) -> Timeline {
    let system =
        System { system_id: "7".to_owned(), major: 18, segment_bytes: SEGMENT, page_bytes: PAGE };
    Timeline { system, number, ancestors, writers: BTreeMap::new() }
}

/// Messages of a replication connection, in either direction. Each body is read as every type.
pub fn postgres_message(bytes: &[u8]) {
    read_body(&Bytes::copy_from_slice(bytes));
    let (mut buffer, mut taken) = (BytesMut::from(bytes), 0);
    while let Ok(Some((_, body))) = take_message(&mut buffer) {
        taken += 5 + body.len();
        assert_eq!(taken + buffer.len(), bytes.len());
        read_body(&body);
    }
}

fn read_body(body: &Bytes) {
    drop((error_response(body), Command::parse(body)));
    if let Ok(columns) = data_row(body.clone()) {
        assert!(columns.iter().map(|column| 4 + column.len()).sum::<usize>() + 2 <= body.len());
    }
    if let Ok(message) = Streamed::decode(body.clone()) {
        let mut written = BytesMut::new();
        message.put(&mut written);
        assert_eq!(Streamed::decode(written.freeze().slice(5..)).ok(), Some(message));
    }
}

/// A location as 8 bytes, then the WAL from the start of its page: unchanged, and with right page addresses.
pub fn postgres_wal(bytes: &[u8]) {
    let Some((start, wal)) = bytes.split_first_chunk() else { return };
    let start = u64::from_le_bytes(*start) / PAGE * PAGE;
    scan(start, wal);
    let mut addressed = wal[..wal.len() / 8 * 8].to_vec();
    for (number, page) in (0..).zip(addressed.chunks_mut(PAGE as usize)) {
        if let Some(address) = page.get_mut(8..16) {
            address.copy_from_slice(&start.wrapping_add(number * PAGE).to_le_bytes());
        }
    }
    scan(start, &addressed);
}

/// The result must not depend on how the pages are divided into messages.
fn scan(start: u64, wal: &[u8]) {
    let in_messages_of = |length: usize| {
        let mut scanner = Scanner::new(&timeline(1, Vec::new()).system, start, 0);
        wal.chunks(length).try_for_each(|message| scanner.feed(message)).ok()?;
        assert_eq!(scanner.position() - start, wal.len() as u64);
        assert!(scanner.complete() <= scanner.position());
        Some((
            scanner.complete(),
            scanner.page_crc(),
            scanner.take_commits(),
            scanner.transactions(),
        ))
    };
    assert_eq!(in_messages_of(PAGE as usize), in_messages_of(usize::MAX));
}

/// A standby's start location, then records of 4 bytes each: kind and timeline, start, length, and a replay position.
/// The first byte chooses the standby's timeline, and whether locations are near 0 or near their maximum.
pub fn postgres_standby(mut bytes: &[u8]) {
    let (Ok(bits), Ok(start)) = (bytes.try_get_u8(), bytes.try_get_u8()) else { return };
    let base = if bits & 0x80 == 0 { 0 } else { u64::MAX - 255 };
    let at = |offset: u8| base + u64::from(offset);
    let fork = |timeline, end| Ancestor { timeline, end: at(end), ..Ancestor::default() };
    let history = timeline(4, vec![fork(1, 80), fork(2, 160)]);
    let mut stream = Stream::new(history.up_to(u32::from(bits % 4) + 1), at(start));
    let mut applied = None;
    for (number, &[kind, start, length, replay]) in (1..).zip(bytes.as_chunks::<4>().0) {
        let (Some(lsn), Some(timestamp)) = (Lsn::new(number), Timestamp::from_bits(number)) else {
            return;
        };
        let timeline = u32::from(kind % 4) + 1;
        let body = match kind / 4 % 3 {
            0 => {
                // Each byte is its own location.
                let bytes = (0..length).map(|index| start.wrapping_add(index)).collect();
                let (start, complete) = (at(start), at(replay));
                Piece { timeline, start, complete, sent_micros: 0, page_crc: 0, bytes }.body()
            }
            1 => Body::FormatDescription {
                position: position(timeline, at(start)),
                event: history.up_to(timeline).encode(),
            },
            _ => Body::Heartbeat { closed: timestamp },
        };
        let next = stream.position();
        match stream.step(&Record { lsn, timestamp, body }) {
            Ok(Step::Send(Streamed::Wal { start, bytes, .. })) => {
                assert_eq!((start, start + bytes.len() as u64), (next, stream.position()));
                assert!(
                    bytes.iter().zip(start..stream.position()).all(|(byte, at)| *byte == at as u8)
                );
            }
            _ => assert_eq!(stream.position(), next),
        }
        if let Some((shown, _)) = stream.applied(at(replay)) {
            assert!(applied.replace(shown) < Some(shown) && shown <= lsn);
        }
    }
}

/// A timeline's description or history file, a location, the server's log, or the output of `pg_controldata` or `pg_basebackup`.
pub fn postgres_text(bytes: &[u8]) {
    let text = String::from_utf8_lossy(bytes);
    drop((Control::parse(&text), parse_progress(&text), fatal_message(&text)));
    if let Some(lsn) = parse_lsn(&text) {
        assert_eq!(parse_lsn(&lsn_text(lsn)), Some(lsn));
    }
    if let Some(timeline) = timeline_of(&text) {
        assert_eq!(position(timeline, 0).file, *text, "one spelling only");
    }
    let from_history = parse_history(bytes).and_then(|lines| timeline(u32::MAX, lines).checked());
    if let Some(timeline) = from_history.as_ref().ok().filter(|one| !one.ancestors.is_empty()) {
        assert_eq!(timeline.history_file(u32::MAX), text);
    }
    let system = timeline(1, Vec::new()).system;
    if let Some((_, start)) = system.parse_segment_name(&text) {
        assert_eq!(system.segment_start(start), start);
    }
    for timeline in [from_history, Timeline::decode(bytes)].into_iter().flatten() {
        assert_eq!(Timeline::decode(&timeline.encode()).ok().as_ref(), Some(&timeline));
        for number in timeline.numbers().take(8) {
            assert!(timeline.up_to(number).checked().is_ok());
            let end = timeline.covered(&position(number, u64::MAX)).expect("it has this timeline");
            drop((timeline.history_file(number), timeline.system.segment_name(number, end)));
        }
    }
}
