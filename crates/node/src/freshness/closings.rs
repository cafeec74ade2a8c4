//! Requests for a closed timestamp: that of a record which is appended and committed after the request (I11).
//!
//! The shipper's next record answers all waiting requests. It is a transaction, or a heartbeat if none has arrived. So
//! a thousand strong reads cost one record.

use std::sync::{Arc, Mutex, MutexGuard, PoisonError};

use tokio::sync::{Notify, oneshot};
use wal::Timestamp;

/// The limit on waiting requests. Each router has one outstanding at a time.
pub(crate) const WAITING_MAX: usize = 1024;

/// Shared by the agent's shipper and the tasks that serve routers.
#[derive(Debug, Clone, Default)]
pub struct Closings(Arc<Inner>);

#[derive(Debug, Default)]
struct Inner {
    waiting: Mutex<Vec<oneshot::Sender<Timestamp>>>,
    asked: Notify,
}

impl Closings {
    /// Requests the timestamp of a record that is appended after this call. The receiver gets `Err` when the shipper
    /// ends, or at once if too many requests wait. The caller should then retry.
    pub fn ask(&self) -> oneshot::Receiver<Timestamp> {
        let (answer, answered) = oneshot::channel();
        let mut waiting = self.waiting();
        if waiting.len() < WAITING_MAX {
            waiting.push(answer);
            drop(waiting);
            self.0.asked.notify_one();
        }
        answered
    }

    /// For the shipper: returns when a request is waiting. Cancel-safe.
    pub async fn asked(&self) {
        // A notification may be left over from a request that has been answered since.
        while self.waiting().is_empty() {
            self.0.asked.notified().await;
        }
    }

    /// For the shipper, before it appends a record: takes the requests that the record will answer.
    pub fn take(&self) -> Vec<oneshot::Sender<Timestamp>> {
        std::mem::take(&mut *self.waiting())
    }

    fn waiting(&self) -> MutexGuard<'_, Vec<oneshot::Sender<Timestamp>>> {
        // No code that can panic runs under the lock.
        self.0.waiting.lock().unwrap_or_else(PoisonError::into_inner)
    }
}

#[cfg(test)]
mod tests {
    use std::time::Duration;

    use super::*;

    #[tokio::test]
    async fn waiting_requests_share_one_answer_and_later_ones_wait_for_the_next() {
        let closings = Closings::default();
        let idle = tokio::time::timeout(Duration::from_millis(10), closings.asked()).await;
        assert!(idle.is_err(), "nobody asked");
        let (one, two) = (closings.ask(), closings.ask());
        closings.asked().await;
        let answered = closings.take();
        let later = closings.ask();
        for asker in answered {
            asker.send(Timestamp::new(7, 0).unwrap()).unwrap();
        }
        assert_eq!(
            (one.await, two.await),
            (Ok(Timestamp::new(7, 0).unwrap()), Ok(Timestamp::new(7, 0).unwrap()))
        );
        closings.asked().await;
        drop(closings.take());
        assert!(later.await.is_err(), "the shipper is over");
        let spent = tokio::time::timeout(Duration::from_millis(10), closings.asked()).await;
        assert!(spent.is_err(), "an old notice wakes nobody");
    }

    #[test]
    fn requests_over_the_limit_fail_at_once() {
        let closings = Closings::default();
        let mut kept: Vec<_> = (0..WAITING_MAX).map(|_| closings.ask()).collect();
        assert!(
            closings
                .ask()
                .try_recv()
                .is_err_and(|error| error == oneshot::error::TryRecvError::Closed)
        );
        assert_eq!(kept[0].try_recv(), Err(oneshot::error::TryRecvError::Empty));
    }
}
