//! Which positions a reader can continue from, and which are refused.

use std::time::Duration;

use mysql_async::Row;
use mysql_async::prelude::Queryable;
use tokio::time::timeout;

use super::dump::{self, Dump, Event, XID};
use super::{FIRST_FILE, ORDERS, create_shop, insert, listed, refused};
use crate::servers::commits::members::{coordinator_knows_the_last_commit, replicas_are_gone};
use crate::servers::storage::retention::{self, begins_behind};
use crate::support::native_replica::{NativeReplica, change_source};
use crate::support::operator::{self, SOON};
use crate::support::playground::Server;
use crate::support::storage::{Kind, Storage};
use crate::support::{
    Context, Flavor, Playground, Result, Signal, compare, ensure, http, on_both_flavors, programs,
    run, sql, wait,
};

on_both_flavors! {
    #[long_on_mysql] a_reader_continues_at_every_transaction_on_any_member,
    #[long_on_mysql] nothing_uncommitted_is_served,
    retention_waits_for_a_kept_reader_and_refuses_others,
    #[long_on_mysql] a_connected_reader_keeps_its_file,
    #[long_on_mysql] the_archive_serves_what_retention_has_deleted,
    #[long_on_mysql] a_position_that_a_forced_promotion_gave_up_is_refused,
    a_replica_of_the_source_moves_to_the_binlog_port;
    mariadb:
        mariadb_binlog_notices_a_missing_file
}

const SHORT_LOGS: [&str; 4] =
    ["--agent-option", "segment = \"64KiB\"", "--agent-option", "keep_bytes = \"256KiB\""];

fn commits(events: &[Event]) -> Vec<&Event> {
    events.iter().filter(|event| event.kind() == XID).collect()
}

async fn a_reader_continues_at_every_transaction_on_any_member(flavor: Flavor) -> Result<()> {
    let play = Playground::start_pair(flavor, &SHORT_LOGS[..2]).await?;
    let (s1, s2) = (play.server("s1")?, play.server("s2")?);
    create_shop(&s1).await?;
    // The last is larger than a packet.
    let sizes = [10, 30_000, 2_000_000, 10, 17_000_000];
    for (round, (source, next)) in [(&s1, "s2"), (&s2, "s1")].into_iter().enumerate() {
        sql::run(source, &["SET GLOBAL max_allowed_packet = 67108864"]).await?;
        for (index, size) in sizes.into_iter().enumerate().take(4 + round) {
            let id = 10 * round + index;
            let insert = format!("INSERT INTO shop.orders VALUES ({id}, REPEAT('x', {size}))");
            let rotate = if index == 2 { "FLUSH NO_WRITE_TO_BINLOG BINARY LOGS" } else { "DO 1" };
            sql::run(source, &[&insert, rotate]).await?;
        }
        if round == 0 {
            operator::switchover(&play, next).await?;
        }
    }
    let all = dump::events(&s1.binlog_port(), FIRST_FILE).await?;
    let all = commits(&all);
    ensure!(all.len() == 9, "{} transactions", all.len());
    for (index, commit) in all.iter().enumerate() {
        let at = [&s1, &s2][index % 2].binlog_port();
        let rest = dump::events(&at, &commit.end).await.context(commit.end.clone())?;
        ensure!(commits(&rest) == all[index + 1..], "after {}", commit.end);
    }
    let (file, offset) = all[1].end.split_once(':').context("no offset")?;
    let offset: u64 = offset.parse()?;
    for (position, words) in [
        (format!("{file}:{}", offset - 1), "is not the start of an event"),
        (format!("{file}:{}", 1 << 30), "after the end of its file"),
        ("plimsoll.00000000000000000002:4".to_owned(), "there is no file"),
        ("plimsoll.00000000000009000000:4".to_owned(), "after the binlog's end"),
        ("other-bin.000007:4".to_owned(), "is not in this binlog"),
    ] {
        refused(dump::events(&s1.binlog_port(), &position).await, &["1236", words, "PLM320"])?;
    }
    play.end().await
}

/// The source's log has the transaction, and then a failover discards it.
async fn nothing_uncommitted_is_served(flavor: Flavor) -> Result<()> {
    let play = Playground::start_with(flavor, &["--promote", "auto"]).await?;
    let s1 = play.source()?;
    create_shop(&s1).await?;
    insert(&s1, 1).await?;
    compare::caught_up(&play).await?;
    let mut reader = Dump::open(&s1.binlog_port(), FIRST_FILE, 77).await?;
    let position = reader.until(|event| event.kind() == XID).await?.pop().context("no event")?.end;
    operator::stop(&play, &["s2-agent", "s3-agent"], Signal::Kill).await?;
    let (written, mut writer) = (sql::binlog_end(&s1, flavor).await?, sql::connect(&s1).await?);
    let large = "INSERT INTO shop.orders VALUES (2, REPEAT('x', 900000)), (3, REPEAT('x', 900000))";
    let waiting = tokio::spawn(async move { writer.query_drop(large).await });
    wait::until("the source has logged it", SOON, async || {
        ensure!(sql::binlog_end(&s1, flavor).await? != written, "not yet");
        Ok(())
    })
    .await?;
    let early = timeout(Duration::from_secs(1), reader.next()).await;
    ensure!(early.is_err(), "the reader got {:?}", early.map(|got| got.map(|got| got.is_some())));
    operator::stop(&play, &["s1", "s1-agent"], Signal::Kill).await?;
    ensure!(waiting.await?.is_err(), "it was committed without a quorum");
    operator::start(&play, &["s2-agent", "s3-agent"]).await?;
    let source = play.server(&operator::protected(&play, "s1").await?)?;
    insert(&source, 4).await?;
    let rest = dump::events(&source.binlog_port(), &position).await?;
    ensure!(commits(&rest).len() == 1 && !rest.iter().any(|event| event.has("xxxx")), "{rest:?}");
    play.end().await
}

async fn with_bulk_table(flavor: Flavor, arguments: &[&str]) -> Result<(Playground, Server)> {
    let play = Playground::start_pair(flavor, &[&SHORT_LOGS, arguments].concat()).await?;
    let source = play.source()?;
    let table = "CREATE TABLE test.bulk (id INT AUTO_INCREMENT PRIMARY KEY, v BLOB)";
    sql::run(&source, &["CREATE DATABASE IF NOT EXISTS test", table]).await?;
    Ok((play, source))
}

const BULK: &str = "SELECT COUNT(*) FROM test.bulk";

async fn retention_waits_for_a_kept_reader_and_refuses_others(flavor: Flavor) -> Result<()> {
    let (play, source) = with_bulk_table(flavor, &[]).await?;
    let (s2, native) = (play.server("s2")?, NativeReplica::start(flavor).await?);
    operator::subcommand(&play, &["reader", "keep", "900"]).await?;
    for _ in 0..3 {
        retention::write_and_await_rotation(&source).await?;
    }
    wait::until("the reader holds the log", SOON, async || {
        let log = retention::log(&s2).await?;
        ensure!(log["held_by"][0]["name"] == "binlog-900" && log["first"] == 1, "{log}");
        Ok(())
    })
    .await?;
    native.set_position("").await?;
    native.follow(&s2.binlog_port()).await?;
    native.shows(BULK, &[120]).await?;
    // It asks for its new position.
    native.follow(&s2.binlog_port()).await?;
    begins_behind(&s2, 1).await?;
    refused(dump::events(&s2.binlog_port(), FIRST_FILE).await, &["1236", "retention has deleted"])?;
    let first = wait::until("retention has finished", SOON, async || {
        let (files, events) =
            (listed(&s2.binlog_port()).await?, dump::events(&s2.binlog_port(), "").await?);
        ensure!(
            !commits(&events).is_empty() && events[0].end == format!("{}:4", files[0]),
            "{files:?}"
        );
        Ok(files[0].clone())
    })
    .await?;
    ensure!(first != FIRST_FILE);

    native.stop().await?;
    operator::subcommand(&play, &["reader", "forget", "900"]).await?;
    refused(operator::subcommand(&play, &["reader", "forget", "900"]).await, &["nothing is kept"])?;
    let end = operator::status(&play, "any", |_| true).await?["commit_lsn"].as_u64();
    for _ in 0..3 {
        retention::write_and_await_rotation(&source).await?;
    }
    begins_behind(&s2, end.context("no commit LSN")? + 10).await?;
    native.follow(&s2.binlog_port()).await?;
    let error = native.stopped().await?;
    ensure!(error.contains("1236") && error.contains("retention has deleted"), "{error}");
    native.play.end().await?;
    play.end().await
}

async fn a_connected_reader_keeps_its_file(flavor: Flavor) -> Result<()> {
    let (play, source) = with_bulk_table(flavor, &[]).await?;
    let s2 = play.server("s2")?;
    let mut stalled = Dump::open(&s2.binlog_port(), FIRST_FILE, 77).await?;
    stalled.next().await?;
    // More than the connection's buffers take.
    let large = "INSERT INTO test.bulk (v) VALUES (REPEAT('x', 60000))";
    sql::run(&source, &[&format!("{large}{}", ", (REPEAT('x', 60000))".repeat(400))]).await?;
    let last = http::json(&source.agent.http, "/v1/status").await?["visible"].as_u64();
    let mut written = 1;
    while Some(retention::first(&source).await?) <= last {
        retention::write(&source).await?;
        written += 10;
        tokio::time::sleep(Duration::from_millis(300)).await;
    }
    for _ in 0..written {
        stalled.until(|event| event.kind() == XID).await?;
    }
    begins_behind(&s2, 1).await?;
    play.end().await
}

async fn the_archive_serves_what_retention_has_deleted(flavor: Flavor) -> Result<()> {
    let storage = Storage::start(Kind::Folder).await?;
    let archive = format!("archive = \"{}\"", storage.url());
    let (play, source) = with_bulk_table(flavor, &["--agent-option", &archive]).await?;
    let at = play.server("s2")?.binlog_port();
    let mut reader = Dump::open(&at, FIRST_FILE, 77).await?;
    let chunked =
        format!("INSERT INTO test.bulk (v) VALUES {}", ["(REPEAT('x', 60000))"; 40].join(","));
    retention::write(&source).await?;
    sql::run(&source, &[&chunked, "FLUSH NO_WRITE_TO_BINLOG BINARY LOGS"]).await?;
    for _ in 0..3 {
        retention::write(&source).await?;
    }
    sql::run(&source, &["CREATE DATABASE afterwards"]).await?;
    let live = reader.until(|event| event.has("afterwards")).await?;
    begins_behind(&play.server("s2")?, 30).await?;

    ensure!(dump::events(&at, FIRST_FILE).await? == live, "the archive has other bytes");
    let mut files: Vec<&str> =
        live.iter().filter_map(|event| event.end.split(':').next()).collect();
    files.dedup();
    wait::until("the archived files are listed", SOON, async || {
        let listed = listed(&at).await?;
        ensure!(listed.iter().take(files.len()).eq(&files), "{listed:?}, not {files:?}");
        Ok(())
    })
    .await?;
    let all = commits(&live);
    for index in [0, 9, 10, 11, 20] {
        let rest = dump::events(&at, &all[index].end).await?;
        ensure!(commits(&rest) == all[index + 1..], "after {}", all[index].end);
    }
    let native = NativeReplica::start(flavor).await?;
    native.set_position("").await?;
    native.follow(&at).await?;
    native.shows(BULK, &[200]).await?;
    native.play.end().await?;
    play.end().await
}

async fn a_position_that_a_forced_promotion_gave_up_is_refused(flavor: Flavor) -> Result<()> {
    let play = Playground::start(flavor).await?;
    let (s1, s2) = (play.source()?, play.server("s2")?);
    create_shop(&s1).await?;
    insert(&s1, 1).await?;
    compare::caught_up(&play).await?;
    operator::stop(&play, &["s2-agent", "s3-agent"], Signal::Kill).await?;
    replicas_are_gone(&play).await?;
    operator::subcommand(&play, &["quorum", "degrade", "--i-accept-data-loss"]).await?;
    insert(&s1, 2).await?;
    let events = dump::events(&s1.binlog_port(), FIRST_FILE).await?;
    let [kept, lost] = commits(&events)[..] else { anyhow::bail!("{events:?}") };
    let native = NativeReplica::start(flavor).await?;
    native.set_position("").await?;
    native.follow(&s1.binlog_port()).await?;
    native.shows(ORDERS, &[1, 2]).await?;
    coordinator_knows_the_last_commit(&play).await?;
    operator::stop(&play, &["s1-agent", "s1"], Signal::Kill).await?;
    operator::start(&play, &["s2-agent", "s3-agent"]).await?;
    let force = ["promote", "--force", "--to", "s2", "--yes"];
    wait::until("s2 takes over", SOON, async || operator::subcommand(&play, &force).await).await?;
    // On MariaDB, these reuse the lost transaction's sequence number.
    insert(&s2, 3).await?;
    insert(&s2, 4).await?;

    refused(dump::events(&s2.binlog_port(), &lost.end).await, &["1236", "forced promotion"])?;
    ensure!(commits(&dump::events(&s2.binlog_port(), &kept.end).await?).len() == 2);
    native.follow(&s2.binlog_port()).await?;
    let error = native.stopped().await?;
    ensure!(error.contains("1236") && error.contains("forced promotion"), "{error}");
    native.play.end().await?;
    play.end().await
}

/// By file and position in the source's own binlog.
async fn a_replica_of_the_source_moves_to_the_binlog_port(flavor: Flavor) -> Result<()> {
    let play = Playground::start_pair(flavor, &[]).await?;
    let (s1, s2, native) =
        (play.source()?, play.server("s2")?, NativeReplica::start(flavor).await?);
    let follow = sql::follow(&s1, flavor, &sql::binlog_end(&s1, flavor).await?);
    sql::run(&native.server, &[&follow, "START REPLICA"]).await?;
    create_shop(&s1).await?;
    insert(&s1, 1).await?;
    native.shows(ORDERS, &[1]).await?;
    native.stop().await?;
    // A new port resets the position, so the statement repeats it.
    let of_s1 = sql::binlog_end(&s1, flavor).await?;
    let follow = sql::follow(&s2.binlog_port(), flavor, &of_s1);
    insert(&s1, 2).await?;
    sql::run(&native.server, &[&follow, "START REPLICA"]).await?;
    native.shows(ORDERS, &[1, 2]).await?;
    operator::switchover(&play, "s2").await?;
    insert(&s2, 3).await?;
    sql::run(&native.server, &["STOP REPLICA", "START REPLICA"]).await?;
    native.shows(ORDERS, &[1, 2, 3]).await?;

    // Both servers have been the source now, and their files have the same names.
    let of_s2 = sql::binlog_end(&s2, flavor).await?;
    insert(&s2, 4).await?;
    let first = async |from: &str| Dump::open(&s2.binlog_port(), from, 77).await?.next().await;
    refused(first(&of_s1).await, &["1236"])?;
    let ours = sql::binlog_end(&s2.binlog_port(), flavor).await?;
    let advice = format!(
        "{} at position {}",
        ours.split(':').next().unwrap_or_default(),
        of_s2.rsplit(':').next().unwrap_or_default()
    );
    refused(first(&of_s2).await, &["1236", "more than one server", &advice])?;
    native.play.end().await?;
    play.end().await
}

#[test]
fn until_stops_where_it_does_at_a_server_on_11_8_mariadb() {
    run(Flavor::Mariadb, async |flavor| {
        let version = ["--server-version", "11.8"];
        let play = Playground::start_pair(flavor, &version).await?;
        let (source, native) = (play.source()?, NativeReplica::start_with(flavor, &version).await?);
        let at = play.server("s2")?.binlog_port();
        create_shop(&source).await?;
        let mut gtids = Vec::new();
        for id in 1..=4 {
            insert(&source, id).await?;
            gtids.push((sql::gtids(&source, flavor).await?, sql::binlog_end(&at, flavor).await?));
        }
        sql::run(&native.server, &[&change_source(&at, flavor)]).await?;
        for (condition, index, orders) in [
            ("SQL_BEFORE_GTIDS", 1, &[1][..]),
            ("master_gtid_pos", 2, &[1, 2, 3]),
            ("master_gtid_pos", 2, &[1, 2, 3]),
        ] {
            let (gtid, end) = &gtids[index];
            sql::run(
                &native.server,
                &["STOP REPLICA", &format!("START REPLICA UNTIL {condition}='{gtid}'")],
            )
            .await?;
            let position = wait::until("the replica stops", SOON, async || {
                let row: Row = sql::rows(&native.server, "SHOW REPLICA STATUS")
                    .await?
                    .pop()
                    .context("no row")?;
                let field = |name: &str| row.get::<String, _>(name).unwrap_or_default();
                ensure!(field("Slave_SQL_Running") == "No");
                Ok(format!("{}:{}", field("Relay_Master_Log_File"), field("Exec_Master_Log_Pos")))
            })
            .await?;
            native.shows(ORDERS, orders).await?;
            ensure!(index == 1 || position == *end, "{condition}: at {position}, not at {end}");
        }
        native.follow(&at).await?;
        native.shows(ORDERS, &[1, 2, 3, 4]).await?;
        native.play.end().await?;
        play.end().await
    });
}

async fn mariadb_binlog_notices_a_missing_file(flavor: Flavor) -> Result<()> {
    let play = Playground::start_pair(flavor, &[]).await?;
    let (source, at) = (play.source()?, play.server("s2")?.binlog_port());
    create_shop(&source).await?;
    let early = sql::gtids(&source, flavor).await?;
    sql::run(&source, &["SET gtid_domain_id = 5", "CREATE DATABASE idle_domain"]).await?;
    insert(&source, 1).await?;
    let before_file = sql::gtids(&source, flavor).await?;
    sql::run(&source, &["FLUSH NO_WRITE_TO_BINLOG BINARY LOGS"]).await?;
    insert(&source, 2).await?;
    let end = sql::binlog_end(&at, flavor).await?;
    let file = end.split(':').next().context("no file")?;
    let remote = || {
        let mut tool = programs::tool(&at, "", "mariadb-binlog")?;
        tool.current_dir(play.dir()).args(["--read-from-remote-server", file]);
        anyhow::Ok(tool)
    };
    programs::run(remote()?.arg("--raw")).await?;
    let copy = async |from: &str| {
        let mut tool = tokio::process::Command::new("mariadb-binlog");
        programs::run(tool.current_dir(play.dir()).args([
            "--no-defaults",
            "--start-position",
            from,
            file,
        ]))
        .await
    };
    refused(copy(&early).await, &["missing data"])?;
    ensure!(copy(&before_file).await?.contains("Write_rows"));
    ensure!(
        programs::run(remote()?.args(["--start-position", &before_file]))
            .await?
            .contains("Write_rows")
    );
    play.end().await
}
