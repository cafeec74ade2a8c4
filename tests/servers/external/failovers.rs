//! `tail --source` and `mirror` under random DDL, while they are killed and native replication fails over.

use serde_json::json;

use super::commands::has;
use super::job::Job;
use super::server::{Address, Kind, Server};
use super::workload::Workload;
use crate::support::operator::SOON;
use crate::support::postgres::Standalone;
use crate::support::random::Choices;
use crate::support::{Context, Result, Signal, ensure, wait};

super::on_each_kind! {
    #[long_on_mysql] three_failovers,
    ddl_at_the_first_start_stops_nothing,
    twenty_failovers_long,
    #[long_on_mysql] a_rolling_schema_change_is_followed,
    #[long_on_mysql] the_address_may_move_between_any_two_connections,
    unlogged_transactions_are_not_skipped,
    #[long_on_mysql] lost_transactions_need_a_resync,
}

const SHOP: &str = "CREATE DATABASE shop; CREATE TABLE shop.t (id INT PRIMARY KEY, old VARCHAR(40) CHARSET latin1, n INT)";

async fn a_rolling_schema_change_is_followed(kind: Kind) -> Result<()> {
    let (mut source, standby, postgres) = tokio::try_join!(
        Server::start(kind, 1, kind.gtids()),
        Server::start(kind, 2, kind.gtids()),
        Standalone::start(&[])
    )?;
    standby.follow(&source).await?;
    source.run(SHOP).await?;
    let address = Address::of(&source).await?;
    let (tail, mirror) =
        (Job::tail("reader", address.port, "")?, Job::mirror(address.port, &postgres)?);
    tail.says("following").await?;
    mirror.says("applying").await?;
    source.run("INSERT INTO shop.t VALUES (1, 'é', 1)").await?;
    tail.prints(1).await?;
    standby.catch_up(&source).await?;
    // The table map stays the same.
    let change =
        "ALTER TABLE shop.t CHANGE old new VARCHAR(10) CHARSET utf8mb4, MODIFY n INT UNSIGNED";
    standby.run(&format!("SET sql_log_bin = 0; {change}")).await?;
    source.kill();
    standby.promote().await?;
    standby.run("INSERT INTO shop.t VALUES (2, 'ж', 4294967295)").await?;
    address.move_to(&standby);
    tail.prints(2).await?;
    let last = tail.changes()?.pop().context("no change")?;
    ensure!(last["after"] == json!({"id": 2, "new": "ж", "n": 4_294_967_295_u32}), "{last}");
    let (query, expected) =
        ("SELECT id, new, n FROM shop.t ORDER BY id", ["1|é|1", "2|ж|4294967295"]);
    has(&postgres, query, &expected).await.with_context(|| mirror.said())
}

/// A position in one server's binlog means nothing to the other, whose refusal must not be taken for lost transactions.
async fn the_address_may_move_between_any_two_connections(kind: Kind) -> Result<()> {
    let (source, standby) = tokio::try_join!(
        Server::start(kind, 1, kind.gtids()),
        Server::start(kind, 2, kind.gtids())
    )?;
    standby.follow(&source).await?;
    source.run(&format!("{SHOP}{}", "; FLUSH LOCAL BINARY LOGS".repeat(3))).await?;
    let address = Address::of(&source).await?;
    let mut tail = Job::tail("reader", address.port, "")?;
    tail.says("following").await?;
    let mut id = 0;
    for connections in 1..=8 {
        for moves in [false, true] {
            tail.stop(Signal::Interrupt).await?;
            id += 1;
            source.run(&format!("INSERT INTO shop.t (id) VALUES ({id})")).await?;
            standby.catch_up(&source).await?;
            if moves {
                address.move_after(connections, &source, &standby);
            } else {
                address.move_to(&source);
            }
            tail.start()?;
            tail.prints(id).await.with_context(|| format!("after {connections}"))?;
        }
    }
    source.only_read()
}

async fn unlogged_transactions_are_not_skipped(kind: Kind) -> Result<()> {
    let silent = format!("{}\nlog_slave_updates=OFF", kind.gtids());
    let (mut source, standby) =
        tokio::try_join!(Server::start(kind, 1, kind.gtids()), Server::start(kind, 2, &silent))?;
    standby.follow(&source).await?;
    source.run(SHOP).await?;
    let address = Address::of(&source).await?;
    let mut tail = Job::tail("reader", address.port, "")?;
    tail.says("following").await?;
    source.run("INSERT INTO shop.t (id) VALUES (1)").await?;
    tail.prints(1).await?;
    tail.stop(Signal::Interrupt).await?;
    source.run("INSERT INTO shop.t (id) VALUES (2)").await?;
    wait::until("the standby has it", SOON, async || {
        ensure!(standby.rows("SELECT COUNT(*) FROM shop.t").await? == ["2"]);
        Ok(())
    })
    .await?;
    source.kill();
    standby.promote().await?;
    address.move_to(&standby);
    tail.start()?;
    tail.fails_with("PLM307").await
}

async fn lost_transactions_need_a_resync(kind: Kind) -> Result<()> {
    let (mut source, standby, postgres) = tokio::try_join!(
        Server::start(kind, 1, kind.gtids()),
        Server::start(kind, 2, kind.gtids()),
        Standalone::start(&[])
    )?;
    standby.follow(&source).await?;
    source.run(&format!("{SHOP}; INSERT INTO shop.t (id) VALUES (1)")).await?;
    standby.catch_up(&source).await?;
    standby.promote().await?;
    let address = Address::of(&source).await?;
    let mut mirror = Job::mirror(address.port, &postgres)?;
    mirror.says("applying").await?;
    source.run("INSERT INTO shop.t (id) VALUES (2)").await?;
    let ids = "SELECT id FROM shop.t ORDER BY id";
    has(&postgres, ids, &["1", "2"]).await.with_context(|| mirror.said())?;
    source.kill();
    standby.run("INSERT INTO shop.t (id) VALUES (3)").await?;
    address.move_to(&standby);
    mirror.says("PLM218").await?;
    mirror.stop(Signal::Interrupt).await?;
    has(&postgres, ids, &["1", "2"]).await?;

    mirror.arguments.push("--resync".to_owned());
    mirror.start()?;
    has(&postgres, ids, &["1", "3"]).await.with_context(|| mirror.said())?;
    standby.run("INSERT INTO shop.t (id) VALUES (4)").await?;
    has(&postgres, ids, &["1", "3", "4"]).await.with_context(|| mirror.said())
}

async fn ddl_at_the_first_start_stops_nothing(kind: Kind) -> Result<()> {
    let source = Server::start(kind, 1, "").await?;
    source.run(SHOP).await?;
    let tail = Job::tail("reader", source.port, "")?;
    let (began, mut id) = (std::time::Instant::now(), 0);
    while !tail.said().contains("following") && began.elapsed().as_secs() < 2 {
        id += 1;
        source.run(&format!("INSERT INTO shop.t (id) VALUES ({id}); ALTER TABLE shop.t MODIFY n INT DEFAULT {id}")).await?;
    }
    tail.says("following").await?;
    source.run("INSERT INTO shop.t (id) VALUES (0); ALTER TABLE shop.t DROP old").await?;
    tail.prints(0).await
}

async fn three_failovers(kind: Kind) -> Result<()> {
    Box::pin(ends_equal(kind, 3)).await
}

async fn twenty_failovers_long(kind: Kind) -> Result<()> {
    Box::pin(ends_equal(kind, 20)).await
}

async fn ends_equal(kind: Kind, failovers: usize) -> Result<()> {
    let mut random = Choices::new("an external source");
    let (mut source, mut standby, postgres) = tokio::try_join!(
        Server::start(kind, 1, kind.gtids()),
        Server::start(kind, 2, kind.gtids()),
        Standalone::start(&[])
    )?;
    standby.follow(&source).await?;
    let mut workload = Workload::create(&source, random.fork()).await?;
    let address = Address::of(&source).await?;
    // With all privileges, only the general log would show a write.
    let mut tail = Job::tail("admin", address.port, "")?;
    let mut mirror = Job::mirror(address.port, &postgres)?;
    tail.says("following").await?;
    mirror.says("applying").await?;

    for round in 0..failovers {
        workload.run(&source, 20).await?;
        for job in [&mut tail, &mut mirror] {
            if round == 0 || random.pick(0..3) == 0 {
                job.stop(if random.pick(0..2) == 0 { Signal::Kill } else { Signal::Interrupt })
                    .await?;
                workload.run(&source, 5).await?;
                job.start()?;
                job.says("the state is in").await?;
            }
        }
        workload.run(&source, 20).await?;
        standby.catch_up(&source).await?;
        // In a planned switchover, the old server keeps its connections.
        let is_crash = round % 2 == 0;
        if is_crash {
            source.kill();
        } else {
            source.run("SET GLOBAL read_only = 1").await?;
        }
        standby.promote().await?;
        address.move_to(&standby);
        std::mem::swap(&mut source, &mut standby);
        workload.run(&source, 20).await?;
        if is_crash {
            standby.restart().await?;
        }
        standby.follow(&source).await?;
        workload.is_mirrored(&source, &postgres).await.with_context(|| mirror.said())?;
        workload.is_printed(&tail).await?;
    }
    source.only_read()?;
    standby.only_read()
}
