//! DDL and account statements run on replicas as they did on the source. `s2` writes a binlog, `s3` does not.

mod accounts;
mod dump;
mod sessions;

use std::time::Duration;

use mysql_async::prelude::Queryable;
use mysql_async::{Conn, Row, from_value};

use crate::support::playground::Server;
use crate::support::{
    Context, Flavor, Playground, Result, bail, compare, ensure, http, on_both_flavors, sql, wait,
};

on_both_flavors! { #[long] statements_run_in_their_original_context }

const SOON: Duration = Duration::from_secs(90);

async fn statements_run_in_their_original_context(flavor: Flavor) -> Result<()> {
    let play = Playground::start(flavor).await?;
    let file = play.dir().join("conf").join("s2-agent.toml");
    // The last table is [agent.server].
    std::fs::write(&file, std::fs::read_to_string(&file)? + "replica_binlog = true\n")?;
    play.restart("s2-agent").await?;

    sessions::check(&play, flavor).await.context("sessions")?;
    accounts::check(&play, flavor).await.context("accounts")?;
    dump::slow_restore(&play).await.context("slow restore")?;
    dump::restore(&play, flavor).await.context("dump")?;
    let (ours, theirs) = (
        sql::gtids(&play.source()?, flavor).await?,
        sql::gtids(&play.server("s2")?, flavor).await?,
    );
    ensure!(ours == theirs, "s2 has transactions {theirs:?}, the source {ours:?}");
    dump::switch_over(&play).await.context("switchover")?;
    sessions::a_string_never_runs_as_a_statement(&play).await?;
    play.end().await
}

/// Runs statements in order. One that starts with `!` must fail.
async fn run(conn: &mut Conn, statements: &[impl AsRef<[u8]>]) -> Result<()> {
    for statement in statements.iter().map(AsRef::as_ref) {
        let failing = statement.strip_prefix(b"!");
        let done = conn.query_drop(failing.unwrap_or(statement)).await;
        ensure!(done.is_err() == failing.is_some(), "{}: {done:?}", statement.escape_ascii());
    }
    Ok(())
}

/// As [`compare::caught_up`], but fails at once with the alarm of a replica that has stopped.
async fn caught_up(play: &Playground) -> Result<()> {
    let token = http::token(&play.source()?.agent.http).await?;
    for replica in play.replicas()? {
        while http::applied(&replica.agent.http, &token, Duration::from_secs(2)).await.is_err() {
            let status = http::json(&replica.agent.http, "/v1/status").await?;
            let alarm = &status["alarms"]["applier"];
            if alarm["text"].as_str().is_some_and(|text| text.contains("has stopped")) {
                bail!("{}: {alarm}", replica.name);
            }
        }
    }
    Ok(())
}

async fn lines(server: &Server, query: &str) -> Result<Vec<String>> {
    let line = |row: Row| {
        let values = row.unwrap().into_iter().map(from_value::<Option<Vec<u8>>>);
        let values = values.map(|value| value.unwrap_or_default().escape_ascii().to_string());
        values.collect::<Vec<_>>().join("|")
    };
    let mut lines: Vec<String> = sql::rows(server, query).await?.into_iter().map(line).collect();
    lines.sort();
    Ok(lines)
}

/// Every replica catches up, and answers these queries as the source does.
async fn same(play: &Playground, queries: &[&str]) -> Result<()> {
    caught_up(play).await?;
    for query in queries {
        let ours = lines(&play.source()?, query).await?;
        for replica in play.replicas()? {
            let theirs = lines(&replica, query).await?;
            ensure!(
                ours == theirs,
                "{query}: {} has {theirs:?}, the source {ours:?}",
                replica.name
            );
        }
    }
    Ok(())
}
