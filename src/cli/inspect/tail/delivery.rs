//! When a line on standard output counts as delivered, so that its position may be stored. Lines may repeat, and never vanish.

use std::collections::VecDeque;
use std::io;
use std::time::{Duration, Instant};

use rustix::fs::FileType;

/// The most that a pipe (up to 1 MiB) and its reader may have buffered together.
const PIPE_BYTES: u64 = 4 << 20;
/// The kernel's buffers of a TCP connection grow to 10 MiB.
const SOCKET_BYTES: u64 = 16 << 20;
/// A reader that still runs has handled older lines. Without this, a quiet feed would hold the log for ever.
const BUFFERED_FOR: Duration = Duration::from_secs(24 * 3600);

/// The positions whose lines are written, but may still be lost with the reader.
pub(super) struct Delivery<P> {
    /// This many of the newest output bytes do not count as handled.
    trailing_bytes: u64,
    written: u64,
    /// The lines up to here are handled.
    handled: u64,
    /// Each with the `written` of its last line, and the time of that.
    pending: VecDeque<(P, u64, Instant)>,
}

impl<P> Delivery<P> {
    pub fn to_stdout() -> io::Result<Delivery<P>> {
        Ok(Delivery::to(super::stdout::kind()?))
    }

    fn to(output: FileType) -> Delivery<P> {
        Delivery {
            trailing_bytes: match output {
                FileType::Fifo => PIPE_BYTES,
                FileType::Socket => SOCKET_BYTES,
                _ => 0,
            },
            written: 0,
            handled: 0,
            pending: VecDeque::new(),
        }
    }

    pub fn wrote(&mut self, bytes: usize) {
        self.written += bytes as u64;
    }

    /// A feed that starts after `position` has none of the lines so far.
    pub fn reached(&mut self, position: P) {
        let same = self.pending.pop_back_if(|(_, end, _)| *end == self.written);
        self.pending.push_back((
            position,
            self.written,
            same.map_or_else(Instant::now, |(.., at)| at),
        ));
    }

    /// The positions that may be stored now, oldest first. Standard output must have been flushed.
    pub fn delivered(&mut self) -> Vec<P> {
        self.handled(Instant::now())
    }

    pub fn trailing_bytes(&self) -> u64 {
        self.trailing_bytes
    }

    /// How many bytes are delivered, and the last position that is not, with the number of bytes before it.
    pub fn progress(&self) -> (u64, Option<(&P, u64)>) {
        (self.handled, self.pending.back().map(|(position, end, _)| (position, *end)))
    }

    fn handled(&mut self, now: Instant) -> Vec<P> {
        let count = self.pending.partition_point(|(_, end, at)| {
            *end <= self.handled
                || self.written - end >= self.trailing_bytes
                || now >= *at + BUFFERED_FOR
        });
        self.pending
            .drain(..count)
            .inspect(|(_, end, _)| self.handled = *end)
            .map(|(position, ..)| position)
            .collect()
    }
}

#[cfg(test)]
mod tests {
    use proptest::prelude::*;

    use super::*;

    proptest! {
        /// A position is the number of bytes before it. A size of 0 is a progress line, which is not printed.
        #[test]
        fn the_stored_position_trails_by_the_buffers_and_no_further(
            sizes in prop::collection::vec(prop_oneof![Just(0), 1..500_usize, 1..3_000_000_usize], 1..60),
        ) {
            let (mut delivery, mut ends, mut stored) = (Delivery::to(FileType::Fifo), vec![0], 0);
            for size in sizes {
                let end = ends[ends.len() - 1] + size as u64;
                if size > 0 {
                    delivery.wrote(size);
                }
                delivery.reached(end);
                ends.push(end);
                stored = delivery.handled(Instant::now()).pop().unwrap_or(stored);
                let expected = ends.iter().rfind(|before| end - **before >= PIPE_BYTES);
                prop_assert_eq!(stored, expected.copied().unwrap_or(0));
            }
        }
    }

    #[test]
    fn progress_waits_for_the_lines_before_it() {
        let mut delivery = Delivery::to(FileType::Socket);
        delivery.reached("nothing printed");
        assert_eq!(delivery.handled(Instant::now()), ["nothing printed"]);
        delivery.wrote(100);
        delivery.reached("line");
        delivery.reached("progress");
        assert!(delivery.handled(Instant::now() + BUFFERED_FOR / 2).is_empty());
        assert_eq!(delivery.handled(Instant::now() + BUFFERED_FOR), ["progress"]);
    }
}
