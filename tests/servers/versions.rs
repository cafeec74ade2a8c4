//! One short pass on each supported server version, and the refusal of an unsupported one.

use super::coverage::run::written;
use super::failover::{follows, succeeded};
use super::operations::doctor::ran;
use super::router::login::tls::clients_connect_with_their_defaults;
use crate::coverage::types;
use crate::support::ledger::Ledger;
use crate::support::operator::{SOON, subcommand};
use crate::support::{
    Context, Flavor, Playground, Result, Signal, compare, ensure, http, run, sql, verify, wait,
};

#[test]
fn mariadb_10_11() {
    run(Flavor::Mariadb, |flavor| types_failover_verify(flavor, "10.11"));
}

#[test]
fn mariadb_11_8() {
    run(Flavor::Mariadb, |flavor| types_failover_verify(flavor, "11.8"));
}

#[test]
fn mysql_8_0() {
    run(Flavor::Mysql, |flavor| types_failover_verify(flavor, "8.0"));
}

#[test]
fn mysql_8_4() {
    run(Flavor::Mysql, |flavor| types_failover_verify(flavor, "8.4"));
}

#[test]
fn mysql_9() {
    run(Flavor::Mysql, |flavor| types_failover_verify(flavor, "9"));
}

#[test]
fn postgresql_18() {
    run(Flavor::Mariadb, |flavor| super::postgres::playground::follows(flavor, Some("18")));
}

async fn types_failover_verify(flavor: Flavor, series: &str) -> Result<()> {
    let arguments =
        ["--server-version", series, "--promote", "auto", "--replicas", "1", "--witnesses", "1"];
    // Each flavor's newest client comes with these servers.
    let has_client = ["11.8", "9"].contains(&series);
    let routers = ["--routers", if has_client { "1" } else { "0" }];
    let play = Playground::start_with(flavor, &[&arguments[..], &routers].concat()).await?;
    if has_client {
        clients_connect_with_their_defaults(&play, flavor).await?;
    }
    let source = play.source()?;
    let version = sql::version(&source).await?;
    ensure!(format!("{}.{}", version.0, version.1).starts_with(series), "{version:?} runs");
    let (code, text, said) = ran(&play, &["s1", "s2"], &[]).await?;
    ensure!(code == 0 && !text.contains("untested"), "{text}{said}");
    let known = types::CASES.iter().filter(|case| case.runs_on(flavor) && case.since <= version);
    // The large value would take most of the time; `coverage` has it.
    for case in known.filter(|case| case.name != "A BLOB of 20 MB") {
        written(&play, flavor, case).await.with_context(|| format!("case {:?}", case.name))?;
    }
    // MariaDB 11 picks a character set's collation by a session variable; `verify` compares the results.
    let collations = [
        "CREATE DATABASE c",
        "CREATE TABLE c.new (t CHAR(1) CHARACTER SET utf8mb4 PRIMARY KEY)",
        "SET @unused=0 /*M!110202 , character_set_collations='' */",
        "CREATE TABLE c.old (t CHAR(1) CHARACTER SET utf8mb4 PRIMARY KEY)",
    ];
    sql::run(&source, &collations).await?;
    let ledger = Ledger::start_following(&source, &play.ready()?.servers, 2).await?;
    ledger.grows(20, SOON).await?;
    play.signal("s1", Signal::Kill).await?;
    succeeded(&play, "s1").await?;
    ledger.grows(20, SOON).await?;
    let book = ledger.stop().await?;
    play.restart("s1").await?;
    follows(&play, "s1").await?;
    wait::until("the ready file names the new source", SOON, async || {
        ensure!(play.source()?.name == "s2", "not yet");
        Ok(())
    })
    .await?;
    compare::all_equal(&play).await?;
    for server in play.ready()?.servers {
        book.check(&server).await?;
    }
    verify::equal(&play).await?;
    play.end().await
}

#[test]
fn an_unsupported_version_is_refused_by_name_and_left_unchanged() {
    run(Flavor::Mariadb, async |flavor| {
        // MariaDB reports whatever version it is told to.
        let options = ["version=10.2.44-MariaDB", "sync_binlog=0", "read_only=OFF"];
        let options = options.map(|option| ["--server-option", option]).concat();
        let play = Playground::start_with(
            flavor,
            &[&["--bare", "--replicas", "1"], &options[..]].concat(),
        )
        .await?;
        let refusal = "10.2.44-MariaDB is not supported";
        let (code, text, said) = ran(&play, &["s1"], &["--fix", "--yes"]).await?;
        ensure!(code == 1 && text.contains(refusal), "{text}{said}");
        for name in ["coordinator-1", "s1-agent", "s2-agent"] {
            play.restart(name).await?;
        }
        for server in play.ready()?.servers {
            wait::until("the agent refuses its server", SOON, async || {
                let alarms =
                    http::json(&server.agent.http, "/v1/status").await?["alarms"].to_string();
                ensure!(alarms.contains("PLM260") && alarms.contains(refusal), "{alarms}");
                Ok(())
            })
            .await?;
        }
        let refused = subcommand(&play, &["attach"]).await.err().context("attach took it")?;
        ensure!(refused.to_string().contains(refusal), "{refused}");
        let changes = "SELECT COUNT(*) + @@sync_binlog + @@read_only + @@rpl_semi_sync_master_enabled \
                       FROM information_schema.SCHEMATA WHERE SCHEMA_NAME = 'plimsoll'";
        for server in play.ready()?.servers {
            ensure!(sql::number(&server, changes).await? == 0, "{} was changed", server.name);
        }
        play.end().await
    });
}
