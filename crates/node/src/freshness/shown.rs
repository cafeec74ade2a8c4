//! What a member's server shows to whoever reads there now.

use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering};

use tokio::sync::watch;
use wal::Timestamp;

/// What is known of one life of a server's data.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Default)]
pub struct Shows {
    /// Tells lives apart: under one number the data only grows. 0: nothing is known.
    pub life: u64,
    /// Everything committed up to here is shown.
    pub up_to: Option<Timestamp>,
}

/// [`Shows`] now and from now on, and the other end of it: nothing later than the ceiling is shown.
#[derive(Debug, Clone, Default)]
pub struct Shown {
    shows: watch::Sender<Shows>,
    wanted: watch::Sender<Option<Timestamp>>,
    ceiling: Arc<AtomicU64>,
    view_changes: Arc<AtomicU64>,
}

impl Shown {
    /// The server shows this; wakes nobody where it is no news.
    pub fn set(&self, shows: Shows) {
        self.shows.send_if_modified(|now| {
            let changed = *now != shows;
            *now = shows;
            changed
        });
    }

    /// What it shows.
    pub fn now(&self) -> Shows {
        *self.shows.borrow()
    }

    /// Woken at each change.
    pub fn watch(&self) -> watch::Receiver<Shows> {
        self.shows.subscribe()
    }

    /// To be called *before* the server is given anything up to `timestamp`.
    pub fn may_show(&self, timestamp: Timestamp) {
        self.ceiling.fetch_max(timestamp.bits(), Ordering::SeqCst);
    }

    /// Nothing later is shown; `None` while that is not known. Never falls.
    pub fn ceiling(&self) -> Option<Timestamp> {
        Timestamp::from_bits(self.ceiling.load(Ordering::SeqCst))
    }

    /// To be called after DDL that may have changed a view, and before that is shown.
    pub fn views_changed(&self) {
        self.view_changes.fetch_add(1, Ordering::SeqCst);
    }

    /// Another number whenever a replica's views may have changed.
    pub fn views_version(&self) -> u64 {
        self.now().life.wrapping_add(self.view_changes.load(Ordering::SeqCst))
    }

    /// Somebody wants to read at the source what is committed up to `timestamp`: it is to be found out
    /// whether its server shows that.
    pub fn want(&self, timestamp: Timestamp) {
        self.wanted.send_if_modified(|wanted| {
            let more = *wanted < Some(timestamp);
            *wanted = (*wanted).max(Some(timestamp));
            more
        });
    }

    /// What is wanted, for who finds out.
    pub fn wanted(&self) -> watch::Receiver<Option<Timestamp>> {
        self.wanted.subscribe()
    }

    /// Another role begins: nothing is known of what the server shows.
    pub fn clear_role(&self) {
        self.wanted.send_replace(None);
        self.set(Shows::default());
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_ceiling_and_a_wish_only_grow() {
        let (shown, at) = (Shown::default(), |counter| Timestamp::new(counter, 0));
        assert_eq!(shown.ceiling(), None);
        for counter in [5, 9, 7] {
            shown.may_show(at(counter).unwrap());
            shown.want(at(counter).unwrap());
        }
        assert_eq!((shown.ceiling(), *shown.wanted().borrow()), (at(9), at(9)));
        shown.set(Shows { life: 3, up_to: at(4) });
        shown.clear_role();
        assert_eq!((shown.now(), *shown.wanted().borrow()), (Shows::default(), None));
        assert_eq!(shown.ceiling(), at(9), "the server still has it");
    }
}
