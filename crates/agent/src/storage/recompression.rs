//! Recompresses old sealed segments in the background, at low priority, in the cluster's active format.
//!
//! A segment keeps its name. Other members are unaffected, because the checksum chain covers uncompressed data.
//! Nothing waits for this, and a failure leaves the segment unchanged.

use std::collections::BTreeSet;
use std::path::Path;
use std::pin::pin;
use std::sync::Arc;
use std::task::{Context, Wake, Waker};
use std::thread::{self, Thread};
use std::time::{Duration, Instant, SystemTime};

use plimsoll_node::cluster::{LogFormat, causes};
use plimsoll_node::explain::of_log;
use plimsoll_node::metrics as names;
use tokio_util::sync::CancellationToken;
use tokio_util::task::TaskTracker;
use wal::{Lsn, Recompressed};

use super::StorageParts;

/// The Zstandard level. Measured frame by frame on 33,000 commits of 1 to 40 rows (97 MB), as size relative to LZ4
/// and ms per MB: level 1: 0.69, 7; level 3: 0.62, 12; level 6: 0.62, 31; level 9: 0.59, 67; level 12: 0.58, 159.
const LEVEL: i32 = 3;

/// How often to check for segments that are old enough.
const EVERY: Duration = Duration::from_secs(30);
const EVERY_MIN: Duration = Duration::from_millis(100);
/// Uncompressed bytes between pauses. Each pause lasts as long as the work did, so this uses at most half a core.
const STRETCH: u64 = 1 << 20;
/// The lowest priority of a thread.
const NICE: i32 = 19;

/// Starts recompression in `tasks`, if it is enabled.
pub(crate) fn start(parts: &StorageParts, tasks: &TaskTracker, stop: &CancellationToken) {
    let Some(after) = parts.config.recompress_after else { return };
    let (parts, stop) = (parts.clone(), stop.clone());
    // Ends with the process, so that no other work gets this low-priority thread.
    tasks.spawn_blocking(move || {
        lower_thread_priority();
        let mut failed = BTreeSet::new();
        let every = EVERY.min(after).max(EVERY_MIN);
        while sleep(every, &stop) {
            let format = parts.view.borrow().as_ref().map(|view| view.log_format);
            if format >= Some(LogFormat::ZSTD) {
                all(&parts, after, &mut failed, &stop);
            }
        }
    });
}

/// Recompresses every segment that is old enough, except those that have `failed` since the start.
fn all(
    parts: &StorageParts,
    after: Duration,
    failed: &mut BTreeSet<Lsn>,
    stop: &CancellationToken,
) {
    for (path, base) in parts.log.recompressor().candidates() {
        if stop.is_cancelled() {
            return;
        }
        if failed.contains(&base) || !is_older(&path, after) {
            continue;
        }
        match one(parts, base, stop) {
            Ok(Recompressed::Done { before, after }) => {
                tracing::info!(segment = %path.display(), before, after, "segment recompressed");
                metrics::counter!(names::LOG_RECOMPRESSED).increment(1);
                let saved = before.saturating_sub(after);
                metrics::counter!(names::LOG_RECOMPRESSION_SAVED).increment(saved);
            }
            Ok(Recompressed::NotOne | Recompressed::Stopped) => {}
            // The next round retries: there may be space by then.
            Err(error @ wal::Error::Full { .. }) => {
                tracing::debug!(%error, "no disk space to recompress a segment");
                return;
            }
            Err(error) => {
                tracing::warn!(code = %of_log(&error), error = %causes(&error),
                    "cannot recompress a segment");
                failed.insert(base);
            }
        }
    }
}

fn one(
    parts: &StorageParts,
    base: Lsn,
    stop: &CancellationToken,
) -> Result<Recompressed, wal::Error> {
    parts.log.recompressor().recompress(base, LEVEL, paced(stop))
}

/// Gives this thread the lowest priority permanently. A refusal by the system only slows other threads.
pub(crate) fn lower_thread_priority() {
    let _ = rustix::process::setpriority_process(None, NICE);
}

/// A progress callback that sleeps after each [`STRETCH`]. It returns `false` once `stop` is cancelled.
pub(crate) fn paced(stop: &CancellationToken) -> impl FnMut(u64) -> bool {
    let (mut done, mut since) = (0, Instant::now());
    move |bytes| {
        done += bytes;
        if done < STRETCH {
            return true;
        }
        let go_on = sleep(since.elapsed(), stop);
        (done, since) = (0, Instant::now());
        go_on
    }
}

/// Uses the file's modification time: a segment is last written when it is sealed.
fn is_older(path: &Path, after: Duration) -> bool {
    let written = std::fs::metadata(path).and_then(|file| file.modified());
    let age = written.map(|at| SystemTime::now().duration_since(at).unwrap_or_default());
    age.is_ok_and(|age| age >= after)
}

/// `false` if `stop` interrupted it.
pub(crate) fn sleep(time: Duration, stop: &CancellationToken) -> bool {
    struct Unpark(Thread);
    impl Wake for Unpark {
        fn wake(self: Arc<Self>) {
            self.0.unpark();
        }
    }
    let (until, waker) = (Instant::now() + time, Waker::from(Arc::new(Unpark(thread::current()))));
    let mut stopped = pin!(stop.cancelled());
    while stopped.as_mut().poll(&mut Context::from_waker(&waker)).is_pending() {
        let left = until.saturating_duration_since(Instant::now());
        if left.is_zero() {
            return true;
        }
        thread::park_timeout(left);
    }
    false
}
