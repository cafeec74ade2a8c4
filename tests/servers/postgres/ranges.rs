//! A table that changes more often than its copy takes is copied in ranges.

use std::cell::Cell;
use std::time::Duration;

use mysql_async::Conn;
use mysql_async::prelude::Queryable;

use crate::support::operator::subcommand;
use crate::support::postgres::Role;
use crate::support::{Context, Flavor, Playground, Result, ensure, on_both_flavors, sql};

on_both_flavors! { #[long] a_copy_outlasts_ddl_and_writes }

/// The source sorts `items` otherwise than PostgreSQL. `counters` is too large to be read under a lock.
const SCHEMA: [&str; 14] = [
    "CREATE DATABASE d",
    "USE d",
    "CREATE TABLE owners (id INT PRIMARY KEY)",
    "CREATE TABLE items (name VARCHAR(20) COLLATE utf8mb4_general_ci PRIMARY KEY, id INT NOT NULL UNIQUE, owner INT, v TEXT, \
     FOREIGN KEY (owner) REFERENCES owners (id) ON DELETE CASCADE)",
    "CREATE TABLE notes (id INT PRIMARY KEY, FOREIGN KEY (id) REFERENCES items (id) ON DELETE CASCADE)",
    "CREATE TABLE events (id INT PRIMARY KEY, v TEXT) \
     PARTITION BY RANGE (id) (PARTITION old VALUES LESS THAN (0), PARTITION new VALUES LESS THAN MAXVALUE)",
    "CREATE TABLE counters (id INT PRIMARY KEY, n INT, a CHAR(255), b CHAR(255), c CHAR(255)) \
     ENGINE=MyISAM ROW_FORMAT=FIXED CHARSET=utf8mb4",
    "INSERT INTO owners WITH RECURSIVE s(n) AS (SELECT 0 UNION ALL SELECT n + 1 FROM s WHERE n < 499) SELECT n FROM s",
    "INSERT INTO events SELECT a.id * 6 + b.id, REPEAT('x', 500) FROM owners a JOIN owners b ON b.id < 6",
    "INSERT INTO items SELECT CONCAT(ELT(id % 3 + 1, 'a', 'B', 'c'), id), id, id % 500, v FROM events",
    "INSERT INTO notes SELECT id FROM events",
    "INSERT INTO counters SELECT id, 0, LEFT(v, 200), '', '' FROM events",
    "ANALYZE TABLE counters",
    // The first range must not take longer than the pause between two statements.
    "UPDATE events SET v = REPEAT('y', 2000) WHERE id < 500",
];

const QUERIES: [&str; 4] = [
    "SELECT CONCAT_WS(' ', id, name, owner, v) FROM d.items ORDER BY id",
    "SELECT CONCAT(id) FROM d.notes ORDER BY id",
    "SELECT CONCAT_WS(' ', id, v) FROM d.events ORDER BY id",
    "SELECT CONCAT_WS(' ', id, n) FROM d.counters ORDER BY id",
];

/// Rows change, go, come and move, both before and after the cursor.
fn writes(round: u32) -> String {
    let (one, other, new) = (round * 37 % 3000, 2999 - round * 41 % 3000, 10_000 + round);
    format!(
        "UPDATE items SET v = '{round}' WHERE id = {one}; UPDATE items SET name = CONCAT('0-', id) WHERE id = {other}; \
         INSERT INTO items (name, id) VALUES ('{}{new}', {new}); DELETE FROM owners WHERE id = {round} AND id % 5 = 0; \
         UPDATE events SET id = {new} WHERE id = {one}; INSERT INTO events (id) VALUES (-{new}); DELETE FROM events WHERE id = {other}; \
         UPDATE counters SET n = n + 1 WHERE id % 100 = {round} % 100; DELETE FROM counters WHERE id = {one}; \
         UPDATE counters SET id = -{new} WHERE id = {other}; INSERT INTO counters (id, n) VALUES ({new}, 0)",
        ["A", "z"][round as usize % 2]
    )
}

async fn a_copy_outlasts_ddl_and_writes(flavor: Flavor) -> Result<()> {
    let play = Playground::start_with_postgres(flavor, &[]).await?;
    sql::run(&play.source()?, &SCHEMA).await?;
    Box::pin(busy_tables(&play)).await?;
    sql::run(&play.source()?, &["DROP TABLE d.notes, d.items"]).await?;
    // Each moves rows that are not copied yet before the cursor, and MariaDB logs no row events for them.
    let cascade = ", FOREIGN KEY (id) REFERENCES owners (id) ON UPDATE CASCADE";
    let renumber = "UPDATE owners SET id = -id WHERE id > 450";
    Box::pin(rows_move(&play, ("tags", cascade), renumber)).await.context("a cascade")?;
    let other_key = "ALTER TABLE labels DROP PRIMARY KEY, CHANGE id back INT NOT NULL, CHANGE back id INT NOT NULL, ADD PRIMARY KEY (id)";
    Box::pin(rows_move(&play, ("labels", ""), other_key)).await.context("another key")?;
    play.end().await
}

fn was_in_ranges(play: &Playground, table: &str) -> bool {
    let log = std::fs::read_to_string(play.dir().join("output/pg1-agent.log"));
    log.is_ok_and(|log| log.contains(&format!("copying a table in ranges table=d.{table}")))
}

/// A copy creates its schemas between opening its snapshot and reading it. This stops it there until `passed` has reached `asked`.
const GATE: &str = "CREATE SCHEMA gate; CREATE SEQUENCE gate.asked; CREATE SEQUENCE gate.passed; \
    SELECT nextval('gate.asked'), nextval('gate.passed'); \
    CREATE FUNCTION gate.wait() RETURNS event_trigger SECURITY DEFINER LANGUAGE plpgsql AS $$ \
    DECLARE turn bigint := nextval('gate.asked'); \
    BEGIN WHILE (SELECT last_value FROM gate.passed) < turn LOOP PERFORM pg_sleep(0.01); END LOOP; END $$; \
    CREATE EVENT TRIGGER gate ON ddl_command_start WHEN TAG IN ('CREATE SCHEMA') EXECUTE FUNCTION gate.wait()";

/// Runs `step` again and again during a rebuild, and tells it when DDL is due: in each snapshot from which one of
/// `tables` would be copied whole, and otherwise as the copy advances. So a slow machine changes nothing.
async fn rebuild(
    play: &Playground,
    (tables, arguments): (&[&str], &[&str]),
    mut step: impl AsyncFnMut(&mut Conn, bool) -> Result<()>,
) -> Result<()> {
    let (pg, is_done) = (play.pg1(), Cell::new(false));
    pg.caught_up().await?;
    let gate = pg.connect(Role::Superuser).await?;
    gate.batch_execute(GATE).await?;
    let are_in_ranges = || tables.iter().all(|table| was_in_ranges(play, table));
    let application = async {
        let mut conn = sql::connect(&play.source()?).await?;
        conn.query_drop("USE d").await?;
        let (mut seen, mut steps, mut passed) = (0, 0, 1_i64);
        while !is_done.get() {
            let asked = gate.query_one("SELECT last_value FROM gate.asked", &[]).await?.get(0);
            let spoils = std::mem::replace(&mut passed, asked) < asked && !are_in_ranges();
            let status = pg.status().await.unwrap_or_default();
            let bytes = status["seeding"]["bytes"].as_u64().unwrap_or(0);
            let has_advanced = std::mem::replace(&mut seen, bytes) < bytes;
            steps += u32::from(has_advanced);
            step(&mut conn, spoils || has_advanced && steps % 2 == 0).await?;
            gate.execute("SELECT setval('gate.passed', $1)", &[&passed]).await?;
            tokio::time::sleep(Duration::from_millis(50)).await;
        }
        anyhow::Ok(())
    };
    let copy = async {
        let rebuild = ["member", "rebuild", "pg1", "--yes", "--max-rate", "1M"];
        subcommand(play, &[&rebuild, arguments].concat()).await?;
        is_done.set(true);
        Ok(())
    };
    tokio::try_join!(application, copy)?;
    ensure!(are_in_ranges(), "not all of {tables:?} were copied in ranges");
    gate.batch_execute("DROP SCHEMA gate CASCADE").await?;
    pg.caught_up().await
}

async fn is_equal(play: &Playground, query: &str) -> Result<()> {
    let expected: Vec<String> = sql::rows(&play.source()?, query).await?;
    let found = play.pg1().rows(query).await?;
    let first = found.iter().zip(&expected).find(|(one, other)| one != other);
    ensure!(found == expected, "{query}: {} rows, not {}: {first:?}", found.len(), expected.len());
    Ok(())
}

async fn busy_tables(play: &Playground) -> Result<()> {
    let (mut round, mut alters) = (0, 0);
    let step = async |conn: &mut Conn, is_due| {
        round += 1;
        conn.query_drop(writes(round)).await?;
        if is_due {
            alters += 1;
            conn.query_drop(format!("ALTER TABLE items ADD c{alters} INT DEFAULT {alters}"))
                .await?;
            conn.query_drop("ALTER TABLE events TRUNCATE PARTITION old").await?;
        }
        Ok(())
    };
    rebuild(play, (&["items", "events", "counters"], &[]), step).await?;
    for query in QUERIES {
        is_equal(play, query).await?;
    }
    is_equal(play, &format!("SELECT CONCAT(SUM(c{alters})) FROM d.items")).await
}

/// `statement` runs once, when some ranges of the table are copied.
async fn rows_move(play: &Playground, (table, key): (&str, &str), statement: &str) -> Result<()> {
    let create =
        format!("CREATE TABLE {table} (id INT PRIMARY KEY, back INT NOT NULL, v TEXT{key})");
    let fill = format!("INSERT INTO {table} SELECT id, -1000 - id, REPEAT('x', 5000) FROM owners");
    sql::run(&play.source()?, &["USE d", &create, &fill]).await?;
    let mut statement = Some(statement);
    let step = async |conn: &mut Conn, is_due: bool| {
        if is_due && statement.is_some() {
            if let Some(statement) = statement.take_if(|_| was_in_ranges(play, table)) {
                conn.query_drop(statement).await?;
            }
            conn.query_drop(format!("ALTER TABLE {table} COMMENT 'changed'")).await?;
        }
        Ok(())
    };
    rebuild(play, (&[table], &["--table", &format!("d.{table}")]), step).await?;
    is_equal(play, &format!("SELECT CONCAT_WS(' ', id, back) FROM d.{table} ORDER BY id")).await
}
