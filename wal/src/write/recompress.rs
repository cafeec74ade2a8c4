//! Rewrites sealed segments with Zstandard, concurrently with the writer and the readers.
//!
//! LSNs, chain and records stay the same; only the codec of each body changes. The new file is written beside
//! the old one, fsynced, read back in full, and renamed over it, so a crash leaves one or the other. Readers
//! that have the old file open keep it. The next segment needs no change, because the new header records the
//! original length (`FORMAT.md`, "Written anew").

use std::path::PathBuf;
use std::sync::Arc;

use crate::disk::{Disk, File};
use crate::format::compression::{Compressor, shrink};
use crate::format::link::Link;
use crate::format::version::REWRITTEN_VERSION;
use crate::read::recover::{self, Checker};
use crate::read::view::Shared;
use crate::segment::{Rewritten, Segment, SegmentHeader, Source};
use crate::{Codec, Error, Fault, Frame, FrameHeader, Log, Lsn, index};

/// The most bytes per fsync, so that an fsync of the writer never waits for more.
const SYNC_BYTES: u64 = 4 << 20;

/// Recompresses sealed segments, from any thread, one at a time.
///
/// Only a [`Log`] creates one, because its lock excludes other processes. It must not be used after that log
/// is dropped.
#[derive(Debug, Clone)]
pub struct Recompressor {
    shared: Arc<Shared>,
}

/// The outcome of recompressing a segment.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Recompressed {
    /// The segment was durably rewritten.
    Done {
        /// The old file's size.
        before: u64,
        /// The new file's size.
        after: u64,
    },
    /// The segment is deleted, is still being written, or was already rewritten.
    NotOne,
    /// The caller cancelled. Nothing has changed.
    Stopped,
}

/// The file that will replace a segment.
struct Made {
    file: File,
    header: SegmentHeader,
    end: u64,
}

impl Log {
    pub fn recompressor(&self) -> Recompressor {
        Recompressor { shared: Arc::clone(&self.shared) }
    }
}

impl Recompressor {
    /// The paths and first LSNs of the sealed segments that were never rewritten, oldest first.
    pub fn candidates(&self) -> Vec<(PathBuf, Lsn)> {
        let view = self.shared.read();
        let old = view.segments.split_last().map_or(&[][..], |(_, old)| old);
        let old = old.iter().filter(|segment| is_candidate(segment));
        old.map(|segment| (segment.path.clone(), segment.header.base)).collect()
    }

    /// Durably rewrites the segment that begins with `base`. Bodies are compressed with Zstandard at `level`
    /// (1 to 19) if that shrinks them. `go_on` is called after each frame with its uncompressed size, and may
    /// block.
    ///
    /// Every member of the cluster must read version 2 of the format.
    ///
    /// # Errors
    /// [`Error::Damaged`] if the segment is corrupt. It is left unchanged.
    pub fn recompress(
        &self,
        base: Lsn,
        level: i32,
        mut go_on: impl FnMut(u64) -> bool,
    ) -> Result<Recompressed, Error> {
        let Some(segment) = self.candidate(base) else { return Ok(Recompressed::NotOne) };
        let made = match make(&self.shared.disk, &segment, level, &mut go_on) {
            Ok(Some(made)) => made,
            Ok(None) => return Ok(Recompressed::Stopped),
            // The segment was truncated or deleted meanwhile.
            Err(_) if self.candidate(base).is_none() => return Ok(Recompressed::NotOne),
            Err(error) => return Err(error),
        };
        let temporary = made.file.path().to_owned();
        let replaced = self.replace(&segment, made);
        if !matches!(replaced, Ok(Recompressed::Done { .. })) {
            // Best effort: a leftover is removed when the log is next opened.
            let _ = self.shared.disk.remove(&temporary);
        }
        replaced
    }

    /// The segment with this base, if it is sealed, not the newest, and not yet rewritten.
    fn candidate(&self, base: Lsn) -> Option<Segment> {
        let view = self.shared.read();
        let (_, old) = view.segments.split_last()?;
        let index = old.binary_search_by_key(&base, |segment| segment.header.base).ok()?;
        old.get(index).filter(|segment| is_candidate(segment)).cloned()
    }

    /// Renames the file over the segment's, unless the segment was truncated or deleted meanwhile.
    fn replace(&self, segment: &Segment, made: Made) -> Result<Recompressed, Error> {
        let _files = self.shared.lock_files();
        let unchanged = |now: &Segment| now.header == segment.header && now.end == segment.end;
        if !self.candidate(segment.header.base).as_ref().is_some_and(unchanged) {
            return Ok(Recompressed::NotOne);
        }
        index::forget(&self.shared.disk, &segment.path);
        let published = self.shared.disk.publish(made.file, &segment.path);
        // Update the view even if the directory's fsync failed: it must match the file that has the name now.
        let (now, _) = Source::open(&self.shared.disk, segment.clone())?;
        let mut view = self.shared.write();
        let entry = view.segments.iter_mut().find(|old| old.header.base == now.header.base);
        if let Some(entry) = entry {
            *entry = now;
            view.generation += 1;
        }
        published.map(|_| Recompressed::Done { before: segment.end, after: made.end })
    }
}

fn is_candidate(segment: &Segment) -> bool {
    segment.sealed && segment.header.rewritten.is_none()
}

/// Writes, fsyncs and reads back the replacement for `segment`. `None` if `go_on` cancelled.
fn make(
    disk: &Disk,
    segment: &Segment,
    level: i32,
    go_on: &mut dyn FnMut(u64) -> bool,
) -> Result<Option<Made>, Error> {
    let mut header = segment.header.clone();
    header.version = header.version.max(REWRITTEN_VERSION);
    header.rewritten = Some(Rewritten { sealed: segment.end, bytes: 0, chain: 0 });
    // The header is written last, but its length does not depend on its values.
    let mut writing = Writing { end: header.encode().len() as u64, synced: 0, last_link: None };
    // A temporary name of its own, because the writer may be truncating this segment.
    let beside = segment.path.with_extension("smaller");
    let file = disk.prepare(&beside, |file| {
        writing.frames((disk, segment), level, file, go_on)?;
        let Some(link) = writing.last_link else { return Ok(()) };
        let (bytes, chain) = (writing.end, link.chain);
        header.rewritten = Some(Rewritten { sealed: segment.end, bytes, chain });
        file.write_at(&header.encode(), 0)?;
        file.date_as(&disk.open(&segment.path)?)
    })?;
    let made = Made { file, header, end: writing.end };
    let checked = match writing.last_link {
        Some(link) => read_back(disk, &made, &link).map(|()| true),
        None => Ok(false),
    };
    if !matches!(checked, Ok(true)) {
        // Best effort, as above.
        let _ = disk.remove(made.file.path());
    }
    Ok(checked?.then_some(made))
}

/// The file that is being filled.
struct Writing {
    /// Where the next frame goes.
    end: u64,
    /// Fsynced up to here.
    synced: u64,
    /// The link after the last frame, once all are written.
    last_link: Option<Link>,
}

impl Writing {
    fn frames(
        &mut self,
        (disk, segment): (&Disk, &Segment),
        level: i32,
        file: &File,
        go_on: &mut dyn FnMut(u64) -> bool,
    ) -> Result<(), Error> {
        let damaged = |offset, fault| Error::damaged(&segment.path, offset, fault);
        let (segment, mut source) = Source::open(disk, segment.clone())?;
        let (mut offset, mut link) = (segment.header.len, Link::before(&segment.header));
        let (mut checker, mut smaller) = (Checker::default(), Smaller::new(level));
        while offset < segment.end {
            let frame = source.frame(offset, segment.end)?;
            let frame = frame.map_err(|fault| damaged(offset, fault))?;
            let linked = link.check_in(segment.header.takes(), frame.header());
            let sound =
                linked.and_then(|()| checker.trace_in(segment.header.version, &frame).map(drop));
            sound.map_err(|fault| damaged(offset, fault))?;
            let bytes = smaller.frame(&frame).map_err(|fault| damaged(offset, fault))?;
            file.write_at(bytes, self.end)?;
            self.end += bytes.len() as u64;
            link.pass(frame.header());
            offset += frame.header().frame_len();
            if self.end - self.synced >= SYNC_BYTES {
                file.sync_data()?;
                self.synced = self.end;
            }
            if !go_on(u64::from(frame.header().raw_len)) {
                return Ok(());
            }
        }
        self.last_link = Some(link);
        Ok(())
    }
}

/// Recompresses frames, reusing its buffers.
pub(crate) struct Smaller {
    compressor: Compressor,
    raw: Vec<u8>,
    out: Vec<u8>,
}

impl Smaller {
    pub fn new(level: i32) -> Smaller {
        Smaller { compressor: Compressor::with_level(level), raw: Vec::new(), out: Vec::new() }
    }

    /// The bytes to store for `frame`: its own, unless recompression shrinks them.
    pub fn frame(&mut self, frame: &Frame) -> Result<&[u8], Fault> {
        let header = frame.header();
        header.codec.expand_into(&frame.stored_body(), header.raw_len, &mut self.raw)?;
        let (codec, body) = self.compressor.compress(&self.raw, Codec::Zstd);
        self.out.clear();
        match u32::try_from(body.len()) {
            Ok(body_len) if body_len < header.body_len => {
                let body_crc = crc32fast::hash(body);
                let header = FrameHeader { codec, body_len, body_crc, ..header.clone() };
                self.out.extend_from_slice(&header.encode());
                self.out.extend_from_slice(body);
            }
            _ => self.out.extend_from_slice(frame.bytes()),
        }
        shrink(&mut self.raw);
        self.compressor.shrink();
        Ok(&self.out)
    }
}

/// Scans the new file, which must end with the same link as the segment.
fn read_back(disk: &Disk, made: &Made, expected: &Link) -> Result<(), Error> {
    let header = SegmentHeader::read_unnamed(&made.file)?;
    let (path, end) = (made.file.path().to_owned(), made.file.length()?);
    let written = Segment { header, path, end, sealed: false };
    let scan = recover::scan(disk, &written, None)?;
    recover::read_to_end(&written, &scan)?;
    if scan.link == *expected && written.header == made.header && end == made.end {
        return Ok(());
    }
    let (expected, found) = (expected.chain, scan.link.chain);
    Err(Error::damaged(&written.path, end, Fault::Chain { expected, found }))
}
