//! A replica applies a backlog on several sessions, and its readers see only states that the source had (I8, I12).

use std::collections::BTreeSet;

use mysql_async::Conn;
use mysql_async::prelude::Queryable;

use super::backlog::backlog;
use super::compaction::{TABLES, USE, VALUES, change_of};
use crate::support::operator::SOON;
use crate::support::playground::Server;
use crate::support::random::Choices;
use crate::support::{
    Context, Flavor, Playground, Result, compare, ensure, http, on_both_flavors, on_one_flavor,
    sql, wait,
};

on_both_flavors! {
    #[long] every_snapshot_is_a_state_of_the_source,
    #[long_on_mysql] failed_runs_are_repeated,
}
on_one_flavor! { read_views, Mariadb, no_run_commits_while_a_read_view_may_be_opening }
on_one_flavor! { load, Mariadb, #[long] status_warns_while_a_replica_can_barely_keep_up }

const ORDERS: [&str; 6] = [
    "CREATE DATABASE shop",
    "CREATE TABLE shop.total (id INT PRIMARY KEY, n INT)",
    "CREATE TABLE shop.orders (id INT PRIMARY KEY, code VARCHAR(9) UNIQUE)",
    "CREATE TABLE shop.items (id INT, n INT, FOREIGN KEY (id) REFERENCES shop.orders (id) ON UPDATE CASCADE)",
    "CREATE TABLE shop.names (name VARCHAR(9) PRIMARY KEY)",
    "INSERT INTO shop.total VALUES (1, 0), (2, 0)",
];

/// How many runs were committed by further sessions, and how many were repeated.
async fn runs(replica: &Server) -> Result<[u64; 2]> {
    let (_, metrics) = http::get(&replica.agent.http, "/metrics").await?;
    Ok(["committed", "repeated"].map(|outcome| {
        let name = format!("plimsoll_apply_runs_total{{outcome=\"{outcome}\"}} ");
        metrics.lines().find_map(|line| line.strip_prefix(&name)?.parse().ok()).unwrap_or(0)
    }))
}

async fn every_snapshot_is_a_state_of_the_source(flavor: Flavor) -> Result<()> {
    let play = Playground::start_parallel(flavor, &["--replicas=1", "--witnesses=1"]).await?;
    let (mut source, replica) = (sql::connect(&play.source()?).await?, play.server("s2")?);
    source.query_drop(format!("CREATE DATABASE `My-shop`; {USE}")).await?;
    for (name, keys) in TABLES {
        source.query_drop(format!("CREATE TABLE {name} ({VALUES}, {keys}")).await?;
    }
    let sum =
        |(name, _)| format!("(SELECT IFNULL(SUM(CRC32(CONCAT_WS('|', id, k, v))), 0) FROM {name})");
    let state = format!("SELECT CONCAT_WS(' ', {})", TABLES.map(sum).join(","));
    let (mut choices, mut seen) =
        (Choices::new(&format!("parallel apply on {flavor:?}")), BTreeSet::new());
    let mut reader = sql::connect(&replica).await?;
    for (round, keys) in [6, 40, 12, 40, 6, 20].into_iter().enumerate() {
        compare::caught_up(&play).await?;
        reader.query_drop(USE).await?;
        let mut gate = sql::connect(&replica).await?;
        gate.query_drop("LOCK TABLES plimsoll.checkpoint READ").await?;
        let image = if round == 4 { "MINIMAL" } else { "FULL" };
        source.query_drop(format!("SET binlog_row_image = '{image}'")).await?;
        let states = write_at_random(&mut source, &state, keys, &mut choices).await?;
        gate.disconnect().await?;
        let began = std::time::Instant::now();
        loop {
            let found: String = reader.query_first(&state).await?.context("no row")?;
            ensure!(states.contains(&found), "round {round}: the source never had {found}");
            ensure!(began.elapsed() < SOON, "round {round}: the replica does not catch up");
            seen.insert(found.clone());
            if states.last() == Some(&found) {
                break;
            }
        }
        compare::all_equal(&play).await?;
    }
    let [committed, repeated] = runs(&replica).await?;
    println!("{} states seen, {committed} runs committed, {repeated} repeated", seen.len());
    ensure!(committed > 200 && seen.len() > 12, "{committed} runs, {} states", seen.len());
    play.end().await
}

/// Returns the state before, and that after each transaction.
async fn write_at_random(
    source: &mut Conn,
    state: &str,
    keys: u64,
    choices: &mut Choices,
) -> Result<Vec<String>> {
    let mut states = vec![source.query_first(state).await?.context("no row")?];
    for _ in 0..200 {
        source.query_drop("BEGIN").await?;
        for _ in 0..3 {
            let table = TABLES[choices.index(TABLES.len())].0;
            for statement in change_of(table, keys, choices) {
                match source.query_drop(&statement).await {
                    Err(mysql_async::Error::Server(error)) if error.state == "23000" => {}
                    done => done.context(statement)?,
                }
            }
        }
        source.query_drop("COMMIT").await?;
        states.push(source.query_first(state).await?.context("no row")?);
    }
    Ok(states)
}

fn orders(ids: std::ops::Range<u32>) -> Vec<String> {
    let order = |id| {
        format!(
            "BEGIN; INSERT INTO shop.orders VALUES ({id}, 'c{id}'); INSERT INTO shop.items VALUES ({id}, 1), ({id}, 2); \
             UPDATE shop.total SET n = n + 1 WHERE id = 1; COMMIT"
        )
    };
    ids.map(order).collect()
}

/// Restarts the replica's agent with this backlog.
async fn apply(play: &Playground, statements: &[Vec<String>]) -> Result<()> {
    backlog(play, &statements.iter().flatten().map(String::as_str).collect::<Vec<_>>()).await
}

async fn failed_runs_are_repeated(flavor: Flavor) -> Result<()> {
    let play = Playground::start_parallel(flavor, &["--replicas=1", "--witnesses=1"]).await?;
    let replica = play.server("s2")?;
    sql::run(&play.source()?, &ORDERS).await?;
    compare::caught_up(&play).await?;
    let reuse = |id| format!("REPLACE INTO shop.orders VALUES ({}, 'r{}')", 1000 + id, id % 7);
    apply(&play, &[orders(0..200), (0..100).map(reuse).collect()]).await?;
    compare::all_equal(&play).await?;
    let [committed, repeated] = runs(&replica).await?;
    ensure!(committed >= 200 && repeated == 0, "{committed} runs committed, {repeated} repeated");

    // Only the collation makes these keys equal.
    let name = |id: u32| {
        let name = if id.is_multiple_of(2) { "a" } else { "A" };
        format!(
            "BEGIN; DELETE FROM shop.names; INSERT INTO shop.names VALUES ('{name}{}'); COMMIT",
            id / 2
        )
    };
    apply(&play, &[(0..60).map(name).collect()]).await?;
    compare::all_equal(&play).await?;
    ensure!(runs(&replica).await?[1] > 0, "no conflict was missed");

    Box::pin(a_local_lock_is_named(&play)).await.context("a local lock")?;
    Box::pin(a_further_session_is_killed(&play)).await.context("KILL")?;
    ensure!(!play.words("s2-agent").contains("the applier has stopped"));
    play.end().await
}

/// MariaDB can show a reader the later of two commits without the earlier, if both fall into the opening of its view.
async fn no_run_commits_while_a_read_view_may_be_opening(flavor: Flavor) -> Result<()> {
    let play = Playground::start_parallel(flavor, &["--replicas=1", "--witnesses=1"]).await?;
    let replica = play.server("s2")?;
    sql::run(&play.source()?, &ORDERS).await?;
    compare::caught_up(&play).await?;
    // A statement that goes on, and whose state does not say why.
    let (mut holder, mut reader) = (sql::connect(&replica).await?, sql::connect(&replica).await?);
    let lock = "SELECT n FROM shop.total WHERE id = 2 FOR UPDATE";
    holder.query_drop(format!("BEGIN; {lock}")).await?;
    reader.query_drop("SET innodb_lock_wait_timeout = 600").await?;
    let reading = tokio::spawn(async move { reader.query_drop(lock).await });
    apply(&play, &[orders(0..24)]).await?;
    compare::caught_up(&play).await?;
    let [committed, repeated] = runs(&replica).await?;
    ensure!(committed == 0 && repeated > 0, "{committed} runs committed, {repeated} repeated");

    holder.disconnect().await?;
    reading.await??;
    apply(&play, &[orders(24..48)]).await?;
    compare::all_equal(&play).await?;
    ensure!(runs(&replica).await?[0] > 0, "no run commits without a reader");
    play.end().await
}

/// A local transaction blocks one run in the middle of a backlog. Those before it commit.
async fn block(play: &Playground, first: u32) -> Result<Conn> {
    let mut local = sql::connect(&play.server("s2")?).await?;
    local.query_drop("BEGIN; SELECT * FROM shop.total WHERE id = 2 FOR UPDATE").await?;
    let blocked = vec!["UPDATE shop.total SET n = n + 1 WHERE id = 2".to_owned()];
    apply(play, &[orders(first..first + 30), blocked, orders(first + 30..first + 60)]).await?;
    Ok(local)
}

async fn a_local_lock_is_named(play: &Playground) -> Result<()> {
    let (replica, local) = (play.server("s2")?, block(play, 200).await?);
    wait::until("the alarm names the session", SOON, async || {
        let status = http::json(&replica.agent.http, "/v1/status").await?.to_string();
        ensure!(status.contains(&format!("held by session {} ", local.id())), "{status}");
        Ok(())
    })
    .await?;
    ensure!(sql::number(&replica, "SELECT COUNT(*) FROM shop.items").await? == 2 * 230);
    local.disconnect().await?;
    compare::all_equal(play).await
}

async fn a_further_session_is_killed(play: &Playground) -> Result<()> {
    let replica = play.server("s2")?;
    apply(play, &[orders(300..900)]).await?;
    let mut killer = sql::connect(&replica).await?;
    let mut killed = 0;
    while sql::number(&replica, "SELECT n FROM shop.total WHERE id = 1").await? < 860 {
        let lock = format!("SELECT IS_USED_LOCK('plimsoll.applier.{}')", killed % 4);
        if let Some(Some(id)) = killer.query_first::<Option<u64>, _>(lock).await? {
            killed += u32::from(killer.query_drop(format!("KILL {id}")).await.is_ok());
        }
    }
    ensure!(killed > 0, "no session was killed");
    compare::all_equal(play).await
}

async fn status_warns_while_a_replica_can_barely_keep_up(flavor: Flavor) -> Result<()> {
    let play = Playground::start_with(flavor, &["--replicas=1", "--witnesses=1"]).await?;
    let (mut source, replica) = (sql::connect(&play.source()?).await?, play.server("s2")?);
    let warns = async || -> Result<bool> {
        Ok(http::json(&replica.agent.http, "/v1/status").await?.to_string().contains("PLM539"))
    };
    // Without a key, the source scans the table once for a statement, and the replica once for each row.
    let table = "CREATE DATABASE shop; USE shop; \
        CREATE TABLE stock (id INT, n INT); INSERT INTO stock SELECT seq, 0 FROM seq_1_to_5000";
    source.query_drop(table).await?;
    let began = std::time::Instant::now();
    while !warns().await? {
        ensure!(began.elapsed() < 2 * SOON, "no warning");
        source.query_drop("UPDATE stock SET n = n + 1 WHERE id > 4900").await?;
        // Some transactions always wait, but only for seconds.
        let written = "SELECT n FROM shop.stock WHERE id = 5000";
        let written_at_source: u64 = source.query_first(written).await?.context("no row")?;
        wait::until("the replica follows", SOON, async || {
            ensure!(sql::number(&replica, written).await? + 40 >= written_at_source);
            Ok(())
        })
        .await?;
    }
    compare::all_equal(&play).await?;
    wait::until("the warning ends", SOON, async || {
        ensure!(!warns().await?);
        Ok(())
    })
    .await?;
    play.end().await
}
