//! Passes lines on to the sink, and keeps `index` and `last` right while lines are added and removed.

use std::io::{self, Write};

use memchr::memmem;

use super::super::head::Head;
use super::super::sink::Sink;
use super::line::malformed;

const INDEX: &[u8] = b",\"index\":";
const NOT_LAST: &[u8] = b",\"last\":false";
/// A cascade lets the sink wait after so many bytes.
const FLUSH_BYTES: usize = 1 << 20;

pub(super) struct Outlet {
    pub sink: Box<dyn Sink>,
    /// The newest line of a transaction. It is the last if only cascades without rows follow.
    held: Vec<u8>,
    /// The lines that this transaction or snapshot has gained.
    shift: i64,
    /// The rows of a snapshot that the index must have on disk first, and all lines after them.
    pub waiting: Vec<u8>,
    unflushed: usize,
    /// What the sink has returned. It may be stored once the index is committed.
    pub delivered: Option<String>,
}

impl Outlet {
    pub fn new(sink: Box<dyn Sink>) -> Outlet {
        let (held, waiting) = Default::default();
        Outlet { sink, held, shift: 0, waiting, unflushed: 0, delivered: None }
    }

    /// The sink has all lines, as the feed has numbered them.
    pub fn is_idle(&self) -> bool {
        self.held.is_empty() && self.waiting.is_empty() && self.shift == 0
    }

    /// A line of the feed. With `waits`, it goes to the sink after the next commit.
    pub fn pass(&mut self, head: &Head<'_>, line: &[u8], waits: bool) -> io::Result<()> {
        if head.is_progress() {
            return self.send(Some(head), line, false);
        }
        let renumbered;
        let (own, line) = match self.shift {
            0 => (Some(head), line),
            _ => {
                let (mut start, rest) = self.opening(head, line)?;
                start.extend_from_slice(rest);
                renumbered = start;
                (None, &renumbered[..])
            }
        };
        self.release_held()?;
        if head.last {
            self.shift = 0;
        } else if !head.snapshot {
            self.held.extend_from_slice(line);
            return Ok(());
        }
        self.send(own, line, waits)
    }

    /// The line up to its new `index`, and the rest.
    fn opening<'a>(&self, head: &Head<'_>, line: &'a [u8]) -> io::Result<(Vec<u8>, &'a [u8])> {
        let (start, rest) =
            line.split_at(memmem::find(line, INDEX).ok_or_else(malformed)? + INDEX.len());
        let mut opening = Vec::with_capacity(line.len() + 256);
        opening.extend_from_slice(start);
        write!(opening, "{}", head.index.saturating_add_signed(self.shift))?;
        Ok((opening, &rest[memchr::memchr(b',', rest).ok_or_else(malformed)?..]))
    }

    /// Adds a line before the feed's line `cause`. `write` appends the fields after `op`.
    pub fn add(
        &mut self,
        (head, cause): (&Head<'_>, &[u8]),
        op: &str,
        write: impl FnOnce(&mut Vec<u8>) -> io::Result<()>,
    ) -> io::Result<()> {
        let (mut line, _) = self.opening(head, cause)?;
        write!(line, ",\"last\":false,\"op\":\"{op}\"")?;
        write(&mut line)?;
        line.extend_from_slice(b"}\n");
        self.release_held()?;
        self.unflushed += line.len();
        (self.held, self.shift) = (line, self.shift + 1);
        if self.unflushed >= FLUSH_BYTES { self.flush() } else { Ok(()) }
    }

    /// Leaves a line of the feed out.
    pub fn drop_line(&mut self, head: &Head<'_>) -> io::Result<()> {
        self.shift -= 1;
        if !head.last {
            return Ok(());
        }
        self.shift = 0;
        let Some(at) = memmem::find(&self.held, NOT_LAST) else {
            return self.send(None, &progress(head), false);
        };
        self.held.splice(at..at + NOT_LAST.len(), *b",\"last\":true");
        self.release_held()
    }

    fn release_held(&mut self) -> io::Result<()> {
        let mut line = std::mem::take(&mut self.held);
        let sent = if line.is_empty() { Ok(()) } else { self.send(None, &line, false) };
        line.clear();
        line.shrink_to(FLUSH_BYTES);
        self.held = line;
        sent
    }

    pub fn send(&mut self, head: Option<&Head<'_>>, line: &[u8], waits: bool) -> io::Result<()> {
        if waits || !self.waiting.is_empty() {
            self.waiting.extend_from_slice(line);
            return Ok(());
        }
        match head {
            Some(head) => self.sink.write(head, line),
            None => self.sink.write(&Head::read(line).ok_or_else(malformed)?, line),
        }
    }

    /// Call when the index is committed.
    pub fn release(&mut self) -> io::Result<()> {
        let (lines, mut start) = (std::mem::take(&mut self.waiting), 0);
        for end in memchr::memchr_iter(b'\n', &lines) {
            self.send(None, &lines[start..=end], false)?;
            start = end + 1;
        }
        Ok(())
    }

    pub fn flush(&mut self) -> io::Result<()> {
        self.unflushed = 0;
        self.delivered = self.sink.flush()?.or(self.delivered.take());
        Ok(())
    }
}

/// A line that only has this position.
pub(super) fn progress(Head { token, lsn, timestamp, .. }: &Head<'_>) -> Vec<u8> {
    let line =
        serde_json::json!({ "token": token, "lsn": lsn, "timestamp": timestamp, "op": "progress" });
    format!("{line}\n").into_bytes()
}
