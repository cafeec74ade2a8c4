//! Retention: the oldest segments go, and what is left is a log.

use wal::{
    Beginning, BinlogPosition, Body, Error, Find, LogPoint, LogReader, Timestamp, Transaction,
    verify,
};

use crate::support::*;

/// Three epochs, several segments each.
fn long(folder: &Folder) -> wal::Log {
    let mut log = folder.create();
    for (term, count) in [(1, 40), (2, 30), (3, 30)] {
        append(&mut log, epoch(term), &[Body::EpochStart(epoch_start("s1"))]);
        for number in 1..=count {
            let number = u64::from(term) * 100 + number;
            let one = Transaction { events: noise(number, 700), ..transaction(number, 0) };
            append(&mut log, epoch(term), &[Body::Transaction(one)]);
        }
    }
    log.sync().unwrap();
    log
}

#[test]
fn old_segments_go_and_the_rest_is_as_before() {
    let folder = Folder::fast();
    let log = long(&folder);
    let all = read_all(&log);
    let (epochs, reader) = (log.epochs(), log.reader());
    log.reader().index_sealed(usize::MAX).unwrap();
    let mut old = reader.cursor(lsn(1)).unwrap();
    old.next_frame(lsn(1)).unwrap().unwrap();
    for keep in [1, 30, 60, 95] {
        let format = reader.format_at(lsn(100)).unwrap();
        log.remover().remove_before(lsn(keep)).unwrap().finish().unwrap();
        let first = log.reader().first_lsn().unwrap();
        assert!(first <= lsn(keep), "nothing that is to be kept went");
        let second = reader.segments()[1].base_lsn;
        assert!(second > lsn(keep), "and all the rest did");
        assert_eq!(read_all(&log), all[first.get() as usize - 1..]);
        assert_eq!(log.epochs(), epochs, "how epochs ended is still known");
        assert_eq!(reader.format_at(lsn(100)).unwrap(), format);
        assert_eq!(reader.format_at(first).unwrap().1, format.1);
        verify(&folder.path).unwrap();
        let opened = LogReader::open(&folder.path).unwrap();
        assert_eq!((opened.first_lsn(), opened.epochs()), (Some(first), epochs.clone()));
    }
    assert!(matches!(reader.cursor(lsn(1)), Err(Error::Gone { .. })));
    assert!(matches!(old.next_frame(lsn(50)), Err(Error::Gone { .. })));
    assert!(matches!(reader.find(&Find::Lsn(lsn(1))), Err(Error::Gone { .. })));
    let early = Find::Timestamp(Timestamp::from_bits(1 << 8).unwrap());
    assert!(matches!(reader.find(&early), Err(Error::Gone { .. })));
    assert_eq!(reader.find(&Find::Gtid(mariadb(330))).unwrap(), Some(lsn(103)));
    drop(log);
    let mut log = folder.open();
    assert_eq!(
        (log.epochs(), log.tail()),
        (epochs, Some(LogPoint { epoch: epoch(3), lsn: lsn(103) }))
    );
    append(&mut log, epoch(3), &[Body::Transaction(transaction(999, 10))]);
}

#[test]
fn a_reader_in_another_process_follows_the_removal() {
    let folder = Folder::fast();
    let log = long(&folder);
    let opened = [(); 3].map(|()| LogReader::open(&folder.path).unwrap());
    let (format, epochs) = (log.reader().format_at(lsn(100)).unwrap(), log.epochs());
    log.remover().remove_before(lsn(95)).unwrap().finish().unwrap();
    let first = log.reader().first_lsn().unwrap();
    let read = opened[0].cursor(lsn(2)).unwrap().next_frame(lsn(2));
    assert!(matches!(read, Err(Error::Gone { first: found }) if found == first), "{read:?}");
    assert_eq!((opened[0].first_lsn(), opened[0].epochs()), (Some(first), epochs));
    // These read deleted segments on their way to a record that is kept.
    assert_eq!(opened[1].format_at(lsn(100)).unwrap(), format);
    assert_eq!(opened[2].find(&Find::Gtid(mariadb(101))).unwrap(), None);
}

#[test]
fn the_newest_segment_stays_and_nothing_is_cut_below_the_beginning() {
    let folder = Folder::fast();
    let mut log = long(&folder);
    log.remover().remove_before(lsn(10_000)).unwrap().finish().unwrap();
    let left = log.reader().segments();
    assert_eq!(left.len(), 1);
    let first = left[0].base_lsn;
    assert!(matches!(log.truncate_after(None), Err(Error::Gone { .. })));
    assert!(matches!(log.truncate_after(Some(lsn(50))), Err(Error::Gone { .. })));
    // Down to where it begins: then the next record is the first one, as before.
    log.truncate_after(first.previous()).unwrap();
    assert_eq!(log.tail().map(|tail| tail.lsn), first.previous());
    append(&mut log, epoch(4), &[Body::EpochStart(epoch_start("s3"))]);
    log.sync().unwrap();
    drop(log);
    let log = folder.open();
    assert_eq!(log.reader().first_lsn(), Some(first));
    assert_eq!(log.tail(), Some(LogPoint { epoch: epoch(4), lsn: first }));
}

/// A removal that broke off behind any of its steps: the beginning is written, and some files are
/// gone. What is left opens, is dense, and the next removal goes on.
#[test]
fn a_removal_may_break_off_anywhere() {
    let whole = Folder::fast();
    drop(long(&whole));
    let segments = whole.segments();
    for (gone, begins) in segments.iter().enumerate().take(6) {
        let folder = Folder::fast();
        let log = long(&folder);
        let all = read_all(&log);
        let removal = log.remover().remove_before(lsn(60)).unwrap();
        assert!(removal.segments() > 5 && removal.bytes() > 10_000);
        drop((removal, log));
        for path in &folder.segments()[..gone] {
            std::fs::remove_file(path).unwrap();
        }
        let log = folder.open();
        let first = log.reader().first_lsn().unwrap();
        assert_eq!(name(begins), format!("{:020}.seg", first.get()));
        assert_eq!(read_all(&log), all[first.get() as usize - 1..]);
        assert_eq!(log.epochs().len(), 3);
        verify(&folder.path).unwrap();
        log.remover().remove_before(lsn(60)).unwrap().finish().unwrap();
        assert!(log.reader().first_lsn().unwrap() > lsn(50));
        verify(&folder.path).unwrap();
    }
}

/// A crash, or a reader in another process, finds any number of a deletion's files gone. The intact log is the oracle.
#[test]
fn an_unfinished_deletion_leaves_a_log_that_can_be_archived_and_deleted() {
    let intact = Folder::fast();
    let oracle = long(&intact).reader().clone();
    let bases: Vec<_> = oracle.segments().iter().map(|segment| segment.base_lsn).collect();
    let kept = bases.iter().rposition(|base| *base <= lsn(60)).unwrap();
    let mut refused = 0;
    for gone in 0..=kept {
        let folder = Folder::fast();
        drop(long(&folder).remover().remove_before(lsn(60)).unwrap());
        for path in &folder.segments()[..gone] {
            std::fs::remove_file(path).unwrap();
        }
        let reader = LogReader::open(&folder.path).unwrap();
        for &base in &bases[gone..] {
            match reader.before(base) {
                Ok(before) => assert_eq!(before, oracle.before(base).unwrap(), "{gone}, {base}"),
                // Only the format description of epoch 1 is deleted and not saved.
                Err(Error::Gone { first }) if base <= lsn(42) && base < first => {
                    assert_eq!(Some(first), bases.iter().copied().find(|base| *base > lsn(42)));
                    refused += 1;
                }
                Err(error) => panic!("{gone} files gone, at {base}: {error}"),
            }
        }
        for &keep in &bases[gone..=kept] {
            let log = folder.open();
            log.remover().remove_before(keep).unwrap().finish().unwrap();
            assert_eq!(log.reader().first_lsn(), Some(keep));
            assert_eq!(
                log.reader().before(bases[kept]).unwrap(),
                oracle.before(bases[kept]).unwrap()
            );
            verify(&folder.path).unwrap();
        }
    }
    assert!(refused > 0);
}

#[test]
fn segments_that_went_by_themselves_are_damage() {
    let folder = Folder::fast();
    drop(long(&folder));
    std::fs::remove_file(&folder.segments()[0]).unwrap();
    assert!(matches!(verify(&folder.path), Err(Error::Damaged { .. })));
    assert!(matches!(LogReader::open(&folder.path), Err(Error::Damaged { .. })));
}

#[test]
fn an_empty_log_begins_where_another_one_does() {
    let (from, to) = (Folder::fast(), Folder::fast());
    let log = long(&from);
    log.remover().remove_before(lsn(60)).unwrap().finish().unwrap();
    let bytes = log.reader().beginning().unwrap().encode();
    for at in 0..bytes.len() {
        let mut flipped = bytes.clone();
        flipped[at] ^= 1 << (at % 8);
        assert!(Beginning::decode(&flipped, CLUSTER).is_err(), "byte {at}");
        assert!(Beginning::decode(&bytes[..at], CLUSTER).is_err(), "cut at {at}");
    }
    let beginning = Beginning::decode(&bytes, CLUSTER).unwrap();
    let mut new = to.create();
    new.begin(beginning.clone()).unwrap();
    // What it begins with outlives a restart before the first record.
    drop(new);
    let mut new = to.open();
    assert_eq!(new.tail(), Some(beginning.last()));
    assert_eq!((new.flushed(), new.reader().first_lsn()), (new.tail(), None));
    let reader = log.reader();
    let mut cursor = reader.cursor(reader.first_lsn().unwrap()).unwrap();
    while let Some(frame) = cursor.next_frame(lsn(103)).unwrap() {
        new.append(&frame).unwrap();
    }
    new.sync().unwrap();
    assert_eq!(read_all(&new), read_all(&log));
    assert_eq!((new.epochs(), new.context()), (log.epochs(), log.context()));
    assert_eq!(new.reader().format_at(lsn(60)).unwrap(), reader.format_at(lsn(60)).unwrap());
    verify(&to.path).unwrap();
    assert!(matches!(new.begin(beginning), Err(Error::Refused(_))), "it has records");
    let position = BinlogPosition::new("bin.000007", 330 * 1000 + 1);
    assert_eq!(new.reader().find(&Find::Position(position)).unwrap(), Some(lsn(103)));
}
