//! Plimsoll's sessions work whatever the servers' global variables are, and a change of source moves semi-sync,
//! scheduled events, metrics and the router's sessions with it.

use mysql_async::prelude::{FromRow, Queryable};
use serde_json::json;

use super::changes::as_an_application;
use super::held_state;
use crate::servers::failover::{follows, succeeded};
use crate::support::operator::{SOON, promotable, subcommand};
use crate::support::playground::Server;
use crate::support::{
    Context, Flavor, Playground, Result, Signal, compare, ensure, http, on_both_flavors, sql,
    verify, wait,
};

on_both_flavors! {
    #[long_on_mysql] unusual_globals_change_nothing,
    #[long_on_mysql] a_change_of_source_resets_the_old_role,
}

/// The rows of the last statement, in a session with the usual settings.
async fn query<T: FromRow + Send + 'static>(
    server: &Server,
    statements: &[&str],
) -> Result<Vec<T>> {
    let mut conn = sql::connect(server).await?;
    conn.query_drop(
        "SET autocommit=1, sql_select_limit=1000, sql_big_selects=1, sql_mode=0, NAMES utf8mb4",
    )
    .await?;
    conn.query_drop("SET SESSION TRANSACTION READ WRITE").await?;
    let mut rows = Vec::new();
    for statement in statements {
        rows = conn
            .query(*statement)
            .await
            .with_context(|| format!("{}: {statement}", server.name))?;
    }
    Ok(rows)
}

async fn unusual_globals_change_nothing(flavor: Flavor) -> Result<()> {
    let arguments = ["--replicas", "1", "--witnesses", "1", "--routers", "1"];
    let play = Playground::start_with(flavor, &arguments).await?;
    let (s1, s2) = (play.server("s1")?, play.server("s2")?);
    let setup = [
        "CREATE DATABASE d",
        "USE d",
        "CREATE TABLE t (id INT PRIMARY KEY)",
        "CREATE PROCEDURE unfinished() BEGIN START TRANSACTION; INSERT INTO t VALUES (9); END",
        "CREATE PROCEDURE fails_late() BEGIN SELECT 1; INSERT INTO t VALUES (NULL); END",
        "CREATE DATABASE e CHARACTER SET latin1",
        "USE e",
        "ALTER DATABASE CHARACTER SET cp1251",
    ];
    sql::run(&s1, &setup).await?;
    compare::caught_up(&play).await?;
    let altered = "SELECT schema_name FROM information_schema.schemata WHERE default_character_set_name = 'cp1251'";
    let altered: Vec<String> = sql::rows(&s2, altered).await?;
    ensure!(altered == ["e"], "ALTER DATABASE without a name changed {altered:?}");

    let own: &[&str] = match flavor {
        Flavor::Mariadb => {
            &["sql_mode='ORACLE,EMPTY_STRING_IS_NULL'", "idle_transaction_timeout=1"]
        }
        Flavor::Mysql => &["sql_mode='ANSI,NO_BACKSLASH_ESCAPES'", "sql_require_primary_key=1"],
    };
    let common = [
        "autocommit=0",
        "completion_type='RELEASE'",
        "sql_select_limit=1",
        "sql_safe_updates=1",
        "max_join_size=10",
        "time_zone='+05:30'",
        "default_storage_engine=MyISAM",
        "init_connect='START TRANSACTION'",
        "TRANSACTION ISOLATION LEVEL SERIALIZABLE, READ ONLY",
    ];
    let mut admins = [sql::connect(&s1).await?, sql::connect(&s2).await?];
    // Privileged accounts skip init_connect.
    as_an_application(&s1, flavor).await?;
    if flavor == Flavor::Mariadb {
        sql::run(&s1, &[&format!("REVOKE SUPER, CONNECTION ADMIN ON *.* FROM '{}'@'%'", s1.user)])
            .await?;
    }
    for admin in &mut admins {
        for setting in own.iter().chain(&common) {
            admin.query_drop(format!("SET GLOBAL {setting}")).await?;
        }
    }

    let at = play.router()?.http;
    let post = async |sql: &str| http::post(&at, "/v1/query", json!({ "sql": sql })).await;
    for (round, (from, to)) in [("s1", "s2"), ("s2", "s1")].into_iter().enumerate() {
        promotable(&play, to).await?;
        let failure = subcommand(&play, &["switchover", "--to", to]).await.err();
        let said = failure.map(|error| error.to_string()).unwrap_or_default();
        let expected = format!("{to} is the source, but transaction_read_only is on");
        ensure!(said.contains(&expected), "{said}");
        follows(&play, from).await?;
        let answer = post(&format!("INSERT INTO d.t VALUES ({round})")).await?;
        ensure!(answer.0 == 200, "{answer:?}");
    }
    for (call, status) in [("CALL d.unfinished()", 409), ("CALL d.fails_late()", 422)] {
        let answer = post(call).await?;
        ensure!(answer.0 == status, "{call}: {answer:?}");
    }
    let answer = post("SELECT /* plimsoll: consistency=strong */ id FROM d.t").await?;
    ensure!(answer.1.contains("[[0],[1]]"), "{answer:?}");
    verify::equal(&play).await?;
    let ids: Vec<u32> = query(&s2, &["SELECT id FROM d.t"]).await?;
    ensure!(ids == [0, 1], "{ids:?}");
    play.end().await
}

const DEFINITIONS: &str = "SELECT CONCAT_WS(' ', event_name, definer, sql_mode, time_zone, character_set_client, \
    collation_connection, status) FROM information_schema.events WHERE event_name <> 'once' ORDER BY 1";
const ENABLED: &str = "SELECT COUNT(*) FROM information_schema.events WHERE status = 'ENABLED'";

async fn a_change_of_source_resets_the_old_role(flavor: Flavor) -> Result<()> {
    let arguments = ["--replicas", "1", "--witnesses", "1", "--routers", "1"];
    let play = Playground::start_with(flavor, &arguments).await?;
    let (s1, s2) = (play.server("s1")?, play.server("s2")?);
    let setup = [
        "CREATE DATABASE d",
        "CREATE TABLE d.ticks (server INT)",
        "CREATE USER owner@localhost",
        "GRANT ALL ON d.* TO owner@localhost",
        "SET sql_mode='ANSI_QUOTES', time_zone='+03:00', NAMES latin1",
        "CREATE DEFINER=owner@localhost EVENT d.\"tické\" ON SCHEDULE EVERY 1 SECOND DO \
         INSERT INTO d.\"ticks\" VALUES (@@server_id)",
        "CREATE EVENT d.off ON SCHEDULE EVERY 1 SECOND DISABLE DO INSERT INTO d.ticks VALUES (0)",
    ];
    sql::run(&s1, &setup).await?;
    let defined: Vec<String> = sql::rows(&s1, DEFINITIONS).await?;
    metrics_are_of_role(&s1, &s2).await?;

    let sessions = Box::pin(held_state::before_switchover(&play, flavor)).await?;
    switch(&play, &s1, &s2).await?;
    held_state::after_switchover(sessions, &s2).await?;
    let scheduler: Vec<String> = sql::rows(&s2, "SELECT @@event_scheduler").await?;
    ensure!(scheduler == ["OFF"], "dormant events were started");
    let once = "CREATE EVENT d.once ON SCHEDULE AT NOW() + INTERVAL 2 SECOND ON COMPLETION PRESERVE DO \
                INSERT INTO d.ticks VALUES (0)";
    sql::run(&s2, &["SET GLOBAL event_scheduler=ON", once]).await?;
    ticks(&s2, 0, 1).await?;
    ticks(&s2, 2, 2).await?;

    switch(&play, &s2, &s1).await?;
    ticks(&s1, 1, 2).await?;
    let now: Vec<String> = sql::rows(&s1, DEFINITIONS).await?;
    ensure!(now == defined, "{now:?} were {defined:?}");
    let ran = sql::number(&s1, "SELECT COUNT(*) FROM d.ticks WHERE server = 0").await?;
    ensure!(ran == 1, "the disabled and the one-time event ran {ran} times");

    // Its option file has event_scheduler=OFF.
    play.signal("s1", Signal::Kill).await?;
    play.restart("s1").await?;
    let before = sql::number(&s1, "SELECT COUNT(*) FROM d.ticks WHERE server = 1").await?;
    ticks(&s1, 1, before + 1).await?;

    let flush = tokio::time::timeout(SOON, sql::run(&s2, &["FLUSH PRIVILEGES"])).await;
    flush.context("FLUSH at a former source waits for an ACK")??;
    play.end().await
}

async fn switch(play: &Playground, from: &Server, to: &Server) -> Result<()> {
    promotable(play, &to.name).await?;
    subcommand(play, &["switchover", "--to", &to.name]).await?;
    succeeded(play, &from.name).await?;
    follows(play, &from.name).await?;
    let enabled = (sql::number(from, ENABLED).await?, sql::number(to, ENABLED).await?);
    ensure!(enabled == (0, 1), "enabled events at the old and the new source: {enabled:?}");
    metrics_are_of_role(to, from).await
}

async fn ticks(at: &Server, id: u32, least: u64) -> Result<()> {
    wait::until("the event runs", SOON, async || {
        let count =
            sql::number(at, &format!("SELECT COUNT(*) FROM d.ticks WHERE server = {id}")).await?;
        ensure!(count >= least, "{count} rows of {id} at {}", at.name);
        Ok(())
    })
    .await
}

async fn metrics_are_of_role(source: &Server, replica: &Server) -> Result<()> {
    let (protected, lag) = ("\nplimsoll_protected ", "\nplimsoll_lag_seconds ");
    let (_, text) = http::get(&source.agent.http, "/metrics").await?;
    ensure!(text.contains(protected) && !text.contains(lag), "at the source: {text}");
    let (_, text) = http::get(&replica.agent.http, "/metrics").await?;
    ensure!(!text.contains(protected), "at a replica: {text}");
    Ok(())
}
