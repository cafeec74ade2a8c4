//! Routers, agents, the coordinator and `wait_for` take their own entry from a list of tokens.

use std::time::Duration;

use mysql_async::prelude::Queryable;
use serde_json::{Value, json};
use tokio::process::Command;

use super::{refused, router};
use crate::servers::router::clients::{cache, run};
use crate::servers::router::header::forged;
use crate::support::operator::plimsoll;
use crate::support::playground::PLIMSOLL;
use crate::support::postgres::Role;
use crate::support::{
    Context, Family, Playground, Result, compare, ensure, http, on_one_family, sql,
};

on_one_family!(mariadb, Mariadb, each_reader_takes_its_own_entry one_playground_runs_the_example_on_two_engines);

const COUNT: &str = "SELECT COUNT(*) FROM d.t";

async fn each_reader_takes_its_own_entry(family: Family) -> Result<()> {
    let play =
        Playground::start_with_postgres(family, &["--replicas", "1", "--routers", "1"]).await?;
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

    for (header, expected) in
        [(&format!("c.{old}.{other}"), 0), (&listed, 1), (&unlisted, 1), (&too_long, 1)]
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
    for header in [&listed, &unlisted, &too_long] {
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
    for header in [&unlisted, &too_long] {
        let error = reader.execute("CALL plimsoll.wait_for($1)", &[header]).await.err();
        let chosen =
            http::get(&play.coordinator()?, &format!("/v1/replica?after={header}")).await?;
        for said in [format!("{error:?}"), wait(header).await?.1, chosen.1] {
            ensure!(said.contains("the list has no token of this cluster"), "{said}");
        }
    }
    lock.disconnect().await?;
    http::applied(&replica.agent.http, &answer, Duration::from_secs(25)).await?;
    play.end().await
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

async fn one_playground_runs_the_example_on_two_engines(family: Family) -> Result<()> {
    let mut command = std::process::Command::new(PLIMSOLL);
    command.args(["playground", "--server", &format!("{family},postgresql"), "--clusters", "2"]);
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
