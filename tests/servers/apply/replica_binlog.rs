//! A replica that writes its own binlog, under the source's GTIDs.

use std::time::Duration;

use mysql_async::prelude::Queryable;

use super::path;
use crate::servers::failover;
use crate::support::ledger::Ledger;
use crate::support::operator::{SOON, subcommand};
use crate::support::{
    Context, Flavor, Playground, Result, Signal, compare, ensure, http, on_both_flavors, sql, wait,
};

on_both_flavors! {
    #[long_on_mysql] a_replica_writes_its_own_binlog,
    #[long_on_mysql] all_kinds_pass_its_own_binlog,
    #[long_on_mysql] it_becomes_the_source_while_it_applies,
}

/// Its first start is done when nothing has been written yet, so that it names everything.
async fn start(flavor: Flavor) -> Result<Playground> {
    let play = Playground::start(flavor).await?;
    let file = play.dir().join("conf").join("s2-agent.toml");
    let config = std::fs::read_to_string(&file).context("read the agent's configuration")?;
    // The last table is [agent.server].
    std::fs::write(&file, config + "replica_binlog = true\n")?;
    play.restart("s2-agent").await?;
    Ok(play)
}

/// s2 names the source's transactions, all and no other; s3 has no binlog of its own.
async fn same_names(play: &Playground, flavor: Flavor) -> Result<()> {
    let expected = sql::gtids(&play.source()?, flavor).await?;
    let found = sql::gtids(&play.server("s2")?, flavor).await?;
    ensure!(found == expected, "s2 has transactions {found:?}, the source {expected:?}");
    let without = sql::gtids(&play.server("s3")?, flavor).await?;
    ensure!(without.is_empty(), "s3 writes no binlog, but names transactions: {without:?}");
    Ok(())
}

async fn a_replica_writes_its_own_binlog(flavor: Flavor) -> Result<()> {
    let play = start(flavor).await?;
    let source = play.source()?;
    let ledger = Ledger::start(&source, 4).await?;
    for name in ["s2-agent", "s2"] {
        let load = ledger.full_speed();
        ledger.grows(60, SOON).await?;
        let table = format!("CREATE TABLE ledger.`at {name}` (id INT PRIMARY KEY)");
        sql::run(&source, &[&table]).await?;
        play.signal(name, Signal::Kill).await?;
        drop(load);
        ledger.grows(20, SOON).await?;
        play.restart(name).await?;
    }
    let load = ledger.full_speed();
    ledger.grows(60, SOON).await?;
    sql::run(
        &source,
        &[
            "ALTER TABLE ledger.entries ADD more INT NOT NULL DEFAULT 7",
            "ALTER TABLE ledger.entries DROP more",
            "DROP TABLE ledger.`at s2`",
            "CREATE TABLE ledger.copy ENGINE=InnoDB AS SELECT * FROM ledger.entries LIMIT 5",
        ],
    )
    .await?;
    drop(load);
    let book = ledger.stop().await?;
    compare::all_equal(&play).await?;
    for server in play.ready()?.servers {
        book.check(&server).await?;
    }
    same_names(&play, flavor).await?;
    play.end().await
}

/// Everything that is not just rows of InnoDB: DDL of all kinds, other engines, XA.
async fn all_kinds_pass_its_own_binlog(flavor: Flavor) -> Result<()> {
    let play = start(flavor).await?;
    let source = play.source()?;
    path::mix(&source).await?;
    sql::run(
        &source,
        &[
            "CREATE DATABASE k",
            "CREATE TABLE k.plain (id INT PRIMARY KEY, v INT) ENGINE=MyISAM",
            "INSERT INTO k.plain VALUES (1, 1), (2, 2)",
            "UPDATE k.plain SET v = v + 1",
            "DELETE FROM k.plain WHERE id = 2",
            "CREATE TABLE k.rows_only (id INT PRIMARY KEY) ENGINE=InnoDB",
            "XA START 'x'",
            "INSERT INTO k.rows_only VALUES (1)",
            "XA END 'x'",
            "XA PREPARE 'x'",
            "XA COMMIT 'x'",
            "XA START 'y'",
            "INSERT INTO k.rows_only VALUES (2)",
            "XA END 'y'",
            "XA PREPARE 'y'",
            "XA ROLLBACK 'y'",
            "CREATE USER someone IDENTIFIED BY 'pw'",
            "GRANT SELECT ON k.* TO someone",
            "INSERT INTO k.rows_only VALUES (3)",
        ],
    )
    .await?;
    compare::all_equal(&play).await?;
    same_names(&play, flavor).await?;
    play.end().await
}

/// The statement that it was given goes on there, and is written to a binlog for which nobody gives ACKs yet.
async fn it_becomes_the_source_while_it_applies(flavor: Flavor) -> Result<()> {
    let play = start(flavor).await?;
    let source = play.source()?;
    let table = "CREATE TABLE k.t (id INT PRIMARY KEY) ENGINE=InnoDB";
    sql::run(&source, &["CREATE DATABASE k", table, "INSERT INTO k.t VALUES (1)"]).await?;
    compare::all_equal(&play).await?;
    let s2 = play.server("s2")?;
    let mut reader = sql::connect(&s2).await?;
    reader.query_drop("BEGIN").await?;
    reader.query_drop("SELECT * FROM k.t").await?;
    sql::run(&source, &["ALTER TABLE k.t ADD v INT"]).await?;
    let held_up = "SELECT COUNT(*) FROM information_schema.PROCESSLIST \
                   WHERE STATE LIKE 'Waiting for table metadata lock'";
    wait::until("it waits for the reader", SOON, async || {
        ensure!(sql::number(&s2, held_up).await? == 1, "not yet");
        Ok(())
    })
    .await?;
    // A live source refuses to hand over to a blocked replica.
    play.signal("s1", Signal::Kill).await?;
    wait::until("its agent is the source's", SOON, async || {
        subcommand(&play, &["switchover", "--to", "s2", "--wait", "1"]).await.ok();
        let status = http::json(&s2.agent.http, "/v1/status").await?;
        ensure!(status["role"] == "source", "{status}");
        Ok(())
    })
    .await?;
    tokio::time::sleep(Duration::from_secs(1)).await;
    reader.query_drop("ROLLBACK").await?;
    wait::until("it is open", SOON, async || {
        ensure!(sql::number(&s2, "SELECT @@GLOBAL.read_only").await? == 0, "closed");
        ensure!(play.source()?.name == "s2", "not in the ready file");
        Ok(())
    })
    .await?;
    sql::run(&s2, &["INSERT INTO k.t VALUES (2, 2)"]).await?;
    play.restart("s1").await?;
    failover::follows(&play, "s1").await?;
    compare::all_equal(&play).await?;
    play.end().await
}
