//! Lets the position of `tail --source` pass lines that a pipe's reader may still lose, when the disk is short of space.
//!
//! The newest output stays in memory. It is saved in the state directory before the position moves, and the next run
//! prints it again. The file is deleted once those lines count as delivered.

use std::collections::VecDeque;
use std::fs::{self, File};
use std::io::{self, Write};
use std::path::PathBuf;
use std::sync::{Arc, Mutex, MutexGuard, PoisonError};
use std::time::{Duration, Instant};

use anyhow::Context;
use serde::{Deserialize, Serialize};
use wal::Disk;

use super::head::Head;
use super::stdout;
use crate::explain::{Code, Coded};

/// The largest transaction that can be saved, as output.
const TRANSACTION_BYTES: usize = 4 << 20;
/// A position that has moved more recently frees the log by itself.
const STANDS_FOR: Duration = Duration::from_secs(1);

/// The file, which is this as a line of JSON, and then `lines`.
#[derive(Debug, Serialize, Deserialize)]
struct Saved {
    /// The position after the lines.
    end: String,
    /// The offset of the first line to repeat. `None` if the next run takes a new snapshot instead.
    repeat_from: Option<usize>,
    /// The column filters that the lines were made with.
    excluded: Option<String>,
    /// Those that are delivered are kept too, so that a token in `--from` is found.
    #[serde(skip)]
    lines: Vec<u8>,
}

impl Saved {
    fn read(compressed: &[u8]) -> io::Result<Saved> {
        let bytes = zstd::decode_all(compressed)?;
        let (header, lines) = bytes.split_at(first_line_end(&bytes));
        let saved = Saved { lines: lines.to_vec(), ..serde_json::from_slice::<Saved>(header)? };
        let is_whole = saved.repeat_from <= Some(lines.len());
        if is_whole { Ok(saved) } else { Err(io::ErrorKind::UnexpectedEof.into()) }
    }

    fn compressed(&self) -> io::Result<Vec<u8>> {
        let mut out = zstd::Encoder::new(Vec::new(), 1)?;
        out.include_checksum(true)?;
        writeln!(out, "{}", serde_json::to_string(self)?)?;
        out.write_all(&self.lines)?;
        out.finish()
    }

    /// The offset after the first line that ends a transaction with this token. The checkpoints within a table have equal
    /// tokens, unless it has an integer key.
    fn after(&self, token: &str) -> Option<usize> {
        let mut offset = 0;
        let mut lines = self.lines.split_inclusive(|byte| *byte == b'\n');
        let is_found = lines.any(|line| {
            offset += line.len();
            Head::read(line).and_then(|head| head.end()) == Some(token)
        });
        is_found.then_some(offset)
    }
}

fn first_line_end(bytes: &[u8]) -> usize {
    memchr::memchr(b'\n', bytes).map_or(bytes.len(), |at| at + 1)
}

/// The newest output, and what the printer knew at its last flush. Offsets count this run's output. Pure.
#[derive(Default)]
struct Output {
    newest: VecDeque<u8>,
    capacity: usize,
    /// `newest` lacks the earlier lines, and may begin within one.
    is_cut: bool,
    written: u64,
    /// The lines up to here are delivered.
    handled: u64,
    /// The last position, and the offset after its lines.
    reached: Option<(String, u64)>,
    /// The stored position still asks for a new snapshot.
    is_in_snapshot: bool,
    excluded: Option<String>,
}

impl Output {
    fn keep(&mut self, bytes: &[u8]) {
        let excess = (self.newest.len() + bytes.len()).saturating_sub(self.capacity);
        let dropped = excess.min(self.newest.len());
        self.newest.drain(..dropped);
        self.newest.extend(&bytes[excess - dropped..]);
        self.is_cut |= excess > 0;
    }

    /// The lines up to the position `end`. `None` if some that must be repeated are no longer in memory.
    fn up_to(&self, end: &str, offset: u64) -> Option<Saved> {
        let (front, back) = self.newest.as_slices();
        let mut lines = [front, back].concat();
        if self.is_cut {
            lines.drain(..first_line_end(&lines));
        }
        let length = lines.len() as u64;
        let at = |offset: u64| length.checked_sub(self.written - offset).map(|at| at as usize);
        let repeat_from = at(self.handled);
        lines.truncate(at(offset).unwrap_or(0));
        (repeat_from.is_some() || self.is_in_snapshot).then(|| Saved {
            end: end.to_owned(),
            repeat_from,
            excluded: self.excluded.clone(),
            lines,
        })
    }
}

struct State {
    path: PathBuf,
    output: Output,
    /// What an earlier run has saved, until the feed is open.
    earlier: Option<Saved>,
    /// The offset after the lines that the file has.
    saved: Option<u64>,
    /// The last position that was saved, or that could not be.
    tried: String,
    moved_at: Instant,
}

impl State {
    fn write(&self, saved: &Saved) -> anyhow::Result<()> {
        Ok(Disk::system().replace(&self.path, &saved.compressed()?)?)
    }

    /// Durable, since old lines must not come back after newer ones.
    fn remove(&mut self) -> io::Result<()> {
        self.saved = None;
        stdout::sync()?;
        match fs::remove_file(&self.path) {
            Err(error) if error.kind() == io::ErrorKind::NotFound => Ok(()),
            Err(error) => Err(error),
            Ok(()) => self.path.parent().map_or(Ok(()), |folder| File::open(folder)?.sync_all()),
        }
    }
}

/// Shared by the printer and the thread that watches the disk.
#[derive(Clone)]
pub(super) struct Undelivered(Arc<Mutex<State>>);

impl Undelivered {
    /// `from` is a position in `--from`. If the saved lines have it, it is replaced by their end, which the log has.
    pub fn open(
        path: PathBuf,
        from: Option<&mut String>,
        excluded: Option<String>,
    ) -> anyhow::Result<Undelivered> {
        let earlier = Disk::system().read(&path)?.as_deref().map(Saved::read).transpose();
        let mut earlier = earlier.with_context(|| format!("{} is damaged", path.display()))?;
        let repeats = |saved: &&Saved| saved.repeat_from.is_some() || from.is_some();
        if let Some(saved) = earlier.as_ref().filter(repeats)
            && excluded.is_some()
            && excluded != saved.excluded
        {
            let text = format!(
                "{0} has lines that the last run's reader may have lost, and they were made with other \
                 --exclude-columns or --hash-columns. Repeat the last command into a file to get them, or delete {0} if the \
                 reader has handled them",
                path.display()
            );
            return Err(Coded::new(Code::CONSUMER_OPTIONS, text).into());
        }
        let (output, tried, moved_at) =
            (Output { excluded, ..Output::default() }, String::new(), Instant::now());
        let mut state = State { path, output, earlier: None, saved: None, tried, moved_at };
        if let Some((from, saved)) = from.zip(earlier.as_mut()) {
            saved.repeat_from = saved.after(from);
            if saved.repeat_from.is_some() {
                // Opening the feed there ends an unfinished snapshot.
                state.write(saved)?;
                from.clone_from(&saved.end);
            }
        }
        state.earlier = earlier;
        Ok(Undelivered(Arc::new(Mutex::new(state))))
    }

    fn lock(&self) -> MutexGuard<'_, State> {
        self.0.lock().unwrap_or_else(PoisonError::into_inner)
    }

    /// Keeps enough output for a position that trails by so many bytes.
    pub fn trail_by(&self, bytes: u64) {
        let output = &mut self.lock().output;
        output.capacity = if bytes == 0 { 0 } else { bytes as usize + TRANSACTION_BYTES };
        output.newest.reserve_exact(output.capacity);
    }

    pub fn wrote(&self, bytes: &[u8]) {
        let output = &mut self.lock().output;
        output.keep(bytes);
        output.written += bytes.len() as u64;
    }

    pub fn snapshot_starts(&self) {
        self.lock().output.is_in_snapshot = true;
    }

    /// The lines to print before all others. Call it when the agent has accepted the feed's options.
    pub fn take_earlier(&self) -> io::Result<Vec<u8>> {
        let mut state = self.lock();
        let Some(saved) = state.earlier.take() else { return Ok(Vec::new()) };
        let Some(at) = saved.repeat_from else { return state.remove().map(|()| Vec::new()) };
        let (delivered, repeated) = saved.lines.split_at(at);
        state.output.keep(delivered);
        state.saved = Some(repeated.len() as u64);
        Ok(repeated.to_vec())
    }

    /// Returns `delivered`, unless the stored position is past it.
    pub fn flushed(
        &self,
        (handled, reached): (u64, Option<(&String, u64)>),
        delivered: Option<String>,
    ) -> io::Result<Option<String>> {
        let mut state = self.lock();
        state.output.handled = handled;
        state.output.reached = reached.map(|(token, offset)| (token.clone(), offset));
        state.output.is_in_snapshot &= delivered.is_none();
        match state.saved {
            Some(saved) if handled < saved => return Ok(None),
            Some(_) => state.remove()?,
            None => {}
        }
        if delivered.is_some() {
            state.moved_at = Instant::now();
        }
        Ok(delivered)
    }

    /// Saves the lines that hold the position back. Then has `store` move it to a token, and tells it whether the next
    /// run must take a new snapshot.
    pub fn release(
        &self,
        store: impl FnOnce(&str, bool) -> anyhow::Result<()>,
    ) -> anyhow::Result<()> {
        let mut state = self.lock();
        let Some((end, offset)) = state.output.reached.clone() else { return Ok(()) };
        if end.is_empty() || end == state.tried || state.moved_at.elapsed() < STANDS_FOR {
            return Ok(());
        }
        state.moved_at = Instant::now();
        let Some(saved) = state.output.up_to(&end, offset) else {
            state.tried = end;
            anyhow::bail!("one transaction has more than 4 MiB of them");
        };
        // In this order, a crash between the two steps only repeats more.
        if saved.repeat_from.is_some() {
            state.write(&saved)?;
            state.saved = Some(offset);
            store(&end, false)?;
        } else {
            store(&end, true)?;
            state.saved = Some(offset);
            state.write(&saved)?;
        }
        state.tried = end;
        Ok(())
    }
}

#[cfg(test)]
mod tests {
    use proptest::prelude::*;

    use super::*;

    #[test]
    fn a_token_that_repeats_skips_only_its_first_transaction() {
        let line = b"{\"token\":\"t.c\",\"last\":true}\n";
        assert_eq!(saved(line.repeat(3)).after("t.c"), Some(line.len()));
    }

    fn saved(lines: Vec<u8>) -> Saved {
        Saved { end: String::new(), repeat_from: Some(0), excluded: Some("d.t.a".into()), lines }
    }

    #[test]
    fn lines_are_not_repeated_under_other_exclusions() {
        let folder = tempfile::tempdir().unwrap();
        let path = folder.path().join("undelivered");
        fs::write(&path, saved(Vec::new()).compressed().unwrap()).unwrap();
        for (excluded, opens) in [(None, true), (Some("d.t.a"), true), (Some("d.t.b"), false)] {
            let opened = Undelivered::open(path.clone(), None, excluded.map(str::to_owned));
            assert_eq!(opened.is_ok(), opens, "{excluded:?}");
        }
    }

    proptest! {
        #[test]
        fn every_undelivered_line_is_saved_or_none(
            sizes in prop::collection::vec(0..60_usize, 1..30),
            (capacity, write) in (1..1500_usize, 1..300_usize),
            (one, other) in (any::<prop::sample::Index>(), any::<prop::sample::Index>()),
        ) {
            let (mut all, mut ends) = (String::new(), vec![0]);
            for (number, size) in sizes.iter().enumerate() {
                all += &format!("{{\"token\":\"t{number}\",\"last\":true,\"v\":\"{}\"}}\n", "x".repeat(*size));
                ends.push(all.len());
            }
            let (one, other) = (one.index(ends.len()), other.index(ends.len()));
            let (handled, end) = (ends[one.min(other)], ends[one.max(other)]);
            let (written, bytes) = (all.len() as u64, all.as_bytes());
            let mut output = Output { capacity, written, handled: handled as u64, ..Output::default() };
            bytes.chunks(write).for_each(|part| output.keep(part));

            let saved = output.up_to("end", end as u64);
            prop_assert!(saved.is_some() || all.len() - handled >= capacity);
            if let Some(saved) = saved {
                let saved = Saved::read(&saved.compressed().unwrap()).unwrap();
                prop_assert_eq!(&saved.lines[saved.repeat_from.unwrap()..], &bytes[handled..end]);
                for number in one.min(other)..one.max(other) {
                    let after = saved.after(&format!("t{number}")).unwrap();
                    prop_assert_eq!(&saved.lines[after..], &bytes[ends[number + 1]..end]);
                }
            }
        }
    }
}
