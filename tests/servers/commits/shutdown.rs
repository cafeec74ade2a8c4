//! A source can answer OK to waiting COMMITs when it shuts down. None is lost, in any stop order.

use std::os::unix::fs::PermissionsExt;
use std::process::Command;

use super::protection::has_all;
use crate::support::ledger::Ledger;
use crate::support::operator::{SOON, alarm, protected, start, stop};
use crate::support::playground::PLIMSOLL;
use crate::support::{Flavor, Playground, Result, Signal, ensure, on_both_flavors};

on_both_flavors! { #[long_on_mysql] no_stop_order_loses_a_commit }

async fn stop_under_load(play: &Playground, ledger: &Ledger, names: &[&str]) -> Result<()> {
    let _load = ledger.full_speed();
    stop(play, names, Signal::Terminate).await
}

async fn no_stop_order_loses_a_commit(flavor: Flavor) -> Result<()> {
    let bin = tempfile::tempdir()?;
    let mut command = Command::new(PLIMSOLL);
    command.env("PATH", format!("{}:{}", bin.path().display(), std::env::var("PATH")?));
    let play = Playground::start_by(command, flavor, &["--promote", "auto"]).await?;
    let ledger = Ledger::start_following(&play.source()?, &play.ready()?.servers, 8).await?;
    ledger.grows(100, SOON).await?;

    // The agent first, then the server: the cluster waits for the only copy of those COMMITs.
    stop_under_load(&play, &ledger, &["s1-agent"]).await?;
    stop_under_load(&play, &ledger, &["s1"]).await?;
    alarm(&play, "PLM760", "agent was stopped first").await?;
    start(&play, &["s1-agent", "s1"]).await?;
    ensure!(protected(&play, "").await? == "s1");
    ledger.grows(100, SOON).await?;

    // The agent first, while systemd shuts the host down: a switchover.
    let systemctl = bin.path().join("systemctl");
    std::fs::write(&systemctl, "#!/bin/sh\necho stopping\nexit 1\n")?;
    std::fs::set_permissions(&systemctl, std::fs::Permissions::from_mode(0o755))?;
    stop_under_load(&play, &ledger, &["s1-agent"]).await?;
    std::fs::remove_file(&systemctl)?;
    let second = protected(&play, "s1").await?;
    ensure!(!play.words("coordinator-1").contains("promoting another source"), "it was a failover");
    start(&play, &["s1-agent"]).await?;
    ledger.grows(100, SOON).await?;

    // Both at once: the agent ships until the server is done.
    stop_under_load(&play, &ledger, &[&format!("{second}-agent"), &second]).await?;
    let third = protected(&play, &second).await?;
    ledger.grows(100, SOON).await?;
    has_all(&play, &third, &ledger.stop().await?).await?;
    play.end().await
}
