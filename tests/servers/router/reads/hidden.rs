//! Statements that do more than they say: views that write, and procedures that end early.

use std::time::Duration;

use mysql_async::prelude::Queryable;
use mysql_async::{Conn, Error};

use super::tokens::status;
use crate::servers::router::query::query;
use crate::servers::router::{STEP_TIMEOUT, connect, start};
use crate::servers::source::resume::waiting;
use crate::support::{
    Context, Flavor, Playground, Result, Signal, bail, compare, ensure, on_both_flavors, sql, wait,
};

on_both_flavors! {
    #[long_on_mysql] a_read_that_writes_is_never_repeated,
    what_a_call_leaves_is_known,
}

/// `h.w` is a view that adds a row to `h.t` each time it is read.
const VIEW: [&str; 4] = [
    "CREATE DATABASE h",
    "CREATE TABLE h.t (id INT AUTO_INCREMENT PRIMARY KEY)",
    "CREATE FUNCTION h.f() RETURNS INT DETERMINISTIC BEGIN INSERT INTO h.t VALUES (NULL); RETURN 1; END",
    "CREATE VIEW h.w AS SELECT h.f() AS one",
];
const READ: &str = "SELECT one FROM h.w";

/// The playground's user may write at replicas, whatever `read_only` says there.
async fn a_read_that_writes_is_never_repeated(flavor: Flavor) -> Result<()> {
    let play = Playground::start_with_witness(flavor, &["--routers", "1"]).await?;
    let (source, router) = (play.source()?, play.router()?);
    let mut conn = connect(&router).await?;
    for statement in VIEW {
        conn.query_drop(statement).await?;
    }
    compare::caught_up(&play).await?;
    for count in 1..=10 {
        match count % 2 {
            0 => drop(query(&router, READ, serde_json::json!([]), &[]).await?.ok()?),
            _ => conn.query_drop(READ).await?,
        }
        let rows = sql::number(&source, "SELECT COUNT(*) FROM h.t").await?;
        ensure!(rows == count, "{count} reads have written {rows} rows at the source");
    }
    compare::all_equal(&play).await.context("a read has written at a replica")?;

    // No replica is there, so that it runs at the source, and no quorum, so that it waits for its COMMIT.
    conn.query_drop("SET plimsoll_consistency = 'session'").await?;
    for name in ["s2-agent", "witness-1"] {
        play.signal(name, Signal::Stop).await?;
    }
    tokio::time::sleep(Duration::from_secs(3)).await;
    let reading = tokio::spawn(async move { conn.query_drop(READ).await });
    let look = format!("SELECT COUNT(*) FROM information_schema.processlist WHERE info = '{READ}'");
    wait::until("the read waits for its COMMIT", STEP_TIMEOUT, async || {
        ensure!(sql::number(&source, &look).await? == 1, "not there yet");
        ensure!(waiting(&source).await? > 0, "not in the binlog yet");
        Ok(())
    })
    .await?;
    play.signal(&source.name, Signal::Kill).await?;
    for name in ["s2-agent", "witness-1"] {
        play.signal(name, Signal::Continue).await?;
    }
    play.restart(&source.name).await?;
    match tokio::time::timeout(STEP_TIMEOUT, reading).await.context("it hangs")?? {
        Err(Error::Server(error)) if error.state == "08007" => {}
        other => bail!("it may have written, and the client hears {other:?}"),
    }
    let mut conn = connect(&router).await?;
    conn.query_drop("INSERT INTO h.t VALUES (NULL)").await.context("at the restarted source")?;
    compare::all_equal(&play).await?;
    let rows = sql::number(&play.source()?, "SELECT COUNT(*) FROM h.t").await?;
    ensure!(rows == 12, "11 reads and an INSERT have written {rows} rows");
    play.end().await
}

/// All but `makes` end with an error, after they have done something or nothing.
const PROCEDURES: [&str; 8] = [
    "CREATE DATABASE h",
    "CREATE TABLE h.t (id INT PRIMARY KEY)",
    "CREATE PROCEDURE h.nothing() SIGNAL SQLSTATE '45000' SET MESSAGE_TEXT = 'not today'",
    "CREATE PROCEDURE h.makes() CREATE TEMPORARY TABLE h.s SELECT 7 AS id",
    "CREATE PROCEDURE h.made() BEGIN CALL h.makes(); CALL h.nothing(); END",
    "CREATE PROCEDURE h.misses() BEGIN CALL h.makes(); CALL h.nowhere(); END",
    "CREATE PROCEDURE h.sets() BEGIN SET time_zone = '+05:00'; CALL h.nothing(); END",
    "CREATE PROCEDURE h.begins() BEGIN START TRANSACTION; INSERT INTO h.t VALUES (1); CALL h.nothing(); END",
];

async fn what_a_call_leaves_is_known(flavor: Flavor) -> Result<()> {
    let play = start(flavor).await?;
    let router = play.router()?;
    // MySQL counts every table that a session makes.
    sql::run(&play.source()?, &PROCEDURES).await?;
    compare::caught_up(&play).await?;
    for database in ["", "USE h"] {
        // Nothing: the session is as free as before, and can still ask what was wrong.
        let mut conn = connect(&router).await?;
        if !database.is_empty() {
            conn.query_drop(database).await?;
        }
        conn.query_drop("SET @a = 1").await?;
        conn.query_drop("SET time_zone = '+00:00'").await?;
        for _ in 0..3 {
            fails(&mut conn, "CALL h.nothing()", 1644).await?;
            let told: Vec<(String, u16, String)> = conn.query("SHOW WARNINGS").await?;
            ensure!(told.iter().any(|(_, code, _)| *code == 1644), "SHOW WARNINGS: {told:?}");
        }
        wait::until("its reads run at a replica again", STEP_TIMEOUT, async || {
            let rows: Option<u64> = conn.query_first("SELECT COUNT(*) FROM h.t").await?;
            ensure!(rows == Some(0), "{rows:?}");
            let at = status(&mut conn, "last_statement_at").await?;
            ensure!(at != "s1", "it is bound to the source");
            Ok(())
        })
        .await?;

        // A temporary table: its reads find it, whatever the error was, if there was one.
        for (call, error) in [("makes", 0), ("made", 1644), ("misses", 1305)] {
            let mut conn = connect(&router).await?;
            if !database.is_empty() {
                conn.query_drop(database).await?;
            }
            fails(&mut conn, &format!("CALL h.{call}()"), error).await?;
            let found: Option<u64> = conn.query_first("SELECT id FROM h.s").await?;
            ensure!(found == Some(7), "{call}: {found:?}");
        }

        // A setting: its reads go by it.
        fails(&mut conn, "CALL h.sets()", 1644).await?;
        let hour: Option<String> = conn.query_first("SELECT FROM_UNIXTIME(0)").await?;
        ensure!(hour.as_deref().is_some_and(|at| at.contains("05:00:00")), "{hour:?}");

        // A transaction: its reads see it, until it is rolled back.
        let mut conn = connect(&router).await?;
        fails(&mut conn, "CALL h.begins()", 1644).await?;
        for (expected, next) in [(1, "ROLLBACK"), (0, "DO 0")] {
            let rows: Option<u64> = conn.query_first("SELECT COUNT(*) FROM h.t").await?;
            ensure!(rows == Some(expected), "{rows:?} rows before {next}");
            conn.query_drop(next).await?;
        }
    }
    compare::all_equal(&play).await?;
    play.end().await
}

/// With this error; 0: not at all.
async fn fails(conn: &mut Conn, statement: &str, number: u16) -> Result<()> {
    match conn.query_drop(statement).await {
        Err(Error::Server(error)) if error.code == number => Ok(()),
        Ok(()) if number == 0 => Ok(()),
        other => bail!("{statement}: {other:?}"),
    }
}
