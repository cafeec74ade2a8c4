//! `tail --source` and `mirror` beside one server without GTIDs.

use std::cell::Cell;
use std::collections::BTreeMap;

use mysql_async::prelude::Queryable;

use super::job::Job;
use super::server::{Kind, Server};
use crate::support::operator::SOON;
use crate::support::postgres::{Role, Standalone, expect, rows};
use crate::support::{Context, Result, Signal, ensure, wait};

const SHOP: &str = "CREATE DATABASE shop; CREATE TABLE shop.t (id INT PRIMARY KEY, n INT); \
    INSERT INTO shop.t VALUES (1, 0)";

super::on_each_kind!(
    a_busy_server_is_copied_without_locks,
    purged_binlogs_need_a_resync,
    a_slow_copy_ends_and_a_reset_binlog_stops_the_feed
);

pub async fn has(postgres: &Standalone, query: &str, expected: &[&str]) -> Result<()> {
    let reader = postgres.connect(Role::Reader).await?;
    wait::until("PostgreSQL has the rows", SOON, async || expect(&reader, query, expected).await)
        .await
}

async fn a_busy_server_is_copied_without_locks(kind: Kind) -> Result<()> {
    let (server, postgres) = tokio::try_join!(Server::start(kind, 1, ""), Standalone::start(&[]))?;
    server.run(SHOP).await?;
    server.run("CREATE TABLE mysql.rds_heartbeat2 (id INT PRIMARY KEY, value BIGINT)").await?;
    let (last, is_done) = (Cell::new(1), Cell::new(false));
    let write = async {
        let mut conn = server.root().await?;
        let prefix =
            if kind == Kind::Mariadb { "SET STATEMENT max_statement_time=60 FOR" } else { "" };
        while !is_done.get() {
            let id = last.get() + 1;
            conn.query_drop(format!(
                "BEGIN; INSERT INTO shop.t VALUES ({id}, 0); UPDATE shop.t SET n = n + 1 WHERE id = 1; COMMIT; \
                 SET binlog_format = 'STATEMENT'; {prefix} REPLACE INTO mysql.rds_heartbeat2 VALUES (1, {id}); \
                 SET binlog_format = 'ROW'"
            ))
            .await?;
            last.set(id);
        }
        anyhow::Ok(())
    };
    let copy = async {
        let tail = Job::tail("reader", server.port, "--snapshot")?;
        let mirror = Job::mirror(server.port, &postgres)?;
        mirror.says("applying").await?;
        tail.prints(1).await?;
        is_done.set(true);
        Ok((tail, mirror))
    };
    let ((), (tail, mirror)) = tokio::try_join!(Box::pin(write), Box::pin(copy))?;

    // No session of ours may still hold a metadata lock.
    let id = last.get() + 1;
    let alter = "SET lock_wait_timeout = 20; ALTER TABLE shop.t ADD note TEXT";
    server.run("TRUNCATE TABLE mysql.rds_heartbeat2; FLUSH RELAY LOGS").await?;
    server.run(&format!("{alter}; INSERT INTO shop.t VALUES ({id}, 0, 'last')")).await?;
    let summary = format!("{id}|{}|last", id - 2);
    let query = "SELECT count(*), sum(n), max(note) FROM shop.t";
    has(&postgres, query, &[&summary]).await.with_context(|| mirror.said())?;
    tail.prints(id).await?;
    let mut table = BTreeMap::new();
    for change in tail.changes()?.iter().filter(|change| change["after"].is_object()) {
        let before = table.insert(change["after"]["id"].as_u64(), change["after"]["n"].clone());
        ensure!(before.unwrap_or_default() == change["before"]["n"], "out of order: {change}");
    }
    ensure!(table.len() as u64 == id && table[&Some(1)] == id - 2, "{} rows", table.len());
    server.only_read()
}

async fn purged_binlogs_need_a_resync(kind: Kind) -> Result<()> {
    let (server, postgres) = tokio::try_join!(Server::start(kind, 1, ""), Standalone::start(&[]))?;
    server.run(SHOP).await?;
    server
        .run(
            "CREATE USER little IDENTIFIED BY 'reader''s secret'; GRANT SELECT ON shop.* TO little",
        )
        .await?;
    Job::tail("little", server.port, "")?
        .fails_with("GRANT REPLICATION SLAVE, REPLICATION CLIENT ON *.*")
        .await?;
    Job::tail("nobody", server.port, "")?.fails_with("refused the login").await?;
    let (mut tail, mut mirror) =
        (Job::tail("reader", server.port, "")?, Job::mirror(server.port, &postgres)?);
    tail.says("following").await?;
    server.run("INSERT INTO shop.t VALUES (2, 0)").await?;
    tail.prints(2).await?;
    let ids = "SELECT id FROM shop.t ORDER BY id";
    has(&postgres, ids, &["1", "2"]).await.with_context(|| mirror.said())?;
    Job::mirror(server.port, &postgres)?.fails_with("already the target").await?;
    let view = "CREATE VIEW public.ids AS SELECT id FROM shop.t; CREATE ROLE analyst; \
        GRANT SELECT ON shop.t TO analyst; GRANT SELECT ON public.ids TO player";
    rows(&postgres.connect(Role::Superuser).await?, view).await?;

    tail.stop(Signal::Interrupt).await?;
    let command = tail.arguments.clone();
    for look in ["--tables shop.t", "--snapshot", "--from earliest", "--from latest"] {
        tail.restart_with(&command, look)?;
        tail.fails_with("pass another --state-dir").await?;
    }
    tail.arguments = command;
    mirror.stop(Signal::Kill).await?;
    server.run("DELETE FROM shop.t WHERE id = 1; INSERT INTO shop.t VALUES (3, 0)").await?;
    server.purge().await?;
    server.run("INSERT INTO shop.t VALUES (4, 0)").await?;
    tail.start()?;
    mirror.start()?;
    tail.fails_with("PLM307").await?;
    ensure!(tail.changes()?.iter().all(|change| change["after"]["id"] == 2), "it skipped the gap");
    mirror.fails_with("pass --resync").await?;
    has(&postgres, ids, &["1", "2"]).await?;

    mirror.arguments.push("--resync".to_owned());
    mirror.start()?;
    has(&postgres, ids, &["2", "3", "4"]).await.with_context(|| mirror.said())?;
    server.run("INSERT INTO shop.t VALUES (5, 0)").await?;
    has(&postgres, "SELECT id FROM public.ids ORDER BY id", &["2", "3", "4", "5"]).await?;
    let may_read = "SELECT has_table_privilege('analyst', 'shop.t', 'SELECT')";
    expect(&postgres.connect(Role::Superuser).await?, may_read, &["t"]).await?;
    only_a_named_table_is_dropped(&server, &postgres, mirror).await?;
    server.only_read()
}

/// `mirror` copies `shop.t`, which has a user's view.
async fn only_a_named_table_is_dropped(
    server: &Server,
    postgres: &Standalone,
    mut mirror: Job,
) -> Result<()> {
    let tables = "SELECT tablename::text FROM pg_tables WHERE schemaname = 'shop' ORDER BY 1";
    server.run("CREATE TABLE shop.u (id INT PRIMARY KEY); CREATE TABLE shop.v LIKE shop.u").await?;
    has(postgres, tables, &["t", "u", "v"]).await?;
    mirror.stop(Signal::Interrupt).await?;
    let command = mirror.arguments.clone();
    for (filters, words) in [
        ("--include shop.T", "there is shop.t"),
        ("--include shop.t,shop.x", "shop.x matches no table"),
        ("--exclude shop.tmp*", "shop.tmp* matches no table"),
        ("--include shop.t", "no longer select: shop.u,shop.v"),
        ("--include shop.x --allow-missing", "no longer select: shop.t,shop.u,shop.v"),
        ("--exclude shop.u*", "no longer select: shop.u."),
    ] {
        mirror.restart_with(&command, filters)?;
        mirror.fails_with(words).await?;
    }
    has(postgres, tables, &["t", "u", "v"]).await?;
    rows(&postgres.connect(Role::Superuser).await?, "DROP TABLE shop.v").await?;
    mirror.restart_with(&command, "--include shop.t,shop.u --exclude shop.u")?;
    has(postgres, tables, &["t"]).await.with_context(|| mirror.said())?;
    // An entry that was accepted once need not match any more.
    mirror.stop(Signal::Interrupt).await?;
    server.run("DROP TABLE shop.u; INSERT INTO shop.t VALUES (6, 0)").await?;
    mirror.start()?;
    has(postgres, "SELECT max(id) FROM shop.t", &["6"]).await.with_context(|| mirror.said())
}

async fn a_slow_copy_ends_and_a_reset_binlog_stops_the_feed(kind: Kind) -> Result<()> {
    let (server, postgres) =
        tokio::try_join!(Server::start(kind, 1, "binlog_ignore_db=other"), Standalone::start(&[]))?;
    let double = ";INSERT INTO t (note) SELECT note FROM t".repeat(17);
    server
        .run(&format!(
            "CREATE DATABASE other; CREATE DATABASE shop; USE shop; \
             CREATE TABLE t (id INT AUTO_INCREMENT PRIMARY KEY, note CHAR(99)); INSERT INTO t VALUES (1, REPEAT('x', 40)){double}; \
             CREATE TABLE asks (id INT PRIMARY KEY, e ENUM('yes', '?')) CHARSET utf8mb4; INSERT INTO asks VALUES (0, '?')"
        ))
        .await?;
    let filtered = format!("tail --source mysql://reader@127.0.0.1:{}/other", server.port);
    Job::new(&filtered)?.fails_with("leaves out the database").await?;
    let mirror = Job::mirror(server.port, &postgres)?;
    has(&postgres, "SELECT count(*) FROM shop.t", &["131072"])
        .await
        .with_context(|| mirror.said())?;
    ensure!(!mirror.said().contains("PLM544"), "{}", mirror.said());

    let mut tail = Job::tail("reader", server.port, "")?;
    tail.says("following").await?;
    server.run("INSERT INTO shop.asks VALUES (1, '?')").await?;
    tail.prints(1).await?;
    ensure!(tail.changes()?[0]["after"]["e"] == "?", "the label was not printed");
    let version =
        server.rows("SELECT @@version LIKE '8.0%' OR @@version NOT RLIKE '^[89]'").await?;
    server
        .run(if version == ["1"] { "RESET MASTER" } else { "RESET BINARY LOGS AND GTIDS" })
        .await?;
    server.run("INSERT INTO shop.asks VALUES (2, 'yes')").await?;
    tail.fails_with("pass --snapshot").await?;
    server.only_read()
}
