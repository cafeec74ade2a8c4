//! `plimsoll hold` and the restore target with a PostgreSQL source, the hold's lease, and the alarms for clocks.

use std::time::Duration;

use mysql_async::prelude::Queryable;

use super::{Hold, list, refused, skewed};
use crate::support::operator::{self, SOON, plimsoll, subcommand};
use crate::support::playground::{PLIMSOLL, Server};
use crate::support::postgres::rows;
use crate::support::postgres_source::Cluster;
use crate::support::{
    Context, Flavor, Playground, Result, Signal, compare, ensure, http, on_one_flavor, sql, wait,
};

on_one_flavor!(mariadb, Mariadb,
    postgresql_is_held_and_restored_to_the_same_instant
    #[long] a_hold_that_is_lost_stops_its_command
    clocks_that_differ_raise_alarms
    commits_stay_behind_the_clock_through_restarts
);

const READ: &str = "SELECT n FROM d.t";

async fn postgresql_is_held_and_restored_to_the_same_instant(flavor: Flavor) -> Result<()> {
    let x = skewed(flavor, 20, &["--max-clock-skew", "30ms"]).await?;
    let y = Cluster::start(&["--max-clock-skew", "30ms", "--postgres-option", "wal_keep_size=1GB"])
        .await?;
    let schema = [
        "CREATE SCHEMA d",
        "CREATE TABLE d.t (id INT PRIMARY KEY, n INT)",
        "INSERT INTO d.t VALUES (1, 0)",
    ];
    let (mut at_x, at_y) = (sql::connect(&x.source()?).await?, y.primary().await?);
    for statement in schema {
        at_x.query_drop(statement).await?;
        at_y.batch_execute(statement).await?;
    }
    // It stands for a base backup.
    wait::until("s3 has the table", SOON, async || y.rows("s3", READ).await).await?;
    operator::stop(&y, &["s3-agent"], Signal::Terminate).await?;
    let write = async {
        for n in 1.. {
            at_x.query_drop(format!("UPDATE d.t SET n = {n}")).await?;
            at_y.batch_execute(&format!("UPDATE d.t SET n = {n}")).await?;
        }
        anyhow::Ok(())
    };
    let check = async {
        let mut last = (String::new(), 0);
        while last.1 < 10 {
            let hold = Hold::start(&list(&[&x, &y])?, &["--replicas", "s2"]).await?;
            let written = sql::number(&x.source()?, READ).await?;
            wait::until("writes go on", SOON, async || {
                ensure!(sql::number(&x.source()?, READ).await? > written + 2);
                Ok(())
            })
            .await?;
            let in_x = sql::number(&x.server("s2")?, READ).await?;
            let in_y: u64 = y.rows("s2", READ).await?.concat().parse()?;
            ensure!(
                in_x <= written && (in_y..=in_y + 1).contains(&in_x),
                "{in_x} and {in_y} at {}",
                hold.at
            );
            last = (hold.at.clone(), in_y);
            hold.end().await?;
        }
        anyhow::Ok(last)
    };
    let (cut, expected) = tokio::select! { failed = write => return failed, last = check => last? };

    a_query_that_waits_for_replay_ends_the_hold(&y).await?;

    // The point's own timeline ends soon after it.
    operator::switchover(&y, "s2").await?;
    the_backup_recovers_to(&y, &cut, expected).await?;
    tokio::try_join!(x.end(), y.end()).map(drop)
}

async fn a_query_that_waits_for_replay_ends_the_hold(y: &Cluster) -> Result<()> {
    let migration = y.primary().await?;
    migration.batch_execute("BEGIN; LOCK TABLE d.t").await?;
    // Its COMMIT flushes the lock's WAL record too.
    y.primary().await?.batch_execute("CREATE TABLE d.other (id INT)").await?;
    let mut hold = tokio::process::Command::new(PLIMSOLL);
    hold.args(["hold", "--clusters", &list(&[y])?, "--replicas", "s2", "--", "sleep", "600"]);
    let hold = hold.stdin(std::process::Stdio::null()).kill_on_drop(true).output();
    let hold = async {
        let ended = tokio::time::timeout(SOON, hold).await.context("the hold does not end")??;
        migration.batch_execute("COMMIT").await?;
        anyhow::Ok(ended)
    };
    let query = async {
        let locked = "SELECT count(*) FROM pg_locks WHERE relation = 'd.t'::regclass";
        y.shows("s2", locked, &["1"]).await?;
        y.rows("s2", READ).await
    };
    let (ended, _) = tokio::try_join!(hold, query)?;
    let said = String::from_utf8_lossy(&ended.stderr);
    ensure!(!ended.status.success() && said.contains("a query waits for a table"), "{said}");
    Ok(())
}

async fn the_backup_recovers_to(y: &Cluster, cut: &str, expected: u64) -> Result<()> {
    let log = y.server("s2")?.agent.log.display().to_string();
    let said = wait::until("the log has the new timeline", SOON, async || {
        let said = plimsoll(&["restore", "--log", &log, "--until", cut]).await?;
        ensure!(said.contains("recovery_target_timeline = '2'"), "{said}");
        Ok(said)
    })
    .await?;
    refused(&["log", "cut", &log, &log, "--until", cut], "a second log of one cluster").await?;
    let fetch = format!("restore_command = 'cp {}/pg_wal/%f %p'", y.data("s2")?.display());
    let backup = y.connect("s3").await?;
    for setting in said.lines().filter(|line| line.starts_with("recovery_target")).chain([&*fetch])
    {
        backup.batch_execute(&format!("ALTER SYSTEM SET {setting}")).await?;
    }
    y.restart("s3").await?;
    wait::until("recovery reaches its target", SOON, async || {
        ensure!(
            rows(&y.connect("s3").await?, "SELECT pg_get_wal_replay_pause_state()").await?
                == ["paused"]
        );
        Ok(())
    })
    .await?;
    ensure!(y.rows("s3", READ).await? == [expected.to_string()], "{said}");
    refused(
        &["restore", "--log", &log, "--until", "timestamp:2100-01-01T00:00:00Z"],
        "ends before",
    )
    .await?;
    refused(&["restore", "--log", &log, "--until", "timestamp:7.1"], "followed the clock").await?;
    Ok(())
}

async fn a_hold_that_is_lost_stops_its_command(flavor: Flavor) -> Result<()> {
    let play = skewed(flavor, 0, &[]).await?;
    let (source, clusters) = (play.source()?, list(&[&play])?);
    sql::run(
        &source,
        &["CREATE DATABASE d", "CREATE TABLE d.t (n INT KEY)", "INSERT INTO d.t VALUES (1)"],
    )
    .await?;
    let hold = ["hold", "--clusters", &clusters];
    let said = plimsoll(
        &[&hold[..], &["--", "sh", "-c", "echo $PLIMSOLL_REPLICAS $PLIMSOLL_TIMESTAMP"]].concat(),
    )
    .await?;
    ensure!(
        said.starts_with(&format!("127.0.0.1:{} timestamp:", play.server("s2")?.port)),
        "{said}"
    );
    let status = tokio::process::Command::new(PLIMSOLL)
        .args(hold)
        .args(["--", "sh", "-c", "exit 7"])
        .output()
        .await?;
    ensure!(status.status.code() == Some(7), "{status:?}");
    refused(&[&hold[..], &["--at", "timestamp:2020-01-01T00:00:00Z"]].concat(), "PLM917").await?;
    refused(&[&hold[..], &["--replicas", "s1"]].concat(), "not a replica").await?;

    a_forgotten_branch_is_named(&source, &hold).await?;

    let killed = Hold::start(&clusters, &[]).await?;
    refused(&hold, "another hold").await?;
    operator::status(&play, "it shows the hold", |now| {
        now["members"][1]["state"] == "held by `plimsoll hold`"
    })
    .await?;
    let said =
        operator::switchover(&play, "s2").await.err().context("a held replica has taken over")?;
    ensure!(said.to_string().contains("end `plimsoll hold` first"), "{said}");
    sql::run(&source, &["DELETE FROM d.t"]).await?;
    ensure!(sql::number(&play.server("s2")?, "SELECT COUNT(*) FROM d.t").await? == 3);
    drop(killed);
    compare::all_equal(&play).await?;

    let (started, ended) = (play.home().join("started"), play.home().join("ended"));
    let survived = play.home().join("survived");
    let script = format!(
        "(trap '' TERM; sleep 60; touch {}) & (trap 'touch {}; exit 0' TERM; touch {}; while :; do sleep 0.1; done) | cat",
        survived.display(),
        ended.display(),
        started.display()
    );
    let interrupt = async {
        wait::until("the command runs", SOON, async || Ok(std::fs::metadata(&started)?)).await?;
        play.restart("s2-agent").await
    };
    let arguments = [&hold[..], &["--", "sh", "-c", &script]].concat();
    tokio::try_join!(refused(&arguments, "discard what the command has read"), interrupt)?;
    ensure!(ended.exists(), "the command got no SIGTERM");
    // It has the same standard output, whose end `refused` has waited for.
    ensure!(!survived.exists(), "the child that ignores SIGTERM was not killed");
    play.end().await
}

async fn a_forgotten_branch_is_named(source: &Server, hold: &[&str]) -> Result<()> {
    let branch = |name: &str| {
        format!(
            "XA START 'g','{name}'; INSERT INTO d.t VALUES (ORD('{name}')); XA END 'g','{name}'; XA PREPARE 'g','{name}'"
        )
    };
    sql::run(source, &branch("a").split("; ").collect::<Vec<_>>()).await?;
    ensure!(plimsoll(&[hold, &["--", "true"]].concat()).await?.contains("use --one-phase"));
    refused(
        &[hold, &["--one-phase", "--wait", "3"]].concat(),
        "x'67' (format 1) has a prepared branch",
    )
    .await?;
    sql::run(source, &[branch("b").split("; ").collect(), vec!["XA COMMIT 'g','b'"]].concat())
        .await?;
    refused(&[hold, &["--wait", "3"]].concat(), "x'67' (format 1) has a committed branch").await?;
    wait::until("it commits", SOON, async || sql::run(source, &["XA COMMIT 'g','a'"]).await)
        .await?;
    Ok(())
}

async fn clocks_that_differ_raise_alarms(flavor: Flavor) -> Result<()> {
    let mut command = std::process::Command::new(PLIMSOLL);
    command.env("PLIMSOLL_TEST_CLOCK", "s1-agent=200000");
    let x = Playground::start_by(command, flavor, &["--replicas", "1", "--witnesses", "1"]).await?;
    let y = Playground::start_pair(flavor, &["--ack", "applied"]).await?;
    let clusters = list(&[&x, &y])?;
    let said = wait::until("both commit", SOON, async || {
        plimsoll(&["status", "--clusters", &clusters]).await
    })
    .await?;
    ensure!(!said.contains("PLM614"), "{said}");
    refused(&["hold", "--clusters", &clusters], "COMMITs could wait for it").await?;
    refused(
        &["timestamp", "max-clock-skew", "1s", "--coordinator", &x.coordinator()?],
        "up to 250ms",
    )
    .await?;

    ensure!(
        subcommand(&x, &["timestamp", "max-clock-skew", "20ms"])
            .await?
            .contains("max_clock_skew: 20ms")
    );
    operator::alarm(&x, "PLM614", "by more than max_clock_skew").await?;
    wait::until("status compares the clocks", SOON, async || {
        refused(&["status", "--clusters", &clusters], "ms ahead of").await
    })
    .await?;

    // The setting outlives its coordinator, and a COMMIT waits for it.
    subcommand(&x, &["timestamp", "max-clock-skew", "250ms"]).await?;
    x.restart("coordinator-1").await?;
    operator::status(&x, "the alarm ends", |now| {
        now["max_clock_skew"] == "250ms"
            && now["healthy"] == true
            && !now.to_string().contains("PLM614")
    })
    .await?;
    let began = std::time::Instant::now();
    sql::run(&x.source()?, &["CREATE DATABASE d"]).await?;
    began.elapsed().checked_sub(Duration::from_millis(250)).context("the COMMIT has not waited")?;
    tokio::try_join!(x.end(), y.end()).map(drop)
}

/// A restarted timestamp server skips ahead, and so does the next epoch.
async fn commits_stay_behind_the_clock_through_restarts(flavor: Flavor) -> Result<()> {
    let play = Playground::start_pair(flavor, &["--max-clock-skew", "1ms"]).await?;
    sql::run(&play.source()?, &["CREATE DATABASE d", "CREATE TABLE d.t (n INT KEY)"]).await?;
    for n in 0..4 {
        let agent = play.source()?.agent.http;
        // The first time, it has reserved far ahead before the setting arrived.
        wait::until("the timestamps follow the clock", SOON, async || {
            ensure!(ahead(&agent).await? < 0);
            Ok(())
        })
        .await?;
        play.signal("s1-agent", Signal::Kill).await?;
        play.restart("s1-agent").await?;
        sql::run(&play.source()?, &[&format!("INSERT INTO d.t VALUES ({n})")]).await?;
        let micros = ahead(&agent).await?;
        ensure!(n == 0 || micros < 0, "a visible commit is {micros} us ahead of the clock");
    }
    play.end().await
}

/// How far the source's last visible timestamp is ahead of its clock.
async fn ahead(agent: &str) -> Result<i64> {
    let bits = http::json(agent, "/v1/status").await?["released"]["timestamp"]
        .as_u64()
        .context("no timestamp")?;
    let clock = http::json(agent, "/v1/clock").await?["micros"].as_i64().context("no clock")?;
    Ok((bits >> 8).cast_signed() - clock)
}
