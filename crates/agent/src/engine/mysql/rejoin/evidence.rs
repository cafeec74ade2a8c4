//! The evidence that no client received OK for a former source's tail, and the decision drawn from it.
//!
//! The tail is what the server's binlog has after the end of its last epoch in the log. `commit_watch` and
//! `fence` gather the evidence; rejoin and `plimsoll rewind` judge it. `docs/operate/rejoin.md` says what it proves.

use std::path::Path;
use std::sync::{Mutex, PoisonError};

use plimsoll_mysql::binlog::commit::{Commit, could_all_wait};
use plimsoll_mysql::server::committed::Committed;
use plimsoll_node::Error;
use schemars::JsonSchema;
use serde::{Deserialize, Serialize};
use wal::{BinlogPosition, Disk, Epoch};

use super::RejoinParts;
use crate::error;

const FILE: &str = "tail-evidence.json";

/// What the agent knows about which COMMITs its server answered with OK.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(rename_all = "snake_case")]
pub enum Evidence {
    /// Nothing, for this reason.
    Missing(String),
    /// While watch `id` ran, every commit after `baseline` waited for the agent's ACK.
    Watching { baseline: Committed, id: u64 },
    /// The same, and the agent saw the server's process end.
    ServerEnded { baseline: Committed },
    /// Clients were disconnected when the server had committed `before`. It then committed up to
    /// `after`; `None` if it hung and was left to `on_fenced`.
    Fenced { before: Committed, after: Option<Committed> },
    /// An operator or an automatic repair has decided to remove the tail that ends here, even if clients received OK.
    Approved { up_to: BinlogPosition },
}

/// What was found at the former source.
pub struct Findings<'a> {
    /// Where the log ends in its binlog.
    pub end: &'a BinlogPosition,
    pub tail: &'a [Commit],
    /// The tail's last binlog file ended in a crash.
    pub crashed: bool,
    /// The last watch that the server outlived.
    pub outlived: Option<u64>,
    /// `plimsoll release` has left its mark there.
    pub released: bool,
}

impl Evidence {
    /// Why a client may have received OK for a transaction of the tail; `None` if it may be removed.
    pub fn objection(&self, found: &Findings) -> Option<&str> {
        let last = found.tail.last().map(|last| &last.end);
        let any_in = |bound: &Committed| found.tail.iter().any(|commit| bound.includes(commit));
        match self {
            Evidence::Approved { up_to } => {
                (last != Some(up_to)).then_some("the server took writes after `plimsoll rejoin`")
            }
            _ if found.released => Some("`plimsoll release` let it commit without a quorum"),
            Evidence::Missing(why) => Some(why),
            Evidence::Watching { baseline, .. }
            | Evidence::ServerEnded { baseline }
            | Evidence::Fenced { before: baseline, .. }
                if any_in(baseline) =>
            {
                Some("the server had committed transactions that the log lacks")
            }
            Evidence::Fenced { after: Some(after), .. } => {
                let covered = found.tail.iter().all(|commit| after.includes(commit));
                (!covered).then_some("the server took writes after it was fenced")
            }
            _ if !found.crashed => {
                Some("the server did not crash, and a shutdown releases waiting COMMITs")
            }
            _ if last.is_some_and(|last| last.file != found.end.file) => {
                Some("the server restarted or rotated its binlog before it wrote them")
            }
            Evidence::Fenced { .. } => None,
            Evidence::Watching { id, .. } if found.outlived == Some(*id) => {
                Some("the server ran on without its agent before it crashed")
            }
            _ if !could_all_wait(found.tail) => {
                Some("its binlog shows that it went on committing without a quorum")
            }
            Evidence::Watching { .. } | Evidence::ServerEnded { .. } => None,
        }
    }

    /// The evidence for the tail of `epoch`.
    pub(crate) fn of_epoch(parts: &RejoinParts, epoch: Epoch) -> Evidence {
        let stored = Evidence::load(&parts.config.data_dir);
        let view = parts.view.borrow();
        let forced = view.iter().flat_map(|view| &view.given_up).any(|lost| lost.epoch >= epoch);
        match stored {
            // They rest on the log having everything that we acknowledged.
            Evidence::Watching { .. } | Evidence::ServerEnded { .. } if forced => {
                Evidence::Missing("`plimsoll promote --force` gave up acknowledged writes".into())
            }
            stored => stored,
        }
    }

    /// A file that cannot be read is no evidence.
    pub(crate) fn load(folder: &Path) -> Evidence {
        let text = std::fs::read(folder.join(FILE)).unwrap_or_default();
        serde_json::from_slice(&text)
            .unwrap_or_else(|_| Evidence::Missing("its agent has no record of that time".into()))
    }

    /// Stores it durably.
    pub(crate) async fn store(self, parts: &RejoinParts) -> Result<(), Error> {
        self.store_if(parts, |_| true).await
    }

    /// Stores it durably if `replaces` accepts the stored evidence.
    pub(crate) async fn store_if(
        self,
        parts: &RejoinParts,
        replaces: fn(&Evidence) -> bool,
    ) -> Result<(), Error> {
        static WRITER: Mutex<()> = Mutex::new(());
        let folder = parts.config.data_dir.clone();
        let storing = tokio::task::spawn_blocking(move || {
            let _alone = WRITER.lock().unwrap_or_else(PoisonError::into_inner);
            let stored = Evidence::load(&folder);
            if stored == self || !replaces(&stored) {
                return Ok(());
            }
            // First, so that a full disk leaves no evidence instead of outdated evidence.
            Evidence::remove(&folder)?;
            let text = serde_json::to_vec(&self)?;
            Disk::system().replace(&folder.join(FILE), &text).map_err(std::io::Error::other)
        });
        storing.await.map_err(|_| Error::task_failed())?.map_err(error::state_file)
    }

    /// Removes it durably.
    pub(crate) fn remove(folder: &Path) -> std::io::Result<()> {
        match std::fs::remove_file(folder.join(FILE)) {
            Err(error) if error.kind() == std::io::ErrorKind::NotFound => Ok(()),
            removed => removed.and_then(|()| std::fs::File::open(folder)?.sync_all()),
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use plimsoll_mysql::binlog::commit::CommitOrder;

    fn at(offset: u64) -> BinlogPosition {
        BinlogPosition::new("bin.000002", offset)
    }

    fn up_to(offset: u64) -> Committed {
        Committed::UpTo(at(offset))
    }

    fn commit(offset: u64) -> Commit {
        let order = CommitOrder::Mariadb { group: None };
        Commit { gtid: None, end: at(offset), order, two_phase: true }
    }

    #[test]
    fn a_crash_clears_a_tail_only_if_nothing_else_could_release_it() {
        let (end, all) = (at(100), [200, 300, 400].map(commit));
        let (tail, older) = (&all[..2], BinlogPosition::new("bin.000001", 100));
        let crash = Findings { end: &end, tail, crashed: true, outlived: Some(6), released: false };
        let watching = Evidence::Watching { baseline: up_to(100), id: 7 };
        assert_eq!(watching.objection(&crash), None);
        for (found, why) in [
            (Findings { crashed: false, ..crash }, "shutdown"),
            (Findings { outlived: Some(7), ..crash }, "without its agent"),
            (Findings { released: true, ..crash }, "plimsoll release"),
            (Findings { tail: &all, ..crash }, "went on committing"),
            (Findings { end: &older, ..crash }, "restarted"),
        ] {
            assert!(watching.objection(&found).unwrap().contains(why), "{why}");
        }
        let ended = |offset| Evidence::ServerEnded { baseline: up_to(offset) };
        assert_eq!(ended(100).objection(&crash), None);
        assert!(ended(200).objection(&crash).unwrap().contains("had committed"));
        let empty = tempfile::tempdir().unwrap();
        assert!(Evidence::load(empty.path()).objection(&crash).unwrap().contains("no record"));
    }

    #[test]
    fn a_fence_or_an_operator_clears_exactly_the_transactions_they_saw() {
        let (end, tail) = (at(100), &[200, 300, 400].map(commit));
        let alive = Findings { end: &end, tail, crashed: false, outlived: None, released: false };
        let fenced = |before, after: Option<u64>| Evidence::Fenced {
            before: up_to(before),
            after: after.map(up_to),
        };
        for (evidence, cleared) in [
            (fenced(100, Some(400)), true),
            (fenced(200, Some(400)), false),
            (fenced(100, Some(300)), false),
            (fenced(100, None), false),
            (Evidence::Approved { up_to: at(400) }, true),
            (Evidence::Approved { up_to: at(300) }, false),
        ] {
            assert_eq!(evidence.objection(&alive).is_none(), cleared, "{evidence:?}");
        }
        assert_eq!(fenced(100, None).objection(&Findings { crashed: true, ..alive }), None);
    }
}
