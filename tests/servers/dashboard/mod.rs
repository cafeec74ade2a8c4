//! The dashboard in headless Chromium, on a real cluster. `browser.js` has the steps in the browser; this file
//! does what happens to the cluster between them.

use std::path::Path;
use std::process::Stdio;

use serde_json::{Value, json};
use tokio::io::{AsyncBufReadExt, AsyncWriteExt, BufReader, Lines};
use tokio::process::{Child, ChildStdin, ChildStdout, Command};

use super::binlog_server::dump::Dump;
use crate::support::environment::cache;
use crate::support::ledger::Ledger;
use crate::support::operator::{self, SOON};
use crate::support::playground::{NO_REPAIR, end_with_this_thread};
use crate::support::{Context, Flavor, Playground, Result, Signal, ensure, http, run, sql, wait};

const COORDINATOR: &str = "coordinator-1";
const TOKEN: &str = "a-token-of-the-tests";
const READ_TOKEN: &str = "a-token-that-only-reads";
const OPEN: &str = "open = true";
const TOKENS: &str = "token_file = \"token\"\nread_token_file = \"read-token\"";
const MARKUP: &str = "<img src=x onerror=alert(1)> `echo a row`";

struct Browser {
    child: Child,
    steps: ChildStdin,
    results: Lines<BufReader<ChildStdout>>,
}

impl Browser {
    fn start() -> Result<Browser> {
        let mut command = Command::new("node");
        command
            .arg(Path::new(env!("CARGO_MANIFEST_DIR")).join("tests/servers/dashboard/browser.js"));
        command.env("NODE_PATH", cache()?.join("browser/node_modules"));
        end_with_this_thread(command.as_std_mut());
        let mut child = command.stdin(Stdio::piped()).stdout(Stdio::piped()).spawn()?;
        let steps = child.stdin.take().context("no standard input")?;
        let results = BufReader::new(child.stdout.take().context("no standard output")?).lines();
        Ok(Browser { child, steps, results })
    }

    /// Runs a function of `steps` in `browser.js`.
    async fn step(&mut self, name: &str, arguments: &[&str]) -> Result<()> {
        self.steps.write_all(format!("{}\n", json!([name, arguments])).as_bytes()).await?;
        let result = self.results.next_line().await?.context("the browser's script has ended")?;
        let error: Option<String> = serde_json::from_str(&result)?;
        ensure!(error.is_none(), "{name} {arguments:?}: {}", error.unwrap_or_default());
        Ok(())
    }

    async fn end(self) -> Result<()> {
        let Browser { mut child, steps, .. } = self;
        drop(steps);
        ensure!(child.wait().await?.success(), "the browser's script failed");
        Ok(())
    }
}

#[test]
fn it_follows_a_cluster_through_failures_on_mariadb() {
    run(Flavor::Mariadb, async |flavor| {
        let play = Playground::start_with(
            flavor,
            &[["--promote", "auto"], ["--routers", "2"], NO_REPAIR].concat(),
        )
        .await?;
        let (at, mut browser) = (play.coordinator()?, Browser::start()?);
        wait::until("the dashboard is announced", SOON, async || {
            let printed = play.words("../playground");
            ensure!(printed.contains(&format!("dashboard: http://{at}/")), "{printed}");
            Ok(())
        })
        .await?;
        let ledger = Ledger::start_following(&play.source()?, &play.ready()?.servers, 1).await?;
        browser.step("open", &[&at]).await?;
        browser.step("healthy", &["s1"]).await?;
        let reader = Dump::open(&play.source()?.binlog_port(), "", 5400).await?;
        browser.step("shows", &["#readers tbody tr", "5400player@127.0.0.1s1plimsoll."]).await?;
        drop(reader);
        other_sites_cannot_act(&play, &mut browser).await?;
        risks_are_shown(&play, &mut browser).await?;
        one_router_fails(&play, &mut browser).await?;
        switchovers_are_canceled(&play, &mut browser).await?;

        std::fs::write(play.dir().join("conf/token"), TOKEN)?;
        std::fs::write(play.dir().join("conf/read-token"), READ_TOKEN)?;
        reload(&play, OPEN, TOKENS).await?;
        browser.step("wrongToken", &[]).await?;
        browser.step("signIn", &[READ_TOKEN]).await?;
        browser.step("readOnly", &[]).await?;
        browser.step("signIn", &[TOKEN]).await?;
        browser.step("pauseAndResume", &[]).await?;
        browser.step("switchover", &["s2"]).await?;
        browser.step("healthy", &["s2"]).await?;
        browser.step("pause", &[]).await?;
        play.signal("s2", Signal::Stop).await?;
        browser.step("frozen", &[]).await?;
        play.signal("s2", Signal::Kill).await?;
        browser.step("deadWhilePaused", &[]).await?;
        browser.step("failedOver", &["s2"]).await?;
        ledger.stop().await?;
        server_messages_are_text(&play, &mut browser).await?;

        reload(&play, TOKENS, OPEN).await?;
        coordinator_fails(&play, &mut browser).await?;
        browser.end().await?;
        play.end().await
    });
}

async fn reload(play: &Playground, from: &str, to: &str) -> Result<()> {
    operator::edit(play, COORDINATOR, from, to)?;
    play.signal(COORDINATOR, Signal::Hangup).await?;
    wait::until("the coordinator reloads its tokens", SOON, async || {
        let (status, _) = http::get(&play.coordinator()?, "/v1/access").await?;
        ensure!((status == 200) == (to == OPEN), "{status}");
        Ok(())
    })
    .await
}

/// With `open = true`, which needs no credentials.
async fn other_sites_cannot_act(play: &Playground, browser: &mut Browser) -> Result<()> {
    let (at, agent) = (play.coordinator()?, play.source()?.agent.http);
    browser.step("otherSite", &[&at, &agent]).await?;
    let status = http::json(&at, "/v1/status").await?;
    ensure!(status["paused"] == false && status["consumers"] == json!([]), "{status}");
    // The request that the browser was refused, from another client.
    let path = "/v1/changes?consumer=reader&from=latest";
    ensure!(http::client().get(format!("http://{agent}{path}")).call()?.status() == 200);
    browser.step("shows", &["#consumers", "reader"]).await
}

async fn risks_are_shown(play: &Playground, browser: &mut Browser) -> Result<()> {
    browser.step("editedStatus", &[MARKUP]).await?;
    browser.step("healthy", &["s1"]).await?;
    browser.step("openSwitchover", &[]).await?;
    operator::subcommand(play, &["protect", "off"]).await?;
    browser.step("protectionWentOff", &[]).await?;
    operator::subcommand(play, &["protect", "on"]).await?;
    browser.step("healthy", &["s1"]).await
}

async fn one_router_fails(play: &Playground, browser: &mut Browser) -> Result<()> {
    let router = play.router()?;
    play.signal("router-1", Signal::Kill).await?;
    browser.step("routerDown", &[&format!("{}:{}", router.host, router.port)]).await?;
    play.restart("router-1").await?;
    browser.step("healthy", &["s1"]).await
}

/// By the operator, and by a source that has a prepared XA transaction.
async fn switchovers_are_canceled(play: &Playground, browser: &mut Browser) -> Result<()> {
    browser.step("cancelOnSlowLink", &[]).await?;
    let source = play.source()?;
    sql::run(&source, &["CREATE DATABASE xa", "CREATE TABLE xa.t (id INT PRIMARY KEY)"]).await?;
    let prepare = ["XA START 'x'", "INSERT INTO xa.t VALUES (1)", "XA END 'x'", "XA PREPARE 'x'"];
    sql::run(&source, &prepare).await?;
    browser.step("canceledSwitchover", &["XA COMMIT"]).await?;
    sql::run(&source, &["XA COMMIT 'x'"]).await?;
    browser.step("healthy", &["s1"]).await
}

/// A duplicate key stops the last replica, and the server's error quotes the key.
async fn server_messages_are_text(play: &Playground, browser: &mut Browser) -> Result<()> {
    let (_, status) = http::get_with(&play.coordinator()?, "/v1/status", Some(TOKEN)).await?;
    let source_name = serde_json::from_str::<Value>(&status)?["source"].clone();
    let [source, replica] = if source_name == "s1" { ["s1", "s3"] } else { ["s3", "s1"] };
    let (source, replica) = (play.server(source)?, play.server(replica)?);
    sql::run(&source, &["CREATE DATABASE d", "CREATE TABLE d.t (k VARCHAR(60) PRIMARY KEY)"])
        .await?;
    http::applied(&replica.agent.http, &http::token(&source.agent.http).await?, SOON / 3).await?;
    let insert = format!("INSERT INTO d.t VALUES ('{MARKUP}')");
    sql::run(&replica, &["SET sql_log_bin=0", &insert]).await?;
    sql::run(&source, &[&insert]).await?;
    browser.step("explainedAsText", &["PLM501", MARKUP]).await?;

    for path in ["/v1/status", "/v1/successors", "/v1/events", "/v1/throttle", "/metrics"] {
        let (status, body) = http::get_with(&play.coordinator()?, path, Some(READ_TOKEN)).await?;
        ensure!([200, 429].contains(&status) && !body.contains("onerror"), "{path}: {body}");
        ensure!(path != "/v1/status" || body.contains("PLM501"), "{body}");
    }
    Ok(())
}

async fn coordinator_fails(play: &Playground, browser: &mut Browser) -> Result<()> {
    wait::until("the history is stored", SOON, async || {
        let stored = std::fs::read_to_string(play.dir().join(COORDINATOR).join("events.json"))?;
        ensure!(stored.matches("takes writes").count() == 2, "{stored}");
        Ok(())
    })
    .await?;
    let before = operator::subcommand(play, &["events"]).await?;
    play.signal(COORDINATOR, Signal::Stop).await?;
    browser.step("unreachable", &["no answer within"]).await?;
    play.signal(COORDINATOR, Signal::Kill).await?;
    browser.step("unreachable", &["the connection failed"]).await?;
    play.restart(COORDINATOR).await?;
    browser.step("shows", &["#verdict", "Your data is protected"]).await?;
    let after = operator::subcommand(play, &["events"]).await?;
    let added = after.strip_prefix(&before).with_context(|| format!("{before}\n{after}"))?;
    ensure!(added.lines().count() == 1 && added.contains("is the leader"), "{added}");
    Ok(())
}
