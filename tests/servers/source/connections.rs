//! An agent's connections: how few it holds, and that it gets them at a server full of waiting COMMITs.

use std::time::{Duration, Instant};

use mysql_async::prelude::Queryable;
use tokio::task::JoinSet;

use crate::support::operator::{self, SOON};
use crate::support::{
    Context, Flavor, Playground, Result, Signal, bail, compare, ensure, on_both_flavors, sql, wait,
};

on_both_flavors! {
    an_agent_returns_to_a_server_full_of_waiting_commits,
    #[long_on_mysql] an_idle_agent_holds_few_connections_and_sends_few_statements,
}

/// Small, so that it fills quickly; the agent's own sessions are among them.
const CONNECTIONS: u32 = 24;

async fn an_agent_returns_to_a_server_full_of_waiting_commits(flavor: Flavor) -> Result<()> {
    let play = Playground::start_with_witness(flavor, &[]).await?;
    let source = play.source()?;
    let limit = format!("SET GLOBAL max_connections = {CONNECTIONS}");
    sql::run(&source, &["CREATE DATABASE m", "CREATE TABLE m.t (id INT PRIMARY KEY)", &limit])
        .await?;
    compare::caught_up(&play).await?;
    for name in ["s2-agent", "witness-1"] {
        play.signal(name, Signal::Stop).await?;
    }
    let mut looking = sql::connect(&source).await?;
    let mut commits = JoinSet::new();
    let mut count = 0_u64;
    loop {
        let mut conn = match sql::connect(&source).await {
            Ok(conn) => conn,
            Err(error) if format!("{error:#}").contains("1040") => break,
            Err(error) => return Err(error),
        };
        ensure!(count < 10 * u64::from(CONNECTIONS), "the server never fills");
        let insert = format!("INSERT INTO m.t VALUES ({count})");
        commits.spawn(async move { conn.query_drop(insert).await });
        count += 1;
    }
    ensure!(count >= 5, "only {count} connections fitted");
    wait::until("every COMMIT waits", Duration::from_secs(20), async || {
        let query = "SELECT COUNT(*) FROM information_schema.processlist WHERE info LIKE 'INSERT INTO m.t %'";
        let waiting: Option<u64> = looking.query_first(query).await?;
        ensure!(waiting == Some(count), "{waiting:?} of {count}");
        Ok(())
    })
    .await?;

    play.signal("s1-agent", Signal::Kill).await?;
    play.restart("s1-agent").await?;
    for name in ["s2-agent", "witness-1"] {
        play.signal(name, Signal::Continue).await?;
    }
    let all = async {
        while let Some(commit) = commits.join_next().await {
            commit?.context("a COMMIT that waited failed")?;
        }
        anyhow::Ok(())
    };
    match tokio::time::timeout(Duration::from_secs(60), all).await {
        Ok(returned) => returned?,
        Err(_) => bail!("{} of {count} COMMITs still wait", commits.len()),
    }
    looking.disconnect().await?;
    ensure!(sql::number(&source, "SELECT COUNT(*) FROM m.t").await? == count, "rows are missing");
    compare::all_equal(&play).await?;
    play.end().await
}

async fn an_idle_agent_holds_few_connections_and_sends_few_statements(
    flavor: Flavor,
) -> Result<()> {
    const OTHERS: &str = "SELECT COUNT(*) FROM information_schema.PROCESSLIST \
                          WHERE ID <> CONNECTION_ID() AND USER NOT IN ('system user', 'event_scheduler')";
    const COUNTERS: &str = "SHOW GLOBAL STATUS WHERE Variable_name IN ('Connections', 'Questions')";
    let play = Playground::start_pair(flavor, &[]).await?;
    operator::protected(&play, "").await?;
    let check = async |name: &str, limit: u64, logins_max: u64, rate_max: f64| {
        let mut conn = sql::connect(&play.server(name)?).await?;
        // The sessions of the start are closed after some idle seconds. A slow machine only lowers the rate.
        wait::until(&format!("the agent of {name} is idle"), 2 * SOON, async || {
            let held: Option<u64> = conn.query_first(OTHERS).await?;
            ensure!(held <= Some(limit), "{held:?} connections, not {limit}");
            let began = Instant::now();
            let before: Vec<(String, u64)> = conn.query(COUNTERS).await?;
            tokio::time::sleep(Duration::from_secs(6)).await;
            let after: Vec<(String, u64)> = conn.query(COUNTERS).await?;
            let (logins, statements) = (after[0].1 - before[0].1, after[1].1 - before[1].1 - 1);
            let rate = statements as f64 / began.elapsed().as_secs_f64();
            ensure!(
                logins <= logins_max && rate <= rate_max,
                "{logins} logins, {rate:.1} statements a second"
            );
            Ok(())
        })
        .await
    };
    // The source's health check logs in every 4 s.
    tokio::try_join!(check("s1", 7, 2, 18.0), check("s2", 3, 0, 15.0))?;
    play.end().await
}
