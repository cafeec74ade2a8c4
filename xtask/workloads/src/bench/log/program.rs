//! `bench/`: built, run, and cleaned up after.

use std::path::{Path, PathBuf};
use std::process::Stdio;
use std::time::{Duration, Instant};

use anyhow::{Context, Result, ensure};
use serde_json::Value;
use tokio::io::{AsyncBufReadExt, BufReader};
use tokio::process::Command;

use super::super::capture::settle;
use crate::cluster;
use xtask::cargo;

/// How long a killed process may take to let go of its files.
const GONE_MAX: Duration = Duration::from_secs(10);

/// The program that measures one side.
pub struct Program(PathBuf);

/// What it found.
pub struct Figures(Value);

impl Figures {
    /// # Errors
    /// There is no such figure.
    pub fn number(&self, name: &str) -> Result<f64> {
        let pointer = format!("/{name}");
        let found = self.0.pointer(&pointer).and_then(Value::as_f64);
        found.with_context(|| format!("no {name} in {}", self.0))
    }
}

impl Program {
    /// Builds it beside our own, with which it shares what both need.
    ///
    /// # Errors
    /// The build failed.
    pub fn build() -> Result<Program> {
        let program = cluster::program().with_file_name("log-bench");
        let target = program.ancestors().nth(2).context("a target folder")?;
        let target = target.to_str().context("the target folder's name is no text")?;
        cargo::run(&[
            "build",
            "--release",
            "--manifest-path",
            "bench/Cargo.toml",
            "--target-dir",
            target,
        ])?;
        Ok(Program(program))
    }

    /// Runs it to its end, which may be a SIGKILL of its own. Nobody starts with what another has left to
    /// be written.
    ///
    /// # Errors
    /// It failed, or said nothing.
    pub async fn run(&self, arguments: &[&str]) -> Result<Figures> {
        settle();
        let done = self.command(arguments).output().await.context("start log-bench")?;
        let said = String::from_utf8_lossy(&done.stdout);
        let figures = said.lines().last().and_then(|line| serde_json::from_str(line).ok());
        let words = String::from_utf8_lossy(&done.stderr);
        ensure!(
            done.status.code().unwrap_or(0) == 0,
            "log-bench {arguments:?}: {}: {words}",
            done.status
        );
        Ok(Figures(figures.with_context(|| format!("log-bench {arguments:?} said {said}{words}"))?))
    }

    /// Runs it until it says that it is done, and kills it in the middle of what it does then.
    ///
    /// # Errors
    /// It ended by itself.
    pub async fn run_until_killed(&self, arguments: &[&str]) -> Result<()> {
        let mut child = self.command(arguments).spawn().context("start log-bench")?;
        let said = child.stdout.take().context("its output")?;
        let line = BufReader::new(said).lines().next_line().await?;
        ensure!(line.is_some(), "log-bench {arguments:?} ended: {}", child.wait().await?);
        tokio::time::sleep(Duration::from_millis(50)).await;
        child.kill().await.context("kill log-bench")
    }

    fn command(&self, arguments: &[&str]) -> Command {
        let mut command = Command::new(&self.0);
        command.args(arguments).stdin(Stdio::null()).stdout(Stdio::piped()).stderr(Stdio::piped());
        command.kill_on_drop(true);
        command
    }
}

/// A folder for a log; goes with it.
pub struct Folder {
    home: PathBuf,
    log: String,
}

impl Folder {
    /// # Errors
    /// Those of the system.
    pub fn new() -> Result<Folder> {
        let home = tempfile::tempdir()?.keep();
        let log = home.join("log").to_str().context("the folder's name is no text")?.to_owned();
        Ok(Folder { home, log })
    }

    /// Where the log will be.
    pub fn log(&self) -> &str {
        &self.log
    }

    pub fn home(&self) -> &Path {
        &self.home
    }
}

impl Drop for Folder {
    fn drop(&mut self) {
        let until = Instant::now() + GONE_MAX;
        // An interrupted bench has just killed who writes there.
        while std::fs::remove_dir_all(&self.home).is_err() && self.home.exists() {
            if Instant::now() > until {
                eprintln!("{} is left: remove it", self.home.display());
                return;
            }
            std::thread::sleep(Duration::from_millis(50));
        }
    }
}
