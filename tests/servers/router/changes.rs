//! Servers and connections go away under the router's sessions.

use mysql_async::Error;
use mysql_async::prelude::Queryable;

use super::clients::{python, run, script};
use super::reads::read_only::begin_on_replica;
use super::{STEP_TIMEOUT, connect, options, start};
use crate::support::operator::{promotable, subcommand};
use crate::support::playground::Server;
use crate::support::{
    Context, Flavor, Playground, Result, Signal, bail, compare, ensure, on_both_flavors, sql, wait,
};

on_both_flavors! {
    sessions_outlive_their_connections,
    a_reset_holds_on_later_connections,
    a_parameter_is_sent_whole_or_not_at_all,
    #[long_on_mysql] a_source_that_was_replaced_is_not_waited_for,
    a_session_that_begins_with_a_set_can_write,
    #[long_on_mysql] a_transaction_is_told_of_a_switchover,
}

async fn sessions_outlive_their_connections(flavor: Flavor) -> Result<()> {
    let play = Playground::start_with_witness(flavor, &["--routers", "1"]).await?;
    let (source, router) = (play.source()?, play.router()?);
    let mut idle = connect(&router).await?;
    idle.query_drop("CREATE DATABASE m").await?;
    idle.query_drop("CREATE TABLE m.t (id INT PRIMARY KEY)").await?;
    idle.query_drop("USE m").await?;
    idle.query_drop("SET time_zone = '+03:00'").await?;
    let insert = idle.prep("INSERT INTO t VALUES (?)").await?;
    idle.exec_drop(&insert, (1,)).await?;
    let mut open = connect(&router).await?;
    open.query_drop("BEGIN").await?;
    open.query_drop("INSERT INTO m.t VALUES (100)").await?;
    let mut bound = connect(&router).await?;
    bound.query_drop("CREATE TEMPORARY TABLE m.s (id INT)").await?;

    end_sessions(&source).await?;

    // What it has set, and its prepared statements, are there again.
    idle.exec_drop(&insert, (2,)).await.context("an idle session's next statement")?;
    let row: Option<(String, String, u64)> =
        idle.query_first("SELECT DATABASE(), @@time_zone, COUNT(*) FROM t").await?;
    ensure!(row == Some(("m".to_owned(), "+03:00".to_owned(), 2)), "{row:?}");
    let lost = open.query_drop("INSERT INTO m.t VALUES (101)").await;
    ensure!(matches!(&lost, Err(Error::Server(e)) if e.code == 1213), "{lost:?}");
    open.query_drop("INSERT INTO m.t VALUES (102)").await.context("the session goes on")?;
    let lost = bound.query_drop("SELECT * FROM m.s").await;
    ensure!(matches!(&lost, Err(Error::Server(e)) if e.message.contains("PLM847")), "{lost:?}");

    // One in a transaction, and one that waits for its COMMIT, when the source dies.
    open.query_drop("BEGIN").await?;
    let inside = tokio::spawn(async move { open.query_drop("SELECT SLEEP(300)").await });
    for name in ["s2-agent", "witness-1"] {
        play.signal(name, Signal::Stop).await?;
    }
    let waiting = tokio::spawn(async move { idle.query_drop("INSERT INTO t VALUES (3)").await });
    let look =
        "SELECT COUNT(*) FROM information_schema.processlist WHERE info LIKE 'INSERT INTO t %'";
    wait::until("the INSERT waits", STEP_TIMEOUT, async || {
        ensure!(sql::number(&source, look).await? == 1, "not there yet");
        Ok(())
    })
    .await?;
    play.signal(&source.name, Signal::Kill).await?;
    match tokio::time::timeout(STEP_TIMEOUT, waiting).await.context("it hangs")?? {
        Err(Error::Server(error)) => {
            ensure!(error.state == "08007" && error.message.contains("PLM845"), "{error:?}");
        }
        other => bail!("it may have run, and the client hears {other:?}"),
    }
    let lost = tokio::time::timeout(STEP_TIMEOUT, inside).await.context("it hangs")??;
    ensure!(matches!(&lost, Err(Error::Server(e)) if e.code == 1213), "{lost:?}");
    for name in ["s2-agent", "witness-1"] {
        play.signal(name, Signal::Continue).await?;
    }
    play.restart(&source.name).await?;
    let mut again = connect(&router).await.context("a new session after the restart")?;
    again.query_drop("INSERT INTO m.t VALUES (4)").await?;
    compare::all_equal(&play).await?;
    play.end().await
}

/// The session has no connection to any server yet when it is reset.
async fn a_reset_holds_on_later_connections(flavor: Flavor) -> Result<()> {
    let play = start(flavor).await?;
    let mut said: Vec<Option<String>> = Vec::new();
    let (source, router) = (play.source()?, play.router()?);
    for port in [source.port, router.port] {
        // With these the library asks nothing by itself.
        let silent = options(&router).max_allowed_packet(Some(1 << 20)).wait_timeout(Some(60));
        let mut conn = sql::open(silent.tcp_port(port)).await?;
        conn.reset().await?;
        said.push(conn.query_first("SELECT COLLATION('')").await?);
    }
    ensure!(said[0] == said[1], "at the server, and through the router: {said:?}");
    play.end().await
}

/// `long_data.py` has the connection at the source end while it sends a parameter in parts.
async fn a_parameter_is_sent_whole_or_not_at_all(flavor: Flavor) -> Result<()> {
    let play = start(flavor).await?;
    let (source, router) = (play.source()?, play.router()?);
    let create = "CREATE TABLE d.t (id INT PRIMARY KEY, v LONGBLOB)";
    sql::run(&source, &["CREATE DATABASE d", create]).await?;
    let mut command = python()?;
    command.arg(script("long_data.py")).args([&router.host, &router.user]);
    command.args([router.port.to_string(), source.port.to_string()]);
    command.env("CLIENT_PASSWORD", &router.password);
    let said = run(command, b"").await?;
    ensure!(said.starts_with("1243\n1213\n") && said.ends_with("exit status: 0"), "{said}");
    let rows: Vec<(u8, usize)> = sql::rows(&source, "SELECT id, LENGTH(v) FROM d.t").await?;
    ensure!(rows == [(3, 100_000)], "{rows:?}");
    play.end().await
}

/// Its agent is cut off, so that nobody acknowledges a COMMIT there any more.
async fn a_source_that_was_replaced_is_not_waited_for(flavor: Flavor) -> Result<()> {
    let play =
        Playground::start_with_witness(flavor, &["--routers", "1", "--promote", "auto"]).await?;
    let router = play.router()?;
    let mut conn = connect(&router).await?;
    conn.query_drop("CREATE DATABASE g").await?;
    conn.query_drop("CREATE TABLE g.t (id INT PRIMARY KEY)").await?;
    play.signal("s1-agent", Signal::Stop).await?;
    let insert = conn.query_drop("INSERT INTO g.t VALUES (1)");
    let lost = tokio::time::timeout(STEP_TIMEOUT, insert).await.context("it hangs")?;
    let unknown = |e: &mysql_async::ServerError| e.state == "08007";
    ensure!(matches!(&lost, Err(Error::Server(e)) if unknown(e)), "{lost:?}");
    conn.query_drop("INSERT INTO g.t VALUES (2)").await.context("at the new source")?;
    play.signal("s1-agent", Signal::Continue).await?;
    play.end().await
}

/// Its first statement could run anywhere, and there is only the source.
async fn a_session_that_begins_with_a_set_can_write(flavor: Flavor) -> Result<()> {
    let arguments = ["--replicas", "0", "--witnesses", "2", "--routers", "1"];
    let play = Playground::start_with(flavor, &arguments).await?;
    let mut conn = connect(&play.router()?).await?;
    conn.query_drop("CREATE DATABASE b").await?;
    for (first, write) in [
        ("SET time_zone = '+03:00'", "CREATE TABLE b.t (id INT PRIMARY KEY)"),
        ("USE b", "INSERT INTO t VALUES (1)"),
        ("SET autocommit = 0", "INSERT INTO b.t VALUES (2)"),
    ] {
        // The library has asked the source for variables when it connected.
        conn.reset().await?;
        conn.query_drop(first).await?;
        conn.query_drop(write).await.with_context(|| format!("after {first}"))?;
    }
    play.end().await
}

/// The server takes no writes any more, and the transaction could never be committed.
async fn a_transaction_is_told_of_a_switchover(flavor: Flavor) -> Result<()> {
    let play = Playground::start_with_witness(flavor, &["--routers", "1"]).await?;
    let source = play.source()?;
    as_an_application(&source, flavor).await?;
    let mut conn = connect(&play.router()?).await?;
    conn.query_drop("CREATE DATABASE o").await?;
    conn.query_drop("CREATE TABLE o.t (id INT PRIMARY KEY)").await?;
    compare::caught_up(&play).await?;
    promotable(&play, "s2").await?;
    conn.query_drop("BEGIN").await?;
    conn.query_drop("INSERT INTO o.t VALUES (1)").await?;
    let mut report = connect(&play.router()?).await?;
    begin_on_replica(&mut report, &["START TRANSACTION READ ONLY"], "o.t").await?;
    subcommand(&play, &["switchover", "--to", "s2"]).await?;
    let lost = conn.query_drop("COMMIT").await;
    ensure!(matches!(&lost, Err(Error::Server(e)) if e.code == 1213), "{lost:?}");
    conn.query_drop("INSERT INTO o.t VALUES (2)").await.context("at the new source")?;
    let ids: Vec<u32> = conn.query("SELECT id FROM o.t").await?;
    ensure!(ids == [2], "{ids:?}");
    // The read-only transaction's replica is the source now, and has kept the snapshot.
    for (statement, expected) in [("DO 0", 0), ("SET @a = 1", 0), ("COMMIT", 1)] {
        report.query_drop(statement).await?;
        let found: Option<u32> = report.query_first("SELECT COUNT(*) FROM o.t").await?;
        ensure!(found == Some(expected), "{found:?} rows after {statement}");
    }
    play.end().await
}

/// Takes from the playground's user what lets it write at a server that is closed.
pub async fn as_an_application(source: &Server, flavor: Flavor) -> Result<()> {
    let privileges = match flavor {
        Flavor::Mariadb => "READ_ONLY ADMIN",
        Flavor::Mysql => "CONNECTION_ADMIN, SUPER",
    };
    let revoke = format!("REVOKE {privileges} ON *.* FROM '{}'@'%'", source.user);
    sql::run(source, &[&revoke]).await
}

/// Ends every session of the playground's user at the server, but for this one.
async fn end_sessions(server: &Server) -> Result<()> {
    let mut conn = sql::connect(server).await?;
    let query = "SELECT id FROM information_schema.processlist \
                 WHERE user = 'player' AND id <> CONNECTION_ID()";
    let ids: Vec<u64> = conn.query(query).await?;
    ensure!(ids.len() >= 3, "only {ids:?}");
    for id in ids {
        conn.query_drop(format!("KILL {id}")).await?;
    }
    Ok(conn.disconnect().await?)
}
