//! A process that reads the source, and resumes when it is started again.

use std::fs::{self, File};
use std::path::{Path, PathBuf};
use std::process::Stdio;
use std::time::{Duration, Instant};

use anyhow::{Context, Result, ensure};
use plimsoll_driver::{Signal, end_with_this_thread};
use tokio::io::{AsyncBufReadExt, BufReader, Lines};
use tokio::process::{Child, ChildStdout, Command};

use crate::bench::ours::peak_memory;
use crate::bench::side::CATCH_UP_MAX;
use crate::cluster::{Cluster, Server, processor_of, program};

/// Dropping it kills the process.
pub struct Job {
    command: Command,
    errors: PathBuf,
    child: Option<Child>,
    lines: Option<Lines<BufReader<ChildStdout>>>,
}

impl Job {
    pub fn new(cluster: &Cluster, name: &str, mut command: Command) -> Job {
        command.stdin(Stdio::null()).stdout(Stdio::piped()).kill_on_drop(true);
        end_with_this_thread(command.as_std_mut());
        let errors = cluster.home().join(format!("{name}.err"));
        Job { command, errors, child: None, lines: None }
    }

    /// Returns the time just before the start.
    pub fn start(&mut self) -> Result<Instant> {
        let (began, output) = self.spawn()?;
        self.lines = Some(BufReader::with_capacity(64 << 10, output).lines());
        Ok(began)
    }

    /// The same, but the caller reads the output, from a blocking pipe.
    pub fn start_piped(&mut self) -> Result<(Instant, File)> {
        let (began, output) = self.spawn()?;
        Ok((began, output.into_owned_fd()?.into()))
    }

    fn spawn(&mut self) -> Result<(Instant, ChildStdout)> {
        self.command.stderr(File::create(&self.errors)?);
        let began = Instant::now();
        let mut child = self.command.spawn().context("start the source's reader")?;
        let output = child.stdout.take().context("no pipe")?;
        self.child = Some(child);
        Ok((began, output))
    }

    /// Starts it, and waits until it has ended without an error.
    pub async fn run(&mut self) -> Result<Duration> {
        let began = self.start()?;
        let mut child = self.child.take().context("it was not started")?;
        let ended = tokio::time::timeout(CATCH_UP_MAX, child.wait()).await;
        ensure!(
            matches!(ended, Ok(Ok(status)) if status.success()),
            "{ended:?}: {}",
            self.errors()
        );
        Ok(began.elapsed())
    }

    pub async fn stop(&mut self) -> Result<()> {
        self.child.take().context("it was not started")?.kill().await?;
        self.lines = None;
        Ok(())
    }

    pub fn check_running(&mut self) -> Result<()> {
        let ended = self.child.as_mut().context("it was not started")?.try_wait()?;
        ensure!(ended.is_none(), "the process has exited: {}", self.errors());
        Ok(())
    }

    /// The next line of its standard output.
    pub async fn line(&mut self) -> Result<String> {
        let line = self.lines.as_mut().context("it was not started")?.next_line().await?;
        line.with_context(|| format!("the process has exited: {}", self.errors()))
    }

    /// Its standard error since the last start.
    pub fn errors(&self) -> String {
        fs::read_to_string(&self.errors).unwrap_or_default()
    }

    pub fn peak_memory(&self) -> Result<f64> {
        peak_memory(self.pid()?)
    }

    /// The processor time since the last start.
    pub fn processor(&self) -> Result<Duration> {
        processor_of(self.pid()?)
    }

    pub fn signal(&self, signal: Signal) -> Result<()> {
        plimsoll_driver::send(self.pid()?, signal)
    }

    fn pid(&self) -> Result<u32> {
        self.child.as_ref().and_then(Child::id).context("it does not run")
    }
}

/// A `plimsoll` subcommand with its own state directory, and the password of `reader`.
pub fn plimsoll(subcommand: &str, state: &Path, reader: &Server) -> Command {
    let mut command = Command::new(program());
    command.args([subcommand, "--state-dir"]).arg(state);
    command.env_clear().env("PLIMSOLL_PASSWORD", &reader.password);
    command
}
