//! A view or virtual column that depends on the session gives the same through the router as at the source. Others are read at a replica.

use mysql_async::Conn;
use mysql_async::prelude::Queryable;

use super::tokens::status;
use crate::servers::router::{connect, start};
use crate::support::operator::SOON;
use crate::support::playground::Server;
use crate::support::{Flavor, Result, compare, ensure, on_both_flavors, sql, wait};

on_both_flavors!(a_view_answers_as_at_the_source);

const SCHEMA: [&str; 8] = [
    "CREATE DATABASE d",
    "USE d",
    "CREATE TABLE t (id INT AUTO_INCREMENT PRIMARY KEY)",
    "CREATE FUNCTION f() RETURNS BIGINT NO SQL RETURN LAST_INSERT_ID()",
    "CREATE VIEW newest AS SELECT id FROM t WHERE id = LAST_INSERT_ID()",
    "CREATE VIEW wrapped AS SELECT id FROM newest",
    "CREATE VIEW called AS SELECT f() AS id",
    "CREATE VIEW plain AS SELECT COUNT(*) AS id FROM t a JOIN t b USING (id) WHERE CONCAT(id, 'x') <> ''",
];

async fn read(conn: &mut Conn, view: &str) -> Result<Option<u64>> {
    Ok(conn.query_first(format!("SELECT id FROM {view}")).await?)
}

/// Begins with `prefix` until `plain` is read at the replica.
async fn at_replica(conn: &mut Conn, prefix: &str) -> Result<()> {
    wait::until("a plain view is read at the replica", SOON, async || {
        conn.query_drop("ROLLBACK").await?;
        conn.query_drop(prefix).await?;
        read(conn, "plain").await?;
        ensure!(status(conn, "last_statement_at").await? == "s2", "it was read at the source");
        Ok(())
    })
    .await
}

async fn a_view_answers_as_at_the_source(flavor: Flavor) -> Result<()> {
    let play = start(flavor).await?;
    let source = play.source()?;
    sql::run(&source, &SCHEMA).await?;
    compare::caught_up(&play).await?;
    let mut conn = connect(&play.router()?).await?;
    conn.query_drop("USE d").await?;
    conn.query_drop("INSERT INTO t VALUES ()").await?;
    for view in ["newest", "d.`wrapped`", "called"] {
        at_replica(&mut conn, "DO 0").await?;
        ensure!(read(&mut conn, view).await? == Some(1), "{view}");
        ensure!(
            conn.exec_first(format!("SELECT id FROM {view}"), ()).await? == Some(1),
            "prepared {view}"
        );
        at_replica(&mut conn, "START TRANSACTION READ ONLY").await?;
        ensure!(read(&mut conn, view).await? == Some(1), "{view} in a transaction");
    }

    // The transaction cannot move to the source after a commit. The function still sees the generated id.
    conn.query_drop("COMMIT").await?;
    conn.query_drop("INSERT INTO t VALUES (50)").await?;
    at_replica(&mut conn, "START TRANSACTION READ ONLY").await?;
    sql::run(&source, &["INSERT INTO d.t VALUES ()"]).await?;
    ensure!(
        read(&mut conn, "called").await? == Some(1),
        "in a transaction that stays at the replica"
    );
    conn.query_drop("COMMIT").await?;

    // A definition that has not passed through the router counts at once.
    let changes = [
        ("ALTER VIEW d.plain AS SELECT CONNECTION_ID() AS id", "plain"),
        ("RENAME TABLE d.plain TO d.renamed", "renamed"),
    ];
    conn.query_drop("SET plimsoll_consistency = 'strong'").await?;
    let id = conn.query_first("SELECT CONNECTION_ID()").await?;
    for (change, view) in changes {
        sql::run(&source, &[change]).await?;
        ensure!(read(&mut conn, view).await? == id, "{change}");
    }
    if flavor == Flavor::Mariadb {
        virtual_columns_count_too(&mut conn, &source).await?;
    }
    play.end().await
}

/// `conn` reads at the level `strong`.
async fn virtual_columns_count_too(conn: &mut Conn, source: &Server) -> Result<()> {
    let mut direct = sql::connect(source).await?;
    direct.query_drop("USE d; CREATE TABLE plain (n INT, id INT AS (n DIV 2))").await?;
    for (change, name) in [
        ("CREATE TABLE a (n INT, id BIGINT AS (@@server_id)); INSERT INTO a (n) VALUES (1)", "a"),
        ("CREATE VIEW over_a AS SELECT id FROM a", "over_a"),
        ("CREATE TABLE b LIKE a; INSERT INTO b (n) VALUES (1)", "b"),
        ("RENAME TABLE b TO c", "c"),
        ("CREATE TABLE e SELECT 1 n; ALTER TABLE e ADD id BIGINT AS (@@server_id)", "e"),
        ("CREATE TABLE `\u{e9}` LIKE a; INSERT INTO `\u{e9}` (n) VALUES (1)", "`\u{e9}`"),
    ] {
        direct.query_drop(change).await?;
        at_replica(conn, "DO 0").await?;
        let expected = read(&mut direct, name).await?;
        ensure!(read(conn, name).await? == expected, "{change}");
        at_replica(conn, "START TRANSACTION READ ONLY").await?;
        ensure!(read(conn, name).await? == expected, "in a transaction: {change}");
        conn.query_drop("COMMIT").await?;
    }

    direct.query_drop("CREATE TABLE g (n INT, c BIGINT DEFAULT (@@server_id))").await?;
    direct.query_drop("INSERT INTO g (n) VALUES (1)").await?;
    direct.query_drop("CREATE VIEW over_g AS SELECT DEFAULT(c) id FROM g").await?;
    for from in ["over_g", "(SELECT DEFAULT(c) id FROM g) x"] {
        at_replica(conn, "DO 0").await?;
        ensure!(read(conn, from).await? == read(&mut direct, from).await?, "{from}");
    }

    // Without its virtual column, the table is read at the replica again.
    direct.query_drop("ALTER TABLE e DROP id, ADD id INT; DROP TABLE plain").await?;
    direct.query_drop("CREATE VIEW plain AS SELECT id FROM e WHERE FALSE").await?;
    at_replica(conn, "DO 0").await
}
