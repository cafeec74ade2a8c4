//! Simulates a power loss during the recompression, repair and deletion of old segments.

use crate::read::verify::verify_on;
use crate::sim::SimDisk;
use crate::{Codec, Disk, Frame, Log, Lsn, Repairer};

use super::check::{check, crash_randomly, is_same};
use super::crash::{any_subset, each_step};
use super::history::{History, upkeep};
use super::{Random, create, dir, frames, next, open};

#[test]
fn the_history_changes_old_segments() {
    let mut history = History::new();
    let (mut smaller, mut removals, mut first) = (0, 0, Some(Lsn::FIRST));
    for act in upkeep() {
        history.act(act);
        let log = open(&SimDisk::starting_with(history.disk.platter())).unwrap();
        let frames = frames(&log);
        let again = frames.iter().filter(|frame| frame.header().codec == Codec::Zstd);
        smaller = smaller.max(again.count());
        let begins = log.reader().first_lsn().or(first);
        removals += usize::from(begins > first);
        first = begins;
    }
    assert!(smaller >= 3 && removals == 2, "{smaller} smaller, {removals} removals");
}

#[test]
fn nothing_flushed_is_missing_whatever_was_done_to_old_segments() {
    let history = History::of(upkeep());
    let images = any_subset(&history);
    assert!(images > 2000, "{images}");
    each_step(&history, |steps, platter| {
        for sample in 0..2 {
            let seed = (steps as u64) << 8 | sample;
            let image = crash_randomly(platter, &mut Random::new(seed));
            check(image, history.at(steps), &|| format!("step {steps}, seed {seed:#x}"));
        }
    });
}

/// Repairs every corrupt segment from intact frames.
fn repair_all(disk: &SimDisk, sound: &[Frame]) -> usize {
    let repairer = Repairer::open_on(&Disk::simulated(disk), dir()).unwrap();
    let mut repaired = 0;
    while let Some((damage, _)) = repairer.find(Lsn::FIRST).unwrap() {
        let (first, last) = damage.records();
        let mut repair = damage.begin().unwrap();
        for frame in sound.iter().filter(|frame| (first..=last).contains(&frame.last().lsn)) {
            repair.take(frame).unwrap();
        }
        repairer.publish(repair.finish().unwrap()).unwrap();
        repaired += 1;
    }
    repaired
}

fn append(log: &mut Log, bytes: usize, salt: u64) {
    let frame = next(log, 1, bytes, salt);
    log.append(&frame).unwrap();
}

#[test]
fn an_interrupted_repair_is_finished_by_the_next() {
    let disk = SimDisk::new();
    let mut log = create(&disk);
    (0..9).for_each(|salt| append(&mut log, 400, salt));
    log.sync().unwrap();
    let sound = frames(&log);
    let segments = log.reader().segments();
    drop(log);
    // A flipped bit in two sealed segments.
    for segment in &segments[1..3] {
        let file = Disk::simulated(&disk).open_writable(&segment.path).unwrap();
        let mut byte = [0];
        file.read_at(&mut byte, 300).unwrap();
        file.write_at(&[byte[0] ^ 4], 300).unwrap();
        file.sync_all().unwrap();
    }
    let mut platter = disk.platter();
    let disk = SimDisk::starting_with(platter.clone());
    assert_eq!(repair_all(&disk, &sound), 2);
    for (index, step) in disk.journal().iter().enumerate() {
        platter.apply(step);
        for sample in 0..8 {
            let seed = (index as u64) << 8 | sample;
            let again = SimDisk::starting_with(crash_randomly(&platter, &mut Random::new(seed)));
            repair_all(&again, &sound);
            verify_on(&Disk::simulated(&again), dir()).unwrap();
            let found = frames(&open(&again).unwrap());
            assert_eq!(found.len(), sound.len(), "step {index}, seed {seed:#x}");
            assert!(found.iter().zip(&sound).all(|(found, sound)| is_same(found, sound)));
        }
    }
}
