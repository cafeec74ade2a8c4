//! A logical subscriber that finds the cluster's primary by the multi-host URL.

use std::net::Ipv4Addr;

use tokio_postgres::Client;

use crate::support::operator::SOON;
use crate::support::postgres::{Role, Standalone, expect, rows};
use crate::support::postgres_source::Cluster;
use crate::support::{Result, wait};

/// It soon leaves a primary that is frozen, and soon tries again.
const SETTINGS: [&str; 3] = [
    "wal_receiver_timeout=5s",
    "wal_retrieve_retry_interval=200ms",
    "wal_receiver_status_interval=1s",
];

pub struct Subscriber {
    pub client: Client,
    _server: Standalone,
}

impl Subscriber {
    /// Starts a server of the cluster's version, and runs `tables` there.
    pub async fn start(cluster: &Cluster, tables: &str) -> Result<Subscriber> {
        let major = cluster.major().await?.to_string();
        let mut server = Standalone::create_version(Some(&major), Ipv4Addr::LOCALHOST, &SETTINGS)?;
        server.restart().await?;
        let client = server.connect(Role::Superuser).await?;
        client.batch_execute(tables).await?;
        Ok(Subscriber { client, _server: server })
    }

    /// Subscribes to the publication `changes`, with a slot called `name`. Returns when the tables are copied.
    pub async fn subscribe(&self, cluster: &Cluster, name: &str) -> Result<()> {
        let url = cluster.ready()?.postgres_url("read-write");
        let subscribe = format!(
            "CREATE SUBSCRIPTION {name} CONNECTION '{url}&connect_timeout=2' PUBLICATION changes"
        );
        rows(&self.client, &subscribe).await?;
        self.shows("SELECT DISTINCT srsubstate FROM pg_subscription_rel", &["r"]).await
    }

    /// Waits until the query gives these rows.
    pub async fn shows(&self, query: &str, expected: &[&str]) -> Result<()> {
        let shows = async || expect(&self.client, query, expected).await;
        wait::until("the subscriber has the changes", SOON, shows).await
    }
}

/// Waits until each of the `standbys` has a slot `name` that a consumer could use after a promotion.
pub async fn is_copied(cluster: &Cluster, standbys: &[&str], name: &str) -> Result<()> {
    let usable = format!(
        "SELECT confirmed_flush_lsn IS NOT NULL AND wal_status <> 'lost' AND NOT conflicting \
         FROM pg_replication_slots WHERE slot_name = '{name}'"
    );
    for standby in standbys {
        cluster.shows(standby, &usable, &["t"]).await?;
    }
    Ok(())
}
