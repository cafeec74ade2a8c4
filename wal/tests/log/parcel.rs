//! Archive objects: a log cut into objects that stand by themselves, and put together again.

use bytes::Bytes;
use wal::{ArchiveObject, Body, ClusterId, Error, Fault, Log, Lsn, Transaction, verify};

use crate::support::*;

/// Two epochs, some segments each.
fn long(folder: &Folder) -> Log {
    let mut log = folder.create();
    for (term, count) in [(1, 30), (2, 25)] {
        append(&mut log, epoch(term), &[Body::EpochStart(epoch_start("s1"))]);
        for number in 1..=count {
            let number = u64::from(term) * 100 + number;
            let one = Transaction { events: noise(number, 300), ..transaction(number, 0) };
            let two = Body::Transaction(hexadecimal(number, 300));
            append(&mut log, epoch(term), &[Body::Transaction(one), two]);
        }
    }
    log.sync().unwrap();
    log
}

/// From record `first` to the end, each of some frames.
fn packed(log: &Log, first: Lsn) -> Vec<ArchiveObject> {
    let (reader, tail) = (log.reader(), log.tail().unwrap().lsn);
    let (mut next, mut parcels) = (first, Vec::new());
    while let Some(parcel) = reader.archive_object(next, tail, 5000, 3, |_| true).unwrap() {
        next = parcel.label().last.lsn.next();
        parcels.push(parcel);
    }
    parcels
}

fn read(parcel: &ArchiveObject) -> ArchiveObject {
    ArchiveObject::read("one", parcel.bytes().clone(), CLUSTER).unwrap()
}

#[test]
fn a_log_comes_back_from_its_parcels() {
    let folder = Folder::fast();
    let log = long(&folder);
    let parcels = packed(&log, lsn(1));
    assert!(parcels.len() > 6, "{}", parcels.len());
    let labels: Vec<_> = parcels.iter().map(|parcel| *parcel.label()).collect();
    assert!(labels.iter().any(|label| label.last.lsn == lsn(61)), "one ends with its epoch");
    let other = Folder::fast();
    let mut made = other.create();
    for parcel in &parcels {
        let again = read(parcel);
        assert_eq!(again.label(), parcel.label());
        made.take(&again).unwrap();
    }
    made.take(&parcels[2]).unwrap();
    made.sync().unwrap();
    assert_eq!(read_all(&made), read_all(&log));
    let end = |log: &Log| (log.tail(), log.chain(), log.epochs(), log.context());
    assert_eq!(end(&made), end(&log));
    drop(made);
    verify(&other.path).unwrap();
}

/// From any archive object on, also out of a log whose first segments are gone.
#[test]
fn a_log_may_begin_with_any_parcel() {
    let folder = Folder::fast();
    let log = long(&folder);
    let (all, epochs, context) = (read_all(&log), log.epochs(), log.context());
    let mut parcels = packed(&log, lsn(1));
    let reader = log.reader();
    log.remover().remove_before(lsn(50)).unwrap().finish().unwrap();
    let first = reader.first_lsn().unwrap();
    assert!(first > lsn(1));
    parcels.extend(packed(&log, first));
    assert!(matches!(reader.before(first.previous().unwrap()), Err(Error::Gone { .. })));
    for (index, parcel) in parcels.iter().enumerate() {
        let other = Folder::fast();
        let mut made = other.create();
        parcels[index..].iter().for_each(|parcel| match made.take(&read(parcel)) {
            Ok(()) => {}
            Err(error) => panic!("{:?}: {error}", parcel.label()),
        });
        assert_eq!(read_all(&made), all[parcel.label().first.get() as usize - 1..]);
        assert_eq!((made.epochs(), made.context()), (epochs.clone(), context.clone()));
        let format = made.reader().format_at(lsn(111)).unwrap();
        assert_eq!(format, reader.format_at(lsn(111)).unwrap());
    }
}

#[test]
fn what_does_not_follow_is_refused() {
    let folder = Folder::fast();
    let log = long(&folder);
    let parcels = packed(&log, lsn(1));
    let (reader, tail) = (log.reader(), log.tail().unwrap().lsn);
    let within = reader.archive_object(lsn(3), tail, 5000, 3, |_| true);
    assert!(matches!(within, Err(Error::NotABoundary(_))), "a frame holds records 2 and 3");
    assert!(
        reader.archive_object(lsn(2), lsn(2), 1, 3, |_| true).unwrap().is_none(),
        "half a frame"
    );
    assert!(reader.archive_object(lsn(1), tail, 5000, 3, |_| false).unwrap().is_none());
    let other = Folder::fast();
    let mut made = other.create();
    made.take(&parcels[0]).unwrap();
    let skipped = made.take(&parcels[2]);
    assert!(matches!(skipped, Err(Error::Refused(Fault::Lsn { .. }))), "{skipped:?}");
    let foreign = ClusterId::from_bytes([8; 16]);
    let found = ArchiveObject::read("one", parcels[0].bytes().clone(), foreign).map(drop);
    assert_eq!(damage(found), ("one".to_owned(), 0));
}

/// Whatever happens to an object is found, wherever it happens.
#[test]
fn every_flipped_byte_and_every_cut_is_found() {
    let folder = Folder::fast();
    let log = long(&folder);
    for parcel in &packed(&log, lsn(1))[..2] {
        let bytes = parcel.bytes();
        for at in 0..bytes.len() {
            let mut flipped = bytes.to_vec();
            flipped[at] ^= 0x10;
            assert!(ArchiveObject::read("one", flipped.into(), CLUSTER).is_err(), "byte {at}");
            let cut = bytes.slice(..at);
            assert!(ArchiveObject::read("one", cut, CLUSTER).is_err(), "cut at {at}");
        }
        let longer = Bytes::from([&bytes[..], &[0]].concat());
        assert!(ArchiveObject::read("one", longer, CLUSTER).is_err());
    }
}
