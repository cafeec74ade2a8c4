//! What must not get worse on a large, busy server. These tests count work; `cargo xtask bench scale` times it.

mod ddl;
mod failover;

use mysql_async::Conn;
use mysql_async::prelude::Queryable;

use crate::support::playground::Server;
use crate::support::{Context, Result, sql};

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
