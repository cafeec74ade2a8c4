//! Today's processes start on a release's data directories, beside real servers restored from its dumps.
//!
//! The dumps lie behind the end of the log and hold a prepared XA transaction. The source's server is
//! gone, so the replicas can get the rest only from the old log, starting at their old checkpoints.

use std::collections::BTreeMap;

use serde_json::Value;

use super::fixture::{AGENTS, FIRST, FOURTH, Fixture, SECOND, THIRD, includes, unpack};
use crate::servers::binlog_server::dump::{self, Event};
use crate::support::operator::{self, SOON};
use crate::support::playground::Server;
use crate::support::postgres::Role;
use crate::support::{
    Context, Flavor, Playground, Result, Signal, ensure, http, on_both_flavors, sql, wait,
};

on_both_flavors! {
    a_cluster_of_543ad4d_resumes,
    a_cluster_of_4017f12_resumes,
    #[long_on_mysql] a_cluster_of_c0fcdae_resumes,
    #[long_on_mysql] a_cluster_of_f6488349_resumes,
}

const REPLICAS: [&str; 2] = ["s2", "s3"];
/// Status fields whose keys are data, such as member names.
const MAPS: [&str; 3] = ["alarms", "peers", "trips_us"];

async fn a_cluster_of_543ad4d_resumes(flavor: Flavor) -> Result<()> {
    Box::pin(resume(flavor, Fixture::unpack(FIRST, flavor)?)).await?.end().await
}

async fn a_cluster_of_4017f12_resumes(flavor: Flavor) -> Result<()> {
    let play = Box::pin(resume(flavor, Fixture::unpack(SECOND, flavor)?)).await?;
    if flavor == Flavor::Mariadb {
        postgres_resumes(&play).await?;
    }
    play.end().await
}

async fn a_cluster_of_c0fcdae_resumes(flavor: Flavor) -> Result<()> {
    Box::pin(resume_with_readers(flavor, THIRD)).await?.end().await
}

async fn a_cluster_of_f6488349_resumes(flavor: Flavor) -> Result<()> {
    let play = Box::pin(resume_with_readers(flavor, FOURTH)).await?;
    if flavor == Flavor::Mariadb {
        a_saved_tail_is_shown(&play).await?;
    }
    play.end().await
}

async fn resume_with_readers(flavor: Flavor, release: &str) -> Result<Playground> {
    let fixture = Fixture::unpack(release, flavor)?;
    let commits: Vec<Commit> = serde_json::from_value(fixture.expected["binlog"].clone())?;
    let play = Box::pin(resume(flavor, fixture)).await?;
    if flavor == Flavor::Mariadb {
        postgres_resumes(&play).await?;
    }
    binlog_readers_resume(&play.server("s3")?.binlog_port(), &commits).await?;
    Ok(play)
}

/// The files of an automatic repair still wait for an operator's decision.
async fn a_saved_tail_is_shown(play: &Playground) -> Result<()> {
    let (saved, data_dir) = (unpack(FOURTH, "repair")?, play.dir().join("s3-agent"));
    for file in std::fs::read_dir(saved.path())? {
        let file = file?;
        std::fs::copy(file.path(), data_dir.join(file.file_name()))?;
    }
    play.restart("s3-agent").await?;
    operator::alarm(play, "PLM755", "s3").await?;
    let shown =
        operator::subcommand(play, &["rejoin", "--replica", "s3", "--drop", "--yes"]).await?;
    ensure!(shown.contains("'saved'") && shown.contains("`shop`.`absent`"), "{shown}");
    operator::status(play, "PLM755 ends", |now| !now.to_string().contains("PLM755")).await.map(drop)
}

/// The position after an XID event at the binlog port, and that event in hexadecimal.
type Commit = (String, String);

/// A reader that has stored a position from the release gets exactly the transactions after it.
async fn binlog_readers_resume(port: &Server, commits: &[Commit]) -> Result<()> {
    ensure!(commits.len() > 100, "the fixture has only {} commits", commits.len());
    for (index, (position, _)) in commits.iter().enumerate().step_by(40) {
        let events = dump::events(port, position).await.with_context(|| position.clone())?;
        let now = events.into_iter().filter(|event| event.kind() == dump::XID);
        let now: Vec<Commit> = now.map(|Event { end, bytes }| (end, hex::encode(bytes))).collect();
        ensure!(now.starts_with(&commits[index + 1..]), "after {position}: {now:?}");
    }
    Ok(())
}

/// The PostgreSQL replica applies the rest of the log exactly once. A new copy would lose the row that `restore` marks.
async fn postgres_resumes(play: &Playground) -> Result<()> {
    let source = play.server("s2")?;
    let (token, agent) = (http::token(&source.agent.http).await?, play.pg1().agent()?);
    let applied = async || http::applied(&agent, &token, SOON / 6).await;
    wait::until("pg1 catches up", SOON, applied).await?;
    for query in [
        "SELECT CONCAT(id, ' ', total) FROM shop.orders ORDER BY id",
        "SELECT CONCAT(number, kind) FROM shop.events WHERE kind <> 'mark' ORDER BY number, kind",
    ] {
        let (now, expected) =
            (play.pg1().rows(query).await?, sql::rows::<String>(&source, query).await?);
        ensure!(now == expected, "pg1: {query}: {now:?}, not {expected:?}");
    }
    // The release's procedure refused the placeholder, so the agent must have replaced it.
    play.pg1().rows("CALL plimsoll.wait_for('a' || repeat('_', 27), '60 s')").await?;
    let marks = play.pg1().rows("SELECT 1 FROM shop.events WHERE kind = 'mark'").await?;
    ensure!(marks.len() == 1, "pg1 was copied again");
    Ok(())
}

async fn resume(flavor: Flavor, fixture: Fixture) -> Result<Playground> {
    let expected = &fixture.expected;
    let mut options = vec!["--witnesses", "1", "--routers", "1"];
    if fixture.path("pg1.sql").exists() {
        options.extend(["--postgres-replicas", "1"]);
    }
    let play = Playground::start_with(flavor, &options).await?;
    restore(&play, &fixture).await?;
    // Before any write: only the timestamp servers' files say how far they had come.
    timestamps_are_above(&play, &expected["highest_timestamp"]).await?;
    wait::until("s2 takes over", SOON, async || {
        operator::subcommand(&play, &["switchover", "--to", "s2"]).await
    })
    .await?;
    operator::start(&play, &["router-1"]).await?;

    let (source, replica) = (play.server("s2")?, play.server("s3")?);
    for token in fixture.tokens()? {
        let applied = async || http::applied(&replica.agent.http, &token, SOON / 6).await;
        wait::until("s3 reaches an old token", SOON, applied).await?;
    }
    repeats_no_keyed_write(&play, &expected["keyed_write"]).await?;
    let rows: BTreeMap<String, Vec<String>> = serde_json::from_value(expected["rows"].clone())?;
    for (query, rows) in &rows {
        for server in [&source, &replica] {
            let now: Vec<String> = sql::rows(server, query).await?;
            ensure!(now == *rows, "{}: {query}: {now:?}, not {rows:?}", server.name);
        }
    }
    includes(&http::json(&source.agent.http, "/v1/consumers").await?, &expected["consumers"])?;
    // Known only if source.json was read.
    wait::until("s1 knows that it was the source", SOON, async || {
        let rewind = http::json(&play.server("s1")?.agent.http, "/v1/rewind").await?;
        ensure!(!rewind["end"].is_null(), "{rewind}");
        Ok(())
    })
    .await?;

    sql::run(&source, &["INSERT INTO shop.events VALUES (-1, 'new')"]).await?;
    http::applied(&replica.agent.http, &http::token(&source.agent.http).await?, SOON / 3).await?;
    let count = "SELECT COUNT(*) FROM shop.events WHERE kind = 'new'";
    ensure!(sql::number(&replica, count).await? == 1, "a new write is not on s3 exactly once");

    let (coordinator, router) = (play.coordinator()?, play.router()?.http);
    for (role, at) in
        [("coordinator", coordinator), ("agent", replica.agent.http), ("router", router)]
    {
        serves_routes(&at, &expected["routes"][role]).await.context(role)?;
        let status = http::json(&at, "/v1/status").await?;
        has_fields(&status, &expected["status"][role])
            .with_context(|| format!("{role}: {status}"))?;
    }
    Ok(play)
}

/// Replaces the state of a new playground with the fixture's. Only the addresses stay.
async fn restore(play: &Playground, fixture: &Fixture) -> Result<()> {
    let postgres = std::fs::read_to_string(fixture.path("pg1.sql")).ok();
    let mut processes = [&["coordinator-1"], &AGENTS[..]].concat();
    processes.extend(postgres.is_some().then_some("pg1-agent"));
    operator::stop(play, &[&processes[..], &["router-1", "s1"]].concat(), Signal::Kill).await?;
    for name in &processes {
        std::fs::remove_dir_all(play.dir().join(name))?;
        let mut copy = tokio::process::Command::new("cp");
        ensure!(copy.arg("-a").arg(fixture.path(name)).arg(play.dir()).status().await?.success());
    }
    for name in REPLICAS {
        let dump = std::fs::read_to_string(fixture.path(&format!("{name}.sql")))?;
        sql::run(&play.server(name)?, &dump.lines().collect::<Vec<_>>()).await?;
    }
    if let Some(dump) = postgres {
        let mark = "INSERT INTO shop.events (number, kind) VALUES (0, 'mark')";
        let all = format!("DROP SCHEMA IF EXISTS plimsoll CASCADE; {dump} {mark}");
        play.pg1().connect(Role::Superuser).await?.batch_execute(&all).await?;
    }
    operator::start(play, &processes).await
}

async fn timestamps_are_above(play: &Playground, highest: &Value) -> Result<()> {
    let (config, record) = (operator::config(play, "coordinator-1"), play.dir().join("timestamps"));
    let files = ["--config", &config.to_string_lossy(), "--record", &record.to_string_lossy()];
    operator::subcommand(play, &[&["timestamp", "measure", "--seconds", "1"], &files[..]].concat())
        .await?;
    let text = std::fs::read_to_string(&record)?;
    let issued = text.lines().filter_map(|line| line.split(' ').nth(2)?.parse::<u64>().ok());
    let lowest = issued.min().context("no timestamp was issued")?;
    let highest = highest.as_u64().context("no timestamp was recorded")?;
    ensure!(lowest > highest, "issued {lowest}, but the release had issued {highest}");
    Ok(())
}

/// The answer that the release stored for an Idempotency-Key is given again.
async fn repeats_no_keyed_write(play: &Playground, write: &Value) -> Result<()> {
    let url = format!("http://{}/v1/query", play.router()?.http);
    let key = write["key"].as_str().context("no key")?;
    let request = http::client().post(&url).header("Idempotency-Key", key);
    // The stored digest is of the request's bytes, so this has the generator's spacing.
    let body = format!(r#"{{"sql": {}}}"#, write["request"]["sql"]);
    let mut sent = tokio::task::block_in_place(|| request.send(&body))?;
    let answer: Value = sent.body_mut().read_json()?;
    ensure!(answer["affected_rows"] == write["answer"]["affected_rows"], "{answer}");
    Ok(())
}

/// No route takes PATCH, so it changes nothing, and the refusal lists the methods of the path.
async fn serves_routes(at: &str, routes: &Value) -> Result<()> {
    let routes: BTreeMap<String, Vec<String>> = serde_json::from_value(routes.clone())?;
    for (path, methods) in routes {
        let request = http::client().patch(format!("http://{at}{path}"));
        let answer = tokio::task::block_in_place(|| request.send_empty())?;
        let allowed = answer.headers().get("allow").with_context(|| format!("{path} is gone"))?;
        let allowed: Vec<&str> = allowed.to_str()?.split(',').collect();
        ensure!(methods.iter().all(|one| allowed.contains(&one.as_str())), "{path}: {allowed:?}");
    }
    Ok(())
}

/// Every field of `released` is in `now` with the same type, where both have a value.
fn has_fields(now: &Value, released: &Value) -> Result<()> {
    match (now, released) {
        (Value::Object(now), Value::Object(released)) => {
            released.iter().try_for_each(|(key, value)| {
                let field = now.get(key).with_context(|| format!("{key} is missing"))?;
                let is_map = MAPS.contains(&key.as_str());
                if is_map { Ok(()) } else { has_fields(field, value).with_context(|| key.clone()) }
            })
        }
        (Value::Array(now), Value::Array(released)) => {
            now.iter().zip(released).try_for_each(|(now, released)| has_fields(now, released))
        }
        (Value::Null, _) | (_, Value::Null) => Ok(()),
        _ => {
            let same = std::mem::discriminant(now) == std::mem::discriminant(released);
            ensure!(same, "{now}, but the release had {released}");
            Ok(())
        }
    }
}
