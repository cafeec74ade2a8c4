//! Generated columns, which recent MariaDB versions leave out of updates and deletes.

use serde_json::Value;

use super::commands::has;
use super::job::Job;
use super::server::{Kind, Server};
use crate::support::postgres::{Role, Standalone, rows};
use crate::support::{Context, Result, Signal, TEST_MAX, ensure, in_turn};

const SHOP: &str = "CREATE DATABASE shop CHARSET utf8mb4; USE shop; CREATE TABLE done (id INT PRIMARY KEY); \
    CREATE TABLE t (id INT PRIMARY KEY, n INT, price DECIMAL(8,2), doc JSON, size ENUM('s', 'm'), \
    town VARCHAR(9) CHARSET latin1, at TIMESTAMP NULL, total DECIMAL(9,1) AS (price * n) STORED, \
    twice DOUBLE AS (total * 2) VIRTUAL, name VARCHAR(9) AS (JSON_VALUE(doc, '$.name')) VIRTUAL, \
    pair TEXT AS (JSON_ARRAY(doc, n, size + 0)) STORED, loud VARCHAR(9) CHARSET latin1 AS (UPPER(town)) VIRTUAL, \
    day DATE AS (DATE(at)) VIRTUAL, KEY (name), KEY (total)); CREATE TABLE keyless (n INT, sum TEXT AS (MD5(n)) STORED)";
const GENERATED: [&str; 6] = ["total", "twice", "name", "pair", "loud", "day"];
/// Each writes the row 1 last. After an update, MariaDB leaves them out of the statement's inserts too.
const WRITES: [&str; 5] = [
    "INSERT INTO t (id, n, price, doc, size, town, at) VALUES (1, 3, 1.25, '{\"name\": \"é\"}', 'm', 'Zürich', \
     '2020-01-02 01:00:00'), (2, 1, 1, NULL, NULL, NULL, NULL); INSERT INTO keyless (n) VALUES (1), (2)",
    "UPDATE t SET n = 7, doc = '{\"name\": \"it''s\"}', size = 's' WHERE id = 1; UPDATE keyless SET n = n + 1",
    "UPDATE t SET town = NULL, at = '2021-03-04 02:00:00' WHERE id = 1; DELETE FROM keyless WHERE n = 2",
    "DELETE FROM t WHERE id = 1; INSERT INTO t (id, n, price) VALUES (2, 1, 1), (1, 5, 0.33) ON DUPLICATE KEY UPDATE n = 2",
    "DELETE FROM t WHERE id = 2; REPLACE INTO t (id, n, price, town) VALUES (1, 2, 9.99, 'Köln')",
];

#[test]
fn generated_columns_are_what_select_gives_on_mariadb() {
    in_turn("mariadb", TEST_MAX, Box::pin(run()));
}

/// The last change of the row 1, once the feed has everything so far.
async fn last_change(server: &Server, tail: &Job, mark: u64) -> Result<Value> {
    server.run(&format!("INSERT INTO shop.done VALUES ({mark})")).await?;
    tail.prints(mark).await?;
    tail.changes()?.into_iter().rfind(|line| line["after"]["id"] == 1).context("no change")
}

async fn run() -> Result<()> {
    let starting = Server::start(Kind::Mariadb, 1, "default_time_zone='+05:00'");
    let (server, postgres) = tokio::try_join!(starting, Standalone::start(&[]))?;
    server.run(SHOP).await?;
    let (mut tail, mirror) =
        (Job::tail("reader", server.port, "")?, Job::mirror(server.port, &postgres)?);
    tail.says("following").await?;
    mirror.says("applying").await?;
    let (reader, mut files) = (postgres.connect(Role::Reader).await?, Vec::new());
    let query = "SELECT id, total, name, pair, loud, day FROM shop.t WHERE id = 1";
    for (mark, write) in (100_u64..).zip(WRITES) {
        server.run(&format!("USE shop; {write}")).await?;
        let after = last_change(&server, &tail, mark).await?["after"].take();
        for column in GENERATED {
            let selected =
                server.rows(&format!("SELECT {column} FROM shop.t WHERE id = 1")).await?.concat();
            let is_same = match after.get(column).context(column)? {
                Value::Null => selected == "NULL",
                Value::Number(number) => number.as_f64() == selected.parse().ok(),
                other => *other == selected,
            };
            ensure!(is_same, "{write}: {column} is {selected}, but the feed has {after}");
        }
        for query in [query, "SELECT n, sum FROM shop.keyless ORDER BY n"] {
            let selected = server.rows(query).await?;
            let selected: Vec<&str> = selected.iter().map(String::as_str).collect();
            has(&postgres, query, &selected).await.with_context(|| mirror.said())?;
        }
        let file =
            "SELECT pg_relation_filenode('shop.t') || ' ' || pg_relation_filenode('shop.keyless')";
        files.push(rows(&reader, file).await?);
    }
    ensure!(files.iter().all(|file| *file == files[0]), "a write caused a copy: {}", mirror.said());
    ensure!(!tail.said().contains("PLM557"), "{}", tail.said());

    // The server no longer has the expression that the row had.
    tail.stop(Signal::Interrupt).await?;
    server.run("UPDATE shop.t SET n = 4; ALTER TABLE shop.t MODIFY twice DOUBLE AS (total * 3) VIRTUAL").await?;
    tail.start()?;
    match last_change(&server, &tail, 200).await?["after"].get("twice") {
        Some(twice) => ensure!(twice.as_f64() == Some(80.0), "{twice}"),
        None => tail.says("lack the generated columns").await?,
    }
    server.only_read()
}
