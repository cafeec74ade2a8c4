//! Keeps epochs, membership and the quorum policy, decides failovers, and reports the cluster's status.

use std::collections::BTreeSet;
use std::net::SocketAddr;

pub use plimsoll_coordinator::compat::{MemberStatus, Status};
pub use plimsoll_coordinator::*;
use tokio_util::sync::CancellationToken;

use crate::cluster::MemberName;
use crate::config::CoordinatorConfig;
use crate::renewal::Renewals;
use crate::setup::invitations::service::JoinableCoordinator;

/// Runs a coordinator until `stop`: [`Coordinator::bind`], then [`Coordinator::run`].
pub async fn run(
    config: CoordinatorConfig,
    renewals: Renewals,
    stop: CancellationToken,
) -> anyhow::Result<()> {
    Coordinator::bind(config).await?.run(renewals, stop).await
}

/// See [`plimsoll_coordinator::recover`].
pub async fn recover(
    config: CoordinatorConfig,
    lost: BTreeSet<MemberName>,
    stop: CancellationToken,
) -> anyhow::Result<Option<String>> {
    plimsoll_coordinator::recover(config.settings(), lost, stop).await
}

/// A coordinator that has its addresses and its store.
pub struct Coordinator(JoinableCoordinator);

impl Coordinator {
    /// Binds its ports, and opens the store.
    pub async fn bind(config: CoordinatorConfig) -> anyhow::Result<Coordinator> {
        JoinableCoordinator::bind(config.settings()).await.map(Coordinator)
    }

    /// Where agents connect.
    pub fn agents_address(&self) -> SocketAddr {
        self.0.coordinator.agents_address()
    }

    /// The address of the HTTP API.
    pub fn http_address(&self) -> std::io::Result<SocketAddr> {
        self.0.coordinator.http_address()
    }

    /// See [`plimsoll_coordinator::Coordinator::run`].
    pub async fn run(self, renewals: Renewals, stop: CancellationToken) -> anyhow::Result<()> {
        self.0.run(renewals, stop).await
    }
}
