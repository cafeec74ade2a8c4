//! Reads frames in order from any LSN, concurrently with the writer.

use std::path::Path;
use std::sync::Arc;

use crate::beginning::Beginning;
use crate::format::link::{Link, Takes};
use crate::read::view::{Shared, run_of};
use crate::segment::{Segment, Source};
use crate::{Error, FRAME_TARGET_RAW, Fault, Frame, FrameHeader, LogPoint, Lsn};

/// Reads frames in order. Cheap to keep; holds at most one open segment.
pub struct Cursor {
    shared: Arc<Shared>,
    /// Number of the first record that has not been returned.
    next: Lsn,
    /// The view's generation that `open` is valid for.
    generation: u64,
    open: Option<Open>,
    /// The end of the frames returned so far. `None` before the first.
    returned: Option<Link>,
}

/// An open segment, and the position in it.
struct Open {
    base: Lsn,
    takes: Takes,
    source: Source,
    offset: u64,
    /// The state before `offset`.
    link: Link,
    /// The segment's length, if it was sealed when it was opened. Its file may have been replaced since.
    end: Option<u64>,
}

/// How far the view allows reading.
enum Limit {
    /// Up to this offset of the open segment.
    At(u64),
    /// The open segment is read; the next one begins with the next record.
    NextSegment,
}

impl Cursor {
    pub(crate) fn new(shared: Arc<Shared>, from: Lsn) -> Cursor {
        let generation = shared.read().generation;
        Cursor { shared, next: from, generation, open: None, returned: None }
    }

    /// The next written frame that starts at or before `up_to`, or `None` if there is none yet. The caller
    /// limits reading to flushed or committed records with `up_to`. The first frame returned contains the
    /// cursor's start LSN.
    ///
    /// Frames of sealed segments are slices of a memory map.
    ///
    /// # Errors
    /// [`Error::Cut`]: an adoption truncated the log before the cursor; create a new one. [`Error::Gone`]:
    /// the record is deleted. [`Error::Damaged`] names segment and offset.
    pub fn next_frame(&mut self, up_to: Lsn) -> Result<Option<Frame>, Error> {
        loop {
            if self.next > up_to || !self.is_written()? {
                return Ok(None);
            }
            match self.read() {
                Ok(None) => {}
                Ok(Some(frame)) if frame.header().first_lsn > up_to => return Ok(None),
                Ok(Some(frame)) => return Ok(Some(self.pass(frame))),
                Err(error @ Error::Gone { .. }) => return Err(error),
                // The writer truncated or deleted the segment during the read: check the view again.
                Err(_) if self.is_stale() => {}
                Err(error) => return Err(self.removed_by_writer(&error).unwrap_or(error)),
            }
        }
    }

    fn is_stale(&self) -> bool {
        let view = self.shared.read();
        let removed = view.first_lsn().is_some_and(|first| self.next < first);
        view.generation != self.generation || removed && self.open.is_none()
    }

    /// [`Error::Gone`] if a writer in another process has deleted the next record's segment. The view then
    /// loses the deleted segments, as the writer's own has.
    fn removed_by_writer(&self, error: &Error) -> Option<Error> {
        if !error.is_not_found() {
            return None;
        }
        let Shared { disk, dir, identity, .. } = &*self.shared;
        let beginning = Beginning::load(disk, dir, identity.cluster).ok()??;
        let first = beginning.last().lsn.next();
        if self.next >= first {
            return None;
        }
        self.shared.write().begin_at(beginning);
        Some(Error::Gone { first })
    }

    /// Whether the next record is written. Fails if a truncation has removed the record before it.
    fn is_written(&mut self) -> Result<bool, Error> {
        let view = self.shared.read();
        if view.generation != self.generation {
            if view.was_cut(self.generation, self.next) {
                return Err(Error::Cut(self.next));
            }
            self.generation = view.generation;
            self.open = None;
        }
        Ok(view.written.is_some_and(|written| self.next <= written.lsn))
    }

    /// The frame at the current position. `None` if another segment has to be opened first.
    fn read(&mut self) -> Result<Option<Frame>, Error> {
        let Some(open) = self.open.as_mut() else {
            self.open = Some(self.seek()?);
            return Ok(None);
        };
        let limit = match limit(&self.shared, open) {
            Limit::At(limit) => limit,
            Limit::NextSegment => {
                self.open = None;
                return Ok(None);
            }
        };
        let damaged = |open: &Open, fault| Error::damaged(open.source.path(), open.offset, fault);
        match open.source.frame(open.offset, limit)? {
            Ok(frame) => match open.link.check_in(open.takes, frame.header()) {
                Ok(()) => Ok(Some(frame)),
                Err(fault) => Err(damaged(open, fault)),
            },
            Err(fault) => Err(damaged(open, fault)),
        }
    }

    fn pass(&mut self, mut frame: Frame) -> Frame {
        if let Some(open) = self.open.as_mut() {
            open.pass(frame.header());
            self.returned = Some(open.link);
        }
        self.next = frame.header().last_lsn().next();
        let is_large = frame.header().raw_len >= FRAME_TARGET_RAW;
        if is_large && self.shared.read().chunk_frames.contains(frame.header()) {
            frame.mark_only_chunks();
        }
        frame
    }

    /// Opens the segment that holds the next record, at the frame that contains it.
    fn seek(&self) -> Result<Open, Error> {
        let (segment, hint) = self.locate()?;
        let (segment, source) = Source::open(&self.shared.disk, segment)?;
        let header = &segment.header;
        let mut open = Open {
            base: header.base,
            takes: header.takes(),
            source,
            offset: header.len,
            link: Link::before(header),
            end: segment.sealed.then_some(segment.end),
        };
        if let Some((offset, first)) = hint.filter(|&(offset, _)| offset > open.offset) {
            open.jump(offset, first, segment.end)?;
        }
        while open.skip_before(self.next, segment.end)? {}
        if let Some(returned) = &self.returned {
            let checked = continues(returned, &open.link);
            checked.map_err(|fault| Error::damaged(&segment.path, open.offset, fault))?;
        }
        Ok(open)
    }

    /// The segment, and where in it to start looking: a frame's offset and first record.
    fn locate(&self) -> Result<(Segment, Option<(u64, Lsn)>), Error> {
        let view = self.shared.read();
        let Some(first) = view.first_lsn() else {
            return Err(Error::Cut(self.next));
        };
        let index = view.segment_of(self.next).ok_or(Error::Gone { first })?;
        let segment = view.segments.get(index).ok_or(Error::Gone { first })?;
        let segment = segment.clone();
        if index + 1 == view.segments.len() {
            let hint = view.hint(self.next);
            return Ok((segment, hint));
        }
        drop(view);
        let hint = match segment.header.base {
            base if base == self.next => None,
            base => run_of(&self.shared, base, self.next),
        };
        Ok((segment, hint))
    }

    /// Segment file and offset of the frame that comes next, where one is open.
    pub(crate) fn file_and_offset(&self) -> Option<(&Path, u64)> {
        self.open.as_ref().map(|open| (open.source.path(), open.offset))
    }

    /// The last record returned.
    pub fn last(&self) -> Option<LogPoint> {
        self.returned.and_then(|link| link.last)
    }
}

fn limit(shared: &Shared, open: &Open) -> Limit {
    let view = shared.read();
    match view.segments.last() {
        Some(newest) if newest.header.base == open.base => {
            Limit::At(open.end.unwrap_or(newest.end))
        }
        _ => {
            let segment = view.segment_of(open.base).and_then(|index| view.segments.get(index));
            let segment = segment.filter(|segment| segment.header.base == open.base);
            match segment.map(|segment| open.end.unwrap_or(segment.sealed_bytes())) {
                Some(end) if open.offset < end => Limit::At(end),
                _ => Limit::NextSegment,
            }
        }
    }
}

/// Checks that the position found by a seek continues the frames already returned.
fn continues(returned: &Link, link: &Link) -> Result<(), Fault> {
    if returned.chain == link.chain {
        Ok(())
    } else {
        Err(Fault::Chain { expected: returned.chain, found: link.chain })
    }
}

impl Open {
    fn pass(&mut self, frame: &FrameHeader) {
        self.link.pass(frame);
        self.offset += frame.frame_len();
    }

    fn header(&mut self, limit: u64) -> Result<FrameHeader, Error> {
        let header = self.source.header(self.offset, limit)?;
        header.map_err(|fault| Error::damaged(self.source.path(), self.offset, fault))
    }

    /// Jumps to a frame offset from the view or an index. If that frame does not start there, the position
    /// stays at the segment's first frame.
    fn jump(&mut self, offset: u64, first: Lsn, limit: u64) -> Result<(), Error> {
        let Ok(header) = self.source.header(offset, limit)? else { return Ok(()) };
        if (header.first_lsn, header.epoch) != (first, self.takes.epoch) {
            return Ok(());
        }
        self.offset = offset;
        self.link = Link {
            last: header.first_lsn.previous().map(|lsn| LogPoint { epoch: header.epoch, lsn }),
            chain: header.prev_chain,
            timestamp: None,
        };
        Ok(())
    }

    /// Steps over the frame here if it ends before `lsn`.
    fn skip_before(&mut self, lsn: Lsn, limit: u64) -> Result<bool, Error> {
        let header = self.header(limit)?;
        let checked = self.link.check_in(self.takes, &header);
        checked.map_err(|fault| Error::damaged(self.source.path(), self.offset, fault))?;
        let before = header.last_lsn() < lsn;
        if before {
            self.pass(&header);
        }
        Ok(before)
    }
}
