//! Values and types that need a column's definition: all without row metadata, MariaDB's UUID and INET types, and its 5.3
//! temporal format.

use std::collections::BTreeMap;

use plimsoll_mysql_backend::schema;
use serde_json::{Value, json};

use super::feed::{Feed, witness};
use crate::support::operator::{SOON, plimsoll, stop};
use crate::support::playground::Server;
use crate::support::{
    Context, Flavor, Playground, Result, Signal, bail, ensure, http, on_both_flavors, sql, wait,
};

on_both_flavors!(
    #[long_on_mysql] stock_metadata_gives_what_full_metadata_does;
    mariadb: old_temporal_values_are_right_or_an_error, uuids_and_addresses_are_text, virtual_columns_are_right_or_left_out
);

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

async fn stock_metadata_gives_what_full_metadata_does(flavor: Flavor) -> Result<()> {
    let stock = match flavor {
        Flavor::Mariadb => "binlog_row_metadata=NO_LOG",
        Flavor::Mysql => "binlog_row_metadata=MINIMAL",
    };
    let play = Playground::start_with_witness(flavor, &["--server-option", stock]).await?;
    let (source, witness) = (play.source()?, witness(&play)?);
    let table = "CREATE TABLE d.t (id INT UNSIGNED PRIMARY KEY, a TINYINT UNSIGNED, b SMALLINT UNSIGNED, \
                 c MEDIUMINT UNSIGNED, d BIGINT UNSIGNED, n INT, town VARCHAR(9) CHARSET latin1, e ENUM('no', 'yes'))";
    let statements = [
        "CREATE DATABASE d",
        table,
        "INSERT INTO d.t VALUES (3000000000, 128, 32768, 8388608, 9223372036854775808, -1, X'5AFC', 2)",
        // The server no longer knows the first row's definition.
        "ALTER TABLE d.t DROP a, DROP b, DROP c, DROP d, CHANGE n m INT AFTER e",
        "UPDATE d.t SET m = 5",
    ];
    sql::run(&source, &statements).await?;
    let first = json!({ "id": 3_000_000_000_u32, "a": 128, "b": 32768, "c": 8_388_608,
        "d": "9223372036854775808", "n": -1, "town": "Zü", "e": "yes" });
    let last = json!({ "id": 3_000_000_000_u32, "town": "Zü", "e": "yes", "m": 5 });
    let has_both = |lines: &[Value]| {
        let rows: Vec<_> = lines.iter().filter(|line| line["table"]["database"] == "d").collect();
        let is_named = |line: &&Value| line["key"] == json!(["id"]) && line["metadata"].is_null();
        let values: Vec<_> = rows.iter().map(|line| &line["after"]).collect();
        ensure!(values == [&first, &last] && rows.iter().all(is_named), "{lines:#?}");
        Ok(())
    };
    for agent in [&source.agent.http, &witness] {
        has_both(&Feed::at(&source, agent, "earliest", &[])?.read().await?)?;
    }
    let lines = Feed::with_snapshot(&source, &source, &[])?.snapshot().await?;
    ensure!(inserted(&lines) == [&last], "{lines:#?}");

    let token = http::token(&source.agent.http).await?;
    sql::run(&source, &["UPDATE d.t SET m = 6", "ALTER TABLE d.t DROP e"]).await?;
    let lines = Feed::after(&source, &token, &["--exclude-columns=d.t.town"])?.read().await?;
    let hidden = json!({ "id": 3_000_000_000_u32, "e": "yes", "m": 6 });
    ensure!(lines.first().is_some_and(|line| line["after"] == hidden), "{lines:#?}");
    let dump = plimsoll(&["log", "dump", &source.agent.log.to_string_lossy()]).await?;
    ensure!(dump.contains(r#"{"id":3000000000,"town":"Zü","e":"yes","m":6}"#), "{dump}");
    an_unknown_definition_ends_only_its_feeds(&source).await?;
    play.end().await
}

/// The token that a feed's error offers.
fn skip_token(error: &str) -> Result<&str> {
    let rest = error.split_once("the token ").with_context(|| format!("no token in {error}"))?.1;
    rest.split([' ', ')']).next().context("no token")
}

/// Neither the log nor the server has the definition of `d.a`.
async fn an_unknown_definition_ends_only_its_feeds(source: &Server) -> Result<()> {
    let start = http::token(&source.agent.http).await?;
    // The replica stops at the row, and still keeps the log.
    let statements = [
        "CREATE TABLE d.b (n INT)",
        "SET sql_log_bin = 0",
        "CREATE TABLE d.a (n INT UNSIGNED)",
        "SET sql_log_bin = 1",
        "INSERT INTO d.a VALUES (3000000000)",
        "SET sql_log_bin = 0",
        "DROP TABLE d.a",
        "SET sql_log_bin = 1",
        "INSERT INTO d.b VALUES (7)",
    ];
    sql::run(source, &statements).await?;
    let mut feed = Feed::after(source, &start, &[])?;
    feed.skip_to("CREATE TABLE d.b").await?;
    let error = feed.error().await?;
    ensure!(error.contains("d.a without column names"), "{error}");
    for (token, flags) in [(skip_token(&error)?, &[][..]), (start.as_str(), &["--tables=d.b"][..])]
    {
        let lines = Feed::after(source, token, flags)?.read().await?;
        ensure!(inserted(&lines) == [&json!({ "n": 7 })], "{lines:#?}");
    }
    let remedy = ["--snapshot-tables", "d.a", "--allow-missing"];
    ensure!(error.contains(&remedy.join(" ")), "{error}");
    let mut feed = Feed::after(source, &start, &remedy)?;
    for text in [r#""after":{"n":7}"#, "snapshot_end"] {
        feed.skip_to(text).await?;
    }
    let dump = ["log", "dump", &source.agent.log.to_string_lossy(), "--json"];
    let text = plimsoll(&dump[..3]).await?;
    if text.contains(r#"d.a {"@1":3000000000}"#) {
        // MySQL logs the sign.
        return Ok(());
    }
    ensure!(text.contains(r#"d.a {"@1":{"signed":-1294967296,"unsigned":3000000000}}"#), "{text}");
    let json = plimsoll(&dump).await.err().context("log dump has no error")?.to_string();
    ensure!(json.contains("column @1 of d.a that may be signed"), "{json}");
    ensure!(!json.contains("-1294967296"), "{json}");
    Ok(())
}

/// Waits until the log has the table's definition. A feed that meets an unlogged table asks for that.
async fn is_recorded(source: &Server, table: &str) -> Result<()> {
    wait::until("the table is recorded", SOON, async || {
        let log = wal::LogReader::open(&source.agent.log)?;
        let (first, last) = log.first_lsn().zip(log.written()).context("no records")?;
        let mut cursor = log.cursor(first)?;
        while let Some(frame) = cursor.next_frame(last.lsn)? {
            let records = frame.records()?;
            let exports = records.iter().filter_map(|record| schema::from_record(&record.body));
            if exports.flat_map(|it| it.tables).any(|it| it.name == table && !it.changing) {
                return Ok(());
            }
        }
        bail!("no record has it")
    })
    .await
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

    is_recorded(&source, "older").await?;
    sql::run(&source, &["ALTER TABLE d.older ADD c INT", "ALTER TABLE d.newer MODIFY b TIME(6)"])
        .await?;
    let lines = Feed::after(&source, &token, &flags)?.read().await?;
    ensure!(inserted(&lines) == [&older, &newer], "{lines:#?}");

    sql::run(&source, &["ALTER TABLE d.older MODIFY a DATETIME"]).await?;
    let lines = Feed::after(&source, &token, &flags)?.read().await?;
    ensure!(inserted(&lines) == [&older, &newer], "{lines:#?}");

    let token = http::token(&source.agent.http).await?;
    for server in [&play.server("s2")?, &source] {
        sql::run(server, &["SET sql_log_bin = 0", "CREATE TABLE d.never (a DATETIME(6))"]).await?;
    }
    let changes = [
        "INSERT INTO d.never VALUES (NOW(6))",
        "ALTER TABLE d.never MODIFY a DATETIME",
        "INSERT INTO d.plain VALUES (2)",
    ];
    sql::run(&source, &changes).await?;
    let said = Feed::after(&source, &token, &flags)?.error().await?;
    ensure!(said.contains("PLM301") && said.contains("d.never, whose column a"), "{said}");
    let lines = Feed::after(&source, &token, &["--tables=d.plain"])?.read().await?;
    ensure!(inserted(&lines).len() == 1, "another table stops the feed: {lines:#?}");
    play.end().await
}

/// A row. Those from 0 to 255 have each arrangement of zero groups, and each UUID version.
fn uuid_and_addresses(n: u16) -> String {
    let group = |at: u16| match at {
        _ if n >> at & 1 == 0 => "0",
        5 => "ffff",
        _ => "a0",
    };
    let address = (0..8).map(group).collect::<Vec<_>>().join(":");
    format!(
        "({n}, '0f8fad5b-d9cb-{:x}69f-a165-708677289500', '{address}', '10.0.{n}.0', 'x')",
        n % 16
    )
}

async fn uuids_and_addresses_are_text(flavor: Flavor) -> Result<()> {
    let play = Playground::start_with_witness(flavor, &[]).await?;
    let (source, witness) = (play.source()?, witness(&play)?);
    let table = "CREATE TABLE d.t (n INT PRIMARY KEY, u UUID, a INET6, b INET4, raw BINARY(16))";
    for server in [&source, &play.server("s2")?] {
        sql::run(server, &["SET sql_log_bin = 0", "CREATE DATABASE d", table]).await?;
    }
    let token = http::token(&source.agent.http).await?;
    let rows = (0..256).map(uuid_and_addresses).collect::<Vec<_>>().join(",");
    sql::run(&source, &[&format!("INSERT INTO d.t VALUES {rows}")]).await?;
    let shown: Vec<(u16, String, String, String)> =
        sql::rows(&source, "SELECT n, u, a, b FROM d.t ORDER BY n").await?;
    let raw = json!({ "base64": "eAAAAAAAAAAAAAAAAAAAAA==" });
    let shown: Vec<_> = shown
        .iter()
        .map(|(n, u, a, b)| json!({ "n": n, "u": u, "a": a, "b": b, "raw": raw }))
        .collect();
    let flags = ["--column-types"];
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
    let line = Feed::after(&source, &token, &["--convert-types=false"])?
        .next()
        .await?
        .context("no line")?;
    ensure!(
        line["after"]["u"]["base64"].is_string() && line["types"].is_null(),
        "not converted: {line}"
    );

    is_recorded(&source, "t").await?;
    for server in [&play.server("s2")?, &source] {
        sql::run(server, &["SET sql_log_bin = 0", "CREATE TABLE d.never (u UUID)"]).await?;
    }
    let later = [
        "INSERT INTO d.never VALUES (UUID())",
        "ALTER TABLE d.never MODIFY u BINARY(16)",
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
    ensure!(said.matches("PLM557").count() == 1 && said.contains("column u of d.never"), "{said}");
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
    let lines = feed.read().await?;
    ensure!(inserted(&lines) == [&json!({ "id": 2, "at": null, "day": null })], "{lines:#?}");
    // The witness has delivered the change before, so it is in its log. It needs no server for it.
    let agent = witness(&play)?;
    stop(&play, &["s2-agent", "s1-agent"], Signal::Kill).await?;
    let mut feed = Feed::at(&source, &agent, &token, &[])?;
    let line = feed.next().await?.context("no line")?;
    ensure!(line["after"]["id"] == 1 && line["after"].get("twice").is_none(), "{line}");
    let said = feed.stop().await?;
    ensure!(!said.contains("no server answers about"), "{said}");
    play.end().await
}
