//! How long something took in the last minute: quantiles in little memory, whatever comes.

use std::collections::VecDeque;
use std::time::Duration;

use tokio::time::Instant;

use super::Quantiles;

/// Durations are counted by size, four sizes to each doubling: a quantile is right to within a tenth.
const SIZES: usize = 4 * 28;
/// The last minute, in parts that are forgotten one by one.
const SLICE: Duration = Duration::from_secs(10);
const SLICES: u32 = 6;

#[derive(Debug, Default)]
pub(super) struct Window {
    /// When each began, the oldest first.
    slices: VecDeque<(Instant, Box<[u32; SIZES]>)>,
}

impl Window {
    pub fn note(&mut self, took: Duration, now: Instant) {
        self.forget(now);
        let newest = self.slices.back().filter(|(began, _)| now.duration_since(*began) < SLICE);
        if newest.is_none() {
            self.slices.push_back((now, Box::new([0; SIZES])));
        }
        let count = self.slices.back_mut().and_then(|(_, sizes)| sizes.get_mut(size(took)));
        if let Some(count) = count {
            *count = count.saturating_add(1);
        }
    }

    /// `None`: nothing came in the last minute.
    pub fn quantiles(&mut self, now: Instant) -> Option<Quantiles> {
        self.forget(now);
        let count = |size: usize| -> u64 {
            let sizes = self.slices.iter().filter_map(|(_, sizes)| sizes.get(size));
            sizes.copied().map(u64::from).sum()
        };
        let counts: Vec<u64> = (0..SIZES).map(count).collect();
        let all: u64 = counts.iter().sum();
        let within = |hundredths: u64| {
            let mut seen = 0;
            let reached = counts.iter().position(|count| {
                seen += count;
                seen > 0 && seen * 100 >= all * hundredths
            });
            reached.map(micros)
        };
        Some(Quantiles { half_us: within(50)?, most_us: within(99)? })
    }

    fn forget(&mut self, now: Instant) {
        let old = |(began, _): &mut (Instant, _)| now.duration_since(*began) >= SLICE * SLICES;
        while self.slices.pop_front_if(old).is_some() {}
    }
}

/// Which size a duration has; the last one is two minutes and more.
fn size(took: Duration) -> usize {
    let quarters = took.as_micros().clamp(1, 1 << 40) * 4;
    let doubled = quarters.ilog2() - 2;
    let quarter = (quarters >> doubled) - 4;
    (doubled as usize * 4 + usize::try_from(quarter).unwrap_or(0)).min(SIZES - 1)
}

/// The middle of a size.
fn micros(size: usize) -> u64 {
    let (doubled, quarter) = (size / 4, size % 4);
    ((9 + 2 * quarter as u64) << doubled) / 8
}

#[cfg(test)]
mod tests {
    use proptest::prelude::*;

    use super::*;

    #[test]
    fn a_minute_is_remembered() {
        let (mut window, start) = (Window::default(), Instant::now());
        assert_eq!(window.quantiles(start), None);
        for ms in 1..=100 {
            window.note(Duration::from_millis(ms), start + Duration::from_millis(ms * 100));
        }
        let now = start + Duration::from_secs(10);
        let Quantiles { half_us, most_us } = window.quantiles(now).unwrap();
        assert!((45_000..56_000).contains(&half_us), "{half_us}");
        assert!((90_000..110_000).contains(&most_us), "{most_us}");
        window.note(Duration::from_micros(700), now + Duration::from_secs(55));
        let later = window.quantiles(now + Duration::from_secs(65)).unwrap();
        assert!(later.most_us < 800, "{later:?}");
        assert_eq!(window.quantiles(now + Duration::from_secs(200)), None);
    }

    proptest! {
        #[test]
        fn sizes_are_right_to_within_a_tenth(us in 4u64..120_000_000) {
            let middle = micros(size(Duration::from_micros(us)));
            prop_assert!(middle.abs_diff(us) <= us / 8 + 1, "{} is not {}", middle, us);
        }

        #[test]
        fn whatever_comes_is_bounded(took in proptest::collection::vec((any::<u64>(), 0u64..30_000), 0..300)) {
            let (mut window, mut now) = (Window::default(), Instant::now());
            for (us, later) in took {
                now += Duration::from_millis(later);
                window.note(Duration::from_micros(us), now);
                let Quantiles { half_us, most_us } = window.quantiles(now).unwrap();
                prop_assert!(half_us <= most_us);
                prop_assert!(window.slices.len() <= SLICES as usize + 1);
            }
        }
    }
}
