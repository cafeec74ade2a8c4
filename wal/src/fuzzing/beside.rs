//! Fuzzes the files beside the segments: indexes, which must not be trusted, and `beginning`.

use std::fs;

use bytes::Bytes;

use super::{CLUSTER, Folder, OPTIONS, get, put, sign};
use crate::verify;
use crate::{
    Beginning, BinlogPosition, Body, ClusterId, Epoch, EpochStart, Find, FrameBuilder, Gtid, Log,
    LogReader, Lsn, Record, Timestamp, Transaction, TransactionClass,
};

/// The number of records in the log under test: more than one segment holds.
const RECORDS: u64 = 12;

/// The index of an intact log's first segment: unchanged, and with the fields corrected that tie it to the
/// segment. A bad index may hide a record, but must never yield a wrong one.
pub fn index(bytes: &[u8]) {
    let folder = Folder::new(CLUSTER);
    let mut log = Log::open(&folder.0, OPTIONS).expect("it was just made");
    (1..=RECORDS).for_each(|number| append(&mut log, &transaction(number)));
    let records = super::all_records(&log.reader()).expect("it is sound");
    let path = log.reader().segments()[0].path.with_extension("idx");
    for index in [bytes.to_vec(), tied(&log, bytes)] {
        fs::write(&path, index).expect("the temporary folder can be written");
        let reader = LogReader::open(&folder.0).expect("an index is nothing that it needs");
        records.iter().for_each(|record| ask(&reader, record));
    }
}

fn append(log: &mut Log, body: &Body) {
    let mut builder = FrameBuilder::new();
    let counter = log.last_timestamp().map_or(0, Timestamp::counter) + 10;
    let pushed = builder.push(Timestamp::new(counter, 0).expect("is small"), body);
    pushed.expect("is small");
    let (epoch, last) = log.tail().map_or((Epoch::FIRST, None), |at| (at.epoch, Some(at.lsn)));
    let frame = builder.seal(epoch, Lsn::after(last), log.chain()).expect("holds a record");
    log.append(&frame).expect("is the next one");
}

fn transaction(number: u64) -> Body {
    let mut state = number;
    let noise = std::iter::repeat_with(|| {
        state = state.wrapping_mul(6_364_136_223_846_793_005).wrapping_add(1);
        (state >> 56) as u8
    });
    Body::Transaction(Transaction {
        class: TransactionClass::Rows,
        start: BinlogPosition::new("bin.000007", number * 100),
        end: BinlogPosition::new("bin.000007", number * 100 + 90),
        gtid: Some(Gtid::Mariadb { domain: 0, server: 1, sequence: number }),
        commit_micros: number.cast_signed() * 1000,
        end_crc: 0,
        events: noise.take(500).collect::<Vec<u8>>().into(),
    })
}

/// Epoch, chains, records, length and checksum as the log's first segment has them. `FORMAT.md`, "Index".
fn tied(log: &Log, bytes: &[u8]) -> Vec<u8> {
    let mut index = bytes.to_vec();
    let first = &log.reader().segments()[0];
    let last = first.last_lsn.expect("it is sealed");
    let frame = |lsn| log.reader().frame_at(lsn).expect("is sound").expect("is there");
    let (begin, end) = (frame(first.base_lsn), frame(last));
    if index.len() >= 64 {
        put(&mut index, 12, CLUSTER.bytes());
        put(&mut index, 28, &first.epoch.get().to_le_bytes());
        put(&mut index, 32, &begin.header().prev_chain.to_le_bytes());
        put(&mut index, 36, &end.header().chain.to_le_bytes());
        put(&mut index, 40, &first.base_lsn.get().to_le_bytes());
        put(&mut index, 48, &last.get().to_le_bytes());
        put(&mut index, 56, &first.bytes.to_le_bytes());
    }
    sign(&mut index);
    index
}

fn ask(reader: &LogReader, record: &Record) {
    let Body::Transaction(one) = &record.body else { return };
    let found = |what: Find| reader.find(&what).expect("the log is sound");
    assert_eq!(reader.record_at(record.lsn).expect("the log is sound").as_ref(), Some(record));
    assert_eq!(found(Find::Lsn(record.lsn)), Some(record.lsn));
    assert_eq!(found(Find::Timestamp(record.timestamp)), Some(record.lsn));
    let hidden_or = |lsn: Option<Lsn>| assert!(lsn.is_none_or(|lsn| lsn == record.lsn));
    hidden_or(found(Find::Position(one.end.clone())));
    hidden_or(one.gtid.clone().and_then(|gtid| found(Find::Gtid(gtid))));
    assert!(found(Find::WallClock(one.commit_micros)).is_none_or(|lsn| lsn >= record.lsn));
}

/// The file `beginning`, which is also sent to start another member's empty log. Either it is refused, or a
/// log can begin there and take appends.
pub fn beginning(bytes: &[u8]) {
    let mut signed = bytes.to_vec();
    sign(&mut signed);
    let cluster = ClusterId::from_bytes(get(bytes, 12));
    for bytes in [bytes, &signed] {
        let Ok(read) = Beginning::decode(bytes, cluster) else { continue };
        let again = Beginning::decode(&read.encode(), cluster);
        assert_eq!(again.expect("what was written is read"), read);
        begin(cluster, read);
    }
}

fn begin(cluster: ClusterId, beginning: Beginning) {
    let folder = Folder::new(cluster);
    let last = beginning.last();
    let mut log = Log::open(&folder.0, OPTIONS).expect("it was just made");
    log.begin(beginning).expect("an empty log begins anywhere");
    let after = log.last_timestamp().and_then(|before| before.bits().checked_add(1));
    let (Some(after), true) = (after.and_then(Timestamp::from_bits), last.lsn < last.lsn.next())
    else {
        // No LSN or timestamp follows the largest one.
        return;
    };
    let mut builder = FrameBuilder::new();
    let start = Body::EpochStart(EpochStart {
        member: "m".to_owned(),
        server_uuid: "u".to_owned(),
        server_version: "v".to_owned(),
        position: BinlogPosition::new("b.1", 4),
        last_gtid: None,
        end_crc: None,
        format_description: Bytes::from_static(b"format"),
    });
    builder.push(after, &start).expect("is small");
    let frame = builder.seal(last.epoch, last.lsn.next(), log.chain()).expect("holds a record");
    log.append(&frame).expect("is the next one");
    drop(log);
    let log = Log::open(&folder.0, OPTIONS).expect("what it wrote is read");
    assert_eq!(log.tail(), Some(frame.last()));
    assert_eq!(log.reader().format_at(last.lsn.next()).expect("is there").1, b"format"[..]);
    drop(log);
    assert_eq!(verify(&folder.0).expect("what it wrote is sound").records, 1);
}
