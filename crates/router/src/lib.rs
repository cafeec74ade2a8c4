//! `plimsoll router` lets applications use a cluster as one server. Writes go to the source, and reads to a server
//! that is fresh enough for their consistency level.
//!
//! Clients send SQL over the MySQL protocol ([`mysql`]) or HTTP ([`query`]). [`statement`] classifies SQL and decides
//! where it may run, [`level`] parses consistency levels, [`fleet`] tracks the servers and their freshness, and
//! `status` reports to operators.

pub mod fleet;
pub mod level;
pub mod mysql;
pub mod query;
mod mutex;
mod rejection;
mod unreplicated;
mod defaults;
mod error_count;
pub mod statement;
mod status;
mod status_port;
mod tls_requirement;

use std::pin::Pin;

use anyhow::Context;
use plimsoll_node::config::RouterConfig;
use plimsoll_node::explain::MysqlOnly;
use plimsoll_node::http::HttpAuth;
use plimsoll_node::metrics::Exporter;
use plimsoll_node::renewal::{ProcessCredentials, Renewals};
use plimsoll_node::wire::{Identity, PeerRole};
use plimsoll_replication::report::RouterPorts;
use tokio::task::JoinSet;
use tokio_util::sync::CancellationToken;
use tracing::info;

use self::fleet::Fleet;
use self::status::Watched;

/// Runs a router until `stop`.
///
/// # Errors
/// A port is taken, a certificate cannot be used, or the cluster's source is PostgreSQL.
pub async fn run(
    config: RouterConfig,
    renewals: Renewals,
    stop: CancellationToken,
) -> anyhow::Result<()> {
    boxed(config, renewals, stop).await
}

/// The box makes this crate compile the future. Otherwise every crate that awaits it compiles it again.
fn boxed(
    config: RouterConfig,
    renewals: Renewals,
    stop: CancellationToken,
) -> Pin<Box<dyn Future<Output = anyhow::Result<()>> + Send>> {
    Box::pin(run_router(config, renewals, stop))
}

async fn run_router(
    config: RouterConfig,
    renewals: Renewals,
    stop: CancellationToken,
) -> anyhow::Result<()> {
    let identity = Identity::new(&config.cluster, PeerRole::Router, "router")?;
    identity.set_encryption(config.encryption);
    let ports = RouterPorts {
        listen: Some(config.listen.clone()),
        http: config.http.as_ref().map(|(address, _)| address.clone()),
        member: config.member.clone(),
        problem: None,
        in_service: true,
    };
    let fleet = Fleet::start_with(
        config.coordinators.clone(),
        identity.clone(),
        ports,
        config.data_dir.clone(),
    );
    let (query, postgres) = (config.query.clone(), fleet.postgres_source());
    let http = config.http.clone();
    // Both ports have the credentials of `[http]`.
    let access = query.as_ref().map(|query| &query.access);
    let http_auth =
        access.or(http.as_ref().map(|(_, access)| access)).map(HttpAuth::open).transpose()?;
    let process_credentials = ProcessCredentials { identity, http: http_auth.clone() };
    let limit = config.connections;
    let listener = mysql::Listener::bind(config, fleet.clone()).await?;
    let (serving, mut ports) = (stop.child_token(), JoinSet::new());
    let sessions = listener.sessions();
    let checks = Box::pin(fleet.clone().check_reachability(move || sessions.count() >= limit));
    tokio::spawn(serving.clone().run_until_cancelled_owned(checks));
    if let Some(http_auth) = http_auth {
        let (sessions, exporter) = (listener.sessions(), Exporter::install()?);
        let watched = Watched {
            fleet: fleet.clone(),
            sessions,
            limit,
            process_credentials: process_credentials.clone(),
            exporter,
        };
        let routes = watched.routes();
        if let Some((address, _)) = &http {
            let port =
                status_port::Port::bind(address, http_auth.clone()).await.context("router.http")?;
            ports.spawn(port.serve(routes.clone(), serving.clone()));
        }
        if let Some(query) = query {
            let port = query::Api::new(query, fleet.clone()).listen(http_auth, routes).await;
            ports.spawn(port.context("router.query.http")?.serve(serving.clone()));
        }
    }
    info!(address = %listener.address()?, "listening for MySQL clients");
    let following = tokio::spawn(process_credentials.follow(renewals, serving.clone()));
    let served = postgres.run_until_cancelled(Box::pin(listener.serve(stop))).await;
    serving.cancel();
    while let Some(ended) = ports.join_next().await {
        ended?;
    }
    fleet.announce_stop().await;
    following.await?;
    Ok(served.ok_or_else(|| MysqlOnly::Router.refusal())?)
}
