//! Ends a feed that has gone silent, so that another agent is tried. The HTTP client has no timeout for a single read.

use std::io::{self, Read};
use std::sync::mpsc::{Receiver, RecvTimeoutError, sync_channel};
use std::time::Duration;

/// An agent that is in touch with its source sends a progress line at least every 5 s.
pub(super) const SILENCE_MAX: Duration = Duration::from_secs(12);

pub(super) struct Watched {
    chunks: Receiver<io::Result<Vec<u8>>>,
    current: io::Cursor<Vec<u8>>,
    read_timeout: Duration,
}

impl Watched {
    /// The thread ends when the connection does, or with its next data.
    pub fn new(
        mut body: impl Read + Send + 'static,
        read_timeout: Duration,
    ) -> io::Result<Watched> {
        let (sender, chunks) = sync_channel(1);
        std::thread::Builder::new().spawn(move || {
            let mut buffer = vec![0; 64 << 10];
            loop {
                let read = body.read(&mut buffer).map(|length| buffer[..length].to_vec());
                let has_ended = !read.as_ref().is_ok_and(|chunk| !chunk.is_empty());
                if sender.send(read).is_err() || has_ended {
                    return;
                }
            }
        })?;
        Ok(Watched { chunks, current: io::Cursor::default(), read_timeout })
    }
}

impl Read for Watched {
    fn read(&mut self, buffer: &mut [u8]) -> io::Result<usize> {
        if self.current.position() == self.current.get_ref().len() as u64 {
            self.current = io::Cursor::new(match self.chunks.recv_timeout(self.read_timeout) {
                Ok(chunk) => chunk?,
                Err(RecvTimeoutError::Disconnected) => Vec::new(),
                Err(RecvTimeoutError::Timeout) => {
                    let text = format!("the agent has sent nothing for {:?}", self.read_timeout);
                    return Err(io::Error::new(io::ErrorKind::TimedOut, text));
                }
            });
        }
        self.current.read(buffer)
    }
}
