//! Reads at replicas are never older than the session's writes, and tokens carry that on.

use mysql_async::Conn;
use mysql_async::prelude::Queryable;

use super::{pools, read_only};
use crate::servers::router::clients::{python, run, script};
use crate::servers::router::{connect, idle, start_at_session_level};
use crate::support::operator::SOON;
use crate::support::{Context, Flavor, Playground, Result, ensure, on_both_flavors, wait};

on_both_flavors! {
    #[long] reads_see_writes_wherever_they_run,
    #[long_on_mysql] sessions_share_one_replica,
}

const WRITES: u64 = 150;

async fn reads_see_writes_wherever_they_run(flavor: Flavor) -> Result<()> {
    let play =
        Playground::start_with(flavor, &["--routers", "1", "--consistency", "session"]).await?;
    let router = play.router()?;
    let mut writer = connect(&router).await?;
    let mut reader = connect(&router).await?;
    writer.query_drop("CREATE DATABASE w").await?;
    writer.query_drop("CREATE TABLE w.t (id INT PRIMARY KEY)").await?;
    for id in 0..WRITES {
        writer.query_drop(format!("INSERT INTO w.t VALUES ({id})")).await?;
        if id % 3 == 0 {
            // A pool gives the connection to the next one, who has just heard of the write.
            writer.reset().await?;
        }
        let found: Option<u64> = writer.query_first("SELECT COUNT(*) FROM w.t").await?;
        ensure!(found == Some(id + 1), "its own write is missing: {found:?} after {id}");

        let token = token(&mut writer).await?;
        reader.query_drop(format!("SET plimsoll_timestamp = '{token}'")).await?;
        let found: Option<u64> = reader.query_first("SELECT COUNT(*) FROM w.t").await?;
        ensure!(found == Some(id + 1), "a token's write is missing: {found:?} after {id}");
        let hint = "/* plimsoll: consistency=strong */";
        let found: Option<u64> =
            reader.query_first(format!("SELECT {hint} COUNT(*) FROM w.t")).await?;
        ensure!(found == Some(id + 1), "a strong read is old: {found:?} after {id}");
    }
    most_own_writes_are_read_at_replicas(&mut writer, &play.source()?.name).await?;
    let refused = reader.query_drop("SET plimsoll_consistency = 'sometimes'").await;
    ensure!(refused.is_err_and(|e| e.to_string().contains("sometimes")), "a wrong level is taken");
    one_transaction_sees_one_state(&mut writer, &mut reader).await?;
    crate::servers::router::own_statements::take_parameters(&router, &mut writer).await?;
    writer.query_drop("DROP DATABASE w").await?;
    play.end().await
}

/// Reads go to the source while the replicas lag, so a round may have to be repeated.
async fn most_own_writes_are_read_at_replicas(conn: &mut Conn, source: &str) -> Result<()> {
    const ROUND: u64 = 10;
    conn.query_drop("CREATE TABLE w.own (id INT AUTO_INCREMENT PRIMARY KEY)").await?;
    wait::until("most reads after a write run at a replica", SOON, async || {
        let mut at_replicas = 0;
        for _ in 0..ROUND {
            conn.query_drop("INSERT INTO w.own VALUES ()").await?;
            conn.query_drop("SELECT COUNT(*) FROM w.own").await?;
            at_replicas += u64::from(status(conn, "last_statement_at").await? != source);
        }
        ensure!(at_replicas > ROUND / 2, "only {at_replicas} of {ROUND}");
        Ok(())
    })
    .await
}

async fn one_transaction_sees_one_state(writer: &mut Conn, reader: &mut Conn) -> Result<()> {
    reader.query_drop("START TRANSACTION READ ONLY").await?;
    for id in WRITES..WRITES + 20 {
        let found: Option<u64> = reader.query_first("SELECT COUNT(*) FROM w.t").await?;
        ensure!(found == Some(WRITES), "{found:?} in the transaction that began with {WRITES}");
        writer.query_drop(format!("INSERT INTO w.t VALUES ({id})")).await?;
    }
    reader.query_drop("COMMIT").await?;
    // Only the source can answer it, and it is to be no older for that.
    reader.query_drop("SET plimsoll_consistency = 'strong', plimsoll_max_wait = '30s'").await?;
    let found: Option<u64> = reader.query_first("SELECT COUNT(*) FROM w.t FOR UPDATE").await?;
    ensure!(found == Some(WRITES + 20), "{found:?}");
    Ok(())
}

async fn token(conn: &mut Conn) -> Result<String> {
    conn.query_first("SHOW PLIMSOLL TIMESTAMP").await?.context("no token")
}

pub async fn status(conn: &mut Conn, name: &str) -> Result<String> {
    let rows: Vec<(String, String)> = conn.query("SHOW PLIMSOLL STATUS").await?;
    let row = rows.into_iter().find(|(known, _)| known == name);
    Ok(row.with_context(|| format!("no {name}"))?.1)
}

/// One cluster for all cases, which is most of their cost.
async fn sessions_share_one_replica(flavor: Flavor) -> Result<()> {
    let play = start_at_session_level(flavor).await?;
    a_client_is_told_what_it_asked_for(&play, flavor).await?;
    read_only::transactions_run_on_the_replica(&play, flavor).await?;
    idle::sessions_give_their_connections_back(&play).await?;
    idle::a_session_outlives_its_database(&play).await?;
    read_only::transactions_can_be_kept_on_the_source(&play).await?;
    pools::every_connection_sees_every_acknowledged_write(&play).await?;
    play.end().await
}

/// `told.py` prints what each OK packet says.
async fn a_client_is_told_what_it_asked_for(play: &Playground, flavor: Flavor) -> Result<()> {
    let router = play.router()?;
    let by_name = "SET SESSION session_track_system_variables = 'autocommit,last_gtid'";
    let ask = match flavor {
        Flavor::Mysql => "SET SESSION session_track_gtids = OWN_GTID",
        Flavor::Mariadb => by_name,
    };
    let statements = [
        "CREATE DATABASE k",
        "CREATE TABLE k.t (id INT PRIMARY KEY)",
        "INSERT INTO k.t VALUES (1)",
        "SET SESSION session_track_system_variables = 'autocommit,plimsoll_timestamp'",
        "INSERT INTO k.t VALUES (2)",
        ask,
        "INSERT INTO k.t VALUES (3)",
        "DROP DATABASE k",
    ];
    let mut command = python()?;
    command.arg(script("told.py")).args([&router.host, &router.port.to_string(), &router.user]);
    command.args(statements).env("CLIENT_PASSWORD", &router.password);
    let said = run(command, b"").await?;
    let lines: Vec<&str> = said.lines().collect();
    ensure!(lines.len() > statements.len(), "{said}");
    let gtid: fn(&str) -> bool = match flavor {
        // That of a server: 36 letters and a number.
        Flavor::Mysql => |line: &str| line.matches('-').count() >= 4,
        Flavor::Mariadb => |line: &str| line.contains("last_gtid"),
    };
    for (index, token, named) in [(2, false, false), (4, true, false), (6, false, true)] {
        let line = lines[index];
        let token = token || index == 6 && flavor == Flavor::Mysql;
        ensure!(line.contains("plimsoll_timestamp") == token, "{}: {line}", statements[index]);
        ensure!(gtid(line) == named, "{}: {line}", statements[index]);
    }
    Ok(())
}
