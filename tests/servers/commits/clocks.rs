//! Timestamps follow the true time, although one host's clock does not.

use std::process::Command;

use plimsoll_node::wall_clock::Time;

use crate::support::operator::{alarm, protected, status, switchover};
use crate::support::playground::PLIMSOLL;
use crate::support::{Context, Flavor, Playground, Result, compare, ensure, run, sql};

#[test]
fn a_wrong_clock_at_the_source_is_reported_and_moves_no_timestamp() {
    run(Flavor::Mariadb, one_wrong_clock);
}

/// Commits at the source, and waits until the commit point's timestamp lies between that moment and now.
async fn commits_at_the_true_time(play: &Playground, source: &str, database: &str) -> Result<()> {
    let before = Time::now().micros();
    sql::run(&play.server(source)?, &[&format!("CREATE DATABASE {database}")]).await?;
    let now = status(play, "the commit point has the true time", |now| {
        let counter = now["commit_timestamp"].as_i64().unwrap_or(0) >> 8;
        (before..=Time::now().micros()).contains(&counter)
    })
    .await?;
    let bits = now["commit_timestamp"].as_u64().context("no commit point")?;
    ensure!(now["commit_timestamp_text"] == format!("{}.{}", bits >> 8, bits & 0xff), "{now}");
    Ok(())
}

async fn one_wrong_clock(flavor: Flavor) -> Result<()> {
    let clocks = tempfile::tempdir()?;
    let library = clocks.path().join("clock.so");
    let source = concat!(env!("CARGO_MANIFEST_DIR"), "/tests/servers/commits/clocks.c");
    let built =
        Command::new("cc").args(["-shared", "-fPIC", source, "-o"]).arg(&library).output()?;
    ensure!(built.status.success(), "{}", String::from_utf8_lossy(&built.stderr));
    let mut command = Command::new(PLIMSOLL);
    command.env("LD_PRELOAD", library).env("CLOCKS", clocks.path());
    let arguments = ["--replicas", "1", "--witnesses", "1"];
    let play = Playground::start_by(command, flavor, &arguments).await?;
    commits_at_the_true_time(&play, "s1", "first").await?;

    let wrong = clocks.path().join("s2-agent");
    std::fs::write(&wrong, "")?;
    alarm(&play, "PLM614", "clock on s2 differs").await?;
    switchover(&play, "s2").await?;
    commits_at_the_true_time(&play, "s2", "second").await?;
    alarm(&play, "PLM614", "clock on s2 differs").await?;

    std::fs::remove_file(wrong)?;
    status(&play, "the alarm ends", |now| !now["alarms"].to_string().contains("PLM614")).await?;
    protected(&play, "s1").await?;
    compare::all_equal(&play).await?;
    play.end().await
}
