//! `doctor` beside a server in use, and filters, which lose rows without an error.

use super::doctor::ran;
use crate::support::operator::{SOON, subcommand};
use crate::support::{
    Context, Flavor, Playground, Result, ensure, http, on_both_flavors, sql, wait,
};

on_both_flavors!(a_server_in_use_is_fixed_and_diagnosed, filters_rule_out_protection_and_promotion);

/// Exit code and all output.
async fn doctor(play: &Playground, arguments: &[&str]) -> Result<(i32, String)> {
    let (code, out, said) = ran(play, &["s1"], arguments).await?;
    Ok((code, out + &said))
}

async fn a_server_in_use_is_fixed_and_diagnosed(flavor: Flavor) -> Result<()> {
    let options = ["binlog_format=MIXED", "sync_binlog=0", "performance_schema=ON"];
    let options = options.map(|option| ["--server-option", option]).concat();
    let play =
        Playground::start_with(flavor, &[&["--bare", "--replicas", "0"], &options[..]].concat())
            .await?;
    let source = play.source()?;
    let old = sql::connect(&source).await?;
    let (_, text) = doctor(&play, &["--fix", "--yes"]).await?;
    ensure!(text.contains("read-only after each restart"), "{text}");
    let new = sql::connect(&source).await?;
    if flavor == Flavor::Mariadb {
        let (main, ours) =
            (play.dir().join("conf/s1.cnf"), play.dir().join("conf/plimsoll-s1.cnf"));
        let text = std::fs::read_to_string(&main)?;
        std::fs::write(&main, format!("{text}\n!include {}\n", ours.display()))?;
    }
    let (code, text) = doctor(&play, &[]).await?;
    let names = |id: u32| text.contains(&format!(" {id} (\"player\""));
    ensure!(
        code == 1 && text.contains("\n1 wrong") && names(old.id()) && !names(new.id()),
        "{text}"
    );
    old.disconnect().await?;

    // A later run keeps what the first one wrote.
    sql::run(&source, &["SET GLOBAL innodb_flush_log_at_trx_commit=2"]).await?;
    let (code, text) = doctor(&play, &["--fix", "--yes"]).await?;
    ensure!(code == 0, "{text}");
    ensure!(sql::number(&source, "SELECT @@read_only").await? == 0, "the source is read-only");
    let write = sql::run(&source, &["CREATE DATABASE d"]);
    tokio::time::timeout(SOON, write).await.context("a COMMIT waits after --fix")??;
    let filter = match flavor {
        Flavor::Mariadb => "SET GLOBAL replicate_do_db='d'",
        Flavor::Mysql => "CHANGE REPLICATION FILTER REPLICATE_DO_DB=(d)",
    };
    sql::run(&source, &[filter]).await?;
    let (code, text) = doctor(&play, &[]).await?;
    ensure!(code == 0 && text.contains("replicate-do-db"), "only a warning at a source: {text}");
    an_absent_agent_is_wrong(&play, flavor).await?;
    play.end().await
}

async fn an_absent_agent_is_wrong(play: &Playground, flavor: Flavor) -> Result<()> {
    let source = play.source()?;
    let side = if flavor == Flavor::Mysql { "source" } else { "master" };
    for setting in ["timeout=4294967295", "wait_point=AFTER_SYNC", "enabled=1"] {
        sql::run(&source, &[&format!("SET GLOBAL rpl_semi_sync_{side}_{setting}")]).await?;
    }
    let (code, text) = doctor(play, &[]).await?;
    ensure!(
        code == 1 && text.contains("absent agent") && text.contains("plimsoll release"),
        "{text}"
    );
    // These hold metadata locks, and on MariaDB the binlog's lock.
    let writers = ["CREATE TABLE d.a (a INT)", "CREATE TABLE d.b (b INT)"].map(|statement| {
        let source = source.clone();
        tokio::spawn(async move { sql::run(&source, &[statement]).await })
    });
    wait::until("a COMMIT waits", SOON, async || {
        let waiting: Vec<(String, u64)> =
            sql::rows(&source, "SHOW GLOBAL STATUS LIKE 'Rpl_semi_sync%wait_sessions'").await?;
        ensure!(waiting.iter().any(|(_, count)| *count > 0), "{waiting:?}");
        Ok(())
    })
    .await?;
    let (code, text) = doctor(play, &[]).await?;
    ensure!(code == 1 && text.contains("absent agent (waiting sessions"), "{text}");
    ensure!(writers.iter().all(|writer| !writer.is_finished()), "doctor released a COMMIT");
    Ok(())
}

async fn filters_rule_out_protection_and_promotion(flavor: Flavor) -> Result<()> {
    let filters = ["binlog-ignore-db=scratch", "replicate-wild-ignore-table=old.%"];
    let options = filters.map(|option| ["--server-option", option]).concat();
    let play =
        Playground::start_with(flavor, &[&["--bare", "--replicas", "1"], &options[..]].concat())
            .await?;
    let named = |text: &str| {
        text.contains("binlog-ignore-db") && text.contains("replicate-wild-ignore-table")
    };
    for server in ["s1", "s2"] {
        let (code, text, said) = ran(&play, &[server], &[]).await?;
        ensure!(code == 1 && named(&text), "{text}{said}");
    }
    for name in ["coordinator-1", "s1-agent", "s2-agent"] {
        play.restart(name).await?;
    }
    wait::until("the filter is the one reason for `unprotected`", SOON, async || {
        let status = http::json(&play.coordinator()?, "/v1/status").await?;
        let reasons = status["reasons"].as_array().context("no reasons")?;
        ensure!(
            status["protection"] == "unprotected" && named(&status["alarms"].to_string()),
            "{status}"
        );
        ensure!(reasons.len() == 1 && reasons[0]["code"] == "PLM261", "{reasons:?}");
        Ok(())
    })
    .await?;
    // The application is not held up.
    sql::run(&play.source()?, &["CREATE DATABASE d"]).await?;
    crate::support::compare::caught_up(&play).await?;
    crate::support::operator::status(&play, "s2 reports its filters", |now| {
        let s2 = &now["members"][1];
        s2["serving"] == true && named(&s2["alarms"].to_string())
    })
    .await?;
    let refused =
        subcommand(&play, &["switchover", "--to", "s2"]).await.err().context("s2 was promoted")?;
    ensure!(named(&refused.to_string()), "{refused}");
    play.end().await
}
