//! GTIDs as native replicas and backups beside the cluster see them (I24).

mod executed;
mod local_writes;
mod readers;

use super::failover::former::is_source;
use crate::support::native_replica::NativeReplica;
use crate::support::operator::{self, SOON, subcommand};
use crate::support::playground::Server;
use crate::support::{Flavor, Playground, Result, compare, ensure, sql, wait};

/// The table has no key, so a transaction that is applied twice shows.
const IDS: &str = "SELECT id FROM d.t ORDER BY id";

/// s1, s2 and a witness, with the empty table `d.t`.
async fn cluster(flavor: Flavor, arguments: &[&str]) -> Result<Playground> {
    let play = Playground::start_with_witness(flavor, arguments).await?;
    sql::run(&play.source()?, &["CREATE DATABASE d", "CREATE TABLE d.t (id INT) ENGINE=InnoDB"])
        .await?;
    compare::caught_up(&play).await?;
    Ok(play)
}

/// The same, and a native replica of s1.
async fn with_native_replica(flavor: Flavor) -> Result<(Playground, NativeReplica)> {
    let (play, native) = tokio::try_join!(cluster(flavor, &[]), NativeReplica::start(flavor))?;
    native.follow(&play.source()?).await?;
    native.shows(IDS, &[]).await?;
    Ok((play, native))
}

/// One transaction for each.
async fn insert(server: &Server, ids: impl IntoIterator<Item = u64>) -> Result<()> {
    let all: Vec<String> =
        ids.into_iter().map(|id| format!("INSERT INTO d.t VALUES ({id})")).collect();
    sql::run(server, &all.iter().map(String::as_str).collect::<Vec<_>>()).await
}

/// Makes `name` the source, also if the source is dead.
async fn promote(play: &Playground, name: &str) -> Result<Server> {
    wait::until("the switchover", SOON, async || {
        let said = subcommand(play, &["switchover", "--to", name]).await;
        ensure!(play.source()?.name == name, "{said:?}");
        Ok(())
    })
    .await?;
    is_source(play, name).await?;
    operator::protected(play, "").await?;
    play.server(name)
}

async fn no_alarm(play: &Playground, code: &str) -> Result<()> {
    let cleared = |now: &serde_json::Value| !now["alarms"].to_string().contains(code);
    operator::status(play, &format!("{code} ends"), cleared).await.map(drop)
}
