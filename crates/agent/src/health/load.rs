//! Tells a busy server from a sick one.

use std::sync::OnceLock;
use std::time::Duration;

use procfs::{Current, CurrentSI, KernelStats, LoadAverage};
use tokio::time::Instant;

/// A disk that moves so many bytes a second is in demand, not broken.
const HEAVY_IO: f64 = 2e6;
/// A status query needs no disk. If it takes so long beside [`MANY_ACTIVE`] sessions, the processors are overloaded.
const SLOW_ANSWER: Duration = Duration::from_millis(500);
const MANY_ACTIVE: u64 = 24;

/// Work that explains slow commits, and would follow the role to another server. As of the server's last answer.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq)]
pub(crate) struct Load {
    /// The server reads or writes much.
    pub heavy_io: bool,
    /// So many sessions run that some commit every second, however long each one waits.
    pub crowded: bool,
    /// They leave too little processor time even for a status query.
    pub starved: bool,
    /// How long a large transaction may hold up the other commits.
    pub large_commit: Duration,
}

#[derive(Default)]
pub(crate) struct LoadMeter(Option<(Instant, u64)>);

impl LoadMeter {
    /// `io_bytes` is a counter of the server, and `active` its running sessions, from a query that was sent at `asked`.
    pub fn measure(&mut self, io_bytes: u64, active: u64, asked: Instant) -> Load {
        let (last, crowded) = (self.0.replace((asked, io_bytes)), active >= MANY_ACTIVE);
        let heavy_io = last.is_some_and(|(then, bytes)| {
            io_bytes.saturating_sub(bytes) as f64 > HEAVY_IO * (asked - then).as_secs_f64()
        });
        let starved = crowded && asked.elapsed() >= SLOW_ANSWER;
        Load { heavy_io, crowded, starved, ..Load::default() }
    }
}

/// This host's runnable threads for each processor, or 0 if unknown. One that waits for a disk or a lock is not runnable.
pub(crate) fn run_queue() -> usize {
    // The queue is the whole host's, so a container's CPU limit must not lower this count.
    static PROCESSORS: OnceLock<usize> = OnceLock::new();
    let read = || KernelStats::current().ok().map(|stats| stats.cpu_time.len());
    let processors =
        PROCESSORS.get().or_else(|| read().map(|count| PROCESSORS.get_or_init(|| count)));
    let runnable = LoadAverage::current().map_or(0, |load| load.cur as usize);
    processors.and_then(|processors| runnable.checked_div(*processors)).unwrap_or(0)
}
