//! A timestamp server's decisions [pure].

use wal::{Incarnation, Timestamp};

use super::clock::CLOCK_COUNTERS;
use super::configuration::RAISE_MAX;
use super::{Configuration, RUN_COUNT_MAX, Succession};

/// Counters reserved by one durable write. A restart skips the rest of them, and 2^56 counters allow four billion
/// restarts. At a million a second, one write lasts 16 s. Tests reserve few, so that they run out.
fn reserve_size() -> u64 {
    if super::uses_small_ranges() { 1 << 8 } else { 1 << 24 }
}
/// With `max_clock_skew`, commits wait until the clock has passed what a restart has skipped: a second.
const SHORT_RESERVE: u64 = 1 << 20;

/// The server's durable state, written as a whole.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Default)]
pub(super) struct Kept {
    /// It serves no configuration before this one. 0: it has not heard of any.
    pub configuration: u64,
    /// Its id in that one; `None` if it makes way for it, or is no server of it.
    pub id: Option<u8>,
    /// A restart begins above it.
    pub limit: u64,
}

/// Counter and durable state of one server.
#[derive(Debug)]
pub(super) struct ServerCore {
    /// Last counter issued.
    issued: u64,
    /// On disk; its limit is never behind `issued` while it serves.
    disk: Kept,
    /// The state to be written.
    wanted: Kept,
    /// Until it is known that `max_clock_skew` is off.
    pub reserves_short: bool,
}

/// Why no timestamp is issued.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum NotIssued {
    /// First this limit must be durable; then ask again.
    Reserve(u64),
    /// It does not serve the client's configuration.
    OtherConfiguration,
    /// The counter has no more room.
    Exhausted,
    /// The client asks for more than any server can have reached.
    TooFar,
    /// Zero, or more than [`RUN_COUNT_MAX`].
    BadCount,
}

impl ServerCore {
    /// A server (re)started with what lies on its disk: all below the limit may have been issued.
    pub fn start(disk: Kept) -> ServerCore {
        ServerCore { issued: disk.limit, disk, wanted: disk, reserves_short: true }
    }

    /// The configuration that it serves, and its id there. Both are durable, and nothing newer is known.
    pub fn serves(&self) -> Option<(u64, u8)> {
        let newest = self.disk.configuration == self.wanted.configuration;
        self.disk.id.filter(|_| newest).map(|id| (self.disk.configuration, id))
    }

    /// What is to be made durable now, if anything.
    pub fn unsaved(&self) -> Option<Kept> {
        (self.wanted != self.disk).then_some(self.wanted)
    }

    /// `kept` is durable.
    pub fn saved(&mut self, kept: Kept) {
        self.disk = kept;
    }

    /// Updates the server configuration. Clients of older configurations are refused from now on. The active one is
    /// served once this server's ID in it is durable, with a limit above that configuration's start. Updates may
    /// arrive late, twice and in any order.
    pub fn observe(&mut self, succession: &Succession, instance: Incarnation) {
        if let Some(now) = &succession.in_force {
            self.take_place(now, instance);
        }
        if let Some(change) = &succession.change {
            self.make_way(change.number);
        }
    }

    fn make_way(&mut self, configuration: u64) {
        if configuration > self.wanted.configuration {
            (self.wanted.configuration, self.wanted.id) = (configuration, None);
        }
    }

    fn take_place(&mut self, now: &Configuration, instance: Incarnation) {
        self.make_way(now.number);
        let Some(id) = now.id_of(instance) else { return };
        if self.wanted.configuration == now.number && self.wanted.id.is_none() {
            self.wanted.id = Some(id);
            self.issued = self.issued.max(now.above);
            self.reserve(self.issued);
        }
    }

    /// `count` new timestamps for a client of `configuration`, all above `above` and above all issued
    /// before: the last of them.
    pub fn tick(
        &mut self,
        configuration: u64,
        above: Option<Timestamp>,
        count: u32,
    ) -> Result<Timestamp, NotIssued> {
        if count == 0 || count > RUN_COUNT_MAX {
            return Err(NotIssued::BadCount);
        }
        let Some((_, id)) = self.serves().filter(|(serves, _)| *serves == configuration) else {
            return Err(NotIssued::OtherConfiguration);
        };
        let above = above.map_or(0, Timestamp::counter);
        if above > CLOCK_COUNTERS.end.max(self.issued.saturating_add(RAISE_MAX)) {
            return Err(NotIssued::TooFar);
        }
        let last = self.issued.max(above) + u64::from(count);
        let issued = Timestamp::new(last, id).ok_or(NotIssued::Exhausted)?;
        if last > self.disk.limit {
            self.reserve(last);
            return Err(NotIssued::Reserve(self.wanted.limit));
        }
        self.issued = last;
        if self.disk.limit - last < self.reserve_low() {
            self.reserve(last);
        }
        Ok(issued)
    }

    fn reserve_size(&self) -> u64 {
        if self.reserves_short { reserve_size().min(SHORT_RESERVE) } else { reserve_size() }
    }

    /// With fewer left the next reservation is made ahead, so that no tick waits for the disk.
    fn reserve_low(&self) -> u64 {
        self.reserve_size() / 4
    }

    fn reserve(&mut self, counter: u64) {
        let limit = (counter + self.reserve_size()).min(Timestamp::MAX_COUNTER);
        // One write lasts for a while: `counter` may move on until it is through.
        if self.wanted.limit < counter + self.reserve_low() {
            self.wanted.limit = self.wanted.limit.max(limit);
        }
    }
}

#[cfg(test)]
mod tests {
    use proptest::prelude::*;

    use super::super::{Change, ServerEntry};
    use super::*;
    use plimsoll_node::cluster::MemberName;

    const ME: Incarnation = Incarnation::from_bytes([3; 16]);

    fn counter(ticked: Result<Timestamp, NotIssued>) -> u64 {
        ticked.unwrap().counter()
    }

    /// A server of configuration 1 under id 3, with this limit on its disk.
    fn serving(limit: u64) -> ServerCore {
        ServerCore::start(Kept { configuration: 1, id: Some(3), limit })
    }

    fn save(core: &mut ServerCore) -> Option<Kept> {
        let kept = core.unsaved()?;
        core.saved(kept);
        Some(kept)
    }

    fn in_force(number: u64, above: u64) -> Succession {
        let member = MemberName::new("s1").unwrap();
        let servers = vec![ServerEntry { id: 7, member, instance: ME }];
        Succession { in_force: Some(Configuration { number, above, servers }), change: None }
    }

    #[test]
    fn nothing_is_issued_above_the_durable_limit() {
        let mut core = serving(100);
        assert_eq!(core.tick(1, None, 1), Err(NotIssued::Reserve(101 + reserve_size())));
        assert_eq!(core.tick(1, None, 1), Err(NotIssued::Reserve(101 + reserve_size())));
        assert_eq!(save(&mut core).unwrap().limit, 101 + reserve_size());
        let first = core.tick(1, None, 1).unwrap();
        assert_eq!((first.counter(), first.server()), (101, 3));
        assert_eq!(counter(core.tick(1, None, 10)), 111);
        let above = Timestamp::new(200, 9);
        assert_eq!(counter(core.tick(1, above, 2)), 202);
        assert_eq!(counter(core.tick(1, Timestamp::new(5, 0), 1)), 203);
    }

    #[test]
    fn a_reservation_is_asked_for_ahead() {
        let mut core = serving(0);
        core.tick(1, None, 1).unwrap_err();
        save(&mut core);
        core.tick(1, None, 1).unwrap();
        assert_eq!(core.unsaved(), None);
        core.tick(1, Timestamp::new(reserve_size() - core.reserve_low() + 1, 0), 1).unwrap();
        assert_eq!(
            core.unsaved().map(|kept| kept.limit),
            Some(2 * reserve_size() - core.reserve_low() + 2)
        );
    }

    #[test]
    fn the_end_of_the_counter_is_an_end() {
        let mut core = serving(Timestamp::MAX_COUNTER - 2);
        assert_eq!(core.tick(1, None, 2), Err(NotIssued::Reserve(Timestamp::MAX_COUNTER)));
        save(&mut core);
        assert_eq!(core.tick(1, None, 3), Err(NotIssued::Exhausted));
        assert_eq!(counter(core.tick(1, None, 2)), Timestamp::MAX_COUNTER);
        assert_eq!(core.tick(1, None, 1), Err(NotIssued::Exhausted));
        assert_eq!(core.unsaved(), None);
    }

    #[test]
    fn what_no_client_means_is_refused() {
        let mut core = serving(0);
        assert_eq!(core.tick(1, None, 0), Err(NotIssued::BadCount));
        assert_eq!(core.tick(1, None, RUN_COUNT_MAX + 1), Err(NotIssued::BadCount));
        let end = CLOCK_COUNTERS.end;
        for (issued, most) in [(0, end), (end, end + RAISE_MAX)] {
            let mut core = serving(issued);
            assert_eq!(core.tick(1, Timestamp::new(most + 1, 0), 1), Err(NotIssued::TooFar));
            assert!(matches!(core.tick(1, Timestamp::new(most, 0), 1), Err(NotIssued::Reserve(_))));
        }
    }

    #[test]
    fn a_new_state_serves_nobody_before_it_is_counted_in() {
        let mut core = ServerCore::start(Kept::default());
        assert_eq!(core.tick(0, None, 1), Err(NotIssued::OtherConfiguration));
        core.observe(&in_force(4, 1000), ME);
        assert_eq!(core.serves(), None, "its place is not durable yet");
        save(&mut core);
        assert_eq!(core.serves(), Some((4, 7)));
        assert_eq!(counter(core.tick(4, None, 1)), 1001);
        // The same again changes nothing; a restart begins above the start too.
        core.observe(&in_force(4, 1000), ME);
        assert_eq!(core.unsaved(), None);
        assert!(ServerCore::start(core.disk).issued > 1000);
    }

    #[test]
    fn who_makes_way_serves_nobody_at_once_and_for_ever() {
        let mut core = serving(1000);
        let mut succession = in_force(1, 0);
        let change = Change { number: 2, servers: Vec::new(), made_way: Vec::new() };
        succession.change = Some(change);
        core.tick(1, None, 1).unwrap_err();
        save(&mut core);
        core.tick(1, None, 1).unwrap();
        core.observe(&succession, ME);
        assert_eq!(core.tick(1, None, 1), Err(NotIssued::OtherConfiguration));
        let kept = save(&mut core).unwrap();
        assert_eq!((kept.configuration, kept.id), (2, None));
        let mut core = ServerCore::start(kept);
        core.observe(&in_force(1, 0), ME);
        assert_eq!((core.serves(), core.unsaved()), (None, None), "an old view changes nothing");
        // Into force without it, then with it.
        let other = Incarnation::from_bytes([9; 16]);
        core.observe(&in_force(2, 0), other);
        assert_eq!(core.unsaved(), None);
        core.observe(&in_force(3, 0), ME);
        save(&mut core);
        assert_eq!(core.serves(), Some((3, 7)));
    }

    proptest! {
        /// Ticks, failed and good reservations, crashes: no counter twice, none above the disk's.
        #[test]
        fn no_counter_is_issued_twice(
            steps in proptest::collection::vec((0u8..4, 0u64..reserve_size() * 3, 1u32..1000), 1..200)
        ) {
            let mut core = serving(0);
            let (mut disk, mut last) = (core.disk, 0);
            for (what, above, count) in steps {
                match what {
                    0 => core = ServerCore::start(disk),
                    1 => if let Some(kept) = save(&mut core) {
                        disk = kept;
                    },
                    _ => match core.tick(1, Timestamp::new(above, 0), count) {
                        Ok(ticked) => {
                            prop_assert!(ticked.counter() - u64::from(count) >= last);
                            prop_assert!(ticked.counter() > above && ticked.counter() <= disk.limit);
                            last = ticked.counter();
                        }
                        // The write may have reached the disk though it failed.
                        Err(NotIssued::Reserve(_)) => {
                            disk = core.unsaved().unwrap();
                            if what == 2 { core.saved(disk); }
                        }
                        Err(other) => prop_assert!(false, "{:?}", other),
                    },
                }
            }
        }
    }
}
