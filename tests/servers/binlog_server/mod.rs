//! The binlog port, with real readers.

mod access;
mod compression;
mod debezium;
pub mod dump;
mod failovers;
mod files;
mod operating;
mod oracle;
mod outages;
mod positions;
pub mod readers;
mod snapshots;
mod workload;
mod writes;

use mysql_async::prelude::Queryable;
use mysql_async::{Conn, Row};

use crate::support::playground::Server;
use crate::support::{Context, Playground, Result, ensure, sql};

const MANUAL: &str = include_str!("../../../docs/applications/binlog-server.md");
const FIRST_FILE: &str = "plimsoll.00000000000000000001";

/// The manual's first code block of this language that has `words`.
fn from_manual(language: &str, words: &str) -> Result<&'static str> {
    let blocks = MANUAL.split("```").filter_map(|block| block.strip_prefix(language));
    let found = blocks.filter_map(|block| block.strip_prefix('\n')).find(|one| one.contains(words));
    found.with_context(|| format!("the manual has no {language} block with {words:?}"))
}

/// Creates the manual's account and the table `shop.orders`.
async fn create_shop(source: &Server) -> Result<()> {
    let orders = "CREATE TABLE shop.orders (id INT PRIMARY KEY, v LONGBLOB)";
    sql::run(source, &[from_manual("sql", "CREATE USER")?, "CREATE DATABASE shop", orders]).await
}

async fn insert(source: &Server, id: u64) -> Result<()> {
    sql::run(source, &[&format!("INSERT INTO shop.orders (id) VALUES ({id})")]).await
}

const ORDERS: &str = "SELECT id FROM shop.orders ORDER BY id";

/// The names in `SHOW BINARY LOGS`.
async fn listed(at: &Server) -> Result<Vec<String>> {
    let rows: Vec<Row> = sql::rows(at, "SHOW BINARY LOGS").await?;
    Ok(rows.iter().filter_map(|row| row.get(0)).collect())
}

/// The same address with the manual's account.
fn as_reader(at: &Server) -> Server {
    Server { user: "reader".to_owned(), password: "a-password".to_owned(), ..at.clone() }
}

/// The router, with the playground's account.
fn router(play: &Playground) -> Result<Server> {
    Ok(Server { name: "the router".to_owned(), port: play.router()?.port, ..play.source()? })
}

/// Checks that `outcome` is an error with all these words.
fn refused<T>(outcome: Result<T>, words: &[&str]) -> Result<()> {
    let error = outcome.err().with_context(|| format!("no error with {words:?}"))?;
    let said = format!("{error:#}");
    ensure!(words.iter().all(|word| said.contains(word)), "expected {words:?} in: {said}");
    Ok(())
}

/// Makes a replica lag until the returned session ends. Its log still grows.
async fn stop_applying(replica: &Server) -> Result<Conn> {
    let mut lock = sql::connect(replica).await?;
    lock.query_drop("FLUSH TABLES WITH READ LOCK").await?;
    Ok(lock)
}
