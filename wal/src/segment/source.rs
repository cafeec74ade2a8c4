//! A segment's bytes: read in chunks while it grows, and mapped once it is sealed.

use std::path::{Path, PathBuf};

use bytes::{Bytes, BytesMut};

use crate::disk::{Disk, File};
use crate::segment::SegmentHeader;
use crate::{Error, Fault, Frame, FrameHeader};

/// How much of a growing segment is read at once: some whole frames of the usual size.
const READ_BYTES: u64 = 256 << 10;
/// A sealed segment is mapped again after this much was read, so that passed pages do not stay resident.
const REMAP_BYTES: u64 = 4 << 20;

/// One segment of the view.
#[derive(Debug, Clone)]
pub(crate) struct Segment {
    pub header: SegmentHeader,
    pub path: PathBuf,
    /// The bytes that readers may read: all of a sealed segment.
    pub end: u64,
    /// Never written again.
    pub sealed: bool,
}

impl Segment {
    /// Its length when it was sealed, which the next segment's header records.
    pub fn sealed_bytes(&self) -> u64 {
        self.header.rewritten.map_or(self.end, |rewritten| rewritten.sealed)
    }
}

pub(crate) struct Source {
    path: PathBuf,
    bytes: Stored,
}

enum Stored {
    File {
        file: File,
        /// The bytes read last, which start at offset `at`.
        buffer: Bytes,
        at: u64,
    },
    Map {
        file: File,
        map: Bytes,
        /// Bytes read through this map.
        read: u64,
    },
}

impl Source {
    /// Opens a segment of the view. If its file was rewritten since it was listed (`recompress.rs`), even by
    /// another process, the returned segment has the new file's header and end.
    pub fn open(disk: &Disk, mut segment: Segment) -> Result<(Segment, Source), Error> {
        let file = disk.open(&segment.path)?;
        let header = SegmentHeader::read_unnamed(&file)?;
        if let Some(rewritten) = header.rewritten {
            (segment.header, segment.end, segment.sealed) = (header, rewritten.bytes, true);
        }
        let path = segment.path.clone();
        let bytes = match segment.sealed {
            true => Stored::Map { map: file.map(segment.end)?, file, read: 0 },
            false => Stored::File { file, buffer: Bytes::new(), at: 0 },
        };
        Ok((segment, Source { path, bytes }))
    }

    pub fn path(&self) -> &Path {
        &self.path
    }

    /// The header of the frame at `offset`, which must end by `limit`. The inner error means that it is invalid.
    pub fn header(&mut self, offset: u64, limit: u64) -> Result<Result<FrameHeader, Fault>, Error> {
        let found = limit.saturating_sub(offset);
        let expected = FrameHeader::LEN as u64;
        if found < expected {
            return Ok(Err(Fault::Short { expected, found }));
        }
        let header = FrameHeader::decode(&self.read(offset, expected, limit)?);
        Ok(header.and_then(|header| match header.frame_len() {
            expected if expected <= found => Ok(header),
            expected => Err(Fault::Short { expected, found }),
        }))
    }

    /// The whole frame at `offset`, its checksums checked.
    pub fn frame(&mut self, offset: u64, limit: u64) -> Result<Result<Frame, Fault>, Error> {
        match self.header(offset, limit)? {
            Ok(header) => Ok(Frame::check(self.read(offset, header.frame_len(), limit)?)),
            Err(fault) => Ok(Err(fault)),
        }
    }

    /// `count` bytes; the caller has checked that they end at or before `limit`.
    pub fn read(&mut self, offset: u64, count: u64, limit: u64) -> Result<Bytes, Error> {
        let Stored::File { file, buffer, at } = &mut self.bytes else {
            return self.mapped(offset, count);
        };
        if let Some(bytes) = slice(buffer, offset.checked_sub(*at), count) {
            return Ok(bytes);
        }
        let length = count.max(READ_BYTES.min(limit.saturating_sub(offset)));
        let mut fresh = BytesMut::zeroed(usize::try_from(length).unwrap_or(usize::MAX));
        file.read_at(&mut fresh, offset)?;
        (*buffer, *at) = (fresh.freeze(), offset);
        Ok(slice(buffer, Some(0), count).unwrap_or_default())
    }

    fn mapped(&mut self, offset: u64, count: u64) -> Result<Bytes, Error> {
        let Stored::Map { file, map, read } = &mut self.bytes else { return Ok(Bytes::new()) };
        if *read >= REMAP_BYTES {
            (*map, *read) = (file.map(map.len() as u64)?, 0);
        }
        *read += count;
        Ok(slice(map, Some(offset), count).unwrap_or_default())
    }
}

fn slice(bytes: &Bytes, offset: Option<u64>, count: u64) -> Option<Bytes> {
    let start = usize::try_from(offset?).ok()?;
    let end = start.checked_add(usize::try_from(count).ok()?)?;
    (end <= bytes.len()).then(|| bytes.slice(start..end))
}
