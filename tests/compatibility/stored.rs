//! Each file that a release wrote is read completely. No server is needed.

use std::path::Path;
use std::process::Command;

use plimsoll::config::{Config, StoreConfig};
use plimsoll::coordinator::Coordinator;
use plimsoll::coordinator::store::{EmbeddedStore, Store};
use plimsoll::log::PromiseFile;
use plimsoll::renewal::Renewals;
use plimsoll::report::{Controls, View};
use plimsoll::token::Token;
use serde_json::{Value, json};
use tokio_util::sync::CancellationToken;

use super::fixture::{AGENTS, Fixture, RELEASES, includes};
use crate::roles::process::SOON;
use crate::support::playground::PLIMSOLL;
use crate::support::{Context, Result, ensure, http, wait};

fn on_each_fixture(check: impl Fn(&Fixture) -> Result<()>) -> Result<()> {
    let mysql = RELEASES.map(|release| [(release, "mariadb"), (release, "mysql")]);
    for (release, source) in mysql
        .into_iter()
        .flatten()
        .chain(RELEASES[1..].iter().map(|release| (*release, "postgresql")))
    {
        check(&Fixture::unpack(release, source)?).with_context(|| format!("{release} {source}"))?;
    }
    Ok(())
}

/// The lines of `plimsoll log ARGUMENTS --json`, run in the fixture's directory, as an array.
fn log(fixture: &Fixture, arguments: &[&str]) -> Result<Value> {
    let mut command = Command::new(PLIMSOLL);
    let done =
        command.current_dir(fixture.path("")).arg("log").args(arguments).arg("--json").output()?;
    ensure!(done.status.success(), "log {arguments:?}: {}", String::from_utf8_lossy(&done.stderr));
    let lines = serde_json::Deserializer::from_slice(&done.stdout).into_iter::<Value>();
    Ok(lines.collect::<Result<_, _>>()?)
}

/// As [`includes`]. The releases printed the fixtures' XA row at its prepare, and it now comes at its commit.
fn has_lines(now: &Value, released: &Value) -> Result<()> {
    let split = |lines: &Value| {
        let lines = lines.as_array().into_iter().flatten().cloned();
        let (xa, others): (Vec<_>, Vec<_>) = lines.partition(|line| line["after"]["kind"] == "xa");
        let xa = xa.iter().map(|line| json!([line["op"], line["table"], line["after"]]));
        json!({ "xa": xa.collect::<Vec<_>>(), "others": others })
    };
    ensure!(released.is_array(), "the fixture has no lines");
    includes(&split(now), &split(released))
}

fn read_json(file: &Path) -> Result<Value> {
    Ok(serde_json::from_slice(&std::fs::read(file)?)?)
}

#[test]
fn logs_have_the_same_segments_records_and_rows() -> Result<()> {
    on_each_fixture(|fixture| {
        for agent in AGENTS {
            for command in ["verify", "stat", "ls", "dump"] {
                let now = log(fixture, &[command, &format!("{agent}/log")])?;
                has_lines(&now, &fixture.expected["logs"][agent][command])
                    .with_context(|| format!("log {command} of {agent}"))?;
            }
        }
        Ok(())
    })
}

#[test]
fn the_archive_gives_the_same_records_and_rows() -> Result<()> {
    on_each_fixture(|fixture| {
        let url = format!("file://{}", fixture.path("archive").display());
        log(fixture, &["fetch", "--archive", &url, "fetched"])?;
        has_lines(&log(fixture, &["dump", "fetched"])?, &fixture.expected["archive"])
    })
}

#[test]
fn the_coordinator_store_loses_no_field() -> Result<()> {
    let runtime = tokio::runtime::Builder::new_current_thread().build()?;
    on_each_fixture(|fixture| {
        let store = EmbeddedStore::open(&fixture.path("coordinator-1"))?;
        let (revision, state) = runtime.block_on(store.load())?.context("the store is empty")?;
        let mut now = json!({ "revision": revision, "state": state });
        // The public `State` leaves them out.
        if let Some(controls) = fixture.expected["store"]["state"].get("controls") {
            now["state"]["controls"] = json!(serde_json::from_value::<Controls>(controls.clone())?);
        }
        includes(&now, &fixture.expected["store"])
    })
}

#[tokio::test(flavor = "multi_thread")]
async fn a_coordinator_serves_the_stored_event_history() -> Result<()> {
    for release in &RELEASES[1..] {
        Box::pin(serves_the_event_history(release)).await.context(*release)?;
    }
    Ok(())
}

async fn serves_the_event_history(release: &str) -> Result<()> {
    let fixture = Fixture::unpack(release, "postgresql")?;
    let mut config = Config::load(&fixture.path("conf/coordinator-1.toml"))?.into_coordinator()?;
    config.store = StoreConfig::Folder(fixture.path("coordinator-1"));
    (config.listen, config.http) = ("127.0.0.1:0".to_owned(), "127.0.0.1:0".to_owned());
    let (bound, stop) = (Coordinator::bind(config).await?, CancellationToken::new());
    let (address, stored) = (bound.http_address()?.to_string(), &fixture.expected["events"]);
    ensure!(stored.to_string().contains("switchover"), "{stored}");
    let check = wait::until("the history begins with the stored events", SOON, async || {
        let mut now = http::json(&address, "/v1/events").await?;
        now.as_array_mut().context("no events")?.truncate(stored.as_array().map_or(0, Vec::len));
        includes(&now, stored)
    });
    let check = async { check.await.map(|()| stop.cancel()) };
    tokio::try_join!(Box::pin(bound.run(Renewals::never(), stop.clone())), Box::pin(check))
        .map(drop)
}

/// An agent ignores a view that it cannot parse, so a running cluster would not show the loss.
#[test]
fn promises_and_views_lose_no_field() -> Result<()> {
    on_each_fixture(|fixture| {
        for agent in AGENTS {
            let dir = fixture.path(agent);
            let promised = PromiseFile::new(&wal::Disk::system(), &dir.join("log")).load()?;
            includes(&json!(promised), &read_json(&dir.join("log/promise.json"))?["promised"])?;
            let stored = read_json(&dir.join("cluster.json"))?;
            let view: View = serde_json::from_value(stored.clone())?;
            includes(&json!(view), &stored).with_context(|| format!("cluster.json of {agent}"))?;
        }
        Ok(())
    })
}

#[test]
fn tokens_name_the_same_epochs_and_records() -> Result<()> {
    on_each_fixture(|fixture| {
        let reader = wal::LogReader::open(&fixture.path("s1-agent/log"))?;
        let mut epochs = Vec::new();
        for text in fixture.tokens()? {
            let token = Token::parse(&text, reader.cluster())?;
            let found = reader.find(&wal::Find::Timestamp(token.timestamp))?;
            let record =
                reader.record_at(found.context("beyond the log")?)?.context("no record")?;
            ensure!(record.timestamp == token.timestamp, "{token:?} names no record");
            epochs.push(token.epoch.get());
        }
        ensure!(epochs == [1, 2, 3, 3], "epochs {epochs:?}");
        Ok(())
    })
}

#[test]
fn the_configuration_files_of_the_cluster_load() -> Result<()> {
    on_each_fixture(|fixture| {
        let router = fixture.expected["routes"].get("router").map(|_| "router-1");
        for process in AGENTS.into_iter().chain(["coordinator-1"]).chain(router) {
            Config::load(&fixture.path(&format!("conf/{process}.toml")))?;
        }
        Ok(())
    })
}

#[test]
fn a_postgres_member_knows_whether_it_was_the_primary() -> Result<()> {
    for release in &RELEASES[1..] {
        let fixture = Fixture::unpack(release, "postgresql")?;
        let was_primary = |agent| plimsoll::agent::was_primary(&fixture.path(agent));
        ensure!(was_primary("s1-agent") && !was_primary("s3-agent"), "{release}");
    }
    Ok(())
}
