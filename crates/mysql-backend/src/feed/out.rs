//! Collects a feed's lines into chunks, and passes them to its destination.

use std::io::{self, Write};

use bytes::Bytes;
use plimsoll_mysql::changes::line::field;

use super::Warning;

/// Lines are sent in chunks of this size, or sooner at the end of the log. Only a longer line is split, and its first
/// chunk then has at least this much of it.
const CHUNK_BYTES: usize = 64 << 10;

/// Buffers lines. `send` may block, and its error ends the feed.
pub struct Out<'a> {
    lines: Vec<u8>,
    send: Box<dyn FnMut(Bytes) -> io::Result<()> + 'a>,
    /// A part of the current line has been sent.
    is_split: bool,
    pub(super) count: u64,
    /// For the next line. `None` if the reader takes no warnings.
    warnings: Option<Vec<Warning>>,
}

impl<'a> Out<'a> {
    /// For lines without warnings.
    pub fn new(send: impl FnMut(Bytes) -> io::Result<()> + 'a) -> Out<'a> {
        Out { lines: Vec::new(), send: Box::new(send), is_split: false, count: 0, warnings: None }
    }

    pub(super) fn with_warnings(self, warnings: Vec<Warning>) -> Out<'a> {
        Out { warnings: Some(warnings), ..self }
    }

    /// Takes these for the next line.
    pub(super) fn warn(&mut self, warnings: &mut Vec<Warning>) {
        match &mut self.warnings {
            Some(all) => all.append(warnings),
            None => warnings.clear(),
        }
    }

    pub(super) fn has_warnings(&self) -> bool {
        self.warnings.as_ref().is_some_and(|all| !all.is_empty())
    }

    /// Adds a JSON object as a line.
    pub(super) fn line(&mut self, object: &str) -> io::Result<()> {
        self.write_all(object.strip_suffix('}').unwrap_or(object).as_bytes())?;
        self.end_line()
    }

    /// Sends a whole line that takes no warnings, and does not count as one.
    pub(super) fn aside(&mut self, line: &[u8]) -> io::Result<()> {
        self.lines.extend_from_slice(line);
        if line.is_empty() { Ok(()) } else { self.flush() }
    }

    /// Closes the object that has been written. `plimsoll tail` does not parse a split line, so that gets no warnings.
    pub(super) fn end_line(&mut self) -> io::Result<()> {
        if !std::mem::take(&mut self.is_split) && self.has_warnings() {
            field("warnings", &self.warnings.as_mut().map(std::mem::take), &mut self.lines)?;
        }
        self.lines.extend_from_slice(b"}\n");
        self.count += 1;
        if self.lines.len() < CHUNK_BYTES { Ok(()) } else { self.flush() }
    }

    #[cold]
    fn write_long(&mut self, bytes: &[u8]) -> io::Result<()> {
        for part in bytes.chunks(CHUNK_BYTES) {
            self.lines.extend_from_slice(part);
            if self.lines.len() >= 2 * CHUNK_BYTES {
                self.is_split = true;
                self.flush()?;
            }
        }
        Ok(())
    }
}

impl Write for Out<'_> {
    fn write(&mut self, bytes: &[u8]) -> io::Result<usize> {
        self.write_all(bytes).map(|()| bytes.len())
    }

    #[inline]
    fn write_all(&mut self, bytes: &[u8]) -> io::Result<()> {
        if self.lines.len() + bytes.len() >= 2 * CHUNK_BYTES {
            return self.write_long(bytes);
        }
        self.lines.extend_from_slice(bytes);
        Ok(())
    }

    fn flush(&mut self) -> io::Result<()> {
        if self.lines.is_empty() {
            return Ok(());
        }
        let next = Vec::with_capacity(self.lines.len() + self.lines.len() / 8);
        (self.send)(std::mem::replace(&mut self.lines, next).into())
    }
}

#[cfg(test)]
mod tests {
    use proptest::prelude::*;

    use super::*;

    proptest! {
        #![proptest_config(ProptestConfig::with_cases(50))]

        #[test]
        fn chunks_are_bounded_and_a_split_line_begins_with_a_whole_chunk(
            lengths in prop::collection::vec(prop_oneof![1..300_usize, 1..300_000_usize], 1..12),
        ) {
            let objects: Vec<String> = lengths.iter().map(|length| format!("{{{}}}", "x".repeat(*length))).collect();
            let mut chunks = Vec::new();
            let mut out = Out::new(|chunk| {
                chunks.push(chunk);
                Ok(())
            });
            objects.iter().try_for_each(|object| out.line(object)).and_then(|()| out.flush()).unwrap();
            drop(out);
            prop_assert!(chunks.concat() == (objects.join("\n") + "\n").as_bytes());
            for chunk in chunks {
                let rest = chunk.rsplit(|byte| *byte == b'\n').next().unwrap().len();
                prop_assert!(chunk.len() < 3 * CHUNK_BYTES && (rest == 0 || rest >= CHUNK_BYTES));
            }
        }
    }
}
