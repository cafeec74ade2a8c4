//! Holds a replica's applier at a record, for a verification or for `plimsoll hold`.

use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};
use std::time::Duration;

use tokio::sync::watch;
use wal::Lsn;

/// A running feed answers at once, but a busy machine can take seconds.
const FEED_TIMEOUT: Duration = Duration::from_secs(8);

/// How far an applier may go.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
enum Cap {
    /// No further than the last record released to the applier.
    Here,
    /// To this record, unless a later one was released already.
    At(Lsn),
}

/// The active cap, and the last record released to the applier under it.
type Fed = Option<(Cap, Option<Lsn>)>;

/// Shared by the feed and the code that holds the applier.
#[derive(Debug, Clone)]
pub(crate) struct Hold {
    cap: watch::Sender<Option<Cap>>,
    fed: watch::Sender<Fed>,
    by_operator: Arc<AtomicBool>,
}

impl Default for Hold {
    fn default() -> Hold {
        Hold {
            cap: watch::Sender::new(None),
            fed: watch::Sender::new(None),
            by_operator: Arc::default(),
        }
    }
}

impl Hold {
    /// Stops the applier at the last record released to it. Call this, [`Hold::up_to`] and [`Hold::release`] under
    /// the lease's lock: a cap set after the lease has ended would never be removed.
    pub fn here(&self) {
        // Discard the feed's answer to an earlier cap.
        self.fed.send_replace(None);
        self.cap.send_replace(Some(Cap::Here));
    }

    /// As [`Hold::here`], for `plimsoll hold`, which may last long.
    pub fn here_for_operator(&self) {
        self.by_operator.store(true, Ordering::Relaxed);
        self.here();
    }

    /// The reason that status and a switchover report during `plimsoll hold`.
    pub fn by_operator(&self) -> Option<&'static str> {
        self.by_operator.load(Ordering::Relaxed).then_some("held by `plimsoll hold`")
    }

    /// The last record released to the applier, once the feed has seen the cap. `None` if no feed is running.
    pub async fn held_at(&self) -> Option<Option<Lsn>> {
        let mut fed = self.fed.subscribe();
        let released = fed.wait_for(|fed| matches!(fed, Some((Cap::Here, _))));
        let released = tokio::time::timeout(FEED_TIMEOUT, released).await.ok()?.ok()?;
        released.map(|(_, at)| at)
    }

    /// The last record released to the applier under the cap.
    pub fn released(&self) -> Option<Lsn> {
        self.fed.borrow().and_then(|(_, released)| released)
    }

    /// Lets the applier continue up to `lsn`.
    pub fn up_to(&self, lsn: Lsn) {
        self.cap.send_replace(Some(Cap::At(lsn)));
    }

    pub fn release(&self) {
        self.by_operator.store(false, Ordering::Relaxed);
        self.cap.send_replace(None);
    }

    /// For the feed: woken when the cap changes.
    pub fn changes(&self) -> HoldChanges {
        HoldChanges(self.cap.subscribe())
    }

    /// For the feed: the last record to release to the applier. `visible` may be applied (I4), and `released` was
    /// released before.
    pub fn allow(&self, released: Option<Lsn>, visible: Option<Lsn>) -> Option<Lsn> {
        let cap = *self.cap.borrow();
        let allowed = allowed(cap, released, visible);
        self.fed.send_replace(cap.map(|cap| (cap, allowed)));
        allowed
    }
}

/// Wakes the feed.
pub(crate) struct HoldChanges(watch::Receiver<Option<Cap>>);

impl HoldChanges {
    /// Returns when the cap has changed.
    pub async fn changed(&mut self) {
        if self.0.changed().await.is_err() {
            std::future::pending().await
        }
    }
}

/// A released record is never taken back: the applier may have it already.
fn allowed(cap: Option<Cap>, released: Option<Lsn>, visible: Option<Lsn>) -> Option<Lsn> {
    match cap {
        None => visible,
        Some(Cap::Here) => released,
        Some(Cap::At(lsn)) => visible.min(Some(lsn)).max(released),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn lsn(number: u64) -> Option<Lsn> {
        Lsn::new(number)
    }

    #[test]
    fn a_hold_releases_nothing_new_and_takes_nothing_back() {
        let at = |number| lsn(number).map(Cap::At);
        let table = [
            (None, lsn(5), lsn(9), lsn(9)),
            (Some(Cap::Here), lsn(5), lsn(9), lsn(5)),
            (Some(Cap::Here), None, lsn(9), None),
            (at(7), lsn(5), lsn(9), lsn(7)),
            (at(7), lsn(5), lsn(6), lsn(6)),
            (at(4), lsn(5), lsn(9), lsn(5)),
            (at(7), None, None, None),
        ];
        for (cap, released, visible, expected) in table {
            assert_eq!(
                allowed(cap, released, visible),
                expected,
                "{cap:?} {released:?} {visible:?}"
            );
        }
    }

    #[tokio::test]
    async fn a_hold_is_confirmed_by_the_feed_and_by_no_former_one() {
        let hold = Hold::default();
        let mut changes = hold.changes();
        let holding = tokio::spawn({
            let hold = hold.clone();
            async move {
                hold.here();
                hold.held_at().await
            }
        });
        changes.changed().await;
        assert_eq!(hold.allow(lsn(5), lsn(9)), lsn(5));
        assert_eq!(holding.await.unwrap(), Some(lsn(5)));
        hold.release();
        hold.here();
        let alone = tokio::time::timeout(Duration::from_millis(20), hold.held_at()).await;
        assert!(alone.is_err(), "nobody feeds an applier now: {alone:?}");
    }
}
