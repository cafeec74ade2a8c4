//! `--until now`: the line at which a feed has everything that the source had committed when the command began.

use std::io;
use std::sync::{Arc, OnceLock};
use std::time::Duration;

use super::agents::{Agent, End};
use super::head::{Head, is_checkpoint};
use crate::explain::Coded;
use crate::terminal::output::note;

/// The last records may have no line, and then only a line of progress shows that they are passed.
pub(super) const PROGRESS_INTERVAL: &str = "100ms";
/// Between attempts, at the next agent each time.
const PAUSE: Duration = Duration::from_millis(500);

pub(super) struct Goal {
    /// The LSN to reach, once it is known.
    lsn: Arc<OnceLock<Result<u64, Coded>>>,
    /// That of the last line, if the run can end there.
    at: Option<u64>,
}

impl Goal {
    /// Asks beside the feed: on a small disk, capture reaches the binlog's end only while lines are delivered.
    pub fn ask(agents: Vec<Agent>) -> io::Result<Goal> {
        let lsn = Arc::<OnceLock<_>>::default();
        let answer = Arc::clone(&lsn);
        std::thread::Builder::new().spawn(move || {
            for (attempt, agent) in (1..).zip(agents.iter().cycle()) {
                let found = match agent.source_end() {
                    Ok(lsn) => Ok(lsn),
                    Err(End::Refused(why)) => Err(why),
                    Err(lost) => {
                        if attempt == agents.len() {
                            let why = agent.failure(lost.text());
                            note(format!("plimsoll tail: --until now: {why}; trying again"));
                        }
                        std::thread::sleep(PAUSE);
                        continue;
                    }
                };
                answer.get_or_init(|| found);
                if let Agent::Own(feeds) = agent {
                    feeds.heartbeat();
                }
                break;
            }
        })?;
        Ok(Goal { lsn, at: None })
    }

    /// Call with each line that the sink has got. A run ends neither within a transaction nor within a snapshot.
    pub fn passed(&mut self, head: &Head<'_>) {
        self.at = head.lsn.filter(|_| head.end().is_some_and(|token| !is_checkpoint(token)));
    }

    /// `None` while the run must go on.
    pub fn end(&self) -> Option<End> {
        let at = self.at?;
        match self.lsn.get()? {
            Ok(lsn) => (at >= *lsn).then_some(End::CaughtUp),
            Err(why) => Some(End::Refused(why.clone())),
        }
    }
}

/// Says why the next run repeats lines.
pub(super) fn note_trailing() {
    note(
        "plimsoll tail: note: a pipe does not show whether its reader has handled the last lines, so the next run \
         prints them again. To avoid that, append to a file and process it afterwards, or pass the last handled \
         token to --from",
    );
}

/// A closed pipe ends a run without `--until` with success. With it, success means that everything is delivered.
pub(super) fn unless_delivered(error: anyhow::Error) -> anyhow::Error {
    match error.downcast_ref::<io::Error>().map(io::Error::kind) {
        Some(io::ErrorKind::BrokenPipe) => {
            anyhow::anyhow!("the reader has closed standard output before the run had caught up")
        }
        _ => error,
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_run_ends_only_after_a_whole_transaction_or_snapshot() {
        let mut goal = Goal { lsn: Arc::new(OnceLock::from(Ok(7))), at: None };
        for (token, lsn, last, op, ends) in [
            ("a", 6, true, "insert", false),
            ("a", 7, false, "insert", false),
            ("a", 7, true, "insert", true),
            ("a", 9, false, "progress", true),
            ("a", 9, false, "snapshot_start", false),
            ("a.b", 9, false, "progress", false),
            ("a.b", 9, true, "snapshot_checkpoint", false),
            ("a", 9, true, "snapshot_end", true),
        ] {
            let (token, lsn, op) = (Some(token), Some(lsn), Some(op));
            let head = Head { token, lsn, last, op, ..Head::default() };
            goal.passed(&head);
            assert_eq!(goal.end().is_some(), ends, "{head:?}");
        }
    }
}
