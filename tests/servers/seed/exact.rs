//! What a copy cannot take as it is: it waits, starts over, or is refused by name.

use mysql_async::prelude::Queryable;

use super::rebuild;
use crate::support::ledger::Ledger;
use crate::support::operator::{self, SOON};
use crate::support::{
    Context, Flavor, Playground, Result, compare, ensure, on_both_flavors, sql, wait,
};

on_both_flavors! { #[long_on_mysql] a_copy_without_gtids_is_exact_or_refused }

async fn a_copy_without_gtids_is_exact_or_refused(flavor: Flavor) -> Result<()> {
    let options: &[&str] = match flavor {
        Flavor::Mariadb => &[],
        Flavor::Mysql => {
            &["--server-option", "gtid_mode=OFF", "--server-option", "enforce_gtid_consistency=OFF"]
        }
    };
    let play = Playground::start_pair(flavor, options).await?;
    let setup = ["CREATE DATABASE d", "CREATE TABLE d.t (n INT)", "INSERT INTO d.t VALUES (1)"];
    sql::run(&play.source()?, &setup).await?;
    compare::caught_up(&play).await?;
    refused_before_any_change(&play).await?;
    if flavor == Flavor::Mysql {
        a_long_query_blocks_neither_the_snapshot_nor_writers(&play).await?;
    }
    a_write_that_is_logged_late_is_applied_once(&play).await?;
    busy_non_transactional_tables_are_copied(&play).await?;
    other_generated_values_are_refused(&play).await?;
    play.end().await
}

/// Rebuilding `s2` must stop with these words.
async fn refused(play: &Playground, words: &str) -> Result<()> {
    let ended = tokio::time::timeout(SOON, rebuild(play, "s2", &[])).await;
    let said = ended.context("it keeps trying")?.err().context("it was copied")?.to_string();
    ensure!(said.contains("PLM542") && said.contains(words), "{said}");
    Ok(())
}

async fn refused_before_any_change(play: &Playground) -> Result<()> {
    let s2 = play.server("s2")?;
    let agent =
        "SELECT CONCAT(QUOTE(User), '@', QUOTE(Host)) FROM mysql.user WHERE User='plimsoll'";
    let agent = sql::rows::<String>(&s2, agent).await?.join(",");
    let [lock, unlock] = ["LOCK", "UNLOCK"].map(|it| format!("ALTER USER {agent} ACCOUNT {it}"));
    let [revoke, grant] =
        [format!("REVOKE DROP ON *.* FROM {agent}"), format!("GRANT DROP ON *.* TO {agent}")];
    for (server, fault, repair, words) in
        [(&s2, &lock, &unlock, "is locked"), (&s2, &revoke, &grant, "needs ALL PRIVILEGES")]
    {
        sql::run(server, &["SET sql_log_bin=0", fault]).await?;
        refused(play, words).await?;
        sql::run(server, &["SET sql_log_bin=0", repair]).await?;
        ensure!(
            sql::number(&s2, "SELECT COUNT(*) FROM d.t").await? == 1,
            "{fault}: it was emptied"
        );
    }
    Ok(())
}

/// A flush would wait for the query, and the table would stay blocked until that ends.
async fn a_long_query_blocks_neither_the_snapshot_nor_writers(play: &Playground) -> Result<()> {
    let s1 = play.source()?;
    let mut reader = sql::connect(&s1).await?;
    let id = reader.id();
    let long = tokio::spawn(async move { reader.query_drop("SELECT SLEEP(600) FROM d.t").await });
    let ledger = Ledger::start(&s1, 4).await?;
    // A commit is mostly under way, and then the source has to be paused.
    sql::run(&s1, &["SET GLOBAL binlog_group_commit_sync_delay=20000"]).await?;
    let until_paused = async {
        while !play.words("s1-agent").contains("made new writes wait") {
            ledger.during(rebuild(play, "s2", &[])).await?;
        }
        anyhow::Ok(())
    };
    let seeded = tokio::time::timeout(2 * SOON, until_paused).await;
    seeded.context("no snapshot beside a long query")??;
    sql::run(&s1, &["SET lock_wait_timeout=5", "INSERT INTO d.t VALUES (2)"]).await?;
    ensure!(!long.is_finished(), "the query was ended");
    sql::run(&s1, &[&format!("KILL {id}"), "SET GLOBAL binlog_group_commit_sync_delay=0"]).await?;
    ledger.grows(20, SOON).await?;
    let book = ledger.stop().await?;
    compare::all_equal(play).await?;
    book.check(&play.server("s2")?).await
}

async fn a_write_that_is_logged_late_is_applied_once(play: &Playground) -> Result<()> {
    let (s1, s2) = (play.server("s1")?, play.server("s2")?);
    sql::run(&s1, &["CREATE TABLE d.plain (n INT) ENGINE=MyISAM"]).await?;
    let mut open = sql::connect(&s1).await?;
    open.query_drop("SET binlog_format=STATEMENT").await?;
    open.query_drop("BEGIN; INSERT INTO d.t VALUES (3); INSERT INTO d.plain VALUES (1)").await?;
    rebuild(play, "s2", &["--no-wait"]).await?;
    wait::until("the row is copied", SOON, async || {
        sql::number(&s2, "SELECT n FROM d.plain").await
    })
    .await?;
    open.query_drop("COMMIT").await?;
    operator::promotable(play, "s2").await?;
    compare::all_equal(play).await
}

/// The table without a key takes several batches.
async fn busy_non_transactional_tables_are_copied(play: &Playground) -> Result<()> {
    let s1 = play.server("s1")?;
    let setup = [
        "CREATE TABLE d.hits (id INT AUTO_INCREMENT PRIMARY KEY, n INT) ENGINE=MyISAM",
        "CREATE TABLE d.wide (n INT, filler TEXT) ENGINE=MyISAM",
        "INSERT INTO d.wide VALUES (0, REPEAT('x', 50000))",
    ];
    sql::run(&s1, &setup).await?;
    sql::run(&s1, &["INSERT INTO d.wide SELECT n + 1, filler FROM d.wide"; 6]).await?;
    let mut writer = sql::connect(&s1).await?;
    let writing = async {
        loop {
            writer
                .query_drop(
                    "SET binlog_format=ROW; INSERT INTO d.hits (n) VALUES (1); \
                     SET binlog_format=STATEMENT; UPDATE d.wide SET n = n + 100 WHERE n % 100 = 6",
                )
                .await?;
            tokio::time::sleep(std::time::Duration::from_millis(10)).await;
        }
    };
    tokio::select! {
        copied = rebuild(play, "s2", &[]) => drop(copied?),
        failed = writing => return failed,
    }
    writer.disconnect().await?;
    operator::promotable(play, "s2").await?;
    compare::all_equal(play).await
}

async fn other_generated_values_are_refused(play: &Playground) -> Result<()> {
    let setup = [
        "SET GLOBAL time_zone='+00:00'",
        "SET sql_log_bin=0, time_zone='+09:00'",
        "CREATE TABLE d.zoned (at TIMESTAMP NULL, day DATE AS (DATE(at)) STORED)",
        "INSERT INTO d.zoned (at) VALUES ('2024-01-02 03:00:00')",
    ];
    sql::run(&play.source()?, &setup).await?;
    refused(play, "table `d`.`zoned` cannot be copied exactly").await
}
