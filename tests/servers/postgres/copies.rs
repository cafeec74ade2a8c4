//! A copy ends whatever the application does, gives the source's values, and is made only where it is needed.

use std::cell::Cell;
use std::time::Duration;

use mysql_async::prelude::Queryable;

use super::{pause, script};
use crate::support::operator::{self, SOON, subcommand};
use crate::support::postgres::{Role, expect, rows};
use crate::support::{
    Context, Flavor, Playground, Result, ensure, http, on_both_flavors, sql, verify, wait,
};

on_both_flavors! { #[long] copies_end_with_the_sources_rows }

async fn copies_end_with_the_sources_rows(flavor: Flavor) -> Result<()> {
    let play = Playground::start_with_postgres(flavor, &["--replicas", "1"]).await?;
    sql::run(&play.source()?, &["CREATE DATABASE d", "CREATE TABLE d.other (id INT PRIMARY KEY)"])
        .await?;
    Box::pin(a_difference_stops_tokens_for_its_table(&play)).await.context("a difference")?;
    Box::pin(a_value_that_is_gone_needs_no_operator(&play)).await.context("a value")?;
    Box::pin(a_copy_follows_ddl_and_cascades(&play)).await.context("cascades")?;
    Box::pin(a_rebuild_ends_beside_busy_tables(&play)).await.context("busy tables")?;
    Box::pin(a_rebuild_follows_a_new_name(&play)).await.context("new name")?;
    Box::pin(the_time_zone_is_known_after_a_switchover(&play)).await.context("switchover")?;
    Box::pin(virtual_columns_have_the_default_time_zone(&play)).await.context("time zone")?;
    Box::pin(the_writers_time_zone_does_not_count(&play)).await.context("writer's zone")?;
    Box::pin(no_token_covers_a_virtual_column_that_differs(&play)).await.context("unknown")?;
    Box::pin(a_copy_does_not_keep_a_passing_zone(&play)).await.context("passing zone")?;
    if flavor == Flavor::Mysql {
        Box::pin(rows_in_a_wrong_partition(&play)).await.context("wrong partition")?;
    }
    Box::pin(a_temporary_table_is_renamed(&play)).await.context("temporary")?;
    play.end().await
}

async fn has(play: &Playground, query: &str, expected: &[&str]) -> Result<()> {
    play.pg1().caught_up().await?;
    let found = play.pg1().rows(query).await?;
    ensure!(found == expected, "{query}: {found:?}, not {expected:?}");
    Ok(())
}

async fn a_difference_stops_tokens_for_its_table(play: &Playground) -> Result<()> {
    let pg = play.pg1();
    sql::run(
        &play.source()?,
        &[
            "CREATE TABLE d.edited (id INT PRIMARY KEY, n INT)",
            "INSERT INTO d.edited VALUES (1, 1)",
        ],
    )
    .await?;
    pg.caught_up().await?;
    let (owner, compare) = (pg.connect(Role::Owner).await?, ["verify", "--replica", "pg1"]);
    for is_repaired_by_hand in [true, false] {
        rows(&owner, "UPDATE d.edited SET n = 2").await?;
        ensure!(subcommand(play, &compare).await.is_err(), "no difference was found");
        pause::no_token_is_honored(play).await?;
        play.restart("pg1-agent").await?;
        pg.alarm("--table d.edited").await?;
        pause::honored_only_for(play, "d.other", "d.edited").await?;
        if is_repaired_by_hand {
            rows(&owner, "UPDATE d.edited SET n = 1").await?;
            subcommand(play, &compare).await?;
        } else {
            subcommand(play, &["member", "rebuild", "pg1", "--table", "d.edited", "--yes"]).await?;
        }
        has(play, "TABLE d.edited", &["1|1"]).await?;
    }
    ensure!(script::tables_copied(pg).await? == 1, "not exactly that table was copied");

    let token = http::token(&play.source()?.agent.http).await?;
    let call =
        pg.rows(&format!("CALL plimsoll.wait_for_tables('{token}', '{{d.Edited}}', '60s')")).await;
    let get =
        http::json(&pg.agent()?, &format!("/v1/wait?after={token}&tables=d.Edited&timeout=10s"))
            .await;
    let rebuild =
        subcommand(play, &["member", "rebuild", "pg1", "--table", "d.Edited", "--yes"]).await;
    for outcome in [call.map(drop), get.map(drop), rebuild.map(drop)] {
        let error = format!("{:#}", outcome.err().context("an unknown table was accepted")?);
        ensure!(error.contains("d.Edited") && error.contains("replicate"), "{error}");
    }
    Ok(())
}

async fn a_value_that_is_gone_needs_no_operator(play: &Playground) -> Result<()> {
    let source = play.source()?;
    sql::run(
        &source,
        &[
            "CREATE TABLE d.jobs (id INT PRIMARY KEY, payload TEXT)",
            "INSERT INTO d.jobs VALUES (1, 'a\\0b'), (2, 'c')",
        ],
    )
    .await?;
    play.pg1().alarm("PLM561").await?;
    pause::honored_only_for(play, "d.other", "d.jobs").await?;
    wait::until("status shows no lag for it", SOON, async || {
        let status = http::json(&play.coordinator()?, "/v1/status").await?;
        let mut members = status["members"].as_array().into_iter().flatten();
        let member = members.find(|member| member["name"] == "pg1").context("no pg1")?;
        ensure!(member["lag_records"].is_null(), "{member}");
        Ok(())
    })
    .await?;
    sql::run(&source, &["DELETE FROM d.jobs WHERE id = 1"]).await?;
    has(play, "TABLE d.jobs", &["2|c"]).await
}

/// The cascade passes through a table that is not being copied.
async fn a_copy_follows_ddl_and_cascades(play: &Playground) -> Result<()> {
    let (source, pg) = (play.source()?, play.pg1());
    let schema = [
        "USE d",
        "CREATE TABLE a (id INT PRIMARY KEY)",
        "CREATE TABLE b (id INT PRIMARY KEY, a INT, FOREIGN KEY (a) REFERENCES a (id) ON DELETE CASCADE)",
        "CREATE TABLE c (id INT PRIMARY KEY, n VARCHAR(9), FOREIGN KEY (id) REFERENCES b (id) ON DELETE CASCADE)",
        "INSERT INTO a VALUES (1), (2), (3)",
        "INSERT INTO b SELECT id, id FROM a",
        "INSERT INTO c SELECT id, id FROM a",
    ];
    sql::run(&source, &schema).await?;
    pg.caught_up().await?;
    pause::next_copy(pg).await?;
    sql::run(&source, &["ALTER TABLE d.c MODIFY n INT"]).await?;
    pause::reached(pg).await?;
    let meanwhile = [
        "USE d",
        "DELETE FROM b WHERE id = 1",
        "RENAME TABLE c TO renamed",
        "ALTER TABLE renamed ADD m INT DEFAULT 7",
        "DELETE FROM a WHERE id = 2",
    ];
    sql::run(&source, &meanwhile).await?;
    pause::honored_only_for(play, "d.b", "d.renamed").await?;
    pause::resume(pg).await?;
    has(play, "TABLE d.renamed", &["3|3|7"]).await?;
    has(play, "SELECT count(*) FROM pg_class WHERE relname LIKE 'plimsoll$%'", &["0"]).await
}

async fn a_rebuild_ends_beside_busy_tables(play: &Playground) -> Result<()> {
    let source = play.source()?;
    let schema = [
        "USE d",
        "CREATE TABLE a_log (id INT AUTO_INCREMENT PRIMARY KEY, v TEXT)",
        "INSERT INTO a_log (v) VALUES (REPEAT('x', 1000))",
        "CREATE TABLE z_cache (id INT)",
        "CREATE TABLE z_counter (n INT) ENGINE=MyISAM",
        "INSERT INTO z_counter VALUES (0)",
    ];
    sql::run(&source, &[&schema[..], &["INSERT INTO a_log (v) SELECT v FROM a_log"; 8]].concat())
        .await?;
    let is_done = Cell::new(false);
    let application = async {
        let mut conn = sql::connect(&source).await?;
        while !is_done.get() {
            let round = "TRUNCATE d.z_cache; INSERT INTO d.z_cache VALUES (1); UPDATE d.z_counter SET n = n + 1; \
                         CREATE TABLE d.work (id INT); DROP TABLE d.work";
            conn.query_drop(round).await?;
            tokio::time::sleep(Duration::from_millis(50)).await;
        }
        anyhow::Ok(())
    };
    let rebuild = async {
        let rebuilt =
            subcommand(play, &["member", "rebuild", "pg1", "--yes", "--max-rate", "200K"]).await;
        is_done.set(true);
        rebuilt
    };
    tokio::try_join!(application, rebuild)?;
    let count: Vec<String> = sql::rows(&source, "SELECT n FROM d.z_counter").await?;
    has(
        play,
        "SELECT n, (TABLE d.z_cache), (SELECT count(*) FROM d.a_log) FROM d.z_counter",
        &[&format!("{}|1|256", count.concat())],
    )
    .await
}

async fn a_rebuild_follows_a_new_name(play: &Playground) -> Result<()> {
    let pg = play.pg1();
    let rebuild = async {
        subcommand(
            play,
            &["member", "rebuild", "pg1", "--yes", "--table", "d.a_log", "--max-rate", "200K"],
        )
        .await?;
        let stale = "SELECT source_table FROM plimsoll.tables WHERE stale IS NOT NULL";
        expect(&pg.connect(Role::Owner).await?, stale, &[]).await
    };
    let rename = async {
        pause::reached(pg).await?;
        sql::run(&play.source()?, &["RENAME TABLE d.a_log TO d.b_log"]).await?;
        pause::honored_only_for(play, "d.other", "d.b_log").await?;
        pause::resume(pg).await
    };
    rows(&pg.connect(Role::Superuser).await?, "INSERT INTO pause.active VALUES (1)").await?;
    tokio::try_join!(rebuild, rename).map(drop)
}

async fn the_time_zone_is_known_after_a_switchover(play: &Playground) -> Result<()> {
    let successor = play.replicas()?.remove(0);
    operator::switchover(play, &successor.name).await?;
    let copied = script::tables_copied(play.pg1()).await?;
    let zone: Vec<String> = sql::rows(&successor, "SELECT @@system_time_zone").await?;
    sql::run(
        &successor,
        &[
            "SET timestamp = 1700000000",
            "ALTER TABLE d.edited ADD created DATETIME NOT NULL DEFAULT CURRENT_TIMESTAMP",
        ],
    )
    .await?;
    let created: Vec<String> =
        sql::rows(&successor, "SELECT CAST(created AS CHAR) FROM d.edited").await?;
    has(play, "SELECT created FROM d.edited", &[&created.concat()]).await?;
    // Another zone may have daylight saving time.
    let expected = u64::from(zone != ["UTC"]);
    ensure!(script::tables_copied(play.pg1()).await? == copied + expected, "in {zone:?}");
    Ok(())
}

async fn virtual_columns_have_the_default_time_zone(play: &Playground) -> Result<()> {
    for server in play.ready()?.servers {
        sql::run(&server, &["SET GLOBAL time_zone = '+09:00'"]).await?;
    }
    let statements = [
        "SET sql_mode = ''",
        "CREATE TABLE d.visits (at TIMESTAMP(3) NOT NULL DEFAULT 0 PRIMARY KEY, day DATE AS (DATE(at)), gone TIMESTAMP NULL)",
        "INSERT INTO d.visits (at, gone) VALUES ('2024-05-02 01:00:00.250', NULL), ('2024-05-02 10:00:00', 0)",
    ];
    sql::run(&play.source()?, &statements).await?;
    let query = "SELECT at AT TIME ZONE 'UTC', day, gone FROM d.visits ORDER BY at";
    let expected =
        ["2024-05-01 16:00:00.25|2024-05-02|NULL", "2024-05-02 01:00:00|2024-05-02|-infinity"];
    has(play, query, &expected).await?;
    // The former source may still be rejoining.
    wait::until("the replicas are equal", SOON, async || verify::equal(play).await.map(drop))
        .await?;
    subcommand(play, &["member", "rebuild", "pg1", "--table", "d.visits", "--yes"]).await?;
    has(play, query, &expected).await
}

/// The new default zone is an hour east of UTC, and two from 2024-03-31 to 2024-10-27, each at 01:00:00 UTC.
async fn the_writers_time_zone_does_not_count(play: &Playground) -> Result<()> {
    let zone = [
        "SET sql_log_bin = 0",
        "INSERT INTO mysql.time_zone VALUES (9999, 'N')",
        "INSERT INTO mysql.time_zone_name VALUES ('Test/Summer', 9999)",
        "INSERT INTO mysql.time_zone_transition_type VALUES (9999, 0, 3600, 0, 'W'), (9999, 1, 7200, 1, 'S')",
        "INSERT INTO mysql.time_zone_transition VALUES (9999, 1711846800, 1), (9999, 1729990800, 0)",
        "SET GLOBAL time_zone = 'Test/Summer'",
    ];
    for server in play.ready()?.servers {
        sql::run(&server, &zone).await?;
    }
    let (source, pg) = (play.source()?, play.pg1());
    let (days, copied) = ("SELECT day FROM d.visits ORDER BY at", script::tables_copied(pg).await?);
    // The first token after the change is not honored with the old values.
    sql::run(&source, &["INSERT INTO d.other VALUES (77)"]).await?;
    has(play, days, &["2024-05-01", "2024-05-02"]).await?;
    sql::run(&source, &["INSERT INTO d.visits (at) VALUES ('2024-06-01 00:30:00')"]).await?;
    has(play, days, &["2024-05-01", "2024-05-02", "2024-06-01"]).await?;
    let statements = [
        "CREATE TABLE d.orders (id INT PRIMARY KEY, at TIMESTAMP(3) NULL, second INT, day DATE AS (DATE(at)), \
         hour INT AS (HOUR(at)), shown DATETIME(3) AS (at), label VARCHAR(30) AS (CONCAT(DATE_FORMAT(at, '%y/%m %T'), ' ', DAY(day))), \
         since DATE AS (DATE(FROM_UNIXTIME(second))), exact DATETIME(3) AS (FROM_UNIXTIME(second / 1000)))",
        "SET time_zone = '-05:30'",
        "INSERT INTO d.orders (id, at, second) VALUES (1, '2024-03-30 19:29:59.5', 1711839600), (2, '2024-03-30 19:30:00', 0), (3, NULL, NULL)",
        "SET time_zone = '+00:00'",
        "UPDATE d.orders SET at = '2024-12-31 22:30:00' WHERE id = 3",
    ];
    sql::run(&source, &statements).await?;
    let query = "SELECT CONCAT_WS(' ', day, hour, CAST(shown AS CHAR(19)), label, since, CAST(exact AS CHAR(19))) FROM d.orders ORDER BY id";
    let shown: Vec<String> = sql::rows(&source, query).await?;
    ensure!(
        shown[1]
            == "2024-03-31 3 2024-03-31 03:00:00 24/03 03:00:00 31 1970-01-01 1970-01-01 01:00:00",
        "{shown:?}"
    );
    has(play, query, &shown.iter().map(String::as_str).collect::<Vec<_>>()).await?;
    ensure!(
        script::tables_copied(pg).await? == copied + 1,
        "not just the table from before the new zone was copied"
    );
    Ok(())
}

async fn a_copy_does_not_keep_a_passing_zone(play: &Playground) -> Result<()> {
    let (source, query) = (play.source()?, "SELECT CAST(n AS CHAR(1)) FROM d.passing");
    let create = "CREATE TABLE d.passing (at TIMESTAMP NULL, n INT AS (DAYOFWEEK(at)))";
    sql::run(&source, &[create, "INSERT INTO d.passing (at) VALUES ('2024-01-01 20:00')"]).await?;
    has(play, query, &["2"]).await?;
    sql::run(&source, &["SET GLOBAL time_zone = '+09:00'"]).await?;
    sql::run(&source, &["INSERT INTO d.passing (at) SELECT at FROM d.passing"]).await?;
    has(play, query, &["3", "3"]).await?;
    sql::run(&source, &["SET GLOBAL time_zone = 'Test/Summer'"]).await?;
    sql::run(&source, &["DELETE FROM d.other WHERE id = 77"]).await?;
    has(play, query, &["2", "2"]).await
}

/// MariaDB has no `WITHOUT VALIDATION` before 11.4.
async fn rows_in_a_wrong_partition(play: &Playground) -> Result<()> {
    let (source, query) = (play.source()?, "SELECT CONCAT(k) FROM d.parted ORDER BY k");
    let misplace = [
        "CREATE TABLE d.parted (k INT) PARTITION BY RANGE (k) (PARTITION a VALUES LESS THAN (10), \
         PARTITION b VALUES LESS THAN (20), PARTITION c VALUES LESS THAN (30))",
        "CREATE TABLE d.loose (k INT)",
        "INSERT INTO d.loose VALUES (1), (11), (21)",
        "ALTER TABLE d.parted EXCHANGE PARTITION b WITH TABLE d.loose WITHOUT VALIDATION",
    ];
    sql::run(&source, &misplace).await?;
    for change in [
        "RENAME TABLE d.loose TO d.rest",
        "ALTER TABLE d.parted DROP PARTITION a",
        "ALTER TABLE d.parted TRUNCATE PARTITION b",
    ] {
        sql::run(&source, &[change]).await?;
        let shown: Vec<String> = sql::rows(&source, query).await?;
        has(play, query, &shown.iter().map(String::as_str).collect::<Vec<_>>()).await?;
    }
    Ok(())
}

/// Each generated column is in a table of its own, so that no other causes its copy. The source's own SELECT is the oracle.
async fn no_token_covers_a_virtual_column_that_differs(play: &Playground) -> Result<()> {
    // The first is in the hour that Test/Summer repeats.
    let times = ["2024-10-27 01:30:00.6", "2024-10-27 00:30:00", "2024-06-30 21:59:59.9"];
    let source = play.source()?;
    for (name, column) in [
        ("back", "TIMESTAMP AS (CAST('2024-01-01' AS DATE) + INTERVAL id DAY)"),
        ("day", "DATE AS (at)"),
        ("kept", "INT AS (HOUR(at)) STORED"),
        ("odd", "INT AS (WEEKDAY(FROM_UNIXTIME(1711839600 + id + 0.5)))"),
        ("same", "TIMESTAMP(3) AS (at)"),
        ("week", "INT AS (WEEKDAY(at))"),
        ("whole", "DATETIME AS (at)"),
    ] {
        let create =
            format!("CREATE TABLE d.{name} (id INT PRIMARY KEY, at TIMESTAMP(3) NULL, v {column})");
        sql::run(&source, &[&create]).await?;
        for (id, time) in times.iter().enumerate() {
            let insert = format!("INSERT INTO d.{name} (id, at) VALUES ({id}, '{time}')");
            sql::run(&source, &["SET time_zone = '+00:00'", &insert]).await?;
        }
        if name == "kept" {
            sql::run(&source, &["ALTER TABLE d.kept MODIFY id BIGINT"]).await?;
        }
        let (ours, theirs) = match column.split([' ', '(']).next() {
            Some("TIMESTAMP") => ("FLOOR(EXTRACT(epoch FROM v))", "FLOOR(UNIX_TIMESTAMP(v))"),
            _ => ("v", "v"),
        };
        let query = |value| format!("SELECT CONCAT({value}) FROM d.{name} ORDER BY id");
        let shown: Vec<String> = sql::rows(&source, &query(theirs)).await?;
        has(play, &query(ours), &shown.iter().map(String::as_str).collect::<Vec<_>>()).await?;
    }
    let doctor = operator::plimsoll(&[
        "doctor",
        "--config",
        &operator::config(play, "pg1-agent").to_string_lossy(),
    ])
    .await;
    let said = doctor.unwrap_or_else(|error| format!("{error:#}"));
    ensure!(said.contains("cannot compute these virtual columns: d.back.v depends on"), "{said}");
    Ok(())
}

/// Last, because MariaDB's own replica renames the permanent table.
async fn a_temporary_table_is_renamed(play: &Playground) -> Result<()> {
    let (source, pg) = (play.source()?, play.pg1());
    let copied = script::tables_copied(pg).await?;
    let rename = if sql::version(&source).await?.0 >= 10 {
        "RENAME TABLE jobs TO scratch"
    } else {
        "ALTER TABLE jobs RENAME scratch"
    };
    sql::run(&source, &["USE d", "CREATE TEMPORARY TABLE jobs (id INT)", rename]).await?;
    has(play, "SELECT *, to_regclass('d.scratch') FROM d.jobs", &["2|c|NULL"]).await?;
    ensure!(script::tables_copied(pg).await? == copied, "a table was copied");
    Ok(())
}
