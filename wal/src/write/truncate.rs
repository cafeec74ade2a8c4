//! Truncation for an adoption (I13): the only way that a flushed record leaves the end of a log.
//!
//! No file is truncated in place. The part to keep is copied, fsynced and renamed over the old file, which
//! stays valid for readers that have mapped it. So a stale frame cannot follow a new one, and no reader's
//! memory changes.

use std::path::PathBuf;
use std::sync::Arc;

use crate::disk::{Disk, File};
use crate::folder::Flushed;
use crate::read::recover::{self, Scan};
use crate::segment::{Segment, SegmentHeader};
use crate::write::log::{Live, drop_segments, origin};
use crate::{Error, Log, LogPoint, Lsn, index};

/// A prepared truncation.
struct Truncation {
    /// Index of the segment that becomes the newest.
    segment: usize,
    /// Its header from then on.
    header: SegmentHeader,
    scan: Scan,
    /// The truncated copy, not yet renamed, and its capacity. `None` if the whole segment is kept.
    cut: Option<(File, u64)>,
}

impl Log {
    /// Durably truncates the log after record `keep`, or entirely for `None`, to adopt a log that continues
    /// differently (I13). Cursors past that point return [`Error::Cut`].
    ///
    /// # Errors
    /// After [`Error::NotABoundary`] (`keep` is missing or does not end a frame), [`Error::Gone`] and
    /// [`Error::Full`], nothing was truncated. Others may interrupt the truncation. The log is then
    /// [`Error::Poisoned`], and recovery finds a longer, valid prefix.
    pub fn truncate_after(&mut self, keep: Option<Lsn>) -> Result<(), Error> {
        self.usable()?;
        if keep == self.tail().map(|tail| tail.lsn) {
            return self.sync();
        }
        let shared = Arc::clone(&self.shared);
        let _files = shared.lock_files();
        let first = self.shared.read().segments.first().map(|segment| segment.header.base);
        let truncation = match keep {
            // Every segment is removed.
            keep if first.is_some_and(|first| keep == first.previous()) => None,
            Some(keep) => {
                Some(self.prepare_truncation(keep).map_err(|error| self.poison_if_sync(error))?)
            }
            None => return Err(first.map_or(Error::Cut(Lsn::FIRST), |first| Error::Gone { first })),
        };
        if truncation.is_none() && !self.begins_at(first) {
            return Err(first.map_or(Error::Cut(Lsn::FIRST), |first| Error::Gone { first }));
        }
        // Lower the flush mark first, so that it is never too high.
        let flushed =
            truncation.as_ref().map_or(Flushed::NOTHING, |truncation| self.kept(truncation));
        let lowered = self.flushed_file.set(&self.shared.disk, flushed);
        if let Err(error) = lowered {
            if let Some((file, _)) = truncation.and_then(|truncation| truncation.cut) {
                // Best effort: the next opening removes it too.
                let _ = self.shared.disk.remove(file.path());
            }
            return Err(self.poison_unless_full(error));
        }
        let cut = self.cut(truncation);
        cut.map_err(|error| self.poison(error))
    }

    /// Whether the state before record `first` is known. After an interrupted deletion it is not.
    fn begins_at(&self, first: Option<Lsn>) -> bool {
        let before = first.and_then(Lsn::previous);
        let beginning = self.shared.read().beginning.clone();
        beginning.map(|beginning| beginning.last().lsn) == before
    }

    fn prepare_truncation(&self, keep: Lsn) -> Result<Truncation, Error> {
        let view = self.shared.read();
        let index = view.segment_of(keep);
        let beyond = view.written.is_none_or(|written| keep > written.lsn);
        let segment = index.and_then(|index| view.segments.get(index)).cloned();
        let first = view.segments.first().map(|segment| segment.header.base);
        drop(view);
        let (Some(index), Some(segment)) = (index, segment) else {
            return Err(first.map_or(Error::NotABoundary(keep), |first| Error::Gone { first }));
        };
        if beyond {
            return Err(Error::NotABoundary(keep));
        }
        let mut scan = recover::scan(&self.shared.disk, &segment, Some(keep))?;
        if scan.link.last.map(|point| point.lsn) != Some(keep) {
            recover::whole(&segment, &scan)?;
            return Err(Error::NotABoundary(keep));
        }
        let mut header = segment.header.clone();
        let cut = match segment.end {
            end if end == scan.end => None,
            _ => {
                let frames = scan.end - header.len;
                // The segment will grow again, so it no longer counts as rewritten.
                header.rewritten = None;
                let bytes = header.encode();
                scan.end = header.len + frames;
                let room = self.options.segment_bytes;
                Some(prefix(&self.shared.disk, &segment, (&bytes, frames), room)?)
            }
        };
        Ok(Truncation { segment: index, header, scan, cut })
    }

    fn cut(&mut self, truncation: Option<Truncation>) -> Result<(), Error> {
        let disk = self.shared.disk.clone();
        let keep = truncation.as_ref().and_then(|truncation| truncation.scan.link.last);
        let kept = truncation.as_ref().map_or(0, |truncation| truncation.segment + 1);
        let gone = self.cut_view(kept, keep, truncation.as_ref());
        self.live = None;
        // Newest first: after a crash what is left is a prefix.
        for path in gone.iter().rev() {
            index::forget(&disk, path);
            disk.remove(path)?;
            disk.sync_folder(&self.dir)?;
        }
        let Some(Truncation { scan, cut, segment, .. }) = truncation else {
            let beginning = self.shared.read().beginning.clone();
            (self.link, self.context) = origin(self.cluster(), beginning.as_deref());
            self.flushed = self.link.last;
            return Ok(());
        };
        self.link = scan.link;
        self.context = scan.context;
        let kept = self.shared.read().segments.get(segment).cloned();
        let Segment { header, path, .. } = kept.expect("the view keeps the segment that was cut");
        index::forget(&disk, &path);
        let (base, takes, end) = (header.base, header.takes(), scan.end);
        // If the whole segment is kept, it stays sealed and the next frame starts a new one.
        if let Some((file, capacity)) = cut {
            let file = disk.publish(file, &path)?;
            self.live = Some(Live {
                file,
                base,
                takes,
                end,
                begun: end,
                zeroed: end,
                capacity,
                empty: false,
            });
        }
        self.note_flushed(base, end);
        Ok(())
    }

    /// The flush mark after the truncation.
    fn kept(&self, truncation: &Truncation) -> Flushed {
        let view = self.shared.read();
        let base = view.segments.get(truncation.segment).map_or(Lsn::FIRST, |one| one.header.base);
        let last = truncation.scan.link.last.map(|point| point.lsn);
        Flushed { base, offset: truncation.scan.end, last }
    }

    /// Shows readers the truncation before any file changes. Returns the files to delete.
    fn cut_view(
        &self,
        kept: usize,
        keep: Option<LogPoint>,
        truncation: Option<&Truncation>,
    ) -> Vec<PathBuf> {
        let mut view = self.shared.write();
        let gone = view.segments.iter().skip(kept).map(|segment| segment.path.clone()).collect();
        drop_segments(&mut view, kept);
        view.cut(keep);
        if let (Some(truncation), Some(newest)) = (truncation, view.segments.last_mut()) {
            newest.end = truncation.scan.end;
            newest.header = truncation.header.clone();
            // Its new file will grow; the old one, where mapped, does not change.
            newest.sealed = truncation.cut.is_none();
        }
        gone
    }
}

/// Writes and fsyncs a new file with `header` and the first `frames` bytes of the frames of `segment`.
/// Preallocates `room` bytes if the disk has the space.
fn prefix(
    disk: &Disk,
    segment: &Segment,
    (header, frames): (&[u8], u64),
    room: u64,
) -> Result<(File, u64), Error> {
    let from = disk.open(&segment.path)?;
    let end = header.len() as u64 + frames;
    let mut capacity = end;
    let file = disk.prepare(&segment.path, |file| {
        file.write_at(header, 0)?;
        copy((&from, segment.header.len), (file, header.len() as u64), frames)?;
        match file.allocate(room.max(end)) {
            Ok(()) => capacity = room.max(end),
            Err(Error::Full { .. }) => {}
            Err(error) => return Err(error),
        }
        Ok(())
    })?;
    Ok((file, capacity))
}

/// `from` and `to` are each a file and an offset.
fn copy(from: (&File, u64), to: (&File, u64), bytes: u64) -> Result<(), Error> {
    const BUFFER_BYTES: u64 = 256 << 10;
    let mut buffer = Vec::new();
    let mut done = 0;
    while done < bytes {
        let count = BUFFER_BYTES.min(bytes - done);
        buffer.resize(usize::try_from(count).unwrap_or_default(), 0);
        from.0.read_at(&mut buffer, from.1 + done)?;
        to.0.write_at(&buffer, to.1 + done)?;
        done += count;
    }
    Ok(())
}
