//! Recovery: the checks for opening a log directory (I13).
//!
//! All headers are read and must follow from one another. Only the newest segment is scanned.
//! `folder::Flushed` distinguishes a torn tail from corruption: no fsync has covered a torn tail.

use std::borrow::Cow;
use std::path::{Path, PathBuf};
use std::sync::Arc;

use crate::beginning::Beginning;
use crate::disk::Disk;
use crate::folder::{self, Flushed};
use crate::format::compression::{Codec, shrink};
use crate::format::context::Trace;
use crate::format::frame::visit;
use crate::format::link::Link;
use crate::read::view::View;
use crate::segment::{Rewritten, Segment, SegmentHeader, Source};
use crate::{ClusterId, Error, Fault, Frame, FrameHeader, Lsn, SourceContext};

/// The segments of a folder, checked against one another. The newest one's `end` is its file's.
pub(crate) fn segments(
    disk: &Disk,
    paths: Vec<PathBuf>,
    cluster: ClusterId,
) -> Result<Vec<Segment>, Error> {
    let count = paths.len();
    let mut segments: Vec<Segment> = Vec::with_capacity(count);
    for (index, path) in paths.into_iter().enumerate() {
        let file = disk.open(&path)?;
        let header = SegmentHeader::read(&file)?;
        let damaged = |fault| Error::damaged(&path, 0, fault);
        if header.cluster != cluster {
            let found = header.cluster;
            return Err(damaged(Fault::Cluster { expected: cluster, found }));
        }
        if let Some(before) = segments.last() {
            follows(before, &header).map_err(damaged)?;
            has_length(before, before.sealed_bytes(), header.before.bytes)?;
        }
        let end = file.length()?;
        let rewritten = header.rewritten;
        let segment =
            Segment { header, path, end, sealed: index + 1 < count || rewritten.is_some() };
        if let Some(rewritten) = rewritten {
            has_length(&segment, end, rewritten.bytes)?;
        }
        segments.push(segment);
    }
    Ok(segments)
}

fn follows(before: &Segment, header: &SegmentHeader) -> Result<(), Fault> {
    if header.before.epoch != Some(before.header.epoch) || header.epoch < before.header.epoch {
        return Err(Fault::Epoch { expected: before.header.epoch, found: header.epoch });
    }
    if header.base <= before.header.base {
        return Err(Fault::Lsn { expected: before.header.base.next(), found: header.base });
    }
    if header.before.base != Some(before.header.base) {
        return Err(Fault::Field("base LSN of the previous segment: a segment is missing"));
    }
    match before.header.rewritten {
        Some(Rewritten { chain, .. }) if chain != header.before.chain => {
            Err(Fault::Chain { expected: chain, found: header.before.chain })
        }
        _ => Ok(()),
    }
}

fn has_length(segment: &Segment, found: u64, expected: u64) -> Result<(), Error> {
    let fault = match found {
        found if found < expected => Fault::Short { expected, found },
        found if found > expected => Fault::Trailing(found - expected),
        _ => return Ok(()),
    };
    Err(Error::damaged(&segment.path, expected.min(found), fault))
}

/// What a scan of one segment found.
pub(crate) struct Scan {
    /// Where the last whole frame ends.
    pub end: u64,
    pub link: Link,
    pub context: Option<SourceContext>,
    /// (first record, offset) of every frame.
    pub frames: Vec<(Lsn, u64)>,
    pub stop: Stop,
}

/// Why a scan ended.
pub(crate) enum Stop {
    /// It reached the requested record.
    Reached,
    /// There is no whole frame: the end of the written data, a torn tail, or corruption.
    NoFrame(Fault),
    /// A whole frame is not the next one or is invalid, or a header has impossible values. Always corruption.
    WrongFrame(Fault),
}

impl Stop {
    /// A header with a correct checksum was written whole. If this build cannot accept it, it is not a torn
    /// tail and must not be truncated.
    fn at(fault: Fault) -> Stop {
        match fault {
            Fault::Short { .. } | Fault::Magic(_) | Fault::Checksum { .. } => Stop::NoFrame(fault),
            _ => Stop::WrongFrame(fault),
        }
    }
}

/// Reads a segment's frames from its start, decompressing and checking each, up to and including
/// record `up_to`, or as far as there are any.
pub(crate) fn scan(disk: &Disk, segment: &Segment, up_to: Option<Lsn>) -> Result<Scan, Error> {
    let (segment, mut source) = Source::open(disk, segment.clone())?;
    let header = &segment.header;
    let mut scan = Scan {
        end: header.len,
        link: Link::before(header),
        context: header.context.clone(),
        frames: Vec::new(),
        stop: Stop::Reached,
    };
    let mut content = Checker::default();
    let reached = |link: &Link| up_to.is_some_and(|up_to| link.next() > up_to);
    while !reached(&scan.link) {
        let frame = match source.frame(scan.end, segment.end)? {
            Ok(frame) => frame,
            Err(fault) => {
                scan.stop = Stop::at(fault);
                break;
            }
        };
        let linked = scan.link.check_in(header.takes(), frame.header());
        match linked.and_then(|()| content.trace_in(header.version, &frame)) {
            Ok(trace) => trace.apply(frame.header().first_lsn, &mut scan.context),
            Err(fault) => {
                scan.stop = Stop::WrongFrame(fault);
                break;
            }
        }
        scan.frames.push((frame.header().first_lsn, scan.end));
        scan.link.pass(frame.header());
        scan.end += frame.header().frame_len();
    }
    Ok(scan)
}

/// Checks the contents of frames, reusing its buffer.
#[derive(Default)]
pub(crate) struct Checker {
    raw: Vec<u8>,
}

impl Checker {
    /// As [`Checker::trace`], for a frame in a segment of this version.
    pub fn trace_in<'a>(
        &mut self,
        version: u16,
        frame: &'a Frame,
    ) -> Result<Cow<'a, Trace>, Fault> {
        let trace = self.trace(frame)?;
        trace.check_in(version)?;
        Ok(trace)
    }

    /// Decompresses and checks `frame` (chain, records), and returns its effect on the context. A frame that
    /// was built in this process is not checked again.
    pub fn trace<'a>(&mut self, frame: &'a Frame) -> Result<Cow<'a, Trace>, Fault> {
        if let Some(trace) = frame.trace() {
            return Ok(Cow::Borrowed(trace));
        }
        let header = frame.header();
        let mut trace = Trace::default();
        let stored = frame.stored_body();
        let raw = match header.codec {
            Codec::Stored => &stored[..],
            codec @ (Codec::Lz4 | Codec::Zstd) => {
                codec.expand_into(&stored, header.raw_len, &mut self.raw)?;
                &self.raw
            }
        };
        let mut index = 0;
        visit(header, raw, |_, _, content| {
            trace.see(index, &content);
            index += 1;
        })?;
        shrink(&mut self.raw);
        Ok(Cow::Owned(trace))
    }
}

/// Classifies the bytes after a scan of the newest segment: `Ok(true)` for a torn tail, `Ok(false)` for a
/// clean end.
///
/// # Errors
/// [`Error::Damaged`] if flushed data is missing, or if that cannot be ruled out.
pub(crate) fn judge(
    disk: &Disk,
    segment: &Segment,
    scan: &Scan,
    flushed: Option<Flushed>,
) -> Result<bool, Error> {
    let damaged = |fault| Err(Error::damaged(&segment.path, scan.end, fault));
    let fault = match &scan.stop {
        Stop::Reached => return Ok(false),
        Stop::WrongFrame(fault) => return damaged(fault.clone()),
        Stop::NoFrame(fault) => fault.clone(),
    };
    if let Some(flushed) = flushed {
        let missing = flushed.last.filter(|_| flushed.base > segment.header.base);
        if let Some(last) = missing {
            return damaged(Fault::Missing(last));
        }
        if flushed.base == segment.header.base && flushed.offset > scan.end {
            return damaged(fault);
        }
    }
    let file = disk.open(&segment.path)?;
    let rest = segment.end.saturating_sub(scan.end);
    let mut bytes = vec![0; usize::try_from(rest).unwrap_or(usize::MAX)];
    file.read_at(&mut bytes, scan.end)?;
    if is_zeros(&bytes) {
        return Ok(false);
    }
    match whole_frame_in(&bytes).filter(|_| flushed.is_none()) {
        Some(offset) => damaged(Fault::Hole { fault: Box::new(fault), follows: scan.end + offset }),
        None => Ok(true),
    }
}

/// Compares page by page, because a segment preallocates tens of megabytes.
fn is_zeros(bytes: &[u8]) -> bool {
    const PAGE: [u8; 4096] = [0; 4096];
    bytes.chunks(PAGE.len()).all(|chunk| PAGE.starts_with(chunk))
}

/// Offset of the first whole frame in `bytes`, if there is one.
fn whole_frame_in(bytes: &[u8]) -> Option<u64> {
    (1..bytes.len())
        .find(|&start| {
            let rest = &bytes[start..];
            let Ok(header) = FrameHeader::decode(rest) else {
                return false;
            };
            let length = usize::try_from(header.frame_len()).unwrap_or(usize::MAX);
            rest.get(FrameHeader::LEN..length)
                .is_some_and(|body| crc32fast::hash(body) == header.body_crc)
        })
        .map(|start| start as u64)
}

/// The view that a scan of the newest segment gives.
pub(crate) fn view(mut segments: Vec<Segment>, scan: Option<&Scan>) -> View {
    let mut view = View::default();
    if let (Some(newest), Some(scan)) = (segments.last_mut(), scan) {
        newest.end = scan.end;
    }
    view.segments = segments;
    let Some(scan) = scan else { return view };
    view.written = scan.link.last;
    let ends = scan.frames.iter().skip(1).map(|&(_, offset)| offset).chain([scan.end]);
    for (&(first, offset), end) in scan.frames.iter().zip(ends) {
        if let Some(written) = scan.link.last {
            view.grew(first, offset, end, written);
        }
    }
    view
}

/// Reads a directory concurrently with its writer, which may seal (and so shorten), replace or truncate a
/// listed segment before it is read. If the files changed meanwhile, a failure means nothing and the read is
/// retried.
pub(crate) fn beside_writer<T>(
    disk: &Disk,
    dir: &Path,
    mut attempt: impl FnMut() -> Result<T, Error>,
) -> Result<T, Error> {
    const TRIES: u32 = 20;
    for _ in 1..TRIES {
        let before = files(disk, dir)?;
        match attempt() {
            // A segment can be created and deleted between the two listings, which are then equal.
            Err(error) if error.is_not_found() || files(disk, dir)? != before => {}
            result => return result,
        }
    }
    attempt()
}

/// The segments, each with its inode and length, which change when it is replaced or sealed.
fn files(disk: &Disk, dir: &Path) -> Result<Vec<(PathBuf, u64, u64)>, Error> {
    let mut files = Vec::new();
    for path in folder::segments(disk, dir)? {
        if let Some((file, length)) = disk.stat(&path)? {
            files.push((path, file, length));
        }
    }
    Ok(files)
}

/// Opens a folder without its lock, as it is now. Unless it is a `copy`, a log that ends before its flush mark is corrupt.
pub(crate) fn read_only(
    disk: &Disk,
    dir: &Path,
    copy: bool,
) -> Result<(folder::Identity, View), Error> {
    let identity = folder::identity(disk, dir)?;
    let flushed = folder::flushed(disk, dir)?.filter(|_| !copy);
    let segments = segments(disk, folder::segments(disk, dir)?, identity.cluster)?;
    let beginning = Beginning::load(disk, dir, identity.cluster)?.map(Arc::new);
    Beginning::check(beginning.as_deref(), dir, segments.first())?;
    let Some(newest) = segments.last() else {
        let mut view = View::default();
        view.beginning = beginning;
        return Ok((identity, view));
    };
    let scanned = scan(disk, newest, None)?;
    let judged = judge(disk, newest, &scanned, flushed);
    let file_end = newest.end;
    let mut view = view(segments, Some(&scanned));
    view.beginning = beginning;
    if let (Err(_), Some(newest)) = (judged, view.segments.last_mut()) {
        // Let readers reach the corruption and report it.
        newest.end = file_end;
        let epoch = newest.header.epoch;
        view.written = Some(crate::LogPoint { epoch, lsn: scanned.link.next() });
    }
    Ok((identity, view))
}

/// Turns the reason why a scan stopped early into an error.
pub(crate) fn whole(segment: &Segment, scan: &Scan) -> Result<(), Error> {
    match &scan.stop {
        Stop::Reached => Ok(()),
        Stop::NoFrame(fault) | Stop::WrongFrame(fault) => {
            Err(Error::damaged(&segment.path, scan.end, fault.clone()))
        }
    }
}

/// Fails unless the scan of a sealed segment reached its last byte.
pub(crate) fn read_to_end(segment: &Segment, scan: &Scan) -> Result<(), Error> {
    match &scan.stop {
        Stop::NoFrame(_) if scan.end == segment.end => Ok(()),
        _ => whole(segment, scan),
    }
}

/// Reads a segment of the view from the disk, header and all.
pub(crate) fn check(disk: &Disk, segment: &Segment, next: Option<&Segment>) -> Result<(), Error> {
    let file = disk.open(&segment.path)?;
    let bytes = file.length()?;
    if segment.sealed && bytes > segment.end {
        return Err(Error::damaged(
            &segment.path,
            segment.end,
            Fault::Trailing(bytes - segment.end),
        ));
    }
    if SegmentHeader::read(&file)? != segment.header {
        let other = Fault::Field("segment header: it changed since the log was opened");
        return Err(Error::damaged(&segment.path, 0, other));
    }
    let scan = scan(disk, segment, None)?;
    read_to_end(segment, &scan)?;
    next.map_or(Ok(()), |next| joins(&scan.link, next))
}

/// Checks that `segment` continues the log that ends at `previous`.
pub(crate) fn joins(previous: &Link, segment: &Segment) -> Result<(), Error> {
    let before = Link::before(&segment.header);
    let fault = if before.next() != previous.next() {
        Fault::Lsn { expected: previous.next(), found: before.next() }
    } else if before.chain != previous.chain {
        Fault::Chain { expected: previous.chain, found: before.chain }
    } else if before != *previous {
        Fault::Field("end of the log before")
    } else {
        return Ok(());
    };
    Err(Error::damaged(&segment.path, 0, fault))
}

/// Fails if there are no segments although records were flushed.
pub(crate) fn not_empty(
    dir: &Path,
    segments: &[Segment],
    flushed: Option<Flushed>,
) -> Result<(), Error> {
    match flushed.and_then(|flushed| flushed.last).filter(|_| segments.is_empty()) {
        Some(last) => Err(Error::damaged(dir, 0, Fault::Missing(last))),
        None => Ok(()),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_segment_that_came_and_went_is_no_failure() {
        let (disk, dir) = (Disk::system(), tempfile::tempdir().unwrap());
        let open = || disk.open(&dir.path().join("gone.seg")).map(drop);
        let mut outcomes = [open(), Ok(())].into_iter();
        beside_writer(&disk, dir.path(), || outcomes.next().unwrap()).unwrap();
        assert!(beside_writer(&disk, dir.path(), open).unwrap_err().is_not_found());
    }
}
