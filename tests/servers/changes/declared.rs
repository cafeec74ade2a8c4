//! Values and types that need a column's definition: MariaDB's UUID and INET types, and its 5.3 temporal format.

use std::collections::BTreeMap;

use serde_json::{Value, json};

use super::feed::{Feed, witness};
use crate::support::operator::{plimsoll, stop};
use crate::support::playground::Server;
use crate::support::{
    Context, Flavor, Playground, Result, Signal, ensure, http, on_one_flavor, sql,
};

on_one_flavor!(mariadb, Mariadb, integers_without_metadata_are_right_or_an_error old_temporal_values_are_right_or_an_error uuids_and_addresses_are_text virtual_columns_are_right_or_left_out);

/// Every table with rows has the same `types` in a snapshot and in its last change.
pub async fn types_agree(source: &Server) -> Result<()> {
    let types = |lines: Vec<Value>| -> BTreeMap<String, Value> {
        let rows = lines.into_iter().filter(|line| line["table"].is_object());
        rows.map(|line| (line["table"].to_string(), line["types"].clone())).collect()
    };
    let flags = ["--column-types", "--report-statements"];
    let snapshot = types(Feed::with_snapshot(source, source, &flags)?.snapshot().await?);
    let changes = types(Feed::after(source, "earliest", &flags)?.read().await?);
    for (table, types) in &snapshot {
        ensure!(
            types.is_object() && changes.get(table) == Some(types),
            "{table}: {types}, but {:?}",
            changes.get(table)
        );
    }
    let all = json!(snapshot).to_string();
    ensure!(
        ["\"int unsigned\"", "\"varchar(9)\"", "\"bit(3)\""].iter().all(|it| all.contains(it)),
        "{all}"
    );
    Ok(())
}

fn inserted(lines: &[Value]) -> Vec<&Value> {
    lines.iter().filter(|line| line["op"] == "insert").map(|line| &line["after"]).collect()
}

async fn integers_without_metadata_are_right_or_an_error(flavor: Flavor) -> Result<()> {
    let stock = ["--server-option", "binlog_row_metadata=NO_LOG"];
    let play = Playground::start_with_witness(flavor, &stock).await?;
    let source = play.source()?;
    sql::run(&source, &["CREATE DATABASE d"]).await?;
    for (kind, bits) in [("TINY", 8), ("SMALL", 16), ("MEDIUM", 24), ("", 32), ("BIG", 64)] {
        let (table, half) = (format!("d.t{bits}"), 1_u64 << (bits - 1));
        let create = format!("CREATE TABLE {table} (n {kind}INT UNSIGNED, d DECIMAL(2), t TEXT)");
        sql::run(&source, &[&create]).await?;
        let insert = async |number: u64| {
            let token = http::token(&source.agent.http).await?;
            let row = format!("INSERT INTO {table} VALUES ({number}, -1, '-1')");
            sql::run(&source, &[&row]).await?;
            Feed::after(&source, &token, &[])
        };
        let delivers = async |number: u64, column: &str| {
            let lines = insert(number).await?.read().await?;
            let value = inserted(&lines).first().context("no row")?[column].to_string();
            ensure!(value.trim_matches('"') == number.to_string(), "{table}: {value}");
            Ok(())
        };
        delivers(half - 1, "@1").await?;
        let error = insert(half).await?.error().await?;
        ensure!(error.contains("column @1") && error.contains("metadata=FULL"), "{error}");
        sql::run(&source, &["SET GLOBAL binlog_row_metadata=FULL"]).await?;
        delivers(half, "n").await?;
        sql::run(&source, &["SET GLOBAL binlog_row_metadata=NO_LOG"]).await?;
    }
    log_dump_shows_both_readings_or_an_error(&source).await?;
    every_image_ends_the_feed_and_can_be_skipped(&source).await?;
    play.end().await
}

/// Each table has a row with half of its type's range, logged without metadata.
async fn log_dump_shows_both_readings_or_an_error(source: &Server) -> Result<()> {
    let dump = ["log", "dump", &source.agent.log.to_string_lossy(), "--json"];
    let text = plimsoll(&dump[..3]).await?;
    let json = plimsoll(&dump).await.err().context("log dump has no error")?.to_string();
    for bits in [8, 16, 24, 32, 64] {
        let stored: u64 =
            sql::rows(source, &format!("SELECT MAX(n) FROM d.t{bits}")).await?.remove(0);
        let both = format!(r#"d.t{bits} {{"@1":{{"signed":-{stored},"unsigned":{stored}}},"#);
        ensure!(text.contains(&both), "no {both} in {text}");
        ensure!(json.contains(&format!("column @1 of d.t{bits} that may be signed")), "{json}");
        ensure!(!json.contains(&format!("-{stored}")), "{json}");
    }
    Ok(())
}

/// The token that a feed's error offers.
fn skip_token(error: &str) -> Result<&str> {
    let rest = error.split_once("the token ").with_context(|| format!("no token in {error}"))?.1;
    rest.split([' ', ')']).next().context("no token")
}

async fn every_image_ends_the_feed_and_can_be_skipped(source: &Server) -> Result<()> {
    let tables = ["CREATE TABLE d.a (n INT UNSIGNED)", "CREATE TABLE d.b (n INT)"];
    sql::run(source, &[&tables[..], &["INSERT INTO d.a VALUES (1), (3000000001)"]].concat())
        .await?;
    for change in [
        "UPDATE d.a SET n = 3000000000 WHERE n = 1",
        "UPDATE d.a SET n = 2 WHERE n = 3000000000",
        "DELETE FROM d.a WHERE n = 3000000001",
    ] {
        let start = http::token(&source.agent.http).await?;
        sql::run(source, &[change, "INSERT INTO d.b VALUES (7)"]).await?;
        let continues = async |token: &str, flags: &[&str]| {
            let lines = Feed::after(source, token, flags)?.read().await?;
            ensure!(lines.len() == 1 && lines[0]["after"]["@1"] == 7, "{change}: {lines:?}");
            Ok(())
        };
        for (flags, why) in [
            (&[][..], "column @1 of d.a that may be signed"),
            (&["--exclude-columns=d.t8.n"], "column @1 of d.a that may be signed"),
            // Without names, any of the columns may be the excluded one.
            (&["--exclude-columns=d.a.n"], "d.a without column names"),
        ] {
            let error = Feed::after(source, &start, flags)?.error().await?;
            ensure!(error.contains(why), "{change}: {error}");
            continues(skip_token(&error)?, flags).await?;
        }
        continues(&start, &["--tables=d.b"]).await?;
    }
    Ok(())
}

async fn old_temporal_values_are_right_or_an_error(flavor: Flavor) -> Result<()> {
    let old = ["--server-option", "mysql56_temporal_format=OFF"];
    let play = Playground::start_with_witness(flavor, &old).await?;
    let (source, witness) = (play.source()?, witness(&play)?);
    // The log has no DDL for this table.
    let unlogged = [
        "SET sql_log_bin = 0",
        "CREATE DATABASE d",
        "CREATE TABLE d.older (a DATETIME(6), b TIME)",
    ];
    for server in [&source, &play.server("s2")?] {
        sql::run(server, &unlogged).await?;
    }
    let table = "CREATE TABLE d.newer (a TIMESTAMP(2) NULL, b TIME(3))";
    sql::run(&source, &[table, "CREATE TABLE d.plain (a INT)"]).await?;
    let token = http::token(&source.agent.http).await?;
    let rows = [
        "SET time_zone = '+00:00'",
        "INSERT INTO d.older VALUES ('2020-01-02 03:04:05.678901', '-1:02:03')",
        "INSERT INTO d.newer VALUES ('2020-01-01 00:00:01.23', '-12:13:14.567')",
        "INSERT INTO d.plain VALUES (1)",
    ];
    sql::run(&source, &rows).await?;
    let older = json!({ "a": "2020-01-02T03:04:05.678901", "b": "-01:02:03" });
    let newer = json!({ "a": "2020-01-01T00:00:01.23Z", "b": "-12:13:14.567" });
    let flags = ["--tables=d.*er"];
    for agent in [&source.agent.http, &witness] {
        let lines = Feed::at(&source, agent, &token, &[])?.read().await?;
        ensure!(inserted(&lines) == [&older, &newer, &json!({ "a": 1 })], "{agent}: {lines:#?}");
    }
    Feed::after(&source, &token, &["--format=sql"])?
        .skip_to("'2020-01-02 03:04:05.678901'")
        .await?;
    let lines = Feed::with_snapshot(&source, &source, &flags)?.snapshot().await?;
    ensure!(inserted(&lines).contains(&&older) && inserted(&lines).contains(&&newer), "{lines:#?}");

    sql::run(&source, &["ALTER TABLE d.older ADD c INT", "ALTER TABLE d.newer MODIFY b TIME(6)"])
        .await?;
    let lines = Feed::after(&source, &token, &flags)?.read().await?;
    ensure!(inserted(&lines) == [&older, &newer], "{lines:#?}");

    sql::run(&source, &["ALTER TABLE d.older MODIFY a DATETIME"]).await?;
    let said = Feed::after(&source, &token, &flags)?.error().await?;
    ensure!(said.contains("PLM301") && said.contains("d.older, whose column a"), "{said}");
    let lines = Feed::after(&source, &token, &["--tables=d.plain"])?.read().await?;
    ensure!(inserted(&lines).len() == 1, "another table stops the feed: {lines:#?}");
    play.end().await
}

async fn uuids_and_addresses_are_text(flavor: Flavor) -> Result<()> {
    let play = Playground::start_with_witness(flavor, &[]).await?;
    let (source, witness) = (play.source()?, witness(&play)?);
    let table = "CREATE TABLE d.t (n INT PRIMARY KEY, u UUID, a INET6, b INET4, raw BINARY(16))";
    for server in [&source, &play.server("s2")?] {
        sql::run(server, &["SET sql_log_bin = 0", "CREATE DATABASE d", table]).await?;
    }
    let token = http::token(&source.agent.http).await?;
    // Each arrangement of zero groups, and each UUID version.
    let row = |n: u16| {
        let group = |at: u16| {
            if n >> at & 1 == 0 {
                "0"
            } else if at == 5 {
                "ffff"
            } else {
                "a0"
            }
        };
        let address = (0..8).map(group).collect::<Vec<_>>().join(":");
        format!(
            "({n}, '0f8fad5b-d9cb-{:x}69f-a165-708677289500', '{address}', '10.0.{n}.0', 'x')",
            n % 16
        )
    };
    let rows = (0..256).map(row).collect::<Vec<_>>().join(",");
    sql::run(&source, &[&format!("INSERT INTO d.t VALUES {rows}")]).await?;
    let shown: Vec<(u16, String, String, String)> =
        sql::rows(&source, "SELECT n, u, a, b FROM d.t ORDER BY n").await?;
    let raw = json!({ "base64": "eAAAAAAAAAAAAAAAAAAAAA==" });
    let shown: Vec<_> = shown
        .iter()
        .map(|(n, u, a, b)| json!({ "n": n, "u": u, "a": a, "b": b, "raw": raw }))
        .collect();
    let flags = ["--convert-types", "--column-types"];
    let types = json!({ "n": "int", "u": "uuid", "a": "inet6", "b": "inet4", "raw": "binary(16)" });
    for lines in [
        Feed::with_snapshot(&source, &source, &flags)?.snapshot().await?,
        Feed::at(&source, &witness, &token, &flags)?.read().await?,
    ] {
        let found = inserted(&lines);
        let wrong = found.iter().zip(&shown).find(|(found, shown)| **found != *shown);
        ensure!(found.len() == shown.len() && wrong.is_none(), "{wrong:?}");
        ensure!(lines[1]["types"] == types, "{}", lines[1]);
    }
    let line = Feed::after(&source, &token, &[])?.next().await?.context("no line")?;
    ensure!(
        line["after"]["u"]["base64"].is_string() && line["types"].is_null(),
        "the default: {line}"
    );

    let later = [
        "ALTER TABLE d.t MODIFY raw INET6",
        "INSERT INTO d.t (n, raw) VALUES (300, '::1')",
        "ALTER TABLE d.t MODIFY raw BINARY(16)",
        "UPDATE d.t SET raw = 'x' WHERE n = 300",
    ];
    sql::run(&source, &later).await?;
    let mut feed = Feed::after(&source, &token, &flags)?;
    // The first call ends at the mark of the earlier feed.
    let mut lines = [feed.read().await?, feed.read().await?].concat();
    lines.retain(|line| line["after"]["n"] == 0 || line["after"]["n"] == 300);
    let values: Vec<_> = lines.iter().map(|line| &line["after"]["raw"]).collect();
    ensure!(values == [&raw, &json!("::1"), &raw] && lines[0]["after"]["a"] == "::", "{lines:#?}");
    let said = feed.stop().await?;
    ensure!(said.matches("PLM557").count() == 1 && said.contains("column raw of d.t"), "{said}");
    play.end().await
}

async fn virtual_columns_are_right_or_left_out(flavor: Flavor) -> Result<()> {
    let play =
        Playground::start_with_witness(flavor, &["--server-option", "default_time_zone=+09:00"])
            .await?;
    let source = play.source()?;
    let table = "CREATE TABLE d.t (id INT AUTO_INCREMENT PRIMARY KEY, at TIMESTAMP NULL, day DATE AS (DATE(at)), \
                 twice INT AS (id * 2), more INT AS (twice + 1))";
    sql::run(&source, &["CREATE DATABASE d", table]).await?;
    let token = http::token(&source.agent.http).await?;
    sql::run(
        &source,
        &[
            "INSERT INTO d.t (at) VALUES ('2024-05-02 01:00:00')",
            "UPDATE d.t SET at = at + INTERVAL 1 HOUR",
        ],
    )
    .await?;
    let whole = json!({ "id": 1, "at": "2024-05-01T17:00:00Z", "day": "2024-05-02", "twice": 2, "more": 3 });
    for agent in [&source.agent.http, &witness(&play)?] {
        let lines = Feed::at(&source, agent, &token, &[])?.read().await?;
        let new = json!({ "id": 1, "at": "2024-05-01T16:00:00Z", "day": "2024-05-02" });
        ensure!(
            inserted(&lines) == [&new] && lines.iter().any(|line| line["after"] == whole),
            "{lines:#?}"
        );
        ensure!(
            json!(lines).to_string().contains("lack the virtual columns twice, more"),
            "{lines:#?}"
        );
    }
    let lines = Feed::with_snapshot(&source, &source, &[])?.snapshot().await?;
    ensure!(inserted(&lines) == [&whole], "{lines:#?}");
    let mut feed = Feed::open(&source, &[]).await?;
    let unnamed = ["SET GLOBAL binlog_row_metadata=NO_LOG", "INSERT INTO d.t (at) VALUES (NULL)"];
    sql::run(&source, &unnamed).await?;
    let error = feed.error().await?;
    ensure!(error.contains("twice, more may be logged wrongly"), "{error}");
    // The witness has delivered the change before, so it is in its log.
    let agent = witness(&play)?;
    stop(&play, &["s2-agent", "s1-agent"], Signal::Kill).await?;
    let mut feed = Feed::at(&source, &agent, &token, &[])?;
    feed.skip_to("\"twice\":0").await?;
    let said = feed.stop().await?;
    ensure!(said.contains("no server answers about") && said.contains("PLM557"), "{said}");
    play.end().await
}
