//! The same commands at a server and through the router: the same answers.

use mysql_async::prelude::Queryable;
use mysql_async::{Conn, Error, Row, Value};

use super::{connect, limits, options, start};
use crate::support::{
    Context, Flavor, Playground, Result, compare, ensure, on_both_flavors, process, sql,
};

on_both_flavors! { #[long_on_mysql] every_command_is_answered_as_by_a_server }

/// What a statement is answered with, as far as a client can see.
#[derive(Debug, PartialEq)]
enum Answer {
    Results(Vec<Set>),
    Refused(u16, String, String),
}

#[derive(Debug, PartialEq)]
struct Set {
    columns: Vec<String>,
    rows: Vec<Vec<Value>>,
    affected: u64,
    id: Option<u64>,
    /// The server's remarks.
    info: String,
}

async fn ask(conn: &mut Conn, statement: &str) -> Result<Answer> {
    let mut results = Vec::new();
    let mut result = match conn.query_iter(statement).await {
        Ok(result) => result,
        Err(Error::Server(error)) => {
            return Ok(Answer::Refused(error.code, error.state, error.message));
        }
        Err(error) => return Err(error.into()),
    };
    loop {
        let columns = result.columns().map(|columns| {
            let name = |column: &mysql_async::Column| {
                format!("{}:{:?}:{}", column.name_str(), column.column_type(), column.table_str())
            };
            columns.iter().map(name).collect()
        });
        let (affected, id, info) =
            (result.affected_rows(), result.last_insert_id(), result.info().into_owned());
        let rows: Vec<Row> = result.collect().await?;
        let rows = rows.into_iter().map(Row::unwrap).collect();
        results.push(Set { columns: columns.unwrap_or_default(), rows, affected, id, info });
        if result.is_empty() {
            return Ok(Answer::Results(results));
        }
    }
}

/// Run in this order on one session each. What differs by server or by moment is left out.
const STATEMENTS: &[&str] = &[
    "CREATE DATABASE IF NOT EXISTS a",
    "USE a",
    "SELECT DATABASE()",
    "CREATE OR REPLACE VIEW never AS SELECT 1 AS one FROM nowhere",
    "DROP TABLE IF EXISTS t",
    "CREATE TABLE t (id INT AUTO_INCREMENT PRIMARY KEY, v VARCHAR(40), b BLOB, d DECIMAL(9,3), j JSON)",
    "INSERT INTO t (v, b, d) VALUES ('ä', x'00ff', 1.5), (NULL, NULL, NULL), ('', '', -1)",
    "SELECT * FROM t ORDER BY id",
    "SELECT LAST_INSERT_ID()",
    "SELECT 1; SELECT 2, 'zwei'; DO 0; SELECT v FROM t WHERE id = 1",
    "SELECT 1; SELECT nonsense; SELECT 3",
    "UPDATE t SET v = 'x'",
    "UPDATE t SET v = 'x'",
    "SELECT SQL_CALC_FOUND_ROWS id FROM t ORDER BY id LIMIT 1",
    "SELECT FOUND_ROWS()",
    "INSERT INTO t (id) VALUES (1)",
    "SHOW WARNINGS",
    "SELECT 1/0",
    "SHOW WARNINGS",
    "SET @a = 5, @b = 'b'",
    "SELECT @a, @b",
    "SET SESSION sql_mode = 'ANSI_QUOTES'",
    "SELECT \"v\" FROM t LIMIT 1",
    "SET SESSION sql_mode = DEFAULT",
    "SELECT \"v\" FROM t LIMIT 1",
    "SET time_zone = '+05:00'",
    "SELECT FROM_UNIXTIME(0)",
    "BEGIN",
    "INSERT INTO t (v) VALUES ('gone')",
    "SELECT COUNT(*) FROM t",
    "ROLLBACK",
    "SELECT COUNT(*) FROM t",
    "SET autocommit = 0",
    "DELETE FROM t WHERE v = 'x' AND id = 2",
    "SELECT COUNT(*) FROM t",
    "ROLLBACK",
    "SET autocommit = 1",
    "SELECT COUNT(*) FROM t",
    // From now on another table has the name, in this session alone.
    "CREATE PROCEDURE hide () CREATE TEMPORARY TABLE t AS SELECT 9 AS id",
    "CALL hide()",
    "SELECT id FROM t",
    "DROP TEMPORARY TABLE t",
    "CREATE PROCEDURE late () BEGIN CREATE TEMPORARY TABLE r AS SELECT 7 AS id; INSERT INTO t (id) VALUES (1); END",
    "CALL late()",
    "SELECT id FROM r",
    "CREATE TEMPORARY TABLE s AS SELECT id FROM t",
    "SELECT COUNT(*) FROM s",
    "SELECT GET_LOCK('a router', 0)",
    "SELECT RELEASE_LOCK('a router')",
    "START TRANSACTION READ ONLY",
    "SELECT COUNT(*) FROM t",
    "INSERT INTO t (v) VALUES ('no')",
    "COMMIT",
    "SELECT REPEAT('a', 300000)",
    "SELECT 'no end",
    "",
    "/* nothing */",
    "DROP DATABASE a",
    "SELECT DATABASE()",
    "SELECT * FROM a.t",
];

async fn every_command_is_answered_as_by_a_server(flavor: Flavor) -> Result<()> {
    let play = start(flavor).await?;
    let (source, router) = (play.source()?, play.router()?);
    let mut direct = sql::connect(&source).await?;
    let mut answers = Vec::new();
    for statement in STATEMENTS {
        answers.push(ask(&mut direct, statement).await.with_context(|| (*statement).to_owned())?);
    }
    let mut through = connect(&router).await?;
    ensure!(through.server_version() == direct.server_version(), "another version is shown");
    for (statement, expected) in STATEMENTS.iter().zip(&answers) {
        let answer = ask(&mut through, statement).await.with_context(|| (*statement).to_owned())?;
        ensure!(answer == *expected, "{statement}:\n{answer:?}\n{expected:?} at the server");
    }
    prepared(&mut through).await.context("prepared statements")?;
    commands(&mut through).await.context("commands")?;
    for conn in [&mut direct, &mut through] {
        // No UTF-8, and in the second half of a letter what would else escape a quote.
        conn.query_drop("SET NAMES gbk").await?;
        let odd: Option<String> = conn.query_first(&b"SELECT HEX('\xe5\x5c')"[..]).await?;
        ensure!(odd.as_deref() == Some("E55C"), "{odd:?}");
    }
    through.disconnect().await?;
    compare::all_equal(&play).await?;
    what_is_large_passes(&play).await.context("large values")?;
    limits::failures_stay_with_their_request(&play).await.context("limits")?;
    play.end().await
}

async fn prepared(conn: &mut Conn) -> Result<()> {
    conn.query_drop("CREATE DATABASE p").await?;
    conn.query_drop("CREATE TABLE p.t (id INT PRIMARY KEY, v VARCHAR(40))").await?;
    let insert = conn.prep("INSERT INTO p.t VALUES (?, ?)").await?;
    let select = conn.prep("SELECT v FROM p.t WHERE id = ?").await?;
    for id in 0..20 {
        conn.exec_drop(&insert, (id, format!("v{id}"))).await?;
        let found: Option<String> = conn.exec_first(&select, (id,)).await?;
        ensure!(found == Some(format!("v{id}")), "{id}: {found:?}");
    }
    let failed = conn.exec_drop(&insert, (1, "twice")).await;
    ensure!(matches!(&failed, Err(Error::Server(e)) if e.code == 1062), "{failed:?}");
    conn.close(insert).await?;
    let found: Option<String> = conn.exec_first(&select, (7,)).await?;
    ensure!(found.as_deref() == Some("v7"), "{found:?}");
    conn.query_drop("SELECT v FROM p.t WHERE id < 5").await?;
    let rows: Option<u64> = conn.exec_first("SELECT FOUND_ROWS()", ()).await?;
    ensure!(rows == Some(5), "{rows:?} of the statement before");
    let refused = conn.prep("SELECT nonsense").await;
    ensure!(matches!(&refused, Err(Error::Server(e)) if e.code == 1054), "{refused:?}");
    conn.query_drop("DROP DATABASE p").await?;
    Ok(())
}

async fn commands(conn: &mut Conn) -> Result<()> {
    conn.ping().await?;
    conn.query_drop("SET @left = 1, SESSION sql_mode = 'ANSI'").await?;
    ensure!(conn.reset().await?, "COM_RESET_CONNECTION is refused");
    let left: Option<(Option<i64>, String)> = conn.query_first("SELECT @left, @@sql_mode").await?;
    let (left, mode) = left.context("no row")?;
    ensure!(left.is_none() && !mode.contains("ANSI"), "{left:?} {mode}");
    conn.change_user(mysql_async::ChangeUserOpts::default()).await?;
    let one: Option<u8> = conn.query_first("SELECT 1").await?;
    ensure!(one == Some(1), "{one:?}");
    Ok(())
}

async fn what_is_large_passes(play: &Playground) -> Result<()> {
    let router = play.router()?;
    let mut conn = sql::open(options(&router).max_allowed_packet(Some(64 << 20))).await?;
    conn.query_drop("CREATE DATABASE l").await?;
    conn.query_drop("CREATE TABLE l.t (id INT PRIMARY KEY, v LONGBLOB)").await?;
    // Around the length at which a packet takes another frame.
    for (id, len) in [(1, (1 << 24) - 40), (2, (1 << 24) - 1), (3, 1 << 24), (4, 20_000_000)] {
        let mut text = "abcdefghijklmnopqrstuvw".repeat(len / 23 + 1);
        text.truncate(len);
        conn.query_drop(format!("INSERT INTO l.t VALUES ({id}, '{text}')")).await?;
        let query = format!("SELECT v FROM l.t WHERE id = {id}");
        let back: Option<Vec<u8>> = conn.query_first(query).await?;
        ensure!(back.as_deref() == Some(text.as_bytes()), "{len} bytes do not come back");
        let statement = "UPDATE l.t SET v = ? WHERE id = ?";
        conn.exec_drop(statement, (text.as_bytes(), id)).await?;
        ensure!(conn.affected_rows() == 0, "the same bytes, prepared, are others");
    }
    let peak = process::memory(router.pid, "VmHWM")? >> 10;
    ensure!(peak < 60 << 10, "the router has taken {peak} KiB");
    conn.query_drop("DROP DATABASE l").await?;
    conn.disconnect().await?;
    compare::caught_up(play).await
}
