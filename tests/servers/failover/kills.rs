//! Kill -9 under load, at random instants, several times. A ledger of acknowledged writes is held
//! against every server at the end: none missing, none twice.

use std::time::Duration;

use crate::support::ledger::Ledger;
use crate::support::operator::subcommand;
use crate::support::playground::NO_REPAIR;
use crate::support::random::Choices;
use crate::support::{
    Context, Flavor, Playground, Result, Signal, compare, ensure, on_both_flavors, wait,
};

on_both_flavors! {
    #[long_on_mysql] the_sources_agent,
    #[long] the_sources_agent_while_replicas_are_ahead,
    #[same_on_both] a_replicas_agent,
    #[same_on_both] the_coordinator,
    #[same_on_both] a_lost_timestamp_server_is_replaced,
    #[long_on_mysql] a_replicas_server,
    #[long_on_mysql] the_sources_server,
    #[long] several_at_once,
    #[same_on_both] a_wiped_log_does_not_count_until_it_is_replaced,
}

const CLIENTS: u32 = 8;
const ROUNDS: usize = 4;
/// Writes must go on within this once everything is back.
const RECOVERY_MAX: Duration = Duration::from_secs(60);

/// Kills and restarts `names` together, `ROUNDS` times under load, then holds the book against all.
async fn under_load(flavor: Flavor, names: &[&str]) -> Result<()> {
    let play = Playground::start_with_witness(flavor, &[]).await?;
    let mut random = Choices::new(&format!("kill {names:?}"));
    let ledger = Ledger::start(&play.source()?, CLIENTS).await?;
    for round in 1..=ROUNDS {
        ledger
            .grows(random.pick(20..200), RECOVERY_MAX)
            .await
            .with_context(|| format!("round {round}"))?;
        let load = ledger.full_speed();
        for name in names {
            play.signal(name, Signal::Kill).await?;
        }
        drop(load);
        for name in names {
            play.restart(name).await?;
        }
    }
    ledger.grows(50, RECOVERY_MAX).await.context("after the last kill")?;
    finish(play, ledger).await
}

async fn finish(play: Playground, ledger: Ledger) -> Result<()> {
    let book = ledger.stop().await?;
    compare::all_equal(&play).await?;
    for server in play.ready()?.servers {
        book.check(&server).await?;
    }
    println!("{} acknowledged of {}", book.acknowledged.len(), book.attempted.len());
    play.end().await
}

async fn the_sources_agent(flavor: Flavor) -> Result<()> {
    under_load(flavor, &["s1-agent"]).await
}

/// The source's agent never has a durable log of its own ahead of the others: its restart must take
/// the longer log from them.
async fn the_sources_agent_while_replicas_are_ahead(flavor: Flavor) -> Result<()> {
    // A witness applies nothing, so the member that is ahead must be a replica.
    let play = Playground::start(flavor).await?;
    let mut random = Choices::new("replicas ahead");
    let ledger = Ledger::start(&play.source()?, CLIENTS).await?;
    for _ in 0..ROUNDS {
        ledger.grows(random.pick(20..200), RECOVERY_MAX).await?;
        // One replica lags, the other is in the quorum with the source; then the source dies, and
        // comes back while only the lagging one and the one that is ahead answer, one after another.
        let load = ledger.full_speed();
        play.signal("s2-agent", Signal::Stop).await?;
        ledger.grows(random.pick(20..200), RECOVERY_MAX).await.context("with one stopped")?;
        play.signal("s1-agent", Signal::Kill).await?;
        drop(load);
        play.signal("s2-agent", Signal::Continue).await?;
        play.restart("s1-agent").await?;
    }
    ledger.grows(50, RECOVERY_MAX).await?;
    finish(play, ledger).await
}

async fn a_replicas_agent(flavor: Flavor) -> Result<()> {
    under_load(flavor, &["s2-agent"]).await
}

/// Commits need no coordinator.
async fn the_coordinator(flavor: Flavor) -> Result<()> {
    let play = Playground::start_with_witness(flavor, &[]).await?;
    let ledger = Ledger::start(&play.source()?, CLIENTS).await?;
    for _ in 0..ROUNDS {
        ledger.grows(50, RECOVERY_MAX).await?;
        ledger.during(play.signal("coordinator-1", Signal::Kill)).await?;
        ledger.grows(100, RECOVERY_MAX).await.context("without a coordinator")?;
        play.restart("coordinator-1").await?;
    }
    ledger.grows(50, RECOVERY_MAX).await?;
    finish(play, ledger).await
}

/// Two of three give the time; the third one's disk is lost, and then another one goes.
async fn a_lost_timestamp_server_is_replaced(flavor: Flavor) -> Result<()> {
    let play = Playground::start_with_witness(flavor, &NO_REPAIR).await?;
    let ledger = Ledger::start(&play.source()?, CLIENTS).await?;
    ledger.grows(100, RECOVERY_MAX).await?;
    ledger.during(play.signal("s2-agent", Signal::Kill)).await?;
    std::fs::remove_file(play.dir().join("s2-agent/timestamp.state")).context("lose the state")?;
    play.restart("s2-agent").await?;
    ledger.grows(100, RECOVERY_MAX).await.context("with two timestamp servers")?;
    let coordinator = play.coordinator()?;
    wait::until("the loss is an alarm", RECOVERY_MAX, async || {
        let status = crate::support::http::json(&coordinator, "/v1/status").await?;
        ensure!(status["alarms"].to_string().contains("PLM611"), "{status}");
        Ok(())
    })
    .await?;
    ledger.during(subcommand(&play, &["timestamp", "replace", "s2"])).await?;
    ledger.grows(50, RECOVERY_MAX).await?;
    ledger.during(play.signal("witness-1", Signal::Kill)).await?;
    ledger.grows(50, RECOVERY_MAX).await.context("the replaced server counts")?;
    play.restart("witness-1").await?;
    finish(play, ledger).await
}

async fn a_replicas_server(flavor: Flavor) -> Result<()> {
    under_load(flavor, &["s2"]).await
}

async fn the_sources_server(flavor: Flavor) -> Result<()> {
    under_load(flavor, &["s1"]).await
}

async fn several_at_once(flavor: Flavor) -> Result<()> {
    under_load(flavor, &["s1-agent", "s2-agent", "coordinator-1"]).await
}

/// I16: a member that lost its log has promised and flushed things that it no longer knows.
async fn a_wiped_log_does_not_count_until_it_is_replaced(flavor: Flavor) -> Result<()> {
    let play = Playground::start_with_witness(flavor, &NO_REPAIR).await?;
    let ledger = Ledger::start(&play.source()?, CLIENTS).await?;
    ledger.grows(100, RECOVERY_MAX).await?;
    ledger.during(play.signal("s2-agent", Signal::Kill)).await?;
    std::fs::remove_dir_all(play.server("s2")?.agent.log).context("wipe the log")?;
    play.restart("s2-agent").await?;
    ledger.grows(100, RECOVERY_MAX).await.context("with a wiped member")?;

    // It must not stand in for the member that is lost now.
    ledger.during(play.signal("witness-1", Signal::Stop)).await?;
    let stalled = wait::until("COMMITs wait", RECOVERY_MAX, async || {
        let before = ledger.acknowledged();
        tokio::time::sleep(Duration::from_secs(3)).await;
        let after = ledger.acknowledged();
        ensure!(before == after, "{} COMMITs returned in 3 s with one true member", after - before);
        Ok(())
    });
    stalled.await?;
    play.signal("witness-1", Signal::Continue).await?;
    ledger.grows(50, RECOVERY_MAX).await?;

    ledger.during(subcommand(&play, &["member", "replace", "s2"])).await?;
    ledger.grows(50, RECOVERY_MAX).await?;
    wait::until("the replaced member counts", RECOVERY_MAX, async || {
        play.signal("witness-1", Signal::Stop).await?;
        let grown = ledger.grows(20, Duration::from_secs(5)).await;
        play.signal("witness-1", Signal::Continue).await?;
        grown
    })
    .await?;
    finish(play, ledger).await
}
