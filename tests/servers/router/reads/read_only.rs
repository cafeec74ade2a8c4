//! Read-only transactions run on a replica, and behave as on one server.

use mysql_async::prelude::Queryable;
use mysql_async::{Conn, Error};

use super::tokens::status;
use crate::servers::router::clients::{python, run, script};
use crate::servers::router::{STEP_TIMEOUT, connect};
use crate::support::playground::Server;
use crate::support::{Context, Flavor, Playground, Result, compare, ensure, sql, wait};

const START: &str = "START TRANSACTION READ ONLY";
const COUNT: &str = "SELECT COUNT(*) FROM r.t";
const ADD_ROW: &str = "INSERT INTO r.t VALUES ()";

pub async fn transactions_run_on_the_replica(play: &Playground, flavor: Flavor) -> Result<()> {
    let setup = [
        "CREATE DATABASE r",
        "CREATE TABLE r.t (id INT AUTO_INCREMENT PRIMARY KEY)",
        "CREATE FUNCTION r.same(n INT) RETURNS INT DETERMINISTIC RETURN n",
        "INSERT INTO r.t VALUES (), (), ()",
    ];
    sql::run(&play.source()?, &setup).await?;
    compare::caught_up(play).await?;
    a_cursor_outlives_its_transaction(play).await.context("cursor")?;
    let replica = play.server("s2")?;
    let logged = sql::binlog_end(&replica, flavor).await?;
    every_form_keeps_one_snapshot(play).await.context("forms")?;
    ensure!(sql::binlog_end(&replica, flavor).await? == logged, "the replica has logged something");
    boundaries_are_those_of_a_server(play).await.context("boundaries")?;
    a_statement_for_the_source_moves_the_transaction_or_fails(play).await.context("moves")?;
    a_lost_snapshot_is_reported(play).await.context("lost replica")
}

/// Restarts the router.
pub async fn transactions_can_be_kept_on_the_source(play: &Playground) -> Result<()> {
    crate::servers::router::login::tls::restart_with(play, "transactions_on_replicas = false\n")
        .await?;
    let mut conn = connect(&play.router()?).await?;
    for (begin, expected) in [("DO 0", "s2"), (START, "s1")] {
        wait::until("the read runs where it belongs", STEP_TIMEOUT, async || {
            conn.query_drop(begin).await?;
            conn.query_drop(COUNT).await?;
            ensure!(status(&mut conn, "last_statement_at").await? == expected, "{begin}");
            Ok(())
        })
        .await?;
    }
    Ok(())
}

/// Begins a transaction that has read `table` on s2. One may begin on the source while s2 is behind.
pub async fn begin_on_replica(conn: &mut Conn, begin: &[&str], table: &str) -> Result<u64> {
    wait::until("a transaction runs on the replica", STEP_TIMEOUT, async || {
        conn.query_drop("ROLLBACK").await?;
        for statement in begin {
            conn.query_drop(*statement).await?;
        }
        let rows = number(conn, &format!("SELECT COUNT(*) FROM {table}")).await?;
        ensure!(status(conn, "last_statement_at").await? == "s2", "{begin:?} is at the source");
        Ok(rows)
    })
    .await
}

async fn number(conn: &mut Conn, query: &str) -> Result<u64> {
    conn.query_first(query).await.with_context(|| query.to_owned())?.context("no row")
}

async fn fails_with(conn: &mut Conn, statement: &str, code: u16) -> Result<()> {
    let done = conn.query_drop(statement).await;
    ensure!(matches!(&done, Err(Error::Server(e)) if e.code == code), "{statement}: {done:?}");
    Ok(())
}

async fn every_form_keeps_one_snapshot(play: &Playground) -> Result<()> {
    let router = play.router()?;
    let mut writer = connect(&router).await?;
    let forms: [&[&str]; 5] = [
        &[START],
        &["START TRANSACTION WITH CONSISTENT SNAPSHOT, READ ONLY"],
        &["SET TRANSACTION READ ONLY", "BEGIN"],
        &["SET autocommit=0", "SET TRANSACTION READ ONLY"],
        &["SET SESSION TRANSACTION READ ONLY", "SET autocommit=0"],
    ];
    for begin in forms {
        let mut conn = connect(&router).await?;
        let rows = begin_on_replica(&mut conn, begin, "r.t").await?;
        writer.query_drop(ADD_ROW).await?;
        compare::caught_up(play).await?;
        fails_with(&mut conn, ADD_ROW, 1792).await?;
        for statement in ["SAVEPOINT a", "SET time_zone='+03:00'", "SET @n=0", "ROLLBACK TO a"] {
            conn.query_drop(statement).await.context(statement)?;
        }
        let found = [
            number(&mut conn, COUNT).await?,
            conn.exec_first("SELECT COUNT(*) FROM r.t WHERE id > ?", (0,))
                .await?
                .context("no row")?,
            number(&mut conn, "SELECT COUNT(r.same(id)) FROM r.t WHERE id > @n").await?,
        ];
        ensure!(found == [rows; 3], "{begin:?}: {found:?} in a snapshot of {rows}");
        let hour = number(&mut conn, "SELECT HOUR(FROM_UNIXTIME(0)) FROM r.t LIMIT 1").await?;
        ensure!(hour == 3 && status(&mut conn, "last_statement_at").await? == "s2", "{begin:?}");
        conn.query_drop("COMMIT").await?;
        ensure!(number(&mut conn, COUNT).await? == rows + 1, "{begin:?}: after its COMMIT");
        conn.query_drop("COMMIT").await?;
        if begin[0].contains("SESSION") {
            conn.query_drop("SET SESSION TRANSACTION READ WRITE").await?;
        }
        conn.query_drop("DELETE FROM r.t WHERE id = 0").await.context("it is still read-only")?;
    }
    Ok(())
}

async fn boundaries_are_those_of_a_server(play: &Playground) -> Result<()> {
    let router = play.router()?;
    let (mut conn, mut writer) = (connect(&router).await?, connect(&router).await?);
    let committed = "SET TRANSACTION ISOLATION LEVEL READ COMMITTED";
    // How it begins, what follows, and whether the session is read-only afterwards.
    let cases: [(&[&str], &str, bool); 5] = [
        (&[START], "COMMIT AND CHAIN", true),
        (&[committed, START], "DO 0", true),
        (&[START], "START TRANSACTION READ WRITE", false),
        // The replica applies this only if the transaction has released its metadata lock.
        (&[START], "ALTER TABLE r.t COMMENT 'changed'", false),
        (&["SET autocommit=0", START], "SET autocommit=1", false),
    ];
    for (begin, then, read_only) in cases {
        let rows = begin_on_replica(&mut conn, begin, "r.t").await?;
        conn.query_drop(then).await.context(then)?;
        writer.query_drop(ADD_ROW).await?;
        compare::caught_up(play).await?;
        ensure!(number(&mut conn, COUNT).await? == rows + 1, "the old snapshot after {then}");
        let wrote = conn.query_drop("DELETE FROM r.t WHERE id = 0").await;
        ensure!(wrote.is_err() == read_only, "after {then}: {wrote:?}");
    }
    for statement in ["SET TRANSACTION ISOLATION LEVEL SERIALIZABLE", START, COUNT] {
        conn.query_drop(statement).await?;
    }
    ensure!(status(&mut conn, "last_statement_at").await? == "s1", "it locks rows on the replica");
    Ok(conn.disconnect().await?)
}

async fn a_statement_for_the_source_moves_the_transaction_or_fails(
    play: &Playground,
) -> Result<()> {
    const NEEDS_BOTH: &str = "SELECT COUNT(*) INTO @rows FROM r.t";
    let router = play.router()?;
    let mut writer = connect(&router).await?;
    // The proof that nothing was committed has a time limit.
    let (mut conn, rows) = wait::until("an unchanged snapshot moves", STEP_TIMEOUT, async || {
        let mut conn = connect(&router).await?;
        let rows = begin_on_replica(&mut conn, &[START, "SAVEPOINT a"], "r.t").await?;
        conn.query_drop(NEEDS_BOTH).await?;
        Ok((conn, rows))
    })
    .await?;
    writer.query_drop(ADD_ROW).await?;
    let found = [number(&mut conn, "SELECT @rows").await?, number(&mut conn, COUNT).await?];
    ensure!(found == [rows; 2], "{found:?} in a snapshot of {rows}");
    conn.query_drop("RELEASE SAVEPOINT a").await?;
    fails_with(&mut conn, ADD_ROW, 1792).await?;

    begin_on_replica(&mut conn, &[START], "r.t").await?;
    writer.query_drop(ADD_ROW).await?;
    fails_with(&mut conn, NEEDS_BOTH, 1213).await?;
    for statement in [START, COUNT, NEEDS_BOTH, "COMMIT"] {
        conn.query_drop(statement).await.context("the retry")?;
        writer.query_drop(ADD_ROW).await?;
    }
    Ok(())
}

async fn a_lost_snapshot_is_reported(play: &Playground) -> Result<()> {
    let (mut conn, replica) = (connect(&play.router()?).await?, play.server("s2")?);
    let rows = begin_on_replica(&mut conn, &[START], "r.t").await?;
    kill_sessions(&replica).await?;
    fails_with(&mut conn, COUNT, 1213).await?;

    begin_on_replica(&mut conn, &[START], "r.t").await?;
    conn.query_drop("COMMIT AND CHAIN").await?;
    kill_sessions(&replica).await?;
    ensure!(number(&mut conn, COUNT).await? == rows, "it had no snapshot to lose");
    fails_with(&mut conn, ADD_ROW, 1792).await?;

    begin_on_replica(&mut conn, &[START], "r.t").await?;
    kill_sessions(&replica).await?;
    conn.query_drop("COMMIT").await.context("there is nothing to commit")
}

/// Returns when the router's connections to the server are gone.
async fn kill_sessions(server: &Server) -> Result<()> {
    let mut conn = sql::connect(server).await?;
    let others = "SELECT id FROM information_schema.processlist \
                  WHERE user = 'player' AND id <> CONNECTION_ID()";
    wait::until("the sessions have ended", STEP_TIMEOUT, async || {
        let ids: Vec<u64> = conn.query(others).await?;
        for id in &ids {
            conn.query_drop(format!("KILL {id}")).await?;
        }
        ensure!(ids.is_empty(), "{ids:?}");
        Ok(())
    })
    .await
}

/// `cursor.py` fetches one row in the transaction and the others after it.
async fn a_cursor_outlives_its_transaction(play: &Playground) -> Result<()> {
    let router = play.router()?;
    wait::until("a cursor is read on the replica", STEP_TIMEOUT, async || {
        let mut command = python()?;
        command.arg(script("cursor.py")).args([
            &router.host,
            &router.port.to_string(),
            &router.user,
        ]);
        command.env("CLIENT_PASSWORD", &router.password);
        let said = run(command, b"").await?;
        ensure!(said.starts_with("s2 [1] [2, 3]\n"), "{said}");
        Ok(())
    })
    .await
}
