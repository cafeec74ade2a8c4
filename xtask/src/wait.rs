//! Waits for a condition, with a deadline.

use std::time::{Duration, Instant};

use anyhow::{Context, Result};

/// Repeats `attempt` until it succeeds. After `timeout`, returns its last error.
pub fn until<T>(timeout: Duration, attempt: impl Fn() -> Result<T>) -> Result<T> {
    let began = Instant::now();
    while began.elapsed() < timeout {
        if let Ok(value) = attempt() {
            return Ok(value);
        }
        std::thread::sleep(Duration::from_millis(500));
    }
    attempt().with_context(|| format!("after {} s", timeout.as_secs()))
}
