//! Random writes and DDL while the agent, PostgreSQL and the source are killed. No token read is stale, and the
//! replica ends equal to the source.

use std::cell::Cell;
use std::time::Duration;

use mysql_async::prelude::Queryable;
use mysql_async::{Conn, Row};

use super::pause;
use crate::support::operator::{self, SOON};
use crate::support::playground::Server;
use crate::support::postgres::{Role, rows};
use crate::support::random::Choices;
use crate::support::{
    Context, Flavor, Playground, Result, Signal, ensure, environment, http, run_within, sql,
    verify, wait,
};

/// The number of kills on each flavor.
const KILLS: &str = "PLIMSOLL_TEST_KILLS";
const FEW: u64 = 6;
/// The first ones, one of each process, hit the initial copy.
const DURING_COPY: u64 = 3;

/// A duplicate key, a missing parent, and a column, index or partition that exists already or does not exist.
const HARMLESS: [u16; 6] = [1062, 1452, 1060, 1061, 1091, 1517];
/// A syntax error, an unknown column and an unknown table: faults of this test.
const WRONG: [u16; 3] = [1064, 1054, 1146];

/// What is compared. The servers' default time zone is +09:00.
const TABLES: [&str; 10] = [
    "* FROM r.counter",
    "* FROM r.parent",
    "* FROM r.child",
    "* FROM r.leaf",
    "* FROM r.bag",
    "* FROM r.invoice",
    "id, day FROM r.visit",
    "* FROM r.history",
    "* FROM r.tag",
    "* FROM r.label",
];
const SCHEMA: &[&str] = &[
    "CREATE DATABASE r CHARACTER SET utf8mb4",
    "USE r",
    "CREATE TABLE counter (id INT PRIMARY KEY, n BIGINT)",
    "CREATE TABLE parent (id INT PRIMARY KEY, n INT, note VARCHAR(20))",
    "CREATE TABLE child (id INT PRIMARY KEY, parent INT, n INT, \
     FOREIGN KEY (parent) REFERENCES parent (id) ON DELETE CASCADE ON UPDATE CASCADE)",
    "CREATE TABLE leaf (id INT PRIMARY KEY, child INT, \
     FOREIGN KEY (child) REFERENCES child (id) ON DELETE SET NULL)",
    "CREATE TABLE bag (a INT, b VARCHAR(20))",
    // Only MariaDB lets a generated column read the counter, and accepts a parent that does not match.
    "CREATE TABLE invoice (id INT AUTO_INCREMENT PRIMARY KEY, n INT, \
     number VARCHAR(20) AS (CONCAT(n, '-' /*M! , id */)), twice INT AS (n * 2) STORED)",
    "CREATE TABLE visit (id INT PRIMARY KEY, at TIMESTAMP NULL, day DATE AS (DATE(at)))",
    "CREATE TABLE history (n INT, p INT) PARTITION BY RANGE (p) \
     (PARTITION p0 VALUES LESS THAN (4), PARTITION p1 VALUES LESS THAN (8), PARTITION p2 VALUES LESS THAN MAXVALUE)",
    "SET foreign_key_checks = 0",
    "CREATE TABLE label (id INT PRIMARY KEY, tag INT, FOREIGN KEY (tag) REFERENCES tag (id) ON DELETE CASCADE)",
    "CREATE TABLE tag (id INT PRIMARY KEY) /*M! PARTITION BY HASH (id) PARTITIONS 2 */",
    "INSERT INTO label VALUES (1, 1), (2, 2), (3, 3)",
    "SET foreign_key_checks = 1",
    "INSERT INTO visit (id, at) VALUES (100, '2024-05-02 01:00:00')",
    "INSERT INTO counter VALUES (1, 0)",
    "INSERT INTO parent VALUES (1, 1, 'a'), (2, 2, NULL), (3, 3, 'é')",
    "INSERT INTO child SELECT id, id, n FROM parent",
    "INSERT INTO leaf SELECT id, id FROM child",
    "INSERT INTO bag SELECT p.n, p.note FROM parent p, child",
];

#[test]
fn ends_equal_on_mariadb() {
    run(Flavor::Mariadb);
}

#[test]
fn ends_equal_on_mysql_long() {
    run(Flavor::Mysql);
}

fn run(flavor: Flavor) {
    let kills = environment::number::<u64>(KILLS).unwrap_or(FEW);
    let within = Duration::from_secs(300 + 60 * kills);
    run_within(within, flavor, |flavor| Box::pin(ends_equal(flavor, kills)));
}

/// What the writer and the kills know of each other.
#[derive(Default)]
struct Progress {
    commits: Cell<u64>,
    token_reads: Cell<u64>,
    /// The source is about to be killed. It rejoins by itself only if it can undo its last transaction.
    only_undoable: Cell<bool>,
    done: Cell<bool>,
}

async fn ends_equal(flavor: Flavor, kills: u64) -> Result<()> {
    let mut random = Choices::new(&format!("PostgreSQL replica of {flavor}"));
    let arguments = [
        "--replicas",
        "1",
        "--witnesses",
        "1",
        "--promote",
        "auto",
        "--server-option",
        "default_time_zone=+09:00",
    ];
    let play = Playground::start_with_postgres(flavor, &arguments).await?;
    let pg = play.pg1();
    // Without its checkpoint the replica is new, and copies a source that has data.
    pg.caught_up().await?;
    play.signal("pg1-agent", Signal::Kill).await?;
    rows(&pg.connect(Role::Superuser).await?, "DROP SCHEMA plimsoll CASCADE").await?;
    sql::run(&play.source()?, SCHEMA).await?;
    pause::next_copy(pg).await?;
    play.restart("pg1-agent").await?;

    let progress = Progress::default();
    let writer = Box::pin(write(&play, random.fork(), &progress));
    tokio::try_join!(writer, Box::pin(kill(&play, random, kills, &progress)))?;

    let source = source(&play).await?;
    session(&source).await?.disconnect().await?;
    let token = http::token(&source.agent.http).await?;
    wait::until("PostgreSQL catches up", SOON, async || {
        http::applied(&pg.agent()?, &token, Duration::from_secs(5)).await
    })
    .await?;
    for table in TABLES {
        let query = format!("SELECT {table}");
        let mut theirs: Vec<String> =
            sql::rows::<Row>(&source, &query).await?.iter().map(line).collect();
        let mut ours = pg.rows(&query).await?;
        theirs.sort();
        ours.sort();
        ensure!(ours == theirs, "{table}: PostgreSQL has {ours:?}, the source {theirs:?}");
    }
    verify::equal(&play).await?;
    play.end().await
}

fn line(row: &Row) -> String {
    let value = |at: usize| {
        row.get::<Option<String>, usize>(at).flatten().unwrap_or_else(|| "NULL".to_owned())
    };
    (0..row.len()).map(value).collect::<Vec<_>>().join("|")
}

async fn source(play: &Playground) -> Result<Server> {
    let status = http::json(&play.coordinator()?, "/v1/status").await?;
    play.server(status["source"].as_str().context("no source")?)
}

async fn grows(what: &str, count: &Cell<u64>, by: u64) -> Result<()> {
    let wanted = count.get() + by;
    wait::until(what, SOON * 2, async || {
        ensure!(count.get() >= wanted, "{} of {wanted}", count.get());
        Ok(())
    })
    .await
}

/// On a busy machine, the writer makes tables stale faster than they are copied. It then pauses those writes.
async fn honors(progress: &Progress, tokens: u64) -> Result<()> {
    let honored = grows("tokens are honored", &progress.token_reads, tokens);
    let pausing = async {
        tokio::time::sleep(SOON / 2).await;
        progress.only_undoable.set(true);
        std::future::pending().await
    };
    let result = tokio::select! {
        result = honored => result,
        never = pausing => never,
    };
    progress.only_undoable.set(false);
    result
}

async fn kill(
    play: &Playground,
    mut random: Choices,
    kills: u64,
    progress: &Progress,
) -> Result<()> {
    let pg = play.pg1();
    for number in 0..kills {
        if number < DURING_COPY {
            pause::reached(pg).await?;
        } else if random.pick(0..3) > 0 {
            honors(progress, 1).await?;
        }
        grows("writes go on", &progress.commits, random.pick(5..40)).await?;
        let kind = if number < FEW { number % 3 } else { random.pick(0..3) };
        let victim = match kind {
            0 => "pg1-agent".to_owned(),
            1 => "pg1".to_owned(),
            _ => source(play).await?.name,
        };
        if kind == 2 {
            progress.only_undoable.set(true);
            grows("writes go on", &progress.commits, 2).await?;
        }
        println!("kill {}: {victim}", number + 1);
        play.signal(&victim, Signal::Kill).await?;
        if kind == 2 {
            let moved =
                |now: &serde_json::Value| now["source"].as_str().is_some_and(|s| s != victim);
            operator::status(play, "a failover", moved).await?;
            progress.only_undoable.set(false);
        } else if number == 0 {
            // A paused session does not notice that its client is gone.
            let end = format!("SELECT pg_terminate_backend(pid, 10000) FROM {}", pause::PAUSED);
            rows(&pg.connect(Role::Superuser).await?, &end).await?;
        }
        grows("writes go on", &progress.commits, 3).await?;
        play.restart(&victim).await?;
        if kind == 2 {
            wait::until("the former source follows", SOON, async || {
                let token = http::token(&source(play).await?.agent.http).await?;
                http::applied(&play.server(&victim)?.agent.http, &token, Duration::from_secs(1))
                    .await
            })
            .await?;
            operator::promotable(play, &victim).await?;
        }
        if number + 1 == DURING_COPY {
            pause::resume(pg).await?;
        }
    }
    pause::resume(pg).await?;
    honors(progress, 5).await?;
    progress.done.set(true);
    Ok(())
}

/// A session for the writer. It commits the XA transactions that an earlier one has left prepared.
async fn session(source: &Server) -> Result<Conn> {
    let mut conn = sql::connect(source).await?;
    conn.query_drop("USE r").await?;
    let prepared: Vec<(i64, i64, i64, String)> = conn.query("XA RECOVER").await?;
    for (.., name) in prepared {
        conn.query_drop(format!("XA COMMIT '{name}'")).await?;
    }
    Ok(conn)
}

async fn write(play: &Playground, mut random: Choices, progress: &Progress) -> Result<()> {
    let mut round = 0;
    'session: while !progress.done.get() {
        let (server, mut conn) = wait::until("a session at the source", SOON * 2, async || {
            let server = source(play).await?;
            // This account ignores `read_only`, so it must not write before the promotion is complete.
            http::json(&server.agent.http, "/v1/role").await?;
            let conn = session(&server).await?;
            Ok((server, conn))
        })
        .await?;
        while !progress.done.get() {
            round += 1;
            for statement in statements(&mut random, round, progress.only_undoable.get()) {
                match conn.query_drop(statement.as_str()).await {
                    Ok(()) => {}
                    Err(mysql_async::Error::Server(error)) if HARMLESS.contains(&error.code) => {}
                    Err(error) => {
                        let wrong = matches!(&error, mysql_async::Error::Server(e) if WRONG.contains(&e.code));
                        ensure!(!wrong, "{statement}: {error}");
                        println!("{}: {statement}: {error}", server.name);
                        tokio::time::sleep(Duration::from_millis(200)).await;
                        continue 'session;
                    }
                }
            }
            progress.commits.set(progress.commits.get() + 1);
            if round % 4 == 0 && Box::pin(token_read(play, &server, round)).await? {
                progress.token_reads.set(progress.token_reads.get() + 1);
            }
        }
    }
    Ok(())
}

/// Whether a token was honored, by the agent and the procedure in turn. Fails if the read was then stale.
async fn token_read(play: &Playground, source: &Server, round: u64) -> Result<bool> {
    let read = async {
        let token = http::token(&source.agent.http).await?;
        let reader = play.pg1().connect(Role::Reader).await?;
        if round.is_multiple_of(8) {
            http::applied(&play.pg1().agent()?, &token, Duration::from_millis(300)).await?;
        } else {
            rows(&reader, &format!("CALL plimsoll.wait_for('{token}', '300 ms')")).await?;
        }
        anyhow::Ok(reader)
    };
    let Ok(reader) = read.await else { return Ok(false) };
    match reader.query_one("SELECT n::text FROM r.counter", &[]).await {
        Ok(row) => {
            let seen: String = row.try_get(0)?;
            ensure!(seen == round.to_string(), "a token of round {round} read round {seen}");
            Ok(true)
        }
        // PostgreSQL was killed meanwhile.
        Err(_) if reader.simple_query("SELECT 1").await.is_err() => Ok(false),
        Err(error) => Err(error).context("a token was honored, but its row is missing"),
    }
}

/// One round. It sets the counter to its number.
fn statements(random: &mut Choices, round: u64, only_undoable: bool) -> Vec<String> {
    let count = format!("UPDATE counter SET n = {round}");
    let table = ["parent", "child", "bag"][usize::try_from(random.pick(0..3)).unwrap_or(0)];
    let (kind, x) = (random.pick(0..100), random.pick(0..2));
    let mut some = || (0..random.pick(1..6)).map(|_| change(random)).collect::<Vec<_>>().join(";");
    let (first, second) = (some(), some());
    let xa = format!(
        "XA START 'x{round}';INSERT INTO bag (a) VALUES (0);{first};XA END 'x{round}';XA PREPARE 'x{round}'"
    );
    let script = match kind {
        _ if only_undoable => {
            format!("BEGIN;INSERT INTO leaf VALUES ({round} + 100, NULL);{count};COMMIT")
        }
        0..3 => format!("ALTER TABLE {table} ADD x{x} INT NOT NULL DEFAULT {round};{count}"),
        3..5 => format!("ALTER TABLE {table} DROP x{x};{count}"),
        5 => format!("CREATE INDEX i ON parent (n);{count}"),
        6 => format!("DROP INDEX i ON parent;{count}"),
        7 => format!("ALTER TABLE child MODIFY n BIGINT;ALTER TABLE child MODIFY n INT;{count}"),
        8 => format!(
            "DROP TABLE IF EXISTS _bag_new, _bag_old;CREATE TABLE _bag_new LIKE bag;\
             INSERT INTO _bag_new SELECT * FROM bag WHERE a > 0;\
             RENAME TABLE bag TO _bag_old, _bag_new TO bag;{count}"
        ),
        9 => format!("SET binlog_format = 'STATEMENT';{count};SET binlog_format = 'ROW'"),
        50..53 => format!("ALTER TABLE history TRUNCATE PARTITION p{x};{count}"),
        53 => format!(
            "ALTER TABLE history REORGANIZE PARTITION p2 INTO (PARTITION p3 VALUES LESS THAN (10), \
             PARTITION p2 VALUES LESS THAN MAXVALUE);ALTER TABLE history DROP PARTITION p3;{count}"
        ),
        54..56 => format!(
            "CREATE TEMPORARY TABLE bag (a INT);INSERT INTO bag VALUES (1);TRUNCATE bag;\
             ALTER TABLE bag RENAME scratch;DROP TEMPORARY TABLE scratch;{count}"
        ),
        56 => format!("ALTER TABLE visit MODIFY day DATE AS (DATE(at) + INTERVAL {x} DAY);{count}"),
        10..18 => format!("{xa};XA COMMIT 'x{round}';{count}"),
        18..22 => format!("{xa};XA ROLLBACK 'x{round}';{count}"),
        22..36 => format!("BEGIN;{first};SAVEPOINT s;{second};ROLLBACK TO s;{count};COMMIT"),
        36..50 => format!("{first};{count}"),
        _ => format!("BEGIN;{first};{count};{second};COMMIT"),
    };
    script.split(';').map(str::to_owned).collect()
}

/// Few different keys, so that changes meet.
fn change(random: &mut Choices) -> String {
    let (p, q, c, n) =
        (random.pick(0..12), random.pick(0..12), random.pick(0..40), random.pick(0..4));
    match random.pick(0..23) {
        16 => format!("INSERT INTO invoice (n) VALUES ({n}), (NULL)"),
        17 => format!("UPDATE invoice SET n = {c} WHERE n = {n} LIMIT 1"),
        18 => format!("REPLACE INTO visit (id, at) VALUES ({p}, '2024-05-02 {q}:00:00')"),
        19..21 => format!("INSERT INTO history VALUES ({n}, {p})"),
        21 => format!("INSERT INTO tag VALUES ({n})"),
        22 => format!("DELETE FROM tag WHERE id = {n}"),
        0..2 => format!("INSERT INTO parent (id, n, note) VALUES ({p}, {n}, 'é{c}')"),
        2 => format!("UPDATE parent SET n = n + 1, note = NULL WHERE id >= {p}"),
        3 => format!("UPDATE IGNORE parent SET id = {q} WHERE id = {p}"),
        4 => format!("DELETE FROM parent WHERE id = {p}"),
        5..8 => format!("INSERT INTO child (id, parent, n) VALUES ({c}, {p}, {n})"),
        8 => format!("UPDATE child SET parent = {q}, n = n + 1 WHERE parent = {p}"),
        9..11 => format!("REPLACE INTO leaf VALUES ({q}, {c})"),
        11 => format!("DELETE FROM child WHERE id = {c}"),
        12 => format!("INSERT INTO bag (a, b) VALUES ({n}, NULL), ({n}, NULL), (NULL, 'b{n}')"),
        13 => format!("UPDATE bag SET b = 'b{q}' WHERE a = {n} LIMIT 2"),
        _ => format!("DELETE FROM bag WHERE a = {n} OR b = 'b{n}' LIMIT 2"),
    }
}
