//! Builds an index from frames.

use bytes::Bytes;

use super::{
    GtidSource, Interval, MAX_FILES, MAX_RUN_SOURCES, MAX_SOURCES, RUN_BYTES, Run, SegmentIndex,
    Span, Spot, number,
};
use crate::format::codec::PositionRef;
use crate::format::encoding::{Content, Head};
use crate::format::frame::visit;
use crate::segment::SegmentHeader;
use crate::{BinlogPosition, Error, Frame, Gtid};

/// Chunks have no position or GTID.
fn expand_unless_chunks(frame: &Frame) -> Result<Option<Bytes>, Error> {
    let header = frame.header();
    let expand = || header.codec.expand(&frame.stored_body(), header.raw_len);
    (!frame.has_only_chunks()).then(expand).transpose().map_err(Error::BadFrame)
}

impl SegmentIndex {
    /// An empty index for the segment with this header.
    pub(crate) fn begin(header: &SegmentHeader) -> SegmentIndex {
        SegmentIndex {
            epoch: header.epoch,
            base: header.base,
            files: Vec::new(),
            sources: Vec::new(),
            runs: Vec::new(),
            last: header.base.previous(),
            end: header.len,
            chains: (header.before.chain, header.before.chain),
        }
    }

    /// Decompresses and adds the frame that starts at `self.end`. After [`Error::BadFrame`] the index is unchanged.
    pub(crate) fn add(&mut self, frame: &Frame) -> Result<(), Error> {
        let header = frame.header();
        let (raw, mut contents) = (expand_unless_chunks(frame)?, Vec::new());
        // Check the whole frame before changing the index.
        if let Some(raw) = &raw {
            visit(header, raw, |_, _, content| contents.push(content)).map_err(Error::BadFrame)?;
        }
        let due = self.runs.last().is_none_or(|run| self.end - run.offset >= RUN_BYTES);
        if due {
            self.runs.push(Run {
                offset: self.end,
                first: header.first_lsn,
                timestamp: header.first_timestamp,
                latest: None,
                span: Span::None,
                gtids: Some(Vec::new()),
            });
        }
        contents.iter().for_each(|content| self.see(content));
        self.end += header.frame_len();
        self.last = Some(header.last_lsn());
        self.chains.1 = header.chain;
        Ok(())
    }

    fn see(&mut self, content: &Content<'_>) {
        match content {
            Content::Transaction(head) | Content::ChunkEnd(head) => self.see_transaction(head),
            Content::FormatDescription { position, .. } => self.reach(*position, *position),
            _ => {}
        }
    }

    fn see_transaction(&mut self, head: &Head<'_>) {
        self.reach(head.start, head.end);
        if let Some(gtid) = head.gtid.as_deref() {
            self.name(gtid);
        }
        if let Some(run) = self.runs.last_mut() {
            run.latest = run.latest.max(Some(head.commit_micros));
        }
    }

    /// Widens the run's span.
    fn reach(&mut self, start: PositionRef<'_>, end: PositionRef<'_>) {
        let spots = self.spot(start).zip(self.spot(end));
        let Some(span) = self.runs.last().map(|run| run.span) else { return };
        let wider = match (span, spots) {
            (Span::Any, _) | (_, None) => Span::Any,
            (Span::None, Some((start, end))) => {
                Span::Between(self.lesser(start, end), self.greater(start, end))
            }
            (Span::Between(low, high), Some((start, end))) => Span::Between(
                self.lesser(low, self.lesser(start, end)),
                self.greater(high, self.greater(start, end)),
            ),
        };
        if let Some(run) = self.runs.last_mut() {
            run.span = wider;
        }
    }

    fn spot(&mut self, borrowed: PositionRef<'_>) -> Option<Spot> {
        // Search from the end: it is usually the newest file.
        let known = borrowed.file.with(|name| self.files.iter().rposition(|file| file == name));
        let index = match known {
            Some(index) => index,
            None if self.files.len() < MAX_FILES => {
                self.files.push(borrowed.file.with(str::to_owned));
                self.files.len() - 1
            }
            None => return None,
        };
        Some(Spot { file: u16::try_from(index).ok()?, offset: borrowed.offset })
    }

    fn lesser(&self, one: Spot, other: Spot) -> Spot {
        if self.is_greater(one, other) { other } else { one }
    }

    fn greater(&self, one: Spot, other: Spot) -> Spot {
        if self.is_greater(one, other) { one } else { other }
    }

    fn is_greater(&self, one: Spot, other: Spot) -> bool {
        if one.file == other.file {
            return one.offset > other.offset;
        }
        self.position(one) > self.position(other)
    }

    pub(super) fn position(&self, spot: Spot) -> BinlogPosition {
        let file = self.files.get(usize::from(spot.file)).map_or("", String::as_str);
        BinlogPosition::new(file, spot.offset)
    }

    /// Widens the run's interval of this GTID's source.
    fn name(&mut self, gtid: &Gtid) {
        let known = self.sources.iter().rposition(|source| source.is_of(gtid));
        let source = known.or_else(|| {
            (self.sources.len() < MAX_SOURCES).then(|| {
                self.sources.push(GtidSource::of(gtid));
                self.sources.len() - 1
            })
        });
        let source = source.and_then(|source| u16::try_from(source).ok());
        let Some(run) = self.runs.last_mut() else { return };
        let Some(intervals) = &mut run.gtids else { return };
        let number = number(gtid);
        let Some(source) = source else {
            run.gtids = None;
            return;
        };
        if let Some(one) = intervals.iter_mut().find(|one| one.source == source) {
            one.low = one.low.min(number);
            one.high = one.high.max(number);
        } else if intervals.len() < MAX_RUN_SOURCES {
            intervals.push(Interval { source, low: number, high: number });
        } else {
            run.gtids = None;
        }
    }
}
