//! Idle sessions close their replica connections, and lose nothing by it.

use mysql_async::prelude::Queryable;

use super::reads::read_only::begin_on_replica;
use super::reads::tokens::status;
use super::{STEP_TIMEOUT, connect, options};
use crate::support::{Playground, Result, compare, ensure, sql, wait};

/// The router keeps so many idle connections to a replica.
const SPARE: u64 = 16;
const SESSIONS: u64 = 30;

pub async fn sessions_give_their_connections_back(play: &Playground) -> Result<()> {
    let (router, replica) = (play.router()?, play.server("s2")?);
    let fill = format!("INSERT INTO i.t VALUES {}", ["()"; SESSIONS as usize].join(","));
    let create = "CREATE TABLE i.t (id INT AUTO_INCREMENT PRIMARY KEY)";
    sql::run(&play.source()?, &["CREATE DATABASE i", create, &fill]).await?;
    compare::caught_up(play).await?;
    let mut sessions = Vec::new();
    for rows in 0..SESSIONS {
        let mut conn = connect(&router).await?;
        let read = conn.prep(format!("SELECT id FROM i.t LIMIT {rows}")).await?;
        conn.exec_drop(&read, ()).await?;
        sessions.push((conn, read));
    }
    // These come last, and so find no place as spares.
    let (mut warned, mut report) = (connect(&router).await?, connect(&router).await?);
    warned.query_drop("SELECT id / 0 FROM i.t LIMIT 1").await?;
    begin_on_replica(&mut report, &["START TRANSACTION READ ONLY"], "i.t").await?;
    let mut last = connect(&router).await?;
    last.query_drop("SELECT * FROM i.t a, i.t b").await?;

    let count = "SELECT COUNT(*) FROM information_schema.processlist \
                 WHERE user = 'player' AND id <> CONNECTION_ID()";
    wait::until("idle connections are closed", STEP_TIMEOUT, async || {
        let open = sql::number(&replica, count).await?;
        ensure!(open <= SPARE + 2, "{open} connections");
        Ok(())
    })
    .await?;

    for (rows, (conn, read)) in sessions.iter_mut().enumerate() {
        let warnings: Vec<(String, u16, String)> = conn.query("SHOW WARNINGS").await?;
        let found: Option<usize> = conn.query_first("SELECT FOUND_ROWS()").await?;
        ensure!(warnings.is_empty() && found == Some(rows), "{rows} rows: {found:?}, {warnings:?}");
        let again: Vec<u32> = conn.exec(&*read, ()).await?;
        ensure!(again.len() == rows, "{} of {rows} rows", again.len());
    }
    let found = last.query_first("SELECT FOUND_ROWS()").await?;
    ensure!(found == Some(SESSIONS * SESSIONS), "{found:?}");
    let warnings: Vec<(String, u16, String)> = warned.query("SHOW WARNINGS").await?;
    ensure!(matches!(warnings[..], [(_, 1365, _)]), "{warnings:?}");
    warned.query_drop("DELETE FROM i.t").await?;
    let found = report.query_first("SELECT COUNT(*) FROM i.t").await?;
    ensure!(found == Some(SESSIONS), "the transaction has lost its snapshot: {found:?}");
    Ok(())
}

/// The session opens its source connection only after its default database was dropped.
pub async fn a_session_outlives_its_database(play: &Playground) -> Result<()> {
    let (router, source) = (play.router()?, play.source()?);
    // Otherwise the driver reads wait_timeout, which opens the source connection.
    let login = options(&router).db_name(Some("gone")).wait_timeout(Some(28_800));
    let log_in = async || sql::open(login.clone()).await;
    sql::run(&source, &["CREATE DATABASE gone"]).await?;
    compare::caught_up(play).await?;
    let mut conn = wait::until("a session logs in at the replica only", STEP_TIMEOUT, async || {
        let mut conn = log_in().await?;
        let connected = status(&mut conn, "connected_to").await?;
        ensure!(connected == "s2", "connected to {connected}");
        Ok(conn)
    })
    .await?;
    sql::run(&source, &["DROP DATABASE gone"]).await?;
    conn.query_drop("CREATE DATABASE gone").await?;
    conn.query_drop("CREATE TABLE back (id INT PRIMARY KEY)").await?;
    sql::run(&source, &["DROP TABLE gone.back", "DROP DATABASE gone"]).await?;
    compare::caught_up(play).await?;
    ensure!(log_in().await.is_err(), "a login with an unknown database has succeeded");
    Ok(())
}
