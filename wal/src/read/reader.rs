//! Reads a log concurrently with its writer, which may be another process.

use std::path::{Path, PathBuf};
use std::sync::Arc;

use bytes::Bytes;

use crate::beginning::Beginning;
use crate::folder;
use crate::format::link::Link;
use crate::read::recover;
use crate::read::view::{FormatKnown, Shared, View};
use crate::segment::Segment;
use crate::{
    Body, ClusterId, Cursor, Disk, Epoch, Error, Fault, Frame, Incarnation, LogPoint, Lsn, Record,
    SourceContext, Timestamp,
};

/// Reads a log. Cheap to clone; any thread.
#[derive(Debug, Clone)]
pub struct LogReader {
    shared: Arc<Shared>,
}

/// Describes a segment, for display.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct SegmentInfo {
    pub path: PathBuf,
    /// Epoch of all its records.
    pub epoch: Epoch,
    /// Number of its first record.
    pub base_lsn: Lsn,
    /// Number of its last record; `None` in an empty one.
    pub last_lsn: Option<Lsn>,
    /// Bytes of header and frames.
    pub bytes: u64,
    /// It is never written again.
    pub sealed: bool,
    /// The timestamp of the record before the segment. `None` before the first record.
    pub timestamp_before: Option<Timestamp>,
    /// It has a valid index file.
    pub indexed: bool,
}

/// The state of the log before a segment's first record.
#[derive(Debug, Clone)]
pub struct SegmentStart {
    pub base: Lsn,
    /// Its first record is an EpochStart.
    pub starts_epoch: bool,
    /// `None` before the first record of all.
    pub context: Option<SourceContext>,
}

impl LogReader {
    pub(crate) fn of(shared: Arc<Shared>) -> LogReader {
        LogReader { shared }
    }

    /// Opens a log read-only, without the writer's lock. It does not see later appends, and records that the
    /// writer deletes become [`Error::Gone`]. Corruption in the newest segment is reported when it is read.
    ///
    /// # Errors
    /// [`Error::NotALog`]; [`Error::Damaged`] in segment headers.
    pub fn open(dir: &Path) -> Result<LogReader, Error> {
        LogReader::open_on(&Disk::system(), dir)
    }

    /// As [`LogReader::open`], on the given disk.
    pub fn open_on(disk: &Disk, dir: &Path) -> Result<LogReader, Error> {
        let opened = recover::beside_writer(disk, dir, || recover::read_only(disk, dir, false));
        let (identity, view) = opened?;
        Ok(LogReader { shared: Shared::new(disk.clone(), dir.to_owned(), identity, view) })
    }

    /// As [`LogReader::open`], for a directory that may have been copied while it grew. The log then ends with its last
    /// whole frame. Also returns the last record that the writer had flushed, if the copy lacks it.
    pub fn open_copy(dir: &Path) -> Result<(LogReader, Option<Lsn>), Error> {
        let disk = Disk::system();
        // First, because a running writer raises it. The next step reports a failure.
        let flushed = folder::flushed(&disk, dir).ok().flatten().and_then(|flushed| flushed.last);
        let opened = recover::beside_writer(&disk, dir, || recover::read_only(&disk, dir, true));
        let (identity, view) = opened?;
        let missing = flushed.filter(|last| Some(*last) > view.written.map(|end| end.lsn));
        Ok((LogReader { shared: Shared::new(disk, dir.to_owned(), identity, view) }, missing))
    }

    pub fn cluster(&self) -> ClusterId {
        self.shared.identity.cluster
    }

    /// Identifies this creation of the directory (I16).
    pub fn incarnation(&self) -> Incarnation {
        self.shared.identity.incarnation
    }

    pub fn dir(&self) -> &Path {
        &self.shared.dir
    }

    /// A cursor whose first frame will contain `from`, which need not be written yet. [`Error::Gone`] if the
    /// log starts after `from`.
    pub fn cursor(&self, from: Lsn) -> Result<Cursor, Error> {
        let first = self.shared.read().segments.first().map(|segment| segment.header.base);
        match first {
            Some(first) if from < first => Err(Error::Gone { first }),
            _ => Ok(Cursor::new(Arc::clone(&self.shared), from)),
        }
    }

    /// The first record that is there; `None` in an empty log.
    pub fn first_lsn(&self) -> Option<Lsn> {
        self.shared.read().first_lsn()
    }

    /// The first record from which on an archive object can begin with any frame. That is [`LogReader::first_lsn`], unless
    /// an unfinished deletion has left segments whose format description is gone.
    pub fn first_archivable(&self) -> Option<Lsn> {
        self.view(|view| {
            let first = view.first_lsn()?;
            let saved = view.beginning.as_ref().map(|beginning| beginning.context().format_lsn);
            let mut headers = view.segments.iter().map(|segment| &segment.header);
            let complete = headers.find(|header| {
                let format = header.context.as_ref().map(|context| context.format_lsn);
                format.is_none_or(|format| format >= first || Some(format) == saved)
            });
            complete.map(|header| header.base)
        })
    }

    /// The last record written.
    pub fn written(&self) -> Option<LogPoint> {
        self.shared.read().written
    }

    /// The last record of each epoch, ascending.
    pub fn epochs(&self) -> Vec<LogPoint> {
        self.shared.read().epochs()
    }

    /// The state before the first record, unless that is record 1.
    pub fn beginning(&self) -> Option<Arc<Beginning>> {
        self.view(|view| view.beginning.clone())
    }

    /// The record `lsn` with its epoch; `None` where it is not in the log.
    pub fn point_at(&self, lsn: Lsn) -> Result<Option<LogPoint>, Error> {
        Ok(self.shared.read().epoch_at(lsn).map(|epoch| LogPoint { epoch, lsn }))
    }

    /// Is `lsn` the last record of a frame in the log?
    pub fn boundary(&self, lsn: Lsn) -> Result<bool, Error> {
        let written = self.written();
        if written.is_some_and(|written| written.lsn == lsn) {
            return Ok(true);
        }
        Ok(self.frame_at(lsn)?.is_some_and(|frame| frame.last().lsn == lsn))
    }

    /// The frame that contains `lsn`; `None` where it is not in the log.
    pub fn frame_at(&self, lsn: Lsn) -> Result<Option<Frame>, Error> {
        if self.first_lsn().is_none_or(|first| lsn < first) {
            return Ok(None);
        }
        self.cursor(lsn)?.next_frame(lsn)
    }

    /// The record `lsn`; `None` where it is not in the log.
    pub fn record_at(&self, lsn: Lsn) -> Result<Option<Record>, Error> {
        let Some(frame) = self.frame_at(lsn)? else {
            return Ok(None);
        };
        Ok(frame.records()?.into_iter().find(|record| record.lsn == lsn))
    }

    /// The format description event in effect at `lsn`, and the record that carries it. [`Error::NoFormat`]
    /// if there is none.
    pub fn format_at(&self, lsn: Lsn) -> Result<(Lsn, Bytes), Error> {
        let (generation, written) = self.view(|view| (view.generation, view.written));
        let segment = self.segment_of(lsn).ok_or(Error::NoFormat(lsn))?;
        let base = segment.header.base;
        // Callers usually ask for ascending LSNs, so resume where the last search ended.
        let known = self.shared.known_format().clone();
        let known = known.filter(|known| {
            (known.generation, known.base) == (generation, base) && known.through <= lsn
        });
        let mut found = match &known {
            Some(known) => known.found.clone(),
            None => self.format_before(&segment, lsn)?,
        };
        let mut cursor = self.cursor(known.map_or(base, |known| known.through))?;
        while let Some(frame) = cursor.next_frame(lsn)? {
            if frame.header().sets_format {
                found = format_in(&frame, lsn)?.or(found);
            }
        }
        // Cache only up to the last written record: a later one may change the format.
        if let Some(through) = written.map(|written| lsn.min(written.lsn)) {
            let known = FormatKnown { generation, base, through, found: found.clone() };
            *self.shared.known_format() = Some(known);
        }
        found.ok_or(Error::NoFormat(lsn))
    }

    /// The state before the segment that has `lsn`, from its header. `None` if the log starts later, or is empty.
    pub fn segment_start(&self, lsn: Lsn) -> Option<SegmentStart> {
        let header = &self.segment_of(lsn)?.header;
        let starts_epoch = header.before.epoch != Some(header.epoch);
        Some(SegmentStart { base: header.base, starts_epoch, context: header.context.clone() })
    }

    /// As [`LogReader::format_at`], for the record before the segment that has `lsn`. That record may be deleted.
    pub fn format_before_segment(&self, lsn: Lsn) -> Result<(Lsn, Bytes), Error> {
        let segment = self.segment_of(lsn).ok_or(Error::NoFormat(lsn))?;
        self.format_before(&segment, lsn)?.ok_or(Error::NoFormat(lsn))
    }

    /// The format description in effect before the segment.
    fn format_before(&self, segment: &Segment, lsn: Lsn) -> Result<Option<(Lsn, Bytes)>, Error> {
        let Some(context) = segment.header.context.as_ref() else { return Ok(None) };
        self.format_of(context, lsn)
    }

    /// The format description that `context`, the state at `lsn`, refers to. `None` if it is deleted, and is
    /// not the one in `beginning`.
    pub(crate) fn format_of(
        &self,
        context: &SourceContext,
        lsn: Lsn,
    ) -> Result<Option<(Lsn, Bytes)>, Error> {
        let frame = match self.frame_at(context.format_lsn) {
            Err(Error::Gone { .. }) => None,
            frame => frame?,
        };
        let Some(frame) = frame else {
            let beginning = self.beginning().map(|beginning| beginning.format());
            return Ok(beginning.filter(|(carrier, _)| *carrier == context.format_lsn));
        };
        format_in(&frame, context.format_lsn)?.ok_or(Error::NoFormat(lsn)).map(Some)
    }

    pub(crate) fn segment_of(&self, lsn: Lsn) -> Option<Segment> {
        let view = self.shared.read();
        view.segments.get(view.segment_of(lsn)?).cloned()
    }

    pub(crate) fn shared(&self) -> &Arc<Shared> {
        &self.shared
    }

    pub(crate) fn view<T>(&self, inspect: impl FnOnce(&View) -> T) -> T {
        inspect(&self.shared.read())
    }

    /// Bytes of headers and frames.
    pub fn bytes(&self) -> u64 {
        self.view(|view| view.segments.iter().map(|segment| segment.end).sum())
    }

    /// Verifies a segment on disk: its header, every checksum and record, and that the next segment continues
    /// it. Succeeds if it is empty, or was truncated or deleted meanwhile.
    pub fn check(&self, base: Lsn) -> Result<(), Error> {
        let found = |view: &View| {
            let index = view.segments.iter().position(|one| one.header.base == base)?;
            let next = view.segments.get(index + 1).cloned();
            Some((view.generation, view.segments.get(index)?.clone(), next))
        };
        let Some((generation, segment, next)) = self.view(found) else { return Ok(()) };
        if segment.end == segment.header.len {
            return Ok(());
        }
        let checked = recover::check(&self.shared.disk, &segment, next.as_ref());
        let there = self.view(|view| {
            let same = view.segments.iter().any(|one| one.header == segment.header);
            same && view.generation == generation
        });
        if there { checked } else { Ok(()) }
    }

    /// The segments, oldest first.
    pub fn segments(&self) -> Vec<SegmentInfo> {
        let mut segments = self.segments_in_memory();
        for segment in &mut segments {
            segment.indexed = self.is_indexed(segment.base_lsn);
        }
        segments
    }

    /// As [`LogReader::segments`], but opens no index file: `indexed` is always false.
    pub fn segments_in_memory(&self) -> Vec<SegmentInfo> {
        self.view(|view| {
            let ends = view.segments.iter().skip(1).map(|next| next.header.base.previous());
            let ends = ends.chain([view.written.map(|written| written.lsn)]);
            view.segments.iter().zip(ends).map(info).collect()
        })
    }
}

fn info((segment, last): (&Segment, Option<Lsn>)) -> SegmentInfo {
    SegmentInfo {
        path: segment.path.clone(),
        epoch: segment.header.epoch,
        base_lsn: segment.header.base,
        last_lsn: last.filter(|&last| last >= segment.header.base),
        bytes: segment.end,
        sealed: segment.sealed,
        timestamp_before: segment.header.before.timestamp,
        indexed: false,
    }
}

/// The last format description in `frame` at or before `lsn`.
fn format_in(frame: &Frame, lsn: Lsn) -> Result<Option<(Lsn, Bytes)>, Error> {
    let mut found = None;
    for record in frame.records()? {
        if record.lsn > lsn {
            break;
        }
        match record.body {
            Body::EpochStart(start) => found = Some((record.lsn, start.format_description)),
            Body::FormatDescription { event, .. } => found = Some((record.lsn, event)),
            _ => {}
        }
    }
    Ok(found)
}

impl Beginning {
    /// The state before `segment`. Fails as [`Beginning::after`] does.
    pub(crate) fn before(reader: &LogReader, segment: &Segment) -> Result<Beginning, Error> {
        let header = &segment.header;
        Beginning::after(reader, Link::before(header), header.context.clone(), &segment.path)
    }

    /// The state after `link`, which lies in the segment at `path` or at its start.
    ///
    /// # Errors
    /// [`Error::Gone`] if the format description in effect there is deleted.
    pub(crate) fn after(
        reader: &LogReader,
        link: Link,
        context: Option<SourceContext>,
        path: &Path,
    ) -> Result<Beginning, Error> {
        let missing = |what| Error::damaged(path, 0, Fault::Field(what));
        let last = link.last.ok_or_else(|| missing("epoch before"))?;
        let context = context.ok_or_else(|| missing("source context"))?;
        let gone = || Error::Gone { first: reader.first_archivable().unwrap_or(last.lsn.next()) };
        let (_, format) = reader.format_of(&context, last.lsn)?.ok_or_else(gone)?;
        let mut epochs = reader.epochs();
        epochs.retain(|point| point.epoch <= last.epoch);
        if let Some(point) = epochs.last_mut() {
            *point = last;
        }
        Ok(Beginning {
            cluster: reader.cluster(),
            last,
            chain: link.chain,
            timestamp: link.timestamp.ok_or_else(|| missing("timestamp before"))?,
            epochs,
            context,
            format: Bytes::copy_from_slice(&format),
        })
    }
}
