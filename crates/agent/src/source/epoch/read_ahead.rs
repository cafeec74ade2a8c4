//! Reads the server's stream ahead of the epoch.
//!
//! While a large batch is compressed on another thread, the next one is read, up to [`AHEAD_BYTES`]. The two take about
//! equally long. The order is kept, and a lost connection is reported after everything that was read before.

use std::collections::VecDeque;
use std::convert::Infallible;

use plimsoll_node::Error;

use crate::source::interface::Stream;

/// Room for the next batch, and some of the one after it. The last transaction may exceed it.
const AHEAD_BYTES: usize = 2 << 20;

/// The stream, and what was read ahead.
pub(super) struct Intake<S: Stream> {
    stream: Option<S>,
    ahead: VecDeque<S::Item>,
    bytes: usize,
    /// The error that ended the stream while it was read ahead.
    lost: Option<Error>,
}

impl<S: Stream> Default for Intake<S> {
    fn default() -> Self {
        Intake { stream: None, ahead: VecDeque::new(), bytes: 0, lost: None }
    }
}

impl<S: Stream> Intake<S> {
    /// A new stream, which continues after the last record.
    pub fn attach(&mut self, stream: S) {
        *self = Intake { stream: Some(stream), ..Intake::default() };
    }

    /// Drops the stream and what was read ahead.
    pub fn detach(&mut self) {
        *self = Intake::default();
    }

    /// The next item. Waits for ever without a stream. Cancel-safe.
    pub async fn next(&mut self) -> Result<S::Item, Error> {
        if let Some(item) = self.take_ahead() {
            return Ok(item);
        }
        match (self.lost.take(), &mut self.stream) {
            (Some(error), _) => Err(error),
            (None, Some(stream)) => stream.next().await,
            (None, None) => std::future::pending().await,
        }
    }

    /// An item that has arrived already. Only `next` reports an error.
    pub fn try_next(&mut self) -> Option<S::Item> {
        if let Some(item) = self.take_ahead() {
            return Some(item);
        }
        let item = self.stream.as_mut()?.try_next();
        item.unwrap_or_else(|error| self.lose(error))
    }

    fn take_ahead(&mut self) -> Option<S::Item> {
        let item = self.ahead.pop_front()?;
        self.bytes -= S::size(&item);
        Some(item)
    }

    fn lose(&mut self, error: Error) -> Option<S::Item> {
        self.stream = None;
        self.lost = Some(error);
        None
    }

    /// Waits for `work`, and reads ahead meanwhile.
    pub async fn beside<T>(&mut self, work: impl Future<Output = T>) -> T {
        tokio::select! {
            // The work first: what is read ahead is needed only after it.
            biased;
            done = work => done,
            never = self.read_ahead() => match never {},
        }
    }

    async fn read_ahead(&mut self) -> Infallible {
        while let Some(stream) = self.stream.as_mut().filter(|_| self.bytes < AHEAD_BYTES) {
            match stream.next().await {
                Ok(item) => {
                    self.bytes += S::size(&item);
                    self.ahead.push_back(item);
                }
                Err(error) => drop(self.lose(error)),
            }
        }
        std::future::pending().await
    }

    /// The stream, if the epoch has taken everything that was read from it.
    pub fn in_step(&self) -> Option<&S> {
        self.stream.as_ref().filter(|_| self.ahead.is_empty())
    }
}
