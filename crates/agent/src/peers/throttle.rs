//! Limits the rate of messages without delaying one that comes alone. [pure]

use std::time::Duration;

use tokio::time::Instant;

/// The least average time between two messages.
const SPACING: Duration = Duration::from_micros(250);
/// How far a burst may run ahead of that average. More than a timer's resolution.
const BURST: Duration = Duration::from_millis(4);

/// A token bucket.
#[derive(Debug, Default)]
pub(super) struct Throttle {
    /// When the bucket is full again.
    full_at: Option<Instant>,
}

impl Throttle {
    /// Counts a message. Returns until when the next one must wait, if it must.
    pub fn sent(&mut self, now: Instant) -> Option<Instant> {
        let full_at = self.full_at.map_or(now, |at| at.max(now)) + SPACING;
        self.full_at = Some(full_at);
        full_at.checked_sub(BURST).filter(|next| *next > now)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_a_sustained_flood_is_delayed() {
        let (mut throttle, start) = (Throttle::default(), Instant::now());
        let mut now = start;
        for _ in 0..1000 {
            now += SPACING;
            assert_eq!(throttle.sent(now), None);
        }
        let flood = now;
        for _ in 0..1000 {
            now = throttle.sent(now).unwrap_or(now);
        }
        assert_eq!(now - flood, SPACING * 1001 - BURST);
    }
}
