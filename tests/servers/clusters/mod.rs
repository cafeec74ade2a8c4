//! Several clusters under one time: the header, holds, cuts, the merged feed and fan-in.

mod fan_in;
mod feed;
mod header;
mod hold;
mod order;
mod workload;

use std::process::Stdio;

use serde_json::Value;
use tokio::io::{AsyncBufReadExt, BufReader};
use tokio::process::{Child, Command};

use super::binlog_server::readers::Process;
use crate::support::operator::SOON;
use crate::support::playground::{PLIMSOLL, Server, send};
use crate::support::{Context, Flavor, Playground, Result, Signal, ensure};

const MANUAL: &str = include_str!("../../../docs/operate/several-clusters.md");

/// A source, a replica and a witness, whose clocks are so many milliseconds ahead.
async fn skewed(flavor: Flavor, ahead: i64, arguments: &[&str]) -> Result<Playground> {
    let mut command = std::process::Command::new(PLIMSOLL);
    command.env("PLIMSOLL_TEST_CLOCK", format!("={}", ahead * 1000));
    let all = [&["--replicas", "1", "--witnesses", "1"], arguments].concat();
    Playground::start_by(command, flavor, &all).await
}

/// The value of `--clusters`.
fn list(all: &[&Playground]) -> Result<String> {
    Ok(all.iter().map(|play| play.coordinator()).collect::<Result<Vec<_>>>()?.join(","))
}

/// The router as a server.
fn router(play: &Playground) -> Result<Server> {
    Ok(Server { port: play.router()?.port, ..play.source()? })
}

fn tail(all: &[&Playground], name: &str, arguments: &[&str]) -> Result<Process> {
    let mut command = Command::new(PLIMSOLL);
    Process::spawn(all[0], name, command.args(["tail", "--clusters", &list(all)?]).args(arguments))
}

fn json_lines(output: &str) -> Result<Vec<Value>> {
    let whole = output.split_inclusive('\n').filter(|line| line.ends_with('\n'));
    whole.map(|line| serde_json::from_str(line).context(line.to_owned())).collect()
}

/// A running `plimsoll hold`.
struct Hold {
    child: Child,
    /// `timestamp:COUNTER.ID`
    at: String,
    /// Each cluster's replica.
    members: Vec<String>,
}

impl Hold {
    async fn start(clusters: &str, arguments: &[&str]) -> Result<Hold> {
        let mut command = Command::new(PLIMSOLL);
        command.args(["hold", "--clusters", clusters]).args(arguments).kill_on_drop(true);
        let mut child = command.stdout(Stdio::piped()).stderr(Stdio::piped()).spawn()?;
        let mut lines = BufReader::new(child.stdout.take().context("no output")?).lines();
        let mut words = Vec::new();
        for word in std::iter::once(2).chain(clusters.split(',').map(|_| 1)) {
            let Some(line) = lines.next_line().await? else {
                anyhow::bail!(
                    "{}",
                    String::from_utf8_lossy(&child.wait_with_output().await?.stderr)
                );
            };
            words.push(line.split_whitespace().nth(word).context(line.clone())?.to_owned());
        }
        Ok(Hold { child, at: words.remove(0), members: words })
    }

    async fn end(self) -> Result<()> {
        send(self.child.id().context("the hold has ended")?, Signal::Terminate)?;
        let done = tokio::time::timeout(SOON, self.child.wait_with_output()).await??;
        ensure!(done.status.success(), "{}", String::from_utf8_lossy(&done.stderr));
        Ok(())
    }
}

/// The error of a command that must fail.
async fn refused(arguments: &[&str], words: &str) -> Result<String> {
    // A hold without a command never ends if it succeeds.
    let ended = tokio::time::timeout(2 * SOON, crate::support::operator::plimsoll(arguments)).await;
    let said = ended.with_context(|| format!("{arguments:?} does not end"))?.err();
    let said = said.with_context(|| format!("{arguments:?} has succeeded"))?.to_string();
    ensure!(
        said.split_once("]: ").is_some_and(|(_, own)| own.contains(words)),
        "no {words:?} in {said}"
    );
    Ok(said)
}
