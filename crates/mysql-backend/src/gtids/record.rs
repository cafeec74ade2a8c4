//! The log record that holds the cluster's executed set, and when the shipper writes one. [pure]

use plimsoll_mysql::binlog::GtidState;
use plimsoll_replication::stamp;
use serde::{Deserialize, Serialize};
use wal::{Body, Lsn};

/// A record is due after this many others. That bounds what a promotion reads.
const INTERVAL: u64 = 2048;
/// Or after this many bytes of events.
const INTERVAL_BYTES: usize = 4 << 20;
/// A record follows a whole batch, so two are at most this far apart.
pub(crate) const MAX_DISTANCE: u64 = 2 * INTERVAL;
/// The same in bytes, apart from one record of any size.
pub const MAX_BYTES: usize = 2 * INTERVAL_BYTES;

/// The set after a record. It is stored as JSON in a record of kind 5, which older releases ignore.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct ExecutedSet {
    #[serde(rename = "executed_gtids")]
    pub gtids: GtidState,
    /// The set was taken from a source that may have lost part of it, and is not confirmed by the members yet.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub recovering: bool,
}

impl ExecutedSet {
    /// `None` for any other record.
    pub fn of(body: &Body) -> Option<ExecutedSet> {
        let Body::Membership(json) = body else { return None };
        serde_json::from_slice(json).ok()
    }

    pub(crate) fn to_body(&self) -> Body {
        Body::Membership(serde_json::to_vec(self).expect("plain data").into())
    }
}

/// Follows the set during one epoch.
#[derive(Debug, Default)]
pub struct Tracker {
    set: ExecutedSet,
    /// The set includes the GTIDs from before this epoch.
    complete: bool,
    /// The record before the last one of ours. `None` if the next one is due now.
    written: Option<Lsn>,
    bytes: usize,
    /// Of the newest quorum configuration.
    generation: Option<u64>,
}

impl Tracker {
    /// `logged` is the set at the end of the log, if the log has it.
    pub fn new(logged: Option<ExecutedSet>, log_is_empty: bool) -> Tracker {
        let complete = logged.is_some();
        let unknown = ExecutedSet { gtids: GtidState::default(), recovering: !log_is_empty };
        Tracker { set: logged.unwrap_or(unknown), complete, ..Tracker::default() }
    }

    pub fn set(&self) -> Option<ExecutedSet> {
        self.complete.then(|| self.set.clone())
    }

    /// For each record that is shipped.
    pub fn count(&mut self, body: &Body) {
        self.bytes = self.bytes.saturating_add(stamp::size(body));
        if let Body::Transaction(one) | Body::ChunkEnd(one) = body
            && let Some(gtid) = &one.gtid
        {
            self.set.gtids.add(gtid);
        }
    }

    /// Adds the source's own set, once the log has caught up with it. `before` is our set from before that was read.
    pub fn learn(&mut self, server: &GtidState, before: Option<&ExecutedSet>) {
        self.complete = true;
        self.change(|set| {
            if let Some(before) = before.filter(|before| !before.recovering) {
                // MariaDB's FLUSH BINARY LOGS DELETE_DOMAIN_ID.
                set.gtids = set.gtids.without(&before.gtids.domains_not_in(server));
            }
            set.gtids.merge(server);
        });
    }

    /// A change that the log's transactions do not show is written at once.
    pub fn change(&mut self, change: impl FnOnce(&mut ExecutedSet)) {
        let before = self.set.clone();
        change(&mut self.set);
        self.written.take_if(|_| self.set != before);
    }

    /// A new member's log may begin after the last record, so a change of members makes one due.
    pub fn follow_members(&mut self, generation: Option<u64>) {
        if std::mem::replace(&mut self.generation, generation)
            .is_some_and(|old| Some(old) != generation)
        {
            self.written = None;
        }
    }

    /// The record to ship after `last`, if one is due.
    pub fn due(&mut self, last: Lsn) -> Option<Body> {
        let recent = self.written.is_some_and(|written| last < written.plus(INTERVAL));
        if !self.complete || recent && self.bytes < INTERVAL_BYTES {
            return None;
        }
        (self.written, self.bytes) = (Some(last), 0);
        Some(self.set.to_body())
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn due(tracker: &mut Tracker, last: u64) -> Option<String> {
        let body = tracker.due(Lsn::new(last).unwrap())?;
        Some(ExecutedSet::of(&body).unwrap().gtids.to_string())
    }

    #[test]
    fn a_record_is_due_once_the_set_is_known_then_at_changes_and_intervals() {
        let mut tracker = Tracker::new(None, true);
        assert_eq!(due(&mut tracker, 1), None);
        let server = "0-2-7,0-1-9,5-1-3".parse().unwrap();
        tracker.learn(&server, None);
        assert_eq!(due(&mut tracker, 2).unwrap(), "0-2-7,0-1-9,5-1-3");
        tracker.learn(&server, None);
        assert_eq!(due(&mut tracker, 1 + INTERVAL), None);
        assert!(due(&mut tracker, 2 + INTERVAL).is_some());

        // Domain 5 was deleted at the source, and domain 6 began after the source was asked.
        let before = tracker.set();
        tracker.change(|set| set.gtids.add(&"6-1-1".parse().unwrap()));
        tracker.learn(&"0-1-9".parse().unwrap(), before.as_ref());
        assert_eq!(due(&mut tracker, 4 + INTERVAL).unwrap(), "0-2-7,0-1-9,6-1-1");

        for (generation, is_due) in [(1, false), (2, true), (2, false)] {
            tracker.follow_members(Some(generation));
            assert_eq!(due(&mut tracker, 5 + INTERVAL).is_some(), is_due);
        }
    }

    #[test]
    fn a_membership_record_is_no_set() {
        assert_eq!(ExecutedSet::of(&Body::Membership(r#"{"generation":1}"#.into())), None);
    }
}
