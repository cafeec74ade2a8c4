//! How `init` and `protect on` change the settings and option files of a server that needs no restart.

use std::fs;

use super::host::{Host, STEP_TIMEOUT, Site};
use super::until_status;
use crate::support::{Flavor, Result, Signal, ensure, on_one_flavor, wait};

on_one_flavor! { mysql, Mysql, #[long] flushes_plugin_and_gtids_wait_for_protection }
on_one_flavor!(mariadb, Mariadb, the_agent_sets_the_flushes_when_protection_begins_elsewhere);

const INIT: &str = "plimsoll init --source mysql://root@localhost --yes";
const SETTINGS: &str = "SELECT CONCAT_WS(' ', @@gtid_mode, @@enforce_gtid_consistency, @@sync_binlog, \
    @@innodb_flush_log_at_trx_commit, COUNT(*)) FROM information_schema.PLUGINS WHERE PLUGIN_NAME LIKE '%semi_sync%'";

async fn flushes_plugin_and_gtids_wait_for_protection(flavor: Flavor) -> Result<()> {
    let site = Site::new(&["db1", "db2"]).await?;
    let mut db1 = Host::new("db1", &site)?;
    let options = "bind-address=0.0.0.0\r\ngtid_mode=OFF\r\nenforce_gtid_consistency=OFF\r\nsync_binlog=0\r\n\
        innodb_flush_log_at_trx_commit=2";
    db1.install_with(flavor, false, options).await?;
    db1.value("CREATE DATABASE d; CREATE TABLE d.t (id INT PRIMARY KEY) ENGINE=MyISAM").await?;
    let (main, own) = (db1.home.join("mysql/my.cnf"), db1.home.join("mysql/my-plimsoll.cnf"));
    let original = fs::read_to_string(&main)?;

    fs::write(&main, format!("{original}\n[mysqld2]\nport=3307\n"))?;
    db1.run(INIT)
        .await?
        .failed_with("another server: the option files have the group [mysqld2]")?;
    ensure!(!own.exists() && db1.value("SELECT @@sync_binlog").await? == "0");
    fs::write(&main, &original)?;

    db1.set_up(INIT).await?;
    db1.start_service()?;
    until_status(&db1, "the cluster runs", |status| status["healthy"] == true).await?;
    db1.run("plimsoll doctor").await?.succeeded()?;
    ensure!(db1.value(SETTINGS).await? == "OFF OFF 0 2 0");
    ensure!(fs::read_to_string(&main)? == format!("{original}\n!include {}\n", own.display()));

    let mut db2 = Host::new("db2", &site)?;
    db2.install_with(flavor, false, options).await?;
    db2.set_up(&(db1.run("plimsoll invite").await?.succeeded()?.out + " --yes")).await?;
    db2.start_service()?;
    db2.logs("db2 is seeded and replicating").await?;
    db1.run("plimsoll verify").await?.succeeded()?;
    ensure!(db1.value(SETTINGS).await? == "OFF OFF 0 2 0");

    let warnings = db1.run("plimsoll protect on --force").await?.succeeded()?.err;
    ensure!(warnings.contains("d.t is not a transactional table"), "{warnings}");
    ensure!(db1.value(SETTINGS).await? == "OFF OFF 1 1 1");
    ensure!(!fs::read_to_string(&own)?.contains("gtid"));

    db1.value("ALTER TABLE d.t ENGINE=InnoDB").await?;
    db1.value("CREATE USER stopped; GRANT REPLICATION SLAVE ON *.* TO stopped").await?;
    let warnings = db1.run("plimsoll protect on --force").await?.succeeded()?.err;
    ensure!(warnings.contains("the account stopped"), "{warnings}");
    ensure!(db1.value(SETTINGS).await? == "OFF OFF 1 1 1");

    // The command has the same effect on another host.
    db1.value("DROP USER stopped").await?;
    db2.run("plimsoll protect on --force").await?.succeeded()?;
    ensure!(db1.value(SETTINGS).await? == "ON ON 1 1 1");
    wait::until("the replica enables GTIDs", STEP_TIMEOUT, async || {
        ensure!(db2.value(SETTINGS).await? == "ON ON 1 1 1");
        Ok(())
    })
    .await?;
    db1.run("plimsoll verify").await?.succeeded()?;
    they_last_until_leave(db1, db2).await
}

async fn they_last_until_leave(mut db1: Host<'_>, mut db2: Host<'_>) -> Result<()> {
    for host in [&mut db2, &mut db1] {
        host.stop_service().await?;
        host.stop_server(Signal::Kill).await?;
        host.start_server().await?;
        let lasting = "SELECT CONCAT_WS(' ', @@gtid_mode, @@enforce_gtid_consistency, @@binlog_row_metadata, @@read_only)";
        ensure!(host.value(lasting).await? == "ON ON FULL 1");
    }
    ensure!(db2.value(SETTINGS).await? == "ON ON 1 1 1");
    // The source's agent sets the flushes before it makes the server writable.
    db1.start_service()?;
    db2.start_service()?;
    wait::until("the source is writable", STEP_TIMEOUT, async || {
        ensure!(db1.value("SELECT @@read_only").await? == "0");
        Ok(())
    })
    .await?;
    ensure!(db1.value(SETTINGS).await? == "ON ON 1 1 1");

    // The agents have enabled GTIDs, so the option files do not list them.
    for host in [&mut db2, &mut db1] {
        host.stop_service().await?;
        host.run("plimsoll leave --all --yes").await?.succeeded()?;
        host.stop_server(Signal::Kill).await?;
        host.start_server().await?;
        ensure!(host.value("SELECT @@gtid_mode").await? == "OFF");
    }
    Ok(())
}

async fn the_agent_sets_the_flushes_when_protection_begins_elsewhere(flavor: Flavor) -> Result<()> {
    const FLUSHES: &str = "SELECT CONCAT(@@sync_binlog, @@innodb_flush_log_at_trx_commit)";
    let site = Site::new(&["db1"]).await?;
    let mut db1 = Host::new("db1", &site)?;
    let options = "bind-address=0.0.0.0\nlog_bin=binlog\ninnodb_flush_log_at_trx_commit=2";
    db1.install_with(flavor, false, options).await?;
    db1.set_up(INIT).await?;
    db1.start_service()?;
    until_status(&db1, "the cluster runs", |status| status["healthy"] == true).await?;
    ensure!(db1.value(FLUSHES).await? == "02");

    // As on another host, or through the HTTP API: the command does not know this server.
    let config = fs::read_to_string(db1.config())?;
    fs::write(db1.config(), config.replace("option_file", "# option_file"))?;
    db1.run("plimsoll protect on --force").await?.succeeded()?;
    ensure!(db1.value(FLUSHES).await? == "11");
    Ok(())
}
