//! A server: its binlog, its rows, and COMMITs that wait for an ACK.

use std::collections::VecDeque;
use std::io;
use std::sync::{Arc, Mutex, MutexGuard, PoisonError};

use bytes::Bytes;
use plimsoll_mysql::binlog::commit::{Commit, CommitOrder};
use plimsoll_mysql::server::committed::Committed;
use tokio::io::{AsyncReadExt, AsyncWriteExt};
use tokio::sync::{oneshot, watch};
use turmoil::net::TcpListener;
use wal::BinlogPosition;

use super::events;
use crate::engine::mysql::rejoin::commit_watch::{History, PERIOD, Sample};
use crate::engine::mysql::rejoin::evidence::{Evidence, Findings};

/// Where a server takes transactions of clients.
pub const CLIENTS: u16 = 4000;

/// Sent in place of a transaction's number. The answer is 1 if the server commits without ACKs.
pub(super) const QUESTION: u64 = 0;

/// Why a COMMIT did not return.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Refused {
    /// Nothing was written.
    ReadOnly,
    /// The server died: the transaction is there or not.
    Unknown,
}

/// Clones are the same server. It outlives the agent beside it.
#[derive(Debug, Clone)]
pub struct Server {
    state: Arc<Mutex<State>>,
    /// Where the binlog ends.
    pub(super) end: watch::Sender<u64>,
    pub uuid: Arc<str>,
    /// An injected fault: COMMITs wait for no ACK.
    pub hasty: bool,
    /// A planted fault: rejoin undoes every tail.
    pub blind_rejoin: bool,
}

#[derive(Debug)]
pub(super) struct State {
    pub binlog: Vec<Written>,
    /// Transactions of the binlog that are in the rows.
    committed: usize,
    waiting: VecDeque<(u64, oneshot::Sender<()>)>,
    /// Every transaction that it has, in order.
    rows: Vec<u64>,
    read_only: bool,
    /// The epoch in which it was opened last, unless it has followed since.
    source_epoch: Option<u32>,
    bypass: Bypass,
}

#[derive(Debug)]
pub(super) struct Written {
    number: u64,
    pub start: u64,
    pub end: u64,
    pub events: Vec<Bytes>,
}

impl Server {
    /// An empty one, closed.
    pub fn new(name: &str, hasty: bool) -> Server {
        let state = State {
            binlog: Vec::new(),
            committed: 0,
            waiting: VecDeque::new(),
            rows: Vec::new(),
            read_only: true,
            source_epoch: None,
            bypass: Bypass::default(),
        };
        let first = BinlogPosition::FIRST_OFFSET + events::format_description().len() as u64;
        Server {
            state: Arc::new(Mutex::new(state)),
            end: watch::Sender::new(first),
            uuid: format!("uuid of {name}").into(),
            hasty,
            blind_rejoin: false,
        }
    }

    pub(super) fn state(&self) -> MutexGuard<'_, State> {
        self.state.lock().unwrap_or_else(PoisonError::into_inner)
    }

    /// Where its binlog ends.
    pub fn end(&self) -> BinlogPosition {
        BinlogPosition::new(events::FILE, *self.end.borrow())
    }

    /// Where it began.
    pub fn beginning() -> BinlogPosition {
        let first = BinlogPosition::FIRST_OFFSET + events::format_description().len() as u64;
        BinlogPosition::new(events::FILE, first)
    }

    /// Every transaction that it has, in order.
    pub fn rows(&self) -> Vec<u64> {
        self.state().rows.clone()
    }

    /// A client's transaction; returns when its COMMIT does.
    pub async fn commit(&self, number: u64) -> Result<(), Refused> {
        let released = {
            let mut state = self.state();
            if state.read_only {
                return Err(Refused::ReadOnly);
            }
            let start = *self.end.borrow();
            let events = events::transaction(number, start);
            let end = start + events.iter().map(|event| event.len() as u64).sum::<u64>();
            state.binlog.push(Written { number, start, end, events });
            let (done, released) = oneshot::channel();
            state.waiting.push_back((end, done));
            if self.hasty {
                state.release(end);
            } else if state.bypass.semi_sync_off {
                state.release_without_ack();
            }
            self.end.send_replace(end);
            released
        };
        released.await.map_err(|_| Refused::Unknown)
    }

    /// A crash and recovery: everything in the binlog is committed, acknowledged or not.
    fn restart(&self) {
        let mut state = self.state();
        state.waiting.clear();
        state.release(u64::MAX);
        state.read_only = true;
    }

    pub fn is_open(&self) -> bool {
        !self.state().read_only
    }

    pub fn open(&self, epoch: u32) {
        let mut state = self.state();
        (state.read_only, state.source_epoch) = (false, Some(epoch));
        state.opened();
    }

    /// The epoch in which it was opened last, unless it has followed since.
    pub fn source_epoch(&self) -> Option<u32> {
        self.state().source_epoch
    }

    /// As a replica: it has `all`, in this order. What else a former source had is undone.
    pub fn apply(&self, all: &[u64]) {
        let mut state = self.state();
        if state.source_epoch.is_some() && !self.blind_rejoin {
            state.judge_tail(all);
        }
        state.rows = all.to_vec();
        state.source_epoch = None;
    }

    /// Takes transactions of clients, each a number, and says when their COMMIT has returned.
    pub(crate) async fn serve_clients(self, listener: TcpListener) -> io::Result<()> {
        loop {
            let (mut stream, _) = listener.accept().await?;
            let server = self.clone();
            tokio::spawn(async move {
                while let Ok(number) = stream.read_u64().await {
                    if number == QUESTION {
                        let unguarded = server.is_open() && server.state().bypass.semi_sync_off;
                        return drop(stream.write_u64(unguarded.into()).await);
                    }
                    // The connection ends where its COMMIT did not return.
                    if server.commit(number).await.is_err()
                        || stream.write_u64(number).await.is_err()
                    {
                        return;
                    }
                }
            });
        }
    }
}

impl State {
    /// An ACK of everything up to `end`.
    pub(super) fn release(&mut self, end: u64) {
        while let Some(next) = self.binlog.get(self.committed).filter(|next| next.end <= end) {
            self.rows.push(next.number);
            self.committed += 1;
        }
        while let Some((_, done)) = self.waiting.pop_front_if(|(at, _)| *at <= end) {
            // The client may be gone.
            let _ = done.send(());
        }
    }
}

/// The ways in which a server answers OK without our ACK, and what rejoin makes of them.
///
/// The product's `History` judges the samples and its `Evidence` the tail. A held tail is dropped at once,
/// as an operator could; the world then checks that every missing write was held.
#[derive(Debug, Default)]
struct Bypass {
    semi_sync_off: bool,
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
    fn release_without_ack(&mut self) {
        let waiting = self.binlog[self.committed..].iter().map(|written| written.number);
        self.bypass.unacknowledged.extend(waiting);
        self.release(u64::MAX);
    }

    fn committed_so_far(&self) -> Committed {
        Committed::UpTo(at(self.binlog[..self.committed].last().map_or(0, |last| last.end)))
    }

    fn opened(&mut self) {
        (self.bypass.evidence, self.bypass.crashed, self.bypass.outlived) = (None, false, false);
    }

    /// Before the rows that `logged` lacks are undone.
    fn judge_tail(&mut self, logged: &[u64]) {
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
    pub(crate) async fn watch_commits(self) {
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
