//! Clients of two clusters that survive failovers. One writes n to X and then to Y, and the others move money by XA.

use std::cell::Cell;
use std::time::Duration;

use mysql_async::Conn;
use mysql_async::prelude::Queryable;

use crate::support::operator::SOON;
use crate::support::{Context, Playground, Result, ensure, http, sql, wait};

/// Row 1 is the counter. Each of the others is one client's account.
pub const SCHEMA: [&str; 3] = [
    "CREATE DATABASE bank",
    "CREATE TABLE bank.t (id INT PRIMARY KEY, n INT NOT NULL)",
    "INSERT INTO bank.t VALUES (1, 0), (2, 0), (3, 0), (4, 0)",
];
pub const ACCOUNTS: [u64; 3] = [2, 3, 4];

#[derive(Default)]
pub struct Workload {
    pub stops: Cell<bool>,
    pub counter: Cell<u64>,
    pub transfers: Cell<u64>,
    pub reads: Cell<u64>,
}

async fn source(play: &Playground) -> Result<Conn> {
    let mut conn = sql::connect(&play.source()?).await?;
    ensure!(conn.query_first("SELECT @@read_only").await? == Some(0), "it is read-only");
    Ok(conn)
}

impl Workload {
    /// Also reads each value back at a replica, with the header.
    pub async fn count(&self, both: [&Playground; 2]) -> Result<()> {
        while !self.stops.get() {
            let (n, mut header) = (self.counter.get() + 1, "b".to_owned());
            for play in both {
                let write = async || {
                    Ok(source(play)
                        .await?
                        .query_drop(format!("UPDATE bank.t SET n = {n} WHERE id = 1"))
                        .await?)
                };
                wait::until("a write succeeds", 2 * SOON, write).await?;
            }
            self.counter.set(n);
            for play in both {
                let token = async || http::token(&play.source()?.agent.http).await;
                header = format!("{header}.{}", wait::until("a token", 2 * SOON, token).await?);
            }
            for play in both {
                let replica = play.replicas()?.remove(0);
                // It may be held, or down.
                if http::applied(&replica.agent.http, &header, Duration::from_millis(30))
                    .await
                    .is_ok()
                    && let Ok(found) =
                        sql::number(&replica, "SELECT n FROM bank.t WHERE id = 1").await
                {
                    ensure!(found == n, "a stale read: {found} instead of {n} with {header}");
                    self.reads.set(self.reads.get() + 1);
                }
            }
        }
        Ok(())
    }

    pub async fn transfer(&self, both: [&Playground; 2], account: u64) -> Result<()> {
        for number in (0..).take_while(|_| !self.stops.get()) {
            let id = format!("t{account}-{number}");
            let mut prepared = Vec::new();
            for (play, amount) in both.into_iter().zip([-1, 1]) {
                let statements = format!(
                    "XA START '{id}'; UPDATE bank.t SET n = n + {amount} WHERE id = {account}; XA END '{id}'; XA PREPARE '{id}'"
                );
                let mut conn =
                    wait::until("a source", 2 * SOON, async || source(play).await).await?;
                let mut is_prepared = true;
                for statement in statements.split("; ") {
                    is_prepared = is_prepared && conn.query_drop(statement).await.is_ok();
                }
                prepared.push(is_prepared.then_some(conn));
            }
            let commits = prepared.iter().all(Option::is_some);
            let verdict = format!("XA {} '{id}'", if commits { "COMMIT" } else { "ROLLBACK" });
            for (play, conn) in both.into_iter().zip(prepared) {
                let is_done = match conn {
                    Some(mut conn) => conn.query_drop(&verdict).await.is_ok(),
                    None => false,
                };
                if !is_done {
                    let recover = async || recover(play, &id, &verdict).await;
                    wait::until(&verdict, 2 * SOON, recover).await?;
                }
            }
            self.transfers.set(self.transfers.get() + u64::from(commits));
            // Leaves moments at which nothing is half committed.
            tokio::time::sleep(Duration::from_millis(rand::random_range(0..60))).await;
        }
        Ok(())
    }
}

/// What a transaction manager does after an error.
async fn recover(play: &Playground, id: &str, verdict: &str) -> Result<()> {
    let mut conn = source(play).await?;
    let open: Vec<(u64, u64, u64, String)> = conn.query("XA RECOVER").await?;
    if open.iter().any(|(.., data)| data == id) {
        conn.query_drop(verdict).await.context("the branch is still prepared")?;
    }
    Ok(())
}
