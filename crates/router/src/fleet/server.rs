//! One server's load and read latency, the requests to its agent, and what a session has read there.

use std::sync::Arc;
use std::sync::atomic::{AtomicBool, AtomicU32, AtomicU64, Ordering};
use std::time::Duration;

use plimsoll_node::cluster::MemberName;
use plimsoll_node::freshness::message::ServerFreshness;
use plimsoll_replication::quorum::read_index::Vote;
use tokio::sync::{Semaphore, mpsc, oneshot};
use tokio::time::Instant;
use wal::{Gtid, Timestamp};

use super::gate::Gate;

/// Idle sessions that may keep their connection to one replica.
const SPARE_CONNECTIONS: usize = 16;

/// A request to an agent. The reply sender is dropped if no reply comes.
#[derive(Debug)]
pub(super) enum AgentRequest {
    /// Asks for the server's current freshness.
    ServerFreshness(oneshot::Sender<ServerFreshness>),
    /// Closes a timestamp. `None` if this agent is not the shipper.
    Close(oneshot::Sender<Option<Timestamp>>),
    /// Asks which shipper the member's log is promised to.
    Poll(oneshot::Sender<Vote>),
    /// Looks up a commit timestamp. `None` if the GTID is not in this log.
    Find(Gtid, oneshot::Sender<Option<Timestamp>>),
    /// Confirms that the quorum has all of the server's commits. `None` if that is not known.
    Confirm(oneshot::Sender<Option<Timestamp>>),
    /// Asks whether this timestamp is visible at the server. The reply is a freshness report.
    Show(Timestamp),
}

/// A member with a server; the same one for as long as the member is configured.
#[derive(Debug)]
pub(super) struct Server {
    pub name: MemberName,
    /// To the link with its agent.
    pub requests: mpsc::Sender<AgentRequest>,
    /// The last commit there was not confirmed by the quorum.
    pub has_unconfirmed: AtomicBool,
    /// Slots for the connections of idle sessions.
    pub spare: Arc<Semaphore>,
    pub gate: Gate,
    /// Reads under way.
    busy: AtomicU32,
    /// Moving average of a read's duration in nanoseconds. A new sample has weight 1/8.
    took: AtomicU64,
}

impl Server {
    pub fn new(name: MemberName, requests: mpsc::Sender<AgentRequest>) -> Server {
        Server {
            name,
            requests,
            has_unconfirmed: AtomicBool::new(false),
            spare: Arc::new(Semaphore::new(SPARE_CONNECTIONS)),
            gate: Gate::default(),
            busy: AtomicU32::new(0),
            took: AtomicU64::new(0),
        }
    }

    /// One without an agent, for tests.
    #[cfg(test)]
    pub fn alone(name: &MemberName) -> Arc<Server> {
        Arc::new(Server::new(name.clone(), mpsc::channel(1).0))
    }

    /// Estimates how long another read would take: the average duration times the reads in flight, including the new
    /// one.
    pub fn cost(&self) -> u64 {
        let busy = u64::from(self.busy.load(Ordering::Relaxed));
        self.took.load(Ordering::Relaxed).max(1).saturating_mul(busy + 1)
    }

    /// Reads in flight, and their recent average duration.
    pub fn load(&self) -> (u32, Duration) {
        let took = Duration::from_nanos(self.took.load(Ordering::Relaxed));
        (self.busy.load(Ordering::Relaxed), took)
    }

    pub fn begin(&self) {
        self.busy.fetch_add(1, Ordering::Relaxed);
    }

    /// Ends a read and records its duration.
    pub fn end(&self, took: Duration) {
        self.busy.fetch_sub(1, Ordering::Relaxed);
        let took = u64::try_from(took.as_nanos()).unwrap_or(u64::MAX);
        let average = |known: u64| known - known / 8 + took / 8;
        // A concurrent update may be lost, which is fine for an estimate.
        self.took.store(average(self.took.load(Ordering::Relaxed)), Ordering::Relaxed);
    }
}

/// What a session has read so far, and where: its next read must not be older.
///
/// Keep the newest of each session ([`Reading::seen`](super::Reading::seen), or [`Fleet::saw`](super::Fleet::saw) for
/// a read at the source), and give it to its next read. A write's token covers all that was seen before it, so start
/// again with `Seen::default()` then. A read that was not given it (`eventual`) may have shown less: keep the older
/// one then.
#[derive(Debug, Clone, Default)]
pub struct Seen(pub(super) Option<PastRead>);

/// An incarnation that matches no server's, so that no agent can give a ceiling for it.
pub(super) const NO_LIFE: u64 = u64::MAX;

impl Seen {
    /// Whether the session has read nothing yet.
    #[cfg(test)]
    pub(crate) fn is_nothing(&self) -> bool {
        self.0.is_none()
    }

    /// Whether this read covers the `earlier` one, because both ran on the same incarnation of one server.
    pub fn covers(&self, earlier: &Seen) -> bool {
        match (&self.0, &earlier.0) {
            (Some(one), Some(other)) => {
                Arc::ptr_eq(&one.server, &other.server) && one.life == other.life
            }
            (_, other) => other.is_none(),
        }
    }

    /// At a server without an agent, for tests.
    #[cfg(test)]
    pub fn at(name: &str) -> impl Fn() -> Seen {
        let server = Server::alone(&MemberName::new(name.to_owned()).unwrap());
        move || Seen(Some(PastRead { server: server.clone(), life: 1, at: Instant::now() }))
    }
}

/// A read at a server.
#[derive(Debug, Clone)]
pub(super) struct PastRead {
    pub server: Arc<Server>,
    /// The incarnation of the server's data.
    pub life: u64,
    /// When the read ended.
    pub at: Instant,
}

impl PastRead {
    /// A ceiling on what the read saw. `now` must have been requested after the read.
    pub fn ceiling(&self, now: &ServerFreshness) -> Option<Timestamp> {
        now.ceiling.filter(|_| now.life == self.life)
    }
}
