//! Several coordinators on a real etcd: whichever process dies or stops, one goes on, and only one. And a
//! store that is lost is made again from what the members know.

use serde_json::Value;

use crate::servers::failover::{finish, succeeded};
use crate::support::ledger::Ledger;
use crate::support::operator::{self, SOON, subcommand};
use crate::support::playground::PLIMSOLL;
use crate::support::{Context, Flavor, Playground, Result, Signal, ensure, http, run, wait};

const CLIENTS: u32 = 4;

#[test]
fn another_one_finishes_a_promotion_long() {
    run(Flavor::Mariadb, finishes);
}

#[test]
fn one_that_was_stopped_does_not_act_long() {
    run(Flavor::Mysql, stopped);
}

#[test]
fn a_lost_store_is_rebuilt() {
    run(Flavor::Mariadb, rebuilt);
}

#[test]
fn a_lost_store_is_rebuilt_without_a_lost_member() {
    run(Flavor::Mariadb, rebuilt_without_one);
}

async fn started(flavor: Flavor, coordinators: &str) -> Result<(Playground, Ledger)> {
    let arguments = ["--promote", "auto", "--coordinators", coordinators];
    let play = Playground::start_with(flavor, &arguments).await?;
    let servers = play.ready()?.servers;
    let ledger = Ledger::start_following(&play.source()?, &servers, CLIENTS).await?;
    ledger.grows(100, SOON).await?;
    Ok((play, ledger))
}

/// Returns when another coordinator than `before` leads: its process.
async fn leads(play: &Playground, before: &str) -> Result<String> {
    wait::until("another coordinator leads", SOON, async || {
        let all = play.ready()?.coordinators;
        let leader = all.into_iter().find(|one| one.leads).context("nobody leads")?;
        ensure!(leader.name != before, "still {before}");
        Ok(leader.name)
    })
    .await
}

/// With a node of etcd gone as well.
async fn finishes(flavor: Flavor) -> Result<()> {
    let (play, ledger) = started(flavor, "3").await?;
    let first = leads(&play, "").await?;
    let first_at = play.coordinator()?;
    play.signal("etcd-1", Signal::Kill).await?;
    play.signal("s1", Signal::Kill).await?;
    wait::until("a successor is named", SOON, async || {
        let all = play.ready()?.coordinators;
        let named = |name: &str| play.words(name).contains("promoting another source");
        ensure!(all.iter().any(|one| named(&one.name)), "not yet");
        Ok(())
    })
    .await?;
    play.signal(&first, Signal::Kill).await?;
    ledger.grows(100, SOON).await?;
    let second = leads(&play, &first).await?;
    println!("{first} named the successor, {second} went on");
    succeeded(&play, "s1").await?;
    wait::until("the history continues under the next leader", SOON, async || {
        let history = subcommand(&play, &["events"]).await?;
        ensure!(history.contains(&format!("{first_at} is the leader")), "{history}");
        ensure!(history.matches("failover from s1").count() == 1, "{history}");
        Ok(())
    })
    .await?;
    for name in ["s1", &first, "etcd-1"] {
        play.restart(name).await.with_context(|| format!("restart {name}"))?;
    }
    finish(play, ledger).await
}

fn all_is_well(play: &Playground) -> impl AsyncFnMut() -> Result<()> {
    async move || {
        let status = http::json(&play.coordinator()?, "/v1/status").await?;
        let members = status["members"].as_array().context("members")?;
        let live = members.iter().all(|member| member["live"] == true);
        ensure!(status["healthy"] == true && live, "{status}");
        Ok(())
    }
}

/// Nor does anybody, while etcd is away; COMMITs go on.
async fn stopped(flavor: Flavor) -> Result<()> {
    let (play, ledger) = started(flavor, "2").await?;
    let first = leads(&play, "").await?;
    let at = play.coordinator()?;
    play.signal(&first, Signal::Stop).await?;
    let second = leads(&play, &first).await?;
    wait::until("the agents have found it", SOON, all_is_well(&play)).await?;
    operator::promotable(&play, "s2").await?;
    subcommand(&play, &["switchover", "--to", "s2"]).await?;
    ledger.grows(100, SOON).await?;
    let granted = play.words(&first).matches("epoch granted").count();
    play.signal(&first, Signal::Continue).await?;
    wait::until("it stands by", SOON, async || {
        let (status, body) = http::get(&at, "/v1/status").await?;
        let said: Value = serde_json::from_str(&body)?;
        ensure!(status == 503 && said["leader"] == play.coordinator()?, "{status}: {body}");
        Ok(())
    })
    .await?;
    let mut command = tokio::process::Command::new(PLIMSOLL);
    let asked = command.args(["status", "--coordinator", &at]).output().await?;
    ensure!(asked.stdout.starts_with(b"cluster playground"), "the subcommands go there: {asked:?}");
    let words = play.words(&first);
    ensure!(words.matches("epoch granted").count() == granted, "{first} granted an epoch: {words}");
    ensure!(play.words(&second).contains("epoch granted"), "{second} did");
    let nodes = play.ready()?.etcd;
    for node in &nodes {
        play.signal(&node.name, Signal::Kill).await?;
    }
    wait::until("status says why", SOON, async || {
        let (status, body) = http::get(&play.coordinator()?, "/v1/status").await?;
        ensure!(status == 503 && body.contains("PLM751"), "{status}: {body}");
        Ok(())
    })
    .await?;
    ledger.grows(100, SOON).await.context("without etcd")?;
    // Two of three are enough.
    for node in &nodes[..2] {
        play.restart(&node.name).await?;
    }
    wait::until("one leads again", SOON, all_is_well(&play)).await?;
    finish(play, ledger).await
}

async fn rebuilt(flavor: Flavor) -> Result<()> {
    let (play, ledger) = started(flavor, "1").await?;
    let epoch = http::json(&play.coordinator()?, "/v1/status").await?["epoch"].clone();
    play.signal("coordinator-1", Signal::Kill).await?;
    std::fs::remove_dir_all(play.dir().join("coordinator-1"))?;
    // What an agent knows outlives it.
    play.signal("s3-agent", Signal::Kill).await?;
    play.restart("s3-agent").await?;
    recover(&play, &[]).await?;
    let status = http::json(&play.coordinator()?, "/v1/status").await?;
    ensure!(status["epoch"] == epoch && status["complete"] == true, "{status}");
    play.signal("s1", Signal::Kill).await?;
    ledger.grows(100, SOON).await?;
    succeeded(&play, "s1").await?;
    play.restart("s1").await?;
    finish(play, ledger).await
}

/// Who is lost may have been granted epochs: the source takes one above them, by itself.
async fn rebuilt_without_one(flavor: Flavor) -> Result<()> {
    let (play, ledger) = started(flavor, "1").await?;
    for name in ["coordinator-1", "s3-agent"] {
        play.signal(name, Signal::Kill).await?;
    }
    std::fs::remove_dir_all(play.dir().join("coordinator-1"))?;
    recover(&play, &["--lost", "s3"]).await?;
    let is_complete = |now: &Value| now["epoch"].as_u64() > Some(1000) && now["complete"] == true;
    operator::status(&play, "the new store's epoch is complete", is_complete).await?;
    ledger.grows(100, SOON).await?;
    ledger.stop().await?.check(&play.source()?).await?;
    play.end().await
}

/// Rebuilds the store, and starts the coordinator on it.
async fn recover(play: &Playground, arguments: &[&str]) -> Result<()> {
    let mut command = tokio::process::Command::new(PLIMSOLL);
    command.args(["coordinator", "recover", "--config"]);
    command.arg(play.dir().join("conf/coordinator-1.toml")).args(arguments);
    let done = tokio::time::timeout(SOON, command.output()).await.context("recover")??;
    let said = String::from_utf8_lossy(&[done.stdout, done.stderr].concat()).into_owned();
    ensure!(done.status.success() && said.contains("source s1"), "{said}");
    play.restart("coordinator-1").await
}
