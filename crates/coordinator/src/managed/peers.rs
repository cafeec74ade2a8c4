//! The messages between the coordinators of a managed etcd. Each sends its [`Hello`] to every address that it
//! knows.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::{Arc, Mutex, MutexGuard, PoisonError};
use std::time::Duration;

use plimsoll_node::cluster::MemberName;
use plimsoll_node::config::{CoordinatorConfig, ManagedEtcd};
use plimsoll_node::explain::{Code, Coded};
use plimsoll_node::wire::{self, Connection, Identity, PeerRole};
use plimsoll_replication::report::Redirect;
use serde::{Deserialize, Serialize};
use tokio::sync::{Notify, watch};
use tokio::time::{Instant, sleep, sleep_until, timeout};
use tokio_util::sync::{CancellationToken, DropGuard};

use super::program::{self, Version};
use super::transfer::{STORE, Transfer};
use crate::observed::routers::KnownRouter;
use crate::recover::Answers;
use crate::store::{EtcdMember, Leader};

/// Coordinator to coordinator, unanswered: [`Hello`].
const HELLO: u8 = 70;
/// A store with its whole event history.
const MESSAGE_MAX: usize = 8 << 20;
/// A hello is also sent whenever it changes.
const SEND_EVERY: Duration = Duration::from_millis(500);
/// A coordinator whose last hello is older is down.
const LIVE_FOR: Duration = Duration::from_secs(2);
/// Ends a connection. A takeover needs the other nodes to be silent for as long.
const SILENCE: Duration = Duration::from_secs(5);
/// For this long after a leader has gone, clients are told to try again.
const ELECTED_WITHIN: Duration = Duration::from_secs(8);
const CONNECT_WITHIN: Duration = Duration::from_secs(1);
/// Until then a silent coordinator gets hellos, even if no leader lists it.
const FORGET_AFTER: Duration = Duration::from_secs(3600);

/// The `[coordinator]` keys that must be equal on all hosts, since any of them may lead.
pub const SHARED_KEYS: [&str; 8] = [
    "promote",
    "silence",
    "agent_grace",
    "promote_pause",
    "rebalance",
    "on_promoted",
    "slow_failover",
    "replace_slow_source",
];

/// A coordinator's state.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub(super) struct Hello {
    pub member: MemberName,
    pub address: Leader,
    /// `coordinator.managed_etcd`.
    pub etcd: String,
    /// Its host has the etcd program, in a usable version.
    pub installed: bool,
    /// That program's version, if it is known.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub version: Option<Version>,
    /// The id of its etcd node, once it has one.
    pub node: Option<String>,
    /// That node keeps exiting at its start.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub node_fails: bool,
    /// It would take part in rebuilding a lost store.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub recovers: bool,
    /// Its node is a voter and has a quorum, so it can lead.
    pub ready: bool,
    /// Agents could not connect to it: it has no descriptors left, or no coordinator reaches its port.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub unreachable: bool,
    /// The values of [`SHARED_KEYS`].
    pub settings: Vec<String>,
    /// The coordinators whose hellos it receives.
    pub hears: BTreeSet<String>,
    /// Only from the leader.
    pub roster: Option<Roster>,
}

/// What the leader knows.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub(super) struct Roster {
    pub cluster: String,
    pub source: MemberName,
    /// Every member's coordinator, running or not.
    pub coordinators: Vec<String>,
    /// Empty with the embedded store.
    pub nodes: Vec<EtcdMember>,
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub routers: Vec<KnownRouter>,
}

impl Hello {
    /// Whether it would keep the leadership if it were given it.
    pub fn can_take_over(&self) -> bool {
        self.ready && !self.unreachable
    }

    /// Whether agents cannot connect to this leader, and could to another coordinator.
    pub fn must_yield_to(&self, others: &[Hello]) -> bool {
        self.unreachable && others.iter().any(Hello::can_take_over)
    }

    /// How etcd names this host's node.
    pub fn url(&self) -> String {
        format!("https://{}", self.etcd)
    }
}

/// This coordinator's hello, and the last one of each other.
#[derive(Debug, Clone)]
pub(crate) struct Peers(Arc<Shared>);

#[derive(Debug)]
struct Shared {
    own: watch::Sender<Hello>,
    hellos: Mutex<BTreeMap<MemberName, (Instant, Hello)>>,
    configured: Vec<String>,
    /// When this host got its node, or that gained or lost its quorum.
    node_changed: Mutex<Instant>,
    /// The time of the last hello from a leader, this coordinator included, and that leader's routers.
    led: Mutex<Option<(Instant, Vec<KnownRouter>)>>,
    takeover: Notify,
    /// The last address that an operator has named for the embedded store.
    destination: watch::Sender<String>,
    transfer: watch::Sender<Option<Transfer>>,
    recovery: Mutex<Option<Answers>>,
}

impl Peers {
    pub fn new(config: &CoordinatorConfig, managed: &ManagedEtcd) -> Peers {
        let values: [&dyn std::fmt::Debug; SHARED_KEYS.len()] = [
            &config.promote,
            &config.silence,
            &config.agent_grace,
            &config.promote_pause,
            &config.rebalance,
            &config.on_promoted,
            &config.slow_failover,
            &config.replace_slow_source,
        ];
        let own = Hello {
            member: managed.member.clone(),
            address: Leader { http: config.http.clone(), listen: config.listen.clone() },
            etcd: managed.listen.clone(),
            installed: false,
            version: None,
            node: None,
            node_fails: false,
            recovers: false,
            ready: false,
            unreachable: false,
            settings: values.iter().map(|value| format!("{value:?}")).collect(),
            hears: BTreeSet::new(),
            roster: None,
        };
        Peers(Arc::new(Shared {
            own: watch::Sender::new(own),
            hellos: Mutex::default(),
            configured: managed.coordinators.clone(),
            node_changed: Mutex::new(Instant::now()),
            led: Mutex::default(),
            takeover: Notify::new(),
            destination: watch::Sender::default(),
            transfer: watch::Sender::default(),
            recovery: Mutex::default(),
        }))
    }

    fn hellos(&self) -> MutexGuard<'_, BTreeMap<MemberName, (Instant, Hello)>> {
        lock(&self.0.hellos)
    }

    pub(super) fn own(&self) -> Hello {
        self.0.own.borrow().clone()
    }

    pub(super) fn update(&self, change: impl FnOnce(&mut Hello)) {
        self.0.own.send_if_modified(|own| {
            let before = own.clone();
            change(own);
            if (own.ready, &own.node) != (before.ready, &before.node) {
                *lock(&self.0.node_changed) = Instant::now();
            }
            self.note_leader(own);
            *own != before
        });
    }

    fn note_leader(&self, hello: &Hello) {
        if let Some(roster) = &hello.roster {
            *lock(&self.0.led) = Some((Instant::now(), roster.routers.clone()));
        }
    }

    /// The time of the last hello from a leader, and that leader's routers.
    pub(super) fn last_routers(&self) -> Option<(Instant, Vec<KnownRouter>)> {
        lock(&self.0.led).clone()
    }

    fn hellos_within(&self, age: Duration) -> Vec<Hello> {
        let hellos = self.hellos();
        hellos.values().filter(|(at, _)| at.elapsed() < age).map(|(_, one)| one.clone()).collect()
    }

    /// The other running coordinators.
    pub(super) fn live(&self) -> Vec<Hello> {
        self.hellos_within(LIVE_FOR)
    }

    /// The members whose coordinator has gone silent.
    pub(super) fn lost(&self) -> Vec<MemberName> {
        let hellos = self.hellos();
        hellos
            .iter()
            .filter(|(_, (at, _))| at.elapsed() >= SILENCE)
            .map(|(member, _)| member.clone())
            .collect()
    }

    /// The leader, if that is another running coordinator.
    pub(super) fn leader(&self) -> Option<(Hello, Roster)> {
        let hellos = self.hellos();
        let leaders =
            hellos.values().filter(|(at, one)| one.roster.is_some() && at.elapsed() < LIVE_FOR);
        let (_, newest) = leaders.max_by_key(|(at, _)| *at)?;
        Some((newest.clone(), newest.roster.clone()?))
    }

    /// Every other coordinator's address that is known here.
    fn addresses(&self) -> BTreeSet<String> {
        let (own, hellos) = (self.own(), self.hellos_within(FORGET_AFTER));
        let rosters = hellos.iter().chain([&own]).filter_map(|one| one.roster.as_ref());
        let mut all: BTreeSet<String> = self.0.configured.iter().cloned().collect();
        all.extend(rosters.flat_map(|roster| roster.coordinators.clone()));
        all.extend(hellos.iter().map(|one| one.address.listen.clone()));
        all.extend(self.live().into_iter().flat_map(|one| one.hears));
        all.remove(&own.address.listen);
        all
    }

    /// For an agent or router that has come to a standby.
    pub fn redirect(&self) -> Redirect {
        let leader = self.leader().map(|(leader, _)| leader.address.listen);
        Redirect { leader, coordinators: self.addresses().into_iter().collect() }
    }

    /// The refusal for an HTTP client in place of `why`, and the leader's HTTP address.
    pub fn refusal(&self, why: Coded) -> (Coded, Option<String>) {
        if let Some((Hello { address: Leader { http, .. }, .. }, _)) = self.leader() {
            let text =
                format!("this coordinator is a standby: send the request to the leader at {http}");
            return (Coded::new(Code::STANDING_BY, text), Some(http));
        }
        if self.is_last() {
            let text = "the other coordinators are down, and this one cannot lead alone. Start \
                 Plimsoll on one of their hosts. If they are lost, run `plimsoll promote --force` \
                 here, or `plimsoll quorum degrade` if the source still runs";
            return (Coded::new(Code::COORDINATORS_LOST, text), None);
        }
        let just_led =
            lock(&self.0.led).as_ref().is_some_and(|(at, _)| at.elapsed() < ELECTED_WITHIN);
        if just_led || self.live().iter().any(|one| one.ready) {
            let text = "the coordinators are electing a leader: try again";
            return (Coded::new(Code::STANDING_BY, text), None);
        }
        (why, None)
    }

    /// Whether this host has the only running etcd node, and that has no quorum.
    fn is_last(&self) -> bool {
        let (own, recent) = (self.own(), self.hellos_within(SILENCE));
        own.node.is_some()
            && !own.ready
            && lock(&self.0.node_changed).elapsed() > SILENCE
            && recent.iter().all(|one| one.node.is_none() && one.roster.is_none())
    }

    /// Makes this coordinator continue alone, with its node's content. `false` if it is not the last one.
    pub fn take_over(&self) -> bool {
        let allowed = self.is_last();
        if allowed {
            self.0.takeover.notify_waiters();
        }
        allowed
    }

    pub(super) async fn takeover_requested(&self) {
        self.0.takeover.notified().await;
    }

    /// While this coordinator rebuilds the store: where the members' answers go.
    pub fn recovery(&self) -> Option<Answers> {
        lock(&self.0.recovery).clone().filter(|answers| !answers.is_closed())
    }

    /// Until the receiver of `answers` is dropped.
    pub(super) fn begin_recovery(&self, answers: Answers) {
        *lock(&self.0.recovery) = Some(answers);
    }

    /// Asks the leader to move the embedded store to the host of `to`. An error says why not.
    pub fn request_move(&self, to: &MemberName) -> Result<(), String> {
        if self.own().roster.is_some_and(|roster| !has_one_copy(&roster.nodes)) {
            return Err("the store is in etcd, and the leader leaves the source's host by itself"
                .to_owned());
        }
        let target = self.live().into_iter().find(|one| one.member == *to && !one.ready);
        let target = target.ok_or_else(|| {
            format!("no other coordinator runs on the host of {to}: start Plimsoll there, or run `plimsoll coordinator enable`")
        })?;
        self.0.destination.send_replace(target.address.listen);
        Ok(())
    }

    /// The address in the next such request.
    pub(super) async fn move_requested(&self) -> String {
        let mut requests = self.0.destination.subscribe();
        drop(requests.changed().await);
        requests.borrow().clone()
    }

    pub(super) async fn next_transfer(&self) -> Transfer {
        let mut transfers = self.0.transfer.subscribe();
        loop {
            drop(transfers.changed().await);
            if let Some(transfer) = transfers.borrow_and_update().clone() {
                return transfer;
            }
        }
    }

    /// Records another coordinator's hellos until its connection ends.
    pub async fn listen(&self, connection: Connection) {
        let (_sender, receiver) = connection.split();
        let (mut receiver, own) = (receiver.with_limit(MESSAGE_MAX), self.own().member);
        let mut is_logged = false;
        while let Ok(Ok(Some(message))) = timeout(SILENCE, receiver.next()).await {
            if message.kind == STORE {
                let transfer = message.json().inspect_err(|error| {
                    tracing::info!(%error, "cannot read the store that another coordinator has sent");
                });
                self.0.transfer.send_replace(transfer.ok());
            }
            match message.json::<Hello>() {
                // A configured address can be another name of this host.
                Ok(hello) if message.kind == HELLO && hello.member != own => {
                    self.note_leader(&hello);
                    self.hellos().insert(hello.member.clone(), (Instant::now(), hello));
                }
                Err(error) if message.kind == HELLO && !std::mem::replace(&mut is_logged, true) => {
                    tracing::info!(%error, "cannot read another coordinator's hello, so it counts as down");
                }
                _ => {}
            }
        }
    }

    /// Sends hellos until it is dropped.
    pub(super) async fn announce(self, identity: Identity) {
        let mut links: BTreeMap<String, DropGuard> = BTreeMap::new();
        loop {
            let hears: BTreeSet<_> =
                self.live().into_iter().map(|one| one.address.listen).collect();
            let version = tokio::task::spawn_blocking(program::version).await.unwrap_or_default();
            self.update(|own| own.version = version);
            let installed = program::etcd_is_installed();
            let unreachable = hears.is_empty() || !plimsoll_node::descriptors::are_available();
            self.update(|own| {
                (own.hears, own.installed, own.unreachable) = (hears, installed, unreachable)
            });
            let addresses = self.addresses();
            links.retain(|address, _| addresses.contains(address));
            for address in addresses {
                links.entry(address.clone()).or_insert_with(|| {
                    let end = CancellationToken::new();
                    let link = send(address, identity.clone(), self.0.own.subscribe());
                    tokio::spawn(end.clone().run_until_cancelled_owned(link));
                    end.drop_guard()
                });
            }
            sleep(SEND_EVERY).await;
        }
    }
}

/// Whether the store is embedded, or in an etcd whose second node has never started.
pub(super) fn has_one_copy(nodes: &[EtcdMember]) -> bool {
    nodes.iter().filter(|node| !node.name.is_empty()).count() <= 1
}

fn lock<T>(value: &Mutex<T>) -> MutexGuard<'_, T> {
    value.lock().unwrap_or_else(PoisonError::into_inner)
}

async fn send(address: String, identity: Identity, mut own: watch::Receiver<Hello>) {
    loop {
        let began = Instant::now();
        let connecting = wire::connect(&address, &identity, PeerRole::Coordinator, CONNECT_WITHIN);
        if let Ok(connection) = Box::pin(connecting).await {
            let (sender, mut receiver) = connection.split();
            let mut sender = sender.with_deadline(SILENCE);
            loop {
                let hello = own.borrow_and_update().clone();
                // TCP backs off on a dead connection. A new connection finds a restarted host at once.
                if sender.send_json(HELLO, &hello).await.is_err()
                    || !hello.hears.contains(&address) && began.elapsed() > LIVE_FOR
                {
                    break;
                }
                tokio::select! {
                    _ = timeout(SEND_EVERY, own.changed()) => {}
                    _ = receiver.next() => break,
                }
            }
        }
        sleep_until(began + SEND_EVERY).await;
    }
}
