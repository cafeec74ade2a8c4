//! Remembers which recently written frames hold only chunks of a large transaction.
//!
//! A frame's header does not show that. Without this, the index and each reader that looks for positions or
//! DDL would decompress the whole transaction again, while later commits wait.

use std::collections::VecDeque;

use crate::{Epoch, FrameHeader, Lsn};

/// A transaction is one range, unless a heartbeat falls between its chunks.
const RANGES_MAX: usize = 256;

#[derive(Debug)]
struct Range {
    epoch: Epoch,
    first: Lsn,
    last: Lsn,
}

/// The epoch distinguishes a frame that was read before a truncation from its replacement (I5).
#[derive(Debug, Default)]
pub(crate) struct ChunkFrames(VecDeque<Range>);

impl ChunkFrames {
    pub fn add(&mut self, frame: &FrameHeader) {
        let (epoch, first, last) = (frame.epoch, frame.first_lsn, frame.last_lsn());
        match self.0.back_mut() {
            Some(range) if range.epoch == epoch && range.last.next() == first => range.last = last,
            _ => self.0.push_back(Range { epoch, first, last }),
        }
        if self.0.len() > RANGES_MAX {
            self.0.pop_front();
        }
    }

    pub fn contains(&self, frame: &FrameHeader) -> bool {
        self.0.iter().any(|range| {
            range.epoch == frame.epoch
                && range.first <= frame.first_lsn
                && frame.last_lsn() <= range.last
        })
    }
}

#[cfg(test)]
mod tests {
    use crate::{
        Body, ClusterId, Epoch, FRAME_TARGET_RAW, FrameBuilder, Incarnation, Log, LogOptions, Lsn,
        Timestamp,
    };

    fn append(log: &mut Log, epoch: u32, bodies: &[&Body]) {
        let (first, mut frame) = (Lsn::after(log.tail().map(|tail| tail.lsn)), FrameBuilder::new());
        for (number, body) in (first.get()..).zip(bodies) {
            frame.push(Timestamp::new(number, 0).unwrap(), body).unwrap();
        }
        let frame = frame.seal(Epoch::new(epoch).unwrap(), first, log.chain()).unwrap();
        // As a member receives it.
        log.append(&crate::Frame::decode(frame.bytes().clone()).unwrap()).unwrap();
    }

    /// For each frame: whether it is passed over, and how many of its records are not chunks.
    fn read(log: &Log) -> Vec<(bool, usize)> {
        let mut cursor = log.reader().cursor(Lsn::FIRST).unwrap();
        std::iter::from_fn(|| cursor.next_frame(log.tail().unwrap().lsn).unwrap())
            .map(|frame| (frame.has_only_chunks(), frame.records_without_chunks().unwrap().len()))
            .collect()
    }

    #[test]
    fn only_frames_with_nothing_but_chunks_are_passed_over() {
        let folder = tempfile::tempdir().unwrap();
        let (cluster, incarnation) =
            (ClusterId::from_bytes([1; 16]), Incarnation::from_bytes([2; 16]));
        let mut log =
            Log::create(&folder.path().join("log"), cluster, incarnation, LogOptions::default())
                .unwrap();
        let bytes = bytes::Bytes::from(vec![1; FRAME_TARGET_RAW as usize]);
        let (chunk, other) = (Body::Chunk(bytes.clone()), Body::Membership(bytes));
        for bodies in [&[&chunk][..], &[&chunk, &chunk], &[&chunk, &other], &[&chunk]] {
            append(&mut log, 1, bodies);
        }
        assert_eq!(read(&log), [(true, 0), (true, 0), (false, 1), (true, 0)]);

        log.truncate_after(Lsn::new(1)).unwrap();
        append(&mut log, 2, &[&other]);
        assert_eq!(read(&log), [(false, 0), (false, 1)]);
    }
}
