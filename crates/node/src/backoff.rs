//! Pauses between attempts: exponential, with jitter, so that many who lost one peer do not come back
//! in step.

use std::time::Duration;

/// Grows from `min` to `max`, doubling; each pause is drawn from its upper half.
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

    /// The next pause, and a longer one after it.
    pub fn pause(&mut self) -> Duration {
        let pause = self.next;
        self.next = (self.next * 2).min(self.max);
        pause.mul_f64(jitter())
    }

    /// Waits for the next pause.
    pub async fn wait(&mut self) {
        tokio::time::sleep(self.pause()).await;
    }

    /// The attempt succeeded: the next pause is short again.
    pub fn reset(&mut self) {
        self.next = self.min;
    }
}

fn jitter() -> f64 {
    // A simulation runs the same each time.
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
