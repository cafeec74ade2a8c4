//! A source that answers and commits nothing is given up; one that is only locked is not. `stuck.c` makes it so.

use std::time::{Duration, Instant};

use mysql_async::prelude::Queryable;
use tokio::process::Command;
use tokio::task::JoinSet;

use super::{finish, follows, succeeded};
use crate::support::ledger::Ledger;
use crate::support::operator::{self, SOON};
use crate::support::playground::PLIMSOLL;
use crate::support::postgres_source::{Cluster, on_postgres};
use crate::support::{
    Context, Flavor, Playground, Result, Signal, ensure, http, on_both_flavors, sql, wait,
};

on_both_flavors! {
    #[long_on_mysql] a_stuck_source_is_given_up_and_a_locked_one_is_not,
    #[long_on_mysql] status_follows_the_client_and_a_switchover_leaves_a_hung_binlog,
    #[long_on_mysql] no_client_gets_ok_when_a_former_sources_disk_returns,
    #[long_on_mysql] a_source_whose_binlog_was_reset_is_replaced,
    #[long_on_mysql] a_source_that_has_switched_its_binlog_off_keeps_its_commits,
}
on_postgres!(
    a_primary_whose_wal_disk_hangs_is_replaced,
    a_switchover_leaves_a_primary_that_refuses_all_logins
);

/// Longer than it takes to find a disk that hangs.
const LOCKED_FOR: Duration = Duration::from_secs(24);

/// `plimsoll` with the library preloaded, and the directory of its switches.
async fn preloaded() -> Result<(std::process::Command, tempfile::TempDir)> {
    let switches = tempfile::tempdir()?;
    let library = switches.path().join("stuck.so");
    let source = concat!(env!("CARGO_MANIFEST_DIR"), "/tests/servers/failover/stuck.c");
    let built = Command::new("cc").args(["-shared", "-fPIC", source, "-o"]).arg(&library).output();
    let built = built.await.context("start cc")?;
    ensure!(built.status.success(), "{}", String::from_utf8_lossy(&built.stderr));
    let mut command = std::process::Command::new(PLIMSOLL);
    command.env("LD_PRELOAD", library).env("STUCK", switches.path());
    Ok((command, switches))
}

async fn a_primary_whose_wal_disk_hangs_is_replaced() -> Result<()> {
    let (command, switches) = preloaded().await?;
    let arguments = ["--replicas", "1", "--witnesses", "1", "--promote", "auto"];
    let cluster = Cluster::start_by(command, &arguments).await?;
    let client = cluster.primary().await?;
    client.batch_execute("CREATE TABLE orders AS SELECT 1 AS id").await?;
    cluster.set("s1", "default_transaction_read_only", "on").await?;
    unhealthy(&cluster, "PLM770", "default_transaction_read_only").await?;
    cluster.set("s1", "default_transaction_read_only", "off").await?;
    client.batch_execute("BEGIN; LOCK orders").await?;
    let writer = cluster.primary().await?;
    let waits = tokio::spawn(async move { writer.batch_execute("UPDATE orders SET id = 1").await });
    unhealthy(&cluster, "PLM770", "wait for a lock").await?;
    let other = cluster.primary().await?;
    let commits = async {
        while other.batch_execute("CREATE TABLE other (); DROP TABLE other").await.is_ok() {
            tokio::time::sleep(Duration::from_millis(100)).await;
        }
    };
    tokio::select! {
        () = commits => anyhow::bail!("the other client cannot commit"),
        status = operator::alarm(&cluster, "PLM770", "only some clients commit") => drop(status?),
    }
    client.batch_execute("COMMIT").await?;
    waits.await??;
    ensure!(operator::protected(&cluster, "").await? == "s1");
    operator::promotable(&cluster, "s2").await?;
    let switch = switches.path().join(format!("disk-{}", cluster.pid_of("s1")?));
    std::fs::write(&switch, "")?;
    let commit =
        tokio::spawn(async move { client.batch_execute("INSERT INTO orders VALUES (2)").await });
    operator::status(&cluster, "s2 is the source", |now| now["source"] == "s2").await?;
    cluster.shows("s2", "SELECT pg_is_in_recovery()", &["f"]).await?;
    cluster.rows("s2", "INSERT INTO orders VALUES (3)").await?;
    std::fs::remove_file(switch)?;
    ensure!(commit.await?.is_err(), "a COMMIT succeeded at the former primary");
    cluster.protected("s1").await?;
    cluster.caught_up("s1").await?;
    cluster.shows("s1", "SELECT id FROM orders ORDER BY id", &["1", "3"]).await?;
    cluster.end().await
}

async fn a_stuck_source_is_given_up_and_a_locked_one_is_not(flavor: Flavor) -> Result<()> {
    let (command, switches) = preloaded().await?;
    let play = Playground::start_on_disk(command, flavor, &["--promote", "auto"]).await?;
    let ledger = Ledger::start_following(&play.source()?, &play.ready()?.servers, 2).await?;
    ledger.grows(50, SOON).await?;

    let mut backup = sql::connect(&play.source()?).await?;
    backup.query_drop("FLUSH TABLES WITH READ LOCK").await?;
    tokio::time::sleep(LOCKED_FOR).await;
    let status = http::json(&play.coordinator()?, "/v1/status").await?;
    ensure!(status["source"] == "s1", "a backup's lock has cost it its place: {status}");
    unhealthy(&play, "PLM770", "backup lock").await?;
    backup.disconnect().await?;

    let mut old = "s1".to_owned();
    for (what, whose) in [("disk", ""), ("acks", "-agent")] {
        ledger.grows(50, SOON).await?;
        let (pid, began) = (play.pid_of(&format!("{old}{whose}"))?, Instant::now());
        let switch = switches.path().join(format!("{what}-{pid}"));
        std::fs::write(&switch, "")?;
        let new = succeeded(&play, &old).await.context(what)?;
        println!("{what}: {new} has taken over after {:.1?}", began.elapsed());
        // A server whose disk hangs cannot be fenced, and its clients wait.
        if what == "disk" {
            std::fs::remove_file(switch)?;
        }
        follows(&play, &old).await.context(what)?;
        old = new;
    }
    finish(play, ledger).await
}

async fn unhealthy(play: &Playground, code: &str, words: &str) -> Result<()> {
    let explains = |alarm: &serde_json::Value| {
        alarm["code"] == code && alarm["text"].as_str().is_some_and(|text| text.contains(words))
    };
    let status = operator::status(play, &format!("not healthy, with {code}: {words}"), |now| {
        now["healthy"] == false
            && now["alarms"].as_array().is_some_and(|all| all.iter().any(explains))
    })
    .await?;
    ensure!(status["source"] == "s1", "{status}");
    Ok(())
}

async fn status_follows_the_client_and_a_switchover_leaves_a_hung_binlog(
    flavor: Flavor,
) -> Result<()> {
    let (command, switches) = preloaded().await?;
    let options = ["--replicas", "1", "--witnesses", "1", "--promote", "manual"];
    let play = Playground::start_on_disk(command, flavor, &options).await?;
    let source = play.source()?;
    let ledger = Ledger::start_following(&source, &play.ready()?.servers, 1).await?;
    let mut admin = sql::connect(&source).await?;
    let role = async || anyhow::Ok(http::get(&source.agent.http, "/v1/role").await?.0);
    for (stop, undo, words, at_load_balancer) in [
        ("SET GLOBAL read_only = 1", "SET GLOBAL read_only = 0", "read_only is on", 503),
        ("LOCK TABLES ledger.entries READ", "UNLOCK TABLES", "wait for a lock", 200),
        (
            "BEGIN; SELECT COUNT(*) FROM ledger.entries FOR UPDATE",
            "ROLLBACK",
            "wait for a lock",
            200,
        ),
    ] {
        ledger.grows(5, SOON).await?;
        admin.query_drop(stop).await?;
        unhealthy(&play, "PLM770", words).await.context(stop)?;
        ensure!(role().await? == at_load_balancer, "{stop}");
        admin.query_drop(undo).await?;
        operator::protected(&play, "").await.context(undo)?;
    }
    let mut idle = Vec::new();
    for _ in 0..10 {
        idle.push(sql::connect(&source).await?);
    }
    admin.query_drop("SET GLOBAL max_connections = 10").await?;
    unhealthy(&play, "PLM770", "max_connections").await?;
    ensure!(role().await? == 200, "a load balancer would drop a busy source");
    admin.query_drop("SET GLOBAL max_connections = DEFAULT").await?;
    operator::protected(&play, "").await?;

    let switch = switches.path().join(format!("binlog-{}", play.pid_of("s1")?));
    std::fs::write(&switch, "")?;
    unhealthy(&play, "PLM228", "the server holds them up").await?;
    operator::switchover(&play, "s2").await?;
    ledger.grows(20, SOON).await?;
    std::fs::remove_file(switch)?;
    follows(&play, "s1").await?;
    finish(play, ledger).await
}

/// The sessions that the fence has killed still wait for the disk. On MariaDB, one of them would release the
/// commits of new clients along with its own.
async fn no_client_gets_ok_when_a_former_sources_disk_returns(flavor: Flavor) -> Result<()> {
    let (command, switches) = preloaded().await?;
    let options = ["--replicas", "1", "--witnesses", "1", "--promote", "manual"];
    let play = Playground::start_on_disk(command, flavor, &options).await?;
    let source = play.source()?;
    sql::run(&source, &["CREATE DATABASE d", "CREATE TABLE d.t (id INT PRIMARY KEY)"]).await?;
    operator::promotable(&play, "s2").await?;
    let switch = switches.path().join(format!("binlog-{}", play.pid_of("s1")?));
    std::fs::write(&switch, "")?;

    let mut clients = JoinSet::new();
    let arrive = async {
        for id in 0..=u32::MAX {
            let (source, insert) = (source.clone(), format!("INSERT INTO d.t VALUES ({id})"));
            clients.spawn(async move { sql::run(&source, &[&insert]).await.ok().map(|()| id) });
            tokio::time::sleep(Duration::from_millis(400)).await;
        }
    };
    let fence_times_out = async {
        unhealthy(&play, "PLM228", "the server holds them up").await?;
        operator::switchover(&play, "s2").await?;
        wait::until("the fence has timed out", SOON, async || {
            let status = http::json(&source.agent.http, "/v1/status").await?;
            ensure!(status["alarms"].to_string().contains("has not fenced it"), "{status}");
            Ok(())
        })
        .await?;
        // A server looks for a closed connection once a second.
        play.signal("s1-agent", Signal::Kill).await?;
        tokio::time::sleep(Duration::from_secs(3)).await;
        let states = sql::rows::<mysql_async::Row>(&source, "SHOW FULL PROCESSLIST").await?;
        let is_request = |row: &mysql_async::Row| {
            row.get::<Option<String>, _>("Info")
                .flatten()
                .is_some_and(|sql| sql.contains("READ LOCK"))
        };
        ensure!(states.iter().any(is_request), "the lock request has ended with the agent");
        anyhow::Ok(())
    };
    tokio::select! {
        () = arrive => {}
        timed_out = fence_times_out => timed_out?,
    }
    std::fs::remove_file(switch)?;
    play.restart("s1-agent").await?;
    let answers = tokio::time::timeout(SOON, clients.join_all()).await?;
    let acknowledged: Vec<u32> = answers.into_iter().flatten().collect();
    ensure!(acknowledged.is_empty(), "the former source has acknowledged {acknowledged:?}");
    follows(&play, "s1").await?;
    play.end().await
}

async fn a_source_whose_binlog_was_reset_is_replaced(flavor: Flavor) -> Result<()> {
    let options = ["--replicas", "1", "--witnesses", "1", "--promote", "auto"];
    let play = Playground::start_with(flavor, &options).await?;
    let source = play.source()?;
    let ledger = Ledger::start(&source, 2).await?;
    ledger.grows(100, SOON).await?;
    operator::promotable(&play, "s2").await?;
    let book = ledger.stop().await?;
    let (role, reset) = match flavor {
        Flavor::Mariadb => ("master", "RESET MASTER"),
        Flavor::Mysql => ("source", "RESET BINARY LOGS AND GTIDS"),
    };
    // MariaDB suspends semi-sync during a reset, which the agent sees only by chance.
    sql::run(&source, &[&format!("SET GLOBAL rpl_semi_sync_{role}_enabled = 0")]).await?;
    operator::alarm(&play, "PLM220", "s1").await?;
    sql::run(&source, &[&format!("SET GLOBAL rpl_semi_sync_{role}_enabled = 1")]).await?;
    operator::status(&play, "protection", |now| now["protection"] == "protected").await?;
    sql::run(&source, &[reset]).await?;
    let waits =
        tokio::spawn(
            async move { sql::run(&source, &["DELETE FROM ledger.entries LIMIT 1"]).await },
        );
    let new = play.server(&succeeded(&play, "s1").await?)?;
    ensure!(
        tokio::time::timeout(SOON, waits).await??.is_err(),
        "a COMMIT succeeded after the reset"
    );
    book.check(&new).await?;
    play.end().await
}

async fn a_source_that_has_switched_its_binlog_off_keeps_its_commits(flavor: Flavor) -> Result<()> {
    let options = ["--replicas", "1", "--witnesses", "1", "--promote", "auto"];
    let play = Playground::start_with(flavor, &options).await?;
    let source = play.source()?;
    if flavor == Flavor::Mysql {
        // By default it aborts instead.
        sql::run(&source, &["SET GLOBAL binlog_error_action = IGNORE_ERROR"]).await?;
    }
    sql::run(&source, &["CREATE DATABASE d", "CREATE TABLE d.t (id INT PRIMARY KEY)"]).await?;
    operator::promotable(&play, "s2").await?;
    let index: Option<String> =
        sql::connect(&source).await?.query_first("SELECT @@log_bin_index").await?;
    // A rotation writes this file first.
    let obstacle = std::path::PathBuf::from(index.context("no index")?).with_extension("~rec~");
    std::fs::create_dir(&obstacle)?;
    ensure!(sql::run(&source, &["FLUSH BINARY LOGS"]).await.is_err());
    sql::run(&source, &["INSERT INTO d.t VALUES (1)"]).await?;
    unhealthy(&play, "PLM770", "switched its binlog off").await?;
    ensure!(operator::alarm(&play, "PLM538", "s1").await?["protection"] == "unprotected");
    operator::stop(&play, &["s1"], Signal::Kill).await?;
    operator::alarm(&play, "PLM760", "no automatic failover").await?;
    std::fs::remove_dir(obstacle)?;
    operator::start(&play, &["s1"]).await?;
    operator::status(&play, "s1 is back", |now| now["healthy"] == true && now["source"] == "s1")
        .await?;
    operator::not_promotable(&play, "s2", "PLM538").await?;
    operator::subcommand(&play, &["member", "rebuild", "s2", "--yes"]).await?;
    operator::promotable(&play, "s2").await?;
    ensure!(sql::number(&play.server("s2")?, "SELECT COUNT(*) FROM d.t").await? == 1);
    play.end().await
}

async fn a_switchover_leaves_a_primary_that_refuses_all_logins() -> Result<()> {
    let arguments = ["--replicas", "1", "--witnesses", "1", "--promote", "auto"];
    let cluster = Cluster::start_by(std::process::Command::new(PLIMSOLL), &arguments).await?;
    let client = cluster.primary().await?;
    client.batch_execute("CREATE TABLE orders AS SELECT 1 AS id").await?;
    operator::promotable(&cluster, "s2").await?;
    let rules: String = client.query_one("SHOW hba_file", &[]).await?.get(0);
    std::fs::write(rules, "host all all all reject\n")?;
    client.batch_execute("SELECT pg_reload_conf()").await?;
    unhealthy(&cluster, "PLM770", "pg_hba.conf rejects").await?;
    operator::switchover(&cluster, "s2").await?;
    cluster.rows("s2", "INSERT INTO orders VALUES (2)").await?;
    cluster.shows("s2", "SELECT id FROM orders ORDER BY id", &["1", "2"]).await?;
    cluster.end().await
}

#[tokio::test(flavor = "multi_thread")]
async fn only_a_crashed_router_is_reported_and_it_delays_no_switchover() -> Result<()> {
    let play =
        Playground::start_with(Flavor::Mariadb, &["--replicas", "1", "--routers", "2"]).await?;
    operator::status(&play, "both routers report", |now| {
        (0..2).all(|index| now["routers"][index]["listen"].is_string())
    })
    .await?;
    operator::stop(&play, &["router-1"], Signal::Terminate).await?;
    operator::stop(&play, &["router-2"], Signal::Kill).await?;
    unhealthy(&play, "PLM772", "does not report").await?;
    operator::switchover(&play, "s2").await?;
    operator::start(&play, &["router-2"]).await?;
    operator::status(&play, "healthy", |now| now["healthy"] == true).await?;
    play.end().await
}
