//! Where the lines of a feed go: standard output as JSON or SQL, a destination, or a merge with other feeds.

use std::io;

use super::head::Head;
use crate::explain::Coded;

/// The lines that a sink has taken, and that are not confirmed.
#[derive(PartialEq, Eq)]
pub(super) enum Backlog {
    None,
    Unconfirmed,
    /// Close the feed. The next `flush` waits until the sink takes more.
    Stalled,
}

/// The follower gives it each line once, and stores only the positions that `flush` returns.
pub(super) trait Sink {
    /// Whether it takes any part of a transaction: several lines with the head of the last, or a piece of a long line.
    /// Only a line's last piece has `last`.
    fn takes_parts(&self) -> bool {
        false
    }

    /// Whether lines are confirmed in the background. `flush` is then also called while the feed is quiet.
    fn confirms_later(&self) -> bool {
        false
    }

    /// After `flush`.
    fn backlog(&self) -> Backlog {
        Backlog::None
    }

    /// An agent has accepted the feed's options.
    fn opened(&mut self) -> io::Result<()> {
        Ok(())
    }

    fn write(&mut self, head: &Head<'_>, line: &[u8]) -> io::Result<()>;

    /// Called before the follower waits. Returns a token if more lines are delivered now, up to it.
    fn flush(&mut self) -> io::Result<Option<String>>;

    /// Waits until everything is delivered, and returns the last token. No line follows.
    fn finish(&mut self) -> io::Result<Option<String>> {
        self.flush()
    }

    /// The coordinator has this position, so no feed starts before it again.
    fn stored(&mut self, _token: &str) {}

    /// Whether it has handed on all lines, although `flush` has not returned their position. Their reader may still lose them.
    fn trails(&self) -> bool {
        false
    }

    /// The feed has ended. Fails if another one cannot continue it.
    fn interrupted(&mut self, _why: &str) -> Result<(), Coded> {
        Ok(())
    }
}
