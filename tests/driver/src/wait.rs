//! Waiting for conditions, with a deadline and the last reason why it did not hold.

use std::time::{Duration, Instant};

use anyhow::{Result, anyhow};

/// Between two tries: ten times what the last one took, within these bounds. A try that logs in or starts a
/// process would otherwise keep a processor busy.
const PAUSE_MIN: Duration = Duration::from_millis(20);
const PAUSE_MAX: Duration = Duration::from_millis(200);

/// Asks again and again until the answer is `Ok`, which it returns.
pub async fn until<T>(
    what: &str,
    within: Duration,
    mut look: impl AsyncFnMut() -> Result<T>,
) -> Result<T> {
    let began = Instant::now();
    loop {
        let tried = Instant::now();
        match look().await {
            Ok(found) => return Ok(found),
            Err(reason) if began.elapsed() > within => {
                return Err(reason.context(anyhow!("{what}: not within {within:?}")));
            }
            Err(_) => tokio::time::sleep((tried.elapsed() * 10).clamp(PAUSE_MIN, PAUSE_MAX)).await,
        }
    }
}
