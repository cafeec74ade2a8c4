//! The ways in which a server answers OK without our ACK, and what rejoin makes of them.
//!
//! The product's `History` judges the samples and its `Evidence` the tail. A held tail is dropped at once,
//! as an operator could; the world then checks that every missing write was held.

use plimsoll_mysql::binlog::commit::{Commit, CommitOrder};
use plimsoll_mysql::server::committed::Committed;
use wal::BinlogPosition;

use super::{Server, State, events};
use crate::rejoin::commit_watch::{History, PERIOD, Sample};
use crate::rejoin::evidence::{Evidence, Findings};

#[derive(Debug, Default)]
pub(super) struct Bypass {
    pub semi_sync_off: bool,
    /// Transactions that returned without an ACK, and how many of them the last sample saw.
    unacknowledged: Vec<u64>,
    sampled: usize,
    evidence: Option<Evidence>,
    crashed: bool,
    outlived: bool,
    /// Shown to an operator.
    held: Vec<u64>,
    /// Returned between the last sample and a crash: the documented limit of the evidence.
    unnoticed: Vec<u64>,
}

fn at(offset: u64) -> BinlogPosition {
    BinlogPosition::new(events::FILE, offset)
}

impl State {
    /// Every waiting COMMIT returns OK.
    pub(super) fn release_without_ack(&mut self) {
        let waiting = self.binlog[self.committed..].iter().map(|written| written.number);
        self.bypass.unacknowledged.extend(waiting);
        self.release(u64::MAX);
    }

    fn committed_so_far(&self) -> Committed {
        Committed::UpTo(at(self.binlog[..self.committed].last().map_or(0, |last| last.end)))
    }

    pub(super) fn opened(&mut self) {
        (self.bypass.evidence, self.bypass.crashed, self.bypass.outlived) = (None, false, false);
    }

    /// Before the rows that `logged` lacks are undone.
    pub(super) fn judge_tail(&mut self, logged: &[u64]) {
        let in_tail = |number| self.rows.contains(number) && !logged.contains(number);
        let written = || self.binlog.iter().filter(|written| in_tail(&written.number));
        let order = CommitOrder::Mysql { last_committed: 0, sequence: 1, session: None };
        let commit = |end| Commit { gtid: None, end: at(end), order, two_phase: true };
        let tail: Vec<Commit> = written().map(|written| commit(written.end)).collect();
        let (crashed, outlived) = (self.bypass.crashed, self.bypass.outlived.then_some(0));
        let found = Findings { end: &at(0), tail: &tail, crashed, outlived, released: false };
        if self.bypass.evidence.take().is_none_or(|known| known.objection(&found).is_some()) {
            self.bypass.held.extend(written().map(|written| written.number));
        }
    }
}

impl Server {
    /// MariaDB's KILL QUERY of a waiting session.
    pub fn kill_query(&self) {
        self.state().release_without_ack();
    }

    pub fn set_semi_sync(&self, on: bool) {
        let mut state = self.state();
        state.bypass.semi_sync_off = !on;
        if !on {
            state.release_without_ack();
        }
    }

    /// MySQL's clean shutdown.
    pub fn shut_down(&self) {
        self.state().release_without_ack();
        self.restart();
    }

    pub fn crash(&self) {
        if self.is_open() {
            let bypass = &mut self.state().bypass;
            bypass.crashed = true;
            if !bypass.outlived && bypass.evidence.is_some() {
                bypass.unnoticed.extend(&bypass.unacknowledged[bypass.sampled..]);
            }
        }
        self.restart();
    }

    /// The dead man's switch.
    pub fn outlive_agent(&self) {
        let mut state = self.state();
        state.bypass.outlived |= !state.read_only;
    }

    /// As the agent's `fence`.
    pub fn fence(&self) {
        let before = self.state().committed_so_far();
        self.restart();
        let mut state = self.state();
        let after = Some(state.committed_so_far());
        state.bypass.evidence = Some(Evidence::Fenced { before, after });
    }

    /// As the agent's `commit_watch`.
    pub async fn watch_commits(self) {
        let mut history = History::default();
        loop {
            tokio::time::sleep(PERIOD).await;
            let mut state = self.state();
            if state.read_only {
                continue;
            }
            let (baseline, passed) = (state.committed_so_far(), state.bypass.unacknowledged.len());
            let doubt = history.doubt(Sample {
                waits: !state.bypass.semi_sync_off,
                waiting: state.waiting.len() as u64,
                acknowledged: (state.committed - passed) as u64,
                unacknowledged: passed as u64,
                ..Sample::default()
            });
            let bypass = &mut state.bypass;
            let running = bypass.evidence.take().filter(|_| !bypass.outlived);
            let watching = running.unwrap_or(Evidence::Watching { baseline, id: 0 });
            bypass.evidence = doubt.is_none().then_some(watching);
            (bypass.sampled, bypass.outlived) = (passed, false);
        }
    }

    /// Whether this transaction returned without an ACK, and rejoin held it for an operator.
    pub fn has_held(&self, number: u64) -> bool {
        let bypass = &self.state().bypass;
        bypass.unacknowledged.contains(&number) && bypass.held.contains(&number)
    }

    /// Whether it returned without an ACK between the last sample and a crash.
    pub fn crashed_right_after(&self, number: u64) -> bool {
        self.state().bypass.unnoticed.contains(&number)
    }
}
