//! A cluster under test: the playground of the binary under test, which shows its logs when a test fails.

use std::ops::Deref;
use std::path::Path;
use std::process::Command;

use anyhow::Result;
pub use plimsoll_driver::ready::*;
pub use plimsoll_driver::{Signal, end_with_this_thread, exists, send};

use super::{Flavor, footprint};

/// The binary under test.
pub const PLIMSOLL: &str = env!("CARGO_BIN_EXE_plimsoll");
/// For a test of what an operator does with a member that cannot replicate, which an automatic repair would forestall.
pub const NO_REPAIR: [&str; 2] = ["--agent-option", "auto_repair = false"];

/// A running cluster. Dropped without [`Playground::end`], it shows what its processes said last.
pub struct Playground(plimsoll_driver::Playground);

impl Deref for Playground {
    type Target = plimsoll_driver::Playground;

    fn deref(&self) -> &Self::Target {
        &self.0
    }
}

const SEVERAL_SESSIONS: (&str, &str) = ("PLIMSOLL_APPLY_SESSIONS", "8:200");

impl Playground {
    /// A source and two replicas.
    pub async fn start(flavor: Flavor) -> Result<Playground> {
        Playground::start_with(flavor, &[]).await
    }

    /// A source and one replica, both of which a COMMIT needs. The cheapest cluster.
    pub async fn start_pair(flavor: Flavor, arguments: &[&str]) -> Result<Playground> {
        Playground::start_with(flavor, &[&["--replicas", "1"], arguments].concat()).await
    }

    /// A source, one replica and `witness-1`: a quorum of two out of three, without a third server.
    pub async fn start_with_witness(flavor: Flavor, arguments: &[&str]) -> Result<Playground> {
        Playground::start_pair(flavor, &[&["--witnesses", "1"], arguments].concat()).await
    }

    /// A source and the PostgreSQL replica `pg1`, both of which a COMMIT needs. Add `--witnesses 1` to write
    /// while `pg1-agent` is down, or `--replicas 1` for that and a failover.
    pub async fn start_with_postgres(flavor: Flavor, arguments: &[&str]) -> Result<Playground> {
        let replicas: &[&str] =
            if arguments.contains(&"--replicas") { &[] } else { &["--replicas", "0"] };
        let all = [&["--postgres-replicas", "1"], replicas, arguments].concat();
        Playground::start_with(flavor, &all).await
    }

    /// With more arguments. Returns when the cluster is usable.
    pub async fn start_with(flavor: Flavor, arguments: &[&str]) -> Result<Playground> {
        Playground::start_by(Command::new(PLIMSOLL), flavor, arguments).await
    }

    /// With replicas that apply the smallest backlog on several sessions.
    pub async fn start_parallel(flavor: Flavor, arguments: &[&str]) -> Result<Playground> {
        let mut command = Command::new(PLIMSOLL);
        command.envs([SEVERAL_SESSIONS]);
        Playground::start_by(command, flavor, arguments).await
    }

    /// In a mount namespace of its own: what is mounted there goes with it. Needs root. Replicas apply as with
    /// [`Playground::start_parallel`].
    pub async fn start_in_own_mounts(flavor: Flavor, arguments: &[&str]) -> Result<Playground> {
        super::privileges::require_mounts()?;
        let mut command = Command::new("unshare");
        command.args(["--mount", "--propagation", "private", PLIMSOLL]).envs([SEVERAL_SESSIONS]);
        Playground::start_by(command, flavor, arguments).await
    }

    /// By this command, which ends in our program's name.
    pub async fn start_by(
        command: Command,
        flavor: Flavor,
        arguments: &[&str],
    ) -> Result<Playground> {
        let command = Playground::command(command, flavor, arguments);
        Playground::usable(plimsoll_driver::Playground::spawn(Path::new(PLIMSOLL), command)?).await
    }

    /// As [`Playground::start_by`], never in /dev/shm: MariaDB maps its redo log there, instead of
    /// writing and flushing it.
    pub async fn start_on_disk(
        command: Command,
        flavor: Flavor,
        arguments: &[&str],
    ) -> Result<Playground> {
        let (command, parent) =
            (Playground::command(command, flavor, arguments), std::env::temp_dir());
        Playground::usable(plimsoll_driver::Playground::spawn_in(
            &parent,
            Path::new(PLIMSOLL),
            command,
        )?)
        .await
    }

    fn command(mut command: Command, flavor: Flavor, arguments: &[&str]) -> Command {
        command.args(["playground", "--server", &flavor.to_string()]);
        command.args(footprint::arguments(flavor, arguments)).args(arguments);
        if !arguments.contains(&"--promote") {
            // A test that kills the source's server mostly wants the same one back.
            command.args(["--promote", "manual"]);
        }
        if let Ok(version) = std::env::var("PLIMSOLL_TEST_VERSION")
            && !arguments.contains(&"--server-version")
        {
            command.args(["--server-version", &version]);
        }
        if let Ok(version) = std::env::var(super::postgres::VERSION)
            && arguments.contains(&"--postgres-replicas")
            && !arguments.contains(&"--postgres-version")
        {
            command.args(["--postgres-version", &version]);
        }
        command
    }

    /// Waits for a playground that was just started.
    pub async fn usable(spawned: plimsoll_driver::Playground) -> Result<Playground> {
        let mut play = Playground(spawned);
        play.0.usable().await?;
        Ok(play)
    }

    /// Ends the cluster, and checks that nothing of it is left.
    pub async fn end(mut self) -> Result<()> {
        self.0.end().await
    }

    fn tell_last_words(&self) {
        let mut files = vec![self.home().join("playground.log")];
        let output = std::fs::read_dir(self.dir().join("output"));
        files.extend(output.into_iter().flatten().flatten().map(|entry| entry.path()));
        files.sort();
        for file in files {
            let text =
                String::from_utf8_lossy(&std::fs::read(&file).unwrap_or_default()).into_owned();
            let lines: Vec<&str> = text.lines().collect();
            let last = &lines[lines.len().saturating_sub(25)..];
            let name = file.file_name().unwrap_or_default().to_string_lossy().into_owned();
            eprintln!("---- {name}, last of {} lines\n{}", lines.len(), last.join("\n"));
        }
    }
}

impl Drop for Playground {
    fn drop(&mut self) {
        if self.has_ended() {
            return;
        }
        self.tell_last_words();
        if std::env::var_os("PLIMSOLL_TEST_KEEP").is_some() {
            self.0.keep_files();
            eprintln!("left behind: {}", self.home().display());
        }
    }
}
