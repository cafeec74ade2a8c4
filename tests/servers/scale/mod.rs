//! What must not get worse on a large, busy server. These tests count work; `cargo xtask bench scale` times it.

mod chaos;
mod ddl;
mod failover;

use mysql_async::Conn;
use mysql_async::prelude::Queryable;

use crate::support::playground::Server;
use crate::support::{Context, Flavor, Playground, Result, compare, operator, sql};

/// Of 4 kB each, so that a transaction on all has many chunks.
const ROWS: u64 = 1 << 11;

async fn counter(server: &Server, name: &str) -> Result<u64> {
    let rows: Vec<(String, u64)> =
        sql::rows(server, &format!("SHOW GLOBAL STATUS LIKE '{name}'")).await?;
    Ok(rows.first().context("no such counter")?.1)
}

/// Locks the table's rows, and the gaps between them, until the session ends.
async fn lock_rows(server: &Server, table: &str) -> Result<Conn> {
    let mut session = sql::connect(server).await?;
    session.query_drop("BEGIN").await?;
    session.query_drop(format!("SELECT * FROM {table} FOR UPDATE")).await?;
    Ok(session)
}

/// Three servers with automatic failover, [`ROWS`] rows in `d.t` and one in `d.gate`.
async fn with_large_table(flavor: Flavor) -> Result<Playground> {
    let play = Playground::start_with(flavor, &["--promote", "auto"]).await?;
    let source = play.source()?;
    let tables = [
        "CREATE DATABASE d",
        "CREATE TABLE d.t (id INT PRIMARY KEY AUTO_INCREMENT, n INT DEFAULT 0, v BLOB)",
        "CREATE TABLE d.gate (id INT PRIMARY KEY, n INT)",
        "INSERT INTO d.gate VALUES (1, 0)",
        "INSERT INTO d.t (v) VALUES (REPEAT('x', 4000))",
    ];
    let doubling = ["INSERT INTO d.t (v) SELECT v FROM d.t"; ROWS.ilog2() as usize];
    sql::run(&source, &[&tables[..], &doubling].concat()).await?;
    compare::caught_up(&play).await?;
    for replica in play.replicas()? {
        operator::promotable(&play, &replica.name).await?;
    }
    Ok(play)
}
