//! Detects that semi-sync has stopped waiting because the binlog file number gained a digit. Pure.
//!
//! Both flavors compare file names as text. Once `binlog.999999` is acknowledged, every position in
//! `binlog.1000000` counts as acknowledged too, until semi-sync is switched off and on or the server
//! restarts. No variable shows that, but the count of COMMITs that really waited stops growing.

use plimsoll_mysql::server::Variables;
use plimsoll_node::explain::{Code, Coded};

use crate::state::CurrentFile;
use crate::state::binlog_file::number;

/// Servers pad the file number to this width.
const DIGITS: usize = 6;

/// The warning begins this many files before a rollover.
const WARN_FILES: u64 = 10_000;

/// How many rotations lead from `file` to the next rollover, if they are few.
pub(crate) fn rotations_left(file: &str) -> Option<u64> {
    let digits = number(file);
    let limit = 10_u64.checked_pow(u32::try_from(digits.len().max(DIGITS)).ok()?)?;
    limit.checked_sub(digits.parse().ok()?).filter(|&left| left <= WARN_FILES)
}

/// The server's counters and our last ACK at one moment.
#[derive(Debug, Clone)]
pub(crate) struct Sample {
    /// COMMITs that the server takes for acknowledged.
    commits: u64,
    /// Times that a COMMIT waited.
    waits: u64,
    acknowledged: Option<wal::BinlogPosition>,
}

impl Sample {
    pub fn new(status: &Variables, acknowledged: Option<wal::BinlogPosition>) -> Sample {
        let count = |name: &str| {
            let get = |role| status.get(&format!("rpl_semi_sync_{role}_{name}"));
            get("source").or_else(|| get("master")).and_then(|text| text.parse().ok()).unwrap_or(0)
        };
        Sample { commits: count("yes_tx"), waits: count("tx_waits"), acknowledged }
    }
}

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
enum Waiting {
    Unknown,
    Seen,
    Stopped,
}

/// What the guard remembers between checks.
#[derive(Debug)]
pub(crate) struct Detector {
    before: Sample,
    waiting: Waiting,
}

impl Detector {
    pub fn new(first: Sample) -> Detector {
        Detector { before: first, waiting: Waiting::Unknown }
    }

    /// Why the source is unprotected, if a rollover has made it so.
    pub fn check(&mut self, file: &CurrentFile, now: Sample) -> Option<Coded> {
        let before = std::mem::replace(&mut self.before, now.clone());
        let digits = number(&file.name).len();
        let passed = now.commits > before.commits && now.waits == before.waits;
        // An earlier agent may have seen the rollover. A fast ACK can also spare a COMMIT its wait.
        let inherited = digits > DIGITS && self.waiting == Waiting::Unknown;
        // Capture stands still without a quorum, and then does not see the rotation.
        let unseen =
            rotations_left(&file.name).is_some() && now.acknowledged == before.acknowledged;
        // Waits for the old file prove nothing.
        let settled = before.acknowledged.is_none_or(|at| number(&at.file).len() == digits);
        if file.rolled_over || passed && (inherited || unseen) {
            self.waiting = Waiting::Stopped;
        } else if settled && now.waits > before.waits {
            self.waiting = Waiting::Seen;
        }
        (self.waiting == Waiting::Stopped).then(|| {
            let text = format!(
                "COMMITs do not wait for the quorum: the binlog file number has gained a digit (capture is \
                 at {:?}), and semi-sync compares file names as text. Run `plimsoll protect off` and \
                 `plimsoll protect on`, or `plimsoll switchover`",
                file.name
            );
            Coded::new(Code::UNPROTECTED_ROLLOVER, text)
        })
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    const OLD: &str = "bin.999999";
    const NEW: &str = "bin.1000000";

    fn sample(commits: u64, waits: u64, file: &str, offset: u64) -> Sample {
        Sample { commits, waits, acknowledged: Some(wal::BinlogPosition::new(file, offset)) }
    }

    #[test]
    fn a_rollover_is_reported_until_a_commit_waits_again() {
        let (mut file, mut detector) =
            (CurrentFile::new(OLD), Detector::new(sample(1, 1, OLD, 10)));
        assert_eq!(detector.check(&file.take(), sample(2, 2, OLD, 20)), None);
        file.rotate(NEW, true);
        for (now, reported) in [
            (sample(2, 2, OLD, 20), true),
            (sample(4, 3, NEW, 10), true),
            (sample(9, 3, NEW, 60), true),
            (sample(10, 4, NEW, 70), false),
            (sample(11, 4, NEW, 80), false),
        ] {
            assert_eq!(detector.check(&file.take(), now.clone()).is_some(), reported, "{now:?}");
        }
    }

    #[test]
    fn the_counters_show_a_rollover_that_capture_has_not_seen() {
        for (name, commits, waits, offset, reported) in [
            (NEW, 1, 1, 10, false),
            (NEW, 2, 2, 20, false),
            (NEW, 2, 1, 20, true),
            (OLD, 2, 1, 10, true),
            (OLD, 2, 1, 20, false),
            ("bin.000007", 2, 1, 10, false),
        ] {
            let now = sample(commits, waits, name, offset);
            let found =
                Detector::new(sample(1, 1, name, 10)).check(&CurrentFile::new(name), now.clone());
            assert_eq!(found.is_some(), reported, "{now:?}");
        }
    }

    #[test]
    fn the_warning_comes_before_each_new_digit() {
        let files = ["b.989999", "b.990000", OLD, NEW, "a.b.9999998", "b", "b.x"];
        assert_eq!(
            files.map(rotations_left),
            [None, Some(10_000), Some(1), None, Some(2), None, None]
        );
    }
}
