//! A binlog of varied transactions, the same ones each time: short and long, narrow and wide, numbers,
//! words, JSON and bytes without any pattern. Nothing in it is made for one compressor.

use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};
use std::time::Duration;

use anyhow::{Context, Result};
use mysql_async::Conn;
use mysql_async::prelude::Queryable;
use tokio::task::JoinSet;

use super::random::Random;
use crate::bench::peers::native;
use crate::cluster::{Cluster, Flavor, Server};

/// The schema it fills.
pub const SCHEMA: &str = "varied";
const SESSIONS: usize = 8;
/// Rows of `narrow` with which each session begins.
const NARROW: u64 = 2_000;

const TABLES: [&str; 3] = [
    // sysbench's own.
    "CREATE TABLE varied.narrow (id BIGINT PRIMARY KEY, k INT NOT NULL, c CHAR(120) NOT NULL, \
     pad CHAR(60) NOT NULL, KEY (k))",
    "CREATE TABLE varied.wide (id BIGINT PRIMARY KEY, a1 INT, a2 INT, a3 BIGINT, a4 SMALLINT, \
     a5 TINYINT, p1 DECIMAL(12,2), p2 DECIMAL(12,2), p3 DECIMAL(20,6), f1 DOUBLE, f2 FLOAT, \
     t1 DATETIME(6), t2 DATETIME, t3 DATE, t4 TIMESTAMP NULL, e1 ENUM('new','paid','sent','done'), \
     s1 SET('a','b','c','d'), v1 VARCHAR(40), v2 VARCHAR(40), v3 VARCHAR(80), v4 VARCHAR(200), \
     v5 VARCHAR(64) CHARACTER SET latin1, b1 BIT(12), u1 BINARY(16), n1 INT, n2 VARCHAR(100), \
     n3 DATETIME)",
    "CREATE TABLE varied.documents (id BIGINT PRIMARY KEY, title VARCHAR(200), body MEDIUMTEXT, \
     meta JSON, attachment VARBINARY(4000))",
];

/// Fills the server's binlog with about this many bytes; how many transactions each session made.
///
/// # Errors
/// The server refuses something.
pub async fn fill(flavor: Flavor, server: &Server, bytes: u64) -> Result<Vec<u64>> {
    let enough = Arc::new(AtomicBool::new(false));
    let mut sessions = start(server, &[u64::MAX; SESSIONS], &enough).await?;
    while native::binlog_end(flavor, server).await?.1 < bytes {
        tokio::time::sleep(Duration::from_millis(50)).await;
        if let Some(ended) = sessions.try_join_next() {
            ended.context("a session panicked")??;
        }
    }
    enough.store(true, Ordering::Relaxed);
    finish(server, sessions).await
}

/// Makes the same transactions once more, in a schema made anew.
///
/// # Errors
/// The server refuses something.
pub async fn repeat(server: &Server, made: &[u64]) -> Result<()> {
    Cluster::run(server, &format!("DROP DATABASE {SCHEMA}")).await?;
    let sessions = start(server, made, &Arc::default()).await?;
    finish(server, sessions).await.map(drop)
}

type Sessions = JoinSet<Result<(usize, u64)>>;

/// One session for each number of transactions, which it makes unless there are enough before.
async fn start(server: &Server, each: &[u64], enough: &Arc<AtomicBool>) -> Result<Sessions> {
    native::flush_commits(server, false).await?;
    Cluster::run(server, &format!("CREATE DATABASE {SCHEMA}")).await?;
    for table in TABLES {
        Cluster::run(server, table).await?;
    }
    let mut sessions = JoinSet::new();
    for (number, &count) in each.iter().enumerate() {
        let (server, enough) = (server.clone(), Arc::clone(enough));
        sessions.spawn(async move {
            let session = Session::new(&server, number as u64).await?;
            Ok((number, session.work(count, &enough).await?))
        });
    }
    Ok(sessions)
}

async fn finish(server: &Server, mut sessions: Sessions) -> Result<Vec<u64>> {
    let mut made = vec![0; sessions.len()];
    while let Some(session) = sessions.join_next().await {
        let (number, count) = session.context("a session panicked")??;
        made[number] = count;
    }
    native::flush_commits(server, true).await?;
    Ok(made)
}

/// One client, with keys of its own.
struct Session {
    conn: Conn,
    random: Random,
    /// The next key of each table; keys of the sessions interleave.
    narrow: u64,
    wide: u64,
    documents: u64,
    number: u64,
}

impl Session {
    async fn new(server: &Server, number: u64) -> Result<Session> {
        let mut conn = Cluster::connect(server).await?;
        // Every moment exists there.
        conn.query_drop("SET time_zone = '+00:00'").await?;
        let random = Random::new(number + 1);
        Ok(Session { conn, random, narrow: 0, wide: 0, documents: 0, number })
    }

    /// How many transactions it made.
    async fn work(mut self, count: u64, enough: &AtomicBool) -> Result<u64> {
        while self.narrow < NARROW {
            let statement = self.narrow_rows(200);
            self.transaction(&[statement]).await?;
        }
        let mut made = 0;
        while made < count && !enough.load(Ordering::Relaxed) {
            let statements = self.draw();
            self.transaction(&statements).await?;
            made += 1;
        }
        self.conn.disconnect().await?;
        Ok(made)
    }

    async fn transaction(&mut self, statements: &[String]) -> Result<()> {
        let several = statements.len() > 1;
        if several {
            self.conn.query_drop("BEGIN").await?;
        }
        for statement in statements {
            let done = self.conn.query_drop(statement).await;
            done.with_context(|| statement.chars().take(200).collect::<String>())?;
        }
        if several {
            self.conn.query_drop("COMMIT").await?;
        }
        Ok(())
    }

    /// The next transaction.
    fn draw(&mut self) -> Vec<String> {
        match self.random.below(100) {
            0..45 => vec![self.narrow_update("c")],
            45..65 => {
                let mut all = vec![self.narrow_update("c"), self.narrow_update("pad")];
                all.push(self.narrow_rows(1));
                all.push(self.wide_rows(1));
                all
            }
            65..80 => vec![self.wide_rows(5)],
            80..92 => {
                let rows = 1 + self.random.below(3);
                vec![self.document_rows(rows)]
            }
            92..98 => vec![self.document_update()],
            _ => vec![self.narrow_rows(100)],
        }
    }

    fn key(&self, row: u64) -> u64 {
        row * SESSIONS as u64 + self.number + 1
    }

    fn narrow_update(&mut self, column: &str) -> String {
        let row = self.random.below(self.narrow);
        let id = self.key(row);
        let digits = self.random.digits(if column == "c" { 10 } else { 5 });
        format!("UPDATE varied.narrow SET {column} = '{digits}', k = k + 1 WHERE id = {id}")
    }

    fn narrow_rows(&mut self, rows: u64) -> String {
        let mut values = Vec::new();
        for _ in 0..rows {
            let id = self.key(self.narrow);
            self.narrow += 1;
            let (k, c) = (self.random.below(100_000), self.random.digits(10));
            let pad = self.random.digits(5);
            values.push(format!("({id}, {k}, '{c}', '{pad}')"));
        }
        format!("INSERT INTO varied.narrow VALUES {}", values.join(","))
    }

    fn wide_rows(&mut self, rows: u64) -> String {
        let mut values = Vec::new();
        for _ in 0..rows {
            let id = self.key(self.wide);
            self.wide += 1;
            values.push(format!("({id}, {})", self.random.wide()));
        }
        format!("INSERT INTO varied.wide VALUES {}", values.join(","))
    }

    fn document_rows(&mut self, rows: u64) -> String {
        let mut values = Vec::new();
        for _ in 0..rows {
            let id = self.key(self.documents);
            self.documents += 1;
            let random = &mut self.random;
            let (title, length) = (random.text(6), 40 + random.below(800));
            let (body, meta) = (random.text(length), random.json());
            let attachment = match random.below(4) {
                0 => random.bytes(2_000),
                _ => "NULL".to_owned(),
            };
            values.push(format!("({id}, '{title}', '{body}', '{meta}', {attachment})"));
        }
        format!("INSERT INTO varied.documents VALUES {}", values.join(","))
    }

    fn document_update(&mut self) -> String {
        if self.documents == 0 {
            return self.document_rows(1);
        }
        let row = self.random.below(self.documents);
        let (id, meta) = (self.key(row), self.random.json());
        format!("UPDATE varied.documents SET meta = '{meta}' WHERE id = {id}")
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_same_seed_gives_the_same_rows() {
        let (mut one, mut two, mut other) = (Random::new(7), Random::new(7), Random::new(8));
        assert_eq!(one.wide(), two.wide());
        assert_eq!(one.json(), two.json());
        assert_ne!(one.text(5), other.text(5));
        assert_eq!(one.bytes(16).len(), 16 * 2 + 3);
        assert_eq!(one.digits(10).len(), 119);
        assert_eq!(one.wide().matches(", ").count(), 25);
    }
}
