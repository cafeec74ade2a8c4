//! Reads the output of any side. It shares the processors with that side, so it only counts bytes.

use std::io::{BufRead, BufReader, Read};
use std::time::Instant;

use anyhow::{Result, ensure};
use tokio::sync::mpsc::{UnboundedReceiver, unbounded_channel};

/// Each row has this byte once. No side prints it otherwise, and none escapes it.
pub const ROW: u8 = b'~';
/// The same holds for this one, in the row that follows a backlog.
pub const END: &str = "^";

pub struct Consumer(BufReader<Box<dyn Read + Send>>);

impl Consumer {
    pub fn new(output: impl Read + Send + 'static) -> Consumer {
        Consumer(BufReader::with_capacity(1 << 20, Box::new(output)))
    }

    /// Blocks until a line has `last`, and returns when that was. Exactly `rows` rows must come before it.
    pub fn read(&mut self, rows: u64, last: &str) -> Result<Instant> {
        let mut seen = 0;
        loop {
            let buffer = self.0.fill_buf()?;
            let (found, len) = (count(buffer, ROW), buffer.len());
            if len == 0 || seen + found >= rows || count(buffer, END.as_bytes()[0]) > 0 {
                break;
            }
            seen += found;
            self.0.consume(len);
        }
        let mut line = Vec::new();
        while !line.windows(last.len()).any(|part| part == last.as_bytes()) {
            line.clear();
            let len = self.0.read_until(b'\n', &mut line)?;
            ensure!(len > 0, "the output ends after {seen} of {rows} rows");
            seen += count(&line, ROW);
        }
        ensure!(seen == rows, "the output has {seen} rows instead of {rows}");
        Ok(Instant::now())
    }

    /// The time at which each row arrives, from a thread that ends with the output.
    pub fn arrivals(mut self) -> UnboundedReceiver<Instant> {
        let (sender, receiver) = unbounded_channel();
        std::thread::spawn(move || {
            let mut bytes = Vec::new();
            while self.0.read_until(ROW, &mut bytes).is_ok()
                && bytes.last() == Some(&ROW)
                && sender.send(Instant::now()).is_ok()
            {
                bytes.clear();
            }
        });
        receiver
    }
}

/// Sums of one byte let the compiler compare a whole vector at a time.
fn count(bytes: &[u8], wanted: u8) -> u64 {
    let in_chunk = |chunk: &[u8]| chunk.iter().map(|&byte| u8::from(byte == wanted)).sum::<u8>();
    bytes.chunks(192).map(|chunk| u64::from(in_chunk(chunk))).sum()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_the_exact_number_of_rows_counts() {
        // Each part takes a read of its own.
        let output = || Consumer::new("a~\nb".as_bytes().chain("~\nc~\n^\nd~\nend\n".as_bytes()));
        assert!(output().read(3, END).is_ok());
        assert!(output().read(4, "end").is_ok());
        for (rows, last) in [(2, END), (4, END), (5, "end"), (4, "missing")] {
            assert!(output().read(rows, last).is_err(), "{rows} rows before {last}");
        }
    }
}
