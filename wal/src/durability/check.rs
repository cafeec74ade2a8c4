//! Checks that a log keeps its guarantees after a crash.

use crate::read::verify::verify_on;
use crate::sim::{Fate, Platter, SimDisk};
use crate::{Disk, Error, Frame};

use super::history::Mark;
use super::{Random, create, dir, frames, next, open};

/// Opens the log on `platter` and checks that every flushed frame is there, and no frame that was not
/// appended. Then appends a frame, which must survive another crash. Returns the disk as it was after the
/// first recovery.
pub fn check(platter: Platter, mark: &Mark, what: &dyn Fn() -> String) -> SimDisk {
    let disk = SimDisk::starting_with(platter);
    let mut log = match open(&disk) {
        Ok(log) => log,
        Err(Error::NotALog(_)) if !mark.created => create(&disk),
        Err(error) => panic!("{}: {error}", what()),
    };
    let opened = SimDisk::starting_with(disk.platter());
    let found = frames(&log);
    let end = log.tail().map_or(0, |tail| tail.lsn.get() as usize);
    let gone = end - found.len();
    assert!(gone <= mark.gone, "{}: {gone} frames are gone", what());
    assert!(end >= mark.must, "{}: {end} of {} frames", what(), mark.must);
    assert!(end <= mark.may.len(), "{}: {end} frames are too many", what());
    for (found, expected) in found.iter().zip(mark.may.iter().skip(gone)) {
        assert!(is_same(found, expected), "{}: another frame", what());
    }
    assert_eq!(log.flushed(), log.tail(), "{}", what());
    let epoch = log.tail().map_or(1, |tail| tail.epoch.get());
    // The same epoch, or a new one.
    let frame = next(&log, epoch + (found.len() as u32 % 2), 30, 999);
    log.append(&frame).and_then(|()| log.sync()).unwrap_or_else(|error| {
        panic!("{}: cannot go on: {error}", what());
    });
    drop(log);
    let after = SimDisk::starting_with(disk.platter().crashed(|_| Fate::Lost));
    let log = open(&after).unwrap_or_else(|error| panic!("{}: then {error}", what()));
    let all = frames(&log);
    assert_eq!(all.len(), found.len() + 1, "{}: after one more", what());
    let expected = mark.may.iter().skip(gone).take(found.len()).chain([&frame]);
    assert!(all.iter().zip(expected).all(|(found, expected)| is_same(found, expected)));
    drop(log);
    let verified = verify_on(&Disk::simulated(&after), dir());
    let verified = verified.unwrap_or_else(|error| panic!("{}: verify: {error}", what()));
    assert_eq!((verified.frames, verified.unflushed_bytes), (all.len() as u64, 0), "{}", what());
    opened
}

/// Whether the frames have the same records. A recompressed frame has different bytes.
pub fn is_same(one: &Frame, other: &Frame) -> bool {
    let records = |frame: &Frame| frame.records().unwrap();
    one.bytes() == other.bytes()
        || one.header().chain == other.header().chain && records(one) == records(other)
}

/// Crashes with a random fate for each pending change.
pub fn crash_randomly(platter: &Platter, random: &mut Random) -> Platter {
    let pending = platter.pending();
    let fates: Vec<(u64, Fate)> = pending
        .iter()
        .map(|change| {
            let part = random.below(change.bytes);
            let fate = match random.below(if change.bytes < 2 || change.whole { 2 } else { 4 }) {
                0 => Fate::Kept,
                1 => Fate::Lost,
                2 => Fate::First(part),
                _ => Fate::Behind(part),
            };
            (change.step, fate)
        })
        .collect();
    platter.crashed(|step| fate_of(&fates, step))
}

/// Changes to files without a name are not listed, and count as lost.
pub fn fate_of(fates: &[(u64, Fate)], step: u64) -> Fate {
    let fate = fates.iter().find(|(other, _)| *other == step);
    fate.map_or(Fate::Lost, |(_, fate)| fate.clone())
}
