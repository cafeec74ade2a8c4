//! A native replica across changes of the source: it stays equal, stops with an error, or is named in an alarm.

use mysql_async::prelude::Queryable;

use super::{IDS, cluster, insert, no_alarm, promote, with_native_replica};
use crate::servers::failover::follows;
use crate::support::native_replica::{NativeReplica, change_source};
use crate::support::operator::{self, SOON, alarm, start, stop, subcommand};
use crate::support::{
    Context, Flavor, Playground, Result, Signal, bail, compare, ensure, on_both_flavors, programs,
    sql, wait,
};

on_both_flavors! {
    #[long] without_a_replica_binlog_nothing_is_missed_silently,
    #[long_on_mysql] with_a_replica_binlog_it_can_read_any_server,
    #[long_on_mysql] discarded_gtids_are_reported_and_not_used_again;
    mariadb:
        strict_mode_keeps_every_domain_and_marks_gaps,
        create_select_reaches_a_reader_of_a_replica_once;
    mysql:
        a_reader_that_was_never_seen_is_named_when_it_returns
}

async fn without_a_replica_binlog_nothing_is_missed_silently(flavor: Flavor) -> Result<()> {
    let (play, native) = with_native_replica(flavor).await?;
    let s1 = play.source()?;
    sql::run(&s1, &[&change_source(&native.server, flavor)]).await?;
    operator::promotable(&play, "s2").await?;
    let refused = subcommand(&play, &["switchover", "--to", "s2"])
        .await
        .err()
        .context("the inbound channel stayed behind")?;
    ensure!(refused.to_string().contains("replicates natively from"), "{refused}");
    sql::run(&s1, &["RESET REPLICA ALL"]).await?;

    // It returns to the former source after a long absence.
    stays_away(&play, &native).await?;
    let s2 = promote(&play, "s2").await?;
    native.follow(&s1).await?;
    insert(&s2, [1]).await?;
    stops_at_the_marker(&native, flavor, &[]).await?;
    alarm(&play, "PLM271", "server_id 900").await?;
    let config = operator::config(&play, "s1-agent");
    let said = operator::plimsoll(&["doctor", "--config", &config.to_string_lossy()]).await?;
    ensure!(said.contains("PLM271") && said.contains("PLM273"), "{said}");
    // That server's binlog then continues after a gap.
    promote(&play, "s1").await?;
    insert(&s1, [2]).await?;
    native.follow(&s1).await?;
    stops_at_the_marker(&native, flavor, &[]).await?;
    no_alarm(&play, "PLM271").await?;
    for (server, rows) in [(&s2, &[1][..]), (&s1, &[1, 2])] {
        native.follow(server).await?;
        native.shows(IDS, rows).await?;
    }

    // It lags at a switchover, and has a replication filter.
    stays_away(&play, &native).await?;
    if flavor == Flavor::Mariadb {
        sql::run(
            &native.server,
            &["SET GLOBAL replicate_wild_do_table='d.%', GLOBAL replicate_ignore_db='other'"],
        )
        .await?;
    }
    insert(&s1, [3, 4]).await?;
    insert(&promote(&play, "s2").await?, [5]).await?;
    native.follow(&s2).await?;
    stops_at_the_gap(&native, flavor, &[1, 2]).await?;
    // The former source still sends what it has logged.
    native.follow(&s1).await?;
    stops_at_the_marker(&native, flavor, &[1, 2, 3, 4]).await?;
    open_xa_survives_a_failover(&play, &native, "s1").await?;
    a_reader_that_stays_gets_everything(&play, &native).await?;
    tokio::try_join!(native.play.end(), play.end()).map(drop)
}

/// It reads s1, the source. A CDC tool would pass a gap without an error.
async fn a_reader_that_stays_gets_everything(
    play: &Playground,
    native: &NativeReplica,
) -> Result<()> {
    const NEW: &str = "SELECT id FROM d.t WHERE id BETWEEN 100 AND 199 ORDER BY id";
    operator::status(play, "the agent has seen the reader", |status| {
        status["members"][0]["replica_binlog"] == true
    })
    .await?;
    let s2 = promote(play, "s2").await?;
    insert(&s2, [101]).await?;
    native.shows(NEW, &[101]).await?;
    native.stop().await?;
    play.restart("s1-agent").await?;
    insert(&s2, [102]).await?;
    follows(play, "s1").await?;
    let s1 = promote(play, "s1").await?;
    insert(&s1, [103]).await?;
    native.follow(&s1).await?;
    native.shows(NEW, &[101, 102, 103]).await?;

    // One that polls is never seen, but it has an account.
    stays_away(play, native).await?;
    sql::run(&s1, &["CREATE USER cdc", "GRANT REPLICATION SLAVE ON *.* TO cdc"]).await?;
    insert(&promote(play, "s2").await?, [104]).await?;
    follows(play, "s1").await?;
    compare::caught_up(play).await?;
    native.follow(&s1).await?;
    native.shows(NEW, &[101, 102, 103, 104]).await?;
    compare::all_equal(play).await
}

/// Stops the reader, and leaves the source's agent as it is 10 minutes later.
async fn stays_away(play: &Playground, native: &NativeReplica) -> Result<()> {
    const DUMPS: &str =
        "SELECT ID FROM information_schema.PROCESSLIST WHERE COMMAND LIKE 'Binlog Dump%'";
    let source = play.source()?;
    let agent = format!("{}-agent", source.name);
    native.stop().await?;
    stop(play, &[&agent], Signal::Terminate).await?;
    wait::until("no dump is left", SOON, async || {
        let Some(id) = sql::rows::<u64>(&source, DUMPS).await?.pop() else { return Ok(()) };
        sql::run(&source, &[&format!("KILL {id}")]).await?;
        bail!("{id} was there")
    })
    .await?;
    drop(std::fs::remove_file(source.agent.log.with_file_name("discarded-gtids.json")));
    start(play, &[&agent]).await?;
    operator::protected(play, "").await.map(drop)
}

async fn strict_mode_keeps_every_domain_and_marks_gaps(flavor: Flavor) -> Result<()> {
    let (play, native) = with_native_replica(flavor).await?;
    let (s1, s2) = (play.server("s1")?, play.server("s2")?);
    for server in [&s1, &s2, &native.server] {
        sql::run(server, &["SET GLOBAL gtid_strict_mode=1"]).await?;
    }
    sql::run(&s1, &["SET gtid_domain_id=6", "INSERT INTO d.t VALUES (1)"]).await?;
    native.shows(IDS, &[1]).await?;
    stays_away(&play, &native).await?;
    let before = sql::gtids(&s1, flavor).await?;
    let after = sql::gtids(&promote(&play, "s2").await?, flavor).await?;
    ensure!(after == before, "{after} is not {before}");

    // The replica's sequence number passes the source's.
    follows(&play, "s1").await?;
    insert(&s2, [2]).await?;
    let last = sql::rows::<String>(&s2, "SELECT @@gtid_binlog_pos").await?.concat();
    sql::run(&s1, &["FLUSH PRIVILEGES"; 5]).await?;
    insert(&promote(&play, "s1").await?, [3]).await?;
    let state = sql::rows::<String>(&s1, "SELECT @@gtid_binlog_state").await?.concat();
    ensure!(last.split(',').all(|gtid| state.contains(gtid)), "{state} lacks {last}");
    ensure!(sql::number(&s1, "SELECT @@gtid_strict_mode").await? == 1);
    for (server, rows) in [(&s2, &[1, 2][..]), (&s1, &[1, 2, 3])] {
        native.follow(server).await?;
        native.shows(IDS, rows).await?;
    }
    tokio::try_join!(native.play.end(), play.end()).map(drop)
}

/// A replica's server commits the table before its rows.
async fn create_select_reaches_a_reader_of_a_replica_once(flavor: Flavor) -> Result<()> {
    let logging = NativeReplica::start_with(flavor, &["--server-option", "log-slave-updates=ON"]);
    let (play, native) = tokio::try_join!(cluster(flavor, &[]), logging)?;
    let (s1, s2) = (play.source()?, play.server("s2")?);
    native.follow(&s1).await?;
    // As after native replication, whose position mariadb-backup would record.
    sql::run(&s2, &["SET GLOBAL gtid_strict_mode=1", "SET GLOBAL gtid_slave_pos='0-1-1'"]).await?;
    operator::edit(&play, "s2-agent", "[agent.server]", "[agent.server]\nreplica_binlog = true")?;
    play.restart("s2-agent").await?;
    insert(&s1, [1, 2]).await?;
    native.shows(IDS, &[1, 2]).await?;
    let copy = async |name: &str, rest: &str| {
        sql::run(&s1, &[&format!("CREATE TABLE d.{name} SELECT * FROM d.t {rest}")]).await?;
        compare::caught_up(&play).await?;
        ensure!(sql::gtids(&s2, flavor).await? == sql::gtids(&s1, flavor).await?);
        anyhow::Ok(format!("SELECT id FROM d.{name} ORDER BY id"))
    };

    // It resumes after the statement, which it got from the source.
    copy("none", "LIMIT 0").await?;
    let first = copy("first", "").await?;
    native.shows(&first, &[1, 2]).await?;
    native.follow(&s2).await?;
    let second = copy("second", "").await?;
    native.shows(&second, &[1, 2]).await?;
    native.shows(&first, &[1, 2]).await?;

    // It stops between the table and the rows. The source would not send it the rows.
    sql::run(&native.server, &["SET GLOBAL gtid_strict_mode=1"]).await?;
    let third = copy("third", "").await?;
    let error = native.stopped().await?;
    ensure!(error.contains("out-of-order"), "{error}");
    native.follow(&s1).await?;
    let error = native.stopped().await?;
    ensure!(error.contains("1236"), "{error}");
    sql::run(&native.server, &["SET GLOBAL gtid_strict_mode=0"]).await?;
    native.follow(&s2).await?;
    native.shows(&third, &[1, 2]).await?;

    ensure!(sql::number(&s2, "SELECT @@gtid_strict_mode AND @@gtid_current_pos = ''").await? == 1);
    let before = sql::gtids(&s1, flavor).await?;
    ensure!(sql::gtids(&promote(&play, "s2").await?, flavor).await? == before);
    insert(&s2, [3]).await?;
    native.shows(IDS, &[1, 2, 3]).await?;
    native.shows(&third, &[1, 2]).await?;
    compare::all_equal(&play).await?;
    tokio::try_join!(native.play.end(), play.end()).map(drop)
}

async fn stops_at_the_gap(native: &NativeReplica, flavor: Flavor, rows: &[u64]) -> Result<()> {
    let error = native.stopped().await?;
    ensure!(error.contains(if flavor == Flavor::Mysql { "1236" } else { "PLM271" }), "{error}");
    ensure!(sql::rows::<u64>(&native.server, IDS).await? == rows, "it has passed the gap");
    Ok(())
}

/// MySQL's parallel replica names the failed statement only in the Performance Schema.
async fn stops_at_the_marker(native: &NativeReplica, flavor: Flavor, rows: &[u64]) -> Result<()> {
    let error = native.stopped().await?;
    let words = if flavor == Flavor::Mysql { "failed executing transaction" } else { "PLM271" };
    ensure!(error.contains(words), "{error}");
    let found = sql::rows::<u64>(&native.server, IDS).await?;
    ensure!(found == rows, "it has stopped with {found:?}");
    Ok(())
}

async fn open_xa_survives_a_failover(
    play: &Playground,
    native: &NativeReplica,
    next: &str,
) -> Result<()> {
    const NEW: &str = "SELECT id FROM d.t WHERE id > 9000 ORDER BY id";
    let old = play.source()?;
    native.follow(&old).await?;
    for id in [9001, 9002] {
        let xa = format!(
            "XA START 'x{id}'; INSERT INTO d.t VALUES ({id}); XA END 'x{id}'; XA PREPARE 'x{id}'"
        );
        sql::run(&old, &xa.split(';').collect::<Vec<_>>()).await?;
    }
    insert(&old, [9003]).await?;
    native.shows(NEW, &[9003]).await?;
    compare::caught_up(play).await?;
    play.signal(&old.name, Signal::Kill).await?;
    let new = promote(play, next).await?;
    native.follow(&new).await?;
    sql::run(&new, &["XA ROLLBACK 'x9002'", "XA COMMIT 'x9001'"]).await?;
    native.shows(NEW, &[9001, 9003]).await?;
    ensure!(sql::rows::<u64>(&new, NEW).await? == [9001, 9003]);
    // Both are still prepared there.
    play.restart(&old.name).await?;
    follows(play, &old.name).await?;
    compare::all_equal(play).await?;
    ensure!(sql::rows::<mysql_async::Row>(&old, "XA RECOVER").await?.is_empty());
    Ok(())
}

async fn with_a_replica_binlog_it_can_read_any_server(flavor: Flavor) -> Result<()> {
    let (play, native) = with_native_replica(flavor).await?;
    // The table was created without one.
    for agent in ["s1-agent", "s2-agent"] {
        operator::edit(&play, agent, "[agent.server]", "[agent.server]\nreplica_binlog = true")?;
        play.restart(agent).await?;
    }
    insert(&play.source()?, [0]).await?;
    sql::run(&play.source()?, &["DELETE FROM d.t"]).await?;
    compare::caught_up(&play).await?;
    // This takes a GTID that the log never has.
    sql::run(&play.server("s2")?, &["ANALYZE TABLE d.t"]).await?;
    let (s1, s2) = (play.server("s1")?, promote(&play, "s2").await?);
    let xa = [
        "XA START 'a'",
        "INSERT INTO d.t VALUES (1)",
        "XA END 'a'",
        "XA PREPARE 'a'",
        "XA COMMIT 'a'",
    ];
    sql::run(&s2, &xa).await?;
    sql::run(&s2, &["CREATE TABLE d.gate (id INT PRIMARY KEY)", "ALTER TABLE d.gate COMMENT 'x'"])
        .await?;
    native.shows(IDS, &[1]).await?;

    // A lock stops the applier within a batch, and the server crashes there.
    compare::caught_up(&play).await?;
    play.signal("s1-agent", Signal::Kill).await?;
    let mut lock = sql::connect(&s1).await?;
    lock.query_drop("BEGIN; SELECT * FROM d.gate FOR UPDATE").await?;
    insert(&s2, 2..=5).await?;
    sql::run(&s2, &["INSERT INTO d.gate VALUES (1)"]).await?;
    if flavor == Flavor::Mariadb {
        // As in a replayed binlog: an old sequence number must not pass for progress.
        sql::run(&s2, &["SET gtid_seq_no=1", "INSERT INTO d.gate VALUES (2)"]).await?;
    }
    insert(&s2, 6..=8).await?;
    play.restart("s1-agent").await?;
    native.shows(IDS, &[1, 2, 3, 4, 5]).await?;
    native.stop().await?;
    play.signal("s1", Signal::Kill).await?;
    play.restart("s1").await?;
    compare::all_equal(&play).await?;
    native.follow(&s1).await?;
    native.shows(IDS, &Vec::from_iter(1..=8)).await?;

    // A backup of the replica records the source's GTIDs.
    let dump =
        std::fs::read_to_string(programs::dump(&play, flavor, &play.server("s1")?, &["d"]).await?)?;
    let gtids = sql::gtids(&s2, flavor).await?;
    ensure!(dump.replace(['\n', '+'], "").contains(&format!("'{gtids}'")), "no {gtids} in {dump}");
    open_xa_survives_a_failover(&play, &native, "s1").await?;
    tokio::try_join!(native.play.end(), play.end()).map(drop)
}

async fn discarded_gtids_are_reported_and_not_used_again(flavor: Flavor) -> Result<()> {
    let (play, native) = with_native_replica(flavor).await?;
    let s1 = play.source()?;
    let seen = s1.agent.log.with_file_name("discarded-gtids.json");
    wait::until("the agent has seen the reader", SOON, async || Ok(std::fs::metadata(&seen)?))
        .await?;
    play.signal("s1-agent", Signal::Stop).await?;
    let writer = s1.clone();
    let in_flight = tokio::spawn(async move { insert(&writer, [1]).await });
    native.shows(IDS, &[1]).await?;
    let position = match flavor {
        Flavor::Mariadb => "SELECT @@gtid_slave_pos",
        Flavor::Mysql => "SELECT @@gtid_executed",
    };
    native.stop().await?;
    let held = sql::rows::<String>(&native.server, position).await?.concat();
    stop(&play, &["s1", "s1-agent"], Signal::Kill).await?;
    ensure!(in_flight.await?.is_err(), "the commit was acknowledged");
    promote(&play, "s2").await?;
    start(&play, &["s1", "s1-agent"]).await?;
    alarm(&play, "PLM270", "server_id 900").await?;

    // The record outlives the server's data and the agent.
    subcommand(&play, &["member", "rebuild", "s1", "--yes"]).await?;
    play.restart("s1-agent").await?;
    follows(&play, "s1").await?;
    insert(&promote(&play, "s1").await?, [2]).await?;
    ensure!(sql::gtids(&s1, flavor).await? != held, "{held} names a second transaction");
    native.follow(&s1).await?;
    native.shows(IDS, &[1, 2]).await?;
    alarm(&play, "PLM270", "--readers-checked").await?;
    let said = subcommand(&play, &["rejoin", "--replica", "s1", "--readers-checked"]).await?;
    ensure!(said.contains("server_id 900"), "{said}");
    no_alarm(&play, "PLM270").await?;
    compare::all_equal(&play).await?;
    tokio::try_join!(native.play.end(), play.end()).map(drop)
}

/// A MariaDB replica stops by itself.
async fn a_reader_that_was_never_seen_is_named_when_it_returns(flavor: Flavor) -> Result<()> {
    let (play, native) = tokio::try_join!(cluster(flavor, &[]), NativeReplica::start(flavor))?;
    let s1 = play.source()?;
    play.signal("s1-agent", Signal::Stop).await?;
    let writer = s1.clone();
    let in_flight = tokio::spawn(async move { insert(&writer, [1]).await });
    native.follow(&s1).await?;
    native.shows(IDS, &[1]).await?;
    native.stop().await?;
    stop(&play, &["s1", "s1-agent"], Signal::Kill).await?;
    ensure!(in_flight.await?.is_err(), "the commit was acknowledged");
    let s2 = promote(&play, "s2").await?;
    start(&play, &["s1", "s1-agent"]).await?;
    follows(&play, "s1").await?;
    play.restart("s1-agent").await?;
    native.follow(&s2).await?;
    alarm(&play, "PLM270", "server_id 900").await?;
    tokio::try_join!(native.play.end(), play.end()).map(drop)
}
