//! `agent.promotion` decides which replica becomes the source, on every engine.

use crate::support::operator::{self, subcommand};
use crate::support::postgres_source::{Cluster, on_postgres};
use crate::support::{Context, Flavor, Playground, Result, Signal, ensure, on_both_flavors};

on_both_flavors! { #[same_on_both] a_member_is_preferred_or_never_promoted }
on_postgres!(a_standby_is_preferred_or_never_promoted);

async fn a_member_is_preferred_or_never_promoted(flavor: Flavor) -> Result<()> {
    let play = Playground::start_with(flavor, &["--promote", "auto"]).await?;
    check(&play).await?;
    play.end().await
}

async fn a_standby_is_preferred_or_never_promoted() -> Result<()> {
    let cluster = Cluster::start(&["--promote", "auto"]).await?;
    check(&cluster).await?;
    cluster.end().await
}

async fn check(play: &Playground) -> Result<()> {
    operator::edit(play, "s2-agent", "[agent]\n", "[agent]\npromotion = \"never\"\n")?;
    play.restart("s2-agent").await?;
    operator::not_promotable(play, "s2", "never").await?;
    let refused =
        subcommand(play, &["switchover", "--to", "s2"]).await.err().context("s2 is promoted")?;
    ensure!(refused.to_string().contains("agent.promotion"), "{refused}");

    // Other things being equal, the name would decide.
    operator::edit(play, "s2-agent", "promotion = \"never\"", "promotion = \"normal\"")?;
    operator::edit(play, "s3-agent", "[agent]\n", "[agent]\npromotion = \"preferred\"\n")?;
    for name in ["s2", "s3"] {
        play.restart(&format!("{name}-agent")).await?;
        operator::promotable(play, name).await?;
    }
    operator::status(play, "s3 is preferred", |now| {
        now["members"][2]["promotion"] == "preferred" && now["members"][2]["promotable"] == true
    })
    .await?;
    operator::protected(play, "").await?;
    play.signal("s1", Signal::Kill).await?;
    let source = operator::protected(play, "s1").await?;
    ensure!(source == "s3", "{source} was promoted");
    Ok(())
}
