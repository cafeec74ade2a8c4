//! Routers, agents, the coordinator and `wait_for` take their own entry from a list of tokens. Without one, they
//! wait for everything committed.

use std::time::Duration;

use futures_util::future::try_join_all;
use mysql_async::prelude::Queryable;
use serde_json::{Value, json};
use tokio::process::Command;
use tokio_postgres::error::SqlState;

use super::{refused, router};
use crate::servers::commits::placeholder;
use crate::servers::router::clients::run;
use crate::servers::router::header::forged;
use crate::support::environment::cache;
use crate::support::operator::{plimsoll, subcommand};
use crate::support::playground::PLIMSOLL;
use crate::support::postgres::{Role, expect};
use crate::support::{
    Context, Flavor, Playground, Result, Signal, compare, ensure, http, on_one_flavor, sql,
};

on_one_flavor! { mariadb, Mariadb, each_reader_takes_its_own_entry #[long] one_playground_runs_the_example_on_two_engines }

const COUNT: &str = "SELECT COUNT(*) FROM d.t";

async fn each_reader_takes_its_own_entry(flavor: Flavor) -> Result<()> {
    let play = Playground::start_with_postgres(
        flavor,
        &["--replicas", "1", "--routers", "1", "--consistency", "session"],
    )
    .await?;
    let (source, replica) = (play.source()?, play.server("s2")?);
    sql::run(&source, &["CREATE DATABASE d", "CREATE TABLE d.t (id INT PRIMARY KEY)"]).await?;
    let old = http::token(&source.agent.http).await?;
    compare::caught_up(&play).await?;
    let mut lock = sql::connect(&replica).await?;
    lock.query_drop("LOCK TABLES d.t READ").await?;
    sql::run(&source, &["INSERT INTO d.t VALUES (1)"]).await?;
    let new = http::token(&source.agent.http).await?;
    // Another cluster's, and from the future.
    let other = forged(&forged(&new, 8)?, 0)?;
    let (listed, unlisted) = (format!("b.{other}.{new}"), format!("b.{other}"));
    let too_long = format!("b{}", format!(".{old}").repeat(9));
    let (outdated, mixed) =
        (format!("c.{old}.{other}"), format!("b.{old}.{}", placeholder::HEADER));
    let no_entry = [placeholder::HEADER, placeholder::COOKIE, &unlisted, &too_long, &mixed];

    for (header, expected) in
        [(&*outdated, 0), (&*listed, 1)].into_iter().chain(no_entry.map(|header| (header, 1)))
    {
        let hinted = format!("/* plimsoll: consistency=token after={header} */ {COUNT}");
        ensure!(sql::number(&router(&play)?, &hinted).await? == expected, "{hinted}");
        let mut session = sql::connect(&router(&play)?).await?;
        session
            .query_drop(format!(
                "SET plimsoll_consistency = 'token', plimsoll_timestamp = '{header}'"
            ))
            .await?;
        ensure!(session.query_first(COUNT).await? == Some(expected), "SET with {header}");
        let (count, answer) = over_http(&play, header, COUNT).await?;
        ensure!(
            count["rows"] == json!([[expected.to_string()]]) && answer.len() > 28,
            "{header} over HTTP: {count}, {answer}"
        );
    }
    for header in no_entry.into_iter().chain([&*listed]) {
        let hinted = format!("/* plimsoll: request_token={header} */ {COUNT}");
        ensure!(sql::number(&router(&play)?, &hinted).await? == 1, "{hinted}");
    }
    let (_, answer) = over_http(&play, &unlisted, "INSERT INTO d.t VALUES (2)").await?;
    ensure!(answer.strip_prefix(&unlisted).is_some_and(|own| own.len() == 29), "{answer}");

    // A database from before lists gets the new procedure.
    let outdated = "CREATE OR REPLACE PROCEDURE plimsoll.wait_for_tables(token text, tables text[], \
                    timeout interval DEFAULT '5 seconds') LANGUAGE plpgsql AS 'BEGIN RAISE ''old''; END'";
    play.pg1().connect(Role::Owner).await?.batch_execute(outdated).await?;
    play.restart("pg1-agent").await?;
    play.pg1().caught_up().await?;
    let reader = play.pg1().connect(Role::Reader).await?;
    reader.execute("CALL plimsoll.wait_for($1, '60 s')", &[&format!("{answer}.junk")]).await?;
    ensure!(play.pg1().rows(COUNT).await? == ["2"]);
    let wait = async |header: &str| {
        http::get(&replica.agent.http, &format!("/v1/wait?after={header}&timeout=50ms")).await
    };
    ensure!(wait(&format!("b.{old}.{other}")).await?.0 == 200 && wait(&listed).await?.0 == 504);
    let (agent, coordinator) = (&replica.agent.http, play.coordinator()?);
    try_join_all(no_entry.map(|one| placeholder::is_not_served(agent, &coordinator, one))).await?;
    lock.disconnect().await?;
    http::applied(agent, &answer, Duration::from_secs(25)).await?;
    try_join_all(no_entry.map(|one| placeholder::is_served(agent, &coordinator, one))).await?;
    Box::pin(only_an_entry_is_a_position(&play, &listed, &new)).await?;
    Box::pin(wait_for_sees_every_commit(&play, &no_entry)).await?;
    Box::pin(nothing_is_served_without_the_source(&play)).await?;
    play.end().await
}

/// `token` is this cluster's entry in `list`.
async fn only_an_entry_is_a_position(play: &Playground, list: &str, token: &str) -> Result<()> {
    let agent = play.source()?.agent.http;
    let open = http::client().get(format!("http://{agent}/v1/changes?consumer=c&from={list}"));
    ensure!(tokio::task::block_in_place(|| open.call())?.status() == 200);
    let acknowledge =
        async |token: &str| http::post(&agent, "/v1/consumers/c", json!({ "token": token })).await;
    let (status, body) = acknowledge(list).await?;
    ensure!(status == 200 && body.contains(&format!("\"{token}\"")), "{body}");
    let (status, body) = acknowledge(placeholder::HEADER).await?;
    ensure!(status == 400 && body.contains("names no position"), "{body}");
    Ok(())
}

async fn wait_for_times_out(play: &Playground, header: &str) -> Result<()> {
    let reader = play.pg1().connect(Role::Reader).await?;
    let done = reader.execute("CALL plimsoll.wait_for($1, '300 ms')", &[&header]).await;
    let state = done.as_ref().err().and_then(tokio_postgres::Error::code);
    ensure!(state == Some(&SqlState::OBJECT_NOT_IN_PREREQUISITE_STATE), "{header}: {done:?}");
    Ok(())
}

async fn wait_for_sees_every_commit(play: &Playground, headers: &[&str]) -> Result<()> {
    let (source, reader) = (play.source()?, play.pg1().connect(Role::Reader).await?);
    reader.batch_execute("BEGIN READ ONLY").await?;
    for (id, header) in (10..).zip(headers) {
        sql::run(&source, &[&format!("INSERT INTO d.t VALUES ({id})")]).await?;
        reader.execute("CALL plimsoll.wait_for($1, '60 s')", &[header]).await?;
        expect(&reader, "SELECT max(id) FROM d.t", &[&id.to_string()]).await?;
    }
    let held = "SELECT 1 FROM pg_locks WHERE locktype = 'advisory' AND pid = pg_backend_pid()";
    expect(&reader, held, &[]).await?;

    let lock = play.pg1().connect(Role::Owner).await?;
    lock.batch_execute("BEGIN; LOCK d.t IN SHARE MODE").await?;
    sql::run(&source, &["INSERT INTO d.t VALUES (99)"]).await?;
    try_join_all(headers.iter().map(|header| wait_for_times_out(play, header))).await?;
    lock.batch_execute("COMMIT").await?;
    play.pg1().caught_up().await
}

/// The replicas have applied all that they know of, but cannot tell whether there is more.
async fn nothing_is_served_without_the_source(play: &Playground) -> Result<()> {
    let (agent, coordinator) = (play.server("s2")?.agent.http, play.coordinator()?);
    let mut session = sql::connect(&router(play)?).await?;
    subcommand(play, &["pause"]).await?;
    placeholder::is_served(&agent, &coordinator, placeholder::HEADER).await?;
    play.signal("s1-agent", Signal::Kill).await?;
    tokio::try_join!(
        placeholder::is_not_served(&agent, &coordinator, placeholder::HEADER),
        wait_for_times_out(play, placeholder::HEADER)
    )?;
    // As with a token, only the read waits.
    session.query_drop(format!("SET plimsoll_timestamp = '{}'", placeholder::HEADER)).await?;
    let read = format!("/* plimsoll: consistency=eventual max_wait=50ms */ {COUNT}");
    let done = session.query_drop(read).await;
    ensure!(format!("{done:?}").contains("PLM83"), "{done:?}");
    play.restart("s1-agent").await?;
    placeholder::is_served(&agent, &coordinator, placeholder::HEADER).await
}

/// The body and the header of the response.
async fn over_http(play: &Playground, header: &str, sql: &str) -> Result<(Value, String)> {
    let request = http::client().post(format!("http://{}/v1/query", play.router()?.http));
    let request =
        request.header("Plimsoll-Timestamp", header).header("Plimsoll-Consistency", "token");
    let body = json!({ "sql": sql });
    let mut response = tokio::task::spawn_blocking(move || request.send_json(body)).await??;
    let answer =
        response.headers().get("plimsoll-timestamp").map(|value| value.to_str().map(str::to_owned));
    let body: Value = response.body_mut().read_json()?;
    Ok((body.clone(), answer.context(body)??))
}

async fn one_playground_runs_the_example_on_two_engines(flavor: Flavor) -> Result<()> {
    let mut command = std::process::Command::new(PLIMSOLL);
    command.args(["playground", "--server", &format!("{flavor},postgresql"), "--clusters", "2"]);
    command.args(["--replicas", "1", "--routers", "2", "--max-clock-skew", "2ms"]);
    let mut play = plimsoll_driver::Playground::spawn(PLIMSOLL.as_ref(), command)?;
    play.usable().await?;
    let (file, root) = (play.home().join("ready.json"), env!("CARGO_MANIFEST_DIR"));
    let ready: Value = serde_json::from_slice(&std::fs::read(&file)?)?;
    for one in ready["clusters"].as_array().context("no clusters")? {
        ensure!(
            serde_json::from_value::<plimsoll_driver::ready::Ready>(one.clone())?.servers.len()
                == 2
        );
    }

    let [first, second] =
        [1, 2].map(|number| format!("{}/{number}/conf/coordinator-1.toml", play.dir().display()));
    let said = plimsoll(&["status", "--clusters", &format!("{first},{second}")]).await?;
    let lines: Vec<Vec<&str>> =
        said.lines().map(|line| line.split_whitespace().collect()).collect();
    ensure!(lines.len() == 3 && lines[2][0] == "playground-2" && lines[2][5] == "2ms", "{said}");
    refused(&["status", "--clusters", &format!("{first},{first}")], "twice").await?;
    let said =
        refused(&["status", "--clusters", &format!("{first},missing.toml")], "UNKNOWN").await?;
    ensure!(said.contains("playground-1"), "{said}");
    refused(
        &["tail", "--clusters", &format!("{first},{second}"), "--from", "latest"],
        "playground-2",
    )
    .await?;

    let mut example = Command::new(cache()?.join("examples-python/bin/python"));
    example.current_dir(root).env("PYTHONDONTWRITEBYTECODE", "1");
    example.env("NODE_PATH", cache()?.join("examples-node/node_modules"));
    example.args(["examples/services.py", "--ready-file"]).arg(file);
    let output = run(example, b"").await?;
    // It exits with 0 only if some reads without the header were stale, and none with it.
    ensure!(
        output.contains("Plimsoll-Timestamp: b.a") && output.ends_with("exit status: 0"),
        "{output}"
    );
    play.end().await
}
