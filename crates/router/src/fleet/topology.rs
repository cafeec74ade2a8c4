//! The known state of the cluster: members from the coordinator, and each server as its agent reports it. [pure]
//!
//! A report is valid for [`FRESH_FOR`]; after that the server serves nothing. The source is derived from the agents'
//! epochs, because the coordinator may be down. The highest epoch wins, and an epoch is over once any member has
//! promised a newer one.

use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::Duration;

use plimsoll_node::cluster::{MemberName, reachable};
use plimsoll_node::freshness::message::{self, CommitMode, Description, ServerFreshness};
use plimsoll_node::lag::History;
use plimsoll_node::token::GivenUp;
use plimsoll_replication::report::Controls;
use tokio::time::Instant;
use wal::{ClusterId, Epoch, Timestamp};

use super::Unserved;
use super::acknowledged::Acknowledged;
use super::delay::ApplyDelay;
use super::observed::Observed;
use super::server::{NO_LIFE, PastRead, Server};
use super::status::{Role, ServerStatus};
use super::target::Target;

/// An agent reports four times a second, so this is eight missed reports.
pub(super) const FRESH_FOR: Duration = Duration::from_secs(2);
/// How long a failed server is avoided. A server that hangs may be up to date, and its agent cannot tell at once.
const AVOIDED_FOR: Duration = Duration::from_secs(5);
const AVOIDED_MAX: Duration = Duration::from_secs(40);

/// A session moves only to a server that is this many times cheaper, because moving costs a request.
const MOVE_COST_RATIO: u64 = 4;

#[derive(Debug)]
pub(super) struct Known {
    pub server: Arc<Server>,
    /// The agent's address.
    pub listen: String,
    /// The server's address, once its agent has reported it.
    pub target: Option<Target>,
    /// The agent's last report and its time. `None` once the connection is lost.
    pub last_report: Option<(ServerFreshness, Instant)>,
    /// The time of the last report, or of this entry's creation.
    pub last_report_at: Instant,
    /// The incarnation and timestamp of the newest COMMIT that has returned at the source. That transaction is visible
    /// there, whatever the agent has reported.
    pub returned: Option<(u64, Timestamp)>,
    /// Since when, and for how long.
    avoided: Option<(Instant, Duration)>,
    /// Its agent's binlog port, at an address that this router can reach.
    pub binlog: Option<message::BinlogPort>,
    commits: CommitMode,
    delay: ApplyDelay,
    pub views: super::views::Cached,
}

impl Known {
    pub fn new(server: Arc<Server>, listen: String, now: Instant) -> Known {
        let (target, last_report, returned, avoided) = (None, None, None, None);
        Known {
            server,
            listen,
            target,
            last_report,
            last_report_at: now,
            returned,
            avoided,
            binlog: None,
            commits: CommitMode::default(),
            delay: ApplyDelay::default(),
            views: Default::default(),
        }
    }

    /// The agent's last report, unless it has expired.
    pub fn freshness(&self, now: Instant) -> Option<&ServerFreshness> {
        let (freshness, at) = self.last_report.as_ref()?;
        (now.duration_since(*at) <= FRESH_FOR).then_some(freshness)
    }

    /// The last report, if the server may get statements.
    pub fn usable(&self, now: Instant) -> Option<&ServerFreshness> {
        let freshness = self.freshness(now).filter(|freshness| freshness.serving)?;
        (!self.is_avoided(now) && self.target.is_some()).then_some(freshness)
    }

    fn is_avoided(&self, now: Instant) -> bool {
        self.avoided.is_some_and(|(at, time)| now.duration_since(at) < time)
    }

    /// Each try of a replica that still fails delays clients, so the tries become rarer.
    pub fn avoid(&mut self, now: Instant) {
        let time = match self.avoided {
            Some((_, time)) if self.is_avoided(now) => time,
            Some((at, time)) if self.is_replica(now) && now - at < time + AVOIDED_FOR => {
                AVOIDED_MAX.min(2 * time)
            }
            _ => AVOIDED_FOR,
        };
        self.avoided = Some((now, time));
    }

    fn is_observing(&self) -> bool {
        self.commits.observing
    }

    fn is_replica(&self, now: Instant) -> bool {
        self.usable(now).is_some_and(|freshness| !freshness.source)
    }

    /// Whether it is a replica that a read should wait for.
    pub fn keeps_up(&self, now: Instant) -> bool {
        self.is_replica(now) && !self.delay.is_lagging(now)
    }

    /// Whether the server is usable, and everything up to `floor` is visible there.
    fn shows(&self, floor: Option<Timestamp>, now: Instant) -> bool {
        let Some(freshness) = self.usable(now) else { return false };
        let returned = self.returned.filter(|(life, _)| *life == freshness.life);
        let up_to = freshness.up_to.max(returned.map(|(_, timestamp)| timestamp));
        floor.is_none() || up_to >= floor
    }

    /// The server, if everything up to `floor` is visible there.
    pub fn fresh(&self, floor: Option<Timestamp>, now: Instant) -> Option<Found> {
        self.found(now).filter(|_| self.shows(floor, now))
    }

    fn found(&self, now: Instant) -> Option<Found> {
        let freshness = self.usable(now)?;
        let (server, target) = (self.server.clone(), self.target.clone()?);
        Some(Found { server, target, life: freshness.life, source: freshness.source })
    }

    /// For an operator. `shown` has the time at which each timestamp was first visible at any server.
    fn status(&self, shown: &History<Timestamp>, now: Instant) -> ServerStatus {
        let freshness = self.freshness(now);
        let usable = self.usable(now).is_some();
        let (reads, took) = self.server.load();
        let lacks = freshness.map(|freshness| shown.passed(freshness.up_to));
        let lag = lacks.map(|since| since.map_or(Duration::ZERO, |at| now - at));
        ServerStatus {
            name: self.server.name.clone(),
            address: self.target.as_ref().map(|target| format!("{}:{}", target.host, target.port)),
            role: freshness.map(|report| if report.source { Role::Source } else { Role::Replica }),
            usable,
            why_not: (!usable).then(|| self.describe(now)),
            lag_seconds: lag.map(|lag| lag.as_secs_f64()),
            reads,
            read_seconds: took.as_secs_f64(),
        }
    }

    /// Describes the server's state for an error message.
    fn describe(&self, now: Instant) -> String {
        let name = &self.server.name;
        match self.freshness(now) {
            None => {
                let silent = now.duration_since(self.last_report_at).as_secs_f64();
                format!("{name}'s agent has not reported for {silent:.1} s")
            }
            Some(freshness) if !freshness.serving => format!("{name} is not serving reads"),
            Some(_) if self.usable(now).is_none() => format!("{name} could not be reached"),
            Some(freshness) if freshness.source => format!("{name} is the source"),
            Some(_) => format!("{name} is behind"),
        }
    }
}

/// A server that was chosen.
#[derive(Debug, Clone)]
pub(super) struct Found {
    pub server: Arc<Server>,
    pub target: Target,
    /// The incarnation of the server's data.
    pub life: u64,
    pub source: bool,
}

#[derive(Debug)]
pub(super) struct Topology {
    pub cluster: Option<ClusterId>,
    /// The highest epoch that an agent or coordinator has reported.
    pub epoch: Option<Epoch>,
    /// Tokens of these writes are refused.
    pub given_up: Vec<GivenUp>,
    pub servers: BTreeMap<MemberName, Known>,
    pub observed: Observed,
    pub acknowledged: Acknowledged,
    /// The newest commit that any agent has reported.
    pub committed: Option<Timestamp>,
    /// The newest epoch in which a write was acknowledged. An older source lacks that write.
    acknowledged_in: Option<Epoch>,
    /// When each timestamp was first reported as visible at any server.
    shown: History<Timestamp>,
    /// The coordinators' addresses and the start time, for error messages.
    coordinators: String,
    since: Instant,
}

impl Topology {
    pub fn new(coordinators: String, now: Instant) -> Topology {
        let (servers, shown) = (BTreeMap::new(), History::default());
        let given_up = Vec::new();
        Topology {
            cluster: None,
            epoch: None,
            given_up,
            servers,
            observed: Observed::default(),
            acknowledged: Acknowledged::default(),
            committed: None,
            acknowledged_in: None,
            shown,
            coordinators,
            since: now,
        }
    }

    /// A coordinator has named the cluster. `true` if it was recreated, and begins its timestamps and epochs anew.
    pub fn follow_cluster(&mut self, cluster: ClusterId) -> bool {
        let recreated = self.cluster.replace(cluster).is_some_and(|before| before != cluster);
        if recreated {
            (self.acknowledged, self.acknowledged_in) = (Acknowledged::default(), None);
            self.committed = None;
            for known in self.servers.values_mut() {
                (known.delay, known.returned) = (ApplyDelay::default(), None);
            }
        }
        recreated
    }

    /// A client is about to get OK for a write at `source`, which `timestamp` covers.
    pub fn acknowledge(&mut self, source: &MemberName, timestamp: Timestamp, now: Instant) {
        self.acknowledged.add(timestamp);
        let freshness = self.servers.get(source).and_then(|known| known.freshness(now));
        let epoch =
            freshness.filter(|freshness| freshness.source).and_then(|freshness| freshness.epoch);
        self.acknowledged_in = self.acknowledged_in.max(epoch);
        self.time_replicas(now);
    }

    pub fn note_commit(&mut self, timestamp: Option<Timestamp>) {
        self.committed = self.committed.max(timestamp);
    }

    /// The newest timestamp that any server has applied.
    pub fn most_applied(&self, now: Instant) -> Option<Timestamp> {
        self.servers.values().filter_map(|known| known.freshness(now)?.up_to).max()
    }

    /// Compares each replica with the newest commit that is known.
    pub fn time_replicas(&mut self, now: Instant) {
        let newest = self.most_applied(now).max(self.acknowledged.up_to());
        for known in self.servers.values_mut() {
            match known.last_report {
                Some((freshness, _)) if !freshness.source => {
                    known.delay.note(freshness.up_to, newest, now);
                }
                _ => known.delay = ApplyDelay::default(),
            }
        }
    }

    /// A member with a server, whose agent listens at `listen`.
    pub fn add(&mut self, server: Arc<Server>, listen: String, now: Instant) {
        self.servers.insert(server.name.clone(), Known::new(server, listen, now));
    }

    /// The error while no coordinator has answered.
    pub fn unknown(&self, now: Instant) -> Unserved {
        let since = now.duration_since(self.since);
        Unserved::Unknown { coordinators: self.coordinators.clone(), since }
    }

    /// Records a server's address.
    pub fn set_address(&mut self, name: &MemberName, at: &message::Server) {
        let Some(known) = self.servers.get_mut(name) else { return };
        let host = reachable(&at.host, &known.listen).to_owned();
        known.target = Some(Target { name: known.server.name.clone(), host, port: at.port });
    }

    /// An agent has described its server.
    pub fn described(&mut self, name: &MemberName, description: &Description) {
        self.set_address(name, &description.server);
        if let Some(known) = self.servers.get_mut(name) {
            known.commits = description.commits;
            known.binlog = description.binlog.clone().map(|port| message::BinlogPort {
                host: reachable(&port.host, &known.listen).to_owned(),
                ..port
            });
        }
    }

    /// Applies a coordinator's view. It has the source's address, for a router that has never reached that member's
    /// agent.
    pub fn apply_controls(&mut self, source: &MemberName, controls: &Controls) {
        self.observed.view(source, controls.observe);
        if self.servers.get(source).is_some_and(|known| known.target.is_none())
            && let Some((host, port)) =
                controls.servers.get(source).and_then(|at| plimsoll_node::address::split(at))
        {
            self.set_address(source, &message::Server { host: host.to_owned(), port });
        }
    }

    /// Whether commits at this member's server must be confirmed.
    pub fn confirms_at(&self, name: &MemberName) -> bool {
        self.observed.source() != Some(name)
            && !self.servers.get(name).is_some_and(Known::is_observing)
    }

    /// The source, if it may be used whatever its agent does.
    pub fn observed_source(&self) -> Option<Found> {
        let known = self.servers.get(self.observed.source()?)?;
        let (server, target) = (known.server.clone(), known.target.clone()?);
        Some(Found { server, target, life: NO_LIFE, source: true })
    }

    /// Whether a read there has just failed.
    pub fn is_avoided(&self, found: &Found, now: Instant) -> bool {
        self.servers.get(&found.target.name).is_none_or(|known| known.is_avoided(now))
    }

    /// Whether the source takes writes that cannot reach the log now.
    pub fn log_is_stalled(&self, now: Instant) -> bool {
        let stalled = |known: &Known| known.commits.stalled;
        self.observed.source().is_some() && self.source(now).is_none_or(stalled)
    }

    /// The view's source while no server takes writes, and whether observe mode is known to be wanted there.
    pub fn unavailable_source(&self, now: Instant) -> Option<(Target, bool)> {
        let name = self.observed.named.as_ref()?;
        let known = self.servers.get(name)?;
        let replaced = self.shipper(now).is_some_and(|other| other.server.name != *name);
        let available = self.source(now).is_some() || self.observed.source().is_some();
        let target = known.target.clone().filter(|_| !replaced && !available)?;
        Some((target, self.observed.ordered || known.is_observing()))
    }

    /// Records an agent's freshness report. Returns whether it differs from the last one.
    pub fn note_report(
        &mut self,
        name: &MemberName,
        freshness: ServerFreshness,
        now: Instant,
    ) -> bool {
        self.epoch = self.epoch.max(freshness.epoch);
        self.note_commit(freshness.up_to.max(freshness.ceiling.filter(|_| freshness.source)));
        let Some(known) = self.servers.get_mut(name) else { return false };
        let freshness = ServerFreshness { answers: 0, ..freshness };
        if let Some(up_to) =
            freshness.up_to.filter(|up_to| self.shown.passed(Some(*up_to)).is_none())
        {
            self.shown.note(up_to, now);
        }
        if freshness.epoch == self.epoch {
            self.observed.note_report(name, &freshness, known.is_observing());
        }
        let before = known.freshness(now).copied();
        if freshness.source && !before.is_some_and(|before| before.source) {
            // Writes have no other server.
            known.avoided = None;
        }
        known.last_report_at = now;
        known.last_report = Some((freshness, now));
        self.time_replicas(now);
        before != Some(freshness)
    }

    /// A COMMIT with this timestamp has returned at `name`'s server.
    pub fn returned(&mut self, name: &MemberName, timestamp: Timestamp) {
        let Some(known) = self.servers.get_mut(name) else { return };
        let Some((freshness, _)) = &known.last_report else { return };
        if !freshness.source {
            // A former source may have lost the end of its data since.
            return;
        }
        let before = known.returned.filter(|(life, _)| *life == freshness.life);
        let newest = before.map_or(timestamp, |(_, before)| before.max(timestamp));
        known.returned = Some((freshness.life, newest));
    }

    /// Discards an agent's report when the connection to it is lost.
    pub fn lost(&mut self, name: &MemberName) {
        if let Some(known) = self.servers.get_mut(name) {
            known.last_report = None;
            known.commits = CommitMode::default();
        }
    }

    /// The member whose agent ships the log, whether or not its server is writable. `None` while a newer epoch is
    /// promised than that of any member that claims to be the source.
    pub fn shipper(&self, now: Instant) -> Option<&Known> {
        let all = self.servers.values().filter_map(|known| Some((known, known.freshness(now)?)));
        let newest = all.clone().filter_map(|(_, freshness)| freshness.epoch).max();
        let newest = newest.max(self.acknowledged_in);
        let sources = all.filter(|(_, freshness)| freshness.source && freshness.epoch == newest);
        // A former source of an older release reports the epoch that it has promised to its successor.
        sources.max_by_key(|(_, freshness)| freshness.serving).map(|(known, _)| known)
    }

    /// The member whose server takes writes.
    pub fn source(&self, now: Instant) -> Option<&Known> {
        self.shipper(now).filter(|known| known.usable(now).is_some())
    }

    /// Whether there is a replica that is worth waiting for.
    pub fn has_replica(&self, now: Instant) -> bool {
        self.servers.values().any(|known| known.keeps_up(now))
    }

    /// Whether the replica where the session has read before lacks `floor`, but should have it in a moment.
    pub fn catches_up(&self, past_read: &PastRead, floor: Option<Timestamp>, now: Instant) -> bool {
        self.servers.get(&past_read.server.name).is_some_and(|known| {
            let same =
                known.freshness(now).is_some_and(|freshness| freshness.life == past_read.life);
            same && known.keeps_up(now) && !known.shows(floor, now)
        })
    }

    /// A replica that has reached `floor`: the cheaper of two drawn by `dice`.
    pub fn replica(&self, floor: Option<Timestamp>, now: Instant, dice: [u32; 2]) -> Option<Found> {
        let fresh = || {
            let replicas = self.servers.values().filter(move |known| known.is_replica(now));
            replicas.filter(move |known| known.shows(floor, now))
        };
        let count = u32::try_from(fresh().count()).unwrap_or(u32::MAX);
        let drawn = dice.map(|die| fresh().nth(die.checked_rem(count)? as usize));
        let cheapest = drawn.into_iter().flatten().min_by_key(|known| known.server.cost());
        cheapest?.found(now)
    }

    /// The server of the session's last read, if it has the same incarnation and has reached `floor`, and no replica
    /// is much cheaper.
    pub fn same_server(
        &self,
        past_read: &PastRead,
        floor: Option<Timestamp>,
        now: Instant,
    ) -> Option<Found> {
        let known = self.servers.get(&past_read.server.name)?;
        let found = known.fresh(floor, now).filter(|found| found.life == past_read.life)?;
        let sooner = |other: &Known| {
            let cost = other.server.cost().saturating_mul(MOVE_COST_RATIO);
            cost < found.server.cost() && other.is_replica(now) && other.shows(floor, now)
        };
        (!self.servers.values().any(sooner)).then_some(found)
    }

    /// Every server, for an operator.
    pub fn status(&self, now: Instant) -> Vec<ServerStatus> {
        self.servers.values().map(|known| known.status(&self.shown, now)).collect()
    }

    /// Describes the state of every server for an error message.
    pub fn describe(&self, now: Instant) -> String {
        if self.servers.is_empty() {
            return "no member has a server".to_owned();
        }
        let states: Vec<String> = self.servers.values().map(|known| known.describe(now)).collect();
        states.join("; ")
    }
}
