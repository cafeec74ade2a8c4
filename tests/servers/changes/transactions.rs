//! Rollbacks and statement-format changes in the feed.

use std::fmt::Write;

use serde_json::{Value, json};

use super::feed::Feed;
use super::model::Model;
use crate::support::playground::Server;
use crate::support::random::Choices;
use crate::support::{
    Context, Flavor, Playground, Result, ensure, http, on_both_flavors, operator, sql,
};

on_both_flavors! { #[long_on_mysql] rollbacks_are_left_out_and_statements_reported }

/// After this, MariaDB logs what the transaction rolls back. MySQL accepts it only before the first
/// change to a transactional table.
const KEEP: &str = "INSERT INTO plain VALUES (0)";

/// `+` inserts a row, `*` inserts rows that fill several chunks of the log, and `!` is [`KEEP`].
const ROLLBACKS: &[&str] = &[
    "BEGIN; !; +; SAVEPOINT a; +; SAVEPOINT b; +; ROLLBACK TO b; +; ROLLBACK TO a; +; COMMIT",
    "BEGIN; !; +; SAVEPOINT a; +; SAVEPOINT A; +; ROLLBACK TO a; +; ROLLBACK TO a; COMMIT",
    "BEGIN; !; SAVEPOINT first; +; ROLLBACK TO first; +; COMMIT",
    "BEGIN; +; SAVEPOINT a; +; CREATE TEMPORARY TABLE x (a INT); ROLLBACK TO a; COMMIT",
    "BEGIN; +; CREATE TEMPORARY TABLE x (a INT); ROLLBACK; +",
    "BEGIN; !; +; ROLLBACK; +",
    "BEGIN; !; +; SAVEPOINT `я``\"`; +; SET sql_mode = ANSI_QUOTES; ROLLBACK TO `Я``\"`; +; \
     SAVEPOINT b; +; SET sql_quote_show_create = 0; ROLLBACK TO B; COMMIT",
    "BEGIN; !; +; SAVEPOINT a; UPDATE t SET v = 'u'; DELETE FROM t; ROLLBACK TO a; COMMIT",
    "BEGIN; !; +; SAVEPOINT a; *; ROLLBACK TO a; +; SAVEPOINT unused; +; COMMIT",
    "BEGIN; *; CREATE TEMPORARY TABLE x (a INT); ROLLBACK; +",
    "XA START 'x'; !; +; SAVEPOINT a; +; ROLLBACK TO a; +; XA END 'x'; XA PREPARE 'x'; XA COMMIT 'x'",
    "XA START 'x'; !; +; SAVEPOINT a; *; ROLLBACK TO a; XA END 'x'; XA PREPARE 'x'; XA COMMIT 'x'",
    "XA START 'x'; !; +; SAVEPOINT a; +; ROLLBACK TO a; XA END 'x'; XA COMMIT 'x' ONE PHASE",
    "XA START 'x'; !; +; XA END 'x'; XA ROLLBACK 'x'; +",
    "XA START 'x'; +; XA END 'x'; XA PREPARE 'x'; XA ROLLBACK 'x'; +",
];

/// Non-transactional changes inside the range that is rolled back, also through a trigger.
const MARIADB_ROLLBACKS: &[&str] = &[
    "CREATE TABLE aria (a INT) ENGINE=Aria; \
     CREATE TRIGGER copy AFTER INSERT ON aria FOR EACH ROW INSERT INTO t (v) VALUES ('trigger')",
    "BEGIN; +; SAVEPOINT a; +; !; INSERT INTO aria VALUES (1); ROLLBACK TO a; COMMIT",
    "BEGIN; +; CREATE TEMPORARY TABLE x (a INT); !; INSERT INTO aria VALUES (2); ROLLBACK",
    "CREATE TABLE nested (n INT); CREATE TRIGGER undoes AFTER INSERT ON nested FOR EACH ROW BEGIN \
     SAVEPOINT own;INSERT INTO t (v) VALUES (NEW.n);IF NEW.n = 2 THEN ROLLBACK TO own;END IF;END",
    "BEGIN; !; SAVEPOINT a; INSERT INTO nested VALUES (1), (2), (3), (2), (4); +; COMMIT",
    "BEGIN; !; +; SAVEPOINT a; INSERT INTO nested VALUES (5), (2), (6); ROLLBACK TO a; +; COMMIT",
    "SET GLOBAL log_bin_compress = 1, GLOBAL log_bin_compress_min_len = 10; \
     BEGIN; !; +; SAVEPOINT a; +; ROLLBACK TO a; +; COMMIT; SET GLOBAL log_bin_compress = 0",
];

const MYSQL_ROLLBACKS: &[&str] = &[
    "SET binlog_transaction_compression = 1; BEGIN; !; +; SAVEPOINT a; +; ROLLBACK TO a; +; COMMIT",
];

async fn rollbacks_are_left_out_and_statements_reported(flavor: Flavor) -> Result<()> {
    let play = Playground::start_with(flavor, &["--replicas", "1"]).await?;
    let source = play.source()?;
    let fed = rolled_back_rows_are_left_out(&source, flavor).await?;
    let dumped = super::dumped(&play).await?;
    let dumped: Vec<Value> = dumped.lines().map(serde_json::from_str).collect::<Result<_, _>>()?;
    let is_row = |line: &&Value| line["table"]["database"] == "r";
    ensure!(
        fed.iter().filter(is_row).eq(dumped.iter().filter(is_row)),
        "log dump has other rows than the feed"
    );
    if flavor == Flavor::Mariadb {
        an_ambiguous_rollback_ends_the_feed(&source).await?;
    }
    dml_ends_the_feed(&source).await?;
    dml_is_reported(&source, flavor).await?;
    super::credentials::are_hidden_and_statements_filtered(&source).await?;
    let dump = ["log", "dump", "--json", &source.agent.log.to_string_lossy()];
    let error = operator::plimsoll(&dump).await.err().context("log dump has no error")?;
    ensure!(error.to_string().contains("the statement-format change"), "{error}");
    ensure!(super::dumped(&play).await?.contains(r#""op":"statement""#), "not in log dump");
    play.end().await
}

/// Runs statements, separated by semicolons, on a new connection.
async fn run(source: &Server, script: &str) -> Result<()> {
    let expand = |statement| match statement {
        "+" => "INSERT INTO t (v) VALUES ('row')",
        "*" => "INSERT INTO t (v) SELECT REPEAT('x', 500000) FROM five",
        "!" => KEEP,
        other => other,
    };
    let statements: Vec<&str> =
        ["USE r"].into_iter().chain(script.split("; ").map(expand)).collect();
    sql::run(source, &statements).await
}

/// Returns the feed's lines.
async fn rolled_back_rows_are_left_out(source: &Server, flavor: Flavor) -> Result<Vec<Value>> {
    let mut feed = Feed::open(source, &[]).await?;
    sql::run(source, &["CREATE DATABASE r"]).await?;
    let tables = "CREATE TABLE t (id INT PRIMARY KEY AUTO_INCREMENT, v LONGTEXT); \
        CREATE TABLE plain (a INT) ENGINE=MyISAM; CREATE TABLE five (a INT); \
        INSERT INTO five VALUES (1), (2), (3), (4), (5)";
    run(source, tables).await?;
    let own = if flavor == Flavor::Mariadb { MARIADB_ROLLBACKS } else { MYSQL_ROLLBACKS };
    let mut scripts: Vec<String> = ROLLBACKS.iter().chain(own).map(|&one| one.into()).collect();
    let mut choices = Choices::new("savepoints");
    scripts.extend((0..10).map(|_| random_savepoints(&mut choices)));
    // Later versions of MariaDB tell these names apart.
    if flavor == Flavor::Mysql || sql::version(source).await? < (11, 0) {
        scripts.push("BEGIN; !; +; SAVEPOINT e; +; SAVEPOINT é; +; ROLLBACK TO E; COMMIT".into());
    }
    let (mut model, mut fed) = (Model::default(), Vec::new());
    for script in scripts {
        run(source, &script).await?;
        let lines = feed.read().await?;
        fed.extend_from_slice(&lines);
        let mut index = 0;
        for line in lines {
            let statement = line["statement"].as_str().unwrap_or("CREATE");
            ensure!(statement.starts_with("CREATE") && line["index"] == index, "{script}: {line}");
            index = if line["last"] == true { 0 } else { index + 1 };
            model.take(line)?;
        }
        ensure!(index == 0, "{script}: a transaction has no last line");
        model.compare(source, "r").await.context(script)?;
    }
    // The feed had something to leave out. MySQL removes the rolled-back rows itself.
    let events: Vec<mysql_async::Row> =
        sql::rows(source, &binlog_events(source, flavor).await?).await?;
    let texts = events.iter().filter_map(|event| event.get::<Vec<u8>, _>("Info"));
    let kept = if flavor == Flavor::Mariadb { "ROLLBACK TO" } else { "SAVEPOINT" };
    let logged = texts.filter(|text| text.starts_with(kept.as_bytes())).count();
    ensure!(logged >= 10, "the binlog has {logged} {kept}");
    Ok(fed)
}

async fn binlog_events(source: &Server, flavor: Flavor) -> Result<String> {
    let end = sql::binlog_end(source, flavor).await?;
    Ok(format!("SHOW BINLOG EVENTS IN '{}'", end.split_once(':').context("no file")?.0))
}

/// A transaction that sets, replaces, releases and rolls back to savepoints.
fn random_savepoints(choices: &mut Choices) -> String {
    let (mut script, mut open) = ("BEGIN; !; +".to_owned(), Vec::new());
    for _ in 0..12 {
        let name = choices.one_of(&["a", "b", "c"]);
        let place = open.iter().position(|&other| other == name);
        let verb = match (place, choices.pick(0..5)) {
            (Some(place), 0..3) => {
                open.truncate(place + 1);
                "ROLLBACK TO"
            }
            (Some(place), 3) => {
                open.truncate(place);
                "RELEASE SAVEPOINT"
            }
            _ => {
                open.retain(|&other| other != name);
                open.push(name);
                "SAVEPOINT"
            }
        };
        let _ = write!(script, "; {verb} {name}{}", choices.one_of(&["; +", "; +", ""]));
    }
    script + "; COMMIT"
}

/// The function's savepoint ends with it, so the client rolls back to its own. The binlog does not show that.
async fn an_ambiguous_rollback_ends_the_feed(source: &Server) -> Result<()> {
    let mut feed = Feed::open(source, &["--tables", "r.t"]).await?;
    let reuse = |set| format!("BEGIN; !; +; SAVEPOINT sp; +; {set}; +; ROLLBACK TO sp; COMMIT");
    run(source, &reuse("SAVEPOINT sp")).await?;
    ensure!(feed.read().await?.len() == 2, "the client replaced its own savepoint");
    let function = "CREATE FUNCTION f() RETURNS INT DETERMINISTIC BEGIN \
        INSERT INTO t (v) VALUES ('f');SAVEPOINT sp;RETURN 1;END";
    run(source, function).await?;
    feed.read().await?;
    run(source, &format!("{}; +", reuse("DO f()"))).await?;
    ends_before_one_row(source, &mut feed, &["ROLLBACK TO \"SP\""]).await
}

/// The feed ends with an error that has these parts, and a token after which one more row comes.
async fn ends_before_one_row(source: &Server, feed: &mut Feed, parts: &[&str]) -> Result<()> {
    let error = feed.error().await?;
    let always = ["PLM301", "source position", "GTID"];
    ensure!(always.iter().chain(parts).all(|part| error.contains(part)), "{error}");
    let token = error.split_once("the token ").and_then(|(_, rest)| rest.get(..28));
    let lines = Feed::after(source, token.context(error.clone())?, &[])?.read().await?;
    ensure!(lines.len() == 1 && lines[0]["after"]["v"] == "row", "{lines:?}");
    Ok(())
}

/// By default no line of the transaction is delivered, and the error has a token to resume after it.
async fn dml_ends_the_feed(source: &Server) -> Result<()> {
    for (script, statement) in [
        (
            "BEGIN; INSERT INTO t (v) VALUES (UUID()); UPDATE t SET v = 'mixed'; COMMIT",
            "UPDATE t SET v = 'mixed'",
        ),
        ("CREATE TABLE copied SELECT * FROM five", "CREATE TABLE copied SELECT * FROM five"),
    ] {
        let mut feed = Feed::open(source, &["--tables", "r.five"]).await?;
        run(source, &format!("SET binlog_format = MIXED; {script}; SET binlog_format = ROW; +"))
            .await?;
        ends_before_one_row(source, &mut feed, &[statement, "--report-statements"]).await?;
    }
    Ok(())
}

async fn dml_is_reported(source: &Server, flavor: Flavor) -> Result<()> {
    // A temporary table is no reason to stop.
    let mut feed = Feed::open(source, &[]).await?;
    let statement = "SET binlog_format = STATEMENT";
    run(source, &format!("{statement}; CREATE TEMPORARY TABLE x (a INT); DROP TABLE x")).await?;
    let expected = [("ddl", "CREATE TEMPORARY"), ("ddl", "DROP TEMPORARY")];
    starts_are(&feed.read().await?, &expected)?;

    // Nor is DDL that would have a SELECT under the default sql_mode.
    let create = r"CREATE TABLE modes (a INT COMMENT '\', b INT COMMENT 'SELECT')";
    run(source, &format!("SET sql_mode = NO_BACKSLASH_ESCAPES; {create}")).await?;
    starts_are(&feed.read().await?, &[("ddl", create)])?;

    // A query is: it may call a function that changes rows.
    let create = "CREATE TEMPORARY TABLE x SELECT * FROM five";
    run(source, &format!("{statement}; {create}; DROP TABLE x")).await?;
    let error = feed.error().await?;
    ensure!(error.contains(create), "{error}");

    let token = http::token(&source.agent.http).await?;
    let mut feed = Feed::after(source, &token, &["--report-statements"])?;
    let script = "SET @v = 1; INSERT INTO t (v) VALUES (@v + RAND()); \
        SELECT * FROM five INTO OUTFILE '../five.txt'; LOAD DATA INFILE '../five.txt' INTO TABLE five";
    run(source, &format!("{statement}; {script}")).await?;
    let lines = feed.read().await?;
    starts_are(
        &lines,
        &[("statement", "INSERT INTO t (v) VALUES (@v"), ("statement", "LOAD DATA")],
    )?;
    ensure!(lines[0]["default_database"] == "r" && lines[0]["table"] == json!(null), "{lines:?}");
    lines.iter().try_for_each(super::model::check_schema)?;

    if flavor == Flavor::Mariadb {
        run(source, &format!("{statement}; BEGIN; +; SAVEPOINT a; !; ROLLBACK TO a; ROLLBACK"))
            .await?;
        let expected = [
            ("statement", "INSERT INTO t"),
            ("ddl", "SAVEPOINT"),
            ("statement", KEEP),
            ("ddl", "ROLLBACK TO"),
            ("ddl", "ROLLBACK"),
        ];
        starts_are(&feed.read().await?, &expected)?;
    }
    Ok(())
}

/// The lines have these ops, and statements that start like these.
fn starts_are(lines: &[Value], expected: &[(&str, &str)]) -> Result<()> {
    let fits = |(line, (op, start)): (&Value, &(&str, &str))| {
        line["op"] == *op && line["statement"].as_str().is_some_and(|text| text.starts_with(start))
    };
    ensure!(lines.len() == expected.len() && lines.iter().zip(expected).all(fits), "{lines:#?}");
    Ok(())
}
