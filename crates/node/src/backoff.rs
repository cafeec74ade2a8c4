//! Exponential retry delays, with jitter so that the clients of a lost peer do not all reconnect at once.

use std::time::Duration;

/// The delay doubles from `min` to `max`. Each pause is a random 50 to 100% of it.
#[derive(Debug, Clone)]
pub struct Backoff {
    min: Duration,
    max: Duration,
    next: Duration,
}

impl Backoff {
    /// The first pause is about `min`.
    pub fn new(min: Duration, max: Duration) -> Backoff {
        Backoff { min, max, next: min }
    }

    /// Returns the next pause, and doubles the delay.
    pub fn pause(&mut self) -> Duration {
        let pause = self.next;
        self.next = (self.next * 2).min(self.max);
        pause.mul_f64(jitter())
    }

    /// Waits for the next pause.
    pub async fn wait(&mut self) {
        tokio::time::sleep(self.pause()).await;
    }

    /// Resets the delay to `min`, after a successful attempt.
    pub fn reset(&mut self) {
        self.next = self.min;
    }
}

fn jitter() -> f64 {
    // Simulations must be deterministic.
    #[cfg(feature = "sim")]
    if turmoil::in_simulation() {
        return 0.75;
    }
    rand::random_range(0.5..=1.0)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn pauses_double_up_to_the_bound_and_start_again_after_a_success() {
        let mut backoff = Backoff::new(Duration::from_millis(10), Duration::from_millis(35));
        for bound in [10, 20, 35, 35] {
            let pause = backoff.pause();
            let bound = Duration::from_millis(bound);
            assert!(pause <= bound && pause >= bound / 2, "{pause:?} of {bound:?}");
        }
        backoff.reset();
        assert!(backoff.pause() <= Duration::from_millis(10));
    }
}
