//! Checks that a frame continues the log (I13): LSN, running checksum, epoch and timestamp.

use crate::{Epoch, Fault, FrameHeader, LogPoint, Lsn, Timestamp};

/// The end of a log, or of the part that was read.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) struct Link {
    /// The last record; `None` before the first.
    pub last: Option<LogPoint>,
    pub chain: u32,
    pub timestamp: Option<Timestamp>,
}

/// The epoch and format version that a segment's frames must fit.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) struct Takes {
    pub epoch: Epoch,
    pub version: u16,
}

impl Link {
    pub fn next(&self) -> Lsn {
        Lsn::after(self.last.map(|point| point.lsn))
    }

    /// Checks that `frame` is the next one.
    pub fn check(&self, frame: &FrameHeader) -> Result<(), Fault> {
        let expected = self.next();
        if frame.first_lsn != expected {
            return Err(Fault::Lsn { expected, found: frame.first_lsn });
        }
        if let Some(last) = self.last.filter(|last| frame.epoch < last.epoch) {
            return Err(Fault::Epoch { expected: last.epoch, found: frame.epoch });
        }
        if frame.prev_chain != self.chain {
            return Err(Fault::Chain { expected: self.chain, found: frame.prev_chain });
        }
        match self.timestamp {
            Some(previous) if frame.first_timestamp <= previous => {
                Err(Fault::Timestamp { previous, found: frame.first_timestamp })
            }
            _ => Ok(()),
        }
    }

    /// As `check`, and checks that the frame fits the segment's epoch and version.
    pub fn check_in(&self, takes: Takes, frame: &FrameHeader) -> Result<(), Fault> {
        if frame.epoch != takes.epoch {
            return Err(Fault::Epoch { expected: takes.epoch, found: frame.epoch });
        }
        if frame.codec.version() > takes.version {
            return Err(Fault::Codec(frame.codec.code()));
        }
        self.check(frame)
    }

    /// Advances over `frame`, which must have been checked.
    pub fn pass(&mut self, frame: &FrameHeader) {
        self.last = Some(frame.last());
        self.chain = frame.chain;
        self.timestamp = Some(frame.last_timestamp);
    }
}
