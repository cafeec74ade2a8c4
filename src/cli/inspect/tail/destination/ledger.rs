//! The messages that are sent, and the last position before which all are confirmed. Confirmations come in any order.

use std::collections::VecDeque;
use std::sync::{Condvar, Mutex, MutexGuard, PoisonError};
use std::time::{Duration, Instant};

/// The memory that a message takes besides its key and value, here and in a transport.
const OVERHEAD_BYTES: usize = 256;

#[derive(Default)]
pub(super) struct Ledger {
    inner: Mutex<Inner>,
    confirmed: Condvar,
}

#[derive(Default)]
struct Inner {
    /// From the oldest message that is not confirmed.
    entries: VecDeque<Entry>,
    /// The number of the first entry.
    first: usize,
    bytes: usize,
    /// The `bytes` that a thread waits for.
    wanted: Option<usize>,
    delivered: Option<String>,
    advanced_at: Option<Instant>,
    error: Option<String>,
}

struct Entry {
    bytes: usize,
    sent_at: Instant,
    is_confirmed: bool,
    /// The last position between it and the next message.
    token: Option<String>,
}

#[derive(Default)]
pub(super) struct State {
    /// From the oldest unconfirmed message on.
    pub bytes: usize,
    /// When that was sent.
    pub oldest: Option<Instant>,
    /// Since when it has been the oldest.
    pub silent_since: Option<Instant>,
    /// The last temporary failure since then.
    pub error: Option<String>,
    /// Whether any message has been confirmed.
    pub has_delivered: bool,
}

impl Ledger {
    fn lock(&self) -> MutexGuard<'_, Inner> {
        self.inner.lock().unwrap_or_else(PoisonError::into_inner)
    }

    /// Returns the number with which to confirm the message.
    pub fn add(&self, bytes: usize) -> usize {
        let (mut inner, bytes) = (self.lock(), bytes + OVERHEAD_BYTES);
        inner.bytes += bytes;
        inner.entries.push_back(Entry {
            bytes,
            sent_at: Instant::now(),
            is_confirmed: false,
            token: None,
        });
        inner.first + inner.entries.len() - 1
    }

    /// A feed that starts after `token` has none of the messages so far.
    pub fn reached(&self, token: &str) {
        let Inner { entries, delivered, .. } = &mut *self.lock();
        let place = entries.back_mut().map_or(delivered, |last| &mut last.token);
        token.clone_into(place.get_or_insert_default());
    }

    pub fn confirm(&self, number: usize) {
        let inner = &mut *self.lock();
        if let Some(entry) =
            number.checked_sub(inner.first).and_then(|at| inner.entries.get_mut(at))
        {
            entry.is_confirmed = true;
        }
        if number == inner.first {
            (inner.advanced_at, inner.error) = (Some(Instant::now()), None);
        }
        while let Some(entry) = inner.entries.pop_front_if(|entry| entry.is_confirmed) {
            (inner.first, inner.bytes) = (inner.first + 1, inner.bytes - entry.bytes);
            inner.delivered = entry.token.or(inner.delivered.take());
        }
        let bytes = inner.bytes;
        if inner.wanted.take_if(|wanted| bytes <= *wanted).is_some() {
            self.confirmed.notify_one();
        }
    }

    /// Notes why the transport has to try again.
    pub fn failed(&self, why: String) {
        self.lock().error = Some(why);
    }

    /// The newest position that may be stored, once.
    pub fn take_delivered(&self) -> Option<String> {
        self.lock().delivered.take()
    }

    /// Waits until at most `bytes` are unconfirmed, or for `timeout`.
    pub fn wait(&self, bytes: usize, timeout: Duration) -> State {
        let mut inner = self.lock();
        if inner.bytes > bytes && !timeout.is_zero() {
            inner.wanted = Some(bytes);
            inner = self
                .confirmed
                .wait_timeout(inner, timeout)
                .unwrap_or_else(PoisonError::into_inner)
                .0;
        }
        let oldest = inner.entries.front().map(|entry| entry.sent_at);
        State {
            bytes: inner.bytes,
            oldest,
            silent_since: oldest.and(oldest.max(inner.advanced_at)),
            error: inner.error.clone(),
            has_delivered: inner.first > 0,
        }
    }
}

#[cfg(test)]
mod tests {
    use proptest::prelude::*;
    use proptest::sample::Index;

    use super::*;

    proptest! {
        /// A step sends some messages, may reach a position, and may confirm any message. A position is the number of
        /// messages before it.
        #[test]
        fn a_position_is_delivered_exactly_when_all_before_it_is_confirmed(
            steps in prop::collection::vec((0..3_usize, any::<bool>(), any::<Option<Index>>()), 1..80),
        ) {
            let (ledger, mut open, mut positions) = (Ledger::default(), Vec::new(), Vec::new());
            let (mut sent, mut stored) = (0_usize, None);
            for (count, reaches, confirms) in steps {
                open.extend((0..count).map(|_| ledger.add(1)));
                sent += count;
                if reaches {
                    ledger.reached(&sent.to_string());
                    positions.push(sent);
                }
                if let Some(index) = confirms.filter(|_| !open.is_empty()) {
                    ledger.confirm(open.remove(index.index(open.len())));
                }
                let confirmed = open.first().copied().unwrap_or(sent);
                stored = ledger.take_delivered().or(stored);
                prop_assert_eq!(&stored, &positions.iter().rfind(|it| **it <= confirmed).map(usize::to_string));
                prop_assert_eq!(ledger.wait(0, Duration::ZERO).bytes, (sent - confirmed) * (1 + OVERHEAD_BYTES));
            }
        }
    }
}
