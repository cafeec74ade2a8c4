//! The live topology of the cluster, for routers: who takes writes, and who may serve which read.
//!
//! In: views of a coordinator, and each agent's word of what its server shows, pushed. Out: a [`Target`]
//! for a write, a [`Reading`] for a read, a [`Token`] for what was written. A read with a fresh replica
//! asks nobody.
//!
//! `topology` is what is known, `search` one read that looks for its server, `closed` the closed
//! timestamps, `names` transactions by GTID [all pure]; `coordinators`, `agents` and `closer` talk.
//!
//! # Why no read is older than it may be
//!
//! *What is known of a server.* Everything committed up to its timestamp T is shown: a replica applies in
//! LSN order, which is timestamp order (I1, I12), and only what is committed (I4). T belongs to one life
//! of the data, and is forgotten with the connection to the agent or after two seconds without a word.
//!
//! *Strong.* The read begins at t. The source's agent is asked, after t, to close a timestamp H. It appends a
//! record, and answers with its timestamp once a commit quorum has flushed it (I11). That quorum had promised no
//! newer epoch at t, so no newer epoch had committed anything (I6). Every COMMIT that had returned by t, and all that
//! another read had seen, therefore lies before that record and below H (I1, I7). A server that shows everything up
//! to H shows all of that. A deposed source never answers, because its record finds no quorum.
//!
//! So the master's SQL has no part in it, and a cluster without a quorum answers no strong read.
//!
//! Usually the agent needs no record for H. It answers with the timestamp of the last transaction that it has shipped,
//! once a commit quorum has confirmed after t that it has promised no newer epoch (`quorum::read_index`). `closer`
//! asks for both at once.
//!
//! *Session.* Before a client gets OK, its commit is noted in `acknowledged`. A read that begins later takes the
//! highest timestamp there as its lower bound. Timestamps are ordered across epochs (I10), so this holds across
//! failovers.
//!
//! *The source* serves what no replica can. It shows a transaction only after our ACK, perhaps later than
//! a replica does; and a group that was acknowledged in part not at all until the next ACK. So its agent
//! says that everything up to H is shown only when its epoch's quorum has committed H *and* the server
//! itself, asked by SQL, shows the last transaction before it (`agent/source/mysql/visibility.rs`). A COMMIT that returned
//! proves the same for its own timestamp, without a question.
//!
//! *Bounded.* As strong, with an H that was asked for at most so long ago. Only this process's steady
//! clock measures that.
//!
//! *Monotonic.* What one server shows only grows, so a session stays with its server. Before it reads
//! elsewhere, the first one's agent is asked what its server may have shown at most ([`Seen`]): pushed
//! knowledge would do for less, but never for more. If it cannot say, a timestamp is closed.
//!
//! *In observe mode* a COMMIT returns before it has a timestamp. The agent then closes H only after the log has
//! caught up with the server, and gives no ceiling for the source. If the log is behind, the source serves the read.
//!
//! Does not: connect to servers, know sessions or SQL, or decide who is source.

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
mod views;

use std::collections::BTreeMap;
use std::path::PathBuf;
use std::sync::atomic::Ordering;
use std::sync::{Arc, Mutex, MutexGuard, PoisonError};
use std::time::Duration;

use metrics::histogram;
use tokio::sync::{oneshot, watch};
use tokio::time::{Instant, sleep, sleep_until, timeout_at};
use tokio_util::sync::{CancellationToken, DropGuard};
use wal::{Gtid, Timestamp};

pub(crate) use binlog_servers::BinlogServer;
pub use confirm::Commit;
pub use error::Unserved;
pub(crate) use gate::{Intent, Permit};
pub(crate) use reachability::INIT_CONNECT_FAILED;
pub use reading::Reading;
pub(crate) use route::Requirement;
pub use search::Need;
pub use server::{Seen, Target};
pub use status::{Role, ServerStatus};

use agents::Ask;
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
use server::{NO_LIFE, Server, Sight};
use topology::Topology;

/// An agent that lives says within this what its server has shown.
const STANDING_WITHIN: Duration = Duration::from_millis(200);
/// How often a write that is under way looks whether its server is still the source.
const LOOK: Duration = Duration::from_secs(1);
/// And from then on so often: its client waits for a failover so much longer.
const LOOK_AGAIN: Duration = Duration::from_millis(50);
/// The name of a transaction comes with or before its OK; after this it is asked for.
const NAMED_WITHIN: Duration = Duration::from_millis(5);
/// Between questions for it: its record may not be written yet.
const FIND_PAUSE: Duration = Duration::from_millis(5);
/// A waiting read looks again so often, because a server can become usable without any message.
const RECHECK: Duration = Duration::from_millis(100);

/// Everything that is known, for one lock.
#[derive(Debug)]
struct State {
    topology: Topology,
    closed: Closed,
    names: Names,
}

/// What the tasks and the handles share.
#[derive(Debug)]
struct Shared {
    state: Mutex<State>,
    /// Counts the changes, for those who wait.
    changes: watch::Sender<u64>,
    wanted: watch::Sender<Wanted>,
    reachability: reachability::Reachability,
}

/// A closed timestamp is wanted.
#[derive(Debug, Clone, Copy, Default)]
struct Wanted {
    /// That is asked for at or after this moment.
    from: Option<Instant>,
    /// By so many, one after another, since the start.
    reads: u32,
}

impl Shared {
    fn state(&self) -> MutexGuard<'_, State> {
        // Knowledge, one assignment at a time: a panic leaves nothing half-done.
        self.state.lock().unwrap_or_else(PoisonError::into_inner)
    }

    fn change(&self, change: impl FnOnce(&mut State, Instant)) {
        change(&mut self.state(), Instant::now());
        self.changes.send_modify(|count| *count += 1);
    }

    fn said(&self, name: &MemberName, standing: ServerFreshness) {
        if self.state().topology.said(name, standing, Instant::now()) {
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

    /// Who takes writes, as far as is known now.
    ///
    /// # Errors
    /// [`Unserved::NoSource`] during a change of source, and while its agent is silent: COMMITs would
    /// wait there, except in observe mode.
    pub fn source(&self) -> Result<Target, Unserved> {
        let (state, now) = (self.shared.state(), Instant::now());
        if state.topology.cluster.is_none() {
            return Err(state.topology.unknown(now));
        }
        let source = state.topology.source(now).and_then(|known| known.target.clone());
        let source = source.or_else(|| Some(state.topology.observed_source()?.target));
        source.ok_or_else(|| Unserved::NoSource { why: state.topology.told(now) })
    }

    /// Whether the source's COMMITs wait for no quorum, by the operator's choice.
    pub(crate) fn is_observing(&self) -> bool {
        self.shared.state().topology.observed.source().is_some()
    }

    /// Whether writes go on that cannot reach the log now, so that waiting for their tokens is in vain.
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

    /// As [`Fleet::source`], but waits for one.
    ///
    /// # Errors
    /// The same, at `deadline`.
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

    /// Returns when another server is known as the source: a lost machine says nothing, and one that is cut off
    /// never answers a COMMIT.
    pub async fn replaced(&self, target: &Target) {
        sleep(LOOK).await;
        self.shared.reachability.statement_waits.store(true, Ordering::Relaxed);
        while !self.source().is_ok_and(|source| source != *target) {
            sleep(LOOK_AGAIN).await;
        }
    }

    /// A server that shows what `need` says, and nothing older than `seen`. Asks nobody where a replica
    /// is fresh; else waits for one, and from half of the time on takes the source too.
    ///
    /// # Errors
    /// At `deadline`: [`Unserved::NotClosed`], [`Unserved::NoneFresh`], [`Unserved::Unknown`]. Never a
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
        let found = match self.look(&mut search) {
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

    /// Waits until the source shows what `need` says, for what no other server can answer. One that is cut off
    /// never does.
    ///
    /// # Errors
    /// As [`Fleet::reader`].
    pub async fn shown_by_source(&self, need: Need, deadline: Instant) -> Result<(), Unserved> {
        let search = Search::new(need, &Seen::default(), Instant::now(), deadline);
        Box::pin(self.wait(&mut search.at_source())).await.map(drop)
    }

    fn look(&self, search: &mut Search) -> Step {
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
            let (request, until) = match self.look(search) {
                Step::Go(found) => return Ok(found),
                Step::Fail(error) => return Err(error),
                Step::Wait { request, until } => (request, until),
            };
            match request {
                Some(FreshnessRequest::Ceiling(sight)) => {
                    search.was_shown(self.standing(&sight.server, until).await.as_ref());
                    continue;
                }
                Some(FreshnessRequest::Close(from)) => self.shared.want_closed(from),
                Some(FreshnessRequest::Show(server, timestamp)) => {
                    // A link without room has lost its agent: its next word changes the topology.
                    let _ = server.asks.try_send(Ask::Show(timestamp));
                }
                None => {}
            }
            tokio::select! {
                _ = changes.changed() => {}
                () = sleep_until(until.min(Instant::now() + RECHECK)) => {}
            }
        }
    }

    /// Asks the server's agent where it stands; `None` where it is silent.
    async fn standing(&self, server: &Server, deadline: Instant) -> Option<ServerFreshness> {
        let (answer, answered) = oneshot::channel();
        server.asks.try_send(Ask::ServerFreshness(answer)).ok()?;
        let deadline = deadline.min(Instant::now() + STANDING_WITHIN);
        timeout_at(deadline, answered).await.ok()?.ok()
    }

    /// Bounded reads find a timestamp that is young enough: another is asked for before the last one is
    /// too old.
    fn keep_closed(&self, bound: Duration) {
        // The same moment for all who read meanwhile, so that one question does.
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
        // A server that is not known any more has shown what was committed until now.
        Seen(known.map(|known| {
            let life = known.said.as_ref().map_or(0, |(standing, _)| standing.life);
            Sight { server: known.server.clone(), life, at }
        }))
    }

    /// What a write may have changed whose connection to `target` was just lost: whatever is committed by now,
    /// there or at who follows it.
    pub fn may_have_written(&self, target: &Target) -> Seen {
        let Seen(sight) = self.saw(target);
        Seen(sight.map(|sight| Sight { life: NO_LIFE, ..sight }))
    }

    /// A token that covers what was seen, for whoever goes on elsewhere: over HTTP, in another service.
    /// One question to the agent of the server that was read. `None` where nothing was seen.
    ///
    /// # Errors
    /// [`Unserved::NotClosed`] at `deadline`.
    pub async fn token_of(
        &self,
        seen: &Seen,
        deadline: Instant,
    ) -> Result<Option<Token>, Unserved> {
        let Some(sight) = &seen.0 else { return Ok(None) };
        let standing = self.standing(&sight.server, deadline).await;
        if let Some(ceiling) = standing.and_then(|standing| sight.ceiling(&standing)) {
            return Ok(self.token(ceiling));
        }
        Ok(self.token(self.closed_since(sight.at, deadline).await?))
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
                let why = self.shared.state().topology.told(now);
                return Err(Unserved::NotClosed { why, waited: now.duration_since(began) });
            }
        }
    }

    /// The token of a write whose COMMIT has returned at `source`; `gtid` is what the session tracking of
    /// its OK named: MySQL `uuid:n`, `uuid:tag:n` or a set, MariaDB `domain-server-sequence`. Known
    /// before the OK comes, as a rule.
    ///
    /// # Errors
    /// [`Unserved::NotNamed`] at `deadline`: the write is done all the same, and a strong read shows it.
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

    /// Waits a little for the name to come by itself, then asks.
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
                self.ask(&source.name, Ask::Find(name.clone(), answer));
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

    fn ask(&self, name: &MemberName, ask: Ask) {
        let server =
            self.shared.state().topology.servers.get(name).map(|known| known.server.clone());
        if let Some(server) = server {
            // Dropped where there is no room: the asker sees that it gets no answer.
            let _ = server.asks.try_send(ask);
        }
    }

    /// The token of a timestamp; `None` until the cluster is known.
    pub fn token(&self, timestamp: Timestamp) -> Option<Token> {
        let state = self.shared.state();
        let (cluster, epoch) = (state.topology.cluster?, state.topology.epoch?);
        Some(Token { cluster, epoch, timestamp })
    }

    /// Reads a client's token.
    ///
    /// # Errors
    /// [`Unserved::Token`] says what is wrong with it; [`Unserved::Unknown`].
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
