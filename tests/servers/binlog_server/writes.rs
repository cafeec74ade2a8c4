//! Writes on a reader's connection, by an account that `read_only` does not stop and by one that it does.

use mysql_async::prelude::Queryable;
use mysql_async::{Conn, Error};

use super::as_reader;
use crate::support::playground::Server;
use crate::support::{Context, Flavor, Playground, Result, compare, ensure, operator, sql, wait};

const INSERT: &str = "INSERT INTO shop.beats VALUES (1)";
/// Each is one session, with `|` between its commands. `INSERT` stands for [`INSERT`].
const SESSIONS: [&str; 14] = [
    "INSERT",
    "USE shop|SET @a = 2|SET @a = @a + 1|SET time_zone = '+03:00'|REPLACE beats VALUES (@a + HOUR(FROM_UNIXTIME(1)))",
    "SET autocommit = 0|SELECT * FROM shop.beats|INSERT|ROLLBACK|INSERT|COMMIT",
    "BEGIN|SELECT * FROM shop.beats|INSERT|ROLLBACK|INSERT",
    "SELECT 1; INSERT",
    "/*!40101 INSERT */",
    "SELECT shop.beat()",
    "SET SESSION TRANSACTION READ WRITE|DO shop.beat()",
    "SET TRANSACTION READ WRITE|SET @a = shop.beat()",
    "SET SESSION TRANSACTION READ WRITE; DO shop.beat()",
    "START TRANSACTION READ WRITE|DO shop.beat()|COMMIT",
    "PREPARE s FROM 'INSERT'|EXECUTE s",
    "FLUSH TABLES shop.beats WITH READ LOCK|UNLOCK TABLES|INSERT",
    "CREATE TABLE shop.other (n INT PRIMARY KEY)|DROP TABLE shop.other",
];

/// The cluster is a pair with the shop, and a router with `server_accounts`. It ends with s2 as its source.
pub async fn reach_the_source_or_are_refused(play: &Playground, flavor: Flavor) -> Result<()> {
    let (source, s2) = (play.source()?, play.server("s2")?);
    let router = Server { port: play.router()?.port, ..source.clone() };
    let function = format!(
        "CREATE FUNCTION shop.beat() RETURNS INT DETERMINISTIC BEGIN {INSERT}; RETURN 1; END"
    );
    let grants = "GRANT ALL ON shop.* TO reader; GRANT RELOAD ON *.* TO reader";
    sql::run(&source, &["CREATE TABLE shop.beats (n INT)", &function, grants]).await?;
    compare::caught_up(play).await?;
    let more =
        (flavor == Flavor::Mariadb).then_some("SET STATEMENT max_statement_time = 99 FOR INSERT");
    for session in SESSIONS.into_iter().chain(more) {
        let expected = rows_written(&source, &source, session).await?;
        for at in [&router, &as_reader(&router), &source.binlog_port()] {
            let written = rows_written(&source, at, session).await.context(session)?;
            ensure!(written == expected, "{session}: {written:?}, not {expected:?}");
        }
        is_refused(run(&mut connect(&s2.binlog_port()).await?, session).await).context(session)?;
    }
    state_is_never_lost(&router).await?;

    let (mut routed, mut direct) = (connect(&router).await?, connect(&source.binlog_port()).await?);
    connect(&router).await?.exec_drop(INSERT, ()).await?;
    routed.query_drop(INSERT).await?;
    direct.query_drop(INSERT).await?;
    operator::switchover(play, "s2").await?;
    ensure!(direct.query_drop(INSERT).await.is_err(), "the former source took a write");
    routed.query_drop(INSERT).await.context("after a switchover")?;
    ensure!(sql::number(&s2, "SELECT COUNT(*) FROM shop.beats").await? == 4);
    wait::until("both servers have the same rows", operator::SOON, async || {
        compare::equal(&s2, &source).await.map(drop)
    })
    .await
}

async fn state_is_never_lost(router: &Server) -> Result<()> {
    for state in [
        "START TRANSACTION WITH CONSISTENT SNAPSHOT",
        "START TRANSACTION READ ONLY",
        "SET autocommit = 0|SELECT * FROM shop.beats|FLUSH TABLES shop.beats WITH READ LOCK|SELECT * FROM shop.beats",
        "SET autocommit = 0|FLUSH TABLES WITH READ LOCK|SELECT * FROM shop.beats|UNLOCK TABLES",
        "SELECT 5 INTO @a",
    ] {
        let mut conn = at_the_replica(router).await?;
        run(&mut conn, state).await.context(state)?;
        is_refused(conn.query_drop(INSERT).await).context(state)?;
        conn.reset().await?;
    }
    let unlogged = run(&mut connect(router).await?, "SET sql_log_bin = 0|INSERT").await;
    super::refused(unlogged.map_err(Into::into), &["sql_log_bin"])
}

/// The router hands a session to the source while the replica lags.
async fn at_the_replica(router: &Server) -> Result<Conn> {
    wait::until("a session is handed to the replica", operator::SOON, async || {
        let mut conn = connect(router).await?;
        ensure!(
            conn.query_first("SELECT @@read_only, @@transaction_read_only").await? == Some((1, 0))
        );
        Ok(conn)
    })
    .await
}

async fn connect(at: &Server) -> Result<Conn> {
    let mut conn = sql::connect(at).await?;
    conn.query_drop("SET @plimsoll_binlog=1").await?;
    Ok(conn)
}

async fn run(conn: &mut Conn, session: &str) -> Result<(), Error> {
    for command in session.replace("INSERT", INSERT).split('|') {
        conn.query_drop(command).await?;
    }
    Ok(())
}

/// Runs a session, and takes its rows out of the source's table.
async fn rows_written(source: &Server, at: &Server, session: &str) -> Result<Vec<u8>> {
    run(&mut connect(at).await?, session).await?;
    let rows = sql::rows(source, "SELECT n FROM shop.beats ORDER BY n").await?;
    sql::run(source, &["DELETE FROM shop.beats"]).await?;
    Ok(rows)
}

fn is_refused(outcome: Result<(), Error>) -> Result<()> {
    ensure!(
        matches!(&outcome, Err(Error::Server(e)) if [1290, 1792].contains(&e.code)),
        "{outcome:?}"
    );
    Ok(())
}
