//! Turns log records into a timeline's WAL, and maps a replay position to the applied record. Pure.

use std::collections::VecDeque;

use bytes::{Bytes, BytesMut};
use wal::postgres::{Piece, lsn_text};
use wal::{Body, Lsn, Record, Timestamp};

use crate::error::{Error, Kind};
use crate::protocol::Streamed;
use crate::timeline::Timeline;

/// A standby may receive far ahead of its replay. Beyond this many marks, every second one is dropped (I14).
const MARKS_MAX: usize = 1 << 16;

/// The start of a WAL record is held back until the log has its end, unless it is larger than this (I14). A standby
/// that has it may need a restart if a failover cuts the record off (`directory/torn_record.rs`).
const HOLD_MAX: usize = 4 << 20;

/// Once a standby has replayed up to `replay`, everything up to `record` is visible there.
#[derive(Debug, Clone, Copy)]
struct Mark {
    replay: u64,
    record: (Lsn, Timestamp),
}

/// What a record means for the standby.
#[derive(Debug, PartialEq, Eq)]
pub enum Step {
    /// Nothing to send.
    Pass,
    Send(Streamed),
    /// The timeline ends at this location, and the given timeline follows.
    Fork(u64, u32),
}

/// One `START_REPLICATION`.
#[derive(Debug)]
pub struct Stream {
    timeline: Timeline,
    /// The location after the last byte that was sent or is held.
    next: u64,
    held: BytesMut,
    /// The replay position that the last record needs. `None` before the first WAL.
    needed: Option<u64>,
    marks: VecDeque<Mark>,
}

impl Stream {
    /// The WAL of `timeline` from `start` on.
    pub fn new(timeline: Timeline, start: u64) -> Stream {
        Stream {
            timeline,
            next: start,
            held: BytesMut::new(),
            needed: None,
            marks: VecDeque::new(),
        }
    }

    /// The location of the next byte to send.
    pub fn position(&self) -> u64 {
        self.next - self.held.len() as u64
    }

    /// Whether the standby has records to replay.
    pub(crate) fn is_replaying(&self) -> bool {
        !self.marks.is_empty()
    }

    /// Takes the log's next record.
    pub fn step(&mut self, record: &Record) -> Result<Step, Error> {
        let mut step = Step::Pass;
        if let Body::FormatDescription { position, event } = &record.body {
            let logged = Timeline::decode(event)?;
            if let Some((fork, next)) = logged.fork(self.timeline.number) {
                return Ok(Step::Fork(fork, next));
            }
            self.needed = Some(position.offset);
        } else if let Some(piece) = Piece::of(&record.body) {
            self.needed = Some(piece.complete);
            step = self.wal(piece)?;
        }
        if let Some(replay) = self.needed {
            self.mark(Mark { replay, record: (record.lsn, record.timestamp) });
        }
        Ok(step)
    }

    fn wal(&mut self, piece: Piece) -> Result<Step, Error> {
        // An ancestor can have the start of a record beyond the fork.
        let end = self
            .timeline
            .fork(piece.timeline)
            .map_or(piece.end(), |(fork, _)| fork.min(piece.end()));
        if !self.timeline.contains(piece.timeline) || piece.start.min(end) > self.next {
            return Err(missing(self.timeline.number, self.next));
        }
        if end <= self.next {
            return Ok(Step::Pass);
        }
        let start = self.position();
        let new =
            piece.bytes.slice((self.next - piece.start) as usize..(end - piece.start) as usize);
        self.next = end;
        let incomplete = end.saturating_sub(piece.complete) as usize;
        let holds = piece.timeline == self.timeline.number
            && piece.complete >= start
            && incomplete <= HOLD_MAX;
        let bytes = self.release(new, if holds { incomplete } else { 0 });
        Ok(if bytes.is_empty() {
            Step::Pass
        } else {
            Step::Send(Streamed::Wal { start, sent_micros: piece.sent_micros, bytes })
        })
    }

    /// Returns the held bytes followed by `new`, and holds back the last `keep` bytes.
    fn release(&mut self, new: Bytes, keep: usize) -> Bytes {
        if self.held.is_empty() && keep == 0 {
            return new;
        }
        self.held.extend_from_slice(&new);
        self.held.split_to(self.held.len() - keep).freeze()
    }

    fn mark(&mut self, mark: Mark) {
        self.marks.pop_back_if(|last| last.replay == mark.replay);
        if self.marks.len() >= MARKS_MAX {
            self.marks = self.marks.iter().copied().step_by(2).collect();
        }
        self.marks.push_back(mark);
    }

    /// The last record that is visible on a standby that has replayed up to `replay`. `None` unless it has advanced.
    pub fn applied(&mut self, replay: u64) -> Option<(Lsn, Timestamp)> {
        std::iter::from_fn(|| self.marks.pop_front_if(|mark| mark.replay <= replay))
            .last()
            .map(|mark| mark.record)
    }
}

pub(super) fn missing(timeline: u32, lsn: u64) -> Error {
    let text = format!(
        "the standby needs WAL from {} on timeline {timeline}, which this member's log lacks: run `plimsoll member \
         rebuild` for this member",
        lsn_text(lsn)
    );
    Error::new(Kind::Missing, text)
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::capture::Captured;
    use crate::timeline::Ancestor;
    use crate::timeline::tests::system;

    fn second() -> Timeline {
        let ancestors = vec![Ancestor { timeline: 1, end: 200, ..Ancestor::default() }];
        Timeline { system: system(), number: 2, ancestors, writers: Default::default() }
    }

    /// Timeline 1 ends inside a record at 300, and timeline 2 forks at 200.
    fn log() -> Vec<Record> {
        let piece = |timeline, start, end: u64, complete| {
            let bytes = vec![timeline as u8; (end - start) as usize].into();
            Piece { timeline, start, complete, sent_micros: 0, page_crc: 0, bytes }.body()
        };
        let heartbeat = Body::Heartbeat { closed: Timestamp::from_bits(1).unwrap() };
        let fork = Captured::Timeline(second(), 200).body();
        let bodies = [
            piece(1, 0, 100, 100),
            piece(1, 100, 300, 200),
            heartbeat,
            fork,
            piece(2, 200, 248, 248),
        ];
        let record = |(number, body)| Record {
            lsn: Lsn::new(number).unwrap(),
            timestamp: Timestamp::from_bits(number).unwrap(),
            body,
        };
        (1..).zip(bodies).map(record).collect()
    }

    fn sent(stream: &mut Stream) -> (Vec<u8>, Option<(u64, u32)>) {
        let mut wal = Vec::new();
        for record in log() {
            match stream.step(&record).unwrap() {
                Step::Send(Streamed::Wal { bytes, .. }) => wal.extend(bytes),
                Step::Fork(fork, next) => return (wal, Some((fork, next))),
                _ => {}
            }
        }
        (wal, None)
    }

    #[test]
    fn the_old_timeline_ends_at_the_fork_and_its_unfinished_record_holds_no_token_back() {
        let mut stream = Stream::new(second().up_to(1), 40);
        assert_eq!(sent(&mut stream), (vec![1; 160], Some((200, 2))));
        let applied =
            [99, 199, 200, 999].map(|replay| stream.applied(replay).map(|(lsn, _)| lsn.get()));
        assert_eq!(applied, [None, Some(1), Some(3), None]);
    }

    #[test]
    fn the_new_timeline_has_the_old_one_only_up_to_the_fork() {
        let mut stream = Stream::new(second(), 0);
        assert_eq!(sent(&mut stream), ([vec![1; 200], vec![2; 48]].concat(), None));
        assert_eq!([200, 248].map(|replay| stream.applied(replay).unwrap().0.get()), [4, 5]);
    }

    #[test]
    fn a_piece_that_begins_beyond_the_fork_is_no_gap() {
        let bytes = vec![1; 50].into();
        let rest =
            Piece { timeline: 1, start: 300, complete: 200, sent_micros: 0, page_crc: 0, bytes };
        assert_eq!(Stream::new(second(), 200).wal(rest.clone()), Ok(Step::Pass));
        assert_eq!(Stream::new(second(), 150).wal(rest).unwrap_err().kind, Kind::Missing);
    }

    #[test]
    fn the_start_of_a_record_waits_for_its_end_unless_it_is_huge() {
        let (mut stream, mut start, huge) = (Stream::new(second().up_to(1), 0), 0, HOLD_MAX as u64);
        let ends = [(96, 40), (200, 40), (304, 256), (huge + 512, 256), (huge + 1024, 256)];
        let sent = ends.map(|(end, complete)| {
            let bytes = vec![0; (end - start) as usize].into();
            stream
                .wal(Piece { timeline: 1, start, complete, sent_micros: 0, page_crc: 0, bytes })
                .unwrap();
            start = end;
            stream.position()
        });
        assert_eq!(sent, [40, 40, 256, huge + 512, huge + 1024]);
    }

    #[test]
    fn a_gap_is_an_error() {
        assert_eq!(Stream::new(second(), 0).step(&log()[1]).unwrap_err().kind, Kind::Missing);
    }
}
