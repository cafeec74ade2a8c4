//! Whether prefetch is worth its cost, and how much of the server it may use. Pure.

/// Fewer page reads between two samples are noise.
const READS_MIN: u64 = 16;
/// Prefetch starts at one page read for this many changed rows. Looking a row up costs the server about a
/// fiftieth of the time that a read from a network volume takes.
const ROWS_PER_READ_TO_START: u64 = 50;
/// It stops only well below that rate, so that it does not flap.
const ROWS_PER_READ_TO_STOP: u64 = 200;

/// The window takes this fraction of the buffer pool. InnoDB keeps newly read pages in the old three eighths of
/// its LRU list, and a small pool also keeps many pages free.
const POOL_FRACTION: u64 = 8;
/// Enough keys to keep every session busy for a whole batch (I14).
const WINDOW_KEYS_MAX: u64 = 8192;
const WINDOW_KEYS_MIN: u64 = 32;
/// The server's global status counters at one moment.
#[derive(Debug, Clone, Copy, Default)]
pub struct Sample {
    /// Pages that were not in the buffer pool when a session needed them.
    pub reads: u64,
    /// Rows inserted, updated and deleted.
    pub rows: u64,
}

/// Whether prefetch should be on after the interval between two samples, given whether it was `on`.
pub fn is_needed(before: Sample, now: Sample, on: bool) -> bool {
    let reads = now.reads.saturating_sub(before.reads);
    let rows = now.rows.saturating_sub(before.rows);
    match on {
        true => reads.saturating_mul(ROWS_PER_READ_TO_STOP) >= rows,
        false => reads >= READS_MIN && reads.saturating_mul(ROWS_PER_READ_TO_START) >= rows,
    }
}

/// How many keys may be read ahead of the applier. Each key brings in about one page.
pub fn window_keys(pool_pages: u64) -> usize {
    let keys = (pool_pages / POOL_FRACTION).clamp(WINDOW_KEYS_MIN, WINDOW_KEYS_MAX);
    usize::try_from(keys).unwrap_or(0)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn prefetch_runs_only_while_changed_rows_cause_page_reads() {
        for (reads, rows, starts, continues) in [
            (0, 50_000, false, false),
            (100, 50_000, false, false),
            (500, 50_000, false, true),
            (1_000, 50_000, true, true),
            (200, 160, true, true),
            (3, 10, false, true),
            // The applier is blocked.
            (0, 0, false, true),
        ] {
            let before = Sample { reads: 7, rows: 9 };
            let now = Sample { reads: 7 + reads, rows: 9 + rows };
            let found = (is_needed(before, now, false), is_needed(before, now, true));
            assert_eq!(found, (starts, continues), "{reads} reads for {rows} rows");
        }
    }

    #[test]
    fn it_leaves_most_of_the_pool_to_others() {
        assert_eq!([160, 2_048, 8 << 20].map(window_keys), [32, 256, 8_192]);
    }
}
