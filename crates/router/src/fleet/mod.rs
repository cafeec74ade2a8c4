//! The live topology of the cluster: which server takes writes, and which may serve a given read.
//!
//! Input: a coordinator's views, and the freshness reports that each agent pushes. Output: a [`Target`] for a write, a
//! [`Reading`] for a read, a [`Token`] for a completed write. A read that finds a fresh replica sends no request.
//!
//! `topology` holds the known state, `search` picks the server for one read, `closed` has the closed timestamps, and
//! `names` maps GTIDs to timestamps [all pure]. `coordinators`, `agents` and `closer` do the I/O.
//!
//! # Why no read is staler than its level allows
//!
//! *Freshness of a server.* Every commit up to its timestamp T is visible: a replica applies in LSN order, which is
//! timestamp order (I1, I12), and only committed records (I4). T belongs to one incarnation of the data (`life`), and
//! is discarded with the connection to the agent or after two seconds without a report.
//!
//! *Strong.* The read begins at t. The source's agent is asked, after t, to close a timestamp H. It appends a record,
//! and answers with its timestamp once a commit quorum has flushed it (I11). That quorum had promised no newer epoch
//! at t, so no newer epoch had committed anything (I6). Every COMMIT that had returned by t, and all that another read
//! had seen, therefore lies before that record and below H (I1, I7). All of that is visible at a server that has
//! reached H. A deposed source never answers, because its record finds no quorum.
//!
//! So no SQL runs at the source for this, and a cluster without a quorum answers no strong read.
//!
//! Usually the agent needs no record for H. It answers with the timestamp of the last transaction that it has shipped,
//! once a commit quorum has confirmed after t that it has promised no newer epoch (`quorum::read_index`). `closer`
//! asks for both at once.
//!
//! *Session.* Before a client gets OK, its commit is noted in `acknowledged`. A read that begins later takes the
//! highest timestamp there as its lower bound. Timestamps are ordered across epochs (I10), so this holds across
//! failovers.
//!
//! *The source* serves the reads that no replica can. A transaction is visible there only after our ACK, perhaps later
//! than at a replica, and a partly acknowledged group not until the next ACK. So its agent reports H as visible only
//! when its epoch's quorum has committed H *and* a query at the server finds the last transaction before H
//! (`agent/source/mysql/visibility.rs`). A COMMIT that returned proves the same for its own timestamp, without a
//! request.
//!
//! *Bounded.* As strong, with an H that was requested within the bound, by this process's monotonic clock.
//!
//! *Monotonic.* A server's visible state only advances, so a session stays with its server. Before it reads elsewhere,
//! the first server's agent is asked for a ceiling on what was visible there ([`Seen`]). Pushed reports give only a
//! lower bound. If the agent has no ceiling, a timestamp is closed.
//!
//! *In observe mode* a COMMIT returns before it has a timestamp. The agent then closes H only after the log has caught
//! up with the server, and gives no ceiling for the source. If the log is behind, the source serves the read.
//!
//! This module does not connect to servers, know sessions or SQL, or choose the source.

mod accounts;
mod acknowledged;
mod agents;
mod binlog_servers;
mod closed;
mod closer;
mod confirm;
mod coordinators;
mod delay;
mod error;
mod gate;
mod known;
mod names;
mod observed;
mod topology;
mod reachability;
mod reading;
mod retransmits;
mod route;
mod search;
mod server;
#[cfg(test)]
mod sim;
mod status;
mod target;
mod views;

use std::collections::BTreeMap;
use std::path::PathBuf;
use std::sync::atomic::Ordering;
use std::sync::{Arc, Mutex, MutexGuard};
use std::time::Duration;

use metrics::histogram;
use tokio::sync::{oneshot, watch};
use tokio::time::{Instant, sleep, sleep_until, timeout_at};
use tokio_util::sync::{CancellationToken, DropGuard};
use wal::{Gtid, Timestamp};

pub(crate) use binlog_servers::BinlogServer;
pub use confirm::Commit;
pub use error::Unserved;
pub(crate) use gate::{Admission, Intent, Permit};
pub(crate) use reachability::INIT_CONNECT_FAILED;
pub use reading::Reading;
pub(crate) use route::{READ_ATTEMPTS, Requirement};
pub use search::Need;
pub use server::Seen;
pub use status::{Role, ServerStatus};
pub use target::Target;

use crate::mutex::lock;
use closed::Closed;
use coordinators::Following;
use names::{Names, named};
use plimsoll_node::cluster::MemberName;
use plimsoll_node::freshness::message::ServerFreshness;
use plimsoll_node::metrics::ROUTER_WAIT;
use plimsoll_node::token::Token;
use plimsoll_node::wire::Identity;
use plimsoll_replication::report::{RouterPorts, saved_coordinators};
use search::{FreshnessRequest, Search, Step};
use server::{AgentRequest, NO_LIFE, PastRead, Server};
use topology::Topology;

/// A live agent answers a freshness request within this time.
const FRESHNESS_WITHIN: Duration = Duration::from_millis(200);
/// A running write first checks after this long whether its server is still the source.
const FIRST_SOURCE_CHECK: Duration = Duration::from_secs(1);
/// Interval of the later checks, which adds to the client's wait for a failover.
const SOURCE_CHECK_INTERVAL: Duration = Duration::from_millis(50);
/// A transaction's GTID is normally pushed with or before its OK. After this long it is requested.
const NAMED_WITHIN: Duration = Duration::from_millis(5);
/// Between requests for a GTID, whose record may not be written yet.
const FIND_PAUSE: Duration = Duration::from_millis(5);
/// A waiting read rechecks this often, because a server can become usable without any message.
const RECHECK: Duration = Duration::from_millis(100);

/// All known state, under one lock.
#[derive(Debug)]
struct State {
    topology: Topology,
    closed: Closed,
    names: Names,
}

#[derive(Debug)]
struct Shared {
    state: Mutex<State>,
    /// Incremented on every change, to wake waiting tasks.
    changes: watch::Sender<u64>,
    wanted: watch::Sender<Wanted>,
    reachability: reachability::Reachability,
}

/// A closed timestamp is wanted.
#[derive(Debug, Clone, Copy, Default)]
struct Wanted {
    /// It must be requested at or after this moment.
    from: Option<Instant>,
    /// How many reads have advanced `from` since the start.
    reads: u32,
}

impl Shared {
    fn state(&self) -> MutexGuard<'_, State> {
        // Each update is a single assignment, so a panic leaves nothing half-done.
        lock(&self.state)
    }

    fn change(&self, change: impl FnOnce(&mut State, Instant)) {
        change(&mut self.state(), Instant::now());
        self.changes.send_modify(|count| *count += 1);
    }

    fn note_report(&self, name: &MemberName, freshness: ServerFreshness) {
        if self.state().topology.note_report(name, freshness, Instant::now()) {
            self.changes.send_modify(|count| *count += 1);
        }
    }

    fn named(&self, names: Vec<(Timestamp, Gtid)>) {
        self.change(|state, now| {
            state.topology.note_commit(names.iter().map(|(timestamp, _)| *timestamp).max());
            state.names.add(names);
            state.topology.acknowledged.resolve(|gtid| state.names.get(gtid));
            state.topology.time_replicas(now);
        });
    }

    fn lost(&self, name: &MemberName) {
        self.change(|state, _| {
            state.topology.lost(name);
            let Some(known) = state.topology.servers.get(name) else { return };
            known.server.gate.finish_draining();
            // In observe mode writes must not depend on the agent.
            if state.topology.observed.source() == Some(name) {
                known.server.gate.open();
            }
        });
    }

    fn shipper(&self, now: Instant) -> Option<Arc<Server>> {
        self.state().topology.shipper(now).map(|known| known.server.clone())
    }

    fn want_closed(&self, from: Instant) {
        self.wanted.send_if_modified(|wanted| {
            let more = wanted.from < Some(from);
            if more {
                *wanted = Wanted { from: Some(from), reads: wanted.reads.wrapping_add(1) };
            }
            more
        });
    }
}

/// Follows the cluster in the background, until the last clone is dropped. Cheap to clone.
#[derive(Debug, Clone)]
pub struct Fleet {
    shared: Arc<Shared>,
    postgres: CancellationToken,
    lookups: Option<Arc<accounts::Lookups>>,
    _tasks: Arc<DropGuard>,
}

impl Fleet {
    /// Begins to follow the cluster of `coordinators` (`host:port`, tried in turn); nothing is known yet
    /// when it returns. `identity` is of the role [`Router`](plimsoll_node::wire::PeerRole::Router). Must be
    /// called inside a tokio runtime.
    pub fn start(coordinators: Vec<String>, identity: Identity) -> Fleet {
        Fleet::start_with(coordinators, identity, RouterPorts::default(), None)
    }

    /// `ports` are for the cluster's status. `data_dir` keeps the coordinators' addresses.
    pub fn start_with(
        coordinators: Vec<String>,
        identity: Identity,
        ports: RouterPorts,
        data_dir: Option<PathBuf>,
    ) -> Fleet {
        let lookups = Some(Arc::new(accounts::Lookups::new(&identity)));
        let topology = Topology::new(coordinators.join(", "), Instant::now());
        let state = State { topology, closed: Closed::default(), names: Names::default() };
        let shared = Arc::new(Shared {
            state: Mutex::new(state),
            changes: watch::Sender::new(0),
            wanted: watch::Sender::default(),
            reachability: Default::default(),
        });
        let stop = CancellationToken::new();
        let (links, postgres) = (BTreeMap::new(), CancellationToken::new());
        let (mut coordinators, controls) = (coordinators, watch::Sender::default());
        if let Some(directory) = data_dir {
            let disk = wal::Disk::system();
            coordinators = saved_coordinators::after(&coordinators, &disk, &directory);
            tokio::spawn(saved_coordinators::save(controls.subscribe(), disk, directory));
        }
        let following = Following {
            controls,
            coordinators: plimsoll_replication::report::CoordinatorList::new(coordinators),
            identity,
            ports,
            shared: shared.clone(),
            links,
            postgres: postgres.clone(),
        };
        tokio::spawn(following.run(stop.clone()));
        tokio::spawn(closer::run(shared.clone(), stop.clone()));
        Fleet { shared, postgres, lookups, _tasks: Arc::new(stop.drop_guard()) }
    }

    /// Cancelled when the source turns out to be PostgreSQL. No server is ever known then.
    pub(crate) fn postgres_source(&self) -> CancellationToken {
        self.postgres.clone()
    }

    /// The server that takes writes, as far as is known now.
    ///
    /// # Errors
    /// [`Unserved::NoSource`] during a change of source, and while its agent is silent: COMMITs would wait there,
    /// except in observe mode.
    pub fn source(&self) -> Result<Target, Unserved> {
        let (state, now) = (self.shared.state(), Instant::now());
        if state.topology.cluster.is_none() {
            return Err(state.topology.unknown(now));
        }
        let source = state.topology.source(now).and_then(|known| known.target.clone());
        let source = source.or_else(|| Some(state.topology.observed_source()?.target));
        source.ok_or_else(|| Unserved::NoSource { why: state.topology.describe(now) })
    }

    /// Whether the source's COMMITs wait for no quorum, by the operator's choice.
    pub(crate) fn is_observing(&self) -> bool {
        self.shared.state().topology.observed.source().is_some()
    }

    /// Whether the source takes writes that cannot reach the log now, so that no tokens will come for them.
    pub(crate) fn log_is_stalled(&self) -> bool {
        self.shared.state().topology.log_is_stalled(Instant::now())
    }

    /// The server that should take writes while none does, and whether observe mode is wanted there.
    pub(crate) fn unavailable_source(&self) -> Option<(Target, bool)> {
        self.shared.state().topology.unavailable_source(Instant::now())
    }

    /// That server was found writable, in observe mode or released.
    pub(crate) fn use_without_agent(&self, target: &Target) {
        if let Some(gate) = self.gate(target) {
            gate.open();
        }
        self.shared.change(|state, _| state.topology.observed.probed(&target.name));
    }

    /// Every server, for an operator.
    pub fn status(&self) -> Vec<ServerStatus> {
        self.shared.state().topology.status(Instant::now())
    }

    /// As [`Fleet::source`], but waits for one until `deadline`.
    pub async fn source_by(&self, deadline: Instant) -> Result<Target, Unserved> {
        let mut changes = self.shared.changes.subscribe();
        loop {
            changes.borrow_and_update();
            let found = self.source();
            if found.is_ok() || timeout_at(deadline, changes.changed()).await.is_err() {
                return found;
            }
        }
    }

    /// Returns when another server is known as the source. A lost machine sends nothing, and a source that is cut off
    /// never answers a COMMIT.
    pub async fn replaced(&self, target: &Target) {
        sleep(FIRST_SOURCE_CHECK).await;
        self.shared.reachability.statement_waits.store(true, Ordering::Relaxed);
        while !self.source().is_ok_and(|source| source != *target) {
            sleep(SOURCE_CHECK_INTERVAL).await;
        }
    }

    /// A server that satisfies `need` and is not older than `seen`. Sends no request if a replica is fresh. Otherwise
    /// it waits for one, and after half of the timeout also accepts the source.
    ///
    /// # Errors
    /// At `deadline`: [`Unserved::NotClosed`], [`Unserved::NoneFresh`] or [`Unserved::Unknown`]. It never returns a
    /// server that may be stale.
    pub async fn reader(
        &self,
        need: Need,
        seen: &Seen,
        deadline: Instant,
    ) -> Result<Reading, Unserved> {
        self.run(need, Search::new(need, seen, Instant::now(), deadline)).await
    }

    async fn run(&self, need: Need, search: Search) -> Result<Reading, Unserved> {
        Ok(Reading::new(self.find_server(need, search).await?, self.clone()))
    }

    async fn find_server(
        &self,
        need: Need,
        mut search: Search,
    ) -> Result<topology::Found, Unserved> {
        let found = match self.step_search(&mut search) {
            Step::Go(found) => found,
            Step::Fail(error) => return Err(error),
            // Boxed: nearly every read is done without it.
            Step::Wait { .. } => {
                let now = Instant::now();
                let found = Box::pin(self.wait(&mut search)).await;
                histogram!(ROUTER_WAIT).record(now.elapsed().as_secs_f64());
                found?
            }
        };
        if let Need::Within(bound) = need {
            self.keep_closed(bound);
        }
        Ok(found)
    }

    /// Waits until the source satisfies `need`, for reads that no other server can answer. A source that is cut off
    /// never does. Fails as [`Fleet::reader`] does.
    pub(crate) async fn shown_by_source(
        &self,
        need: Need,
        deadline: Instant,
    ) -> Result<(), Unserved> {
        let search = Search::new(need, &Seen::default(), Instant::now(), deadline);
        Box::pin(self.wait(&mut search.at_source())).await.map(drop)
    }

    fn step_search(&self, search: &mut Search) -> Step {
        let dice: u64 = rand::random();
        let state = self.shared.state();
        search.step(
            &state.topology,
            &state.closed,
            Instant::now(),
            [dice as u32, (dice >> 32) as u32],
        )
    }

    async fn wait(&self, search: &mut Search) -> Result<topology::Found, Unserved> {
        let mut changes = self.shared.changes.subscribe();
        loop {
            changes.borrow_and_update();
            let (request, until) = match self.step_search(search) {
                Step::Go(found) => return Ok(found),
                Step::Fail(error) => return Err(error),
                Step::Wait { request, until } => (request, until),
            };
            match request {
                Some(FreshnessRequest::Ceiling(past_read)) => {
                    search.set_ceiling(
                        self.request_freshness(&past_read.server, until).await.as_ref(),
                    );
                    continue;
                }
                Some(FreshnessRequest::Close(from)) => self.shared.want_closed(from),
                Some(FreshnessRequest::Show(server, timestamp)) => {
                    // A full queue means that the link has lost its agent, whose next report changes the topology.
                    let _ = server.requests.try_send(AgentRequest::Show(timestamp));
                }
                None => {}
            }
            tokio::select! {
                _ = changes.changed() => {}
                () = sleep_until(until.min(Instant::now() + RECHECK)) => {}
            }
        }
    }

    /// Requests the server's freshness from its agent. `None` if no reply comes in time.
    async fn request_freshness(
        &self,
        server: &Server,
        deadline: Instant,
    ) -> Option<ServerFreshness> {
        let (answer, answered) = oneshot::channel();
        server.requests.try_send(AgentRequest::ServerFreshness(answer)).ok()?;
        let deadline = deadline.min(Instant::now() + FRESHNESS_WITHIN);
        timeout_at(deadline, answered).await.ok()?.ok()
    }

    /// Requests the next closed timestamp before the last one is too old for bounded reads.
    fn keep_closed(&self, bound: Duration) {
        // Concurrent reads compute the same moment, so they share one request.
        let newest = self.shared.state().closed.newest();
        let due = newest.and_then(|newest| newest.checked_add(bound / 2));
        if let Some(due) = due.filter(|due| *due < Instant::now()) {
            self.shared.want_closed(due);
        }
    }

    /// What a session has seen with a read that has just ended at `target` without a [`Reading`]: inside
    /// a transaction at the source. Also covers a write whose COMMIT has just returned there, where no
    /// GTID says which one it was.
    pub fn saw(&self, target: &Target) -> Seen {
        let (state, at) = (self.shared.state(), Instant::now());
        let known = state.topology.servers.get(&target.name);
        // A server that is no longer known has served only commits from before now.
        Seen(known.map(|known| {
            let life = known.last_report.as_ref().map_or(0, |(freshness, _)| freshness.life);
            PastRead { server: known.server.clone(), life, at }
        }))
    }

    /// Covers a write whose connection to `target` was just lost: everything committed by now, there or at its
    /// successor.
    pub(crate) fn may_have_written(&self, target: &Target) -> Seen {
        let Seen(past_read) = self.saw(target);
        Seen(past_read.map(|past_read| PastRead { life: NO_LIFE, ..past_read }))
    }

    /// A token that covers `seen`, for a client that continues over HTTP or in another service. Costs one request to
    /// the agent of the server that was read. `None` if nothing was seen. Fails with [`Unserved::NotClosed`] at
    /// `deadline`.
    pub async fn token_of(
        &self,
        seen: &Seen,
        deadline: Instant,
    ) -> Result<Option<Token>, Unserved> {
        let Some(past_read) = &seen.0 else { return Ok(None) };
        let freshness = self.request_freshness(&past_read.server, deadline).await;
        if let Some(ceiling) = freshness.and_then(|freshness| past_read.ceiling(&freshness)) {
            return Ok(self.token(ceiling));
        }
        Ok(self.token(self.closed_since(past_read.at, deadline).await?))
    }

    /// A timestamp that covers everything that was committed at `at`.
    async fn closed_since(&self, at: Instant, deadline: Instant) -> Result<Timestamp, Unserved> {
        let began = Instant::now();
        let mut changes = self.shared.changes.subscribe();
        loop {
            changes.borrow_and_update();
            let found = self.shared.state().closed.covering(at);
            if let Some(timestamp) = found {
                return Ok(timestamp);
            }
            self.shared.want_closed(at);
            if timeout_at(deadline, changes.changed()).await.is_err() {
                let now = Instant::now();
                let why = self.shared.state().topology.describe(now);
                return Err(Unserved::NotClosed { why, waited: now.duration_since(began) });
            }
        }
    }

    /// The token of a write whose COMMIT has returned at `source`. `gtid` comes from the session tracking in its OK:
    /// MySQL `uuid:n`, `uuid:tag:n` or a set, MariaDB `domain-server-sequence`. Its timestamp usually arrives before
    /// the OK.
    ///
    /// Fails with [`Unserved::NotNamed`] at `deadline`. The write is still committed, and a strong read sees it.
    pub async fn written(
        &self,
        gtid: &[u8],
        source: &Target,
        deadline: Instant,
    ) -> Result<Token, Unserved> {
        let mut newest = None;
        for name in named(gtid)? {
            let known = self.shared.state().names.get(&name);
            let timestamp = match known {
                Some(timestamp) => timestamp,
                None => Box::pin(self.find(&name, source, deadline)).await?,
            };
            newest = newest.max(Some(timestamp));
        }
        let missing = || Unserved::BadName(String::from_utf8_lossy(gtid).into_owned());
        let newest = newest.ok_or_else(missing)?;
        self.shared.state().topology.returned(&source.name, newest);
        self.token(newest).ok_or_else(|| self.shared.state().topology.unknown(Instant::now()))
    }

    /// Waits briefly for the agent to push the GTID, then requests it.
    async fn find(
        &self,
        name: &Gtid,
        source: &Target,
        deadline: Instant,
    ) -> Result<Timestamp, Unserved> {
        let began = Instant::now();
        let mut ask_at = began + NAMED_WITHIN;
        let mut changes = self.shared.changes.subscribe();
        loop {
            changes.borrow_and_update();
            if let Some(timestamp) = self.shared.state().names.get(name) {
                return Ok(timestamp);
            }
            let now = Instant::now();
            if now >= deadline {
                let (gtid, source_name) = (name.to_string(), source.name.to_string());
                return Err(Unserved::NotNamed { gtid, source_name, waited: now - began });
            }
            if now >= ask_at {
                let (answer, answered) = oneshot::channel();
                self.ask(&source.name, AgentRequest::Find(name.clone(), answer));
                if let Ok(Ok(Some(timestamp))) = timeout_at(deadline, answered).await {
                    return Ok(timestamp);
                }
                ask_at = Instant::now() + FIND_PAUSE;
            }
            tokio::select! {
                _ = changes.changed() => {}
                () = sleep_until(ask_at.min(deadline)) => {}
            }
        }
    }

    fn ask(&self, name: &MemberName, ask: AgentRequest) {
        let server =
            self.shared.state().topology.servers.get(name).map(|known| known.server.clone());
        if let Some(server) = server {
            // If the queue is full the request is dropped, and the caller sees a closed channel.
            let _ = server.requests.try_send(ask);
        }
    }

    /// The token of a timestamp; `None` until the cluster is known.
    pub fn token(&self, timestamp: Timestamp) -> Option<Token> {
        let state = self.shared.state();
        let (cluster, epoch) = (state.topology.cluster?, state.topology.epoch?);
        Some(Token { cluster, epoch, timestamp })
    }

    /// Parses and validates a client's token.
    pub fn check(&self, token: &str) -> Result<Token, Unserved> {
        let state = self.shared.state();
        let cluster = state.topology.cluster;
        let cluster = cluster.ok_or_else(|| state.topology.unknown(Instant::now()))?;
        Ok(Token::parse(token, cluster)?.kept(&state.topology.given_up)?)
    }

    fn avoid(&self, server: &Server) {
        self.shared.change(|state, now| {
            if let Some(known) = state.topology.servers.get_mut(&server.name) {
                known.avoid(now);
            }
        });
    }
}
