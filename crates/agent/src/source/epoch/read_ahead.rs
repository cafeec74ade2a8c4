//! What the tail has said and the epoch has not yet taken.
//!
//! While a large run is stamped and compressed on another thread, the next one is read: in bulk the
//! two take about as long as each other. Bounded by [`AHEAD_BYTES`]; behind that the server waits.
//! Order is the tail's, and a tail that is lost is told of only behind everything that came before.

use std::collections::VecDeque;
use std::convert::Infallible;

use crate::error::Failure;
use crate::source::interface::Stream;

/// Read ahead until there is so much: the next run, and some of the one behind it. The last
/// transaction may be larger.
const AHEAD_BYTES: usize = 2 << 20;

/// The tail, and what was read ahead of the epoch.
pub(super) struct Intake<S: Stream> {
    tail: Option<S>,
    ahead: VecDeque<S::Item>,
    bytes: usize,
    /// What ended the tail while it was read ahead.
    lost: Option<Failure>,
}

impl<S: Stream> Default for Intake<S> {
    fn default() -> Self {
        Intake { tail: None, ahead: VecDeque::new(), bytes: 0, lost: None }
    }
}

impl<S: Stream> Intake<S> {
    /// A new connection, where the last one's words end.
    pub fn attach(&mut self, tail: S) {
        *self = Intake { tail: Some(tail), ..Intake::default() };
    }

    /// The tail is of no more use.
    pub fn detach(&mut self) {
        *self = Intake::default();
    }

    /// The next word; waits for ever while there is no tail. Cancel-safe.
    pub async fn next(&mut self) -> Result<S::Item, Failure> {
        if let Some(tailed) = self.take_ahead() {
            return Ok(tailed);
        }
        match (self.lost.take(), &mut self.tail) {
            (Some(error), _) => Err(error),
            (None, Some(tail)) => tail.next().await,
            (None, None) => std::future::pending().await,
        }
    }

    /// What has already come, without waiting. That the tail is lost is `next`'s to say.
    pub fn try_next(&mut self) -> Option<S::Item> {
        if let Some(tailed) = self.take_ahead() {
            return Some(tailed);
        }
        let tailed = self.tail.as_mut()?.try_next();
        tailed.unwrap_or_else(|error| self.lose(error))
    }

    fn take_ahead(&mut self) -> Option<S::Item> {
        let tailed = self.ahead.pop_front()?;
        self.bytes -= S::size(&tailed);
        Some(tailed)
    }

    fn lose(&mut self, error: Failure) -> Option<S::Item> {
        self.tail = None;
        self.lost = Some(error);
        None
    }

    /// Waits for `work`, and reads ahead meanwhile.
    pub async fn beside<T>(&mut self, work: impl Future<Output = T>) -> T {
        tokio::select! {
            // The work first: what is read ahead is of use only behind it.
            biased;
            done = work => done,
            never = self.read_ahead() => match never {},
        }
    }

    async fn read_ahead(&mut self) -> Infallible {
        while let Some(tail) = self.tail.as_mut().filter(|_| self.bytes < AHEAD_BYTES) {
            match tail.next().await {
                Ok(tailed) => {
                    self.bytes += S::size(&tailed);
                    self.ahead.push_back(tailed);
                }
                Err(error) => drop(self.lose(error)),
            }
        }
        std::future::pending().await
    }

    /// The tail, where nothing stands between what it has read and what the epoch has taken.
    pub fn in_step(&self) -> Option<&S> {
        self.tail.as_ref().filter(|_| self.ahead.is_empty())
    }
}
