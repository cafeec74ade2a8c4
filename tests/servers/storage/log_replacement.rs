//! With `agent.auto_repair`, a member whose log is unusable becomes a voter again without an operator.

use std::fs;
use std::process::Command;
use std::time::Duration;

use serde_json::{Value, json};

use super::retention::{begins_behind, write};
use crate::support::operator::subcommand;
use crate::support::{
    Context, Flavor, Playground, Result, Signal, compare, ensure, http, run_within, sql, wait,
};

const AGENT: &str = "s3-agent";
const WITHIN: Duration = Duration::from_secs(120);

/// Starts the agent as a service manager would, until it has asked for so many replacements and votes again.
async fn returns(play: &Playground, replacements: usize) -> Result<()> {
    let (agent, coordinator) = (play.server("s3")?.agent, play.coordinator()?);
    wait::until("the member votes again", WITHIN, async || {
        if http::json(&agent.http, "/v1/status").await.is_err() {
            play.restart(AGENT).await?;
        }
        let asked = play.words(AGENT).matches("the agent restarts to replace its files").count();
        // An agent that has just asked still votes with its old log.
        let created = play.words(AGENT).matches("creating a new log").count();
        let now: Value = http::json(&coordinator, "/v1/status").await?;
        ensure!(
            (asked, created) == (replacements, replacements + 1)
                && now["risks"] == json!([])
                && now["members"][2]["standing"] == "counts",
            "{asked}, {created}: {now}"
        );
        ensure!(!agent.log.with_extension("replaced").exists(), "the old log is still there");
        Ok(())
    })
    .await?;
    sql::run(&play.source()?, &["INSERT INTO test.bulk VALUES ()"]).await?;
    wait::until("the servers are equal", WITHIN, async || compare::all_equal(play).await).await
}

#[test]
fn a_log_that_is_rolled_back_corrupt_or_too_far_behind_is_replaced_long() {
    run_within(4 * WITHIN, Flavor::Mariadb, async |flavor| {
        let options = ["segment = \"64KiB\"", "keep_free = \"1048576GiB\""];
        let options = options.map(|one| ["--agent-option", one]);
        let options = [options.as_flattened(), &["--promote", "auto"]].concat();
        let play = Playground::start_with(flavor, &options).await?;
        let (source, s3) = (play.source()?, play.server("s3")?);
        let table = "CREATE TABLE test.bulk (id INT AUTO_INCREMENT PRIMARY KEY, v BLOB)";
        sql::run(&source, &["CREATE DATABASE IF NOT EXISTS test", table]).await?;
        compare::caught_up(&play).await?;
        let data_dir = s3.agent.log.parent().context("no data_dir")?;
        let snapshot = data_dir.with_extension("snapshot");

        play.signal(AGENT, Signal::Kill).await?;
        ensure!(Command::new("cp").arg("-a").args([data_dir, &snapshot]).status()?.success());
        returns(&play, 0).await?;
        // The coordinator records each log's position once a second.
        tokio::time::sleep(Duration::from_secs(3)).await;
        play.signal(AGENT, Signal::Kill).await?;
        fs::remove_dir_all(data_dir)?;
        fs::rename(&snapshot, data_dir)?;
        let old_timestamps = fs::read(data_dir.join("timestamp.state"))?;
        returns(&play, 1).await?;
        ensure!(
            fs::read(data_dir.join("timestamp.state"))?[8..24] != old_timestamps[8..24],
            "the old state serves"
        );

        play.signal(AGENT, Signal::Kill).await?;
        for file in fs::read_dir(&s3.agent.log)? {
            fs::write(file?.path(), [7; 5000])?;
        }
        subcommand(&play, &["pause"]).await?;
        wait::until("a pause holds the repair", WITHIN, async || {
            drop(play.restart(AGENT).await);
            ensure!(play.words(AGENT).contains("failover is paused"));
            Ok(())
        })
        .await?;
        subcommand(&play, &["resume"]).await?;
        returns(&play, 2).await?;

        play.signal(AGENT, Signal::Kill).await?;
        let end = http::json(&source.agent.http, "/v1/status").await?["visible"]
            .as_u64()
            .context("visible")?
            + 2;
        write(&source).await?;
        write(&source).await?;
        begins_behind(&source, end).await?;
        returns(&play, 3).await?;
        play.end().await
    });
}

/// The store has no position after the snapshot's, so only the source can know that records were lost.
#[test]
fn a_log_that_is_rolled_back_without_a_coordinator_is_replaced() {
    run_within(2 * WITHIN, Flavor::Mariadb, async |flavor| {
        let play = Playground::start_with(flavor, &["--promote", "auto"]).await?;
        let (source, s3) = (play.source()?, play.server("s3")?);
        let table = "CREATE TABLE test.bulk (id INT AUTO_INCREMENT PRIMARY KEY)";
        sql::run(&source, &["CREATE DATABASE IF NOT EXISTS test", table]).await?;
        compare::caught_up(&play).await?;
        let data_dir = s3.agent.log.parent().context("no data_dir")?;
        let snapshot = data_dir.with_extension("snapshot");

        play.signal("coordinator-1", Signal::Kill).await?;
        play.signal(AGENT, Signal::Kill).await?;
        ensure!(Command::new("cp").arg("-a").args([data_dir, &snapshot]).status()?.success());
        play.restart(AGENT).await?;
        // This commit needs the report of s3.
        play.signal("s2-agent", Signal::Kill).await?;
        sql::run(&source, &["INSERT INTO test.bulk VALUES ()"]).await?;
        play.restart("s2-agent").await?;
        play.signal(AGENT, Signal::Kill).await?;
        fs::remove_dir_all(data_dir)?;
        fs::rename(&snapshot, data_dir)?;
        play.restart(AGENT).await?;
        play.restart("coordinator-1").await?;
        returns(&play, 1).await?;
        play.end().await
    });
}
