//! A write that the router accepts is replicated, and statements that would break replication are refused.

use mysql_async::Error;
use mysql_async::prelude::Queryable;
use mysql_common::constants::CapabilityFlags;
use serde_json::json;

use super::raw_client::{Login, Packet, RawClient, Reply};
use super::{account, connect, start};
use crate::support::{
    Context, Flavor, Playground, Result, compare, ensure, http, on_both_flavors, sql,
};

on_both_flavors! { #[long_on_mysql] no_write_bypasses_the_binlog }

/// In a script `|` separates packets, `?` marks a prepared statement, and WRITE inserts a row.
const REPLICATED: &[&str] = &[
    "SET sql_log_bin=0|WRITE",
    "/*!40101 SET LOCAL `SQL_LOG_BIN` := OFF */|WRITE",
    "SET @off=0|SET NAMES latin1, @@SESSION.sql_log_bin=@off, @a=1|WRITE",
    "DO 0; SET @@sql_log_bin=(SELECT 0); WRITE; SET sql_log_bin=1",
    "?SET SESSION sql_log_bin=0|?WRITE",
    "CALL inserts()",
];
const REPLICATED_MYSQL: &[&str] = &[
    // What mysqldump writes.
    "SET @MYSQLDUMP_TEMP_LOG_BIN = @@SESSION.SQL_LOG_BIN|SET @@SESSION.SQL_LOG_BIN= 0\
     |SET @@GLOBAL.GTID_PURGED=/*!80000 '+'*/ 'aaaaaaaa-aaaa-aaaa-aaaa-aaaaaaaaaaaa:1-5'\
     |WRITE|SET @@SESSION.SQL_LOG_BIN = @MYSQLDUMP_TEMP_LOG_BIN",
    "SET gtid_next='AUTOMATIC'|WRITE",
];
const REPLICATED_MARIADB: &[&str] = &[
    "SET STATEMENT max_statement_time=99, sql_log_bin=0 FOR WRITE",
    "BEGIN NOT ATOMIC IF 1 THEN SET sql_log_bin=0; END IF; WRITE; END",
];

/// The last packet is refused, with an error that has these words.
const REFUSED: &[(&str, &str)] = &[
    ("WRITE; RESET MASTER", "RESET MASTER"),
    ("/*! RESET BINARY LOGS AND GTIDS */", "RESET BINARY LOGS"),
    ("SET GLOBAL rpl_semi_sync_master_enabled=0", "protect off"),
    ("SET @@GLOBAL.rpl_semi_sync_source_timeout=1", "protect off"),
    ("UNINSTALL PLUGIN rpl_semi_sync_source", "protect off"),
    ("SET GLOBAL gtid_purged='+aaaaaaaa-aaaa-aaaa-aaaa-aaaaaaaaaaaa:9'", "--set-gtid-purged"),
    ("SET gtid_next='aaaaaaaa-aaaa-aaaa-aaaa-aaaaaaaaaaaa:9'", "--skip-gtids"),
    ("SET @@session.gtid_seq_no=99", "gtid_seq_no"),
    ("SET server_id=99", "server_id"),
    ("SET STATEMENT skip_replication=1 FOR WRITE", "skip_replication"),
    ("?SET sql_log_bin=?", "sql_log_bin"),
    ("PREPARE s FROM 'SET sql_log_bin=0'", "sql_log_bin"),
    ("SET @s=REVERSE('0=nib_gol_lqs TES')|PREPARE s FROM @s", "sql_log_bin"),
    ("EXECUTE IMMEDIATE CONCAT('RESET', ' MASTER')", "RESET MASTER"),
    ("CALL hides()", "procedure r.hides"),
    ("?CALL r.nested", "procedure r.hides"),
];

const SCHEMA: &str = "CREATE TABLE t (id INT AUTO_INCREMENT PRIMARY KEY)\
    |CREATE PROCEDURE inserts() BEGIN DECLARE server_id INT; SET server_id=1; WRITE; END\
    |CREATE PROCEDURE hides() BEGIN SET sql_log_bin=0; WRITE; SET sql_log_bin=1; END\
    |CREATE PROCEDURE nested() CALL hides()\
    |CREATE PROCEDURE runs(q TEXT, fails INT) BEGIN SET @q=q; PREPARE s FROM @q; EXECUTE s; \
     IF fails THEN SIGNAL SQLSTATE '45000'; END IF; END";

/// The result of the script's last packet.
async fn run(play: &Playground, script: &str) -> Result<std::result::Result<(), Error>> {
    let mut conn = connect(&play.router()?).await?;
    let mut last = conn.query_drop("USE r").await;
    for packet in script.replace("WRITE", "INSERT INTO t VALUES ()").split('|') {
        last.with_context(|| script.to_owned())?;
        last = match packet.strip_prefix('?') {
            Some(sql) => conn.exec_drop(sql, ()).await,
            None => conn.query_drop(packet).await,
        };
    }
    Ok(last)
}

async fn is_refused(play: &Playground, script: &str, words: &str) -> Result<()> {
    let done = run(play, script).await?;
    let explains = |text: &str| text.contains(words) && text.contains("PLM851");
    ensure!(matches!(&done, Err(Error::Server(e)) if explains(&e.message)), "{script}: {done:?}");
    Ok(())
}

async fn no_write_bypasses_the_binlog(flavor: Flavor) -> Result<()> {
    let play = start(flavor).await?;
    let (source, replica, router) = (play.source()?, play.server("s2")?, play.router()?);
    sql::run(&source, &["CREATE DATABASE r"]).await?;
    run(&play, SCHEMA).await??;
    let own = if flavor == Flavor::Mysql { REPLICATED_MYSQL } else { REPLICATED_MARIADB };
    for (rows, script) in (1..).zip(REPLICATED.iter().chain(own)) {
        run(&play, script).await?.context(*script)?;
        compare::caught_up(&play).await?;
        ensure!(
            sql::number(&replica, "SELECT COUNT(*) FROM r.t").await? == rows,
            "not replicated: {script}"
        );
    }
    let gtids = sql::gtids(&source, flavor).await?;
    ensure!(!gtids.contains("aaaaaaaa"), "{gtids}");

    for (script, words) in REFUSED {
        is_refused(&play, script, words).await?;
    }
    let (mut raw, _) =
        RawClient::connect(&account(&router), Login::with(CapabilityFlags::empty())).await?;
    let refresh = raw.ask(&[0x07, 0x80], Reply::OnePacket).await?;
    ensure!(matches!(refresh[..], [Packet::Error { number: 1235, .. }]), "{refresh:?}");
    for sql in [
        "RESET MASTER",
        "CALL r.nested()",
        "SET STATEMENT sql_log_bin=0 FOR DELETE FROM r.t",
        "CALL r.runs('SET sql_log_bin=0', 0)",
    ] {
        let (status, body) = http::post(&router.http, "/v1/query", json!({ "sql": sql })).await?;
        ensure!(status == 422 && body.contains(r#""code":"PLM851""#), "{sql}: {status} {body}");
    }

    // Only the server knows what these do.
    is_refused(&play, "CALL runs('SET sql_log_bin=0', 0)", "plimsoll verify").await?;
    let mut conn = connect(&router).await?;
    ensure!(conn.query_drop("CALL r.runs('SET sql_log_bin=0', 1)").await.is_err(), "no SIGNAL");
    ensure!(
        conn.query_drop("DELETE FROM r.t").await.is_err(),
        "the session goes on without a binlog"
    );

    ensure!(sql::gtids(&source, flavor).await? == gtids, "a refused packet has run");
    compare::all_equal(&play).await?;
    drop((raw, conn));
    super::defaults::check(&play, flavor).await?;
    play.end().await
}
