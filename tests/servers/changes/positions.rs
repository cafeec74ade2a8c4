//! A stored position: it never passes a line that its reader may have lost, and it belongs to its options.

use std::collections::BTreeSet;
use std::os::fd::OwnedFd;
use std::os::unix::net::UnixStream;
use std::process::Stdio;

use serde_json::Value;
use tokio::process::Command;

use super::consumers::{Tail, acknowledged};
use crate::support::operator::{SOON, plimsoll};
use crate::support::playground::PLIMSOLL;
use crate::support::random::Choices;
use crate::support::{Context, Flavor, Playground, Result, ensure, on_one_flavor, sql, wait};

on_one_flavor!(mariadb, Mariadb, lines_may_repeat_and_never_vanish);

/// Handles rows up to the id in its argument, and then takes a second to crash. Python reads ahead.
const READER: &str = "import json, sys, time
for line in sys.stdin:
    row = json.loads(line).get('after')
    if row:
        print(row['id'], flush=True)
        if row['id'] == int(sys.argv[1]):
            time.sleep(1)
            sys.exit(1)";
/// The rows from here on have 100 kB each, so that the output is longer than any buffer.
const FIRST_LARGE: u64 = 20;
const ROWS: u64 = 220;

async fn lines_may_repeat_and_never_vanish(flavor: Flavor) -> Result<()> {
    let play = Playground::start_with(flavor, &["--replicas=0", "--witnesses=1"]).await?;
    let (source, coordinator) = (play.source()?, play.coordinator()?);
    let tables = ["CREATE TABLE d.t (id INT PRIMARY KEY, v LONGTEXT)", "CREATE TABLE d.u (id INT)"];
    sql::run(&source, &[&["CREATE DATABASE d"][..], &tables].concat()).await?;
    let inserts: Vec<String> = (0..ROWS)
        .map(|id| {
            format!("INSERT INTO d.t VALUES ({id}, REPEAT('x', 100000 * ({id} >= {FIRST_LARGE})))")
        })
        .collect();
    sql::run(&source, &inserts.iter().map(String::as_str).collect::<Vec<_>>()).await?;

    let mut choices = Choices::new("crashing readers");
    let crashes = [choices.pick(0..FIRST_LARGE - 1), choices.pick(FIRST_LARGE..ROWS - 1), ROWS - 1];
    let (one, all) = (["--agent", &source.agent.http], ["--clusters", &coordinator]);
    tokio::try_join!(
        crash_and_resume("pipe", one, crashes),
        crash_and_resume("merged", all, crashes),
        crash_and_resume("socket", one, crashes)
    )?;
    for name in ["pipe", "socket"] {
        ensure!(acknowledged(&play, name).await? > 0, "{name}: the position never moves");
    }
    options_are_honored_or_refused(&play).await?;

    let mut idle = Command::new(PLIMSOLL);
    idle.arg("tail").args(one).args(["--from", "latest"]);
    let mut idle = idle.stdout(Stdio::piped()).kill_on_drop(true).spawn()?;
    drop(idle.stdout.take());
    let end = tokio::time::timeout(SOON, idle.wait()).await;
    let status = end.context("tail has outlived its reader")??;
    ensure!(status.success(), "tail has failed instead of ending with its reader: {status}");
    play.end().await
}

async fn crash_and_resume(name: &str, feed: [&str; 2], crashes: [u64; 3]) -> Result<()> {
    let mut handled = BTreeSet::new();
    for last in crashes {
        // Node.js gives its child processes a socket.
        let (read, write): (OwnedFd, OwnedFd) = match name {
            "socket" => UnixStream::pair().map(|(read, write)| (read.into(), write.into()))?,
            _ => std::io::pipe().map(|(read, write)| (read.into(), write.into()))?,
        };
        let _tail = Command::new(PLIMSOLL)
            .arg("tail")
            .args(feed)
            .args(["--consumer", name, "--from", "earliest"])
            .stdout(write)
            .kill_on_drop(true)
            .spawn()?;
        let mut reader = Command::new("python3");
        reader.args(["-c", READER, &last.to_string()]).stdin(read).kill_on_drop(true);
        let output = tokio::time::timeout(SOON, reader.output()).await;
        let output = output.with_context(|| format!("{name}: row {last} never came again"))??;
        handled.extend(String::from_utf8(output.stdout)?.lines().flat_map(str::parse::<u64>));
    }
    ensure!(handled == (0..ROWS).collect(), "{name}: {handled:?}");
    Ok(())
}

async fn options_are_honored_or_refused(play: &Playground) -> Result<()> {
    let source = play.source()?;
    let insert =
        async |id: u64| sql::run(&source, &[&format!("INSERT INTO d.u VALUES ({id})")]).await;
    // The rows of a run, up to the one with the id `last`, once that is acknowledged.
    let run = async |options: &[&str], last: u64| {
        let arguments = [&["--consumer=job"], options].concat();
        let tail = Tail::start(play, "job", &source.agent.http, &arguments)?;
        let ends = |lines: &[Value]| lines.last().is_some_and(|line| line["after"]["id"] == last);
        let mut lines = tail.until("the last row", ends).await?;
        lines.retain(|line| line["op"] == "insert");
        wait::until("it is acknowledged", SOON, async || {
            ensure!(
                Some(acknowledged(play, "job").await?) >= lines[lines.len() - 1]["lsn"].as_u64()
            );
            Ok(())
        })
        .await?;
        tail.kill().await?;
        anyhow::Ok(lines)
    };
    let ids = |lines: &[Value]| {
        lines.iter().flat_map(|it| it["after"]["id"].as_u64()).collect::<Vec<_>>()
    };
    let job = ["--tables=d.u", "--from=earliest"];
    insert(1).await?;
    let first = run(&job, 1).await?;
    insert(2).await?;
    for look in [
        &["--tables=d.t"][..],
        &[],
        &[job[0], "--exclude-columns=d.u.id"],
        &[job[0], "--snapshot"],
        &[job[0], "--from=latest"],
    ] {
        let command = [&["tail", "--agent", &source.agent.http, "--consumer=job"], look].concat();
        let said = plimsoll(&command).await.err().context("it was not refused")?.to_string();
        ensure!(said.contains("PLM725"), "{look:?}: {said}");
    }
    ensure!(ids(&run(&job, 2).await?) == [2], "a refused run has moved the position");
    insert(3).await?;
    let token = first[0]["token"].as_str().context("no token")?;
    ensure!(ids(&run(&[job[0], "--from", token], 3).await?) == [2, 3], "the token was ignored");
    insert(4).await?;
    ensure!(ids(&run(&["--tables=d.*", "--change-filters"], 4).await?) == [4]);
    insert(5).await?;
    ensure!(ids(&run(&["--tables=d.*", job[1]], 5).await?) == [5]);
    Ok(())
}
