//! A source that answers and commits nothing is given up; one that is only locked is not. `stuck.c` makes it so.

use std::time::{Duration, Instant};

use mysql_async::prelude::Queryable;
use tokio::process::Command;

use super::failover::{finish, follows, succeeded};
use crate::support::ledger::Ledger;
use crate::support::playground::PLIMSOLL;
use crate::support::{Context, Family, Playground, Result, ensure, http, on_both_families, sql};

on_both_families!(a_stuck_source_is_given_up_and_a_locked_one_is_not);

const SOON: Duration = Duration::from_secs(60);
/// Longer than it takes to find a disk that hangs.
const LOCKED_FOR: Duration = Duration::from_secs(24);

async fn a_stuck_source_is_given_up_and_a_locked_one_is_not(family: Family) -> Result<()> {
    let switches = tempfile::tempdir()?;
    let library = switches.path().join("stuck.so");
    let source = concat!(env!("CARGO_MANIFEST_DIR"), "/tests/servers/stuck.c");
    let built = Command::new("cc").args(["-shared", "-fPIC", source, "-o"]).arg(&library).output();
    let built = built.await.context("start cc")?;
    ensure!(built.status.success(), "{}", String::from_utf8_lossy(&built.stderr));
    let mut command = std::process::Command::new(PLIMSOLL);
    command.env("LD_PRELOAD", library).env("STUCK", switches.path());
    let play = Playground::start_on_disk(command, family, &["--promote", "auto"]).await?;
    let ledger = Ledger::start_following(&play.source()?, &play.ready()?.servers, 2).await?;
    ledger.grows(50, SOON).await?;

    let mut backup = sql::connect(&play.source()?).await?;
    backup.query_drop("FLUSH TABLES WITH READ LOCK").await?;
    tokio::time::sleep(LOCKED_FOR).await;
    let status = http::json(&play.coordinator()?, "/v1/status").await?;
    ensure!(status["source"] == "s1", "a backup's lock has cost it its place: {status}");
    backup.disconnect().await?;

    let mut old = "s1".to_owned();
    for (what, whose) in [("disk", ""), ("acks", "-agent")] {
        ledger.grows(50, SOON).await?;
        let (pid, began) = (play.pid_of(&format!("{old}{whose}"))?, Instant::now());
        std::fs::write(switches.path().join(format!("{what}-{pid}")), "")?;
        let new = succeeded(&play, &old).await.context(what)?;
        println!("{what}: {new} has taken over after {:.1?}", began.elapsed());
        follows(&play, &old).await.context(what)?;
        old = new;
    }
    finish(play, ledger).await
}
