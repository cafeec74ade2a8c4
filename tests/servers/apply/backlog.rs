//! A replica works off a backlog: with page prefetch, and with pipelined commits if it writes its own binlog.

use std::collections::BTreeSet;
use std::time::Duration;

use mysql_async::Conn;
use mysql_async::prelude::Queryable;

use crate::support::operator::SOON;
use crate::support::playground::Server;
use crate::support::{
    Context, Flavor, Playground, Result, Signal, compare, ensure, http, on_both_flavors, sql, wait,
};

on_both_flavors! { #[long_on_mysql] a_backlog_is_prefetched_and_pipelined }

const SCHEMA: &[&str] = &[
    "CREATE DATABASE b",
    "CREATE TABLE b.gate (id INT PRIMARY KEY, n INT)",
    "INSERT INTO b.gate VALUES (1, 0)",
    "CREATE TABLE b.digit (n INT PRIMARY KEY) ENGINE=MyISAM",
    "INSERT INTO b.digit VALUES (0), (1), (2), (3), (4), (5), (6), (7), (8), (9)",
    // Larger than the buffer pool.
    "CREATE TABLE b.cold (id INT PRIMARY KEY, k INT, pad VARBINARY(7000), KEY cold_k (k))",
    "INSERT INTO b.cold SELECT a.n * 100 + b.n * 10 + c.n, a.n, REPEAT('x', 7000) \
     FROM b.digit a, b.digit b, b.digit c ORDER BY 1",
    "CREATE TABLE b.types (id BIGINT UNSIGNED PRIMARY KEY, `la'tin` VARCHAR(20) CHARACTER SET latin1, \
     emoji CHAR(20) CHARACTER SET utf8mb4, bin BINARY(4), price DECIMAL(8,2), at DATETIME(3), \
     stamp TIMESTAMP NULL, word ENUM('a', 'b'), small SMALLINT UNSIGNED, nothing INT, \
     KEY `te``xts` (`la'tin`, emoji), UNIQUE KEY bytes (bin), KEY times (at, stamp), \
     KEY numbers (price, word, small, nothing))",
    "INSERT INTO b.types VALUES (18446744073709551615, 'é''; DROP TABLE x\\\\', '👍\" OR 1 -- ', \
     X'27FF', -1.50, '2024-02-29 10:00:00.125', '2024-03-01 00:00:01', 'b', 65535, NULL)",
];

/// The applier blocks at the gate. Prefetch then reads what the rest of the transaction touches.
const BLOCKED: &[&str] = &[
    "BEGIN",
    "UPDATE b.gate SET n = 1",
    "DELETE FROM b.types",
    "UPDATE b.cold SET k = k + 1 WHERE id IN (5, 505)",
    "INSERT INTO b.cold VALUES (2000, 0, '')",
    "COMMIT",
];

/// For each index: the entries that `BLOCKED` touches, and how many of them exist before it.
const LOOKUPS: [(&str, usize, u64); 7] = [
    ("`cold` FORCE INDEX (`PRIMARY`)", 3, 2),
    ("(`cold_k`)", 5, 2),
    ("`types` FORCE INDEX (`PRIMARY`)", 1, 1),
    ("(`te``xts`)", 1, 1),
    ("(`bytes`)", 1, 1),
    ("(`times`)", 1, 1),
    ("(`numbers`)", 1, 1),
];

/// Matches the lookups of prefetch, and not this test's repetitions of them.
const LOOKUP: &str = "SELECT COUNT(*) FROM `b`.% FORCE INDEX %";

/// Rows that must not be looked up while the applier is blocked: not InnoDB, or after a DDL statement.
const LATER: &[&str] = &[
    "DELETE FROM b.digit WHERE n = 9",
    "ALTER TABLE b.cold DROP KEY cold_k, ADD first_column INT FIRST",
    "UPDATE b.cold SET k = 77 WHERE id % 50 = 0",
];

async fn a_backlog_is_prefetched_and_pipelined(flavor: Flavor) -> Result<()> {
    // Each flavor's default, with which row events do not name their columns.
    let metadata = match flavor {
        Flavor::Mariadb => "--server-option=binlog_row_metadata=NO_LOG",
        Flavor::Mysql => "--server-option=binlog_row_metadata=MINIMAL",
    };
    let pool = "--server-option=innodb_buffer_pool_size=6M";
    let account_limit = "--server-option=max_user_connections=60";
    let options = ["--replicas=1", "--witnesses=1", pool, metadata, account_limit];
    let play = Playground::start_with(flavor, &options).await?;
    sql::run(&play.source()?, SCHEMA).await?;
    compare::caught_up(&play).await?;
    prefetch(&play).await.context("prefetch")?;
    large_batch(&play).await.context("large batch")?;
    pipeline(&play, flavor).await.context("pipeline")?;
    unchanged_row(&play, flavor).await.context("unchanged row")?;
    play.end().await
}

/// Commits `statements` at the source, and lets the applier start when the replica's log has them all.
pub async fn backlog(play: &Playground, statements: &[&str]) -> Result<()> {
    let (source, replica) = (play.source()?, play.server("s2")?);
    play.signal("s2-agent", Signal::Kill).await?;
    let mut lock = sql::connect(&replica).await?;
    let locked = lock.query_first("SELECT GET_LOCK('plimsoll.applier', 60)").await?;
    ensure!(locked == Some(true), "the applier's session has not ended");
    sql::run(&source, statements).await?;
    play.restart("s2-agent").await?;
    let status = async |server: &Server| http::json(&server.agent.http, "/v1/status").await;
    let end = status(&source).await?["released"]["lsn"].as_u64().context("no commit point")?;
    wait::until("the replica's log has the backlog", SOON, async || {
        ensure!(status(&replica).await?["visible"].as_u64() > Some(end), "not yet");
        Ok(())
    })
    .await?;
    Ok(lock.disconnect().await?)
}

async fn prefetch(play: &Playground) -> Result<()> {
    let replica = play.server("s2")?;
    sql::run(&replica, &["SET GLOBAL log_output = 'TABLE'", "SET GLOBAL general_log = 1"]).await?;
    let mut gate = sql::connect(&replica).await?;
    gate.query_drop("BEGIN; SELECT * FROM b.gate FOR UPDATE").await?;
    backlog(play, &[BLOCKED, LATER].concat()).await?;
    let mut conn = sql::connect(&replica).await?;
    conn.query_drop("SET sql_log_off = 1, time_zone = '+00:00'").await?;
    wait::until("every index entry is looked up", SOON, async || {
        // The blocked applier reads no pages, so this scan stands in for it.
        conn.query_drop("SELECT SUM(LENGTH(pad)) FROM b.cold").await?;
        check_lookups(&mut conn).await
    })
    .await?;
    let started = play.words("s2-agent");
    let started = started.lines().rfind(|line| line.contains("page prefetch has started"));
    let sessions = started.and_then(|line| line.split("sessions=").nth(1)?.split(' ').next());
    let sessions: u32 = sessions.context("no log line")?.parse()?;
    ensure!(sessions < 60 / 4, "{sessions} sessions, with max_user_connections = 60");
    // Prefetch stays on, since no rows change. Only the session that samples the server is still needed.
    closed(&replica, LOOKUP).await.context("while the applier is blocked")?;
    gate.query_drop("ROLLBACK").await?;
    compare::all_equal(play).await?;
    closed(&replica, LOOKUP).await?;
    closed(&replica, "SHOW GLOBAL STATUS%buffer_pool_reads%").await?;
    sql::run(&replica, &["SET GLOBAL general_log = 0"]).await
}

/// Waits until every session that has sent a statement like `pattern` is closed.
async fn closed(replica: &Server, pattern: &str) -> Result<()> {
    let senders =
        format!("SELECT DISTINCT thread_id FROM mysql.general_log WHERE argument LIKE '{pattern}'");
    let sessions: Vec<String> = sql::rows(replica, &senders).await?;
    ensure!(!sessions.is_empty(), "no session has sent {pattern}");
    let open = format!(
        "SELECT COUNT(*) FROM information_schema.PROCESSLIST WHERE ID IN ({})",
        sessions.join(",")
    );
    wait::until("the prefetch sessions are closed", SOON, async || {
        ensure!(sql::number(replica, &open).await? == 0, "some are open");
        Ok(())
    })
    .await
}

/// Repeats the lookups in the general log, to see that they find their entries. Distinct keys are counted, because
/// prefetch may start again and group them differently.
async fn check_lookups(conn: &mut Conn) -> Result<()> {
    let logged = format!("SELECT argument FROM mysql.general_log WHERE argument LIKE '{LOOKUP}'");
    let lookups: Vec<String> = conn.query(logged).await?;
    ensure!(!lookups.iter().any(|sql| sql.contains("`digit`")), "MyISAM is read: {lookups:#?}");
    for (index, touched, existing) in LOOKUPS {
        let mut keys = BTreeSet::new();
        for sql in lookups.iter().filter(|sql| sql.contains(index)) {
            let sql = sql.split(" LIMIT ").next().unwrap_or(sql);
            let (select, conditions) = sql.split_once(" WHERE ").context("no condition")?;
            keys.extend(
                conditions.split(" OR ").map(|key| format!("/* test */ {select} WHERE {key}")),
            );
        }
        let mut found = 0;
        for sql in &keys {
            found += conn.query_first::<u64, _>(sql).await?.context("no count")?;
        }
        ensure!(
            (keys.len(), found) == (touched, existing),
            "{index}: {found} entries for {keys:#?}"
        );
    }
    Ok(())
}

/// A large batch is parsed as latin1. That must affect neither the tables that it opens nor the statements after it.
async fn large_batch(play: &Playground) -> Result<()> {
    let tables = [
        "CREATE TABLE b.`größe` (id INT PRIMARY KEY, pad VARBINARY(7000), \
         word VARCHAR(20) AS (CONCAT('ß表', id)) VIRTUAL, KEY (word)) \
         CHARACTER SET utf8mb4",
        "CREATE TABLE b.`zähler` (n INT) ENGINE=MyISAM",
    ];
    sql::run(&play.source()?, &tables).await?;
    compare::caught_up(play).await?;
    sql::run(&play.server("s2")?, &["FLUSH LOCAL TABLES"]).await?;
    let insert = |id| format!("INSERT INTO b.`größe` (id, pad) VALUES ({id}, REPEAT('x', 7000))");
    let mut inserts: Vec<_> = (0..12).map(insert).collect();
    // The applier counts this table's rows, by name.
    inserts.push("INSERT INTO b.`zähler` VALUES (1)".to_owned());
    backlog(play, &inserts.iter().map(String::as_str).collect::<Vec<_>>()).await?;
    compare::all_equal(play).await?;
    let indexed = "SELECT COUNT(*) FROM b.`größe` FORCE INDEX (word) WHERE word LIKE 'ß表%'";
    ensure!(sql::number(&play.server("s2")?, indexed).await? == 12, "the index has other values");
    Ok(())
}

const LAST_UPDATE: &str = "SELECT k FROM b.cold WHERE id = 1";

/// A conflict in the middle of a batch stops the replica exactly there, and the binlog keeps the source's order.
async fn pipeline(play: &Playground, flavor: Flavor) -> Result<()> {
    let (source, replica) = (play.source()?, play.server("s2")?);
    let file = play.dir().join("conf").join("s2-agent.toml");
    // The last table is [agent.server].
    std::fs::write(&file, std::fs::read_to_string(&file)? + "replica_binlog = true\n")?;
    sql::run(&replica, &["SET sql_log_bin = 0", "INSERT INTO b.gate VALUES (30, -1)"]).await?;
    let before = gtids_in_binlog(&source, flavor).await?.len();
    // Every seventh transaction has row events with different flags, and so is more than one statement at the replica.
    let insert = |id| {
        let checks = u8::from(id % 7 != 0);
        format!(
            "BEGIN; SET foreign_key_checks = {checks}; UPDATE b.cold SET k = {id} WHERE id = 1; \
             SET foreign_key_checks = 1; INSERT INTO b.gate VALUES ({id}, 0); COMMIT"
        )
    };
    let inserts: Vec<_> = (2..=60).map(insert).collect();
    if flavor == Flavor::Mysql {
        sql::run(&replica, &["SET GLOBAL binlog_rows_query_log_events = 1"]).await?;
    }
    let mut gate = sql::connect(&replica).await?;
    gate.query_drop("SET sql_log_bin = 0; BEGIN; INSERT INTO b.gate VALUES (20, -1)").await?;
    backlog(play, &inserts.iter().map(String::as_str).collect::<Vec<_>>()).await?;
    let event = gtids_in_binlog(&source, flavor).await?.swap_remove(before + 17);
    let row_19 = event.split([' ', '\'']).find_map(|word| word.parse().ok()).context("no GTID")?;
    reported_while_blocked(&replica, row_19).await?;
    kill_blocked_statement(&replica).await?;
    gate.query_drop("ROLLBACK").await?;
    wait::until("the applier stops at the conflict", SOON, async || {
        ensure!(play.words("s2-agent").contains("the applier has stopped"), "not yet");
        Ok(())
    })
    .await?;
    let applied: Vec<u32> =
        sql::rows(&replica, "SELECT id FROM b.gate WHERE n >= 0 ORDER BY id").await?;
    ensure!(applied == (1..30).collect::<Vec<_>>(), "applied before the conflict: {applied:?}");
    ensure!(sql::number(&replica, LAST_UPDATE).await? == 29, "half a transaction is committed");
    sql::run(&replica, &["SET sql_log_bin = 0", "DELETE FROM b.gate WHERE id = 30"]).await?;
    play.restart("s2-agent").await?;
    compare::all_equal(play).await?;
    // MariaDB's gap marker has the last GTID that was applied without a binlog.
    let marker = usize::from(flavor == Flavor::Mariadb);
    let expected = gtids_in_binlog(&source, flavor).await?.split_off(before - marker);
    let found = gtids_in_binlog(&replica, flavor).await?;
    ensure!(expected.len() == marker + inserts.len(), "the source logged {expected:?}");
    ensure!(found == expected, "the replica logged {found:?}, the source {expected:?}");
    Ok(())
}

/// Transactions that change nothing at the replica, in the middle of a batch and at its end, leave no gap in its GTIDs.
async fn unchanged_row(play: &Playground, flavor: Flavor) -> Result<()> {
    let (source, replica) = (play.source()?, play.server("s2")?);
    sql::run(&replica, &["SET sql_log_bin = 0", "UPDATE b.gate SET n = 7 WHERE id IN (3, 5)"])
        .await?;
    let updates = [2, 3, 4, 5].map(|id| format!("UPDATE b.gate SET n = 7 WHERE id = {id}"));
    let refused = || play.words("s2-agent").matches("one by one").count();
    let before = refused();
    backlog(play, &updates.each_ref().map(String::as_str)).await?;
    compare::all_equal(play).await?;
    let (found, expected) =
        (sql::gtids(&replica, flavor).await?, sql::gtids(&source, flavor).await?);
    ensure!(found == expected, "the replica has {found}, the source {expected}");
    ensure!(refused() == before, "the server has refused the batch");
    Ok(())
}

/// The first half of the transaction that waits for row 20 is rolled back with the second.
async fn kill_blocked_statement(replica: &Server) -> Result<()> {
    let blocked = async |other_than: u64| {
        let waiting = format!(
            "SELECT trx_mysql_thread_id FROM information_schema.INNODB_TRX \
             WHERE trx_state = 'LOCK WAIT' AND trx_mysql_thread_id <> {other_than}"
        );
        wait::until("the applier waits for the row", SOON, async || {
            // InnoDB refreshes this table only after 100 ms without a reader.
            tokio::time::sleep(Duration::from_millis(150)).await;
            sql::number(replica, &waiting).await
        })
        .await
    };
    let session = blocked(0).await?;
    sql::run(replica, &[&format!("KILL {session}")]).await?;
    blocked(session).await?;
    ensure!(sql::number(replica, LAST_UPDATE).await? == 19, "half a transaction is committed");
    Ok(())
}

/// Row 19 must be reported while the rest of its batch waits for row 20.
async fn reported_while_blocked(replica: &Server, row_19: wal::Gtid) -> Result<()> {
    wait::until("the row before the locked one is applied", SOON, async || {
        ensure!(
            sql::number(replica, "SELECT COUNT(*) FROM b.gate WHERE id = 19").await? == 1,
            "not yet"
        );
        Ok(())
    })
    .await?;
    let log = wal::LogReader::open(&replica.agent.log)?;
    let committed = log.find(&wal::Find::Gtid(row_19))?.context("row 19 is not in the log")?.get();
    // Less than the applier's lock wait timeout, after which a new session would report it anyway.
    wait::until("the agent reports it as applied", Duration::from_secs(40), async || {
        let status = http::json(&replica.agent.http, "/v1/status").await?;
        ensure!(status["applied"].as_u64() >= Some(committed), "{status}");
        Ok(())
    })
    .await
}

/// The GTID events of the server's current binlog file, in order.
async fn gtids_in_binlog(server: &Server, flavor: Flavor) -> Result<Vec<String>> {
    let end = sql::binlog_end(server, flavor).await?;
    let file = end.split(':').next().context("no binlog file")?;
    let events: Vec<(String, u64, String, u64, u64, Vec<u8>)> =
        sql::rows(server, &format!("SHOW BINLOG EVENTS IN '{file}'")).await?;
    let is_repeated = |info: &[u8]| String::from_utf8_lossy(info).contains("BINLOG '");
    ensure!(
        !events.iter().any(|event| is_repeated(&event.5)),
        "rows are logged a second time, as text"
    );
    let gtids = events.into_iter().filter(|event| event.2 == "Gtid");
    Ok(gtids.map(|event| String::from_utf8_lossy(&event.5).into_owned()).collect())
}
