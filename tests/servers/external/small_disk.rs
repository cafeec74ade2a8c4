//! `tail --source` and `mirror` keep only the log that their reader needs, and wait before the disk is full.

use std::fs;

use super::commands::has;
use super::job::Job;
use super::server::{Kind, Server};
use crate::support::operator::SOON;
use crate::support::postgres::{Role, Standalone};
use crate::support::{Context, Flavor, Result, Signal, ensure, on_one_flavor, wait};

on_one_flavor!(mariadb, Mariadb, #[long] both_commands_wait_for_space definitions_outlive_their_segment);

const SHOP: &str = "CREATE DATABASE shop; \
    CREATE TABLE shop.t (id INT AUTO_INCREMENT PRIMARY KEY, b BLOB); CREATE TABLE shop.marks (id INT PRIMARY KEY)";

/// One transaction of about so many MiB that do not compress.
fn fill(mib: usize) -> String {
    format!("INSERT INTO shop.t (b) SELECT RANDOM_BYTES(1024) FROM shop.seq_1_to_{}", mib * 1024)
}

async fn both_commands_wait_for_space(_: Flavor) -> Result<()> {
    let source = Server::start(Kind::Mariadb, 1, "");
    let (server, postgres) = tokio::try_join!(source, Standalone::start(&[]))?;
    server.run(SHOP).await?;
    let from = format!("mysql://reader@127.0.0.1:{}/shop", server.port);
    let tail = Job::on_disk(&format!("tail --source {from} --tables shop.marks"), "64m")?;
    let to = format!("postgres://plimsoll@{}/app", postgres.address);
    let mirror = Job::on_disk(&format!("mirror {from} {to}"), "128m")?;
    tail.says("following").await?;
    mirror.says("applying").await?;

    let blocker = postgres.connect(Role::Superuser).await?;
    blocker.batch_execute("BEGIN; LOCK TABLE shop.t").await?;
    server.run(&vec![fill(2); 60].join(";")).await?;
    server.run("INSERT INTO shop.marks VALUES (1)").await?;
    mirror.says("not read until PostgreSQL has caught up").await?;
    blocker.batch_execute("ROLLBACK").await?;
    tail.prints(1).await?;
    has(&postgres, "SELECT id FROM shop.marks", &["1"]).await.with_context(|| mirror.said())?;
    let count = server.rows("SELECT COUNT(*) FROM shop.t").await?;
    has(&postgres, "SELECT count(*) FROM shop.t", &[&count[0]]).await?;

    server.run(&fill(112)).await?;
    for job in [&tail, &mirror] {
        job.says("one transaction does not fit").await?;
        ensure!(!job.said().contains("COMMIT") && !job.said().contains("agent."), "{}", job.said());
    }
    Ok(())
}

/// The server's own definition no longer fits the first rows that the second run prints.
async fn definitions_outlive_their_segment(_: Flavor) -> Result<()> {
    let server = Server::start(Kind::Mariadb, 1, "").await?;
    server.run(SHOP).await?;
    let mut tail = Job::tail("reader", server.port, "--tables shop.marks")?;
    tail.says("following").await?;
    server.run("ALTER TABLE shop.marks ADD a INT").await?;
    server.run(&vec![fill(1); 20].join(";")).await?;
    server.run("INSERT INTO shop.marks VALUES (1, 1)").await?;
    tail.prints(1).await?;
    let log = tail.state()?.join("agent/log");
    wait::until("the delivered segments are deleted", SOON, async || {
        let names = fs::read_dir(&log)?.flatten().map(|file| file.path());
        let segments = names.filter(|path| path.extension().is_some_and(|it| it == "seg")).count();
        ensure!(segments == 1, "{segments} segments");
        Ok(())
    })
    .await?;
    tail.stop(Signal::Kill).await?;
    server
        .run("INSERT INTO shop.marks VALUES (2, 2); ALTER TABLE shop.marks CHANGE a b INT FIRST")
        .await?;
    tail.start()?;
    tail.prints(2).await?;
    let changes = tail.changes()?;
    ensure!(changes.iter().any(|change| change["after"]["a"] == 2), "{changes:?}");
    Ok(())
}
