//! A session has the source's defaults on every server, ends at its `wait_timeout`, and is listed under its own id.

use std::time::Duration;

use mysql_async::prelude::Queryable;
use mysql_async::{Conn, Row, Value};
use mysql_common::constants::StatusFlags;
use mysql_common::io::ParseBuf;
use mysql_common::packets::HandshakePacket;
use serde_json::json;
use tokio::io::AsyncReadExt;
use tokio::net::TcpStream;

use super::reads::tokens::status;
use super::{STEP_TIMEOUT, connect, options};
use crate::support::{Context, Flavor, Playground, Result, ensure, http, sql, wait};

const READ: &str = "SELECT FROM_UNIXTIME(86400), 1 / 3, MONTHNAME('2020-03-01'), WEEK('2021-01-01'), \
    1 || 0, (SELECT GROUP_CONCAT(a) FROM (SELECT 'abcdefghijkl' AS a) t)";

/// Changes the global variables of a source and its replica s2.
pub async fn check(play: &Playground, flavor: Flavor) -> Result<()> {
    the_process_list_has_the_login_id(play).await?;
    sessions_have_the_defaults_of_their_login(play, flavor).await?;
    the_greeting_has_the_default_autocommit(play).await?;
    pings_keep_a_snapshot(play).await?;
    wait_timeout_ends_a_session(play).await
}

/// PyMySQL believes it, and would never commit.
async fn the_greeting_has_the_default_autocommit(play: &Playground) -> Result<()> {
    let router = play.router()?;
    for on in [false, true] {
        sql::run(&play.source()?, &[&format!("SET GLOBAL autocommit={on}")]).await?;
        let mut socket = TcpStream::connect((router.host.as_str(), router.port)).await?;
        let mut packet = vec![0; socket.read_u32_le().await? as usize];
        socket.read_exact(&mut packet).await?;
        let status = ParseBuf(&packet).parse::<HandshakePacket>(())?.status_flags();
        ensure!(status.contains(StatusFlags::SERVER_STATUS_AUTOCOMMIT) == on, "{status:?}");
    }
    Ok(())
}

async fn pings_keep_a_snapshot(play: &Playground) -> Result<()> {
    let mut conn = connect(&play.router()?).await?;
    conn.query_drop("SET wait_timeout=4").await?;
    wait::until("a transaction runs on the replica", STEP_TIMEOUT, async || {
        for sql in ["COMMIT", "START TRANSACTION READ ONLY", READ] {
            conn.query_drop(sql).await?;
        }
        ensure!(status(&mut conn, "last_statement_at").await? == "s2", "at the source");
        Ok(())
    })
    .await?;
    for _ in 0..25 {
        tokio::time::sleep(Duration::from_millis(200)).await;
        conn.ping().await?;
    }
    read(&mut conn).await.map(drop)
}

async fn read(conn: &mut Conn) -> Result<Vec<Value>> {
    Ok(conn.query_first::<Row, _>(READ).await?.context("no row")?.unwrap())
}

/// Runs the read on both servers.
async fn agree(routed: &mut Conn, direct: &mut Conn) -> Result<()> {
    let at_replica = wait::until("a read runs on the replica", STEP_TIMEOUT, async || {
        let row = read(routed).await?;
        ensure!(status(routed, "last_statement_at").await? == "s2", "at the source");
        Ok(row)
    })
    .await?;
    routed.query_drop("BEGIN").await?;
    let (at_source, expected) = (read(routed).await?, read(direct).await?);
    ensure!(
        at_replica == expected && at_source == expected,
        "{at_replica:?} and {at_source:?}, not {expected:?}"
    );
    Ok(routed.query_drop("COMMIT").await?)
}

async fn sessions_have_the_defaults_of_their_login(
    play: &Playground,
    flavor: Flavor,
) -> Result<()> {
    let (source, router) = (play.source()?, play.router()?);
    // With these the driver sends nothing, so the session has no server connection yet.
    let silent = options(&router).max_allowed_packet(Some(1 << 20)).wait_timeout(Some(600));
    let (mut older, mut older_direct) = (sql::open(silent).await?, sql::connect(&source).await?);
    let over_http = async |expected: &str| {
        wait::until("HTTP has the source's defaults", STEP_TIMEOUT, async || {
            let (_, body) =
                http::post(&router.http, "/v1/query", json!({ "sql": "SELECT 1 / 3" })).await?;
            ensure!(body.contains(expected), "{body}");
            Ok(())
        })
        .await
    };
    over_http("\"0.3333\"").await?;
    let own = match flavor {
        Flavor::Mariadb => "SET GLOBAL default_regex_flags='DOTALL', max_statement_time=99.5",
        Flavor::Mysql => "SET GLOBAL block_encryption_mode='aes-256-ecb', max_execution_time=99000",
    };
    let at_replica = "SET GLOBAL default_week_format=3, max_join_size=1000000, sql_notes=0";
    sql::run(&play.server("s2")?, &[own, at_replica]).await?;
    let at_source = "SET GLOBAL time_zone='+05:00', div_precision_increment=7, lc_time_names='fr_FR', \
        sql_mode='PIPES_AS_CONCAT', group_concat_max_len=5";
    sql::run(&source, &[at_source, "SET GLOBAL TRANSACTION ISOLATION LEVEL READ COMMITTED"])
        .await?;

    agree(&mut connect(&router).await?, &mut sql::connect(&source).await?)
        .await
        .context("a new session")?;
    agree(&mut older, &mut older_direct).await.context("an older session")?;
    for conn in [&mut older, &mut older_direct] {
        conn.query_drop("SET time_zone=DEFAULT").await?;
    }
    agree(&mut older, &mut older_direct).await.context("after DEFAULT")?;
    older.query_drop("SET GLOBAL time_zone='+06:00'").await?;
    for conn in [&mut older, &mut older_direct] {
        conn.reset().await?;
    }
    agree(&mut older, &mut older_direct).await.context("after a reset")?;
    over_http("\"0.3333333\"").await
}

async fn the_process_list_has_the_login_id(play: &Playground) -> Result<()> {
    const SHOW: &str = "SHOW FULL PROCESSLIST";
    let ids = |rows: Vec<Row>| -> Vec<u32> { rows.iter().filter_map(|row| row.get(0)).collect() };
    let (mut conn, other) = (connect(&play.router()?).await?, connect(&play.router()?).await?);
    for listed in [ids(conn.query(SHOW).await?), ids(conn.exec(SHOW, ()).await?)] {
        ensure!(listed.contains(&conn.id()) && listed.contains(&other.id()), "{listed:?}");
    }
    // A script that kills all the others must recognize itself.
    let own = conn.query_first("SELECT CONNECTION_ID()").await?.context("no id")?;
    ensure!(ids(conn.query(SHOW).await?).contains(&own), "{own} is not listed");
    Ok(())
}

async fn wait_timeout_ends_a_session(play: &Playground) -> Result<()> {
    let router = play.router()?;
    let mut own = connect(&router).await?;
    own.query_drop("SET wait_timeout=1").await?;
    sql::run(&play.source()?, &["SET GLOBAL wait_timeout=1"]).await?;
    let silent = options(&router).max_allowed_packet(Some(1 << 20)).wait_timeout(Some(600));
    let mut inherited = sql::open(silent).await?;
    wait::until("both sessions end", STEP_TIMEOUT, async || {
        let status = http::json(&router.http, "/v1/status").await?;
        ensure!(status["sessions"] == 0, "{status}");
        Ok(())
    })
    .await?;
    ensure!(own.ping().await.is_err() && inherited.ping().await.is_err(), "a session goes on");
    Ok(())
}
