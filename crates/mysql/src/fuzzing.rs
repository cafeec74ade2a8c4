//! Fuzz targets for the binlog that a server sends.

use std::io::Write;

use bytes::Bytes;
use serde::de::IgnoredAny;
use wal::{BinlogPosition, Gtid, Lsn, Timestamp, Transaction, TransactionClass};

use crate::binlog::*;
use crate::capture_filter::{Filter, Scope};
use crate::changes::line::{Opening, RowFormat};
use crate::changes::{Change, Changes, Dialect, Envelope, json};

/// The most that a compressed event may become here.
const EXPANDED_MAX: u64 = 1 << 20;
/// The most that a transaction may hold here.
const TRANSACTION_MAX: usize = 1 << 20;
/// Offset of the length in an event's header.
const LENGTH: usize = 9;
/// Offset of `log_pos` in the header.
const LOG_POS: usize = 13;

/// One event of any type, without its checksum.
pub fn event(bytes: &[u8]) {
    if let Ok(event) = Event::new(Bytes::copy_from_slice(bytes)) {
        read_event(&event, Checksum::None);
        read_event(&event, Checksum::Crc32);
    }
    for checksum in [Checksum::None, Checksum::Crc32] {
        let event = Event::new(Bytes::from(signed(bytes, checksum)));
        let event = event.expect("its length was made right");
        event.verify(checksum).expect("its checksum was made right");
        read_event(&event, checksum);
    }
}

/// Makes an event of the bytes: pads the header with zeros, and corrects the length and checksum.
fn signed(bytes: &[u8], checksum: Checksum) -> Vec<u8> {
    let mut raw = bytes.to_vec();
    raw.resize(raw.len().max(EventHeader::LEN), 0);
    let length = (raw.len() + checksum.len()) as u32;
    raw[LENGTH..LENGTH + 4].copy_from_slice(&length.to_le_bytes());
    if checksum == Checksum::Crc32 {
        let crc = crc32fast::hash(&raw);
        raw.extend_from_slice(&crc.to_le_bytes());
    }
    raw
}

/// Runs every decoder on the event, whatever its type.
pub(crate) fn read_event(event: &Event, checksum: Checksum) {
    let Ok(body) = event.body(checksum) else { return };
    let of_kind = |kind| EventHeader { kind, ..event.header };
    let _ = event.verify(checksum);
    let _ = Rotate::decode(body);
    let _ = Heartbeat::decode(&event.header, body);
    let _ = Heartbeat::decode(&of_kind(EventKind::HEARTBEAT_V2), body);
    let _ = Xid::decode(body);
    for kind in [EventKind::INTVAR, EventKind::RAND, EventKind::USER_VAR] {
        let _ = context_events::ContextEvent::decode(kind, body);
    }
    let _ = context_events::file_block(body);
    if let Ok(load) = context_events::ExecuteLoad::decode(body) {
        assert!(load.query.text.get(load.file_clause).is_some());
    }
    let _ = XaPrepare::decode(body);
    let _ = GtidList::decode(body);
    let _ = FormatDescription::decode(&event.raw);
    let _ = FormatDescription::same_layout(&event.raw, &event.raw);
    let _ = MysqlGtidEvent::decode(&event.header, body);
    let _ = MysqlGtidEvent::decode(&of_kind(EventKind::GTID_TAGGED), body);
    let _ = MariadbGtidEvent::decode(&event.header, body);
    let _ = MysqlGtidSet::decode(body);
    let _ = Payload::decode(body).and_then(|payload| payload.first_event());
    let small = Payload::decode(body).ok().filter(|payload| payload.uncompressed <= EXPANDED_MAX);
    let _ = small.map(|payload| payload.last_event());
    let _ = crate::binlog::Opening::of(&event.raw, checksum);
    if let Ok(expanded) = expand_compressed(event, checksum, EXPANDED_MAX) {
        assert!(expanded.raw.len() <= event.raw.len() + EXPANDED_MAX as usize);
    }
    if let Ok(expanded) = expand_payload(event, checksum, EXPANDED_MAX) {
        let most = EXPANDED_MAX as usize / EventHeader::LEN * (EventHeader::LEN + checksum.len());
        assert!(expanded.len() <= most);
        for inner in events(&expanded) {
            let inner = inner.expect("what was expanded is whole events");
            inner.verify(checksum).expect("each got a checksum");
        }
    }
    if let Ok(query) = QueryEvent::decode(body) {
        let _ = (query.session(), query.role());
    }
    if matches!(event.header.kind, EventKind::QUERY | EventKind::EXECUTE_LOAD_QUERY) {
        feed_statement(event, checksum);
    }
    if let Ok(table) = TableMap::decode(body) {
        let _ = table.metadata();
    }
    if let Ok(rows) = RowsEvent::decode(event.header.kind, body) {
        assert!(rows.columns <= body.len() * 8);
    }
}

/// As the change feed reads a statement: its character set, its kind, its savepoint.
fn feed_statement(event: &Event, checksum: Checksum) {
    for mariadb in [false, true] {
        let scope = Scope { database: Some("d".to_owned()), ..Scope::default() };
        let mut filter =
            Filter::new(scope, Dialect { checksum, mariadb, is_5_7: false }, Default::default());
        filter.apply(Assembled::Piece(event.raw.clone()));
        let open = || Ok(std::iter::once(Ok(event.raw.clone())));
        if let Ok(changes) = Changes::in_chunks(Dialect { checksum, mariadb, is_5_7: false }, open)
        {
            assert!(changes.report_statements(true).convert_charsets(true).count() <= 1);
        }
    }
}

/// Compresses events in both flavors' formats, and checks the round trip.
pub fn payload(bytes: &[u8]) {
    let whole = Bytes::copy_from_slice(bytes);
    let packed = zstd::encode_all(bytes, 1).expect("memory is written to");
    let mut body = vec![2, 1, 0, 3, 9, 254];
    body.extend_from_slice(&(bytes.len() as u64).to_le_bytes());
    body.push(0);
    body.extend_from_slice(&packed);
    let event = made(EventKind::TRANSACTION_PAYLOAD, &body);
    let _ = Payload::decode(event.body(Checksum::None).expect("it has one"))
        .expect("its fields are right")
        .first_event();
    let expanded = expand_payload(&event, Checksum::None, EXPANDED_MAX);
    match events(&whole).try_for_each(|inner| inner.map(drop)) {
        Ok(()) => assert_eq!(expanded.expect("its events are whole"), whole),
        Err(_) => assert!(expanded.is_err(), "an event is not whole"),
    }
    let _ = expand_payload(&event, Checksum::Crc32, EXPANDED_MAX);

    let mut zlib = flate2::write::ZlibEncoder::new(Vec::new(), flate2::Compression::fast());
    let packed = zlib.write_all(bytes).and_then(|()| zlib.finish()).expect("memory is written to");
    // Table id, flags, extra data of version 2, one column; then the length of the rows, and the rows.
    let mut body = vec![1, 0, 0, 0, 0, 0, 0, 0, 2, 0, 1, 1];
    body.push(0x84);
    body.extend_from_slice(&(bytes.len() as u32).to_be_bytes());
    body.extend_from_slice(&packed);
    let event = made(EventKind::WRITE_ROWS_COMPRESSED, &body);
    let expanded = expand_compressed(&event, Checksum::None, EXPANDED_MAX).expect("is whole");
    assert_eq!(expanded.raw[EventHeader::LEN + 12..], *bytes);
}

fn made(kind: EventKind, body: &[u8]) -> Event {
    let mut raw = vec![0; EventHeader::LEN];
    raw[4] = kind.0;
    raw.extend_from_slice(body);
    Event::new(Bytes::from(signed(&raw, Checksum::None))).expect("its length was made right")
}

/// A table map, and rows events of that table, without checksums. The seeds hold real ones.
pub fn rows(bytes: &[u8]) {
    let events = cut(bytes);
    walk_rows(&events, Checksum::None);
    encode_rows(&events);
}

/// Encodes the rows as the change feed does, and checks that every line is JSON with the values that serde gives.
fn encode_rows(events: &[Event]) {
    let expanded = events.iter().filter_map(|event| {
        let event = expand_compressed(event, Checksum::None, EXPANDED_MAX).ok()?;
        let kind = event.header.kind;
        (kind == EventKind::TABLE_MAP || kind.is_rows()).then_some(event.raw)
    });
    let transaction = Transaction {
        class: TransactionClass::Rows,
        start: BinlogPosition::new("b.1", 4),
        end: BinlogPosition::new("b.1", 8),
        gtid: None,
        commit_micros: 0,
        end_crc: 0,
        events: expanded.collect::<Vec<Bytes>>().concat().into(),
    };
    for mariadb in [false, true] {
        let dialect = Dialect { checksum: Checksum::None, mariadb, is_5_7: false };
        let Ok(changes) = Changes::of(&transaction, dialect) else { continue };
        let timestamp = Timestamp::from_bits(1 << 8).expect("is not 0");
        let envelope = Envelope::new(String::new(), Lsn::FIRST, timestamp, &transaction);
        for change in changes.convert_charsets(mariadb).map_while(Result::ok) {
            let Change::Row(row) = change else { continue };
            let mut line = Vec::new();
            let written = Opening::new(&envelope)
                .write((0, true), row.operation.name(), &mut line)
                .and_then(|()| {
                    RowFormat::new(&row.table).write(
                        row.before.as_ref(),
                        row.after.as_ref(),
                        &mut line,
                    )
                });
            written.expect("memory is written to");
            let line = String::from_utf8(line).expect("a line is UTF-8") + "}";
            serde_json::from_str::<IgnoredAny>(&line).expect("a line is JSON");
            let [before, after] =
                [&row.before, &row.after].map(|it| serde_json::to_string(it).expect("plain data"));
            assert!(line.contains(&format!("\"before\":{before},\"after\":{after}")), "{line}");
        }
    }
}

/// A column of MySQL's binary JSON, its length in front, and differences for it.
pub fn json(bytes: &[u8]) {
    let Some((length, bytes)) = bytes.split_first_chunk::<2>() else { return };
    let length = usize::from(u16::from_le_bytes(*length)).min(bytes.len());
    let (document, differences) = bytes.split_at(length);
    let (before, mut text) = (json::document(document), Vec::new());
    let written = json::write_text(document, false, &mut text);
    assert_eq!(written.map(|()| text), before.as_ref().map(json::Json::text));
    let Some(before) = before else { return };
    is_json(&before);
    let listed = json::differences(differences);
    if let Some(after) = json::patch(before, differences) {
        assert!(listed.is_some(), "what is applied is told, too");
        is_json(&after);
    }
}

/// Also checks that the nesting is within a parser's limit.
fn is_json(tree: &json::Json) {
    serde_json::from_str::<IgnoredAny>(&tree.to_string()).expect("its text is JSON");
}

/// Splits the bytes into events. The last one is truncated to fit.
pub fn cut(bytes: &[u8]) -> Vec<Event> {
    let (mut events, mut rest) = (Vec::new(), bytes);
    while rest.len() >= EventHeader::LEN {
        let declared = EventHeader::decode(rest).map_or(0, |header| header.event_len as usize);
        let (raw, remainder) = rest.split_at(declared.clamp(EventHeader::LEN, rest.len()));
        let raw = Bytes::from(signed(raw, Checksum::None));
        events.push(Event::new(raw).expect("its length was made right"));
        rest = remainder;
    }
    events
}

/// Walks every row of `events` with the table map before it.
pub(crate) fn walk_rows(events: &[Event], checksum: Checksum) {
    let mut table = None;
    for event in events {
        let Ok(event) = expand_compressed(event, checksum, EXPANDED_MAX) else { continue };
        let Ok(body) = event.body(checksum) else { continue };
        if event.header.kind == EventKind::TABLE_MAP {
            table = TableMap::decode(body).ok();
            continue;
        }
        let (Some(table), Ok(rows)) = (&mut table, RowsEvent::decode(event.header.kind, body))
        else {
            continue;
        };
        // Make the table ids match, so that the rows are decoded.
        table.table_id = rows.table_id;
        let (mut cells, mut bytes) = (0, 0);
        let walked = rows.walk(table, |cell| {
            cells += 1;
            bytes += cell.value.map_or(0, <[u8]>::len);
            assert!(cell.column < table.columns.len());
        });
        assert!(cells <= (body.len() + 1) * (table.columns.len() + 1) * 8);
        assert!(bytes <= body.len() && walked.unwrap_or_default() <= body.len());
        if let Ok(Some(back)) = inverse(&event, table, checksum) {
            let turn = |event: &Event| inverse(event, table, checksum).ok().flatten();
            let forth = turn(&back).expect("it has the same rows");
            assert_eq!(turn(&forth), Some(back), "taken back twice it is the same");
        }
    }
}

/// A binlog from its format description on, as a dump sends it, with corrected checksums and offsets.
pub fn stream(bytes: &[u8]) {
    for may_skip in [false, true] {
        dump(bytes, may_skip);
    }
}

fn dump(bytes: &[u8], may_skip: bool) {
    let start = BinlogPosition::new("bin.000001", BinlogPosition::FIRST_OFFSET);
    let mut assembler = Assembler::new(AssemblerOptions {
        start: Some(start),
        checksum: Checksum::Crc32,
        may_skip,
        max_transaction_bytes: TRANSACTION_MAX,
    });
    for event in cut(bytes) {
        let mut raw = event.raw.to_vec();
        let format = event.header.kind == EventKind::FORMAT_DESCRIPTION;
        let checksum = if format { Checksum::Crc32 } else { assembler.checksum() };
        let end = assembler.position().offset + (raw.len() + checksum.len()) as u64;
        if event.header.log_pos != 0 && !may_skip {
            raw[LOG_POS..LOG_POS + 4].copy_from_slice(&(end as u32).to_le_bytes());
        }
        let raw = signed(&raw, checksum);
        match assembler.push(&raw, false) {
            Ok(Some(Assembled::Transaction(transaction, _))) => whole(&transaction),
            Ok(_) => {}
            Err(_) => return,
        }
    }
}

/// Checks that a transaction's events are complete, and within the size limit.
fn whole(transaction: &wal::Transaction) {
    assert!(transaction.events.len() <= TRANSACTION_MAX);
    assert!(!transaction.events.is_empty());
    crate::provider::is_transaction(&transaction.events);
    if let Ok(found) = commit::commits(&transaction.events, &transaction.start, Checksum::Crc32) {
        assert!(found.len() <= 1, "one transaction has one GTID event");
        commit::could_all_wait(&found);
    }
    for event in events(&transaction.events) {
        let event = event.expect("a transaction is whole events");
        read_event(&event, Checksum::Crc32);
    }
}

/// GTIDs and sets of both flavors, as text and as MySQL's bytes.
pub fn gtid_set(bytes: &[u8]) {
    if let Ok(set) = MysqlGtidSet::decode(bytes) {
        assert_eq!(MysqlGtidSet::decode(&set.encode()).ok().as_ref(), Some(&set));
        let text = set.to_string();
        assert_eq!(text.parse().ok().as_ref(), Some(&set), "{text}");
    }
    let _ = GtidList::decode(bytes);
    let Ok(text) = std::str::from_utf8(bytes) else { return };
    if let Ok(state) = text.parse::<crate::binlog::GtidState>() {
        let mut filled = state.gaps();
        filled.merge(&state);
        assert!(filled.gaps().is_empty() && state.without(&filled).is_empty());
        assert_eq!(state.to_string().parse(), Ok(state));
    }
    if let Ok(gtid) = text.parse::<Gtid>() {
        assert_eq!(gtid.to_string().parse().as_ref(), Ok(&gtid));
        for mut set in
            [GtidSet::Mysql(MysqlGtidSet::new()), GtidSet::Mariadb(MariadbGtidList::new())]
        {
            assert_eq!(set.add(&gtid), set.contains(&gtid));
        }
    }
    if let Ok(set) = text.parse::<GtidSet>() {
        // The empty text is MySQL's empty set.
        assert!(set.is_empty() || set.to_string().parse().as_ref() == Ok(&set), "{set}");
    }
    let (one, other) = text.split_once(';').unwrap_or((text, text));
    if let (Ok(one), Ok(other)) = (one.parse(), other.parse()) {
        mysql_algebra(&one, &other);
    }
    if let (Ok(one), Ok(other)) = (one.parse(), other.parse()) {
        mariadb_algebra(&one, &other);
    }
}

fn mysql_algebra(one: &MysqlGtidSet, other: &MysqlGtidSet) {
    let (both, either) = (one.intersect(other), one.union(other));
    assert!(one.is_subset(&either) && other.is_subset(&either));
    assert!(both.is_subset(one) && both.is_subset(other));
    assert_eq!(one.subtract(other).union(&both), *one);
    assert_eq!(both, other.intersect(one));
    assert_eq!(MysqlGtidSet::decode(&either.encode()).ok(), Some(either));
}

fn mariadb_algebra(one: &MariadbGtidList, other: &MariadbGtidList) {
    let either = one.union(other);
    assert!(one.is_subset(&either) && other.is_subset(&either));
}
