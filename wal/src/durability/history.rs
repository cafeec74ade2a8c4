//! Runs a script against a log, and records for each disk step what must survive a crash.

use std::sync::Arc;

use crate::sim::SimDisk;
use crate::{Frame, Log, Lsn};

use super::{create, frames, next, open, start};

/// The expectations from one disk step until the next mark.
#[derive(Clone)]
pub struct Mark {
    pub step: usize,
    /// `create` has returned.
    pub created: bool,
    /// This many frames were reported flushed, and their truncation has not been requested.
    pub must: usize,
    /// Up to this many of the oldest frames may have been deleted.
    pub gone: usize,
    /// The appended frames. Recovery may find only a prefix of them.
    pub may: Arc<Vec<Frame>>,
}

/// A log, with the frames that it should have.
pub struct History {
    pub disk: SimDisk,
    pub marks: Vec<Mark>,
    log: Option<Log>,
    frames: Vec<Frame>,
    epoch: u32,
    salt: u64,
    gone: usize,
}

/// An operation on the log.
#[derive(Debug, Clone, Copy)]
pub enum Act {
    /// Appends a frame with this many bytes.
    Append(usize),
    Sync,
    NewEpoch,
    /// Truncates the log after this many frames.
    Cut(usize),
    Reopen,
    /// A new epoch, with the frame that begins it.
    Start,
    /// Writes the indexes.
    Index,
    /// Recompresses every sealed segment.
    Recompress,
    /// Repairs every segment, as if it were corrupt.
    Fix,
    /// Deletes the segments that lie entirely within this many first frames.
    Remove(usize),
}

impl History {
    pub fn new() -> History {
        let disk = SimDisk::new();
        let none = Arc::new(Vec::new());
        let mut history = History {
            marks: vec![Mark { step: 0, created: false, must: 0, gone: 0, may: none }],
            log: None,
            frames: Vec::new(),
            epoch: 1,
            salt: 0,
            gone: 0,
            disk,
        };
        history.log = Some(create(&history.disk));
        history.mark(0, history.frames.clone());
        history
    }

    pub fn of(script: Vec<Act>) -> History {
        let mut history = History::new();
        script.into_iter().for_each(|act| history.act(act));
        history
    }

    fn mark(&mut self, must: usize, may: Vec<Frame>) {
        let (step, gone, may) = (self.disk.steps(), self.gone, Arc::new(may));
        self.marks.push(Mark { step, created: true, must, gone, may });
    }

    fn flushed(&self) -> usize {
        let flushed = self.log.as_ref().and_then(Log::flushed).map(|point| point.lsn);
        self.frames.iter().filter(|frame| Some(frame.last().lsn) <= flushed).count()
    }

    pub fn act(&mut self, act: Act) {
        self.salt += 1;
        let flushed = self.flushed();
        let mut log = self.log.take().unwrap();
        match act {
            Act::Append(bytes) => {
                let frame = next(&log, self.epoch, bytes, self.salt);
                self.append(&mut log, frame, flushed);
            }
            Act::Start => {
                self.epoch += 1;
                let frame = start(&log, self.epoch);
                self.append(&mut log, frame, flushed);
            }
            Act::Sync => log.sync().unwrap(),
            Act::NewEpoch => self.epoch += 1,
            Act::Cut(keep) => {
                self.mark(flushed.min(keep), self.frames.clone());
                let last = keep.checked_sub(1).map(|last| self.frames[last].last().lsn);
                log.truncate_after(last).unwrap();
                self.frames.truncate(keep);
            }
            Act::Reopen => {
                drop(log);
                log = open(&self.disk).unwrap();
            }
            Act::Index => drop(log.reader().index_sealed(usize::MAX).unwrap()),
            Act::Recompress => {
                let recompressor = log.recompressor();
                for (_, base) in recompressor.candidates() {
                    recompressor.recompress(base, 3, |_| true).unwrap();
                }
            }
            Act::Fix => repair_all(&mut log),
            Act::Remove(count) => {
                self.gone = count;
                self.mark(flushed, self.frames.clone());
                let keep = Lsn::FIRST.plus(count as u64);
                log.remover().remove_before(keep).unwrap().finish().unwrap();
            }
        }
        self.log = Some(log);
        self.mark(self.flushed(), self.frames.clone());
    }

    fn append(&mut self, log: &mut Log, frame: Frame, flushed: usize) {
        self.frames.push(frame.clone());
        self.mark(flushed, self.frames.clone());
        log.append(&frame).unwrap();
    }

    /// The expectations after `steps` disk steps.
    pub fn at(&self, steps: usize) -> &Mark {
        let after = self.marks.partition_point(|mark| mark.step <= steps);
        &self.marks[after - 1]
    }
}

fn repair_all(log: &mut Log) {
    let all = frames(log);
    for segment in log.reader().segments() {
        let name = segment.path.file_name().unwrap().to_str().unwrap();
        let Some(damage) = log.damage(name).unwrap() else { continue };
        let (first, last) = damage.records();
        let mut repair = damage.begin().unwrap();
        for frame in all.iter().filter(|frame| (first..=last).contains(&frame.last().lsn)) {
            repair.take(frame).unwrap();
        }
        assert!(log.publish(repair.finish().unwrap()).unwrap());
    }
}

/// Appends of several sizes, a frame larger than a segment, fsyncs, new segments, adoptions (within
/// the newest segment, within an older one, at a segment's very end, of everything, with and
/// without unflushed frames), new epochs, restarts.
pub fn script() -> Vec<Act> {
    use Act::{Append, Cut, NewEpoch, Reopen, Sync};
    vec![
        Append(20),
        Append(1),
        Append(90),
        Sync,
        Append(60),
        Append(120),
        Append(33),
        Append(200),
        Append(180),
        Sync,
        Append(400),
        Append(1500),
        Append(10),
        NewEpoch,
        Append(40),
        Append(70),
        Sync,
        Append(25),
        Append(25),
        Cut(13),
        NewEpoch,
        Append(44),
        Sync,
        Append(300),
        Reopen,
        Append(500),
        Append(500),
        Append(500),
        Append(15),
        Cut(7),
        NewEpoch,
        Append(80),
        Append(81),
        Sync,
        Append(82),
        Cut(0),
        NewEpoch,
        Append(50),
        Append(51),
        Append(52),
        Reopen,
        Append(600),
        Append(600),
        Append(53),
        NewEpoch,
        Append(54),
        Append(55),
        Cut(6),
        Reopen,
        Append(56),
        Append(57),
        Sync,
        Append(58),
    ]
}

/// Indexing, recompression, repair and retention in several orders, with appends, adoptions and a restart between.
pub fn upkeep() -> Vec<Act> {
    use Act::{Append, Cut, Fix, Index, Recompress, Remove, Reopen, Start, Sync};
    vec![
        Start,
        Append(300),
        Append(500),
        Sync,
        Append(700),
        Append(650),
        Append(90),
        Sync,
        Append(20),
        Index,
        Recompress,
        Append(300),
        Sync,
        Append(500),
        Fix,
        Append(600),
        Remove(4),
        Append(610),
        Sync,
        Append(30),
        Cut(9),
        Start,
        Append(700),
        Append(710),
        Sync,
        Recompress,
        Index,
        Fix,
        Remove(11),
        Reopen,
        Append(40),
        Sync,
        Append(41),
    ]
}

/// The numbers of the first records of the log's segments.
pub fn bases(log: &Log) -> Vec<Lsn> {
    log.reader().segments().iter().map(|segment| segment.base_lsn).collect()
}
