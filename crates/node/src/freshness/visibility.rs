//! Tracks which transactions are visible to readers on a member's server.

use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering};

use tokio::sync::watch;
use wal::Timestamp;

/// The visible timestamp within one generation of a server's data.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Default)]
pub struct VisiblePoint {
    /// The generation. Within one generation the data only grows. 0 if unknown.
    pub life: u64,
    /// Everything committed up to here is visible.
    pub up_to: Option<Timestamp>,
}

/// The current [`VisiblePoint`], and an upper bound: nothing later than the ceiling is visible.
#[derive(Debug, Clone, Default)]
pub struct Visibility {
    point: watch::Sender<VisiblePoint>,
    wanted: watch::Sender<Option<Timestamp>>,
    ceiling: Arc<AtomicU64>,
    view_changes: Arc<AtomicU64>,
}

impl Visibility {
    /// Notifies watchers only if the value has changed.
    pub fn set(&self, point: VisiblePoint) {
        self.point.send_if_modified(|now| {
            let changed = *now != point;
            *now = point;
            changed
        });
    }

    pub fn now(&self) -> VisiblePoint {
        *self.point.borrow()
    }

    pub fn watch(&self) -> watch::Receiver<VisiblePoint> {
        self.point.subscribe()
    }

    /// To be called *before* the server is given anything up to `timestamp`.
    pub fn may_show(&self, timestamp: Timestamp) {
        self.ceiling.fetch_max(timestamp.bits(), Ordering::SeqCst);
    }

    /// Nothing later is visible. `None` while unknown. Never decreases.
    pub fn ceiling(&self) -> Option<Timestamp> {
        Timestamp::from_bits(self.ceiling.load(Ordering::SeqCst))
    }

    /// To be called after DDL that may have changed a view, and before the DDL is reported as visible.
    pub fn views_changed(&self) {
        self.view_changes.fetch_add(1, Ordering::SeqCst);
    }

    /// Changes whenever a replica's views may have changed.
    pub fn views_version(&self) -> u64 {
        self.now().life.wrapping_add(self.view_changes.load(Ordering::SeqCst))
    }

    /// Requests a check whether the source's server has made everything up to `timestamp` visible, for a waiting read.
    pub fn want(&self, timestamp: Timestamp) {
        self.wanted.send_if_modified(|wanted| {
            let more = *wanted < Some(timestamp);
            *wanted = (*wanted).max(Some(timestamp));
            more
        });
    }

    /// The highest timestamp passed to [`Visibility::want`], for the task that checks it.
    pub fn wanted(&self) -> watch::Receiver<Option<Timestamp>> {
        self.wanted.subscribe()
    }

    /// Forgets what is visible, when the member changes its role.
    pub fn clear_role(&self) {
        self.wanted.send_replace(None);
        self.set(VisiblePoint::default());
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_ceiling_and_the_wanted_timestamp_only_grow() {
        let (visibility, at) = (Visibility::default(), |counter| Timestamp::new(counter, 0));
        assert_eq!(visibility.ceiling(), None);
        for counter in [5, 9, 7] {
            visibility.may_show(at(counter).unwrap());
            visibility.want(at(counter).unwrap());
        }
        assert_eq!((visibility.ceiling(), *visibility.wanted().borrow()), (at(9), at(9)));
        visibility.set(VisiblePoint { life: 3, up_to: at(4) });
        visibility.clear_role();
        assert_eq!(
            (visibility.now(), *visibility.wanted().borrow()),
            (VisiblePoint::default(), None)
        );
        assert_eq!(visibility.ceiling(), at(9), "the server still has it");
    }
}
