//! Session state through the router is replayed, or its loss is reported at once, and state that has ended binds
//! nothing. Runs around a switchover in a cluster of `session_state`.

use mysql_async::prelude::Queryable;
use mysql_async::{Conn, Error, Row, Value};

use super::reads::tokens::status;
use super::{STEP_TIMEOUT, connect};
use crate::support::playground::{Router, Server};
use crate::support::{Context, Flavor, Playground, Result, bail, compare, ensure, sql, wait};

/// A statement that starts with `?` is prepared, and gets this for each further `?`.
const PARAMETER: &str = "+07:00";
/// Statements are separated by `|`. One that starts with `!` fails. `ISOLATION_VARIABLE` is the flavor's name.
type Script = &'static str;

/// After each of these a session reads at the replica, and moves to a new source with all that it has set.
const FREE: &[Script] = &[
    // MariaDB Connector/J 3 and 2.7, MySQL Connector/J with a pool, Rails, Laravel, sqlx, MySqlConnector.
    "set sql_mode=CONCAT(@@sql_mode,',PIPES_AS_CONCAT'),session_track_system_variables = \
     CONCAT(@@global.session_track_system_variables,',ISOLATION_VARIABLE'),NAMES latin1",
    "set autocommit=1, session_track_schema=1, session_track_system_variables='auto_increment_increment', \
     sql_mode = concat(@@sql_mode,',PIPES_AS_CONCAT')",
    "SET character_set_results = NULL|SET autocommit=0|SET SESSION TRANSACTION ISOLATION LEVEL SERIALIZABLE\
     |SET SESSION TRANSACTION READ ONLY|SELECT * FROM t|ROLLBACK|SET SESSION TRANSACTION READ WRITE|SET autocommit=1",
    "SET NAMES utf8mb4,  @@SESSION.sql_mode = CONCAT(CONCAT(@@sql_mode, ',STRICT_ALL_TABLES'), \
     ',PIPES_AS_CONCAT'),  @@SESSION.sql_auto_is_null = 0, @@SESSION.wait_timeout = 2147483",
    "?set names 'utf8mb4' collate 'utf8mb4_bin'|?set session sql_mode='PIPES_AS_CONCAT'|?SET time_zone = ?",
    "SET sql_select_limit=1;\nSELECT * FROM t;\nSET sql_select_limit=default;|SELECT SLEEP(0) INTO @a",
    // Forms of SET.
    "SET SESSION TRANSACTION READ ONLY|SET ISOLATION_VARIABLE='READ-COMMITTED'",
    "SET SESSION TRANSACTION ISOLATION LEVEL SERIALIZABLE|SET @@ISOLATION_VARIABLE='READ-COMMITTED'|SELECT * FROM t",
    "SET optimizer_switch='index_merge=off'|SET optimizer_switch='semijoin=off'",
    "SET CHARACTER SET utf8mb4|USE mysql|SET time_zone=CONCAT('+0', 2 + 1, ':00')|USE h",
    "/*!40101 SET @a=@@time_zone, time_zone='+02:00', @b=1.50 */|/*!40101 SET NAMES latin1 */",
    "!SET time_zone='+04:00'; SELECT * FROM nowhere; SET time_zone='+05:00'",
    "SET timestamp=UNIX_TIMESTAMP()|SET timestamp=DEFAULT|SET sql_log_bin=0|SET sql_log_bin=1",
    "SET ROLE clerk",
    // User variables. The trigger assigns @b, which no server reports.
    "SET @a='\u{e9}', @b=CAST(5 AS UNSIGNED)|SET NAMES latin1",
    "SET @a=1e300/3, @b=1|INSERT INTO triggers (id) VALUES (1)",
    // State that has ended.
    "SELECT GET_LOCK('a', 0), GET_LOCK('a', 0)|SELECT RELEASE_LOCK('a')|DO RELEASE_LOCK('a')",
    "?SELECT GET_LOCK(?, 0)|?SELECT RELEASE_LOCK(?)",
    "SELECT GET_LOCK(CONCAT(UUID()), 0)|SELECT RELEASE_ALL_LOCKS()",
    "LOCK TABLES t READ|UNLOCK TABLES|HANDLER t OPEN AS x|HANDLER x CLOSE|XA START 'x'|XA END 'x'|XA ROLLBACK 'x'",
    "CREATE TEMPORARY TABLE s (a INT)|ALTER TABLE s RENAME r|DROP TEMPORARY TABLE h.r",
    "PREPARE s FROM 'SELECT 1'|EXECUTE s|DEALLOCATE PREPARE s",
];

/// The same, but only the old source can say that nothing is left: its connection must not be killed.
const FREE_IF_ASKED: &[Script] = &[
    "SET @a=1, @b=2|CREATE TEMPORARY TABLE s (a INT)|DROP TABLE s|CALL h.nothing()",
    "SET @a=1, @b=2|CALL makes()|SELECT * FROM made|DROP TEMPORARY TABLE made",
    "SET @a='SELECT 1', @b=2|PREPARE s FROM @a|EXECUTE s|DEALLOCATE PREPARE s",
    "SET @a='name'|DO GET_LOCK(@a, 0)|DO RELEASE_LOCK(@a)",
];

/// Each of these leaves something that cannot move.
const BOUND: &[Script] = &[
    "SELECT GET_LOCK('b', 0), GET_LOCK('b', 0)|SELECT RELEASE_LOCK('b')",
    "SELECT GET_LOCK(CONCAT(UUID()), 0)|SELECT RELEASE_LOCK('c')",
    "CALL locks()|SELECT * FROM t",
    "CREATE TEMPORARY TABLE s (a INT)|ALTER TABLE s RENAME r|CREATE TEMPORARY TABLE s (a INT)|DROP TABLE s",
    "SELECT takes_lock()|SELECT * FROM t",
    "CALL makes()|CREATE TEMPORARY TABLE s (a INT)|DROP TEMPORARY TABLE s|SELECT * FROM made",
    "PREPARE s FROM 'SELECT 1'",
    "HANDLER t OPEN",
    "SET session_track_schema=OFF; USE mysql",
    "!SET NAMES utf8mb4; CREATE TEMPORARY TABLE s (a INT COMMENT '\u{e9}'); SELEKT",
    "SET @a=REPEAT('a', 5000)",
    "SET timestamp=UNIX_TIMESTAMP()",
];

const SCHEMA: &[&str] = &[
    "CREATE DATABASE h CHARACTER SET cp1251",
    "CREATE TABLE h.t (id INT PRIMARY KEY)",
    "CREATE TABLE h.triggers (id INT, n INT AUTO_INCREMENT PRIMARY KEY)",
    "CREATE TRIGGER h.assigns BEFORE INSERT ON h.triggers FOR EACH ROW SELECT 7 INTO @b",
    "CREATE PROCEDURE h.nothing() DO 0",
    "CREATE PROCEDURE h.locks() DO GET_LOCK(CONCAT(UUID()), 0)",
    "CREATE PROCEDURE h.makes() CREATE TEMPORARY TABLE made (a INT)",
    "CREATE FUNCTION h.takes_lock() RETURNS INT NO SQL RETURN GET_LOCK(CONCAT(UUID()), 0)",
    "CREATE ROLE clerk",
    "CREATE FUNCTION h.f() RETURNS BLOB NO SQL RETURN CONCAT_WS(' ', @@time_zone, @@wait_timeout, \
     @@optimizer_switch, @@ISOLATION_VARIABLE, HEX(CAST(@a AS BINARY)), CAST(@b AS BINARY))",
    "CREATE VIEW h.v AS SELECT 1 AS session",
];
/// The router follows only the DDL in the log. After this, a plain read shows a replica's session.
const SHOW_SESSION: [&str; 2] = ["SET sql_log_bin=0", "ALTER VIEW h.v AS SELECT h.f() AS session"];
const AT_REPLICA: &str = "SELECT session, COLLATION(''), 1 || 0 FROM v";
const AT_SOURCE: &str = "SELECT @@sql_mode, @@time_zone, @@wait_timeout, @@optimizer_switch, \
    @@ISOLATION_VARIABLE, @@READ_ONLY_VARIABLE, @@character_set_client, @@character_set_results, \
    @@collation_connection, @@sql_select_limit, CURRENT_ROLE(), DATABASE(), @a, @b, \
    IF(@a IS NULL, NULL, COLLATION(@a))";

fn for_flavor(sql: &str, flavor: Flavor) -> String {
    let prefix = if flavor == Flavor::Mariadb { "tx" } else { "transaction" };
    sql.replace("ISOLATION_VARIABLE", &format!("{prefix}_isolation"))
        .replace("READ_ONLY_VARIABLE", &format!("{prefix}_read_only"))
}

async fn run(conn: &mut Conn, script: &str, flavor: Flavor) -> Result<()> {
    conn.query_drop("USE h").await?;
    for statement in for_flavor(script, flavor).split('|') {
        let done = match statement.strip_prefix('?') {
            Some(sql) if sql.contains('?') => conn.exec_drop(sql, (PARAMETER,)).await,
            Some(sql) => conn.exec_drop(sql, ()).await,
            None => conn.query_drop(statement.trim_start_matches('!')).await,
        };
        ensure!(done.is_err() == statement.starts_with('!'), "{statement}: {done:?}");
    }
    Ok(())
}

async fn row(conn: &mut Conn, sql: &str, flavor: Flavor) -> Result<Vec<Value>> {
    let row: Option<Row> = conn.query_first(for_flavor(sql, flavor)).await?;
    Ok(row.context("no row")?.unwrap())
}

/// Sessions that wait for a switchover.
pub struct Sessions {
    flavor: Flavor,
    /// With what a direct connection shows after the same script.
    free: Vec<(Script, Conn, Vec<Value>)>,
    bound: Vec<(Script, Conn)>,
}

pub async fn before_switchover(play: &Playground, flavor: Flavor) -> Result<Sessions> {
    let (source, router) = (play.source()?, play.router()?);
    let mut admin = sql::connect(&source).await?;
    for statement in SCHEMA {
        admin.query_drop(for_flavor(statement, flavor)).await.context(*statement)?;
    }
    admin.query_drop(format!("GRANT clerk TO '{}'@'%'", source.user)).await?;
    compare::caught_up(play).await?;
    read_at_replica(&mut connect(&router).await?, &source, "SELECT * FROM h.v", flavor).await?;
    for server in [source.clone(), play.server("s2")?] {
        sql::run(&server, &SHOW_SESSION).await?;
    }

    let mut sessions = Sessions { flavor, free: Vec::new(), bound: Vec::new() };
    for script in FREE.iter().chain(FREE_IF_ASKED) {
        let mut direct = sql::connect(&source).await?;
        run(&mut direct, script, flavor).await?;
        let at_replica = row(&mut direct, AT_REPLICA, flavor).await?;
        let at_source = row(&mut direct, AT_SOURCE, flavor).await?;
        // One session stays idle, and one reads and then loses its source connection.
        let mut idle = connect(&router).await?;
        run(&mut idle, script, flavor).await?;
        let (mut reader, id) = session(&router, script, flavor).await?;
        let read =
            read_at_replica(&mut reader, &source, AT_REPLICA, flavor).await.context(*script)?;
        ensure!(read == at_replica, "{script}: {read:?} at the replica, not {at_replica:?}");
        if FREE.contains(script) {
            kill(&mut admin, id).await?;
            let now = row(&mut reader, AT_SOURCE, flavor).await.context(*script)?;
            ensure!(now == at_source, "{script}: {now:?} after KILL, not {at_source:?}");
        }
        sessions.free.push((script, idle, at_source));
    }
    for (index, script) in BOUND.iter().chain(&["LOCK TABLES t READ"]).enumerate() {
        let (mut conn, id) = session(&router, script, flavor).await?;
        kill(&mut admin, id).await?;
        fails(&mut conn, index, "PLM847").await.context(*script)?;
    }
    for script in BOUND {
        sessions.bound.push((script, session(&router, script, flavor).await?.0));
    }
    a_lost_transaction_fails_the_ping_and_the_statement(&router, &mut admin, flavor).await?;
    set_transaction_waits_for_a_transaction(&router, flavor).await?;
    the_source_connection_hears_of_other_commands(&router, &source, flavor).await?;
    Ok(sessions)
}

pub async fn after_switchover(sessions: Sessions, source: &Server) -> Result<()> {
    let Sessions { flavor, free, bound } = sessions;
    for (script, mut conn, expected) in free {
        // The router learns of the new source a moment after the coordinator.
        wait::until("the router knows the new source", STEP_TIMEOUT, async || {
            ensure!(status(&mut conn, "source").await? == source.name, "{script}: not yet");
            Ok(())
        })
        .await?;
        conn.ping().await.context(script)?;
        let now = row(&mut conn, AT_SOURCE, flavor).await.context(script)?;
        ensure!(now == expected, "{script}: {now:?} on the new source, not {expected:?}");
    }
    for (index, (script, mut conn)) in bound.into_iter().enumerate() {
        fails(&mut conn, index + 1, "PLM847").await.context(script)?;
    }
    Ok(())
}

/// A session that has run the script, and the id of its source connection.
async fn session(router: &Router, script: &str, flavor: Flavor) -> Result<(Conn, u64)> {
    let mut conn = connect(router).await?;
    let id = conn.query_first("SELECT CONNECTION_ID()").await?.context("no id")?;
    run(&mut conn, script, flavor).await?;
    Ok((conn, id))
}

async fn read_at_replica(
    conn: &mut Conn,
    source: &Server,
    sql: &str,
    flavor: Flavor,
) -> Result<Vec<Value>> {
    wait::until("the session reads at the replica", STEP_TIMEOUT, async || {
        let read = row(conn, sql, flavor).await?;
        ensure!(status(conn, "last_statement_at").await? != source.name, "it read at the source");
        Ok(read)
    })
    .await
}

async fn kill(admin: &mut Conn, id: u64) -> Result<()> {
    admin.query_drop(format!("KILL {id}")).await?;
    let look = format!("SELECT id FROM information_schema.processlist WHERE id = {id}");
    wait::until("the connection is gone", STEP_TIMEOUT, async || {
        ensure!(admin.query_first::<u64, _>(&look).await?.is_none(), "it is still there");
        Ok(())
    })
    .await
}

/// The next command fails with this code. `kind` chooses among commands that do not need the source.
async fn fails(conn: &mut Conn, kind: usize, code: &str) -> Result<()> {
    let done = match kind % 3 {
        0 => conn.ping().await,
        1 => conn.query_drop("SELECT 1").await,
        _ => conn.query_drop("SHOW PLIMSOLL STATUS").await,
    };
    match done {
        Err(Error::Server(error)) if error.message.contains(code) => Ok(()),
        other => bail!("command {}: {other:?} instead of {code}", kind % 3),
    }
}

async fn a_lost_transaction_fails_the_ping_and_the_statement(
    router: &Router,
    admin: &mut Conn,
    flavor: Flavor,
) -> Result<()> {
    let (mut conn, id) =
        session(router, "SET autocommit=0|INSERT INTO t VALUES (1)", flavor).await?;
    kill(admin, id).await?;
    fails(&mut conn, 0, "PLM846").await?;
    fails(&mut conn, 1, "PLM846").await?;
    conn.ping().await?;
    conn.query_drop("INSERT INTO t VALUES (2); ROLLBACK").await?;
    let rows: Vec<u32> = admin.query("SELECT id FROM h.t").await?;
    ensure!(rows.is_empty(), "{rows:?} were committed");
    Ok(())
}

/// The read of `t` uses the characteristic up, and the statements before it do not.
async fn set_transaction_waits_for_a_transaction(router: &Router, flavor: Flavor) -> Result<()> {
    let script = "SET TRANSACTION READ ONLY|SELECT 1|DO 0|!INSERT INTO triggers (id) VALUES (1)\
                  |SELECT * FROM t|INSERT INTO triggers (id) VALUES (1)";
    session(router, script, flavor).await.map(drop)
}

/// Any packet restarts `wait_timeout`. Counting them needs no clock.
async fn the_source_connection_hears_of_other_commands(
    router: &Router,
    source: &Server,
    flavor: Flavor,
) -> Result<()> {
    async fn received(conn: &mut Conn) -> Result<u64> {
        let row: Option<(String, u64)> =
            conn.query_first("SHOW SESSION STATUS LIKE 'Bytes_received'").await?;
        Ok(row.context("no Bytes_received")?.1)
    }
    let (mut conn, _) = session(router, "DO GET_LOCK('alive', 0)", flavor).await?;
    read_at_replica(&mut conn, source, "SELECT 1", flavor).await?;
    // At most the header, the command, an empty list of query attributes, and the SQL.
    let own = 4 + 1 + 2 + "SHOW SESSION STATUS LIKE 'Bytes_received'".len() as u64;
    let start = received(&mut conn).await?;
    conn.ping().await?;
    let pinged = received(&mut conn).await?;
    ensure!(pinged - start > own, "the source has not heard of the ping");
    conn.query_drop("SELECT SLEEP(0.1)").await?;
    let read = received(&mut conn).await?;
    ensure!(read - pinged > own, "the source has not heard of the read");
    Ok(())
}
