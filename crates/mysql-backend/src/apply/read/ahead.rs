//! The read-ahead queue, bounded in bytes as well as in length (I14).
//!
//! One record may expand to hundreds of megabytes (a compressed MySQL transaction), so a limit on frames alone would
//! not bound memory.

use std::sync::Arc;

use tokio::runtime::Handle;
use tokio::sync::{OwnedSemaphorePermit, Semaphore, mpsc};

use crate::apply::Error;

/// Large enough that neither side waits for the other, and small enough to discard at a reconnect. A larger
/// transaction is queued alone.
pub(crate) const AHEAD_BYTES: usize = 16 << 20;

/// The queue's length, which limits the small portions of live traffic.
const PORTIONS: usize = 64;

/// Bytes per permit, because a semaphore counts in 32 bits.
const PERMIT_BYTES: usize = 1 << 10;

/// Items from the queue. Dropping the portion frees their space.
pub struct Portion<T> {
    /// In order.
    pub items: Vec<T>,
    _room: OwnedSemaphorePermit,
}

/// For the thread that reads.
pub struct Ahead<T> {
    queue: mpsc::Sender<Result<Portion<T>, Error>>,
    room: Arc<Semaphore>,
    runtime: Handle,
}

/// The worker's end: portions, or the error that ended them.
pub type Fed<T> = mpsc::Receiver<Result<Portion<T>, Error>>;

/// An empty queue. To be called within a runtime.
pub fn queue<T>() -> (Ahead<T>, Fed<T>) {
    let (queue, fed) = mpsc::channel(PORTIONS);
    let room = Arc::new(Semaphore::new(AHEAD_BYTES / PERMIT_BYTES));
    (Ahead { queue, room, runtime: Handle::current() }, fed)
}

impl<T> Ahead<T> {
    /// Queues `items` of size `bytes`, once there is room. `false` if the receiver is gone.
    pub fn send(&self, items: Vec<T>, bytes: usize) -> bool {
        let permits = (bytes / PERMIT_BYTES).min(AHEAD_BYTES / PERMIT_BYTES);
        let permits = u32::try_from(permits).unwrap_or(u32::MAX);
        // A queue that is dropped gives all its room back.
        let room = self.runtime.block_on(self.room.clone().acquire_many_owned(permits));
        let Ok(_room) = room else { return false };
        self.queue.blocking_send(Ok(Portion { items, _room })).is_ok()
    }

    /// Sends the final error.
    pub fn fail(&self, error: Error) {
        // Fails only if the worker has gone.
        let _ = self.queue.blocking_send(Err(error));
    }

    /// Returns when the receiver is dropped.
    pub async fn closed(&self) {
        self.queue.closed().await;
    }
}

#[cfg(test)]
mod tests {
    use std::time::Duration;

    use super::*;

    #[tokio::test]
    async fn the_queue_is_bounded_in_bytes() {
        const EACH: usize = 5 << 20;
        let (ahead, mut fed) = queue();
        let reading = tokio::task::spawn_blocking(move || {
            // The last one is larger than all that may be ahead.
            let sizes = [EACH; 20].into_iter().chain([3 * AHEAD_BYTES]);
            sizes.take_while(|&bytes| ahead.send(vec![bytes], bytes)).count()
        });
        let mut taken = 0;
        while taken < 21 {
            tokio::time::sleep(Duration::from_millis(5)).await;
            assert!(fed.len() * EACH <= AHEAD_BYTES, "{} portions are ahead", fed.len());
            let portion = fed.recv().await.unwrap().unwrap();
            taken += portion.items.len();
        }
        assert_eq!(reading.await.unwrap(), 21);
    }

    #[tokio::test]
    async fn a_reader_that_waits_for_room_ends_with_the_worker() {
        let (ahead, fed) = queue();
        let reading =
            tokio::task::spawn_blocking(move || while ahead.send(vec![()], AHEAD_BYTES) {});
        while fed.is_empty() {
            tokio::task::yield_now().await;
        }
        drop(fed);
        reading.await.unwrap();
    }
}
