//! The role: store, engine, agents and HTTP joined together, and who leads.
//!
//! The ports are open all the time; what stands behind them, engine and board, is made anew for each term,
//! from what the store holds.

use std::net::SocketAddr;
use std::pin::Pin;
use std::sync::Arc;
use std::time::Duration;

use anyhow::Context;
use plimsoll_node::cluster::{ErrorClass, causes};
use plimsoll_node::config::{CoordinatorConfig, ManagedEtcd, Promote, StoreConfig};
use plimsoll_node::explain::Code;
use plimsoll_node::http::{BoundedListener, Door};
use plimsoll_node::renewal::{Doors, Renewals};
use plimsoll_node::wire::{self, Identity, Listener, PeerRole};
use plimsoll_replication::report::Knowledge;
use tokio::sync::watch;
use tokio::task::JoinSet;
use tokio::time::{Instant, sleep, timeout_at};
use tokio_util::sync::CancellationToken;
use tracing::{debug, info, warn};

use super::core::{Core, SharedBoard};
use super::engine::{Member, Settings};
use super::failover::Patience;
use super::http::{self, Api};
use super::managed::{Manager, Peers};
use super::seat::{Seat, Tenure, Term};
use super::store::{Configured, DocumentStore, Error, Lease};
use super::{agents, core, history};

/// How long the parts may take to end after the stop.
const STOP_WITHIN: Duration = Duration::from_secs(5);
/// Between two renewals of the lease: several may fail before it runs out.
const RENEW_EVERY: Duration = Duration::from_millis(500);
/// Between two looks at another one's lease.
const LOOK_EVERY: Duration = Duration::from_millis(250);

/// A coordinator that has its addresses and its store.
pub struct Coordinator {
    config: CoordinatorConfig,
    agents: Listener,
    http: BoundedListener,
    door: Door,
    identity: Identity,
    store: StoreSource,
}

enum StoreSource {
    Fixed(Configured),
    /// It changes while the coordinator runs.
    Managed(ManagedEtcd),
}

impl Coordinator {
    /// Binds, and opens the store.
    ///
    /// # Errors
    /// The store cannot be opened, or an address cannot be bound.
    pub async fn bind(config: CoordinatorConfig) -> anyhow::Result<Coordinator> {
        let identity = Identity::new(&config.cluster, PeerRole::Coordinator, "coordinator")?;
        identity.set_encryption(config.encryption);
        let store = match &config.managed_etcd {
            Some(managed) => StoreSource::Managed(managed.clone()),
            None => StoreSource::Fixed(Configured::of(&config)?),
        };
        let agents = Listener::bind(&config.listen, identity.clone()).await?;
        let door = Door::open(&config.access)?;
        let http = BoundedListener::bind(&config.http, door.clone())
            .await
            .map_err(|source| wire::Error::Bind { address: config.http.clone(), source })
            .context("coordinator.http")?;
        Ok(Coordinator { config, agents, http, door, identity, store })
    }

    /// Where agents connect.
    pub fn agents_address(&self) -> SocketAddr {
        self.agents.local_addr()
    }

    /// Where HTTP is.
    ///
    /// # Errors
    /// The operating system cannot say.
    pub fn http_address(&self) -> std::io::Result<SocketAddr> {
        self.http.address()
    }

    /// Serves until `stop`, or until a part fails: then all end.
    ///
    /// # Errors
    /// The store cannot be written. Nothing more was answered then; the process must end and load the
    /// store again. With etcd it does not end, but stands by until etcd answers.
    pub async fn run(self, renewals: Renewals, stop: CancellationToken) -> anyhow::Result<()> {
        self.boxed(renewals, stop).await
    }

    /// The box makes this crate compile the future. Otherwise every crate that awaits it compiles it again.
    fn boxed(
        self,
        renewals: Renewals,
        stop: CancellationToken,
    ) -> Pin<Box<dyn Future<Output = anyhow::Result<()>> + Send>> {
        Box::pin(self.serve(renewals, stop))
    }

    async fn serve(self, renewals: Renewals, stop: CancellationToken) -> anyhow::Result<()> {
        let Coordinator { config, agents, http, door, identity, store } = self;
        info!(agents = %agents.local_addr(), http = ?http.address().ok(), "listening");
        let parts = stop.child_token();
        let mut tasks: JoinSet<anyhow::Result<()>> = JoinSet::new();
        let (seat, seats) = watch::channel(Seat::Begins);
        let doors = Doors { identity: identity.clone(), http: Some(door.clone()) };
        let automatic = config.promote == Promote::Auto;
        let has_own_store = matches!(config.store, plimsoll_node::config::StoreConfig::Folder(_));
        let sole = (has_own_store && config.managed_etcd.is_none()).then(|| config.listen.clone());
        let (recorded, events) = watch::channel(None);
        let (name, slow_failover) = (config.cluster.name.clone(), config.slow_failover);
        let (outputs, token) = (Outputs { seat, recorded }, parts.clone());
        let peers = match store {
            StoreSource::Fixed(store) => {
                tasks.spawn(async move { Ok(outputs.campaign(config, store, token).await?) });
                None
            }
            StoreSource::Managed(managed) => {
                let peers = Peers::new(&config, &managed);
                let manager = Manager { config, managed, identity, peers: peers.clone(), outputs };
                tasks.spawn(Box::pin(manager.run(token)));
                Some(peers)
            }
        };
        let api = Api::new(
            name,
            (automatic, sole, slow_failover),
            (seats.clone(), peers.clone()),
            doors.clone(),
            events,
        );
        let token = parts.clone();
        tasks.spawn(async move {
            doors.follow(renewals, token).await;
            Ok(())
        });
        let token = parts.clone();
        tasks.spawn(async move { Ok(http::serve(http, door, api, token).await?) });
        let token = parts.clone();
        tasks.spawn(async move { Ok(agents::serve(agents, seats, peers, token).await?) });
        let first = tasks.join_next().await;
        parts.cancel();
        let rest = async { while tasks.join_next().await.is_some() {} };
        // Whatever is left then holds nothing that must be closed in order.
        let _ = tokio::time::timeout(STOP_WITHIN, rest).await;
        match first {
            Some(ended) => ended.context("a coordinator task failed")?,
            None => Ok(()),
        }
    }
}

/// What the ports get from whichever store is in use.
pub(super) struct Outputs {
    pub seat: watch::Sender<Seat>,
    recorded: watch::Sender<history::Current>,
}

impl Outputs {
    /// Leads or stands by on `store`, until `stop` or a fatal error.
    pub async fn campaign(
        &self,
        config: CoordinatorConfig,
        store: Configured,
        stop: CancellationToken,
    ) -> Result<(), Error> {
        let (seat, over) = (self.seat.clone(), stop.child_token());
        let recording =
            history::record(store.clone(), seat.subscribe(), self.recorded.clone(), over.clone());
        let turns = async {
            let ended = Box::pin(Turns { config, store, seat }.take(stop)).await;
            over.cancel();
            ended
        };
        tokio::join!(turns, Box::pin(recording)).0
    }
}

/// Leads whenever the lease is to be had.
pub(super) struct Turns<S> {
    pub config: CoordinatorConfig,
    pub store: S,
    pub seat: watch::Sender<Seat>,
}

impl<S: DocumentStore> Turns<S> {
    /// Until `stop`, or until the store fails in a way that does not pass.
    pub async fn take(self, stop: CancellationToken) -> Result<(), Error> {
        let mut known = None;
        let ended = loop {
            let Some(lease) = stop.run_until_cancelled(self.store.lease()).await else {
                break Ok(());
            };
            let ended = match lease {
                Ok(Lease::Ours(until)) => self.term(until, &mut known, &stop).await,
                Ok(Lease::Theirs(leader)) => {
                    self.sit(Seat::Behind(leader));
                    Ok(())
                }
                Err(error) => Err(error),
            };
            match ended {
                Err(error) if error.class() == ErrorClass::Fatal => break Err(error),
                // Another one may lead by now: seen at the next look.
                Err(error) if error.class() == ErrorClass::Fenced => {}
                Err(error) => self.sit(Seat::Blind(causes(&error))),
                Ok(()) => {}
            }
            if stop.run_until_cancelled(sleep(LOOK_EVERY)).await.is_none() {
                break Ok(());
            }
        };
        self.store.release().await;
        ended
    }

    /// Tells it once.
    fn sit(&self, seat: Seat) {
        let before = self.seat.borrow().clone();
        match (&before, &seat) {
            (Seat::Behind(known), Seat::Behind(leader)) if known == leader => return,
            (_, Seat::Behind(leader)) => info!(leader = leader.http, "standing by"),
            (Seat::Blind(_), Seat::Blind(_)) => {}
            (_, Seat::Blind(why)) => {
                warn!(code = %Code::ETCD, why, "cannot become the leader: the store is unusable");
            }
            _ => {}
        }
        self.seat.send_replace(seat);
    }

    /// Leads until the lease is lost, the store fails, or `stop`.
    async fn term(
        &self,
        until: Instant,
        known: &mut Option<Knowledge>,
        stop: &CancellationToken,
    ) -> Result<(), Error> {
        let config = &self.config;
        let (renewed, tenure) = watch::channel(until);
        let (tenure, board) = (Tenure(tenure), SharedBoard::default());
        let parts = core::Parts {
            store: self.store.clone(),
            board: board.clone(),
            tenure: tenure.clone(),
            patience: patience(config),
            on_promoted: config.on_promoted.clone(),
            known: *known,
            observe: config.starts_observing,
            joins: config.join.is_some() || config.managed_etcd.is_some(),
            // A managed etcd is filled from the embedded store.
            creates: config.managed_etcd.as_ref().is_none_or(|managed| {
                managed.first && matches!(config.store, StoreConfig::Folder(_))
            }),
        };
        let (core, handle) = Core::start(parts, &settings(config)).await?;
        let over = stop.child_token();
        let pictures = handle.watch();
        let (http, began) = (config.http.clone(), Instant::now());
        let term = Term { core: handle, board, tenure, over: over.clone(), http, began };
        self.seat.send_replace(Seat::Leads(Arc::new(term)));
        let ended = tokio::select! {
            ended = core.run(stop.clone()) => ended,
            () = self.renew(renewed) => Err(Error::Deposed),
        };
        over.cancel();
        *known = Some(pictures.borrow().state.knowledge());
        self.seat.send_replace(Seat::Begins);
        if let Err(error) = &ended {
            info!(error = causes(error), "this coordinator is no longer the leader");
        }
        ended
    }

    /// Returns when the lease has run out, or is another's.
    async fn renew(&self, renewed: watch::Sender<Instant>) {
        loop {
            sleep(RENEW_EVERY).await;
            let until = *renewed.borrow();
            match timeout_at(until, self.store.lease()).await {
                Ok(Ok(Lease::Ours(until))) => drop(renewed.send_replace(until)),
                Ok(Ok(Lease::Theirs(_))) | Err(_) => return,
                Ok(Err(error)) if error.class() == ErrorClass::Fenced => return,
                // Until it has run out, another try may succeed.
                Ok(Err(error)) => debug!(error = causes(&error), "cannot renew the lease"),
            }
        }
    }
}

fn patience(config: &CoordinatorConfig) -> Patience {
    Patience {
        automatic: config.promote == Promote::Auto,
        silence: config.silence,
        agent_grace: config.agent_grace,
        pause: config.promote_pause,
        rebalance: config.rebalance,
    }
}

pub(super) fn settings(config: &CoordinatorConfig) -> Settings {
    let member = |member: &plimsoll_node::config::MemberConfig| Member {
        name: member.name.clone(),
        listen: member.listen.clone(),
        has_server: !member.witness,
        domain: member.domain.clone(),
    };
    Settings {
        source: config.source.clone(),
        rule: config.rule(),
        ack: config.ack,
        members: config.members.iter().map(member).collect(),
        timestamps: config.timestamps,
        shared: matches!(config.store, StoreConfig::Etcd(_)),
    }
}
