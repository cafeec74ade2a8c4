//! Seeding and `plimsoll member rebuild`, while the source takes writes.

mod aged;
mod binlog_room;
mod data;
mod exact;
mod failover;
mod repair;
mod time_zones;

use std::time::Duration;

use mysql_async::prelude::Queryable;
use serde_json::Value;

use crate::support::ledger::Ledger;
use crate::support::operator::{self, SOON, subcommand};
use crate::support::playground::NO_REPAIR;
use crate::support::{
    Context, Flavor, Playground, Result, Signal, compare, ensure, http, on_both_flavors, sql,
    verify, wait,
};

on_both_flavors! {
    #[long_on_mysql] existing_data_reaches_empty_replicas_and_a_former_source,
    #[long] an_interrupted_copy_continues_and_never_serves,
}

#[test]
fn a_stray_file_stops_the_seed_with_its_fix() {
    crate::support::run(Flavor::Mariadb, async |flavor| {
        let play = Playground::start(flavor).await?;
        let create = ["CREATE DATABASE shop", "CREATE TABLE shop.a (id INT PRIMARY KEY)"];
        sql::run(&play.source()?, &create).await?;
        compare::caught_up(&play).await?;
        let directory = play.dir().join("s2/shop");
        std::fs::write(directory.join("b.ibd"), "left by a power loss")?;
        let stopped = rebuild(&play, "s2", &[]).await.err().context("it was seeded")?.to_string();
        let words = ["`shop` has files that the server does not know", "move that directory"];
        ensure!(words.iter().all(|words| stopped.contains(words)), "{stopped}");

        std::fs::rename(&directory, play.dir().join("stray"))?;
        rebuild(&play, "s2", &[]).await?;
        sql::run(&play.source()?, &["RENAME TABLE shop.a TO shop.b"]).await?;
        compare::caught_up(&play).await?;
        verify::equal(&play).await?;
        play.end().await
    });
}

async fn rebuild(play: &Playground, name: &str, options: &[&str]) -> Result<String> {
    subcommand(play, &[&["member", "rebuild", name, "--yes"], options].concat()).await
}

/// Waits until `s2`'s seeding, as the coordinator shows it, `fits`.
async fn seeding(play: &Playground, what: &str, fits: impl Fn(&Value) -> bool) -> Result<Value> {
    let s2 = |status: &Value| status["members"][1].clone();
    Ok(s2(&operator::status(play, what, |status| fits(&s2(status)["seeding"])).await?))
}

/// Waits until `s2`'s agent has logged this.
async fn logs(play: &Playground, words: &str) -> Result<()> {
    wait::until(words, SOON, async || {
        ensure!(play.words("s2-agent").contains(words), "not logged");
        Ok(())
    })
    .await
}

/// As `plimsoll join` does.
async fn restart_with_seed_request(play: &Playground, name: &str) -> Result<()> {
    let (agent, log) = (format!("{name}-agent"), play.server(name)?.agent.log);
    play.signal(&agent, Signal::Kill).await?;
    plimsoll::agent::request_seed(log.parent().context("no data_dir")?, false)?;
    play.restart(&agent).await
}

async fn existing_data_reaches_empty_replicas_and_a_former_source(flavor: Flavor) -> Result<()> {
    let play = Playground::start_with(
        flavor,
        &[&["--observe", "--promote", "auto"], &NO_REPAIR[..]].concat(),
    )
    .await?;
    let (s1, s2, s3) = (play.server("s1")?, play.server("s2")?, play.server("s3")?);
    play.signal("s2-agent", Signal::Stop).await?;
    data::create(&s1, flavor).await?;
    let prepare =
        "XA START 'open'; INSERT INTO shop.audit VALUES ('xa'); XA END 'open'; XA PREPARE 'open'";
    sql::run(&s1, &[prepare]).await?;
    sql::run(&s2, &["SET sql_log_bin=0", "CREATE USER only_here"]).await?;
    let ledger = Ledger::start(&s1, 4).await?;

    // An empty server seeds itself, from a busy source in observe mode.
    ledger
        .during(async {
            restart_with_seed_request(&play, "s2").await?;
            logs(&play, "replacing the server's data").await
        })
        .await?;
    // The coordinator may not even have heard that it began.
    wait::until("the request is complete", SOON, async || {
        let now = http::json(&s2.agent.http, "/v1/status").await?;
        ensure!(now["seeding"].is_null() && now["serving"] == true, "{now}");
        Ok(())
    })
    .await?;
    let only_here = "SELECT COUNT(*) FROM mysql.user WHERE User='only_here'";
    ensure!(sql::number(&s2, only_here).await? == 1, "an account was dropped without confirmation");
    sql::run(&s2, &["SET sql_log_bin=0", "DROP USER only_here"]).await?;
    let huge = "SELECT CRC32(body) FROM shop.huge_row";
    ensure!(
        sql::number(&s1, huge).await? == sql::number(&s2, huge).await?,
        "the large value differs"
    );
    sql::run(&s1, &["DROP TABLE shop.huge_row"]).await?;
    http::applied(&s2.agent.http, &http::token(&s1.agent.http).await?, SOON / 2).await?;
    operator::promotable(&play, "s2").await?;

    // A replica is the donor.
    let refused =
        subcommand(&play, &["member", "rebuild", "s3"]).await.err().context("no confirmation")?;
    ensure!(refused.to_string().contains("PLM541"), "{refused}");
    for (name, from, why) in [("s1", "s2", "is the source"), ("s3", "s3", "not another member")] {
        let refused = rebuild(&play, name, &["--from", from]).await.err().context(why)?;
        ensure!(refused.to_string().contains(why), "{refused}");
    }
    rebuild(&play, "s3", &["--from", "s2", "--parallel", "2"]).await?;
    sql::run(&s1, &["XA COMMIT 'open'", "INSERT INTO shop.a_child VALUES (3, 1)"]).await?;
    let book = ledger.stop().await?;
    compare::caught_up(&play).await?;
    verify::equal(&play).await?;
    for replica in [&s2, &s3] {
        book.check(replica).await?;
        data::check_rest(&s1, replica, flavor).await?;
    }

    // The seeded replica takes over, with the source's GTIDs. The old source has a transaction that cannot be undone.
    subcommand(&play, &["protect", "on"]).await?;
    operator::protected(&play, "").await?;
    operator::promotable(&play, "s3").await?;
    let gtids = sql::gtids(&s1, flavor).await?;
    subcommand(&play, &["switchover", "--to", "s3"]).await?;
    operator::protected(&play, "s1").await?;
    ensure!(
        sql::gtids(&s3, flavor).await? == gtids,
        "{gtids} became {}",
        sql::gtids(&s3, flavor).await?
    );
    rebuild_a_former_source(&play, flavor).await?;
    play.end().await
}

/// `s3` is the source, and runs DDL that never reaches the log.
async fn rebuild_a_former_source(play: &Playground, flavor: Flavor) -> Result<()> {
    let s3 = play.server("s3")?;
    operator::promotable(play, "s2").await?;
    let mut client = sql::connect(&s3).await?;
    play.signal("s3-agent", Signal::Kill).await?;
    let lost =
        tokio::spawn(async move { client.query_drop("CREATE TABLE shop.lost (a INT)").await });
    let waits = "SELECT id FROM information_schema.processlist WHERE state LIKE '%semi-sync ACK%'";
    wait::until("the DDL waits", SOON, async || sql::number(&s3, waits).await).await?;
    play.signal("s3", Signal::Kill).await?;
    ensure!(lost.await?.is_err(), "it was acknowledged");
    operator::status(play, "a failover", |now| now["source"] != "s3").await?;
    operator::start(play, &["s3", "s3-agent"]).await?;
    operator::alarm(play, "PLM744", "s3").await?;
    rebuild(play, "s3", &[]).await?;
    let source = play.server(&operator::protected(play, "s3").await?)?;
    sql::run(&source, &["INSERT INTO shop.a_child VALUES (4, 1)"]).await?;
    operator::promotable(play, "s3").await?;
    let found = verify::verify(play, &["--replica", "s3"]).await?;
    ensure!(found.code == Some(0), "{found:#?}");
    let errant = sql::gtids(&s3, flavor).await?;
    let own = match flavor {
        Flavor::Mariadb => "-3-".to_owned(),
        Flavor::Mysql => sql::rows::<String>(&s3, "SELECT @@server_uuid").await?.concat(),
    };
    ensure!(!errant.contains(&own), "it still has the lost transaction's GTID: {errant}");
    Ok(())
}

const SLOW: [&str; 5] = ["--max-rate", "20K", "--parallel", "1", "--no-wait"];

/// Waits until an attempt after the first `attempts_before` is copying, and checks that `s2` is out of service.
async fn copying(play: &Playground, attempts_before: usize) -> Result<usize> {
    let attempts = wait::until("another attempt", SOON, async || {
        let attempts = play.words("s2-agent").matches("replacing the server's data").count();
        let status = http::json(&play.server("s2")?.agent.http, "/v1/status").await?;
        ensure!(
            attempts > attempts_before && status["seeding"]["bytes"].as_u64() > Some(0),
            "{status}"
        );
        ensure!(status["seeding"]["phase"] == "copying", "{status}");
        Ok(attempts)
    })
    .await?;
    let member =
        seeding(play, "the coordinator shows it", |now| now["eta_seconds"].is_u64()).await?;
    ensure!(member["serving"] == false && member["promotable"] == false, "{member}");
    ensure!(
        member["seeding"]["from"] == "s1" && member["seeding"]["tables_total"].as_u64() > Some(2),
        "{member}"
    );
    let (code, _) = http::get(&play.server("s2")?.agent.http, "/v1/role?is=replica").await?;
    ensure!(code == 503, "a load balancer would read there");
    Ok(attempts)
}

async fn an_interrupted_copy_continues_and_never_serves(flavor: Flavor) -> Result<()> {
    let short_logs =
        ["--agent-option", "segment = \"64KiB\"", "--agent-option", "keep_bytes = \"256KiB\""];
    let play =
        Playground::start_with_witness(flavor, &[&short_logs[..], &NO_REPAIR].concat()).await?;
    let (s1, s2) = (play.server("s1")?, play.server("s2")?);
    let fill = "INSERT INTO d.keyless SELECT n, filler FROM d.keyless";
    sql::run(&s1, &["CREATE DATABASE d", "CREATE TABLE d.other (id INT PRIMARY KEY)"]).await?;
    // First, because a replica that is found to lack a table honors no token.
    compare::caught_up(&play).await?;
    let mut setup = vec![
        "SET sql_log_bin=0",
        "CREATE TABLE d.keyless (n INT, filler TEXT)",
        "INSERT INTO d.keyless VALUES (1, REPEAT('a', 1000)), (2, REPEAT('b', 999)), (3, REPEAT('c', 998))",
    ];
    // 12 MB: more than the sockets hold, so that the scan keeps its metadata lock.
    setup.extend([fill; 12]);
    setup.extend(["SET @n=0", "UPDATE d.keyless SET n=(@n:=@n+1)", "ANALYZE TABLE d.keyless"]);
    sql::run(&s1, &setup).await?;
    sql::run(&s2, &["INSERT INTO d.other VALUES (1)", "CREATE USER stale"]).await?;
    sql::run(&s1, &["INSERT INTO d.other VALUES (1)"]).await?;
    operator::alarm(&play, "PLM501", "").await?;
    let ledger = Ledger::start(&s1, 2).await?;

    rebuild(&play, "s2", &SLOW).await?;
    let mut attempts = copying(&play, 0).await?;
    logs_are_kept(&play).await?;
    subcommand(&play, &["accept", "--replica", "s2"]).await?;
    ensure!(
        subcommand(&play, &["switchover", "--to", "s2"]).await.is_err(),
        "a half-seeded server was promoted"
    );
    for process in ["s2-agent", "s2", "s1-agent"] {
        play.signal(process, Signal::Kill).await?;
        play.restart(process).await?;
        attempts = copying(&play, attempts).await?;
    }
    // An instant ALTER gives the reader no error, and waits for its lock unless the reader gives way.
    scanning(&play).await?;
    sql::run(&s1, &["SET lock_wait_timeout=20", "ALTER TABLE d.keyless ADD added INT DEFAULT 5"])
        .await?;
    logs(&play, "ALTER TABLE ran on table `d`.`keyless`").await?;
    copying(&play, attempts).await?;

    // Without the request, the server's own checkpoint keeps the applier away.
    subcommand(&play, &["member", "rebuild", "s2", "--cancel"]).await?;
    operator::alarm(&play, "PLM508", "incomplete copy").await?;

    finish_despite_locks(&play, ledger).await?;
    play.end().await
}

/// `s2` is half seeded.
async fn finish_despite_locks(play: &Playground, ledger: Ledger) -> Result<()> {
    let (s1, s2) = (play.server("s1")?, play.server("s2")?);
    // A table that is written all the time, and that an open transaction keeps from being locked, is refused by name.
    sql::run(&s1, &["CREATE TABLE d.hot (n INT, filler TEXT) ENGINE=MyISAM"]).await?;
    sql::run(&s1, &["INSERT INTO d.hot SELECT n, filler FROM d.keyless LIMIT 300"]).await?;
    let mut writer = sql::connect(&s1).await?;
    writer.query_drop("BEGIN").await?;
    let writing = async {
        while writer.query_drop("UPDATE d.hot SET n=n+1 LIMIT 1").await.is_ok() {
            tokio::time::sleep(Duration::from_millis(5)).await;
        }
    };
    let refused = tokio::select! {
        done = rebuild(play, "s2", &["--max-rate", "100K"]) => done.err().context("it was copied")?.to_string(),
        () = writing => "the writer has failed".to_owned(),
    };
    ensure!(
        refused.contains("PLM543") && refused.contains("stopped") && refused.contains("`d`.`hot`"),
        "{refused}"
    );

    drop(writer);

    // The scan is interrupted and goes on where it was. DDL on a table that is already copied does no harm.
    let before = play.words("s2-agent").matches("replacing the server's data").count();
    rebuild(play, "s2", &["--max-rate", "3M", "--parallel", "1", "--no-wait"]).await?;
    seeding(play, "all but one table", |now| now["bytes"].as_u64() > Some(1 << 20))
        .await
        .map(drop)?;
    sql::run(
        &s1,
        &[
            "SET lock_wait_timeout=20",
            "LOCK TABLES d.keyless WRITE",
            "UNLOCK TABLES",
            "TRUNCATE d.hot",
        ],
    )
    .await?;
    operator::promotable(play, "s2").await?;
    let attempts = play.words("s2-agent").matches("replacing the server's data").count();
    ensure!(attempts == before + 1, "it started over");
    let book = ledger.stop().await?;
    compare::caught_up(play).await?;
    verify::equal(play).await?;
    book.check(&s2).await?;
    ensure!(
        sql::number(&s2, "SELECT COUNT(*) FROM mysql.user WHERE User='stale'").await? == 0,
        "an account stayed"
    );

    // A request without confirmation leaves a server with data alone.
    sql::run(&s2, &["SET sql_log_bin=0", "DELETE FROM plimsoll.checkpoint"]).await?;
    restart_with_seed_request(play, "s2").await?;
    operator::alarm(play, "PLM541", "d, ledger").await?;
    book.check(&s2).await?;
    Ok(())
}

/// While `s2` is seeded, its own log and the source's outgrow their limit.
async fn logs_are_kept(play: &Playground) -> Result<()> {
    let s1 = play.server("s1")?;
    let insert =
        format!("INSERT INTO d.bulk VALUES (CONCAT({}))", ["RANDOM_BYTES(1024)"; 50].join(","));
    sql::run(
        &s1,
        &[&["CREATE TABLE d.bulk (v BLOB)"], &[&*insert; 10][..], &["DROP TABLE d.bulk"]].concat(),
    )
    .await?;
    for server in [s1, play.server("s2")?] {
        wait::until("s2 holds the log", SOON, async || {
            let log = super::storage::retention::log(&server).await?;
            ensure!(
                log["held_by"][0]["name"] == "s2" && log["held_bytes"].as_u64() > Some(0),
                "{log}"
            );
            Ok(())
        })
        .await?;
    }
    Ok(())
}

/// Waits until the source's agent is in the middle of reading `d.keyless`.
async fn scanning(play: &Playground) -> Result<()> {
    let query = "SELECT id FROM information_schema.processlist WHERE info LIKE 'SELECT%`d`.`keyless`%' \
                 AND id <> CONNECTION_ID()";
    let s1 = play.server("s1")?;
    wait::until("the scan runs", SOON, async || sql::number(&s1, query).await).await.map(drop)
}
