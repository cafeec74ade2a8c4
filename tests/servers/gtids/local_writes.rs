//! What a replica logs under its own GTIDs.

use mysql_async::prelude::Queryable;

use super::{IDS, cluster, insert, promote};
use crate::servers::failover::former::is_source;
use crate::support::operator::{SOON, alarm, subcommand};
use crate::support::playground::Server;
use crate::support::{Flavor, Result, Signal, compare, ensure, http, on_both_flavors, sql, wait};

on_both_flavors!(a_write_during_the_promotion_is_not_hidden; mariadb: ddl_that_crash_recovery_logs_is_not_errant);

async fn runs(server: &Server, condition: &str) -> Result<u64> {
    let query = format!("SELECT ID FROM information_schema.PROCESSLIST WHERE {condition}");
    wait::until(condition, SOON, async || sql::number(server, &query).await).await
}

async fn a_write_during_the_promotion_is_not_hidden(flavor: Flavor) -> Result<()> {
    let play = cluster(flavor, &[]).await?;
    let (s1, s2) = (play.server("s1")?, play.server("s2")?);
    sql::run(&s1, &["CREATE TABLE d.gate (id INT)"]).await?;
    sql::run(&s1, &["XA START 'x'", "INSERT INTO d.t VALUES (2)", "XA END 'x'", "XA PREPARE 'x'"])
        .await?;
    compare::caught_up(&play).await?;
    let mut lock = sql::connect(&s2).await?;
    lock.query_drop("BEGIN; SELECT * FROM d.gate").await?;
    sql::run(&s1, &["ALTER TABLE d.gate ADD v INT"]).await?;
    runs(&s2, "STATE = 'Waiting for table metadata lock'").await?;
    play.signal("s1", Signal::Kill).await?;
    wait::until("s2 is being promoted", SOON, async || {
        let said = subcommand(&play, &["switchover", "--to", "s2", "--wait", "1"]).await;
        ensure!(http::json(&s2.agent.http, "/v1/status").await?["role"] == "source", "{said:?}");
        Ok(())
    })
    .await?;
    // The account bypasses read_only.
    insert(&s2, [1]).await?;
    lock.query_drop("ROLLBACK").await?;
    alarm(&play, "PLM531", "d.t").await?;
    ensure!(sql::number(&s2, "SELECT @@read_only").await? == 1, "it was opened");
    subcommand(&play, &["accept", "--replica", "s2"]).await?;
    is_source(&play, "s2").await?;
    // No attempt at the promotion has logged the open transaction under a new GTID.
    let events: Vec<mysql_async::Row> = sql::rows(&s2, "SHOW BINLOG EVENTS").await?;
    let prepares = events
        .iter()
        .filter(|row| row.get::<String, _>(2).is_some_and(|kind| kind == "XA_prepare"));
    ensure!(prepares.count() == usize::from(flavor == Flavor::Mysql), "{events:?}");
    sql::run(&s2, &["XA COMMIT 'x'"]).await?;
    ensure!(sql::rows::<u64>(&s2, IDS).await? == [1, 2]);
    play.end().await
}

/// MariaDB completes an ALTER TABLE at startup if it was killed after it replaced the table's files. The kill is repeated
/// until it falls there.
async fn ddl_that_crash_recovery_logs_is_not_errant(flavor: Flavor) -> Result<()> {
    let play = cluster(flavor, &[]).await?;
    let s1 = play.server("s1")?;
    insert(&s1, [1]).await?;
    for round in 0.. {
        ensure!(round < 100, "crash recovery never logged a statement");
        let s2 = play.server("s2")?;
        compare::caught_up(&play).await?;
        if !sql::gtids(&s2, flavor).await?.is_empty() {
            break;
        }
        let definition = play.dir().join("s2/d/t.frm");
        let content = move || std::fs::read(&definition).ok();
        let before = content();
        let kill = tokio::task::spawn_blocking(move || {
            let until = std::time::Instant::now() + SOON;
            while content().is_none_or(|now| Some(now) == before)
                && std::time::Instant::now() < until
            {}
            crate::support::playground::send(s2.pid, Signal::Kill)
        });
        sql::run(&s1, &[&format!("ALTER TABLE d.t ADD c{round} INT, ALGORITHM=COPY")]).await?;
        kill.await??;
        play.restart("s2").await?;
    }
    ensure!(sql::rows::<u64>(&promote(&play, "s2").await?, IDS).await? == [1]);
    compare::all_equal(&play).await?;
    play.end().await
}
