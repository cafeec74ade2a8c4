//! The cascade index: how it is built, lost and refused. A consumer of Debezium's messages must end equal to SELECT.

use std::collections::{BTreeMap, BTreeSet};
use std::fs;
use std::io::{BufRead, BufReader};
use std::os::unix::fs::PermissionsExt;

use plimsoll::feed::comparison::Comparison;
use serde_json::{Value, json};

use super::job::Job;
use super::server::{Kind, Server};
use crate::support::operator::SOON;
use crate::support::{Context, Result, Signal, TEST_MAX, ensure, in_turn, wait};

const FILE: &str = "cascades-tail.redb";

super::on_each_kind!(
    text_is_compared_as_by_the_server_long,
    a_row_with_two_ways_is_right_or_refused_long
);

#[test]
fn the_index_is_read_when_it_is_needed_and_each_refusal_has_a_remedy() {
    in_turn("mariadb", TEST_MAX, Box::pin(reading_and_refusals()));
}

#[test]
fn an_interrupted_snapshot_leaves_no_deleted_rows() {
    in_turn("mariadb", TEST_MAX, Box::pin(interrupted()));
}

#[test]
fn a_backlog_that_fills_the_disk_stops_the_reading_long() {
    in_turn("mariadb", TEST_MAX, Box::pin(full_disk()));
}

/// Each table has the key `id`, and the column `v`. Of a row that it never got, a consumer has nothing or a tombstone.
fn consumed(messages: &[Value], table: &str) -> BTreeMap<String, Option<String>> {
    let own = messages.iter().filter(|it| it["topic"] == format!("plimsoll.shop.{table}"));
    let row =
        |it: &Value| it["value"]["after"].get("v").map(|v| format!("{}|{v}", it["key"]["id"]));
    own.map(|message| (message["key"]["id"].to_string(), row(message))).collect()
}

/// Waits until the messages turn the rows `before` into the table's.
async fn equals(server: &Server, tail: &Job, table: &str, before: &[Value]) -> Result<()> {
    let query = format!("SELECT id, IFNULL(v, 'null') FROM shop.{table}");
    let selected = BTreeSet::from_iter(server.rows(&query).await?);
    wait::until(&format!("{table} equals SELECT"), SOON, async || {
        let copy = consumed(&[before, &tail.changes()?[..]].concat(), table);
        let copy = BTreeSet::from_iter(copy.into_values().flatten());
        let different = Vec::from_iter(copy.symmetric_difference(&selected).take(9));
        ensure!(different.is_empty(), "{different:?}: {}", tail.said());
        Ok(())
    })
    .await
}

/// The options at the end of its error.
fn remedy(tail: &Job, option: &str) -> Result<String> {
    let said = tail.said();
    let rest = &said[said.find(option).context(said.clone())?..];
    Ok(rest.split(['\n', '(']).next().unwrap_or_default().trim().to_owned())
}

/// Messages for rows that a consumer has from elsewhere.
fn loaded(table: &str) -> Vec<Value> {
    let topic = format!("plimsoll.shop.{table}");
    let one = |id: u32| json!({ "topic": topic, "key": { "id": id }, "value": { "after": { "v": id % 9 } } });
    (1..=30).map(one).collect()
}

async fn reading_and_refusals() -> Result<()> {
    let server = Server::start(Kind::Mariadb, 1, "").await?;
    let rows = "SELECT seq, seq % 9, 'hush-hush' FROM seq_1_to_30";
    server.run(&format!(
        "CREATE DATABASE shop; USE shop; CREATE TABLE root (id INT PRIMARY KEY); INSERT INTO root SELECT * FROM seq_0_to_8; \
         CREATE TABLE a (id INT PRIMARY KEY, v INT, secret TEXT, FOREIGN KEY (v) REFERENCES root (id) ON DELETE CASCADE); \
         CREATE TABLE b (id INT PRIMARY KEY, v INT, secret TEXT, FOREIGN KEY (v) REFERENCES root (id) ON DELETE SET NULL); \
         CREATE TABLE c LIKE a; INSERT INTO a {rows}; INSERT INTO b {rows}; INSERT INTO c {rows}"
    )).await?;
    let options = "--format debezium --exclude-tables shop.root --exclude-columns shop.b.secret,shop.c.secret";
    let mut tail = Job::tail("reader", server.port, options)?;
    let command = tail.arguments.clone();
    tail.says("following").await?;
    server
        .run(
            "USE shop; DELETE FROM c WHERE v = 1; DELETE FROM root WHERE id = 1; \
                ALTER TABLE c ADD FOREIGN KEY (v) REFERENCES root (id) ON DELETE CASCADE",
        )
        .await?;
    tail.says("reading shop.c for the cascade index").await?;
    server.run("USE shop; INSERT INTO c (id, v) VALUES (40, 8)").await?;
    equals(&server, &tail, "c", &loaded("c")).await?;
    server.run("USE shop; DELETE FROM root WHERE id = 2").await?;
    for table in ["a", "b", "c"] {
        equals(&server, &tail, table, &loaded(table)).await?;
    }
    let file = tail.state()?.join(FILE);
    ensure!(fs::metadata(&file)?.permissions().mode() & 0o777 == 0o600);
    tail.stop(Signal::Kill).await?;
    let stored = [fs::read(&file)?, tail.lines()?.concat().into_bytes()].concat();
    ensure!(memchr::memmem::find(&stored, b"hush-hush").is_none(), "it has kept too much");

    // A new index cannot know the rows of an earlier cascade.
    tail.restart_with(&command, "--until now")?;
    tail.succeeds().await?;
    tail.arguments.clone_from(&command);
    fs::remove_file(&file)?;
    server.run("DELETE FROM shop.root WHERE id = 3").await?;
    tail.start()?;
    tail.fails_with("the cascade index does not have its rows").await?;
    let (again, earlier) = (remedy(&tail, "--snapshot-tables")?, tail.lines()?.len());
    ensure!(again == "--snapshot-tables 'shop.a,shop.b,shop.c'", "{again}");
    tail.restart_with(&command, &format!("{} --until now", again.replace('\'', "")))?;
    tail.succeeds().await?;
    let read = consumed(&tail.changes()?[earlier..], "a").into_values().flatten();
    ensure!(
        BTreeSet::from_iter(read)
            == BTreeSet::from_iter(server.rows("SELECT id, v FROM shop.a").await?)
    );

    tail.arguments.clone_from(&command);
    refusals(&server, &mut tail).await
}

async fn refusals(server: &Server, tail: &mut Job) -> Result<()> {
    server.run("USE shop; DELETE FROM root WHERE id = 4; CREATE TABLE names (id VARCHAR(9) PRIMARY KEY); \
                CREATE TABLE text (id INT PRIMARY KEY, v VARCHAR(9)); \
                ALTER TABLE text ADD FOREIGN KEY (v) REFERENCES names (id) ON DELETE CASCADE; \
                INSERT INTO names VALUES ('a'), ('e'); INSERT INTO text VALUES (1, 'A '); DELETE FROM names WHERE id = 'a'; \
                INSERT INTO text VALUES (2, 'é'); DELETE FROM names; \
                CREATE TABLE keyless (v INT, FOREIGN KEY (v) REFERENCES root (id) ON DELETE CASCADE); \
                DELETE FROM root WHERE id = 5").await?;
    tail.start()?;
    for words in ["some are not plain ASCII", "it has no primary key"] {
        tail.fails_with(words).await?;
        let (mut command, more) = (tail.arguments.clone(), remedy(tail, "--exclude-tables")?);
        command.retain(|word| word != "--change-filters");
        tail.restart_with(&command, &more)?;
    }
    equals(server, tail, "b", &[]).await?;
    ensure!(consumed(&tail.changes()?, "text").get("1") == Some(&None));

    // Of two stops, the earlier one is reported.
    tail.stop(Signal::Kill).await?;
    server
        .run("USE shop; ALTER TABLE b MODIFY id VARCHAR(9); DELETE FROM root WHERE id = 6")
        .await?;
    tail.start()?;
    tail.fails_with("changes the rows or keys of shop.b without row events").await?;
    server.only_read()
}

/// The consumer gets `a`, and a part of `b`. Then rows of both go, those of `a` through a table that is not read yet.
async fn interrupted() -> Result<()> {
    let server = Server::start(Kind::Mariadb, 1, "").await?;
    server.run("CREATE DATABASE shop; USE shop; CREATE TABLE d (id INT PRIMARY KEY); INSERT INTO d VALUES (0), (1); \
                CREATE TABLE c (id INT PRIMARY KEY, v INT, FOREIGN KEY (v) REFERENCES d (id) ON DELETE CASCADE); \
                CREATE TABLE a (id INT PRIMARY KEY, v INT, FOREIGN KEY (v) REFERENCES c (id) ON DELETE CASCADE); \
                CREATE TABLE b (id INT PRIMARY KEY, v INT, pad LONGTEXT); \
                INSERT INTO c SELECT seq, seq % 2 FROM seq_1_to_9; INSERT INTO a SELECT seq, seq FROM seq_1_to_9; \
                INSERT INTO b SELECT seq, 0, REPEAT('x', 100000) FROM seq_1_to_160").await?;
    let line = format!(
        "tail --source mysql://reader@127.0.0.1:{}/shop --snapshot --format debezium",
        server.port
    );
    let (mut tail, pipe) = Job::piped(&line, None)?;
    let mut lines = BufReader::new(pipe).lines();
    let got = lines.by_ref().take(12).map(|line| Ok(serde_json::from_str(&line?)?));
    let got: Vec<Value> = got.collect::<Result<_>>()?;
    ensure!(consumed(&got, "a").len() == 9, "{}", tail.said());
    tail.stop(Signal::Kill).await?;
    server
        .run(
            "DELETE FROM shop.d WHERE id = 1; UPDATE shop.b SET pad = '' WHERE id = 1; \
                DELETE FROM shop.b WHERE id > 1",
        )
        .await?;
    let (command, file) = (tail.arguments.clone(), tail.state()?.join(FILE));
    fs::rename(&file, tail.path(FILE))?;
    tail.start()?;
    tail.fails_with("lacks the rows of 'shop.a,shop.c' that the interrupted snapshot").await?;
    fs::rename(tail.path(FILE), &file)?;
    tail.restart_with(&command, "--until=now")?;
    tail.succeeds().await?;
    for table in ["a", "b", "c"] {
        equals(&server, &tail, table, &got).await?;
    }
    Box::pin(lost_in_snapshot(&server, &mut tail, &command)).await?;
    Box::pin(lost_in_first_run(&server)).await
}

/// The same for a consumer that has never stored a token.
async fn lost_in_first_run(server: &Server) -> Result<()> {
    let source = format!("mysql://reader@127.0.0.1:{}/shop", server.port);
    let line = format!("tail --source {source} --snapshot-tables shop.a --format debezium");
    let (mut tail, pipe) = Job::piped(&line, None)?;
    let mut lines = BufReader::new(pipe).lines();
    lines.next().with_context(|| tail.said())??;
    tail.stop(Signal::Kill).await?;
    server.run("DELETE FROM shop.d WHERE id = 0").await?;
    fs::remove_file(tail.state()?.join(FILE))?;
    tail.start()?;
    tail.fails_with("that the interrupted snapshot").await
}

/// The same in a snapshot of single tables, before its first checkpoint is stored.
async fn lost_in_snapshot(server: &Server, tail: &mut Job, command: &[String]) -> Result<()> {
    server.run("USE shop; ALTER TABLE a ADD pad LONGTEXT").await?;
    server.run("USE shop; INSERT INTO d VALUES (1); INSERT INTO c VALUES (1, 1); INSERT INTO a (id, v) VALUES (1, 1); \
                UPDATE a SET pad = REPEAT('x', 100000)").await?;
    tail.restart_with(command, "--until=now")?;
    tail.succeeds().await?;
    tail.arguments = [command, &["--snapshot-tables=shop.a".to_owned()]].concat();
    let mut lines = BufReader::new(tail.start_piped()?).lines();
    lines.next().context("no row")??;
    tail.stop(Signal::Kill).await?;
    server.run("DELETE FROM shop.d WHERE id = 1").await?;
    fs::remove_file(tail.state()?.join(FILE))?;
    tail.start()?;
    tail.fails_with("that the interrupted snapshot").await?;
    let advice = |option| Ok::<_, anyhow::Error>(remedy(tail, option)?.replace('\'', ""));
    let (first, second) = (advice("--exclude-tables")?, advice("--snapshot-tables")?);
    tail.restart_with(command, first.split(". ").next().unwrap_or_default())?;
    tail.succeeds().await?;
    let earlier = tail.lines()?.len();
    tail.restart_with(command, &format!("{second} --until now"))?;
    tail.succeeds().await?;
    server.run("DELETE FROM shop.c WHERE id = 2").await?;
    tail.restart_with(command, "--until=now")?;
    tail.succeeds().await?;
    let read = consumed(&tail.changes()?[earlier..], "a").into_values().flatten();
    let selected = server.rows("SELECT id, v FROM shop.a").await?;
    ensure!(BTreeSet::from_iter(read) == BTreeSet::from_iter(selected), "{}", tail.said());
    Ok(())
}

async fn full_disk() -> Result<()> {
    let server = Server::start(Kind::Mariadb, 1, "").await?;
    server.run("CREATE DATABASE shop; USE shop; CREATE TABLE root (id INT PRIMARY KEY, v INT); CREATE TABLE a LIKE root; \
                CREATE TABLE noise (b BLOB); INSERT INTO a VALUES (1, NULL)").await?;
    let mut tail = Job::tail(
        "reader",
        server.port,
        "--format debezium --tables shop.root,shop.a --until now",
    )?;
    tail.succeeds().await?;
    let fill = "INSERT INTO noise SELECT RANDOM_BYTES(1024) FROM seq_1_to_2048;".repeat(30);
    server.run(&format!(
        "USE shop; ALTER TABLE a ADD FOREIGN KEY (v) REFERENCES root (id) ON DELETE CASCADE; {fill} INSERT INTO root VALUES (7, 7)"
    )).await?;
    tail.start_on_disk("64m")?;
    // An attempt waits a minute for the log.
    let words = "add --exclude-tables shop.a --change-filters";
    wait::until(words, 2 * SOON, async || tail.says(words).await).await?;
    tail.fails_with("does not fit on the disk").await?;
    tail.restart_with(&tail.arguments.clone(), "--exclude-tables shop.a --change-filters")?;
    tail.succeeds().await?;
    equals(&server, &tail, "root", &[]).await
}

/// One key deletes the row, and the other sets it to NULL. MySQL 5.7.20 keeps it, though not in the first key's index.
async fn a_row_with_two_ways_is_right_or_refused_long(kind: Kind) -> Result<()> {
    let server = Server::start(kind, 1, "").await?;
    server.run("CREATE DATABASE shop; USE shop; CREATE TABLE root (id INT PRIMARY KEY); INSERT INTO root VALUES (1), (2); \
                CREATE TABLE a (id INT PRIMARY KEY, w INT, v INT, FOREIGN KEY (w) REFERENCES root (id) ON DELETE CASCADE, \
                FOREIGN KEY (v) REFERENCES root (id) ON DELETE SET NULL); INSERT INTO a VALUES (1, 1, 1), (2, 2, 1)").await?;
    let mut tail = Job::tail("reader", server.port, "--snapshot --format debezium")?;
    if kind != Kind::Mysql57 {
        equals(&server, &tail, "a", &[]).await?;
    }
    server.run("DELETE FROM shop.root WHERE id = 1").await?;
    let is_kept =
        server.rows("SELECT id, w, v FROM shop.a FORCE INDEX (PRIMARY)").await?.len() == 2;
    ensure!(is_kept == (kind == Kind::Mysql57));
    match is_kept {
        true => tail.fails_with("before 5.7.21 may then keep such a row").await,
        false => equals(&server, &tail, "a", &[]).await,
    }
}

/// For each collation that the index accepts, all texts of up to two characters fall into the server's groups.
async fn text_is_compared_as_by_the_server_long(kind: Kind) -> Result<()> {
    let server = Server::start(kind, 1, "").await?;
    let letters = || (' '..='~').map(String::from).chain([String::new()]);
    let texts =
        BTreeSet::from_iter(letters().flat_map(|one| letters().map(move |it| one.clone() + &it)));
    let rows =
        texts.iter().enumerate().map(|(id, text)| format!("({id}, x'{}')", hex::encode(text)));
    server.run(&format!(
        "CREATE DATABASE shop; CREATE TABLE shop.t (id INT, v VARCHAR(2) CHARACTER SET ascii); INSERT INTO shop.t VALUES {}",
        Vec::from_iter(rows).join(",")
    )).await?;
    let names = match kind {
        Kind::Mariadb => {
            "SELECT full_collation_name FROM information_schema.collation_character_set_applicability"
        }
        _ => "SELECT collation_name FROM information_schema.collations",
    };
    let mut checked = 0;
    for name in server.rows(names).await? {
        let Some(comparison) = Comparison::named(&name) else { continue };
        let mut groups = BTreeMap::<_, Vec<String>>::new();
        for (id, text) in texts.iter().enumerate() {
            let json = serde_json::to_vec(text)?;
            let weight = comparison.weight(&json).context("no weight")?.into_owned();
            groups.entry(weight).or_default().push(id.to_string());
        }
        let charset = name.split('_').next().unwrap_or_default();
        let query = format!(
            "SELECT GROUP_CONCAT(id ORDER BY id) FROM shop.t GROUP BY CONVERT(v USING {charset}) COLLATE {name}"
        );
        let theirs = BTreeSet::from_iter(server.rows(&query).await?);
        let ours = BTreeSet::from_iter(groups.into_values().map(|ids| ids.join(",")));
        ensure!(
            ours == theirs,
            "{name}: {:?}",
            Vec::from_iter(ours.symmetric_difference(&theirs).take(5))
        );
        checked += 1;
    }
    ensure!(checked >= 9, "only {checked} collations");
    Ok(())
}
