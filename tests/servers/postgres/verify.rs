//! `plimsoll verify` at a PostgreSQL replica: equal under writes, and a planted difference of every type is named.

use std::sync::atomic::{AtomicBool, Ordering};

use mysql_async::prelude::Queryable;
use serde_json::{Value, json};

use crate::support::operator::{self, SOON};
use crate::support::postgres::{Role, rows};
use crate::support::verify::{command, equal, verify};
use crate::support::{Flavor, Playground, Result, ensure, on_both_flavors, sql, wait};

on_both_flavors! {
    #[long] differences_are_named;
    mariadb:
        rows_beyond_the_memory_limit_are_named
}

/// A column's name and type, a value, and the nearest other value in PostgreSQL.
type Case = (&'static str, &'static str, &'static str, &'static str);

#[rustfmt::skip]
const COLUMNS: &[Case] = &[
    ("tiny", "TINYINT", "-128", "-127"),
    ("filled", "INT(6) ZEROFILL", "100", "10"),
    ("big", "BIGINT UNSIGNED", "18446744073709551615", "18446744073709551614"),
    ("amount", "DECIMAL(65,30)", "-1e-30", "-2e-30"),
    ("single", "FLOAT", "1.2345678", "1.2345679"),
    ("rounded", "FLOAT(7,2)", "12345.67", "12345.68"),
    ("twice", "DOUBLE", "1e15", "1000000000000000.1"),
    ("bits", "BIT(9)", "5", "B'100000101'"),
    ("y", "YEAR", "0", "2000"),
    ("day", "DATE", "'0000-00-00'", "'0001-01-01'"),
    ("at", "DATETIME(6)", "'2024-02-29 01:02:10.120000'", "at + '1 microsecond'"),
    ("stamp", "TIMESTAMP(3) NULL", "'2024-03-31 02:30:00'", "stamp + '1 hour'"),
    ("span", "TIME(2)", "'-838:59:58.5'", "-span"),
    ("word", "VARCHAR(20) CHARACTER SET utf8mb4", "'😀\\t\\\\N '", "rtrim(word)"),
    ("nothing", "CHAR(3)", "''", "NULL"),
    ("latin", "TEXT CHARACTER SET latin1", "0xE98081", "'é'"),
    ("wide", "CHAR(4) CHARACTER SET utf16", "'é😀'", "'e😀'"),
    ("widest", "CHAR(4) CHARACTER SET utf32", "'é😀'", "'é'"),
    ("japanese", "VARCHAR(9) CHARACTER SET sjis", "_sjis 0x835C955C", "'ソ'"),
    ("padded", "BINARY(4)", "0x0A", "'\\x0a'"),
    ("bytes", "BLOB", "0x5C4EFF00", "'\\x5c4eff'"),
    ("choice", "ENUM('2','1','é') CHARACTER SET latin1", "'é'", "'3'"),
    ("several", "SET('a','b','c')", "'a,c'", "'c,a'"),
    ("doc", "JSON", r#"'{"bb": [1e2, 0.1, 1e-7, 1e25, "é\\n"], "a": 9007199254740993}'"#,
     r#"'{"bb": [1e2, 0.1, 1e-7, 1e25, "é\n"], "a": 9007199254740992}'"#),
    ("place", "GEOMETRY", "ST_GeomFromText('POINT(10 20)', 3857)", "set_byte(place, 5, 0)"),
    ("as_boolean", "TINYINT(1)", "1", "false"),
    ("as_integer", "BIT(9)", "300", "301"),
    ("as_numeric", "DECIMAL(6,3)", "10.5", "1.05"),
    ("as_text", "DATETIME(2)", "'2020-00-15 01:02:03'", "'2020-00-15 01:02:03'"),
    ("as_bytea", "TEXT CHARACTER SET latin1", "0xE900", "'\\xc3a900'"),
    ("as_uuid", "BINARY(16)", "0x000102030405060708090A0B0C0D0E0F", "gen_random_uuid()"),
    ("as_jsonb", "TEXT", r#"'{"b":1.50, "a":null}'"#, r#"'{"b":1.5}'"#),
    ("as_time", "TIME(3)", "'23:59:50'", "'23:59:05'"),
    ("as_timestamptz", "DATETIME", "'0000-00-00'", "'infinity'"),
];
const MARIADB: &[Case] = &[
    ("uid", "UUID", "'123e4567-e89b-12d3-a456-426614174000'", "gen_random_uuid()"),
    ("address", "INET6", "'::ffff:1.2.3.4'", "'1.2.3.4'"),
];
const VECTOR: Case = ("arrow", "VECTOR(2)", "STRING_TO_VECTOR('[0.1,-2e20]')", "'{0.1,2e20}'");

async fn differences_are_named(flavor: Flavor) -> Result<()> {
    let names = COLUMNS.iter().filter_map(|case| case.0.strip_prefix("as_"));
    let types: Vec<String> = names.map(|name| format!("'d.*.as_{name}' = '{name}'")).collect();
    let types = format!("types = {{ {} }}", types.join(", "));
    let option = "--postgres-agent-option";
    let arguments = ["--replicas", "1", option, &types, option, "exclude = ['d.skipped']"];
    let play = Playground::start_with_postgres(flavor, &arguments).await?;
    let mut cases = COLUMNS.to_vec();
    match flavor {
        Flavor::Mariadb => cases.extend(MARIADB),
        Flavor::Mysql => {
            cases.extend((sql::version(&play.source()?).await? >= (9, 0)).then_some(VECTOR))
        }
    }
    fill(&play, &cases).await?;
    equal_under_writes(&play).await?;
    ddl_does_not_wait(&play).await?;
    values_are_named(&play, &cases).await?;
    rows_and_definitions_are_named(&play).await?;
    copy_is_reported(&play).await?;
    play.end().await
}

/// A table for each type, whose row 1 has the value and row 2 NULL.
async fn fill(play: &Playground, cases: &[Case]) -> Result<()> {
    let mut statements: Vec<String> = [
        "SET NAMES utf8mb4, sql_mode='', time_zone='+05:30'",
        "CREATE DATABASE d",
        "USE d",
        "CREATE TABLE skipped (id INT PRIMARY KEY)",
        "CREATE TABLE digits (n INT)",
        "INSERT INTO digits VALUES (0),(1),(2),(3),(4),(5),(6),(7),(8),(9)",
        "CREATE TABLE large (id INT PRIMARY KEY, v INT NOT NULL)",
        "INSERT INTO large SELECT a.n+10*b.n+100*c.n, 0 FROM digits a, digits b, digits c",
        "CREATE TABLE keyless (a INT, b TEXT)",
        "INSERT INTO keyless VALUES (1,'x'), (1,'x'), (1,'x'), (2,NULL)",
        "CREATE TABLE pairs (a VARCHAR(9), b VARBINARY(2), v INT, w INT, PRIMARY KEY (a, b)) ENGINE=MyISAM",
        "INSERT INTO pairs VALUES ('B',0xff,1,1), ('a',0xff,2,2)",
    ]
    .map(str::to_owned)
    .into();
    for (name, kind, value, _) in cases {
        statements.push(format!("CREATE TABLE t_{name} (id INT PRIMARY KEY, {name} {kind})"));
        statements.push(format!("INSERT INTO t_{name} VALUES (1, {value}), (2, NULL)"));
    }
    sql::run(&play.source()?, &statements.iter().map(String::as_str).collect::<Vec<_>>()).await?;
    play.pg1().caught_up().await
}

async fn equal_under_writes(play: &Playground) -> Result<()> {
    let (mut writer, done) = (sql::connect(&play.source()?).await?, AtomicBool::new(false));
    let writing = async {
        while !done.load(Ordering::Relaxed) {
            writer.query_drop("UPDATE d.large SET v=v+1 WHERE id IN (1, 999)").await?;
            tokio::time::sleep(std::time::Duration::from_millis(5)).await;
        }
        Ok(())
    };
    let verifying = async {
        let found = equal(play).await;
        done.store(true, Ordering::Relaxed);
        found
    };
    let (found, ()) = tokio::try_join!(verifying, writing)?;
    ensure!(found.report["replicas"] == json!(["s2", "pg1"]), "{found:#?}");
    ensure!(found.said.contains("pg1 does not replicate d.skipped"), "{found:#?}");
    let large = json!({ "table": "d.large", "replica": "pg1", "verdict": "equal", "rows": 1000, "chunks": 1 });
    ensure!(
        found.report["tables"].as_array().is_some_and(|all| all.contains(&large)),
        "{found:#?}"
    );
    let unknown = verify(play, &["--replica", "pg1", "--table", "d.unknown"]).await?;
    ensure!(unknown.code == Some(1) && unknown.said.contains("PLM916"), "{unknown:#?}");
    let excluded = verify(play, &["--replica", "pg1", "--table", "d.skipped"]).await?;
    ensure!(excluded.report["outcome"] == "unproven", "{excluded:#?}");
    Ok(())
}

/// The comparison would take hours. The applier's DDL passes it, and a killed command leaves no session behind.
async fn ddl_does_not_wait(play: &Playground) -> Result<()> {
    let (pg, source) = (play.pg1(), play.source()?);
    let slowly = ["--replica", "pg1", "--table", "d.large", "--chunk", "10", "--pause", "10m"];
    let mut running = command(play, &slowly)?.spawn()?;
    let holders = "SELECT count(*) FROM pg_locks WHERE relation='d.large'::regclass AND mode='AccessShareLock'";
    let locks = async |wanted: &str| {
        wait::until("the lock on d.large", SOON, async || {
            let found = pg.rows(holders).await?;
            ensure!(found == [wanted], "{found:?}");
            Ok(())
        })
        .await
    };
    locks("1").await?;
    sql::run(&source, &["ALTER TABLE d.large ADD w INT NOT NULL DEFAULT 7"]).await?;
    pg.caught_up().await?;
    locks("1").await?;
    running.kill().await?;
    locks("0").await?;
    wait::until("the lease ends", SOON, async || {
        let found = verify(play, &["--replica", "pg1", "--table", "d.large"]).await?;
        ensure!(found.code == Some(0), "{found:#?}");
        Ok(())
    })
    .await
}

async fn values_are_named(play: &Playground, cases: &[Case]) -> Result<()> {
    let owner = play.pg1().connect(Role::Owner).await?;
    for (name, _, _, other) in cases {
        rows(&owner, &format!("UPDATE d.t_{name} SET {name}={other} WHERE id=1")).await?;
    }
    let found = verify(play, &["--replica", "pg1"]).await?;
    ensure!(found.code == Some(1) && found.report["outcome"] == "different", "{found:#?}");
    for (name, ..) in cases {
        let table = found.table(&format!("d.t_{name}"));
        ensure!(table["rows"] == json!([format!("row (id=1) differs in {name}")]), "{table}");
    }
    ensure!(found.table("d.large")["verdict"] == "equal", "{found:#?}");
    Ok(())
}

async fn rows_and_definitions_are_named(play: &Playground) -> Result<()> {
    let plant = "DELETE FROM d.large WHERE id=500; INSERT INTO d.large VALUES (1000, 0, 7); \
        DELETE FROM d.keyless WHERE ctid IN (SELECT ctid FROM d.keyless WHERE a=1 LIMIT 2); \
        INSERT INTO d.keyless VALUES (2, NULL); UPDATE d.pairs SET v=0, w=0 WHERE a='B'; \
        DROP TABLE d.digits; ALTER TABLE d.t_tiny DROP tiny; ALTER TABLE d.t_y ALTER y TYPE bigint";
    rows(&play.pg1().connect(Role::Owner).await?, plant).await?;
    let found = verify(play, &["--replica", "pg1"]).await?;
    for (table, expected) in [
        (
            "d.large",
            json!([
                "row (id=500) is missing at the replica",
                "row (id=1000) is at the replica only"
            ]),
        ),
        ("d.pairs", json!(["row (a='B', b=0xff) differs in v, w"])),
        (
            "d.keyless",
            json!([
                "row (a=1, b='x') is missing at the replica (2 times)",
                "row (a=2, b=NULL) is at the replica only"
            ]),
        ),
    ] {
        ensure!(found.table(table)["rows"] == expected, "{}", found.table(table));
    }
    let text = command(play, &["--replica", "pg1"])?.output().await?.stdout;
    let text = String::from_utf8(text)?;
    for line in [
        "DIFFERENT pg1: table d.digits is missing",
        "replica no column tiny",
        "replica column y bigint",
    ] {
        ensure!(text.contains(line), "{line}: {text}");
    }
    let status = operator::status(play, "the status", |_| true).await?;
    let has_no_finding = |member: &Value| member["findings"].as_array().is_none_or(Vec::is_empty);
    ensure!(
        status["members"].as_array().is_some_and(|all| all.iter().all(has_no_finding)),
        "{status}"
    );
    Ok(())
}

/// A reader's lock keeps the new copy of a table from taking the old one's place.
async fn copy_is_reported(play: &Playground) -> Result<()> {
    let reader = play.pg1().connect(Role::Reader).await?;
    rows(&reader, "BEGIN; SELECT FROM d.large").await?;
    sql::run(&play.source()?, &["ALTER TABLE d.large ADD twice INT AS (v*2) STORED"]).await?;
    let arguments = ["--replica", "pg1", "--table", "d.large", "--wait", "1"];
    wait::until("verify reports the copy", SOON, async || {
        let found = verify(play, &arguments).await?;
        let why = found.report["unproven"].to_string();
        ensure!(
            found.code == Some(1) && why.contains("tables are still being copied (d.large)"),
            "{found:#?}"
        );
        Ok(())
    })
    .await?;
    let refused = operator::subcommand(play, &["detach", "pg1", "--yes", "--force"]).await.err();
    ensure!(format!("{refused:?}").contains("still being copied (d.large)"), "{refused:?}");
    drop(reader);
    let found = verify(play, &arguments[..4]).await?;
    ensure!(found.code == Some(0), "{found:#?}");
    // The other differences stand.
    super::pause::honored_only_for(play, "d.large", "d.pairs").await
}

/// Long keys in the opposite order: too many rows wait for their counterparts, so a second snapshot must name the rows.
async fn rows_beyond_the_memory_limit_are_named(flavor: Flavor) -> Result<()> {
    let play = Playground::start_with_postgres(flavor, &[]).await?;
    let long: Vec<String> = (1..16).map(|number| format!("k{number:060}")).collect();
    let declare = |name: &String| format!("{name} CHAR(80) DEFAULT '{}',", "x".repeat(80));
    let (columns, key): (String, String) = (long.iter().map(declare).collect(), long.join(","));
    let create =
        format!("CREATE TABLE t (id INT, {columns} v INT, PRIMARY KEY (id, {key})) CHARSET ascii");
    let fill = "INSERT INTO t (id) SELECT seq FROM seq_1_to_15000";
    sql::run(&play.source()?, &["CREATE DATABASE d", "USE d", &create, fill]).await?;
    play.pg1().caught_up().await?;
    let plant = "WITH old AS (DELETE FROM d.t RETURNING *) INSERT INTO d.t SELECT * FROM old ORDER BY id DESC; \
                 UPDATE d.t SET v=1 WHERE id % 1600 = 0";
    rows(&play.pg1().connect(Role::Owner).await?, plant).await?;
    let found = verify(&play, &[]).await?;
    let (table, expected) =
        (found.table("d.t"), (1..=9).map(|number| format!("row (id={},", number * 1600)));
    let named: Vec<&str> =
        table["rows"].as_array().into_iter().flatten().filter_map(Value::as_str).collect();
    ensure!(named.len() == 9 && table["truncated"] == false, "{table}");
    for (row, start) in named.iter().zip(expected) {
        ensure!(row.starts_with(&start) && row.ends_with("differs in v"), "{row}");
    }
    play.end().await
}
