//! The requests that a webhook gets, and what its answers do.

use super::super::job::Job;
use super::super::server::{Kind, Server};
use super::copy::{becomes, query};
use super::receiver::{Receiver, SECRET};
use crate::support::operator::SOON;
use crate::support::{Result, Signal, TEST_MAX, ensure, in_turn, wait};

#[test]
fn batches_are_signed_and_retried_and_a_refusal_skips_nothing() {
    in_turn("mariadb", TEST_MAX, Box::pin(answers()));
}

#[test]
fn a_stalled_destination_keeps_no_snapshot_open_long() {
    in_turn("mariadb", TEST_MAX, Box::pin(stalled()));
}

async fn equals(server: &Server, receiver: &Receiver, tail: &Job) -> Result<()> {
    becomes(server.rows(&query("t")).await?, tail, || receiver.copy("t")).await
}

async fn answers() -> Result<()> {
    let (receiver, server) =
        (Receiver::start(true).await?, Server::start(Kind::Mariadb, 1, "").await?);
    server.run("CREATE DATABASE shop; CREATE TABLE shop.t (id INT PRIMARY KEY, v TEXT); \
                CREATE TABLE shop.child (id INT PRIMARY KEY, FOREIGN KEY (id) REFERENCES shop.t (id) ON DELETE CASCADE); \
                INSERT INTO shop.t SELECT seq, 'a' FROM shop.seq_1_to_30").await?;
    let url =
        format!("https://me:hush%40word@127.0.0.1:{}/hush-path?key=hush-query", receiver.port);
    let mut tail = Job::tail("reader", server.port, &format!("--snapshot --to {url}"))?;
    let mut said = String::new();
    tail.says("UnknownIssuer").await?;
    tail.stop(Signal::Kill).await?;
    said += &tail.said();
    tail.environment.push(("SSL_CERT_FILE", receiver.file("ca.pem").display().to_string()));
    tail.start()?;
    tail.fails_with("401 Unauthorized").await?;
    said += &tail.said();

    tail.environment.push(("PLIMSOLL_WEBHOOK_SECRET", SECRET.to_owned()));
    receiver.answer("307")?;
    tail.start()?;
    tail.fails_with("Redirects are not followed").await?;
    said += &tail.said();

    receiver.answer("429")?;
    tail.start()?;
    tail.says("HTTP status 429").await?;
    let tries = receiver.answered(429, 2).await?;
    let pause =
        tries[1]["at"].as_f64().zip(tries[0]["at"].as_f64()).map(|(second, first)| second - first);
    ensure!(pause >= Some(2.0), "it has not waited for Retry-After: {pause:?}");
    ensure!(
        tries[0]["id"] == tries[1]["id"] && tries[0]["batch"] == tries[1]["batch"],
        "{tries:?}"
    );
    receiver.answer("limit 2000")?;
    equals(&server, &receiver, &tail).await?;

    receiver.answer("refuse poison")?;
    server
        .run(
            "INSERT INTO shop.t SELECT seq, IF(seq = 45, 'poison', 'b') FROM shop.seq_40_to_50; \
                DELETE FROM shop.t WHERE id = 1; TRUNCATE shop.child",
        )
        .await?;
    tail.fails_with(r#"refused the row {"id":45} of shop.t: HTTP status 422"#).await?;
    said += &tail.said();
    let copy = receiver.copy("t")?;
    ensure!(copy.contains_key("44") && copy.len() == 35, "{copy:?}");
    receiver.answer("200")?;
    tail.start()?;
    equals(&server, &receiver, &tail).await?;
    wait::until("the other lines arrive", SOON, async || {
        let lines = receiver.confirmed()?;
        let has = |op: &str| lines.iter().any(|line| line["op"] == op);
        ensure!(has("snapshot_end") && has("ddl") && !has("progress") && !has("cascade"));
        Ok(())
    })
    .await?;

    ensure!(
        said.contains("no such order") && !said.contains("hush") && !said.contains(SECRET),
        "{said}"
    );
    for request in receiver.requests()? {
        let is_right = request["path"] == "/hush-path?key=hush-query"
            && request["authorization"] == "Basic bWU6aHVzaEB3b3Jk";
        ensure!(is_right, "{request}");
    }
    Box::pin(missed_cascade(&server, &receiver, &mut tail)).await
}

/// The binlog lacks the value by which the children are found.
async fn missed_cascade(server: &Server, receiver: &Receiver, tail: &mut Job) -> Result<()> {
    server.run("USE shop; CREATE TABLE p (id INT PRIMARY KEY, code INT UNIQUE); \
                CREATE TABLE c (id INT PRIMARY KEY, v INT, FOREIGN KEY (v) REFERENCES p (code) ON DELETE CASCADE); \
                INSERT INTO p VALUES (1, 7); INSERT INTO c VALUES (1, 7); \
                SET binlog_row_image = MINIMAL; DELETE FROM p; SET binlog_row_image = FULL; DELETE FROM t WHERE id = 2").await?;
    tail.fails_with("add --exclude-tables shop.c --change-filters").await?;
    tail.restart_with(&tail.arguments.clone(), "--exclude-tables shop.c --change-filters")?;
    equals(server, receiver, tail).await
}

async fn stalled() -> Result<()> {
    let (receiver, server) =
        (Receiver::start(false).await?, Server::start(Kind::Mariadb, 1, "").await?);
    server
        .run(
            "CREATE DATABASE shop; CREATE TABLE shop.t (id INT PRIMARY KEY, v INT, pad LONGTEXT); \
                INSERT INTO shop.t SELECT seq, 0, REPEAT('x', 100000) FROM shop.seq_1_to_600",
        )
        .await?;
    receiver.answer("stall")?;
    let tail = Job::tail("reader", server.port, &format!("--snapshot {}", receiver.options()))?;
    tail.says("the snapshot is closed").await?;
    wait::until("the source has no open transaction", SOON, async || {
        // InnoDB refreshes that table only after a pause.
        tokio::time::sleep(std::time::Duration::from_millis(200)).await;
        let open = server.rows("SELECT trx_started FROM information_schema.INNODB_TRX").await?;
        ensure!(open.is_empty(), "{open:?}");
        Ok(())
    })
    .await?;
    server.run("DELETE FROM shop.t WHERE id % 50 = 0").await?;
    receiver.answer("200")?;
    equals(&server, &receiver, &tail).await
}
