//! `coordinator.managed_etcd`: every host runs a coordinator, and three of them an etcd node.
//!
//! The first host starts with the embedded store. When two more hosts have etcd, it copies that store into a
//! new node and renames the store's file. That rename is the commit point: before it, the node is scratch.
//! The leader then adds the others, one learner at a time. etcd does all consensus.
//!
//! [`peers`]: the messages between coordinators. [`plan`]: the leader's decisions, which [`leader`] executes.
//! [`node`]: this host's etcd. [`transfer`]: moves the embedded store to another host. [`lost_store`]:
//! recovery when no node works. This file: which store the coordinator uses.

mod leader;
mod lost_store;
mod node;
mod peers;
mod plan;
mod program;
mod transfer;

use std::fs;
use std::time::Duration;

use anyhow::{Context, bail};
use plimsoll_node::cluster::causes;
use plimsoll_node::cluster_ca::CaSeeds;
use plimsoll_node::config::{CoordinatorConfig, ManagedEtcd, StoreConfig};
use plimsoll_node::explain::Code;
use plimsoll_node::wire::Identity;
use tokio::time::{sleep, timeout};
use tokio_util::sync::CancellationToken;
use tracing::{debug, info, warn};

use self::leader::Duties;
use self::node::{Directory, Node, Process};
pub(crate) use self::peers::Peers;
pub use self::peers::SHARED_KEYS;
pub use self::program::etcd_is_installed;
use self::transfer::Transfer;
use crate::leader::election::Outputs;
use crate::leader::term::Leadership;
use crate::store::{
    Configured, DocumentStore, EMBEDDED_FILE, EmbeddedStore, EtcdStore, Leader, Lease, Store,
};

/// The embedded store's name after its content has moved to etcd, or to another host.
const MOVED: &str = "coordinator.redb.moved";
const CHECK_EVERY: Duration = Duration::from_millis(500);
/// For conditions that cost nothing to check.
const POLL: Duration = Duration::from_millis(50);
/// Running coordinators have sent a hello by then, and a standby has taken a released lease.
const HELLO_WAIT: Duration = Duration::from_secs(3);
/// A node that has no quorum by then is reported.
const QUORUM_WITHIN: Duration = Duration::from_secs(15);
/// After a failed attempt to leave the embedded store.
const RETRY_AFTER: Duration = Duration::from_secs(60);

/// Whether this host has the embedded store, or an etcd node.
pub fn has_managed_store(managed: &ManagedEtcd) -> bool {
    managed.data_dir.join(EMBEDDED_FILE).exists()
        || !matches!(Directory::new(managed).load(), Ok(None))
}

/// Runs the coordinator on the store that this host has at the moment.
pub(crate) struct Manager {
    pub config: CoordinatorConfig,
    pub managed: ManagedEtcd,
    pub identity: Identity,
    pub peers: Peers,
    pub outputs: Outputs,
}

/// Why the coordinator stops using its etcd node for a moment.
enum Interruption {
    Resign,
    Removed,
    Broken,
    /// It can never have a quorum again.
    StoreLost,
    /// To this coordinator's address.
    Move(String),
    Takeover,
    NewSecret,
}

/// Where the embedded store's content goes.
enum Destination {
    Etcd(Process, EtcdStore),
    /// Another coordinator's address.
    Host(String),
}

/// The coordinator's connection to this host's node.
struct Local {
    config: CoordinatorConfig,
    store: EtcdStore,
    seeds: CaSeeds,
}

impl Manager {
    /// Until `stop`, or until this host's files cannot be used.
    pub async fn run(self, stop: CancellationToken) -> anyhow::Result<()> {
        let directory = Directory::new(&self.managed);
        if directory.is_corrupt() {
            directory.set_aside()?;
        }
        // The first hello must name the node, or the leader would take it for lost.
        let node = directory.load()?;
        self.peers.update(|own| own.node = node.map(|node| node.id));
        let announcing = stop.child_token();
        let _ends_it = announcing.clone().drop_guard();
        let announce = self.peers.clone().announce(self.identity.clone());
        tokio::spawn(announcing.run_until_cancelled_owned(announce));

        // A host whose agent knows a cluster has lost that cluster's store.
        let mut may_create = self.managed.first && lost_store::listed(&self.managed).is_empty();
        while !stop.is_cancelled() {
            if let Some(store) =
                self.embedded_store(&directory, std::mem::take(&mut may_create)).await?
            {
                self.peers.update(|own| own.recovers = false);
                Box::pin(self.use_embedded(&store, &directory, &stop)).await?;
            } else if let Some(node) = directory.load()? {
                match node.is_last {
                    true => Box::pin(self.take_over(&node, &directory, &stop)).await?,
                    false => Box::pin(self.use_etcd(&node, &directory, &stop)).await?,
                }
            } else {
                stop.run_until_cancelled(Box::pin(self.wait_for_a_store(&directory)))
                    .await
                    .transpose()?;
            }
        }
        Ok(())
    }

    /// Until this host has an etcd node, or the embedded store.
    async fn wait_for_a_store(&self, directory: &Directory) -> anyhow::Result<()> {
        self.forget_node(directory)?;
        let folder = &self.managed.data_dir;
        let sending_or_rebuilding = async {
            if let Some(transfer) = Transfer::pending(folder)? {
                self.peers.update(|own| own.recovers = false);
                tokio::select! {
                    () = transfer.send(&self.identity) => {}
                    () = self.another_leads() => Transfer::forget(folder)?,
                }
            }
            Box::pin(lost_store::rebuild(&self.config, &self.managed, &self.peers)).await
        };
        let receiving = async {
            loop {
                let transfer = self.peers.next_transfer().await;
                if self.peers.leader().is_none()
                    && transfer
                        .install(folder)
                        .await
                        .context("cannot save the coordinator's store")?
                {
                    info!("the coordinator's store has moved to this host");
                    return Ok(());
                }
            }
        };
        let joining = async {
            let node = self.wait_as_spare().await;
            Transfer::forget(folder).and_then(|()| directory.save(&node))
        };
        tokio::select! {
            done = sending_or_rebuilding => done,
            done = receiving => done,
            done = joining => done,
        }
    }

    fn forget_node(&self, directory: &Directory) -> anyhow::Result<()> {
        self.peers.update(|own| (own.node, own.node_fails) = (None, false));
        directory.delete()
    }

    /// The embedded store, if it has content or this host is to create the cluster.
    async fn embedded_store(
        &self,
        directory: &Directory,
        may_create: bool,
    ) -> anyhow::Result<Option<EmbeddedStore>> {
        let folder = &self.managed.data_dir;
        if folder.join(EMBEDDED_FILE).exists() {
            let store = EmbeddedStore::open(folder)?;
            if store.load_document().await?.is_some() {
                return Ok(Some(store));
            }
        }
        if !may_create || folder.join(MOVED).exists() || directory.load()?.is_some() {
            return Ok(None);
        }
        // After the loss of its disk, this host must not create a second cluster with its server as the source.
        sleep(HELLO_WAIT).await;
        if self.peers.live().iter().any(|other| other.node.is_some() || other.roster.is_some()) {
            return Ok(None);
        }
        Ok(Some(EmbeddedStore::open(folder)?))
    }

    /// Campaigns on `store` once `before` has ended, and until `until` has. `None`: `stop` came first.
    async fn campaign<T>(
        &self,
        (config, store): (&CoordinatorConfig, Configured),
        before: impl Future<Output = ()>,
        until: impl Future<Output = T>,
        stop: &CancellationToken,
    ) -> anyhow::Result<Option<T>> {
        let turn = stop.child_token();
        let campaigning = async {
            let _ends_the_other = turn.clone().drop_guard();
            turn.run_until_cancelled(before).await;
            Box::pin(self.outputs.campaign(config.clone(), store, turn.clone())).await
        };
        let watching = async {
            let _ends_the_other = turn.clone().drop_guard();
            turn.run_until_cancelled(until).await
        };
        let (ended, reason) = tokio::join!(campaigning, watching);
        self.outputs.leadership.send_replace(Leadership::Begins);
        self.peers.update(|own| (own.ready, own.roster) = (false, None));
        ended?;
        Ok(reason)
    }

    /// Until its content has moved, or `stop`.
    async fn use_embedded(
        &self,
        embedded: &EmbeddedStore,
        directory: &Directory,
        stop: &CancellationToken,
    ) -> anyhow::Result<()> {
        let source = Configured::Embedded(embedded.clone());
        let (folder, mut pause) = (&self.managed.data_dir, Duration::ZERO);
        let destination = loop {
            self.forget_node(directory)?;
            Transfer::forget(folder)?;
            // Only an operator's request cancels the preparation, and `Process` stops etcd when it is dropped.
            let until = async {
                tokio::select! {
                    (process, target) = Box::pin(self.prepare_etcd(directory, pause)) => Destination::Etcd(process, target),
                    to = self.peers.move_requested() => Destination::Host(to),
                }
            };
            let ended = self.campaign((&self.config, source.clone()), async {}, until, stop);
            let moved = match ended.await? {
                None => return Ok(()),
                Some(Destination::Etcd(process, target)) => {
                    let copied = Box::pin(copy(&source, &target)).await;
                    process.stop().await;
                    copied.and_then(|node| directory.save(&node)).map(|()| "etcd".to_owned())
                }
                Some(Destination::Host(to)) => {
                    Transfer::prepare(&source, folder, to.clone()).await.map(|()| to)
                }
            };
            match moved {
                Ok(destination) => break destination,
                Err(error) => warn_of_failed_move(&error),
            }
            pause = RETRY_AFTER;
        };
        fs::rename(folder.join(EMBEDDED_FILE), folder.join(MOVED))
            .and_then(|()| transfer::sync(folder))
            .with_context(|| format!("cannot rename {EMBEDDED_FILE} in {}", folder.display()))?;
        info!("the coordinator's store has moved to {destination}");
        Ok(())
    }

    /// Does the leader's duties, and returns an empty, working etcd once there are enough hosts.
    async fn prepare_etcd(
        &self,
        directory: &Directory,
        mut pause: Duration,
    ) -> (Process, EtcdStore) {
        let due = tokio::sync::watch::Sender::new(false);
        let mut is_due = due.subscribe();
        let checking = async {
            let mut duties = Duties::default();
            loop {
                let term = self.outputs.leadership.borrow().term();
                if let Ok(term) = &term {
                    due.send_replace(duties.check(term, &self.peers, None).await.start_etcd);
                }
                sleep(if term.is_ok() { CHECK_EVERY } else { POLL }).await;
            }
        };
        let preparing = async {
            loop {
                sleep(std::mem::replace(&mut pause, RETRY_AFTER)).await;
                drop(is_due.wait_for(|due| *due).await);
                match self.start_first_node(directory).await {
                    Ok(started) => return started,
                    Err(error) => warn_of_failed_move(&error),
                }
            }
        };
        tokio::select! {
            never = checking => never,
            started = preparing => started,
        }
    }

    async fn start_first_node(
        &self,
        directory: &Directory,
    ) -> anyhow::Result<(Process, EtcdStore)> {
        directory.delete()?;
        let Local { store, .. } = self.connect(directory)?;
        let process = directory.run(&[], false);
        wait_for_quorum(&store).await;
        if let Err(error) = store.check_quorum().await {
            process.stop().await;
            return Err(error.into());
        }
        Ok((process, store))
    }

    fn seeds(&self) -> CaSeeds {
        self.identity.etcd_ca()
    }

    fn connect(&self, directory: &Directory) -> anyhow::Result<Local> {
        let seeds = self.seeds();
        let etcd = directory.certify(&seeds)?;
        let own: Leader = self.peers.own().address;
        let store = EtcdStore::new(&etcd, &self.config.cluster.name, &own)?;
        let config = CoordinatorConfig { store: StoreConfig::Etcd(etcd), ..self.config.clone() };
        Ok(Local { config, store, seeds })
    }

    /// Redirects requests to the leader, until the leader has added a node for this host.
    async fn wait_as_spare(&self) -> Node {
        let (own, began) = (self.peers.own(), tokio::time::Instant::now());
        loop {
            match self.peers.leader() {
                Some((leader, roster)) => {
                    self.outputs.leadership.send_replace(Leadership::Standby(leader.address));
                    let (ours, others): (Vec<_>, Vec<_>) =
                        roster.nodes.into_iter().partition(|node| node.urls.contains(&own.url()));
                    // A node that has run before must not start again without its data.
                    if let Some(node) = ours.into_iter().find(|node| node.name.is_empty()) {
                        let others =
                            others.iter().map(|one| format!("{}={}", one.name, one.urls.concat()));
                        self.outputs.leadership.send_replace(Leadership::Begins);
                        return Node {
                            cluster: roster.cluster,
                            id: node.id,
                            others: others.collect(),
                            is_last: false,
                        };
                    }
                }
                None if began.elapsed() < HELLO_WAIT => {}
                None => drop(self.outputs.leadership.send_replace(Leadership::Alone)),
            }
            sleep(4 * POLL).await;
        }
    }

    /// Until the leader has removed the node, or `stop`.
    async fn use_etcd(
        &self,
        node: &Node,
        directory: &Directory,
        stop: &CancellationToken,
    ) -> anyhow::Result<()> {
        // The first node would start as a new, empty etcd.
        if node.others.is_empty() && !directory.has_data() {
            return self.forget_node(directory);
        }
        Transfer::forget(&self.managed.data_dir)?;
        self.peers.update(|own| own.node = Some(node.id.clone()));
        loop {
            let local = self.connect(directory)?;
            let process = directory.run(&node.others, false);
            let ended = self.serve(&local, (node, directory, &process), stop).await;
            if let Ok(Some(Interruption::Move(to))) = &ended {
                match Box::pin(self.prepare_move(&local.store, to)).await {
                    Ok(()) => {
                        process.stop().await;
                        info!("the coordinator's store has moved to {to}");
                        return directory.set_aside();
                    }
                    Err(error) => warn_of_failed_move(&error),
                }
            }
            process.stop().await;
            match ended? {
                None => return Ok(()),
                Some(Interruption::Removed) => {
                    info!("this host's etcd node was removed; deleting its data");
                    return self.forget_node(directory);
                }
                Some(Interruption::Broken) => {
                    warn!(code = %Code::COORDINATORS_DEGRADED, "this host's etcd node cannot start, and is replaced from the others");
                    return self.forget_node(directory);
                }
                Some(Interruption::StoreLost) => {
                    warn!(code = %Code::RECOVER, "etcd has lost its quorum for good; this host's node is set aside");
                    return directory.set_aside();
                }
                Some(Interruption::Takeover) => {
                    warn!(code = %Code::COORDINATORS_LOST, "removing the other nodes from etcd");
                    return directory.save(&Node { is_last: true, ..node.clone() });
                }
                Some(Interruption::NewSecret | Interruption::Resign | Interruption::Move(_)) => {}
            }
        }
    }

    /// Makes the last node's content the embedded store. That node must not go on: after `--force-new-cluster`, its data
    /// can differ from its own log, and so from that of any node that joins it (etcd issues 14009 and 20055).
    async fn take_over(
        &self,
        node: &Node,
        directory: &Directory,
        stop: &CancellationToken,
    ) -> anyhow::Result<()> {
        let Local { store, .. } = self.connect(directory)?;
        let process = directory.run(&node.others, true);
        let reading = async {
            wait_for_quorum(&store).await;
            Transfer::read(&Configured::Etcd(store.clone()), self.peers.own().address.listen).await
        };
        let read = stop.run_until_cancelled(reading).await;
        let is_broken = process.has_failed_twice();
        process.stop().await;
        match read {
            Some(Ok(transfer)) => transfer.install(&self.managed.data_dir).await.map(drop),
            Some(Err(_)) if is_broken => {
                warn!(code = %Code::RECOVER, "etcd has lost its quorum for good; this host's node is set aside");
                directory.set_aside()
            }
            Some(Err(error)) => {
                warn_of_failed_move(&error);
                Ok(())
            }
            None => Ok(()),
        }
    }

    /// For an etcd with one node, which is no better than the embedded store. Setting that node aside commits the move.
    async fn prepare_move(&self, store: &EtcdStore, to: &str) -> anyhow::Result<()> {
        anyhow::ensure!(
            peers::has_one_copy(&store.members().await?),
            "a second etcd node has started"
        );
        Transfer::prepare(&Configured::Etcd(store.clone()), &self.managed.data_dir, to.to_owned())
            .await
    }

    /// Until etcd must be stopped.
    async fn serve(
        &self,
        local: &Local,
        (node, directory, process): (&Node, &Directory, &Process),
        stop: &CancellationToken,
    ) -> anyhow::Result<Option<Interruption>> {
        let mut resigned = false;
        loop {
            let before = async move {
                if resigned {
                    drop(timeout(HELLO_WAIT, self.another_leads()).await);
                }
                wait_for_quorum(&local.store).await;
            };
            let until = async {
                tokio::select! {
                    () = self.peers.takeover_requested() => Interruption::Takeover,
                    () = self.until_replaceable(node, directory, process) => Interruption::Broken,
                    () = lost_store::until_due(&self.managed, &self.peers, lost_store::Step::SetNodeAside) => Interruption::StoreLost,
                    to = self.peers.move_requested() => Interruption::Move(to),
                    reason = self.watch(local, node) => reason,
                }
            };
            let store = (&local.config, Configured::Etcd(local.store.clone()));
            match self.campaign(store, Box::pin(before), Box::pin(until), stop).await? {
                Some(Interruption::Resign) => info!("passing the leadership to another host"),
                other => return Ok(other),
            }
            resigned = true;
        }
    }

    /// Returns when this voter cannot start, and two others work and would admit a new node of its version.
    /// That one begins as a learner, so a cause that lies elsewhere leads to no second replacement.
    /// A node without data has nothing to lose, and must not pass for a copy of the store.
    async fn until_replaceable(&self, node: &Node, directory: &Directory, process: &Process) {
        loop {
            sleep(CHECK_EVERY).await;
            self.peers.update(|own| own.node_fails = process.cannot_start());
            if process.has_failed_twice() && !directory.has_data() {
                return;
            }
            let Some((_, roster)) = self.peers.leader().filter(|_| process.cannot_start()) else {
                continue;
            };
            let versions: Vec<_> =
                self.peers.live().iter().filter(|one| one.ready).map(|one| one.version).collect();
            let both = self.peers.own().version.zip(versions.iter().copied().min().flatten());
            if versions.len() >= 2
                && both.is_some_and(|(own, oldest)| own.can_join(oldest))
                && roster.nodes.iter().any(|listed| listed.id == node.id && !listed.learner)
            {
                return;
            }
        }
    }

    async fn another_leads(&self) {
        while self.peers.leader().is_none() {
            sleep(POLL).await;
        }
    }

    /// Does the duties of a leader or a standby.
    async fn watch(&self, local: &Local, node: &Node) -> Interruption {
        let (mut duties, mut leaderships) =
            (Duties::default(), self.outputs.leadership.subscribe());
        while local.seeds == self.seeds() {
            let leadership = leaderships.borrow_and_update().clone();
            let term = leadership.term();
            self.peers.update(|own| own.ready = term.is_ok() || leadership.leader().is_some());
            if let Ok(term) = term {
                if duties.check(&term, &self.peers, Some(&local.store)).await.resign {
                    return Interruption::Resign;
                }
            } else {
                duties = Duties::default();
                self.peers.update(|own| own.roster = None);
                if self.is_removed(node) {
                    return Interruption::Removed;
                }
                self.keep_etcd_leader_off_the_source(&local.store, node).await;
            }
            drop(timeout(CHECK_EVERY, leaderships.changed()).await);
        }
        Interruption::NewSecret
    }

    /// A node that has a quorum is not given up, whatever a former leader's last hello says.
    fn is_removed(&self, node: &Node) -> bool {
        let Some((_, roster)) = self.peers.leader() else { return false };
        let listed = roster.nodes.iter().any(|listed| listed.id == node.id);
        roster.cluster == node.cluster && !listed && !self.peers.own().ready
    }

    /// An election in etcd would add more than a second to a failover.
    async fn keep_etcd_leader_off_the_source(&self, store: &EtcdStore, node: &Node) {
        if let Some((leader, roster)) = self.peers.leader()
            && roster.source == self.managed.member
            && let Some(target) = leader.node
            && let Err(error) = store.pass_leadership(&node.id, &target).await
        {
            debug!(error = causes(&error), "etcd's leader may be on the source's host");
        }
    }
}

/// Gives up after [`QUORUM_WITHIN`].
async fn wait_for_quorum(store: &EtcdStore) {
    let answers = async {
        while store.check_quorum().await.is_err() {
            sleep(2 * POLL).await;
        }
    };
    drop(timeout(QUORUM_WITHIN, answers).await);
}

/// Copies the state and the event history into an empty etcd, and returns its node.
async fn copy(from: &Configured, to: &EtcdStore) -> anyhow::Result<Node> {
    let (_, document) = from.load_document().await?.context("the embedded store is empty")?;
    let history = from.load_history().await?;
    let Lease::Ours(_) = to.lease().await? else { bail!("the new etcd has a leader already") };
    to.save_document(None, &document).await?;
    if let Some(history) = history {
        Configured::Etcd(to.clone()).save_history(history).await?;
    }
    to.release().await;
    let id = to.members().await?.pop().context("etcd lists no node")?.id;
    Ok(Node { cluster: document.state.cluster.to_string(), id, others: Vec::new(), is_last: false })
}

fn warn_of_failed_move(error: &anyhow::Error) {
    warn!(code = %Code::COORDINATORS_DEGRADED, error = causes(error.as_ref()),
        "cannot move the coordinator's store; it stays on this host");
}
