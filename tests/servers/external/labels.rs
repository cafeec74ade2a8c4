//! Values that only a table's definition explains, compared with SELECT.

use plimsoll_mysql_backend::schema::is_record;

use super::commands::has;
use super::job::Job;
use super::server::{Kind, Server};
use crate::support::operator::SOON;
use crate::support::postgres::{Role, Standalone, rows};
use crate::support::{Context, Result, Signal, ensure, wait};

super::on_each_kind!(
    labels_and_late_ddl_give_what_select_does,
    definitions_hold_across_restarts,
    odd_labels_do_not_end_a_feed_for_good
);

/// SHOW CREATE TABLE prints each of these labels with `?`.
const VOTES: &str = "CREATE DATABASE shop CHARACTER SET utf8mb4; CREATE TABLE shop.votes (id INT PRIMARY KEY, \
    v ENUM('👍', '👎', 'not sure?', '🤷') CHARSET utf8mb4 COLLATE utf8mb4_bin, \
    s SET('a', 'b', 'c', 'd', 'e', 'f', 'g', 'h', 'i?', '👍') CHARSET utf16) CHARSET latin1";

/// What follows `CREATE TABLE t (id INT PRIMARY KEY`, and a value for the column `v`.
const LATE: [(&str, &str); 9] = [
    (", v ENUM('klein', 'groß')) CHARSET utf8; ALTER TABLE t CONVERT TO CHARSET utf8mb4", "2"),
    (", v ENUM('klein', 'groß')); ALTER TABLE t CONVERT TO CHARSET latin1", "2"),
    (", v SET('👍', '👎', 'a?') COLLATE utf8mb4_bin)", "6"),
    (", v ENUM('男', '女') CHARSET gbk)", "2"),
    (", v ENUM(x'e920') CHARSET latin1)", "1"),
    ("); SET NAMES latin1; ALTER TABLE t ADD v ENUM('é')", "1"),
    (", v ENUM('Ж', 'a') CHARSET latin1)", "1"),
    (", v ENUM('é表', 'a') CHARSET cp932)", "1"),
    ("); ALTER TABLE t CONVERT TO CHARSET cp1251, ADD v TINYTEXT CHARSET utf16", "'ж'"),
];
/// MySQL 8 refuses it.
const COLLATE_DEFAULT: (&str, &str) =
    (") CHARSET latin1; ALTER TABLE t COLLATE = DEFAULT; ALTER TABLE t ADD v CHAR(9)", "'Zürich'");
/// MySQL 8 refuses it, and the others differ.
const TWO_CHARSETS: (&str, &str) =
    ("); ALTER TABLE t CHARSET latin1, CONVERT TO CHARSET utf16; ALTER TABLE t ADD v TEXT", "'ü'");
const MARIADB: [(&str, &str); 3] = [
    (
        ") WITH SYSTEM VERSIONING; SET system_versioning_alter_history = KEEP; ALTER TABLE t ADD v CHAR(1)",
        "'ж'",
    ),
    (
        ", v CHAR(1), UNIQUE h (id) USING HASH); ALTER IGNORE TABLE t ADD UNIQUE k (id) USING HASH",
        "'ж'",
    ),
    (", v CHAR(1)); CREATE SEQUENCE numbers; DO NEXTVAL(numbers); DROP SEQUENCE numbers", "'ж'"),
];

async fn labels_and_late_ddl_give_what_select_does(kind: Kind) -> Result<()> {
    let (server, postgres) = tokio::try_join!(Server::start(kind, 1, ""), Standalone::start(&[]))?;
    server.run(VOTES).await?;
    // These show a label only in a row.
    if kind != Kind::Mariadb && !server.rows("SELECT VERSION()").await?.concat().starts_with('9') {
        server.run("INSERT INTO shop.votes VALUES (1, 1, 256), (2, 2, 513), (3, 3, 0)").await?;
    }
    let (mut tail, mirror) =
        (Job::tail("reader", server.port, "")?, Job::mirror(server.port, &postgres)?);
    tail.says("following").await?;
    let (reader, mut files) = (postgres.connect(Role::Reader).await?, Vec::new());
    for (id, values) in [(4, "1, 0"), (5, "2, 257"), (6, "3, 770")] {
        server.run(&format!("INSERT INTO shop.votes VALUES ({id}, {values})")).await?;
        let query = format!("SELECT v, s FROM shop.votes WHERE id = {id}");
        let selected = server.rows(&query).await?.concat();
        let fed = [printed(&tail, id, "v").await?, printed(&tail, id, "s").await?].join("|");
        ensure!(fed == selected, "the feed has {fed} for {selected}");
        has(&postgres, &query, &[&selected]).await.with_context(|| mirror.said())?;
        files.push(rows(&reader, "SELECT pg_relation_filenode('shop.votes')::text").await?);
    }
    ensure!(files.iter().all(|file| *file == files[0]), "a write caused a copy: {}", mirror.said());
    server.run("INSERT INTO shop.votes VALUES (7, 4, 0)").await?;
    ensure!(printed(&tail, 7, "v").await? == "🤷", "a label that no row had is wrong");
    let query = "SELECT v FROM shop.votes WHERE id = 7";
    has(&postgres, query, &["🤷"]).await.with_context(|| mirror.said())?;
    drop(mirror);
    let copy = "CREATE TABLE shop.copy SELECT 8 AS id, v FROM shop.votes WHERE id = 5";
    server.run(copy).await?;
    ensure!(printed(&tail, 8, "v").await? == "👎", "the logged CREATE TABLE was trusted");
    late_ddl_is_followed(&server, &mut tail).await?;
    server.only_read()
}

/// Each table is gone before the feed reads its DDL, so the server cannot be asked.
async fn late_ddl_is_followed(server: &Server, tail: &mut Job) -> Result<()> {
    tail.stop(Signal::Interrupt).await?;
    let mut cases = LATE.to_vec();
    cases
        .extend([COLLATE_DEFAULT, TWO_CHARSETS].into_iter().filter(|_| server.kind != Kind::Mysql));
    cases.extend(MARIADB.into_iter().filter(|_| server.kind == Kind::Mariadb));
    let mut expected = Vec::new();
    for (id, (ddl, value)) in (100_u64..).zip(cases) {
        server
            .run(&format!("USE shop; SET sql_mode = ''; CREATE TABLE t (id INT PRIMARY KEY{ddl}"))
            .await?;
        server.run(&format!("INSERT INTO shop.t (id, v) VALUES ({id}, {value})")).await?;
        expected.push((id, ddl, server.rows("SELECT v FROM shop.t").await?.concat()));
        server.run("DROP TABLE shop.t").await?;
    }
    tail.start()?;
    for (id, ddl, selected) in expected {
        let fed = printed(tail, id, "v").await.context(ddl)?;
        ensure!(fed == selected, "{ddl}: the feed has {fed} for {selected}");
    }
    Ok(())
}

/// DDL right after the first snapshot, a label that only DDL has shown, and a default that changes while the feed lags.
async fn definitions_hold_across_restarts(kind: Kind) -> Result<()> {
    let server = Server::start(kind, 1, "").await?;
    server
        .run("CREATE DATABASE shop CHARSET latin1; USE shop; CREATE TABLE gone (id INT PRIMARY KEY, v JSON); \
              INSERT INTO gone VALUES (1, '1')")
        .await?;
    let tail = Job::tail("reader", server.port, "--snapshot")?;
    tail.prints(1).await?;
    server.run("INSERT INTO shop.gone VALUES (2, JSON_ARRAY(3e0))").await?;
    let selected = server.rows("SELECT v FROM shop.gone WHERE id = 2").await?.concat();
    server.run("DROP TABLE shop.gone").await?;
    let fed = printed(&tail, 2, "v").await?;
    ensure!(fed == selected, "the feed has {fed} for {selected}");

    // With `--snapshot`, a restart this soon would take another one.
    let mut tail = Job::tail("reader", server.port, "")?;
    tail.says("following").await?;
    server.run("CREATE TABLE shop.t (id INT PRIMARY KEY, v ENUM('👍', '👎') CHARSET utf8mb4 COLLATE utf8mb4_bin)").await?;
    server.run("INSERT INTO shop.t VALUES (3, 1)").await?;
    tail.prints(3).await?;
    // A start reads the definitions again, and no row has the second label yet.
    tail.stop(Signal::Interrupt).await?;
    let log = tail.state()?.join("agent/log");
    let recorded = || -> Result<usize> {
        let log = wal::LogReader::open(&log)?;
        let (mut cursor, mut count) = (log.cursor(log.first_lsn().context("no record")?)?, 0);
        while let Some(frame) = cursor.next_frame(log.written().context("no record")?.lsn)? {
            count += frame.records()?.iter().filter(|record| is_record(&record.body)).count();
        }
        Ok(count)
    };
    let before = recorded()?;
    tail.start()?;
    wait::until("the definitions are read again", SOON, async || {
        ensure!(recorded()? > before, "not yet");
        Ok(())
    })
    .await?;
    server.run("INSERT INTO shop.t VALUES (5, 1)").await?;
    tail.prints(5).await?;
    tail.stop(Signal::Interrupt).await?;
    server.run("INSERT INTO shop.t VALUES (4, 2); DELETE FROM shop.t").await?;
    // MySQL 8 has no CHARACTER SET DEFAULT.
    if kind != Kind::Mysql {
        server.run("ALTER DATABASE shop CHARSET cp1251; ALTER TABLE shop.t CHARSET = DEFAULT, ADD w CHAR(1)").await?;
    }
    tail.start()?;
    ensure!(printed(&tail, 4, "v").await? == "👎", "a label is wrong");
    Ok(())
}

/// Bits without a label, and a label that only a deleted row had.
async fn odd_labels_do_not_end_a_feed_for_good(kind: Kind) -> Result<()> {
    let server = Server::start(kind, 1, "").await?;
    let tables = "CREATE TABLE shop.other (id INT PRIMARY KEY, v CHAR(1)); \
                  CREATE TABLE shop.bits (id INT PRIMARY KEY, v SET('a', 'b') NOT NULL) ENGINE=MyISAM; \
                  INSERT INTO shop.bits VALUES (1, 'b'); FLUSH LOCAL TABLES";
    server.run(&format!("{VOTES}; {tables}")).await?;
    // No statement stores such bits on every version. The SET follows a header byte and the INT.
    let file = server.rows("SELECT CONCAT(@@datadir, 'shop/bits.MYD')").await?.concat();
    let mut row = std::fs::read(&file)?;
    row[5] = 254;
    std::fs::write(&file, row)?;
    ensure!(server.rows("SELECT v, v + 0 FROM shop.bits").await? == ["b|254"], "another layout");
    let selected = "b";
    let mut tail = Job::tail("reader", server.port, "")?;
    tail.says("following").await?;
    server.run("UPDATE shop.bits SET id = 2").await?;
    ensure!(printed(&tail, 2, "v").await? == selected, "a change has other members");
    let snapshot = Job::tail("reader", server.port, "--snapshot")?;
    ensure!(printed(&snapshot, 2, "v").await? == selected, "a snapshot has other members");

    tail.stop(Signal::Interrupt).await?;
    server
        .run(
            "USE shop; BEGIN; INSERT INTO votes VALUES (3, 2, 0); INSERT INTO other VALUES (4, 'a'); COMMIT; \
             DELETE FROM votes; INSERT INTO votes VALUES (5, 1, 0)",
        )
        .await?;
    tail.start()?;
    if kind == Kind::Mariadb || server.rows("SELECT VERSION()").await?.concat().starts_with('9') {
        ensure!(printed(&tail, 3, "v").await? == "👎", "a label is wrong");
    } else {
        let remedy = "--snapshot-tables shop.votes --allow-missing";
        tail.fails_with(remedy).await?;
        tail.restart_with(&tail.arguments.clone(), remedy)?;
    }
    ensure!(printed(&tail, 4, "v").await? == "a", "the other table has lost a change");
    ensure!(printed(&tail, 5, "v").await? == "👍", "a label is wrong");
    server.run("INSERT INTO shop.votes VALUES (6, 2, 0)").await?;
    ensure!(printed(&tail, 6, "v").await? == "👎", "a label is wrong");
    Ok(())
}

/// Waits for the row, whose column must be text.
async fn printed(tail: &Job, id: u64, column: &str) -> Result<String> {
    tail.prints(id).await?;
    let change = tail.changes()?.into_iter().find(|change| change["after"]["id"] == id);
    let change = change.context("no change")?;
    Ok(change["after"][column].as_str().with_context(|| change.to_string())?.to_owned())
}
