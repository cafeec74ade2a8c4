//! `tail --source` and `mirror` keep only the log that their reader needs, and wait before the disk is full.

use std::fs;
use std::io::{BufRead, BufReader, PipeReader};
use std::process::Command;
use std::time::Duration;

use tokio::sync::watch;

use super::commands::has;
use super::job::Job;
use super::server::{Kind, Server};
use crate::support::environment::server_directory;
use crate::support::operator::SOON;
use crate::support::postgres::{Role, Standalone};
use crate::support::{Context, Flavor, Result, Signal, ensure, on_one_flavor, wait};

on_one_flavor!(mariadb, Mariadb, #[long] both_commands_wait_for_space definitions_outlive_their_segment
    #[long] a_pipe_frees_the_log_and_loses_no_line a_script_says_why_it_waits heartbeats_do_not_fill_the_disk
    a_new_snapshot_skips_the_backlog);

const SHOP: &str = "CREATE DATABASE shop; \
    CREATE TABLE shop.t (id INT AUTO_INCREMENT PRIMARY KEY, b BLOB); CREATE TABLE shop.marks (id INT PRIMARY KEY)";

/// One transaction of about so many MiB that do not compress.
fn fill(mib: usize) -> String {
    format!("INSERT INTO shop.t (b) SELECT RANDOM_BYTES(1024) FROM shop.seq_1_to_{}", mib * 1024)
}

async fn both_commands_wait_for_space(_: Flavor) -> Result<()> {
    let source = Server::start(Kind::Mariadb, 1, "");
    let (server, postgres) = tokio::try_join!(source, Standalone::start(&[]))?;
    server.run(SHOP).await?;
    let from = format!("mysql://reader@127.0.0.1:{}/shop", server.port);
    let tail = Job::on_disk(&format!("tail --source {from} --tables shop.marks"), "64m")?;
    let to = format!("postgres://plimsoll@{}/app", postgres.address);
    let mirror = Job::on_disk(&format!("mirror {from} {to}"), "128m")?;
    tail.says("following").await?;
    mirror.says("applying").await?;

    let blocker = postgres.connect(Role::Superuser).await?;
    blocker.batch_execute("BEGIN; LOCK TABLE shop.t").await?;
    server.run(&vec![fill(2); 60].join(";")).await?;
    server.run("INSERT INTO shop.marks VALUES (1)").await?;
    mirror.says("not read until PostgreSQL has caught up").await?;
    blocker.batch_execute("ROLLBACK").await?;
    tail.prints(1).await?;
    has(&postgres, "SELECT id FROM shop.marks", &["1"]).await.with_context(|| mirror.said())?;
    let count = server.rows("SELECT COUNT(*) FROM shop.t").await?;
    has(&postgres, "SELECT count(*) FROM shop.t", &[&count[0]]).await?;

    server.run(&fill(112)).await?;
    for job in [&tail, &mirror] {
        job.says("one transaction does not fit").await?;
        ensure!(!job.said().contains("COMMIT") && !job.said().contains("agent."), "{}", job.said());
    }
    Ok(())
}

/// The server's own definition no longer fits the first rows that the second run prints.
async fn definitions_outlive_their_segment(_: Flavor) -> Result<()> {
    let server = Server::start(Kind::Mariadb, 1, "").await?;
    server.run(SHOP).await?;
    let mut tail = Job::tail("reader", server.port, "--tables shop.marks")?;
    tail.says("following").await?;
    server.run("ALTER TABLE shop.marks ADD a INT").await?;
    server.run(&vec![fill(1); 20].join(";")).await?;
    server.run("INSERT INTO shop.marks VALUES (1, 1)").await?;
    tail.prints(1).await?;
    let log = tail.state()?.join("agent/log");
    wait::until("the delivered segments are deleted", SOON, async || {
        let names = fs::read_dir(&log)?.flatten().map(|file| file.path());
        let segments = names.filter(|path| path.extension().is_some_and(|it| it == "seg")).count();
        ensure!(segments == 1, "{segments} segments");
        Ok(())
    })
    .await?;
    tail.stop(Signal::Kill).await?;
    server
        .run("INSERT INTO shop.marks VALUES (2, 2); ALTER TABLE shop.marks CHANGE a b INT FIRST")
        .await?;
    tail.start()?;
    tail.prints(2).await?;
    let changes = tail.changes()?;
    ensure!(changes.iter().any(|change| change["after"]["a"] == 2), "{changes:?}");
    Ok(())
}

/// Collects a pipe's lines, and returns a wait for one that contains some words.
fn read(pipe: PipeReader) -> impl AsyncFn(&str) -> Result<()> {
    let (sender, printed) = watch::channel(String::new());
    std::thread::spawn(move || {
        for line in BufReader::new(pipe).lines().map_while(|line| line.ok()) {
            sender.send_modify(|all| all.push_str(&line));
        }
    });
    async move |words: &str| {
        wait::until(words, SOON, async || {
            ensure!(printed.borrow().contains(words), "it is not printed");
            Ok(())
        })
        .await
    }
}

/// A snapshot of 60,000 rows is more than can be saved.
async fn a_pipe_frees_the_log_and_loses_no_line(_: Flavor) -> Result<()> {
    let server = Server::start(Kind::Mariadb, 1, "").await?;
    server.run(SHOP).await?;
    for (mark, rows) in [(1, 10), (11, 60_000)] {
        let existing = format!("SELECT seq + {mark}00000 FROM shop.seq_1_to_{rows}");
        server.run(&format!("TRUNCATE shop.t; INSERT INTO shop.marks {existing}")).await?;
        let from = format!("mysql://reader@127.0.0.1:{}/shop", server.port);
        let line = format!("tail --source {from} --tables shop.marks --snapshot");
        let (mut tail, pipe) = Job::piped(&line, Some("64m"))?;
        let prints = read(pipe);
        prints("snapshot_end").await?;
        let insert = |id: u64| format!("INSERT INTO shop.marks VALUES ({id})");
        server.run(&insert(mark)).await?;
        server.run(&vec![fill(2); 40].join(";")).await?;
        server.run(&insert(mark + 1)).await?;
        prints(&format!("\"id\":{}}}", mark + 1)).await.with_context(|| tail.said())?;

        // The reader crashes with all lines in its buffer.
        plimsoll_driver::send(tail.running()?, Signal::Stop)?;
        let copy = server_directory()?;
        let state = copy.path().join("state");
        ensure!(Command::new("cp").arg("-a").arg(tail.state()?).arg(&state).status()?.success());
        drop(tail);
        let again = Job::new(&format!("{line} --state-dir {}", state.display()))?;
        for id in [mark * 100_000 + 1, mark, mark + 1] {
            again.prints(id).await?;
        }
        let changes = again.changes()?;
        let first = changes.iter().find(|change| change["after"]["id"] == mark);
        let is_new_snapshot = first.is_some_and(|change| change["snapshot"] == true);
        ensure!(is_new_snapshot == (rows > 10), "{first:?}");
    }
    Ok(())
}

async fn a_new_snapshot_skips_the_backlog(_: Flavor) -> Result<()> {
    let server = Server::start(Kind::Mariadb, 1, "").await?;
    server.run(&format!("{SHOP}; INSERT INTO shop.marks VALUES (1)")).await?;
    let from = format!("mysql://reader@127.0.0.1:{}/shop", server.port);
    let line = format!("tail --source {from} --tables shop.marks --snapshot");
    // The pipe may still hold the snapshot, so that stays unfinished.
    let (mut tail, pipe) = Job::piped(&line, None)?;
    read(pipe)("snapshot_end").await?;
    tail.stop(Signal::Kill).await?;
    server.run(&vec![fill(2); 30].join(";")).await?;
    server.run("INSERT INTO shop.marks VALUES (2)").await?;
    tail.start_on_disk("64m")?;
    tail.prints(1).await?;
    tail.prints(2).await
}

async fn a_script_says_why_it_waits(_: Flavor) -> Result<()> {
    let server = Server::start(Kind::Mariadb, 1, "").await?;
    server.run(SHOP).await?;
    let line = format!(
        "tail --source mysql://reader@127.0.0.1:{}/shop --tables shop.marks --snapshot --format sql \
         --consumer copy --place feed.place",
        server.port
    );
    let (tail, pipe) = Job::piped(&line, Some("64m"))?;
    read(pipe)("SET foreign_key_checks=1").await?;
    server.run(&vec![fill(2); 30].join(";")).await?;
    tail.says("with --from and the token in the --place table").await
}

/// The disk is short of space from the start.
async fn heartbeats_do_not_fill_the_disk(_: Flavor) -> Result<()> {
    let server = Server::start(Kind::Mariadb, 1, "").await?;
    server.run(SHOP).await?;
    let line = format!("tail --source mysql://reader@127.0.0.1:{}/shop", server.port);
    let tail = Job::on_disk(&line, "32m")?;
    tail.says("following").await?;
    let folder = tail.state()?.join("agent/log");
    let log = || -> Result<Vec<Vec<u8>>> {
        let mut files = Vec::from_iter(fs::read_dir(&folder)?.flatten().map(|file| file.path()));
        files.retain(|path| path.extension().is_some_and(|it| it == "seg"));
        files.iter().map(|path| Ok(fs::read(path)?)).collect()
    };
    for id in 1..=2 {
        wait::until("the log stops growing", SOON, async || {
            let before = log()?;
            tokio::time::sleep(Duration::from_secs(4)).await;
            ensure!(!before.is_empty() && before == log()?, "it has grown");
            Ok(())
        })
        .await?;
        server.run(&format!("INSERT INTO shop.marks VALUES ({id})")).await?;
        tail.prints(id).await?;
    }
    ensure!(!tail.said().contains("PLM"), "{}", tail.said());

    let (mut tail, pipe) = Job::piped(&line, Some("32m"))?;
    tail.says("following").await?;
    // The last progress line comes within this time.
    tokio::time::sleep(Duration::from_secs(8)).await;
    drop(pipe);
    wait::until("tail notices the closed pipe", SOON, async || {
        ensure!(tail.running().is_err(), "it runs");
        Ok(())
    })
    .await
}
