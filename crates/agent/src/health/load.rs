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
    let load = LoadAverage::current().ok();
    load.zip(processors).map_or(0, |(load, processors)| per_processor(&load, *processors))
}

fn per_processor(load: &LoadAverage, processors: usize) -> usize {
    (load.cur as usize).checked_div(processors).unwrap_or(0)
}

#[cfg(test)]
mod tests {
    use procfs::FromRead;

    use super::*;

    #[test]
    fn only_runnable_threads_make_a_long_run_queue() {
        let (busy, hung_disk) = ("0.50 0.20 0.10 70/900 4711\n", "300.00 90.00 40.00 2/900 4711\n");
        for (loadavg, processors, queue) in
            [(busy, 4, 17), (busy, 64, 1), (hung_disk, 4, 0), (busy, 0, 0)]
        {
            let load = LoadAverage::from_read(loadavg.as_bytes()).unwrap();
            assert_eq!(per_processor(&load, processors), queue, "{loadavg}");
        }
    }
}
