//! Tests the log on a simulated disk (`disk/sim/`) against power loss, failed fsyncs and a full disk.

mod check;
mod crash;
mod full;
mod fsync;
mod history;
mod upkeep;

use std::path::Path;

use bytes::Bytes;
use rand_xoshiro::SplitMix64;
use rand_xoshiro::rand_core::{Rng, SeedableRng};

use crate::sim::SimDisk;
use crate::{
    BinlogPosition, Body, ClusterId, Disk, Epoch, EpochStart, Frame, FrameBuilder, Incarnation,
    Log, LogOptions, Lsn, Timestamp,
};

const SEGMENT_BYTES: u64 = 1024;
const OPTIONS: LogOptions = LogOptions { segment_bytes: SEGMENT_BYTES };

fn dir() -> &'static Path {
    Path::new("/folder/log")
}

fn create(disk: &SimDisk) -> Log {
    let (cluster, incarnation) = (ClusterId::from_bytes([1; 16]), Incarnation::from_bytes([2; 16]));
    Log::create_on(&Disk::simulated(disk), dir(), cluster, incarnation, OPTIONS).unwrap()
}

fn open(disk: &SimDisk) -> Result<Log, crate::Error> {
    Log::open_on(&Disk::simulated(disk), dir(), OPTIONS)
}

/// The next frame for `log`: one record of `bytes` bytes, different for each `salt`. LZ4 cannot shrink it.
/// Zstandard can if `salt` is odd.
fn next(log: &Log, epoch: u32, bytes: usize, salt: u64) -> Frame {
    let (position, event) = (next_position(log), noise(log, bytes, salt));
    seal(log, epoch, &Body::FormatDescription { position, event })
}

/// The frame that begins an epoch.
fn start(log: &Log, epoch: u32) -> Frame {
    seal(
        log,
        epoch,
        &Body::EpochStart(EpochStart {
            member: "s1".to_owned(),
            server_uuid: "uuid".to_owned(),
            server_version: "10.11".to_owned(),
            position: next_position(log),
            last_gtid: None,
            end_crc: None,
            format_description: noise(log, 40, 0),
        }),
    )
}

fn next_position(log: &Log) -> BinlogPosition {
    BinlogPosition::new("bin.000001", Lsn::after(log.tail().map(|tail| tail.lsn)).get())
}

fn noise(log: &Log, bytes: usize, salt: u64) -> Bytes {
    let mut random = Random::new(next_position(log).offset ^ (salt << 32));
    let kept = if salt % 2 == 1 { 0x0f } else { 0xff };
    (0..bytes).map(|_| random.next() as u8 & kept).collect()
}

fn seal(log: &Log, epoch: u32, body: &Body) -> Frame {
    let mut builder = FrameBuilder::new();
    let floor = log.last_timestamp().map_or(0, Timestamp::counter);
    builder.push(Timestamp::new(floor + 1, 0).unwrap(), body).unwrap();
    let (epoch, first) = (Epoch::new(epoch).unwrap(), Lsn::after(log.tail().map(|tail| tail.lsn)));
    builder.seal(epoch, first, log.chain()).unwrap()
}

/// All frames of a log, read by a new cursor.
fn frames(log: &Log) -> Vec<Frame> {
    let reader = log.reader();
    let (Some(first), Some(last)) = (reader.first_lsn(), reader.written()) else {
        return Vec::new();
    };
    let mut cursor = reader.cursor(first).unwrap();
    std::iter::from_fn(|| cursor.next_frame(last.lsn).unwrap()).collect()
}

/// `SplitMix64`, whose sequence for a seed never changes.
struct Random(SplitMix64);

impl Random {
    fn new(seed: u64) -> Random {
        Random(SplitMix64::seed_from_u64(seed))
    }

    fn next(&mut self) -> u64 {
        self.0.next_u64()
    }

    fn below(&mut self, bound: usize) -> usize {
        (self.next() % bound.max(1) as u64) as usize
    }
}
