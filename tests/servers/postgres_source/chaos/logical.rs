//! The second oracle: a logical subscriber must have every acknowledged row, and none that the primary lacks.

use std::fmt;

use super::clients::{Clients, LEDGER};
use crate::servers::postgres_source::subscriber::{Subscriber, is_copied};
use crate::support::operator::SOON;
use crate::support::postgres::{expect, rows};
use crate::support::postgres_source::Cluster;
use crate::support::{Result, wait};

const SUMMARY: &str = "SELECT count(*), sum(id) FROM ledger";

pub struct Logical {
    subscriber: Subscriber,
    major: u32,
    /// The primary at which the slot was made.
    primary: String,
    subscriptions: u32,
}

impl fmt::Display for Logical {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "the subscriber needed {} snapshots", self.subscriptions)
    }
}

/// Its name and its timeline.
async fn primary(cluster: &Cluster) -> Result<String> {
    let name = cluster.source()?.name;
    let timeline = cluster.rows(&name, "SELECT left(pg_walfile_name(pg_current_wal_lsn()), 8)");
    Ok(format!("{name} {:?}", timeline.await?))
}

impl Logical {
    pub async fn start(cluster: &Cluster) -> Result<Logical> {
        cluster
            .primary()
            .await?
            .batch_execute("CREATE PUBLICATION changes FOR TABLE ledger")
            .await?;
        let (subscriber, major) =
            (Subscriber::start(cluster, LEDGER).await?, cluster.major().await?);
        let mut logical = Logical { subscriber, major, primary: String::new(), subscriptions: 0 };
        logical.subscribe(cluster).await?;
        Ok(logical)
    }

    fn slot(&self) -> String {
        format!("ledger_{}", self.subscriptions)
    }

    async fn subscribe(&mut self, cluster: &Cluster) -> Result<()> {
        (self.primary, self.subscriptions) = (primary(cluster).await?, self.subscriptions + 1);
        self.subscriber.subscribe(cluster, &self.slot()).await
    }

    /// Starts over, as a user must who has lost the slot.
    async fn subscribe_again(&mut self, cluster: &Cluster) -> Result<()> {
        let (name, client) = (self.slot(), &self.subscriber.client);
        for change in ["DISABLE", "SET (slot_name = NONE)"] {
            rows(client, &format!("ALTER SUBSCRIPTION {name} {change}")).await?;
        }
        rows(client, &format!("DROP SUBSCRIPTION {name}; TRUNCATE ledger")).await?;
        let drop = format!(
            "SELECT pg_drop_replication_slot(slot_name) FROM pg_replication_slots WHERE slot_name = '{name}'"
        );
        for server in cluster.ready()?.servers {
            cluster.shows(&server.name, &drop, &[]).await?;
        }
        self.subscribe(cluster).await
    }

    /// While the cluster is whole. On PostgreSQL 15 a slot lasts only until the next promotion.
    pub async fn check(&mut self, cluster: &Cluster, clients: &Clients) -> Result<()> {
        if self.major == 15 && primary(cluster).await? != self.primary {
            self.subscribe_again(cluster).await?;
        }
        let lacks = format!(
            "SELECT unnest(ARRAY{:?}::bigint[]) EXCEPT SELECT id FROM ledger",
            clients.acknowledged()
        );
        self.subscriber.shows(&lacks, &[]).await?;
        if self.major > 15 {
            for standby in cluster.replicas()? {
                is_copied(cluster, &[&standby.name], &self.slot()).await?;
            }
        }
        Ok(())
    }

    /// After the last write. PostgreSQL 16 cannot hold back what a failover may remove.
    pub async fn check_equal(&self, cluster: &Cluster) -> Result<()> {
        if self.major == 16 {
            return Ok(());
        }
        // The commit of a client that was just stopped may still be under way.
        let primary = cluster.primary().await?;
        wait::until("the subscriber equals the primary", SOON, async || {
            let summary = rows(&primary, SUMMARY).await?;
            expect(&self.subscriber.client, SUMMARY, &[&summary.concat()]).await
        })
        .await
    }
}
