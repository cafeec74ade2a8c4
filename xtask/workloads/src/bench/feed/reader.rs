//! The programs that print a source's rows, and the two ways to time them.

use std::time::{Duration, Instant};

use anyhow::{Context, Result, ensure};
use plimsoll_driver::wait;
use serde_json::Value;
use tempfile::TempDir;
use tokio::process::Command;
use tokio::task::spawn_blocking;
use tokio::time::{sleep, timeout};

use super::consumer::Consumer;
use super::data::{self, MARKS, SCHEMA, SNAPSHOT_TABLE, START};
use crate::bench::capture::settle;
use crate::bench::job::{Job, plimsoll};
use crate::bench::peers::clients;
use crate::bench::side::CATCH_UP_MAX;
use crate::cluster::{Cluster, Flavor, Server, program};
use crate::session::Session;

const START_MAX: Duration = Duration::from_secs(120);

/// One side, ready to start. Dropping it ends it.
pub enum Reader {
    Process { job: Box<Job>, state: Option<TempDir> },
    Http { url: String },
}

/// What one read has taken.
pub struct Turn {
    pub seconds: f64,
    /// The peak memory of `tail --source`.
    pub mebibytes: Option<f64>,
}

impl Reader {
    fn process(cluster: &Cluster, command: Command, state: Option<TempDir>) -> Reader {
        Reader::Process { job: Box::new(Job::new(cluster, "reader", command)), state }
    }

    /// The server's own decoder, from a binlog position. Unless it `waits`, it ends with the binlog.
    pub fn decoder(
        cluster: &Cluster,
        flavor: Flavor,
        (file, offset): &(String, u64),
        waits: bool,
    ) -> Result<Reader> {
        let mut command = clients::command(flavor, clients::binlog(flavor), &cluster.source()?)?;
        // Otherwise it also prints each event in base64.
        command.args(["--read-from-remote-server", "--verbose", "--base64-output=DECODE-ROWS"]);
        match (waits, flavor) {
            (false, _) => command.arg("--to-last-log"),
            (true, Flavor::Mariadb) => {
                command.args(["--stop-never", "--stop-never-slave-server-id=4000"])
            }
            (true, Flavor::Mysql) => command.args(["--stop-never", "--connection-server-id=4000"]),
        };
        command.arg(format!("--start-position={offset}")).arg(file);
        Ok(Reader::process(cluster, command, None))
    }

    /// The server's own dump of [`SNAPSHOT_TABLE`].
    pub fn dump(cluster: &Cluster, flavor: Flavor) -> Result<Reader> {
        let mut command = clients::command(flavor, clients::dump(flavor), &cluster.source()?)?;
        command.args((flavor == Flavor::Mysql).then_some("--set-gtid-purged=OFF"));
        command.args(["--single-transaction", SCHEMA, SNAPSHOT_TABLE]);
        Ok(Reader::process(cluster, command, None))
    }

    /// `tail --source`, which has run once and resumes at the binlog's present end.
    pub async fn source(cluster: &Cluster, account: &Server) -> Result<Reader> {
        let (command, state) = tail_source(cluster, account)?;
        let mut job = Box::new(Job::new(cluster, "reader", command));
        job.start()?;
        wait::until("tail --source follows", START_MAX, async || {
            ensure!(job.errors().contains("following"), "{}", job.errors());
            Ok(())
        })
        .await?;
        data::mark(&cluster.source()?, "tick").await?;
        let printed = timeout(START_MAX, job.line()).await;
        printed.with_context(|| format!("tail --source prints nothing: {}", job.errors()))??;
        job.stop().await?;
        Ok(Reader::Process { job, state: Some(state) })
    }

    /// `tail --source --snapshot` of [`SNAPSHOT_TABLE`], in its first run.
    pub fn snapshot(cluster: &Cluster, account: &Server) -> Result<Reader> {
        let (mut command, state) = tail_source(cluster, account)?;
        command.arg("--snapshot").arg(format!("--tables={SCHEMA}.{SNAPSHOT_TABLE}"));
        Ok(Reader::process(cluster, command, Some(state)))
    }

    /// `tail` at the source's agent.
    pub fn agent(cluster: &Cluster, from: &str) -> Result<Reader> {
        Ok(Reader::process(cluster, tail_agent(cluster, from, "*")?, None))
    }

    /// `GET /v1/changes` at the source's agent.
    pub fn http(cluster: &Cluster, from: &str) -> Result<Reader> {
        let agent = cluster.source()?.agent.http;
        let url = format!("http://{agent}/v1/changes?from={from}&tables={SCHEMA}.*");
        Ok(Reader::Http { url })
    }

    /// From its start until it has printed `rows` rows, and a line with `last`.
    pub async fn turn(mut self, rows: u64, last: &'static str) -> Result<Turn> {
        settle();
        let (began, mut consumer) = self.start().await?;
        let reading = spawn_blocking(move || (consumer.read(rows, last), consumer));
        // A closed pipe would end the process before its memory is known.
        let (ended, _open) =
            timeout(CATCH_UP_MAX, reading).await.with_context(|| self.errors())??;
        let seconds = (ended.with_context(|| self.errors())? - began).as_secs_f64();
        let mebibytes = match &self {
            Reader::Process { job, state: Some(_) } => Some(job.peak_memory()?),
            _ => None,
        };
        self.stop().await?;
        Ok(Turn { seconds, mebibytes })
    }

    /// Milliseconds from sending `insert` until its row is printed. Nothing is written until then, so that no later
    /// commit pushes it out.
    pub async fn delays(mut self, source: &Server, insert: &str, count: u64) -> Result<Vec<f64>> {
        settle();
        let mut arrivals = self.start().await?.1.arrivals();
        let (mut session, mut times) = (Session::open(source).await?, Vec::new());
        for turn in 0..=count {
            let sent = Instant::now();
            session.run(insert).await?;
            let arrived = timeout(START_MAX, arrivals.recv()).await.ok().flatten();
            let arrived = arrived.with_context(|| format!("no row arrives: {}", self.errors()))?;
            ensure!(arrived > sent, "a row was printed twice");
            // The first one includes the start.
            times.extend((turn > 0).then(|| (arrived - sent).as_secs_f64() * 1e3));
            // Uneven pauses keep the inserts out of step with any timer.
            let pause = if turn == 0 { 500_000 } else { 2_000 + turn * 7919 % 12_000 };
            sleep(Duration::from_micros(pause)).await;
        }
        session.close().await?;
        self.stop().await?;
        Ok(times)
    }

    async fn start(&mut self) -> Result<(Instant, Consumer)> {
        match self {
            Reader::Process { job, .. } => {
                let (began, pipe) = job.start_piped()?;
                Ok((began, Consumer::new(pipe)))
            }
            Reader::Http { url } => {
                let url = url.clone();
                let get = move || {
                    let client = ureq::Agent::config_builder().proxy(None).build().new_agent();
                    let began = Instant::now();
                    let answer = client.get(&url).call().with_context(|| format!("GET {url}"))?;
                    anyhow::Ok((began, Consumer::new(answer.into_body().into_reader())))
                };
                spawn_blocking(get).await?
            }
        }
    }

    async fn stop(&mut self) -> Result<()> {
        match self {
            Reader::Process { job, .. } => job.stop().await,
            Reader::Http { .. } => Ok(()),
        }
    }

    fn errors(&self) -> String {
        match self {
            Reader::Process { job, .. } => job.errors(),
            Reader::Http { url } => format!("GET {url}"),
        }
    }
}

/// The tokens after which the first `count` backlogs begin in the agent's log.
pub async fn starts(cluster: &Cluster, count: usize) -> Result<Vec<String>> {
    let mut job = Job::new(cluster, "marks", tail_agent(cluster, "earliest", MARKS)?);
    job.start()?;
    let mut tokens = Vec::new();
    while tokens.len() < count {
        let line = timeout(CATCH_UP_MAX, job.line()).await.context("a mark is missing")??;
        let line: Value = serde_json::from_str(&line)?;
        if line["after"]["mark"] == START {
            tokens.push(line["token"].as_str().context("no token")?.to_owned());
        }
    }
    job.stop().await?;
    Ok(tokens)
}

/// The command, and the directory that has its state.
fn tail_source(cluster: &Cluster, account: &Server) -> Result<(Command, TempDir)> {
    let Server { user, host, port, .. } = account;
    let home = tempfile::tempdir_in(cluster.home())?;
    let mut command = plimsoll("tail", &home.path().join("state"), account);
    command.arg(format!("--source=mysql://{user}@{host}:{port}/{SCHEMA}"));
    Ok((command, home))
}

fn tail_agent(cluster: &Cluster, from: &str, table: &str) -> Result<Command> {
    let mut command = Command::new(program());
    command.args(["tail", "--agent", &cluster.source()?.agent.http]);
    command.arg(format!("--from={from}")).arg(format!("--tables={SCHEMA}.{table}"));
    Ok(command)
}
