//! Builds frames from records.

use bytes::Bytes;

use crate::format::compression::{Codec, Compressor, shrink};
use crate::format::context::Trace;
use crate::format::encoding::{Content, Encoded};
use crate::format::frame::{
    FRAME_TARGET_RAW, FrameHeader, MAX_FRAME_RAW, MAX_FRAME_RECORDS, chain,
};
use crate::{Body, Epoch, Error, Fault, Frame, Lsn, Timestamp};

/// Collects records and makes frames of them. Keeps its buffers from frame to frame: a record costs
/// one copy of its bytes and no allocation.
pub struct FrameBuilder {
    raw: Vec<u8>,
    count: u32,
    first: Option<Timestamp>,
    last: Option<Timestamp>,
    sets_format: bool,
    trace: Trace,
    compressor: Compressor,
    codec: Codec,
}

impl Default for FrameBuilder {
    fn default() -> FrameBuilder {
        FrameBuilder::new()
    }
}

impl FrameBuilder {
    pub fn new() -> FrameBuilder {
        FrameBuilder {
            raw: Vec::new(),
            count: 0,
            first: None,
            last: None,
            sets_format: false,
            trace: Trace::default(),
            compressor: Compressor::new(),
            codec: Codec::Lz4,
        }
    }

    /// Sets the codec for later frames. The default is LZ4, and a body that it does not shrink is stored as
    /// it is. Use [`Codec::Zstd`] only if every member reads version 2 of the log.
    pub fn set_codec(&mut self, codec: Codec) {
        self.codec = codec;
    }

    /// Uncompressed bytes so far. Seal at about [`crate::FRAME_TARGET_RAW`].
    pub fn raw_len(&self) -> u32 {
        u32::try_from(self.raw.len()).unwrap_or(u32::MAX)
    }

    pub fn record_count(&self) -> u32 {
        self.count
    }

    pub fn is_empty(&self) -> bool {
        self.count == 0
    }

    /// Whether the frame should be sealed.
    pub fn is_full(&self) -> bool {
        self.raw_len() >= FRAME_TARGET_RAW || self.count == MAX_FRAME_RECORDS
    }

    /// Adds a record. On an error the builder is as it was.
    ///
    /// # Errors
    /// [`Error::TooLarge`]; [`Error::Refused`] where `timestamp` does not grow, or an EpochStart
    /// is not its frame's first record.
    pub fn push(&mut self, timestamp: Timestamp, body: &Body) -> Result<(), Error> {
        let content = Content::of(body);
        if let Some(previous) = self.last.filter(|&last| timestamp <= last) {
            return Err(Error::Refused(Fault::Timestamp { previous, found: timestamp }));
        }
        if self.count > 0 && matches!(content, Content::EpochStart(_)) {
            let what = "position: an epoch record must start its frame";
            return Err(Error::Refused(Fault::Record { index: self.count, what }));
        }
        if !content.texts_fit() {
            let what = "text: too long";
            return Err(Error::Refused(Fault::Record { index: self.count, what }));
        }
        if self.count == MAX_FRAME_RECORDS {
            let found = u64::from(self.count) + 1;
            return Err(Error::Refused(Fault::Bounds { what: "record count", found }));
        }
        let record = Encoded::new(self.last, timestamp, &content);
        let bytes = self.raw.len() as u64 + record.bound();
        let limit = u64::from(MAX_FRAME_RAW);
        if bytes > limit {
            return Err(Error::TooLarge { bytes, limit });
        }
        record.put(&mut self.raw);
        self.sets_format |= content.sets_format();
        self.trace.see(self.count, &content);
        self.first.get_or_insert(timestamp);
        self.last = Some(timestamp);
        self.count += 1;
        Ok(())
    }

    /// Compresses the pushed records into a frame, and clears the builder. [`Error::Refused`] if there are none.
    pub fn seal(&mut self, epoch: Epoch, first_lsn: Lsn, prev_chain: u32) -> Result<Frame, Error> {
        let (Some(first_timestamp), Some(last_timestamp)) = (self.first, self.last) else {
            return Err(Error::Refused(Fault::Bounds { what: "record count", found: 0 }));
        };
        let chain = chain(prev_chain, epoch, first_lsn, &self.raw);
        let (codec, body) = self.compressor.compress(&self.raw, self.codec);
        let length = |bytes: &[u8]| u32::try_from(bytes.len()).unwrap_or(u32::MAX);
        let header = FrameHeader {
            codec,
            sets_format: self.sets_format,
            epoch,
            first_lsn,
            record_count: self.count,
            first_timestamp,
            last_timestamp,
            raw_len: length(&self.raw),
            body_len: length(body),
            prev_chain,
            chain,
            body_crc: crc32fast::hash(body),
        };
        // A large frame is in memory at most twice.
        let body = match (codec, body.len()) {
            (Codec::Stored, _) => {
                self.compressor.shrink();
                &self.raw[..]
            }
            (_, length) => {
                shrink(&mut self.raw);
                self.compressor.output(length)
            }
        };
        let bytes = [&header.encode()[..], body].concat();
        let frame = Frame::built(header, Bytes::from(bytes), self.trace.clone());
        self.clear();
        Ok(frame)
    }

    /// Drops what was pushed.
    pub fn clear(&mut self) {
        self.raw.clear();
        shrink(&mut self.raw);
        self.compressor.shrink();
        self.count = 0;
        self.first = None;
        self.last = None;
        self.sets_format = false;
        self.trace = Trace::default();
    }
}
