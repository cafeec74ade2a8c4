//! Kills an agent in each phase of a rebuild.

use std::time::{Duration, Instant};

use super::operator::subcommand;
use super::{Playground, Result, Signal, ensure, http};

const WITHIN: Duration = Duration::from_secs(180);

/// Rebuilds `member`, and kills its agent once in each of these phases, in this order. Returns when the copy is complete.
pub async fn each_phase(play: &Playground, member: &str, phases: &[&str]) -> Result<()> {
    let (agent, address, began) =
        (format!("{member}-agent"), play.server(member)?.agent.http, Instant::now());
    let state =
        async || Some(http::json(&address, "/v1/status").await.ok()?["phase"].as_str()?.to_owned());
    let mut is_requested = false;
    for phase in phases {
        loop {
            ensure!(began.elapsed() < WITHIN, "the rebuild has not been seen {phase}");
            match state().await {
                Some(now) if now == format!("seeding: {phase}") => break,
                // A short phase can pass between two looks.
                Some(now) if now == "following" || !is_requested => {
                    subcommand(play, &["member", "rebuild", member, "--yes", "--no-wait"]).await?;
                    is_requested = true;
                }
                _ => tokio::time::sleep(Duration::from_millis(1)).await,
            }
        }
        play.signal(&agent, Signal::Kill).await?;
        play.restart(&agent).await?;
    }
    while state().await.is_none_or(|now| now != "following") {
        ensure!(began.elapsed() < WITHIN, "the rebuild does not end");
        tokio::time::sleep(Duration::from_millis(100)).await;
    }
    Ok(())
}
