//! A switchover whose source dies before it has handed over, without automatic failover.

use crate::support::operator::{self, subcommand};
use crate::support::{Context, Flavor, Playground, Result, Signal, ensure, on_one_flavor, sql};

on_one_flavor!(mariadb, Mariadb, a_switchover_ends_when_its_source_dies);

async fn a_switchover_ends_when_its_source_dies(flavor: Flavor) -> Result<()> {
    let play =
        Playground::start_with_witness(flavor, &["--observe", "--promote", "manual"]).await?;
    sql::run(&play.server("s1")?, &["CREATE DATABASE d", "CREATE TABLE d.t (id INT PRIMARY KEY)"])
        .await?;

    // The source may have commits that the log lacks, and nobody has agreed to lose them.
    let refused = switch_over_and_kill(&play).await?.err().context("s2 was promoted")?.to_string();
    ensure!(
        refused.contains("s1 stays the source") && refused.contains("observe mode"),
        "{refused}"
    );
    operator::start(&play, &["s1", "s1-agent"]).await?;
    operator::status(&play, "s1 is back", |now| now["healthy"] == true).await?;
    subcommand(&play, &["protect", "on"]).await?;
    ensure!(operator::protected(&play, "").await? == "s1", "the switchover was still pending");

    sql::run(&play.server("s1")?, &["INSERT INTO d.t VALUES (1)"]).await?;
    subcommand(&play, &["pause"]).await?;
    switch_over_and_kill(&play).await??;
    let s2 = play.server("s2")?;
    sql::run(&s2, &["INSERT INTO d.t VALUES (2)"]).await?;
    ensure!(sql::number(&s2, "SELECT COUNT(*) FROM d.t").await? == 2);
    play.end().await
}

/// Returns the command's outcome.
async fn switch_over_and_kill(play: &Playground) -> Result<Result<String>> {
    operator::promotable(play, "s2").await?;
    play.signal("s1-agent", Signal::Stop).await?;
    let kill = async {
        operator::status(play, "the switchover begins", |now| now["handing_over"] == true).await?;
        operator::stop(play, &["s1", "s1-agent"], Signal::Kill).await
    };
    let (outcome, killed) = tokio::join!(subcommand(play, &["switchover", "--to", "s2"]), kill);
    killed.map(|()| outcome)
}
