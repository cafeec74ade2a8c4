//! A `plimsoll tail --source` or `plimsoll mirror` of a user who has no configuration.

use std::fs::{self, File};
use std::io::{PipeReader, PipeWriter};
use std::path::PathBuf;
use std::process::{Child, Command, Stdio};

use plimsoll_driver::end_with_this_thread;
use serde_json::Value;
use tempfile::TempDir;

use super::server::PASSWORD;
use crate::support::environment::server_directory;
use crate::support::operator::SOON;
use crate::support::playground::PLIMSOLL;
use crate::support::postgres::Standalone;
use crate::support::privileges::require_mounts;
use crate::support::{Context, Result, Signal, ensure, wait};

pub struct Job {
    pub arguments: Vec<String>,
    /// Further variables for the next runs.
    pub environment: Vec<(&'static str, String)>,
    home: TempDir,
    /// The size of a tmpfs that each run gets for its state.
    disk: Option<&'static str>,
    /// Standard output of the next run, instead of a file.
    pipe: Option<PipeWriter>,
    runs: usize,
    process: Option<Child>,
}

impl Job {
    /// Follows the database `shop`.
    pub fn tail(user: &str, port: u16, more: &str) -> Result<Job> {
        Job::new(&format!("tail --source mysql://{user}@127.0.0.1:{port}/shop {more}"))
    }

    /// Copies the database `shop`, with the least privileges.
    pub fn mirror(port: u16, to: &Standalone) -> Result<Job> {
        let target = format!("postgres://plimsoll@{}/app", to.address);
        Job::new(&format!("mirror mysql://reader@127.0.0.1:{port}/shop {target}"))
    }

    pub fn new(line: &str) -> Result<Job> {
        Job::in_home(line, server_directory()?)
    }

    /// With its state on a file system of this size.
    pub fn on_disk(line: &str, size: &'static str) -> Result<Job> {
        require_mounts()?;
        Job::with(line, server_directory()?, Some(size), None)
    }

    /// Its first run prints into the pipe. `disk` is as in [`Job::on_disk`].
    pub fn piped(line: &str, disk: Option<&'static str>) -> Result<(Job, PipeReader)> {
        if disk.is_some() {
            require_mounts()?;
        }
        let (reader, writer) = std::io::pipe()?;
        Ok((Job::with(line, server_directory()?, disk, Some(writer))?, reader))
    }

    pub fn in_home(line: &str, home: TempDir) -> Result<Job> {
        Job::with(line, home, None, None)
    }

    fn with(
        line: &str,
        home: TempDir,
        disk: Option<&'static str>,
        pipe: Option<PipeWriter>,
    ) -> Result<Job> {
        let arguments = line.split_whitespace().map(str::to_owned).collect();
        let mut job =
            Job { arguments, environment: Vec::new(), home, disk, pipe, runs: 0, process: None };
        job.start()?;
        Ok(job)
    }

    pub fn start(&mut self) -> Result<()> {
        self.runs += 1;
        let mut command = Command::new(if self.disk.is_some() { "unshare" } else { PLIMSOLL });
        if let Some(size) = self.disk {
            let script = format!(
                "mkdir -p ~/.local && cd ~/.local && mount -t tmpfs -o size={size} none ~/.local && \
                 cp -a . ~/.local && exec \"$0\" \"$@\""
            );
            command.args(["--mount", "sh", "-c", &script, PLIMSOLL]);
        }
        command.args(&self.arguments).env_clear().env("HOME", self.home.path());
        command.current_dir(self.home.path());
        command.envs([("PLIMSOLL_PASSWORD", PASSWORD), ("PGPASSWORD", Standalone::PASSWORD)]);
        command.envs(std::env::var_os("PLIMSOLL_LOG").map(|filter| ("PLIMSOLL_LOG", filter)));
        command.envs(self.environment.iter().cloned());
        let out = File::options().create(true).append(true).open(self.file("out", self.runs))?;
        command.stdin(Stdio::null()).stdout(self.pipe.take().map_or(Stdio::from(out), Stdio::from));
        command.stderr(File::create(self.file("err", self.runs))?);
        end_with_this_thread(&mut command);
        self.process = Some(command.spawn()?);
        Ok(())
    }

    /// Starts it with a copy of its state, on a file system of this size.
    pub fn start_on_disk(&mut self, size: &'static str) -> Result<()> {
        require_mounts()?;
        self.disk = Some(size);
        self.start()
    }

    pub fn restart_with(&mut self, command: &[String], more: &str) -> Result<()> {
        self.arguments =
            command.iter().cloned().chain(more.split(' ').map(str::to_owned)).collect();
        self.start()
    }

    /// Fails if it had ended by itself.
    pub async fn stop(&mut self, signal: Signal) -> Result<()> {
        plimsoll_driver::send(self.running()?, signal)?;
        self.ended().await.map(drop)
    }

    /// Its process ID. Fails if it has ended.
    pub fn running(&mut self) -> Result<u32> {
        let process = self.process.as_mut().context("not started")?;
        let (pid, ended) = (process.id(), process.try_wait()?);
        ensure!(ended.is_none(), "it has ended: {}", self.said());
        Ok(pid)
    }

    /// Waits until it fails with these words.
    pub async fn fails_with(&mut self, words: &str) -> Result<()> {
        let (code, said) = (self.ended().await?, self.said());
        ensure!(matches!(code, Some(1 | 2)) && said.contains(words), "{code:?}: {said}");
        Ok(())
    }

    /// Waits until it ends with status 0.
    pub async fn succeeds(&mut self) -> Result<()> {
        let code = self.ended().await?;
        ensure!(code == Some(0), "{code:?}: {}", self.said());
        Ok(())
    }

    /// Starts it, with the output of this run in a pipe.
    pub fn start_piped(&mut self) -> Result<PipeReader> {
        let (reader, writer) = std::io::pipe()?;
        self.pipe = Some(writer);
        self.start().map(|()| reader)
    }

    /// The `id` of each new row that the runs have printed, in order.
    pub fn ids(&self) -> Result<Vec<String>> {
        let ids = self.changes()?.into_iter().filter_map(|change| change["after"]["id"].as_u64());
        Ok(ids.map(|id| id.to_string()).collect())
    }

    /// Waits until it ends without an error. Returns what this run has printed to standard output.
    pub async fn finishes(&mut self) -> Result<String> {
        let (code, printed) =
            (self.ended().await?, fs::read_to_string(self.file("out", self.runs))?);
        ensure!(code == Some(0), "{code:?}: {printed}{}", self.said());
        Ok(printed)
    }

    /// A file in its working directory.
    pub fn path(&self, name: &str) -> PathBuf {
        self.home.path().join(name)
    }

    async fn ended(&mut self) -> Result<Option<i32>> {
        let process = self.process.as_mut().context("not started")?;
        let ended = wait::until("it ends", SOON, async || process.try_wait()?.context("it runs"));
        Ok(ended.await.with_context(|| self.said())?.code())
    }

    /// Waits until this run has printed these words to standard error.
    pub async fn says(&self, words: &str) -> Result<()> {
        wait::until(words, SOON, async || {
            ensure!(self.said().contains(words), "{}", self.said());
            Ok(())
        })
        .await
    }

    pub fn said(&self) -> String {
        fs::read_to_string(self.file("err", self.runs)).unwrap_or_default()
    }

    /// The complete lines of all runs.
    pub fn lines(&self) -> Result<Vec<String>> {
        let mut lines = Vec::new();
        for run in 1..=self.runs {
            let printed = fs::read(self.file("out", run))?;
            for line in printed.split_inclusive(|byte| *byte == b'\n') {
                if line.ends_with(b"\n") {
                    lines.push(str::from_utf8(line)?.to_owned());
                }
            }
        }
        Ok(lines)
    }

    /// The same, parsed.
    pub fn changes(&self) -> Result<Vec<Value>> {
        self.lines()?.iter().map(|line| Ok(serde_json::from_str(line)?)).collect()
    }

    /// Waits for a change whose new row has this `id`.
    pub async fn prints(&self, id: u64) -> Result<()> {
        wait::until(&format!("row {id} is printed"), SOON, async || {
            let found = self.changes()?.iter().any(|change| change["after"]["id"] == id);
            ensure!(found, "{}", self.said());
            Ok(())
        })
        .await
    }

    /// The file to which the next run appends.
    pub fn next_output(&self) -> PathBuf {
        self.file("out", self.runs + 1)
    }

    /// The default state directory.
    pub fn state(&self) -> Result<PathBuf> {
        // Only the process sees its own disk.
        let process = self.process.as_ref().filter(|_| self.disk.is_some());
        let root = process.map(|it| format!("/proc/{}/root", it.id())).unwrap_or_default();
        let home = self.home.path().display();
        let mut all = fs::read_dir(format!("{root}{home}/.local/state/plimsoll"))?;
        Ok(all.next().context("no state directory")??.path())
    }

    fn file(&self, stream: &str, run: usize) -> PathBuf {
        self.home.path().join(format!("{stream}{run}"))
    }
}

impl Drop for Job {
    fn drop(&mut self) {
        if let Some(process) = &mut self.process {
            drop(process.kill());
            drop(process.wait());
        }
    }
}
