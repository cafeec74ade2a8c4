//! A cluster of a released binary is upgraded one process at a time, under load, in the order of
//! docs/operate/upgrade.md. Run by `cargo xtask test --upgrade`, which builds that binary.

mod hosts;
mod packages;

use std::os::unix::fs::MetadataExt;
use std::path::{Path, PathBuf};
use std::process::Command;

use mysql_async::prelude::Queryable;
use serde_json::Value;
use tempfile::TempDir;

use super::failover::{finish, follows};
use crate::support::ledger::Ledger;
use crate::support::operator::{self, SOON};
use crate::support::playground::{PLIMSOLL, Router, Server};
use crate::support::{
    Context, Flavor, Playground, Result, Signal, ensure, http, on_both_flavors, sql, wait,
};

on_both_flavors!(a_rolling_upgrade_loses_nothing);

const CLIENTS: u32 = 4;
/// Routers may be upgraded at any time: one goes first and one last.
const BEFORE_SWITCHOVER: [&str; 4] = ["router-2", "witness-1", "s2-agent", "s3-agent"];
const AFTER_SWITCHOVER: [&str; 3] = ["s1-agent", "coordinator-1", "router-1"];

/// The path from which the playground starts its processes. As with a package upgrade, replacing the
/// file there affects only processes that start afterwards.
struct Installation {
    dir: TempDir,
}

impl Installation {
    fn path(&self) -> PathBuf {
        self.dir.path().join("plimsoll")
    }

    /// Returns the inode of the installed file.
    fn install(&self, binary: &Path) -> Result<u64> {
        let new = self.dir.path().join("new");
        // Written by another process: a child forked here meanwhile would hold it open, and it could not run.
        ensure!(Command::new("cp").arg(binary).arg(&new).status()?.success(), "copy {binary:?}");
        std::fs::rename(new, self.path())?;
        Ok(self.path().metadata()?.ino())
    }
}

struct Upgrade {
    play: Playground,
    /// Writes through router-1.
    ledger: Ledger,
    /// Inodes of the two binaries.
    old: u64,
    new: u64,
}

impl Upgrade {
    fn binary_of(&self, process: &str) -> Result<u64> {
        Ok(std::fs::metadata(format!("/proc/{}/exe", self.play.pid_of(process)?))?.ino())
    }

    async fn roll(&self, processes: &[&str]) -> Result<()> {
        for process in processes {
            ensure!(self.binary_of(process)? == self.old, "{process} does not run the release");
            self.play.restart(process).await?;
            ensure!(self.binary_of(process)? == self.new, "{process} does not run this build");
            self.works(process).await.with_context(|| format!("after upgrading {process}"))?;
        }
        Ok(())
    }

    /// The load goes on, each router reads its own writes, and every replica applies them.
    async fn works(&self, step: &str) -> Result<()> {
        let source = self.play.server(&operator::protected(&self.play, "").await?)?;
        self.ledger.grows(50, SOON).await?;
        for (index, router) in self.play.ready()?.routers.iter().enumerate() {
            let mut session = sql::connect(&through(router, &source)).await?;
            let row = format!("'{step} {index}'");
            session.query_drop(format!("INSERT INTO ledger.steps VALUES ({row})")).await?;
            let count = format!("SELECT COUNT(*) FROM ledger.steps WHERE step = {row}");
            let found: Option<u64> = session.query_first(count).await?;
            ensure!(found == Some(1), "router-{} shows its write {found:?} times", index + 1);
            session.disconnect().await?;
        }
        self.replicas_reach(&source.name, &http::token(&source.agent.http).await?).await
    }

    async fn replicas_reach(&self, source: &str, token: &str) -> Result<()> {
        for replica in self.play.ready()?.servers.iter().filter(|server| server.name != source) {
            let applied = async || http::applied(&replica.agent.http, token, SOON / 6).await;
            wait::until(&format!("{} reaches a token", replica.name), SOON, applied).await?;
        }
        Ok(())
    }

    /// Asks for the ranking, because the first release's status has no `promotable`.
    async fn until_promotable(&self, name: &str) -> Result<()> {
        wait::until(&format!("{name} can be promoted"), SOON, async || {
            let ranking = http::json(&self.play.coordinator()?, "/v1/successors").await?;
            let fits = |one: &Value| one["member"] == name && one["why_not"].is_null();
            ensure!(ranking.as_array().is_some_and(|all| all.iter().any(fits)), "{ranking}");
            Ok(())
        })
        .await
    }

    /// Runs a subcommand of `binary` against the coordinator.
    async fn subcommand(&self, binary: &Path, arguments: &[&str]) -> Result<()> {
        let mut command = tokio::process::Command::new(binary);
        command.args(arguments).args(["--coordinator", &self.play.coordinator()?]);
        let done = command.output().await?;
        let said = String::from_utf8_lossy(&[done.stdout, done.stderr].concat()).into_owned();
        ensure!(done.status.success(), "{binary:?} {arguments:?}: {}: {said}", done.status);
        Ok(())
    }
}

/// The path of the release's binary or source tree.
fn from_xtask(variable: &str) -> Result<PathBuf> {
    let path = std::env::var_os(variable).map(PathBuf::from);
    path.with_context(|| format!("{variable} is not set; run `cargo xtask test --upgrade`"))
}

/// `server`, reached through the router.
fn through(router: &Router, server: &Server) -> Server {
    let Router { host, port, user, password, .. } = router.clone();
    Server { host, port, user, password, ..server.clone() }
}

async fn a_rolling_upgrade_loses_nothing(flavor: Flavor) -> Result<()> {
    let released = from_xtask("PLIMSOLL_RELEASED")?;
    let installation = Installation { dir: tempfile::tempdir()? };
    let old = installation.install(&released)?;
    let options = ["--witnesses", "1", "--routers", "2", "--promote", "auto"];
    let play = Playground::start_by(Command::new(installation.path()), flavor, &options).await?;
    let source = play.source()?;
    let ledger = Ledger::start(&through(&play.router()?, &source), CLIENTS).await?;
    sql::run(&source, &["CREATE TABLE ledger.steps (step VARCHAR(64))"]).await?;
    let new = installation.install(Path::new(PLIMSOLL))?;
    let _load = ledger.full_speed();
    let upgrade = Upgrade { play, ledger, old, new };
    upgrade.works("release").await?;
    let old_token = http::token(&source.agent.http).await?;

    upgrade.roll(&BEFORE_SWITCHOVER).await?;
    // From an old agent to a new one and back, ordered by each version's command line.
    for (binary, to) in [(Path::new(PLIMSOLL), "s2"), (&released, "s1")] {
        upgrade.until_promotable(to).await?;
        upgrade.subcommand(binary, &["switchover", "--to", to]).await?;
        upgrade.works(to).await.with_context(|| format!("after the switchover to {to}"))?;
    }
    upgrade.roll(&AFTER_SWITCHOVER).await?;
    operator::status(&upgrade.play, "all agents have registered", operator::all_registered).await?;
    operator::status(&upgrade.play, "all agents report this version", |status| {
        let is_current = |member: &Value| member["version"] == env!("CARGO_PKG_VERSION");
        status["members"].as_array().is_some_and(|members| members.iter().all(is_current))
    })
    .await?;
    upgrade.subcommand(Path::new(PLIMSOLL), &["upgrade", "finalize", "--yes"]).await?;
    upgrade.subcommand(&released, &["status"]).await?;

    let play = &upgrade.play;
    let failed = operator::protected(play, "").await?;
    play.signal(&failed, Signal::Kill).await?;
    let source = operator::protected(play, &failed).await?;
    play.restart(&failed).await?;
    follows(play, &failed).await?;
    upgrade.works("failover").await?;
    upgrade.replicas_reach(&source, &old_token).await?;
    finish(upgrade.play, upgrade.ledger).await
}
