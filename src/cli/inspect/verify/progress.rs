//! Progress on standard error: a bar on a terminal, otherwise one line per table.

use std::sync::mpsc::{self, RecvTimeoutError};
use std::time::Instant;

use indicatif::{ProgressBar, ProgressFinish, ProgressStyle};

use super::verdict::Verdict;
use crate::terminal::escape;
use crate::terminal::output::{PROGRESS_EVERY, note};

/// Counts the rows compared. The bar is cleared when this is dropped.
pub(super) struct Progress {
    bar: ProgressBar,
    enabled: bool,
}

impl Progress {
    /// Prints nothing unless `enabled`.
    pub fn new(enabled: bool) -> Progress {
        let template = "[{bar:24}] {human_pos} of about {human_len} rows, {per_sec:0} {wide_msg}";
        let style = ProgressStyle::with_template(template).expect("the template is valid");
        let bar = if enabled { ProgressBar::new(0) } else { ProgressBar::hidden() };
        let bar = bar.with_style(style.progress_chars("#.")).with_finish(ProgressFinish::AndClear);
        Progress { bar, enabled }
    }

    /// Starts a round of about `rows` rows, as the servers estimate.
    pub fn expect(&self, rows: u64) {
        self.bar.reset();
        self.bar.set_length(rows);
    }

    /// Runs `work`, and says every ten seconds that it is still `doing` it.
    pub fn during<T>(&self, doing: &str, work: impl FnOnce() -> T) -> T {
        let (running, ended) = mpsc::channel::<()>();
        let began = Instant::now();
        std::thread::scope(|scope| {
            scope.spawn(move || {
                while self.enabled
                    && ended.recv_timeout(PROGRESS_EVERY) == Err(RecvTimeoutError::Timeout)
                {
                    self.bar.suspend(|| {
                        note(format!("still {doing} ({} s)", began.elapsed().as_secs()))
                    });
                }
            });
            let _running = running;
            work()
        })
    }

    pub fn table(&self, name: &str) {
        self.bar.set_message(escape::line(name));
    }

    pub fn rows(&self, rows: u64) {
        self.bar.inc(rows);
    }

    /// Reports a finished table, unless the bar is visible.
    pub fn verdict(&self, table: &str, replica: &str, verdict: &Verdict) {
        if !self.enabled || !self.bar.is_hidden() {
            return;
        }
        let text = match verdict {
            Verdict::Equal { rows, chunks } => format!("equal, {rows} rows in {chunks} chunks"),
            Verdict::EqualLoosely { rows, .. } => format!("equal, {rows} rows, without a snapshot"),
            Verdict::Different(_) => "DIFFERENT".to_owned(),
            Verdict::Unproven { why, .. } => format!("not proven yet: {why}"),
        };
        note(format!("{table} at {replica}: {text}"));
    }

    /// Clears the bar.
    pub fn end(&self) {
        self.bar.finish_and_clear();
    }
}
