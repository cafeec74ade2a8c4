//! A switchover holds back accounts that bypass `read_only`. A failover costs no statement that writes nothing.

use std::sync::Arc;
use std::sync::atomic::{AtomicBool, AtomicU64, Ordering::SeqCst};
use std::time::Duration;

use mysql_async::Error;
use mysql_async::prelude::Queryable;
use serde_json::json;
use tokio::task::JoinSet;

use super::{STEP_TIMEOUT, connect};
use crate::servers::failover::follows;
use crate::support::operator::{promotable, subcommand};
use crate::support::playground::Router;
use crate::support::{
    Context, Flavor, Playground, Result, Signal, ensure, http, on_both_flavors, sql, wait,
};

on_both_flavors!(privileged_clients_follow_the_source);

const INSERT: &str = "INSERT INTO p.t VALUES ()";

async fn privileged_clients_follow_the_source(flavor: Flavor) -> Result<()> {
    let play =
        Playground::start_with_witness(flavor, &["--routers", "1", "--promote", "auto"]).await?;
    let schema = [
        "CREATE DATABASE p",
        "CREATE TABLE p.t (id INT AUTO_INCREMENT PRIMARY KEY)",
        &format!("CREATE PROCEDURE p.late() BEGIN DO GET_LOCK('late', 600); {INSERT}; END"),
    ];
    sql::run(&play.source()?, &schema).await?;
    promotable(&play, "s2").await?;
    a_running_procedure_prevents_the_switchover(&play).await?;
    writers_get_no_error(&play).await?;
    follows(&play, "s1").await?;
    promotable(&play, "s1").await?;
    statements_that_write_nothing_are_retried(&play).await?;
    play.end().await
}

async fn waiting_for_locks(play: &Playground, server: &str, count: usize) -> Result<()> {
    let look = "SELECT COUNT(*) FROM information_schema.processlist \
                WHERE state = 'User lock' AND user = 'player'";
    wait::until("the statements wait", STEP_TIMEOUT, async || {
        ensure!(sql::number(&play.server(server)?, look).await? == count as u64, "not yet");
        Ok(())
    })
    .await
}

async fn a_running_procedure_prevents_the_switchover(play: &Playground) -> Result<()> {
    let (mut holder, mut conn) =
        (sql::connect(&play.source()?).await?, connect(&play.router()?).await?);
    holder.query_drop("DO GET_LOCK('late', 0)").await?;
    let call = tokio::spawn(async move { conn.query_drop("CALL p.late()").await });
    waiting_for_locks(play, "s1", 1).await?;
    let refused = subcommand(play, &["switchover", "--to", "s2"]).await;
    ensure!(
        refused.as_ref().is_err_and(|e| e.to_string().contains("through the router")),
        "{refused:?}"
    );
    holder.disconnect().await?;
    call.await??;
    Ok(connect(&play.router()?).await?.query_drop("DELETE FROM p.t").await?)
}

#[derive(Default)]
struct Load {
    written: AtomicU64,
    stop: AtomicBool,
}

async fn write(router: Router, kind: u8, load: Arc<Load>) -> Result<()> {
    let mut conn = connect(&router).await?;
    conn.query_drop("SET plimsoll_max_wait='60s'").await?;
    while !load.stop.load(SeqCst) {
        match kind {
            0 => conn.query_drop(INSERT).await?,
            1 => conn.exec_drop(INSERT, ()).await?,
            2 => conn.query_drop(format!("BEGIN; {INSERT}; COMMIT")).await?,
            _ => {
                let sql = format!("/* plimsoll: max_wait=60s */ {INSERT}");
                let answer = http::post(&router.http, "/v1/query", json!({ "sql": sql })).await?;
                ensure!(answer.0 == 200, "{answer:?}");
            }
        }
        load.written.fetch_add(1, SeqCst);
        tokio::time::sleep(Duration::from_millis(5)).await;
    }
    Ok(())
}

async fn writers_get_no_error(play: &Playground) -> Result<()> {
    let (router, load, mut writers) = (play.router()?, Arc::new(Load::default()), JoinSet::new());
    let mut open = connect(&router).await?;
    open.query_drop(format!("BEGIN; {INSERT}")).await?;
    for kind in 0..4 {
        writers.spawn(write(router.clone(), kind, load.clone()));
    }
    let progress = async || {
        let goal = load.written.load(SeqCst) + 20;
        wait::until("the writers go on", STEP_TIMEOUT, async || {
            (load.written.load(SeqCst) >= goal).then_some(()).context("not yet")
        })
        .await
    };
    progress().await?;
    // On a busy machine the target may lag, which must not cost a client an error either.
    wait::until("the switchover", STEP_TIMEOUT, async || {
        subcommand(play, &["switchover", "--to", "s2"]).await
    })
    .await?;
    let late = open.query_drop("COMMIT").await;
    ensure!(matches!(&late, Err(Error::Server(e)) if e.code == 1213), "{late:?}");
    let progressed = progress().await;
    load.stop.store(true, SeqCst);
    writers.join_all().await.into_iter().collect::<Result<()>>().and(progressed)?;
    let rows = sql::number(&play.server("s2")?, "SELECT COUNT(*) FROM p.t").await?;
    ensure!(rows == load.written.load(SeqCst), "{rows} rows of {:?}", load.written);
    Ok(())
}

async fn statements_that_write_nothing_are_retried(play: &Playground) -> Result<()> {
    // The locks keep them at the source until it dies.
    let statements = [
        "SELECT @@sql_mode, GET_LOCK('a', 600)",
        "SET SESSION div_precision_increment = GET_LOCK('b', 600)",
        "/*!40101 SET @c = GET_LOCK('c', 600) */",
    ];
    let (router, mut clients) = (play.router()?, JoinSet::new());
    let mut holder = sql::connect(&play.server("s2")?).await?;
    holder
        .query_drop("DO GET_LOCK('a', 0), GET_LOCK('b', 0), GET_LOCK('c', 0), GET_LOCK('d', 0)")
        .await?;
    for sql in statements {
        let mut conn = connect(&router).await?;
        conn.query_drop("SET plimsoll_max_wait='60s'").await?;
        clients.spawn(async move { conn.query_drop(sql).await.context(sql) });
    }
    clients.spawn(async move {
        let sql = "/* plimsoll: max_wait=60s */ SELECT GET_LOCK('d', 600)";
        let answer = http::post(&router.http, "/v1/query", json!({ "sql": sql })).await?;
        ensure!(answer.0 == 200, "{answer:?}");
        Ok(())
    });
    waiting_for_locks(play, "s2", clients.len()).await?;
    play.signal("s2", Signal::Kill).await?;
    clients.join_all().await.into_iter().collect()
}
