//! An application on sqlx, at a server and through the router: it is told the same.

use std::fmt::Debug;

use futures_util::TryStreamExt;
use sqlx::AssertSqlSafe;
use sqlx::mysql::{MySqlConnectOptions, MySqlPool, MySqlPoolOptions, MySqlQueryResult, MySqlRow};
use sqlx::{Column, Connection, Either, Executor, MySqlConnection, Row, TypeInfo};

use super::start;
use crate::support::operator::SOON;
use crate::support::{Context, Flavor, Result, compare, ensure, on_both_flavors, wait};

on_both_flavors!(sqlx_is_told_the_same);

/// Another connection reads what one has written.
const NEWEST: &str = "/* plimsoll: consistency=strong */";
const ROWS: i64 = 20_000;

async fn sqlx_is_told_the_same(flavor: Flavor) -> Result<()> {
    let play = start(flavor).await?;
    let (source, router) = (play.source()?, play.router()?);
    let options = |host: &str, port| {
        let options = MySqlConnectOptions::new().host(host).port(port).username(&source.user);
        options.password(&source.password)
    };
    let expected = talk(options(&source.host, source.port)).await.context("at the server")?;
    let through = options(&router.host, router.port);
    let told = talk(through.clone()).await.context("through the router")?;
    for (told, expected) in told.iter().zip(&expected) {
        ensure!(told == expected, "{told}\n---- at the server\n{expected}");
    }
    ensure!(told.len() == expected.len(), "{told:?}\n---- at the server\n{expected:?}");

    // What the library sets when it connects does not keep its reads from the replicas.
    compare::caught_up(&play).await?;
    let mut connection = MySqlConnection::connect_with(&through).await?;
    wait::until("a read runs on the replica", SOON, async || {
        sqlx::query("SELECT 1").fetch_one(&mut connection).await?;
        let status = sqlx::raw_sql("SHOW PLIMSOLL STATUS").fetch_all(&mut connection).await?;
        let at = status.iter().find(|row| row.get::<&str, _>(0) == "last_statement_at");
        let at: String = at.context("no last_statement_at")?.get(1);
        ensure!(at != source.name, "it ran at the source");
        Ok(())
    })
    .await?;
    connection.close().await?;
    compare::all_equal(&play).await?;
    play.end().await
}

/// All that the application is told.
async fn talk(options: MySqlConnectOptions) -> Result<Vec<String>> {
    let mut told = Vec::new();
    let mut connection = MySqlConnection::connect_with(&options).await?;
    connection.execute("CREATE DATABASE x CHARACTER SET utf8mb4").await?;
    let options = options.database("x");
    statements(&options, &mut told).await.context("statements")?;
    transactions(&options, &mut told).await.context("transactions")?;
    pool(&options, &mut told).await.context("a pool")?;
    connection.execute("DROP DATABASE x").await?;
    connection.close().await?;
    Ok(told)
}

fn say(told: &mut Vec<String>, what: &str, came: impl Debug) {
    told.push(format!("{what}: {came:?}"));
}

/// A result, or what the server has against it.
fn done(result: Result<MySqlQueryResult, sqlx::Error>) -> Result<String> {
    match result {
        Ok(done) => Ok(format!("{} rows, id {}", done.rows_affected(), done.last_insert_id())),
        Err(sqlx::Error::Database(error)) => Ok(format!("{:?} {error}", error.code())),
        Err(error) => Err(error.into()),
    }
}

async fn statements(options: &MySqlConnectOptions, told: &mut Vec<String>) -> Result<()> {
    let mut connection = MySqlConnection::connect_with(options).await?;
    let create = "CREATE TABLE t (id BIGINT AUTO_INCREMENT PRIMARY KEY, u BIGINT UNSIGNED, f DOUBLE, \
                  s VARCHAR(99), b BLOB, n DECIMAL(9, 2), j JSON)";
    connection.execute(create).await?;
    let insert = "INSERT INTO t (u, f, s, b, n, j) VALUES (?, ?, ?, ?, ?, ?)";
    for at in 0..10_u64 {
        let query =
            sqlx::query(insert).bind(u64::MAX - at).bind(0.1).bind(format!("Grüße 🚢 {at}"));
        let query = query.bind(&b"\0\xff'\\"[..]).bind("-1.50").bind("{\"a\": [1, null]}");
        say(told, "insert", done(query.execute(&mut connection).await)?);
        let row = sqlx::query("SELECT *, CAST(n AS CHAR) AS c FROM t WHERE id = ?").bind(at + 1);
        say(told, "select", values(&row.fetch_one(&mut connection).await?)?);
    }
    for sql in
        ["INSERT INTO t (id) VALUES (1)", "SELECT nonsense", "SELECT * FROM nowhere", "no SQL"]
    {
        say(told, sql, done(connection.execute(sql).await)?);
        say(told, sql, done(sqlx::query(sql).execute(&mut connection).await)?);
    }
    let several =
        "SELECT id FROM t WHERE id < 3; UPDATE t SET f = 1 WHERE id < 5; SELECT 'ü' || 'b'";
    let mut results = sqlx::raw_sql(several).fetch_many(&mut connection);
    while let Some(result) = results.try_next().await? {
        match result {
            Either::Left(result) => say(told, "result", done(Ok(result))?),
            Either::Right(row) => say(told, "row", row.len()),
        }
    }
    drop(results);
    let settings = "SELECT @@sql_mode, @@time_zone, @@character_set_client, @@collation_connection";
    let row = sqlx::query(settings).fetch_one(&mut connection).await?;
    say(told, "settings", (0..4).map(|at| row.get(at)).collect::<Vec<String>>());
    connection.ping().await?;
    Ok(connection.close().await?)
}

/// What a row holds, and as what.
fn values(row: &MySqlRow) -> Result<String> {
    let names: Vec<String> =
        row.columns().iter().map(|c| format!("{} {}", c.name(), c.type_info().name())).collect();
    let (id, u, f): (i64, u64, f64) = (row.try_get(0)?, row.try_get(1)?, row.try_get(2)?);
    let (s, b, c): (String, Vec<u8>, String) = (row.try_get(3)?, row.try_get(4)?, row.try_get(7)?);
    Ok(format!("{names:?} {id} {u} {f} {s} {b:?} {c}"))
}

async fn count(from: impl Executor<'_, Database = sqlx::MySql>) -> Result<i64> {
    Ok(sqlx::query_scalar(AssertSqlSafe(format!("SELECT {NEWEST} COUNT(*) FROM t")))
        .fetch_one(from)
        .await?)
}

async fn transactions(options: &MySqlConnectOptions, told: &mut Vec<String>) -> Result<()> {
    let mut connection = MySqlConnection::connect_with(options).await?;
    let mut other = MySqlConnection::connect_with(options).await?;
    for keep in [false, true] {
        let mut open = Connection::begin(&mut connection).await?;
        open.execute("INSERT INTO t (s) VALUES ('open')").await?;
        let mut inner = Connection::begin(&mut *open).await?;
        inner.execute("INSERT INTO t (s) VALUES ('inner')").await?;
        say(told, "inside", count(&mut *inner).await?);
        inner.rollback().await?;
        say(told, "inside", (count(&mut *open).await?, count(&mut other).await?));
        if keep {
            open.commit().await?;
        } else {
            // Rolled back with the next command.
            drop(open);
        }
        say(told, "after", (count(&mut connection).await?, count(&mut other).await?));
    }
    other.close().await?;
    Ok(connection.close().await?)
}

async fn pool(options: &MySqlConnectOptions, told: &mut Vec<String>) -> Result<()> {
    // Each connection is pinged before it is given to the next.
    let pool = MySqlPoolOptions::new().max_connections(3).test_before_acquire(true);
    let pool: MySqlPool = pool.connect_with(options.clone()).await?;
    pool.execute("CREATE TABLE r (id BIGINT PRIMARY KEY, s TEXT)").await?;
    let numbers: Vec<String> =
        (0..ROWS).map(|id| format!("({id}, REPEAT('a', {id} % 99))")).collect();
    let inserted =
        pool.execute(AssertSqlSafe(format!("INSERT INTO r VALUES {}", numbers.join(",")))).await;
    say(told, "many", done(inserted)?);
    let reads: Vec<_> = (0..40_i64)
        .map(|at| {
            let (pool, read) = (pool.clone(), format!("SELECT {NEWEST} s FROM r WHERE id = ?"));
            tokio::spawn(async move {
                sqlx::query_scalar::<_, String>(AssertSqlSafe(read)).bind(at).fetch_one(&pool).await
            })
        })
        .collect();
    for read in reads {
        say(told, "at a time", read.await??);
    }

    let all = format!("SELECT {NEWEST} id, s FROM r ORDER BY id");
    let mut connection = pool.acquire().await?;
    for wanted in [ROWS, 10] {
        let mut rows = sqlx::query(AssertSqlSafe(all.as_str())).fetch(&mut *connection);
        let (mut seen, mut sum, mut length) = (0, 0, 0);
        while seen < wanted
            && let Some(row) = rows.try_next().await?
        {
            (seen, sum) = (seen + 1, sum + row.get::<i64, _>(0));
            length += row.get::<&str, _>(1).len();
        }
        say(told, "stream", (seen, sum, length));
        // The library reads to the end what was not wanted.
    }
    say(told, "behind it", count(&mut *connection).await?);
    drop(connection);
    pool.close().await;
    Ok(())
}
