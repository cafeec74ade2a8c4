//! Members come and go, and the rule changes, while clients write.

use std::fs::{self, File};
use std::process::Stdio;

use serde_json::{Value, json};
use tokio::process::{Child, Command};

use crate::servers::failover::finish;
use crate::support::ledger::Ledger;
use crate::support::operator::{self, SOON, stop, subcommand};
use crate::support::playground::{PLIMSOLL, send};
use crate::support::ports::free_address;
use crate::support::{
    Context, Flavor, Playground, Result, Signal, compare, ensure, http, on_both_flavors, sql, wait,
};

on_both_flavors! {
    #[long_same_on_both] a_cluster_grows_and_shrinks_under_load,
    #[same_on_both] a_person_goes_on_with_fewer,
    #[same_on_both] those_left_out_take_over_by_force,
    #[same_on_both] a_person_gives_up_what_is_lost,
}

const CLIENTS: u32 = 8;

/// An agent without a server that the playground knows nothing of.
struct Witness {
    name: &'static str,
    listen: String,
    agent: Option<Child>,
}

impl Witness {
    fn new(name: &'static str) -> Result<Witness> {
        Ok(Witness { name, listen: free_address()?, agent: None })
    }

    /// Configured as a replica's agent is, but for the server.
    fn start(&mut self, play: &Playground) -> Result<()> {
        let conf = play.dir().join("conf");
        let replica = fs::read_to_string(conf.join("s3-agent.toml"))?;
        let (common, agent) = replica.split_once("[agent]").context("the agent's table")?;
        let coordinators = agent.lines().find(|line| line.starts_with("coordinators"));
        let text = format!(
            "{common}[agent]\nname = {:?}\ndata_dir = {:?}\nlisten = {:?}\nhttp = {:?}\n{}\n",
            self.name,
            play.dir().join(self.name),
            self.listen,
            free_address()?,
            coordinators.context("the coordinators")?
        );
        let file = conf.join(format!("{}.toml", self.name));
        fs::write(&file, text)?;
        let words = File::create(play.dir().join("output").join(format!("{}.log", self.name)))?;
        let mut command = Command::new(PLIMSOLL);
        command.args(["agent", "--config"]).arg(file).kill_on_drop(true);
        command.stdin(Stdio::null()).stdout(words.try_clone()?).stderr(words);
        self.agent = Some(command.spawn()?);
        Ok(())
    }

    fn pid(&self) -> Result<u32> {
        self.agent.as_ref().and_then(Child::id).context("it does not run")
    }

    async fn add(&self, play: &Playground, more: &[&str]) -> Result<String> {
        let add = ["member", "add", self.name, "--listen", &self.listen, "--witness"];
        subcommand(play, &[&add[..], more].concat()).await
    }

    async fn end(mut self) -> Result<()> {
        Ok(self.agent.take().context("it does not run")?.kill().await?)
    }
}

async fn status(play: &Playground) -> Result<Value> {
    http::json(&play.coordinator()?, "/v1/status").await
}

async fn refused(play: &Playground, arguments: &[&str], why: &str) -> Result<()> {
    let said = subcommand(play, arguments).await;
    ensure!(said.as_ref().is_err_and(|error| error.to_string().contains(why)), "{said:?}");
    Ok(())
}

/// Changes the members or the quorum rule with COMMITs in flight.
async fn change(play: &Playground, ledger: &Ledger, arguments: &[&str]) -> Result<()> {
    println!("{}", ledger.during(subcommand(play, arguments)).await?);
    Ok(())
}

/// Waits until the coordinator has noticed that the agents of s2 and s3 are gone.
pub async fn replicas_are_gone(play: &Playground) -> Result<()> {
    wait::until("both replicas are missed", SOON, async || {
        let now = status(play).await?;
        ensure!(now["members"][1]["live"] == false && now["members"][2]["live"] == false, "{now}");
        Ok(())
    })
    .await
}

/// `plimsoll quorum explain` and `plimsoll status` say that this is the rule.
async fn explained(play: &Playground, rule: &str) -> Result<()> {
    for arguments in [&["quorum", "explain"][..], &["status"]] {
        let said = subcommand(play, arguments).await?;
        ensure!(said.contains(rule), "no {rule:?} in {said}");
    }
    Ok(())
}

async fn a_cluster_grows_and_shrinks_under_load(flavor: Flavor) -> Result<()> {
    let play = Playground::start(flavor).await?;
    let ledger = Ledger::start(&play.source()?, CLIENTS).await?;
    ledger.grows(100, SOON).await?;
    let (mut w1, mut w2) = (Witness::new("w1")?, Witness::new("w2")?);
    w1.start(&play)?;
    println!("{}", ledger.during(w1.add(&play, &[])).await?);
    explained(&play, "2 of s1, s2, s3, w1 flushed").await?;

    let early = w2.add(&play, &["--wait", "1"]).await;
    let why = "its agent has not registered: start it; then run the command again";
    ensure!(early.as_ref().is_err_and(|error| error.to_string().contains(why)), "{early:?}");
    ensure!(status(&play).await?["joining_generation"].is_null(), "nothing has begun");
    w2.start(&play)?;
    println!("{}", ledger.during(w2.add(&play, &[])).await?);
    change(&play, &ledger, &["quorum", "set", "--tolerate", "2"]).await?;
    explained(&play, "3 of s1, s2, s3, w1, w2 flushed").await?;
    ledger.grows(100, SOON).await.context("with five members")?;
    refused(&play, &["member", "remove", "s1"], "s1 is the source").await?;
    refused(&play, &["quorum", "set", "--tolerate", "5"], "set tolerate to a value from 0 to 4")
        .await?;

    ledger.during(a_change_outlives_the_coordinator(&play, &w1)).await?;
    explained(&play, "2 of s1, s2, s3, w1, w2 flushed").await?;
    ledger.grows(100, SOON).await.context("after the coordinator's death")?;
    logs_weigh_for_a_while(&play, &ledger).await?;

    a_server_goes_and_comes_back(&play, &ledger).await?;
    let back = ["timestamp", "replace", "w1", "--with", "s3"];
    change(&play, &ledger, &back).await?;
    for witness in [w1, w2] {
        change(&play, &ledger, &["member", "remove", witness.name]).await?;
        witness.end().await?;
    }
    explained(&play, "2 of s1, s2, s3 flushed").await?;
    finish(play, ledger).await
}

/// Three of five members stand still, so that a change begins and cannot be committed; then the coordinator
/// is killed.
async fn a_change_outlives_the_coordinator(play: &Playground, witness: &Witness) -> Result<()> {
    let before = status(play).await?["generation"].as_u64().context("a generation")?;
    let agents = [play.pid_of("s2-agent")?, play.pid_of("s3-agent")?, witness.pid()?];
    // It is refused once their last reports are a second old.
    wait::until("the change begins", SOON, async || {
        operator::status(play, "all agents report", operator::all_registered).await?;
        agents.iter().try_for_each(|pid| send(*pid, Signal::Stop))?;
        let asked = http::post(&play.coordinator()?, "/v1/quorum?tolerate=1", json!({})).await?;
        if asked.0 != 202 {
            agents.iter().try_for_each(|pid| send(*pid, Signal::Continue))?;
        }
        ensure!(asked.0 == 202, "{asked:?}");
        Ok(())
    })
    .await?;
    play.signal("coordinator-1", Signal::Kill).await?;
    play.restart("coordinator-1").await?;
    let now = status(play).await?;
    ensure!(now["generation"] == before && now["joining_generation"] == before + 1, "{now}");
    agents.iter().try_for_each(|pid| send(*pid, Signal::Continue))?;
    wait::until("the change is committed", SOON, async || {
        let now = status(play).await?;
        ensure!(now["generation"] == before + 1 && now["healthy"] == true, "{now}");
        Ok(())
    })
    .await
}

/// The source reports its commits a moment later.
pub async fn coordinator_knows_the_last_commit(play: &Playground) -> Result<()> {
    let agent = http::json(&play.server("s1")?.agent.http, "/v1/status").await?;
    let released = agent["released"]["lsn"].as_u64().context("nothing is committed")?;
    let knows = |now: &Value| now["commit_lsn"].as_u64() >= Some(released);
    operator::status(play, "the coordinator knows the last commit", knows).await.map(drop)
}

async fn listen(play: &Playground, name: &str) -> Result<String> {
    let members = status(play).await?["members"].clone();
    let member = members.as_array().into_iter().flatten().find(|member| member["name"] == name);
    Ok(member.and_then(|member| member["listen"].as_str()).context("its address")?.to_owned())
}

/// By what their agents measure; the source's weighs the most.
async fn logs_weigh_for_a_while(play: &Playground, ledger: &Ledger) -> Result<()> {
    // Refused until everybody has registered with the new coordinator.
    let said = wait::until("logs weigh", SOON, async || {
        ledger.during(subcommand(play, &["quorum", "set", "--weighted"])).await
    });
    let said = said.await?;
    ensure!(said.contains("WARNING: with these weights, writes block at s1 while"), "{said}");
    explained(play, "2 of s1 (12), s2 (").await?;
    ledger.grows(100, SOON).await.context("with logs that weigh")?;
    println!("{}", subcommand(play, &["status", "--if-source-died"]).await?);
    change(play, ledger, &["quorum", "set", "--weighted=false"]).await?;
    explained(play, "2 of s1, s2, s3, w1, w2 flushed").await
}

/// Its agent and its server run on meanwhile; only nothing comes any more.
async fn a_server_goes_and_comes_back(play: &Playground, ledger: &Ledger) -> Result<()> {
    let listen = &listen(play, "s3").await?;
    let remove = ["member", "remove", "s3"];
    let timestamp_servers =
        async || anyhow::Ok(status(play).await?["timestamps"]["servers"].to_string());
    ensure!(timestamp_servers().await?.contains("\"s3\""));
    offered_for_reads(play, "s3", 200).await?;
    change(play, ledger, &remove).await?;
    offered_for_reads(play, "s3", 503).await?;
    let moved = timestamp_servers().await?;
    ensure!(!moved.contains("\"s3\"") && moved.contains("\"w1\""), "{moved}");
    explained(play, "2 of s1, s2, w1, w2 flushed").await?;
    ledger.grows(100, SOON).await.context("without s3")?;
    change(play, ledger, &["member", "add", "s3", "--listen", listen]).await?;
    explained(play, "2 of s1, s2, w1, w2, s3 flushed").await?;
    offered_for_reads(play, "s3", 200).await?;
    ledger.grows(100, SOON).await.context("with s3")
}

/// Waits until a load balancer's check gets this status.
async fn offered_for_reads(play: &Playground, name: &str, wanted: u16) -> Result<()> {
    let agent = play.server(name)?.agent.http;
    wait::until("/v1/role follows the membership", SOON, async || {
        let (status, text) = http::get(&agent, "/v1/role?is=replica").await?;
        ensure!(status == wanted, "{status}: {text}");
        Ok(())
    })
    .await
}

/// Two of three members are gone, and with them two of the three that give the time.
async fn a_person_goes_on_with_fewer(flavor: Flavor) -> Result<()> {
    let play = Playground::start(flavor).await?;
    let ledger = Ledger::start(&play.source()?, 4).await?;
    ledger.grows(50, SOON).await?;
    let degrade = ["quorum", "degrade", "--i-accept-data-loss"];
    refused(&play, &degrade, "no need to degrade it").await?;
    ledger.during(stop(&play, &["s2-agent", "s3-agent"], Signal::Kill)).await?;
    replicas_are_gone(&play).await?;
    println!("{}", subcommand(&play, &degrade).await?);
    ledger.grows(100, SOON).await.context("alone")?;
    let degraded = async || {
        let alarms = status(&play).await?["alarms"].clone();
        Ok::<_, anyhow::Error>(
            alarms.as_array().context("alarms")?.iter().any(|one| one["code"] == "PLM425"),
        )
    };
    ensure!(degraded().await?, "no alarm");
    for name in ["s2", "s3"] {
        play.restart(&format!("{name}-agent")).await?;
        let listen = listen(&play, name).await?;
        change(&play, &ledger, &["member", "add", name, "--listen", &listen]).await?;
    }
    change(&play, &ledger, &["quorum", "set", "--tolerate", "1"]).await?;
    ensure!(!degraded().await?, "it is undone");
    wait::until("three give the time again", SOON, async || {
        let servers = status(&play).await?["timestamps"]["servers"].clone();
        ensure!(servers.as_array().is_some_and(|servers| servers.len() == 3), "{servers}");
        Ok(())
    })
    .await?;
    finish(play, ledger).await
}

/// s1 goes on alone, and is lost, too. Of those who come back, s3 has more than s2, which is named.
async fn those_left_out_take_over_by_force(flavor: Flavor) -> Result<()> {
    let play = Playground::start(flavor).await?;
    let (s1, s2) = (play.source()?, play.server("s2")?);
    sql::run(&s1, &["CREATE DATABASE k", "CREATE TABLE k.t (id INT PRIMARY KEY)"]).await?;
    compare::caught_up(&play).await?;
    play.signal("s2-agent", Signal::Kill).await?;
    sql::run(&s1, &["INSERT INTO k.t VALUES (1)"]).await?;
    play.signal("s3-agent", Signal::Kill).await?;
    replicas_are_gone(&play).await?;
    subcommand(&play, &["quorum", "degrade", "--i-accept-data-loss"]).await?;
    sql::run(&s1, &["INSERT INTO k.t VALUES (2)"]).await?;
    coordinator_knows_the_last_commit(&play).await?;
    for name in ["s1-agent", "s1"] {
        play.signal(name, Signal::Kill).await?;
    }
    for name in ["s2-agent", "s3-agent"] {
        play.restart(name).await?;
    }
    wait::until("both are back", SOON, async || {
        let members = &status(&play).await?["members"];
        ensure!(members[1]["live"] == true && members[2]["live"] == true, "{members}");
        Ok(())
    })
    .await?;
    let force = ["promote", "--force", "--to", "s2", "--yes"];
    let said =
        wait::until("s2 can take over", SOON, async || subcommand(&play, &force).await).await?;
    ensure!(said.contains("not in the logs of s2, s3"), "{said}");
    sql::run(&s2, &["INSERT INTO k.t VALUES (4)"]).await?;
    wait::until("both have rows 1 and 4", SOON, async || {
        for name in ["s2", "s3"] {
            let sum =
                sql::number(&play.server(name)?, "SELECT COALESCE(SUM(id), 0) FROM k.t").await?;
            ensure!(sum == 5, "{name}: {sum}");
        }
        Ok(())
    })
    .await?;
    play.end().await
}

/// s2 is left alone, and lacks a row that s1 and s3 had when its COMMIT returned. s3's server keeps it.
async fn a_person_gives_up_what_is_lost(flavor: Flavor) -> Result<()> {
    let play = Playground::start(flavor).await?;
    let (s1, s2) = (play.source()?, play.server("s2")?);
    let table = "CREATE TABLE k.t (id INT PRIMARY KEY) ENGINE=InnoDB";
    sql::run(&s1, &["CREATE DATABASE k", table, "INSERT INTO k.t VALUES (1)"]).await?;
    compare::caught_up(&play).await?;
    play.signal("s2-agent", Signal::Kill).await?;
    sql::run(&s1, &["INSERT INTO k.t VALUES (2)"]).await?;
    let lost = http::token(&s1.agent.http).await?;
    coordinator_knows_the_last_commit(&play).await?;
    let s3 = play.server("s3")?;
    wait::until("s3 has it", SOON, async || {
        ensure!(sql::number(&s3, "SELECT SUM(id) FROM k.t").await? == 3, "not yet");
        Ok(())
    })
    .await?;
    for name in ["s1", "s1-agent", "s3-agent"] {
        play.signal(name, Signal::Kill).await?;
    }
    play.restart("s2-agent").await?;
    let force = ["promote", "--force", "--to", "s2", "--yes"];
    let said =
        wait::until("s2 can take over", SOON, async || subcommand(&play, &force).await).await?;
    println!("{said}");
    ensure!(said.contains("are lost") && said.contains("If s1 is still running"), "{said}");
    sql::run(&s2, &["INSERT INTO k.t VALUES (3)"]).await?;
    ensure!(sql::number(&s2, "SELECT SUM(id) FROM k.t").await? == 4, "rows 1 and 3");
    let asked = [
        (play.coordinator()?, format!("/v1/replica?after={lost}")),
        (s2.agent.http, format!("/v1/wait?after={lost}")),
    ];
    for (at, path) in asked {
        let (status, text) = http::get(&at, &path).await?;
        ensure!(status == 400 && text.contains("PLM825"), "{path}: {status}: {text}");
    }
    play.restart("s3-agent").await?;
    let listen = listen(&play, "s3").await?;
    println!("{}", subcommand(&play, &["member", "add", "s3", "--listen", &listen]).await?);
    wait::until("s3's applier sees that its server went another way", SOON, async || {
        let members = status(&play).await?["members"].clone();
        let s3 = members.as_array().into_iter().flatten().find(|member| member["name"] == "s3");
        let s3 = s3.context("s3")?;
        let alarms = s3["alarms"].as_array().context("its alarms")?;
        ensure!(alarms.iter().any(|alarm| alarm["code"] == "PLM520"), "{s3}");
        Ok(())
    })
    .await?;
    play.end().await
}
