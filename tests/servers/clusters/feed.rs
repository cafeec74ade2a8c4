//! The merged feed: resuming, and a cluster that is down.

use serde_json::Value;

use super::{json_lines, list, refused, tail};
use crate::support::operator::{self, SOON};
use crate::support::{
    Context, Flavor, Playground, Result, Signal, ensure, http, on_one_flavor, sql, wait,
};

on_one_flavor!(mariadb, Mariadb, it_resumes_and_names_a_cluster_that_is_down it_leaves_an_agent_that_is_frozen);

fn ids(output: &str) -> Vec<u64> {
    json_lines(output)
        .unwrap_or_default()
        .iter()
        .filter_map(|line| line["after"]["id"].as_u64())
        .collect()
}

/// Whether the last line says that the feed is consistent after this row.
fn ends_with(id: u64) -> impl Fn(&str) -> bool {
    move |output| {
        ids(output).last() == Some(&id)
            && output.ends_with('\n')
            && output.lines().last().is_some_and(|line| line.contains("resolved"))
    }
}

async fn it_resumes_and_names_a_cluster_that_is_down(flavor: Flavor) -> Result<()> {
    let options = ["--max-clock-skew", "1ms"];
    let (x, y) = (
        Playground::start_pair(flavor, &options).await?,
        Playground::start_pair(flavor, &options).await?,
    );
    let both = [&x, &y];
    let insert = async |play: &Playground, id: u64| {
        sql::run(&play.source()?, &[&format!("INSERT INTO d.t VALUES ({id})")]).await
    };
    for (play, id) in both.into_iter().zip(1..) {
        sql::run(&play.source()?, &["CREATE DATABASE d", "CREATE TABLE d.t (id INT KEY)"]).await?;
        insert(play, id).await?;
    }
    let token = http::token(&x.source()?.agent.http).await?;
    refused(&["tail", "--clusters", &list(&both)?, "--from", &token], "timestamp:TIME").await?;
    refused(&["tail", "--clusters", &list(&both)?, "--consumer", "new"], "is new").await?;

    let mut first = tail(&both, "first", &["--consumer", "c", "--from", "latest"])?;
    for play in both {
        operator::status(play, "the consumer exists", |now| now["consumers"][0]["name"] == "c")
            .await?;
    }
    insert(&y, 3).await?;
    let resolved = json_lines(&first.output(ends_with(3)).await?)?.pop().context("no line")?;
    insert(&x, 4).await?;
    let output = first.output(ends_with(4)).await?;
    ensure!(ids(&output) == [3, 4], "{output}");
    let schema: Value = serde_json::from_str(include_str!("../../../schemas/change.schema.json"))?;
    for (line, play) in
        json_lines(&output)?.iter().filter(|line| line["op"] == "insert").zip([&y, &x])
    {
        crate::support::schema::check(&schema, line)?;
        ensure!(line["cluster"] == play.coordinator()?, "{line}");
        wait::until("it is acknowledged", SOON, async || {
            let known: Value = http::json(&play.source()?.agent.http, "/v1/consumers").await?;
            ensure!(
                known["consumers"][0]["acknowledged"].as_u64() >= line["lsn"].as_u64(),
                "{known}"
            );
            Ok(())
        })
        .await?;
    }
    drop(first);

    insert(&y, 5).await?;
    let mut by_name = tail(&both, "by-name", &["--consumer", "c"])?;
    let mut by_time =
        tail(&both, "by-time", &["--from", resolved["from"].as_str().context("no from")?])?;
    by_name.output(ends_with(5)).await?;
    by_time.output(ends_with(5)).await?;
    let agents = ["s1-agent", "s2-agent"];
    operator::stop(&y, &agents, Signal::Kill).await?;
    insert(&x, 6).await?;
    wait::until("Y is named", SOON, async || {
        let said = std::fs::read_to_string(x.dir().join("by-name.err"))?;
        ensure!(
            said.contains(&format!("cluster {} holds the feed back", y.coordinator()?)),
            "{said}"
        );
        Ok(())
    })
    .await?;
    ensure!(ids(&by_name.output(|_| true).await?) == [5]);
    operator::start(&y, &agents).await?;
    insert(&y, 7).await?;
    ensure!(ids(&by_name.output(ends_with(7)).await?) == [5, 6, 7]);
    ensure!(ids(&by_time.output(ends_with(7)).await?) == [4, 5, 6, 7]);
    tokio::try_join!(x.end(), y.end()).map(drop)
}

async fn it_leaves_an_agent_that_is_frozen(flavor: Flavor) -> Result<()> {
    let play = Playground::start_with_witness(flavor, &[]).await?;
    let schema =
        ["CREATE DATABASE d", "CREATE TABLE d.t (id INT KEY)", "INSERT INTO d.t VALUES (1)"];
    sql::run(&play.source()?, &schema).await?;
    let mut feed = tail(&[&play], "feed", &["--from", "earliest"])?;
    feed.output(ends_with(1)).await?;
    play.signal("witness-1", Signal::Stop).await?;
    sql::run(&play.source()?, &["INSERT INTO d.t VALUES (2)"]).await?;
    ensure!(ids(&feed.output(ends_with(2)).await?) == [1, 2]);
    let said = std::fs::read_to_string(play.dir().join("feed.err"))?;
    ensure!(said.contains("has sent nothing"), "{said}");
    play.signal("witness-1", Signal::Continue).await?;
    play.end().await
}
