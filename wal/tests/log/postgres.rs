//! Version 3: the log of a PostgreSQL source.

use std::fs;
use std::path::Path;

use bytes::Bytes;
use wal::postgres::{Piece, holds_wal, position};
use wal::{
    ArchiveObject, Body, EpochStart, Find, Frame, Log, Lsn, Transaction, TransactionClass, verify,
};

use crate::repair::mend;
use crate::support::*;

const START: u64 = 0x100_0000;
const PIECE: u64 = 504;

/// Where piece `number` of a timeline starts.
fn at(number: u64) -> u64 {
    START + number * PIECE
}

fn piece(timeline: u32, number: u64) -> Piece {
    Piece {
        timeline,
        start: at(number),
        complete: at(number + 1) - number % 3 * 200,
        sent_micros: 1_700_000_000_000_000 + number as i64,
        page_crc: number as u32,
        bytes: hexadecimal(number + u64::from(timeline), PIECE as usize).events,
    }
}

/// Of timeline 1, or of timeline 2 if there is a `fork`.
fn description(fork: Option<u64>) -> Bytes {
    let system = r#""system_id":"7","major":18,"segment_bytes":16777216,"page_bytes":8192"#;
    let rest = fork.map_or(r#"1,"ancestors":[],"writers":{"1":"s1"}"#.to_owned(), |end| {
        format!(r#"2,"ancestors":[{{"timeline":1,"end":{end},"reason":""}}],"writers":{{"1":"s1","2":"s2"}}"#)
    });
    format!(r#"{{{system},"timeline":{rest}}}"#).into()
}

fn start(member: &str, offset: u64, end_crc: Option<u32>) -> Body {
    Body::EpochStart(EpochStart {
        member: member.to_owned(),
        server_uuid: "7".to_owned(),
        server_version: "18.1".to_owned(),
        position: position(1, offset),
        last_gtid: None,
        end_crc,
        format_description: description(None),
    })
}

fn switch(fork: u64) -> Body {
    Body::FormatDescription { position: position(2, fork), event: description(Some(fork)) }
}

/// Two epochs and timelines with `count` pieces each. The second timeline forks two pieces below the end of the first.
/// The golden log holds these exact bytes.
pub fn fill(log: &mut Log, count: u64) {
    append(log, epoch(1), &[start("s1", START, None)]);
    for number in 0..count {
        append(log, epoch(1), &[piece(1, number).body()]);
    }
    append(log, epoch(2), &[start("s2", at(count), Some(count as u32 - 1))]);
    append(log, epoch(2), &[switch(at(count - 2))]);
    for number in count - 2..2 * count - 2 {
        let heartbeat = Body::Heartbeat { closed: log.last_timestamp().unwrap() };
        append(log, epoch(2), &[piece(2, number).body(), heartbeat]);
    }
    log.sync().unwrap();
}

/// With 30 pieces: those of timeline 1 are records 2 to 31, the switch is 33, and every second record from 34 a piece.
fn long(folder: &Folder) -> Log {
    let mut log = folder.create();
    fill(&mut log, 30);
    log
}

fn assert_version_3(folder: &Folder) {
    for path in folder.segments() {
        assert_eq!(fs::read(&path).unwrap()[8..10], [3, 0], "{}", name(&path));
    }
    verify(&folder.path).unwrap();
}

fn set_version(path: &Path, version: u8) {
    let mut bytes = fs::read(path).unwrap();
    bytes[8] = version;
    let length = u32::from_le_bytes(bytes[12..16].try_into().unwrap()) as usize;
    let crc = crc32fast::hash(&bytes[..length - 4]);
    bytes[length - 4..length].copy_from_slice(&crc.to_le_bytes());
    fs::write(path, bytes).unwrap();
}

#[test]
fn a_piece_takes_few_bytes_and_whatever_only_resembles_one_is_kept_as_it_is() {
    let folder = Folder::fast();
    let log = folder.create();
    let Body::Transaction(plain) = piece(1, 0).body() else { panic!("a transaction") };
    let frame = next_frame(&log, epoch(1), &[piece(1, 0).body()]);
    // Length, kind, timestamp, timeline, start, time, CRC and the incomplete record's length.
    assert!(u64::from(frame.header().raw_len) <= PIECE + 2 + 1 + 3 + 1 + 4 + 8 + 4 + 1);
    let bodies = [
        Piece { timeline: u32::MAX, start: u64::MAX - PIECE, complete: 0, ..piece(1, 0) }.body(),
        Piece { bytes: Bytes::new(), complete: START, ..piece(1, 0) }.body(),
        Body::Transaction(Transaction { end: position(2, at(1)), ..plain.clone() }),
        Body::Transaction(Transaction { end: position(1, at(2)), ..plain.clone() }),
        Body::Transaction(Transaction { gtid: Some(mariadb(1)), ..plain.clone() }),
        Body::Transaction(Transaction { class: TransactionClass::Ddl, ..plain.clone() }),
        Body::Transaction(Transaction { events: Bytes::new(), ..plain.clone() }),
        Body::ChunkEnd(plain),
        switch(START),
    ];
    let frame = Frame::decode(next_frame(&log, epoch(1), &bodies).bytes().clone()).unwrap();
    assert!(frame.records().unwrap().iter().map(|record| &record.body).eq(&bodies));
}

#[test]
fn locations_are_found_on_their_own_timeline_in_every_segment_and_after_retention() {
    let folder = Folder::fast();
    let check = |log: &Log| {
        let reader = log.reader();
        let find =
            |timeline, offset| reader.find(&Find::Position(position(timeline, offset))).unwrap();
        let first = (0..30).map(|number| (1, number, 2 + number));
        for (timeline, number, record) in
            first.chain((28..58).map(|number| (2, number, 2 * number - 22)))
        {
            let expected = Some(lsn(record)).filter(|record| Some(*record) >= reader.first_lsn());
            assert_eq!(
                [find(timeline, at(number) + 1), find(timeline, at(number + 1))],
                [expected; 2]
            );
        }
        let switch = Some(lsn(33)).filter(|record| Some(*record) >= reader.first_lsn());
        assert_eq!(find(2, at(28)), switch);
        assert_eq!(
            [find(1, at(30) + 1), find(2, at(28) - 1), find(2, at(58) + 1), find(3, at(40))],
            [None; 4]
        );
        assert_eq!(reader.format_at(lsn(93)).unwrap(), (lsn(33), description(Some(at(28)))));
        let context = log.context().unwrap();
        assert_eq!((context.position, context.end_crc), (position(2, at(58)), Some(57)));
        assert_eq!(context.last_transaction, Some((lsn(92), position(2, at(57)))));
        assert!(holds_wal(&reader));
    };
    let log = long(&folder);
    assert!(folder.segments().len() > 8);
    check(&log);
    log.reader().index_sealed(usize::MAX).unwrap();
    drop(log);
    for keep in [1, 20, 70] {
        let log = folder.open();
        log.remover().remove_before(lsn(keep)).unwrap().finish().unwrap();
        assert!(log.reader().first_lsn().unwrap().get() + 20 > keep);
        check(&log);
        drop(log);
        check(&folder.open());
    }
    assert!(!holds_wal(&filled(&Folder::fast(), 3, 10).reader()));
}

#[test]
fn segments_keep_version_3_through_repair_recompression_truncation_and_the_archive() {
    let (one, other, restored) = (Folder::fast(), Folder::fast(), Folder::fast());
    let records = read_all(&long(&one));
    drop(long(&other));
    assert_version_3(&one);
    for path in &one.segments()[..2] {
        let sound = fs::read(path).unwrap();
        overwrite(path, 30, &[sound[30] ^ 1]);
        assert_eq!(mend(&one.path, &other.path).unwrap(), [name(path)]);
        assert!(fs::read(path).unwrap() == sound);
    }
    let mut log = one.open();
    for (_, base) in log.recompressor().candidates() {
        log.recompressor().recompress(base, 3, |_| true).unwrap();
    }
    assert_version_3(&one);

    let mut copy = restored.create();
    let mut next = lsn(10);
    while let Some(parcel) = log.reader().archive_object(next, lsn(93), 5000, 3, |_| true).unwrap()
    {
        copy.take(&ArchiveObject::read("object", parcel.bytes().clone(), CLUSTER).unwrap())
            .unwrap();
        next = parcel.label().last.lsn.next();
    }
    copy.sync().unwrap();
    assert_eq!((&read_all(&copy)[..], copy.context()), (&records[9..], log.context()));
    assert_eq!(copy.reader().format_at(lsn(10)).unwrap(), (Lsn::FIRST, description(None)));
    assert_version_3(&restored);

    log.truncate_after(Some(lsn(33))).unwrap();
    let context = log.context().unwrap();
    assert_eq!((context.position, context.end_crc), (position(2, at(28)), None));
    append(&mut log, epoch(2), &[piece(2, 28).body()]);
    log.sync().unwrap();
    assert_version_3(&one);
}

#[test]
fn wal_in_an_older_segment_is_corruption_and_can_be_repaired() {
    let (one, other) = (Folder::fast(), Folder::fast());
    drop((long(&one), long(&other)));
    let refusal = "bad kind: it needs a version 3 segment";
    // The second record of these is a piece, and a timeline switch.
    for base in [1, 32] {
        let path = one.path.join(format!("{base:020}.seg"));
        set_version(&path, 2);
        assert_eq!(damage(verify(&one.path)), (name(&path), frames_in(&path)[1].0));
        let error = one.open().recompressor().recompress(lsn(base), 1, |_| true).unwrap_err();
        assert!(error.to_string().contains(refusal), "{error}");
        assert_eq!(mend(&one.path, &other.path).unwrap(), [name(&path)]);
        assert_version_3(&one);
    }
    set_version(&one.segments().pop().unwrap(), 2);
    let error = Log::open(&one.path, SMALL).err().unwrap();
    assert!(error.to_string().contains(refusal), "{error}");
}
