//! Resumable snapshots and added tables: a reader that replays what it gets ends with the source's rows.

use std::collections::BTreeMap;

use serde_json::{Value, json};

use super::feed::Feed;
use super::model::check_schema;
use crate::support::operator::{SOON, stop};
use crate::support::playground::Server;
use crate::support::{
    Context, Flavor, Playground, Result, Signal, bail, compare, ensure, http, on_both_flavors, sql,
    wait,
};

on_both_flavors! { #[long] snapshots_resume_and_tables_are_added }

const TABLES: &[&str] = &[
    "CREATE DATABASE d",
    "CREATE DATABASE e",
    "USE d",
    "CREATE TABLE keyed (id INT AUTO_INCREMENT PRIMARY KEY, n INT)",
    "INSERT INTO keyed (n) SELECT 0 FROM information_schema.COLLATIONS a, information_schema.COLLATIONS b LIMIT 1200",
    "CREATE TABLE first (id INT PRIMARY KEY, n INT) SELECT * FROM keyed LIMIT 3",
    "CREATE TABLE loose (id INT, n INT) SELECT * FROM keyed LIMIT 3",
    "CREATE TABLE myisam (id INT PRIMARY KEY, n INT) ENGINE=MyISAM",
    "INSERT INTO myisam VALUES (1, 1)",
    "CREATE TABLE next (id INT PRIMARY KEY, n INT) SELECT * FROM keyed LIMIT 5",
    "CREATE TABLE e.added (id INT PRIMARY KEY, n INT) SELECT * FROM keyed",
];
/// On both sides of the first checkpoint in `keyed`, and across it.
const CHANGES: &[&str] = &[
    "USE d",
    "UPDATE first SET n = n + 1",
    "UPDATE keyed SET n = n + 1 WHERE id % 100 = 0",
    "UPDATE keyed SET id = 5000 WHERE id = 7",
    "UPDATE keyed SET id = -7 WHERE id = 900",
    "DELETE FROM keyed WHERE id IN (500, 501)",
    "INSERT INTO keyed VALUES (-1, 1), (6000, 1)",
    "UPDATE loose SET n = 9",
    "DELETE FROM myisam",
];
const FLAGS: [&str; 2] = ["--tables=d.*", "--describe-ddl"];

/// Applies each line strictly: a row must not arrive twice, and a changed row must exist.
#[derive(Default)]
struct Reader {
    tables: BTreeMap<String, BTreeMap<i64, i64>>,
    token: String,
    /// Rows from snapshots.
    copied: usize,
}

impl Reader {
    fn apply(&mut self, line: &Value) -> Result<()> {
        check_schema(line)?;
        let name = |table: &Value| {
            format!(
                "{}.{}",
                table["database"].as_str().unwrap_or(""),
                table["name"].as_str().unwrap_or("")
            )
        };
        let row = |image: &str| line[image]["id"].as_i64().zip(line[image]["n"].as_i64());
        match line["op"].as_str().context("no op")? {
            "snapshot_start" => self.tables.clear(),
            "snapshot_table" => {
                let rows = self.tables.entry(name(&line["table"])).or_default();
                rows.retain(|id, _| Some(*id) <= line["after"]["id"].as_i64());
            }
            "ddl" if line["ddl"]["kind"] == "rename_table" => {
                for [old, new] in
                    line["ddl"]["tables"].as_array().context("no tables")?.as_chunks().0
                {
                    let rows = self.tables.remove(&name(old));
                    self.tables.extend(rows.map(|rows| (name(new), rows)));
                }
            }
            "insert" | "update" | "delete" => {
                self.copied += usize::from(line["snapshot"] == true);
                let rows = self.tables.entry(name(&line["table"])).or_default();
                ensure!(
                    row("before").is_none_or(|(id, n)| rows.remove(&id) == Some(n)),
                    "no such row: {line}"
                );
                ensure!(
                    row("after").is_none_or(|(id, n)| rows.insert(id, n).is_none()),
                    "twice: {line}"
                );
            }
            _ => {}
        }
        if line["last"] == true {
            line["token"].as_str().context("no token")?.clone_into(&mut self.token);
        }
        Ok(())
    }

    /// Up to the first line that `is_last` accepts.
    async fn read(
        &mut self,
        feed: &mut Feed,
        is_last: impl Fn(&Reader, &Value) -> bool,
    ) -> Result<()> {
        while let Some(line) = feed.next().await? {
            self.apply(&line)?;
            if is_last(self, &line) {
                return Ok(());
            }
        }
        bail!("the feed has ended: {}", feed.error().await?)
    }

    /// Up to the first checkpoint after a row of this table.
    async fn read_into(&mut self, feed: &mut Feed, table: &str) -> Result<()> {
        let has_rows =
            |reader: &Reader| reader.tables.get(table).is_some_and(|rows| !rows.is_empty());
        self.read(feed, |reader, line| line["op"] == "snapshot_checkpoint" && has_rows(reader))
            .await
    }

    /// Reads the rest of the snapshot and some later changes, and compares all tables of these databases.
    async fn finish(&mut self, feed: &mut Feed, source: &Server, databases: &str) -> Result<()> {
        self.read(feed, |_, line| line["op"] == "snapshot_end").await?;
        let mark: i32 = rand::random();
        sql::run(
            source,
            &[
                "UPDATE e.added SET n = n + 1 WHERE id < 9",
                &format!("UPDATE d.keyed SET n = {mark} WHERE id = 1"),
            ],
        )
        .await?;
        self.read(feed, |_, line| line["after"]["n"] == mark).await?;
        let list = format!(
            "SELECT CONCAT(TABLE_SCHEMA, '.', TABLE_NAME) FROM information_schema.TABLES WHERE TABLE_SCHEMA IN ({databases})"
        );
        let mut tables = BTreeMap::new();
        for table in sql::rows::<String>(source, &list).await? {
            let rows =
                sql::rows::<(i64, i64)>(source, &format!("SELECT id, n FROM {table}")).await?;
            tables.insert(table, BTreeMap::from_iter(rows));
        }
        let differs = |name: &&String| tables.get(*name) != self.tables.get(*name);
        let wrong: Vec<_> = tables.keys().chain(self.tables.keys()).filter(differs).collect();
        ensure!(wrong.is_empty(), "these tables differ: {wrong:?}");
        Ok(())
    }
}

async fn snapshots_resume_and_tables_are_added(flavor: Flavor) -> Result<()> {
    let play = Playground::start_with_witness(flavor, &[]).await?;
    let (source, s2) = (play.source()?, play.server("s2")?);
    sql::run(&source, TABLES).await?;
    let resumable = [&FLAGS[..], &["--resumable"]].concat();

    let mut reader = Reader::default();
    reader.read_into(&mut Feed::with_snapshot(&source, &source, &resumable)?, "d.keyed").await?;
    ensure!(reader.copied == 503, "{} rows before the checkpoint", reader.copied);
    sql::run(&source, CHANGES).await?;
    let said = Feed::after(&source, &reader.token, &["--tables=d.keyed"])?.error().await?;
    ensure!(said.contains("PLM554") && said.contains("same --tables"), "{said}");
    // Interrupted again, before the new snapshot's first row.
    let mut feed = Feed::at(&source, &s2.agent.http, &reader.token, &FLAGS)?;
    reader.read(&mut feed, |_, line| line["op"] == "delete").await?;
    let mut feed = Feed::at(&source, &s2.agent.http, &reader.token, &FLAGS)?;
    reader.finish(&mut feed, &source, "'d'").await?;
    ensure!(reader.copied == 3 + 1200 + 3 + 5, "{} rows: some were read again", reader.copied);

    // A table that the reader lacks takes the name of one that it has.
    let mut reader = Reader::default();
    reader.read_into(&mut Feed::with_snapshot(&source, &source, &resumable)?, "d.keyed").await?;
    sql::run(&source, &["RENAME TABLE d.first TO d.old, d.next TO d.first"]).await?;
    reader.finish(&mut Feed::after(&source, &reader.token, &FLAGS)?, &source, "'d'").await?;

    a_consumer_adds_a_table(&source, reader).await?;
    an_added_table_is_renamed(&source).await?;
    tail_gives_up_on_a_busy_table(&source).await?;
    tail_continues_at_another_agent(&play).await?;
    play.end().await
}

/// The coordinator has its position, which is one checkpoint behind what it has applied.
async fn a_consumer_adds_a_table(source: &Server, mut reader: Reader) -> Result<()> {
    let acknowledge = async |token: &str| {
        let (status, said) =
            http::post(&source.agent.http, "/v1/consumers/app", json!({ "token": token })).await?;
        ensure!(status == 200 && said.contains(token), "{status} {said}");
        Ok(())
    };
    let flags = ["--consumer=app", "--no-ack", "--tables=d.*,e.added", "--snapshot-tables=e.*"];
    sql::run(source, &["UPDATE e.added SET n = 5 WHERE id < 600", "UPDATE d.first SET n = 5"])
        .await?;
    let (mut feed, copied) = (Feed::after(source, &reader.token, &flags)?, reader.copied);
    reader.read_into(&mut feed, "e.added").await?;
    let checkpoint = reader.token.clone();
    acknowledge(&checkpoint).await?;
    reader.read(&mut feed, |_, line| line["op"] == "snapshot_end").await?;
    let end = reader.token.clone();
    ensure!(reader.copied == copied + 1200, "other tables were read");
    acknowledge(&end).await?;
    acknowledge(&checkpoint).await?;
    sql::run(source, &["DELETE FROM e.added WHERE id IN (2, 800)"]).await?;
    let said = Feed::resume(source, &flags[..3])?.error().await?;
    ensure!(said.contains("unfinished snapshot"), "it resumed without the rows: {said}");
    reader.finish(&mut Feed::resume(source, &flags)?, source, "'d','e'").await?;
    ensure!(reader.copied == copied + 1200 + 699, "{} rows", reader.copied - copied);
    Ok(())
}

/// Its new name is selected, and is not among the added ones.
async fn an_added_table_is_renamed(source: &Server) -> Result<()> {
    let mut reader = Reader::default();
    let mut feed = Feed::with_snapshot(source, source, &[FLAGS[0], "--resumable"])?;
    reader.read(&mut feed, |_, line| line["op"] == "snapshot_end").await?;
    let flags = ["--tables=d.*,e.*", "--snapshot-tables=e.added", "--describe-ddl"];
    reader.read_into(&mut Feed::after(source, &reader.token, &flags)?, "e.added").await?;
    let rotate =
        ["CREATE TABLE e.new LIKE e.added", "RENAME TABLE e.added TO e.old, e.new TO e.added"];
    sql::run(source, &rotate).await?;
    reader.finish(&mut Feed::after(source, &reader.token, &flags)?, source, "'d','e'").await
}

async fn tail_gives_up_on_a_busy_table(source: &Server) -> Result<()> {
    let began = std::time::Instant::now();
    let said = loop {
        // A snapshot that falls between two writes is right too.
        if let Some(said) = error_of_a_busy_snapshot(source).await? {
            break said;
        }
        ensure!(began.elapsed() < SOON, "every snapshot fell between two writes");
    };
    ensure!(said.contains("PLM554") && said.contains("10 times"), "{said}");
    sql::run(source, &["DELETE FROM d.myisam"]).await
}

async fn error_of_a_busy_snapshot(source: &Server) -> Result<Option<String>> {
    let mut feed = Feed::with_snapshot(source, source, &["--tables=d.myisam", "--resumable"])?;
    let write = async {
        loop {
            sql::run(source, &["INSERT INTO d.myisam VALUES (9, 9)", "DELETE FROM d.myisam"])
                .await?;
        }
    };
    let read = async {
        while let Some(line) = feed.next().await? {
            if line["op"] == "snapshot_end" {
                return Ok(None);
            }
        }
        feed.error().await.map(Some)
    };
    tokio::select! { said = read => said, failed = write => failed }
}

/// One `tail` outlives its agent, and then DDL on a table that it has not read.
async fn tail_continues_at_another_agent(play: &Playground) -> Result<()> {
    let (source, s2) = (play.source()?, play.server("s2")?);
    // More than the pipe and the sockets hold, so a snapshot that nobody reads cannot pass it.
    let large = "CREATE TABLE d.large (id INT PRIMARY KEY, n INT, v LONGTEXT) \
                 SELECT id, n, REPEAT('x', 250000) AS v FROM d.keyed LIMIT 80";
    sql::run(&source, &[large]).await?;
    compare::caught_up(play).await?;
    let flags =
        [&FLAGS[..], &["--resumable", "--consumer=whole", "--agent", &source.agent.http]].concat();
    let (mut feed, mut reader) = (Feed::with_snapshot(&source, &s2, &flags)?, Reader::default());
    let starts_large = |_: &Reader, line: &Value| {
        line["op"] == "snapshot_table" && line["table"]["name"] == "large"
    };
    reader.read(&mut feed, starts_large).await?;
    stop(play, &["s2-agent"], Signal::Kill).await?;
    sql::run(&source, &["UPDATE d.keyed SET n = -1", "DELETE FROM d.large LIMIT 1"]).await?;
    reader.read(&mut feed, starts_large).await?;
    sql::run(&source, &["TRUNCATE d.loose", "INSERT INTO d.myisam VALUES (2, 2)"]).await?;
    reader.finish(&mut feed, &source, "'d'").await?;
    // The position trails the pipe.
    sql::run(&source, &["UPDATE d.large SET n = n + 1 LIMIT 20", "DELETE FROM d.myisam"]).await?;
    feed.read().await?;
    wait::until("the snapshot's end is acknowledged", SOON, async || {
        let known = http::json(&source.agent.http, "/v1/consumers").await?;
        ensure!(
            known["consumers"][1]["token"].as_str().is_some_and(|it| it.len() == 28),
            "{known}"
        );
        Ok(())
    })
    .await
}
