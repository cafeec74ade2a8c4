//! Collects a feed's lines into chunks and sends them to its consumer.

use std::time::{Duration, Instant};

use bytes::Bytes;
use tokio::runtime::Handle;
use tokio::sync::mpsc;

use crate::feed::warning::write_line;
use crate::feed::{Error, Warning};

/// Lines are sent in chunks of this size, or sooner at the end of the log.
const CHUNK_BYTES: usize = 64 << 10;
/// A consumer that reads nothing for this long is dropped. It can reconnect from its offset.
const SEND_TIMEOUT: Duration = Duration::from_secs(30);

/// The consumer has disconnected, so the thread ends without an error.
pub struct Gone;

/// Buffers lines for the consumer.
pub struct Out {
    lines: Vec<u8>,
    pub sender: mpsc::Sender<Result<Bytes, Error>>,
    pub runtime: Handle,
    /// When the last line was made.
    pub last_line_at: Instant,
    pub count: u64,
    /// For the next line.
    pub warnings: Vec<Warning>,
}

impl Out {
    pub fn new(sender: mpsc::Sender<Result<Bytes, Error>>, runtime: Handle) -> Out {
        Out {
            lines: Vec::new(),
            sender,
            runtime,
            last_line_at: Instant::now(),
            count: 0,
            warnings: Vec::new(),
        }
    }

    pub fn line(&mut self, line: &str) -> Result<(), Gone> {
        write_line(line, &mut self.warnings, &mut self.lines);
        self.last_line_at = Instant::now();
        self.count += 1;
        if self.lines.len() < CHUNK_BYTES { Ok(()) } else { self.flush() }
    }

    pub fn flush(&mut self) -> Result<(), Gone> {
        if self.lines.is_empty() {
            return Ok(());
        }
        let chunk = Bytes::from(std::mem::take(&mut self.lines));
        self.send(Ok(chunk))
    }

    pub fn send(&mut self, chunk: Result<Bytes, Error>) -> Result<(), Gone> {
        let sending = self.sender.send_timeout(chunk, SEND_TIMEOUT);
        self.runtime.block_on(sending).map_err(|_| Gone)
    }
}
