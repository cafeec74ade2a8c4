//! A change of source in the middle of long transactions, and with many scheduled events.

use std::time::Duration;

use mysql_async::Conn;
use mysql_async::prelude::Queryable;

use super::{ROWS, counter, lock_rows, with_large_table};
use crate::support::operator::{self, SOON};
use crate::support::playground::Server;
use crate::support::{
    Context, Flavor, Playground, Result, Signal, compare, ensure, http, on_both_flavors, sql, wait,
};

on_both_flavors! {
    #[long] a_failover_repeats_no_work,
    #[long_on_mysql] writes_do_not_wait_for_many_events,
    #[long_on_mysql] idle_readers_do_not_prevent_a_failover,
    #[long_on_mysql] backups_do_not_prevent_a_failover;
    mariadb:
        #[long] a_blocked_successor_is_given_up,
        row_locks_do_not_prevent_a_failover
}

/// Both replicas are in the middle of a large UPDATE, where they wait for the returned sessions.
async fn halfway(flavor: Flavor) -> Result<(Playground, Vec<(Server, Conn)>)> {
    let play = with_large_table(flavor).await?;
    let source = play.source()?;
    let mut blocked = Vec::new();
    for replica in play.replicas()? {
        let gate = lock_rows(&replica, "d.gate").await?;
        blocked.push((replica, gate));
    }
    let update = "UPDATE d.t SET n = n + 1";
    sql::run(&source, &["BEGIN", update, "UPDATE d.gate SET n = 1", update, "COMMIT"]).await?;
    for (replica, _) in &blocked {
        wait::until("the applier waits at the gate", SOON, async || {
            // The server refreshes this table only after 100 ms without a reader.
            tokio::time::sleep(Duration::from_millis(200)).await;
            let query =
                "SELECT COUNT(*) FROM information_schema.INNODB_TRX WHERE trx_state = 'LOCK WAIT'";
            ensure!(sql::number(replica, query).await? == 1);
            Ok(())
        })
        .await?;
    }
    Ok((play, blocked))
}

pub(super) async fn given_up(play: &Playground) -> Result<usize> {
    Ok(operator::subcommand(play, &["events"])
        .await?
        .matches("has not made its server writable")
        .count())
}

async fn each_row_was_updated_once(replica: &Server) -> Result<()> {
    wait::until("the transaction is applied", SOON, async || {
        ensure!(sql::number(replica, "SELECT COUNT(*) FROM d.t WHERE n = 2").await? == ROWS);
        Ok(())
    })
    .await?;
    // The agent and the server update a few rows of their own.
    let updated = counter(replica, "Handler_update").await?;
    ensure!((2 * ROWS..3 * ROWS).contains(&updated), "{} has updated {updated} rows", replica.name);
    Ok(())
}

async fn a_failover_repeats_no_work(flavor: Flavor) -> Result<()> {
    let (play, blocked) = halfway(flavor).await?;
    // As an ALTER TABLE would, it runs on the replicas for longer than a successor may go without progress.
    let long = "INSERT INTO d.gate VALUES (2, SLEEP(18 * @@GLOBAL.read_only))";
    sql::run(&play.source()?, &["SET binlog_format = STATEMENT", long]).await?;
    play.signal("s1", Signal::Kill).await?;
    operator::alarm(&play, "PLM748", "is being promoted").await?;
    let (replicas, gates): (Vec<Server>, Vec<Conn>) = blocked.into_iter().unzip();
    drop(gates);
    operator::protected(&play, "s1").await?;
    for replica in &replicas {
        each_row_was_updated_once(replica).await?;
    }
    wait::until("both have everything", SOON, async || {
        compare::equal(&replicas[0], &replicas[1]).await
    })
    .await?;
    ensure!(sql::number(&replicas[0], "SELECT COUNT(*) FROM d.gate").await? == 2);
    ensure!(given_up(&play).await? == 0);
    play.end().await
}

async fn a_blocked_successor_is_given_up(flavor: Flavor) -> Result<()> {
    let (play, mut blocked) = halfway(flavor).await?;
    play.signal("s1", Signal::Kill).await?;
    let status =
        operator::status(&play, "a successor is chosen", |now| now["source"] != "s1").await?;
    blocked.retain(|(replica, _)| status["source"] == replica.name);
    let (first, gate) = blocked.remove(0);
    operator::status(&play, "another is chosen", |now| now["source"] != first.name).await?;
    gate.disconnect().await?;
    operator::protected(&play, &first.name).await?;
    each_row_was_updated_once(&first).await?;
    wait::until("the history has it", SOON, async || {
        ensure!(given_up(&play).await? == 1);
        Ok(())
    })
    .await?;
    play.end().await
}

async fn idle_readers_do_not_prevent_a_failover(flavor: Flavor) -> Result<()> {
    let play = with_large_table(flavor).await?;
    let mut sessions = Vec::new();
    for replica in play.replicas()? {
        let (mut reader, bystander) =
            (sql::connect(&replica).await?, sql::connect(&replica).await?);
        reader.query_drop("BEGIN").await?;
        reader.query_drop("SELECT * FROM d.gate").await?;
        sessions.push((replica, reader, bystander));
    }
    // The binlog then says that each of the others took a minute.
    let migration = [
        "ALTER TABLE d.gate ADD note INT",
        "SET timestamp = UNIX_TIMESTAMP() - 60",
        "ALTER TABLE d.gate ADD a INT",
        "ALTER TABLE d.gate ADD b INT",
        "ALTER TABLE d.gate ADD c INT",
    ];
    sql::run(&play.source()?, &migration).await?;
    operator::alarm(&play, "PLM748", "a failover would take about 1").await?;
    play.signal("s1", Signal::Kill).await?;
    let status = operator::status(&play, "a replica takes writes", |now| {
        now["source"] != "s1" && now["protection"] == "protected" && now["healthy"] == true
    })
    .await?;
    for (replica, mut reader, mut bystander) in sessions {
        let is_killed = reader.query_drop("ROLLBACK").await.is_err();
        ensure!(is_killed == (status["source"] == replica.name), "{}: {is_killed}", replica.name);
        bystander.query_drop("DO 1").await?;
    }
    let successor = play.server(&operator::protected(&play, "s1").await?)?;
    sql::run(&successor, &["UPDATE d.gate SET note = 1"]).await?;
    ensure!(given_up(&play).await? == 0);
    play.end().await
}

/// Kills the source while each replica has a session with a lock. Only the successor's is ended.
async fn fails_over_despite(play: Playground, holders: Vec<(Server, Conn)>) -> Result<()> {
    play.signal("s1", Signal::Kill).await?;
    let status = wait::until("a replica takes writes", 2 * SOON, async || {
        let status = http::json(&play.coordinator()?, "/v1/status").await?;
        ensure!(
            status["source"] != "s1"
                && status["protection"] == "protected"
                && status["healthy"] == true,
            "{status}"
        );
        Ok(status)
    })
    .await?;
    let successor = play.server(status["source"].as_str().context("no source")?)?;
    for (replica, mut holder) in holders {
        let is_killed = holder.query_drop("DO 1").await.is_err();
        ensure!(is_killed == (replica.name == successor.name), "{}: {is_killed}", replica.name);
    }
    sql::run(&successor, &["UPDATE d.gate SET n = 7"]).await?;
    play.end().await
}

async fn row_locks_do_not_prevent_a_failover(flavor: Flavor) -> Result<()> {
    let (play, blocked) = halfway(flavor).await?;
    fails_over_despite(play, blocked).await
}

async fn backups_do_not_prevent_a_failover(flavor: Flavor) -> Result<()> {
    let play = with_large_table(flavor).await?;
    let mut backups = Vec::new();
    for replica in play.replicas()? {
        let mut backup = sql::connect(&replica).await?;
        backup.query_drop("FLUSH TABLES WITH READ LOCK").await?;
        backups.push((replica, backup));
    }
    fails_over_despite(play, backups).await
}

async fn writes_do_not_wait_for_many_events(flavor: Flavor) -> Result<()> {
    let play = Playground::start_pair(flavor, &[]).await?;
    let (source, successor) = (play.source()?, play.server("s2")?);
    let event = |number, status| {
        format!("CREATE EVENT d.e{number} ON SCHEDULE EVERY 1 DAY {status} DO DO 1")
    };
    let events: Vec<String> =
        (0..40).map(|number| event(number, if number < 38 { "" } else { "DISABLE" })).collect();
    sql::run(&source, &["CREATE DATABASE d", "CREATE TABLE d.t (id INT PRIMARY KEY)"]).await?;
    sql::run(&source, &events.iter().map(String::as_str).collect::<Vec<_>>()).await?;
    sql::run(&source, &["ALTER DATABASE d COLLATE ascii_bin"]).await?;
    compare::caught_up(&play).await?;
    operator::promotable(&play, "s2").await?;

    // Only MariaDB keeps its events in a table that a session can lock.
    let mut lock = sql::connect(&successor).await?;
    if flavor == Flavor::Mariadb {
        lock.query_drop("LOCK TABLES mysql.event READ").await?;
    }
    operator::switchover(&play, "s2").await?;
    sql::run(&successor, &["INSERT INTO d.t VALUES (1)"]).await?;
    play.restart("s2-agent").await?;
    lock.disconnect().await?;

    wait::until("only the source has enabled events", SOON, async || {
        let enabled = "SELECT COUNT(*) FROM information_schema.EVENTS WHERE STATUS = 'ENABLED'";
        let counts =
            [sql::number(&successor, enabled).await?, sql::number(&source, enabled).await?];
        ensure!(counts == [38, 0], "{counts:?}");
        let changed =
            "SELECT COUNT(*) FROM information_schema.EVENTS WHERE DATABASE_COLLATION = 'ascii_bin'";
        let counts =
            [sql::number(&successor, changed).await?, sql::number(&source, changed).await?];
        ensure!(flavor == Flavor::Mysql || counts == [0, 0], "another collation: {counts:?}");
        Ok(())
    })
    .await?;
    play.end().await
}
