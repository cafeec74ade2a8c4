//! What an operator types and looks at.

use std::path::PathBuf;
use std::time::Duration;

use serde_json::Value;

use super::playground::{PLIMSOLL, exists};
use super::{Context, Playground, Result, Signal, ensure, http, wait};

/// Far longer than any step takes on a busy machine.
pub const SOON: Duration = Duration::from_secs(60);

/// Runs `plimsoll`; gives its output, which is the error's text if it fails.
pub async fn plimsoll(arguments: &[&str]) -> Result<String> {
    let mut command = tokio::process::Command::new(PLIMSOLL);
    let done = command.args(arguments).stdin(std::process::Stdio::null()).output().await?;
    let said = String::from_utf8_lossy(&[done.stdout, done.stderr].concat()).into_owned();
    ensure!(done.status.success(), "plimsoll {arguments:?}: {said}");
    Ok(said)
}

/// Runs a subcommand that takes `--coordinator`.
pub async fn subcommand(play: &Playground, arguments: &[&str]) -> Result<String> {
    plimsoll(&[arguments, &["--coordinator", &play.coordinator()?]].concat()).await
}

/// Runs a switchover that must succeed. The coordinator's reports lag behind the replica, so it may refuse at first.
pub async fn switchover(play: &Playground, to: &str) -> Result<String> {
    wait::until(&format!("{to} can be promoted"), SOON, async || {
        match subcommand(play, &["switchover", "--to", to]).await {
            Err(error)
                if ["cannot be promoted now", "records to apply; try again"]
                    .iter()
                    .any(|words| error.to_string().contains(words)) =>
            {
                Err(error)
            }
            outcome => Ok(outcome),
        }
    })
    .await?
}

/// `plimsoll release` of this server.
pub async fn release(play: &Playground, server: &str) -> Result<String> {
    let file = config(play, &format!("{server}-agent"));
    plimsoll(&["release", "--yes", "--config", &file.to_string_lossy()]).await
}

/// The configuration file of a process.
pub fn config(play: &Playground, process: &str) -> PathBuf {
    play.dir().join("conf").join(format!("{process}.toml"))
}

/// Replaces text in the configuration file of a process.
pub fn edit(play: &Playground, process: &str, from: &str, to: &str) -> Result<()> {
    let text = std::fs::read_to_string(config(play, process))?;
    ensure!(text.contains(from), "no {from:?} in {text}");
    Ok(std::fs::write(config(play, process), text.replace(from, to))?)
}

/// Waits for a cluster status that `fits`.
pub async fn status(play: &Playground, what: &str, fits: impl Fn(&Value) -> bool) -> Result<Value> {
    wait::until(what, SOON, async || {
        let status = http::json(&play.coordinator()?, "/v1/status").await?;
        ensure!(fits(&status), "{status}");
        Ok(status)
    })
    .await
}

/// Waits for an alarm with this code and these words.
pub async fn alarm(play: &Playground, code: &str, words: &str) -> Result<Value> {
    let fits = |one: &Value| one["code"] == code && one["text"].to_string().contains(words);
    status(play, code, |now| now["alarms"].as_array().is_some_and(|all| all.iter().any(fits))).await
}

/// Waits until a server other than `but` is the healthy, protected source; gives its name.
pub async fn protected(play: &Playground, but: &str) -> Result<String> {
    let fits = |now: &Value| {
        now["healthy"] == true && now["protection"] == "protected" && now["source"] != but
    };
    let now = status(play, "a protected source", fits).await?;
    Ok(now["source"].as_str().context("no source")?.to_owned())
}

/// Waits until the coordinator would accept a switchover to this replica. Its reports lag behind the agent.
pub async fn promotable(play: &Playground, name: &str) -> Result<()> {
    let fits = |one: &Value| one["name"] == name && one["promotable"] == true;
    let any = |now: &Value| now["members"].as_array().is_some_and(|all| all.iter().any(fits));
    status(play, &format!("{name} can be promoted"), any).await.map(drop)
}

/// Waits until the coordinator would refuse a switchover to this replica with these words.
pub async fn not_promotable(play: &Playground, name: &str, words: &str) -> Result<()> {
    let fits =
        |one: &Value| one["name"] == name && one["not_promotable"].to_string().contains(words);
    let any = |now: &Value| now["members"].as_array().is_some_and(|all| all.iter().any(fits));
    status(play, &format!("{name} cannot be promoted"), any).await.map(drop)
}

/// Waits until the replica is live, has exactly these findings, and is promotable only if there are none.
pub async fn has_findings(play: &Playground, name: &str, codes: &[&str]) -> Result<Value> {
    let fits = |one: &Value| {
        let found = one["findings"].as_array().into_iter().flatten().map(|each| &each["code"]);
        let is_live = one["name"] == name && one["live"] == true;
        is_live && found.eq(codes) && one["promotable"] == codes.is_empty()
    };
    let any = |now: &Value| now["members"].as_array().is_some_and(|all| all.iter().any(fits));
    status(play, &format!("{name} has the findings {codes:?}"), any).await
}

/// Whether every agent has registered and reported. After a coordinator's start, each comes back in its own time.
pub fn all_registered(status: &Value) -> bool {
    let is_back = |one: &Value| one["live"] == true && one["http"].is_string();
    status["members"].as_array().is_some_and(|all| all.iter().all(is_back))
}

/// Signals the processes at once, and waits until all have ended.
pub async fn stop(play: &Playground, names: &[&str], signal: Signal) -> Result<()> {
    let pids = names.iter().map(|name| play.pid_of(name)).collect::<Result<Vec<_>>>()?;
    for pid in &pids {
        super::playground::send(*pid, signal)?;
    }
    wait::until("the processes end", SOON, async || {
        ensure!(!pids.iter().any(|pid| exists(*pid)), "one of {names:?} still runs");
        Ok(())
    })
    .await
}

/// Starts or restarts the processes, in this order.
pub async fn start(play: &Playground, names: &[&str]) -> Result<()> {
    for name in names {
        play.restart(name).await?;
    }
    Ok(())
}
