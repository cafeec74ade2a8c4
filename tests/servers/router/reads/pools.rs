//! A read sees every write that the router has acknowledged, unless another default level is configured.

use mysql_async::prelude::Queryable;
use mysql_async::{ChangeUserOpts, Conn};
use serde_json::{Value, json};

use super::tokens::status;
use crate::servers::router::{STEP_TIMEOUT, connect};
use crate::support::playground::Router;
use crate::support::{Context, Playground, Result, Signal, compare, ensure, http, sql, wait};

pub const TABLE: &str = "CREATE TABLE d.pooled (id INT PRIMARY KEY)";
const COUNT: &str = "SELECT COUNT(*) FROM d.pooled";

/// Restarts the router with other defaults.
pub async fn every_connection_sees_every_acknowledged_write(play: &Playground) -> Result<()> {
    let router = play.router()?;
    sql::run(&play.source()?, &["CREATE DATABASE d", TABLE]).await?;
    let paused = pause_replica(play).await?;
    writes_are_seen(&router, 0).await?;
    defaults_are_configurable(play).await?;
    paused.disconnect().await?;
    let mut conn = connect(&router).await?;
    conn.query_drop("SET plimsoll_consistency = 'session'").await?;
    conn.query_drop("DELETE FROM d.pooled").await?;
    wait::until("reads return to the replica", STEP_TIMEOUT, async || {
        ensure!(conn.query_first(COUNT).await? == Some(0), "the DELETE is missing");
        ensure!(status(&mut conn, "last_statement_at").await? == "s2", "still at the source");
        Ok(())
    })
    .await
}

/// The replica answers reads, and applies nothing until the connection ends.
pub async fn pause_replica(play: &Playground) -> Result<Conn> {
    compare::caught_up(play).await?;
    let mut conn = sql::connect(&play.server("s2")?).await?;
    conn.query_drop("LOCK TABLES d.pooled READ").await?;
    Ok(conn)
}

/// Adds two rows to the `rows` that are there, one over each protocol, and reads them in every other way.
pub async fn writes_are_seen(router: &Router, rows: u64) -> Result<()> {
    let (mut writer, mut pooled) = (connect(router).await?, connect(router).await?);
    let mut reporter = connect(router).await?;
    for rows in [rows + 1, rows + 2] {
        // Its snapshot is taken by its first read.
        reporter.query_drop("START TRANSACTION READ ONLY").await?;
        let insert = format!("INSERT INTO d.pooled VALUES ({rows})");
        if rows % 2 == 1 {
            writer.query_drop(insert).await?;
        } else {
            over_http(router, &insert).await?;
        }
        // This one asks the source for nothing when it connects.
        let silent = crate::servers::router::options(router)
            .max_allowed_packet(Some(1 << 20))
            .wait_timeout(Some(60));
        let found = [
            Some(count_over_http(router).await?),
            sql::open(silent).await?.query_first(COUNT).await?,
            pooled.query_first(COUNT).await?,
            reporter.query_first(COUNT).await?,
        ];
        ensure!(
            found == [Some(rows); 4],
            "HTTP, new, pooled and read-only see {found:?} of {rows}"
        );
        reporter.query_drop("COMMIT").await?;
    }
    Ok(())
}

async fn over_http(router: &Router, statement: &str) -> Result<Value> {
    let (code, body) = http::post(&router.http, "/v1/query", json!({ "sql": statement })).await?;
    ensure!(code == 200, "{statement}: {code} {body}");
    Ok(serde_json::from_str(&body)?)
}

async fn count_over_http(router: &Router) -> Result<u64> {
    let answer = over_http(router, COUNT).await?;
    Ok(answer["rows"][0][0].as_str().with_context(|| answer.to_string())?.parse()?)
}

/// The replica is paused with an empty table, and the source has two rows.
async fn defaults_are_configurable(play: &Playground) -> Result<()> {
    let (router, file) = (play.router()?, play.dir().join("conf/router-1.toml"));
    let text = std::fs::read_to_string(&file)?;
    let users = text.lines().find(|line| line.starts_with("users = ")).context("no users")?;
    let first = users.trim_start_matches("users = [").trim_end_matches("}]");
    let second = first.replace("name = ", "name = \"other\", server_user = ");
    let levels = format!("users = [{first}, consistency = \"eventual\" }}, {second}}}]");
    std::fs::write(&file, text.replace(users, &levels).replace("consistency = \"session\"\n", ""))?;
    play.signal("router-1", Signal::Kill).await?;
    play.restart("router-1").await?;
    let mut conn =
        wait::until("the router is back", STEP_TIMEOUT, async || connect(&router).await).await?;
    conn.query_drop("INSERT INTO d.pooled VALUES (3)").await?;
    wait::until("an eventual read is stale on both protocols", STEP_TIMEOUT, async || {
        let found = (conn.query_first(COUNT).await?, count_over_http(&router).await?);
        ensure!(found == (Some(0), 0), "{found:?}");
        Ok(())
    })
    .await?;
    conn.query_drop("SET plimsoll_consistency = 'session'").await?;
    conn.reset().await?;
    ensure!(status(&mut conn, "consistency").await? == "eventual", "after a reset");
    conn.change_user(ChangeUserOpts::default().with_user(Some("other".to_owned()))).await?;
    sql::run(&play.source()?, &["INSERT INTO d.pooled VALUES (4)"]).await?;
    ensure!(status(&mut conn, "consistency").await? == "strong", "after a change of user");
    ensure!(conn.query_first(COUNT).await? == Some(4), "a strong read misses a direct write");
    Ok(())
}
