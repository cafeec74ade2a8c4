//! What the router takes for a read, on real servers that do not write.

use mysql_async::prelude::Queryable;
use mysql_async::{Conn, Error};
use plimsoll::router::statement::{Destination, Facts, classify, harmless};

use crate::support::playground::Server;
use crate::support::{Context, Flavor, Playground, Result, ensure, on_both_flavors, sql};

on_both_flavors!(reads_run_where_nothing_is_written);

/// What the cases read.
const TABLES: [&str; 9] = [
    "CREATE DATABASE shop",
    "CREATE TABLE shop.orders (id INT PRIMARY KEY, name VARCHAR(20) CHARACTER SET utf8mb4, total INT DEFAULT 0, \
     created DATETIME)",
    "CREATE TABLE shop.items (id INT PRIMARY KEY, order_id INT, amount INT)",
    "CREATE TABLE shop.texts (name VARCHAR(20), FULLTEXT (name)) ENGINE=InnoDB",
    "CREATE TABLE shop.maße (größe INT)",
    "CREATE TABLE shop.2fa (id INT)",
    "INSERT INTO shop.orders VALUES (1, 'x', 5, NOW()), (2, 'y', 7, NOW())",
    "CREATE USER reader@'%' IDENTIFIED BY 'reader'",
    "GRANT ALL ON shop.* TO reader@'%'",
];

/// The server knows no function of that name: somebody might create one.
const NO_FUNCTION: [u16; 2] = [1305, 1630];

/// An account that could write, but for `read_only`, runs every read; and what counts as harmless is built in.
async fn reads_run_where_nothing_is_written(flavor: Flavor) -> Result<()> {
    let play = Playground::start_with(flavor, &["--bare", "--replicas", "0"]).await?;
    let server = play.source()?;
    sql::run(&server, &TABLES).await?;
    sql::run(&server, &["SET GLOBAL read_only = 1"]).await?;
    let reader = Server { user: "reader".into(), password: "reader".into(), ..server.clone() };
    let mut conn = sql::connect(&reader).await?;
    conn.query_drop("USE shop").await?;
    let refused = conn.query_drop("INSERT INTO items VALUES (1, 1, 1)").await;
    ensure!(refused.is_err(), "the server writes");

    let mut wrong = Vec::new();
    let reads = reads(flavor)?;
    ensure!(reads.len() > 90, "{} reads", reads.len());
    for read in reads {
        if let Err(error) = conn.query_drop(&read).await {
            wrong.push(format!("{read:?}: {error}"));
        }
    }
    for name in harmless(own(flavor)) {
        if is_unknown(&mut conn, name).await? {
            wrong.push(format!("{name}() is not built in"));
        }
    }
    conn.disconnect().await?;
    ensure!(wrong.is_empty(), "{}", wrong.join("\n"));
    play.end().await
}

fn own(flavor: Flavor) -> plimsoll::server::Flavor {
    match flavor {
        Flavor::Mariadb => plimsoll::server::Flavor::Mariadb,
        Flavor::Mysql => plimsoll::server::Flavor::Mysql,
    }
}

/// The cases of this flavor that are reads, by their heading and by the router's own word.
fn reads(flavor: Flavor) -> Result<Vec<String>> {
    let (mut reads, mut heading) = (Vec::new(), "");
    for line in include_str!("../../../../crates/router/src/statement/cases.txt").lines() {
        if let Some(verdict) = line.strip_prefix("== ") {
            heading = verdict;
        } else if !line.is_empty() && (heading == "read" || heading == format!("read {flavor}")) {
            let read = line.replace("\\n", "\n").replace("\\t", "\t");
            let verdict = classify(read.as_bytes(), &Facts::new(own(flavor))).context("a wish")?;
            ensure!(verdict.destination == Destination::Read, "{read:?} is no read");
            reads.push(read);
        }
    }
    Ok(reads)
}

async fn is_unknown(conn: &mut Conn, name: &str) -> Result<bool> {
    match conn.query_drop(format!("SELECT {name}()")).await {
        Err(Error::Server(error)) => Ok(NO_FUNCTION.contains(&error.code)),
        done => Ok(done.map(|()| false)?),
    }
}
