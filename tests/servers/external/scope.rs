//! The state directories of `tail --source` and `mirror` have no other database's rows, and no passwords.

use std::path::Path;

use wal::{Body, LogReader, Lsn};

use super::commands::has;
use super::job::Job;
use super::server::{Kind, Server};
use crate::support::postgres::Standalone;
use crate::support::{Context, Result, Signal, TEST_MAX, ensure, in_turn};

super::on_each_kind!(only_the_chosen_database_is_stored);

const TABLES: &str = "CREATE DATABASE shop; CREATE DATABASE hr; CREATE TABLE hr.pay (note TEXT); \
    CREATE TABLE hr.firms (id INT PRIMARY KEY); \
    CREATE TABLE hr.staff (id INT PRIMARY KEY, FOREIGN KEY (id) REFERENCES hr.firms (id) ON DELETE CASCADE); \
    CREATE TABLE shop.t (id INT PRIMARY KEY); CREATE TABLE shop.c (id INT PRIMARY KEY); \
    INSERT INTO hr.firms VALUES (1), (2); INSERT INTO hr.staff VALUES (1), (2); INSERT INTO shop.c VALUES (1), (2)";

/// Whether a record has these bytes.
fn log_has(log: &Path, wanted: &str) -> Result<bool> {
    let log = LogReader::open(log)?;
    let (end, mut cursor) = (
        log.written().context("an empty log")?,
        log.cursor(log.first_lsn().unwrap_or(Lsn::FIRST))?,
    );
    while let Some(frame) = cursor.next_frame(end.lsn)? {
        for record in frame.records()? {
            let events = match record.body {
                Body::Transaction(one) | Body::ChunkEnd(one) => one.events,
                Body::Chunk(events) => events,
                _ => continue,
            };
            if events.windows(wanted.len()).any(|bytes| bytes == wanted.as_bytes()) {
                return Ok(true);
            }
        }
    }
    Ok(false)
}

async fn only_the_chosen_database_is_stored(kind: Kind) -> Result<()> {
    let texts = if kind == Kind::Mariadb { "" } else { "binlog_rows_query_log_events=ON" };
    let (server, postgres) =
        tokio::try_join!(Server::start(kind, 1, texts), Standalone::start(&[]))?;
    server.run(TABLES).await?;
    let (mut tail, mirror) =
        (Job::tail("reader", server.port, "")?, Job::mirror(server.port, &postgres)?);
    tail.says("following").await?;
    mirror.says("applying").await?;
    let large = ["INSERT INTO hr.pay VALUES (REPEAT('a-salary', 8000))"; 40].join(";");
    for statements in [
        "CREATE USER ann IDENTIFIED BY 'her-password'",
        "SET binlog_format = 'STATEMENT'; SET @v = 'a-salary'; INSERT INTO hr.pay VALUES ('a-salary'), (@v)",
        &format!(
            "BEGIN; INSERT INTO shop.t VALUES (1); {large}; INSERT INTO shop.t VALUES (2); COMMIT"
        ),
        "XA START 'x'; INSERT INTO hr.pay VALUES ('a-salary'); INSERT INTO shop.t VALUES (3); XA END 'x'; \
         XA PREPARE 'x'; XA COMMIT 'x'",
        // Through a key that was there before the first start.
        "ALTER TABLE shop.c ADD FOREIGN KEY (id) REFERENCES hr.staff (id) ON DELETE CASCADE; \
         DELETE FROM hr.firms WHERE id = 1",
        "INSERT INTO shop.t VALUES (4); INSERT INTO hr.pay VALUES ('a-salary')",
    ] {
        server.run(statements).await?;
    }
    tail.prints(4).await?;
    has(&postgres, "SELECT count(*) FROM shop.t", &["4"]).await.with_context(|| mirror.said())?;
    has(&postgres, "SELECT id FROM shop.c", &["2"]).await.with_context(|| mirror.said())?;
    tail.stop(Signal::Kill).await?;
    let (state, command) = (tail.state()?, tail.arguments.clone());
    for log in [state.join("agent/log"), mirror.state()?.join("agent/log")] {
        ensure!(!log_has(&log, "a-salary")? && !log_has(&log, "IDENTIFIED")?, "{}", log.display());
        let undo = format!("log undo lsn:5 --log {}", log.display());
        Job::new(&undo)?.fails_with("only one database's part").await?;
    }

    let whole = format!(
        "tail --source mysql://reader@127.0.0.1:{} --state-dir {}",
        server.port,
        state.display()
    );
    Job::new(&whole)?.fails_with("has only the changes of database shop").await?;
    tail.restart_with(&command, "--format sql --snapshot")?;
    tail.fails_with("--format sql needs").await?;
    tail.arguments = command;
    tail.start()?;
    server.run("INSERT INTO shop.t VALUES (5)").await?;
    tail.prints(5).await?;
    let ids: Vec<_> =
        tail.changes()?.iter().filter_map(|change| change["after"]["id"].as_u64()).collect();
    ensure!((1..=5).all(|id| ids.contains(&id)), "{ids:?}");

    // No row event shows what this statement does to shop.
    server
        .run(
            "CREATE TRIGGER hr.paid AFTER INSERT ON hr.pay FOR EACH ROW DELETE FROM shop.t WHERE id = 1; \
             SET binlog_format = 'STATEMENT'; INSERT INTO hr.pay VALUES ('a-salary')",
        )
        .await?;
    tail.fails_with("its text is not stored").await?;
    ensure!(!log_has(&state.join("agent/log"), "a-salary")?, "the statement is stored");
    has(&postgres, "SELECT min(id) FROM shop.t", &["2"]).await.with_context(|| mirror.said())?;
    server.only_read()
}

#[test]
fn an_unseen_trigger_is_warned_about_until_it_is_granted_on_mariadb() {
    in_turn("mariadb", TEST_MAX, Box::pin(unseen_trigger()));
}

async fn unseen_trigger() -> Result<()> {
    let server = Server::start(Kind::Mariadb, 1, "").await?;
    let trigger = "CREATE TRIGGER hr.paid AFTER INSERT ON hr.pay FOR EACH ROW DELETE FROM shop.c";
    server.run(&format!("{TABLES}; {trigger}")).await?;
    let mut tail = Job::tail("reader", server.port, "")?;
    tail.says("following").await?;
    let pay = "SET binlog_format = 'STATEMENT'; INSERT INTO hr.pay VALUES ('a-salary')";
    server.run(&format!("{pay}; {pay}")).await?;
    let grant = "GRANT SELECT, TRIGGER, SHOW VIEW ON *.*";
    tail.says(grant).await?;
    server.run("INSERT INTO shop.t VALUES (1)").await?;
    tail.prints(1).await?;
    ensure!(tail.said().matches("writes to hr.pay").count() == 1, "{}", tail.said());
    tail.stop(Signal::Interrupt).await?;

    server.run(&format!("{grant} TO reader")).await?;
    server.run("SET binlog_format = 'STATEMENT'; INSERT INTO hr.firms VALUES (3)").await?;
    server.run("INSERT INTO shop.t VALUES (2)").await?;
    tail.start()?;
    tail.prints(2).await?;
    server.run(pay).await?;
    tail.fails_with("its text is not stored").await?;
    ensure!(!tail.said().contains("hr.firms"), "{}", tail.said());
    ensure!(!log_has(&tail.state()?.join("agent/log"), "a-salary")?, "the statement is stored");
    server.only_read()
}
