//! Runs the coordinator: connects the store, the engine, the agents' port and HTTP.
//!
//! The ports stay open. The engine and the reports are created again for each term, from the store.

use std::net::SocketAddr;
use std::pin::Pin;
use std::time::Duration;

use anyhow::Context;
use plimsoll_node::config::{CoordinatorConfig, ManagedEtcd};
use plimsoll_node::http::{BoundedListener, HttpAuth};
use plimsoll_node::renewal::{ProcessCredentials, Renewals};
use plimsoll_node::wire::{self, Identity, Listener, PeerRole};
use tokio::sync::watch;
use tokio::task::JoinSet;
use tokio_util::sync::CancellationToken;
use tracing::info;

use crate::api::agents;
use crate::api::http::{self, Api};
use crate::api::standby::Standby;
use crate::failover::policy::Policy;
use crate::leader::election::Outputs;
use crate::leader::term::Leadership;
use crate::managed::{Manager, Peers};
use crate::store::Configured;

/// How long the parts may take to end after the stop.
const STOP_WITHIN: Duration = Duration::from_secs(5);

/// A coordinator that has its addresses and its store.
pub struct Coordinator {
    config: CoordinatorConfig,
    agents: Listener,
    http: BoundedListener,
    http_auth: HttpAuth,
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
    pub async fn bind(config: CoordinatorConfig) -> anyhow::Result<Coordinator> {
        let identity = Identity::new(&config.cluster, PeerRole::Coordinator, "coordinator")?;
        identity.set_encryption(config.encryption);
        let store = match &config.managed_etcd {
            Some(managed) => StoreSource::Managed(managed.clone()),
            None => StoreSource::Fixed(Configured::open(&config)?),
        };
        let agents = Listener::bind(&config.listen, identity.clone()).await?;
        let http_auth = HttpAuth::open(&config.access)?;
        let http = BoundedListener::bind(&config.http, http_auth.clone())
            .await
            .map_err(|source| wire::Error::Bind { address: config.http.clone(), source })
            .context("coordinator.http")?;
        Ok(Coordinator { config, agents, http, http_auth, identity, store })
    }

    /// Where agents connect.
    #[cfg(test)]
    pub(crate) fn agents_address(&self) -> SocketAddr {
        self.agents.local_addr()
    }

    /// The address of the HTTP API.
    pub fn http_address(&self) -> std::io::Result<SocketAddr> {
        self.http.address()
    }

    /// Serves until `stop`, or until a part fails, which ends all parts.
    ///
    /// # Errors
    /// The store cannot be written. Nothing is answered after that, and the process must restart to load the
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
        let Coordinator { config, agents, http, http_auth, identity, store } = self;
        info!(agents = %agents.local_addr(), http = ?http.address().ok(), "listening");
        let parts = stop.child_token();
        let mut tasks: JoinSet<anyhow::Result<()>> = JoinSet::new();
        let (leadership, leaderships) = watch::channel(Leadership::Begins);
        let process_credentials =
            ProcessCredentials { identity: identity.clone(), http: Some(http_auth.clone()) };
        let policy = Policy::of(&config);
        let (recorded, events) = watch::channel(None);
        let (name, slow_failover) = (config.cluster.name.clone(), config.slow_failover);
        let (outputs, token) = (Outputs { leadership, recorded }, parts.clone());
        let peers = match store {
            StoreSource::Fixed(store) => {
                tasks.spawn(async move { Ok(outputs.campaign(config, store, token).await?) });
                None
            }
            StoreSource::Managed(managed) => {
                let peers = Peers::new(&config, &managed);
                let manager = Manager {
                    config,
                    managed,
                    identity: identity.clone(),
                    peers: peers.clone(),
                    outputs,
                };
                tasks.spawn(Box::pin(manager.run(token)));
                Some(peers)
            }
        };
        let api = Api::new(
            name,
            (policy, slow_failover),
            (leaderships.clone(), peers.clone()),
            process_credentials.clone(),
            events,
        );
        let token = parts.clone();
        tasks.spawn(async move {
            process_credentials.follow(renewals, token).await;
            Ok(())
        });
        let token = parts.clone();
        tasks.spawn(async move { Ok(http::serve(http, http_auth, api, token).await?) });
        let token = parts.clone();
        tasks.spawn(async move {
            Ok(agents::serve(agents, Standby { identity, leaderships, peers }, token).await?)
        });
        let first = tasks.join_next().await;
        parts.cancel();
        let rest = async { while tasks.join_next().await.is_some() {} };
        // Tasks that are still running hold nothing that needs an orderly close.
        let _ = tokio::time::timeout(STOP_WITHIN, rest).await;
        match first {
            Some(ended) => ended.context("a coordinator task failed")?,
            None => Ok(()),
        }
    }
}
