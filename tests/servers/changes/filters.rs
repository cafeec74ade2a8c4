//! Table patterns, excluded columns, filters that match nothing, and the description of DDL.

use serde_json::{Value, json};

use super::feed::{Feed, over_http, witness};
use crate::support::playground::Server;
use crate::support::{Flavor, Playground, Result, ensure, http, on_both_flavors, sql};

on_both_flavors! { #[long_on_mysql] filters_select_and_mistakes_are_reported }

const TABLES: &[&str] = &[
    "CREATE DATABASE shop",
    "CREATE DATABASE tenant_1",
    "CREATE DATABASE tenantx",
    "CREATE DATABASE unused",
    "CREATE TABLE shop.orders (id INT PRIMARY KEY, Card CHAR(9), n INT)",
    "CREATE TABLE shop.people (mail CHAR(9) PRIMARY KEY, n INT)",
    "CREATE TABLE tenant_1.orders LIKE shop.orders",
    "CREATE TABLE tenantx.orders LIKE shop.orders",
    "CREATE VIEW shop.report AS SELECT 1",
];
const ROWS: &[&str] = &[
    "INSERT INTO shop.orders VALUES (1, 'secret', 1)",
    "INSERT INTO shop.people VALUES ('secret', 2)",
    "INSERT INTO tenant_1.orders VALUES (1, 'secret', 3)",
    "INSERT INTO tenantx.orders VALUES (1, 'secret', 4)",
];

async fn filters_select_and_mistakes_are_reported(flavor: Flavor) -> Result<()> {
    let play = Playground::start_with_witness(flavor, &[]).await?;
    let source = play.source()?;
    sql::run(&source, TABLES).await?;
    let token = http::token(&source.agent.http).await?;
    sql::run(&source, ROWS).await?;
    snapshots_of_nothing_are_refused(&source).await?;
    patterns_and_excluded_columns(&source, &token).await?;
    for agent in [source.agent.http.clone(), witness(&play)?] {
        new_streams_refuse_what_matches_nothing(&source, &agent).await?;
    }
    ddl_warns_of_what_the_lines_lack(&source).await?;
    alter_warns_if_values_change(&source).await?;
    ddl_is_described(&source).await?;
    play.end().await
}

async fn snapshots_of_nothing_are_refused(source: &Server) -> Result<()> {
    for (tables, words) in [
        ("shop.Orders", "there is shop.orders"),
        ("shop.orders,shop.x*", "shop.x* matches no table"),
        ("shop.report", "shop.report matches no table"),
        ("nowhere.*", "--allow-missing"),
    ] {
        let flags = ["--consumer=refused", "--tables", tables];
        let said = Feed::with_snapshot(source, source, &flags)?.error().await?;
        ensure!(said.contains("PLM556") && said.contains(words), "{said}");
    }
    for flags in [&["--tables=shop.later", "--allow-missing"][..], &["--tables=unused.*"]] {
        let lines = Feed::with_snapshot(source, source, flags)?.snapshot().await?;
        ensure!(lines.len() == 2 && lines[0]["warnings"][0]["code"] == "PLM556", "{lines:?}");
    }
    Ok(())
}

async fn patterns_and_excluded_columns(source: &Server, token: &str) -> Result<()> {
    let flags = [
        "--tables=shop.ord*,shop.*ple,tenant_*.orders",
        "--exclude-columns=*.orders.card,shop.people.m*",
        "--column-types",
    ];
    let row =
        |database, n| json!([database, { "id": 1, "n": n }, ["id"], { "id": "int", "n": "int" }]);
    let expected =
        [row("shop", 1), json!(["shop", { "n": 2 }, null, { "n": "int" }]), row("tenant_1", 3)];
    let snapshot = Feed::with_snapshot(source, source, &flags)?.snapshot().await?;
    let mut feed = Feed::after(source, token, &flags)?;
    for mut lines in [snapshot, feed.read().await?] {
        lines.retain(|line| line["op"] == "insert");
        lines.sort_by_key(|line| line["after"]["n"].as_u64());
        let found = lines
            .iter()
            .map(|it| json!([it["table"]["database"], it["after"], it["key"], it["types"]]));
        ensure!(found.eq(expected.clone()), "{lines:#?}");
    }
    sql::run(source, &["UPDATE shop.orders SET Card = 'secret2'", "DELETE FROM shop.people"])
        .await?;
    let lines = feed.read().await?;
    ensure!(lines.len() == 2 && !json!(lines).to_string().contains("secret"), "{lines:#?}");
    ensure!(feed.stop().await?.is_empty(), "a warning about a filter that matches");
    Ok(())
}

async fn new_streams_refuse_what_matches_nothing(source: &Server, agent: &str) -> Result<()> {
    for flag in [
        "--tables=shop.Orders",
        "--tables=shop.orders,shop.soon",
        "--tables=nowhere.*",
        "--exclude-columns=shop.orders.cart",
        "--exclude-columns=shop.order.card",
    ] {
        let said =
            Feed::at(source, agent, "latest", &["--consumer=refused", flag])?.error().await?;
        ensure!(said.contains("PLM556"), "{said}");
    }
    ensure!(
        http::json(agent, "/v1/consumers").await?["consumers"] == json!([]),
        "it holds the log"
    );

    sql::run(
        source,
        &["CREATE TABLE shop.gone (id INT, a INT)", "ALTER TABLE shop.orders ADD b INT"],
    )
    .await?;
    let token = http::token(&source.agent.http).await?;
    let drops = [
        "INSERT INTO shop.gone VALUES (1, 1)",
        "DROP TABLE shop.gone",
        "ALTER TABLE shop.orders DROP b",
    ];
    sql::run(source, &drops).await?;
    let excluded = "--exclude-columns=shop.gone.a,shop.orders.b";
    let mut feed = Feed::at(source, agent, &token, &["--tables=shop.gone,unused.*", excluded])?;
    ensure!(feed.next().await?.unwrap_or_default()["after"] == json!({ "id": 1 }));
    feed.stop().await?;
    let flags = ["--tables=shop.gone,shop.soon", excluded, "--allow-missing"];
    let mut feed = Feed::at(source, agent, &token, &flags)?;
    ensure!(feed.read().await?[0]["after"] == json!({ "id": 1 }), "the dropped table's past");
    sql::run(source, &["CREATE TABLE shop.soon (id INT)", "INSERT INTO shop.soon VALUES (2)"])
        .await?;
    ensure!(feed.read().await?[1]["after"] == json!({ "id": 2 }), "the new table's row");
    let said = feed.stop().await?;
    ensure!(said.matches("PLM556").count() == 1 && said.contains("shop.soon matches no"), "{said}");
    sql::run(source, &["DROP TABLE shop.soon"]).await
}

async fn ddl_warns_of_what_the_lines_lack(source: &Server) -> Result<()> {
    let tables = [
        "CREATE DATABASE w",
        "CREATE TABLE w.t (id INT, card INT, ssn INT) PARTITION BY LIST (id) (PARTITION p VALUES IN (1))",
        "CREATE TABLE w.stage LIKE w.t",
        "CREATE VIEW w.report AS SELECT 1",
    ];
    sql::run(source, &tables).await?;
    let flags =
        ["--tables=w.t*,w.report", "--exclude-columns=w.t.card, w.t.ssn", "--allow-missing"];
    let mut feed = Feed::after(source, &http::token(&source.agent.http).await?, &flags)?;
    for (statement, expected) in [
        ("ALTER TABLE t COMMENT 'DROP PARTITION'", "PLM556"),
        ("ALTER TABLE t TRUNCATE PARTITION p", "PLM555 t"),
        ("RENAME TABLE t TO old, stage TO t", "PLM555 t"),
        ("RENAME TABLE t TO swap, swap TO t", ""),
    ] {
        sql::run(source, &["USE w", statement]).await?;
        let line = feed.next().await?.unwrap_or_default();
        let warnings = line["warnings"].as_array().into_iter().flatten();
        let words = warnings.flat_map(|it| [&it["code"], &it["tables"][0]["name"]]);
        let found: Vec<_> = words.filter_map(Value::as_str).collect();
        ensure!(line["op"] == "ddl" && found.join(" ") == expected, "{statement}: {line}");
    }
    ensure!(feed.stop().await?.contains("w.report matches no table"), "a view has no rows");
    let mut excluded = "--exclude-columns=w.t.card,w.t.ssn".to_owned();
    for (statement, table, exposed) in [
        ("CREATE TABLE t2 LIKE t", "t2", "w.t2.card,w.t2.ssn"),
        ("ALTER TABLE t CHANGE ssn number INT", "t", "w.t.number"),
        ("RENAME TABLE t2 TO t3", "t3", "w.t3.card,w.t3.ssn"),
        (
            "CREATE TABLE _t3_new (id INT, card INT, ssn INT)",
            "_t3_new",
            "w._t3_new.card,w._t3_new.ssn",
        ),
        ("CREATE TABLE copy SELECT * FROM t3", "copy", "w.copy.card,w.copy.ssn"),
        ("ALTER TABLE t3 RENAME TO unused, RENAME TO t4", "t4", "w.t4.card,w.t4.ssn"),
    ] {
        let token = http::token(&source.agent.http).await?;
        sql::run(source, &["USE w", statement, &format!("INSERT INTO {table} VALUES (1, 2, 3)")])
            .await?;
        let said =
            Feed::after(source, &token, &["--tables=w.*", &excluded, flags[2]])?.error().await?;
        ensure!(said.contains("PLM556") && said.contains(&format!("as {exposed}.")), "{said}");
        excluded += &format!(",{exposed}");
        let mut feed = Feed::after(source, &token, &["--tables=w.*", &excluded, flags[2]])?;
        feed.next().await?;
        let row = feed.next().await?.unwrap_or_default();
        ensure!(row["after"] == json!({ "id": 1 }), "{statement}: {row}");
    }
    Ok(())
}

/// SELECT says whether an ALTER has changed the value. Each case follows the one before in the same table.
async fn alter_warns_if_values_change(source: &Server) -> Result<()> {
    sql::run(source, &["CREATE DATABASE v", "CREATE TABLE v.t (id INT, a INT)"]).await?;
    for (old, value, new) in [
        ("ENUM('a','b')", "'b'", "ENUM('a','B')"),
        ("ENUM('a','b')", "'b'", "ENUM('a','b','c')"),
        ("ENUM('5','7')", "'7'", "INT"),
        ("VARCHAR(9)", "'abcdef'", "VARCHAR(3)"),
        ("VARCHAR(9)", "'abcdef'", "VARCHAR(90)"),
        ("VARCHAR(9) CHARSET utf8mb4", "_utf8mb4 X'E4B8AD'", "VARCHAR(9) CHARSET latin1"),
        ("INT", "-5", "INT UNSIGNED"),
        ("INT", "-5", "BIGINT"),
        ("INT", "NULL", "INT NOT NULL"),
        ("DECIMAL(5,2)", "1.25", "DECIMAL(5,1)"),
        ("DATETIME(3)", "'2020-01-01 00:00:00.25'", "DATETIME"),
    ] {
        let (define, insert) = (
            format!("ALTER TABLE v.t MODIFY a {old}"),
            format!("INSERT INTO v.t VALUES (1, {value})"),
        );
        sql::run(source, &["DELETE FROM v.t", &define, &insert]).await?;
        let select = || sql::rows::<Option<String>>(source, "SELECT HEX(CAST(a AS CHAR)) FROM v.t");
        let (before, token) = (select().await?, http::token(&source.agent.http).await?);
        sql::run(source, &["SET sql_mode = ''", &format!("ALTER TABLE v.t MODIFY a {new}")])
            .await?;
        let line =
            Feed::after(source, &token, &["--tables=v.t"])?.next().await?.unwrap_or_default();
        let warns = line["warnings"][0]["code"] == "PLM555";
        ensure!(
            line["op"] == "ddl" && warns == (before != select().await?),
            "{old} to {new}: {line}"
        );
    }
    Ok(())
}

async fn ddl_is_described(source: &Server) -> Result<()> {
    let token = http::token(&source.agent.http).await?;
    let expected = [
        ("CREATE TABLE a SELECT 1 AS n", "create_table shop.a"),
        ("CREATE INDEX i ON a (n)", "create_index shop.a"),
        ("RENAME TABLE a TO unused.`b c`", "rename_table shop.a unused.b c"),
        ("TRUNCATE people", "truncate_table shop.people"),
        ("DROP TABLE people, tenantx.orders", "drop_table shop.people tenantx.orders"),
        ("DROP DATABASE unused", "drop_database unused"),
    ];
    sql::run(source, &[&["USE shop"][..], &expected.map(|(sql, _)| sql)].concat()).await?;
    let lines =
        over_http(source, &source.agent.http, &format!("from={token}&describe_ddl=true")).await?;
    let describe = |line: &Value| {
        let ddl = line.get("ddl")?;
        let mut words = [&ddl["kind"], &ddl["database"]]
            .map(Value::as_str)
            .into_iter()
            .flatten()
            .map(str::to_owned)
            .collect::<Vec<_>>();
        for table in ddl["tables"].as_array()? {
            words.push(format!("{}.{}", table["database"].as_str()?, table["name"].as_str()?));
        }
        Some(words.join(" "))
    };
    let found: Vec<_> = lines.iter().filter_map(describe).take(expected.len()).collect();
    ensure!(found == expected.map(|(_, described)| described), "{found:?}");
    Ok(())
}
