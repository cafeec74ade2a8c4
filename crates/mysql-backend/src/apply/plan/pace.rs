//! Chooses how many items go into a batch, from how long recent batches took. Pure.
//!
//! A batch has an overhead, such as its commit's flush, that a smaller one has too. Where that is slow, batches must take
//! longer than usual, or they would shrink to one item each.

use std::time::Duration;

/// The batch size before any batch has been measured.
const FIRST_ITEMS: usize = 200;
/// A batch may take so many times its overhead.
const OVERHEADS: u32 = 4;
/// But no more than so many times the usual duration.
const STRETCH_MAX: u32 = 10;

#[derive(Debug, Clone, Copy)]
pub(super) struct Pace {
    pub items: usize,
    items_max: usize,
    usual: Duration,
    target: Duration,
    /// The duration of the last batch, if that was full and has halved the size.
    halved_after: Option<Duration>,
}

impl Pace {
    pub fn new(items_max: usize, usual: Duration) -> Pace {
        let items = FIRST_ITEMS.min(items_max);
        Pace { items, items_max, usual, target: usual, halved_after: None }
    }

    /// `items` took `time`. The size at most doubles or halves, so that one stall does not decide it. Only a full
    /// batch can raise it.
    pub fn took(&mut self, items: usize, time: Duration) {
        let (now, is_full) = (self.items, items >= self.items);
        if let Some(before) = self.halved_after.take().filter(|_| is_full) {
            let overhead = (time * 2).saturating_sub(before);
            self.target = (overhead * OVERHEADS).clamp(self.usual, self.usual * STRETCH_MAX);
        }
        if time > self.target && items > 1 {
            (self.items, self.halved_after) = ((now / 2).max(1), is_full.then_some(time));
        } else if is_full {
            // It never rests, so that the overhead is measured again.
            let more = if time < self.target / 2 { now } else { now / 8 + 1 };
            self.items = (now + more).min(self.items_max);
        }
    }
}

#[cfg(test)]
mod tests {
    use proptest::prelude::*;

    use super::*;

    const USUAL: Duration = Duration::from_millis(100);

    #[test]
    fn batches_grow_while_they_are_short_and_full_and_shrink_when_they_are_long() {
        for (before, items, millis, after) in [
            (200, 200, 10, 400),
            (800, 800, 10, 1_000),
            // Not full: it was all there was.
            (200, 3, 1, 200),
            (200, 200, 70, 226),
            (200, 200, 101, 100),
            (200, 20, 101, 100),
            (1, 1, 500, 2),
            (3, 2, 500, 1),
        ] {
            let mut pace = Pace { items: before, ..Pace::new(1_000, USUAL) };
            pace.took(items, Duration::from_millis(millis));
            assert_eq!(pace.items, after, "{items} of {before} in {millis} ms");
        }
    }

    proptest! {
        #[test]
        fn neither_slow_commits_nor_stalls_keep_batches_small(
            overhead in (0_u64..200).prop_map(Duration::from_millis),
            each in (100_u64..20_000).prop_map(Duration::from_micros),
            stalls in prop::collection::vec(prop_oneof![Just(0_u64), 0_u64..5_000], 0..20),
        ) {
            let mut pace = Pace::new(10_000, USUAL);
            let mut apply = |stall: u64| {
                let work = each * u32::try_from(pace.items).unwrap();
                pace.took(pace.items, overhead + work + Duration::from_millis(stall));
                work
            };
            for stall in stalls.into_iter().chain([0; 100]) {
                apply(stall);
            }
            let work = (0..200).map(|_| apply(0)).sum::<Duration>() / 200;
            prop_assert!(work * 3 > overhead * 2, "{work:?} of work in a batch");
            prop_assert!(work + overhead < USUAL.max(overhead * OVERHEADS) * 5 / 4, "{work:?}");
        }
    }
}
