//! How `init` changes the settings and option files of a MySQL server that needs no restart.

use std::fs;

use super::host::{Host, Site};
use crate::support::{Family, Result, Signal, ensure, on_one_family};

on_one_family!(mysql, Mysql, init_persists_settings_and_spares_other_servers);

const INIT: &str = "plimsoll init --source mysql://root@localhost --yes";
const GTIDS: &str = "SELECT CONCAT(@@gtid_mode, ' ', @@enforce_gtid_consistency)";

async fn init_persists_settings_and_spares_other_servers(family: Family) -> Result<()> {
    let site = Site::new(&["db1"]).await?;
    let mut db1 = Host::new("db1", &site)?;
    let options =
        "bind-address=0.0.0.0\r\ngtid_mode=OFF\r\nenforce_gtid_consistency=OFF\r\nsync_binlog=0";
    db1.install_with(family, false, options).await?;
    db1.value("CREATE DATABASE d; CREATE TABLE d.t (id INT PRIMARY KEY) ENGINE=MyISAM").await?;
    let (main, own) = (db1.home.join("mysql/my.cnf"), db1.home.join("mysql/my-plimsoll.cnf"));
    let original = fs::read_to_string(&main)?;

    fs::write(&main, format!("{original}\n[mysqld2]\nport=3307\n"))?;
    db1.run(INIT)
        .await?
        .failed_with("another server: the option files have the group [mysqld2]")?;
    ensure!(!own.exists() && db1.value("SELECT @@sync_binlog").await? == "0");
    fs::write(&main, &original)?;

    let warnings = db1.run(INIT).await?.succeeded()?.err;
    ensure!(warnings.contains("d.t is not a transactional table"), "{warnings}");
    ensure!(db1.value(GTIDS).await? == "OFF OFF" && !fs::read_to_string(&own)?.contains("gtid"));

    db1.value("ALTER TABLE d.t ENGINE=InnoDB").await?;
    fs::remove_file(db1.config())?;
    db1.run(INIT).await?.succeeded()?;
    ensure!(db1.value(GTIDS).await? == "ON ON");
    ensure!(fs::read_to_string(&main)? == format!("{original}\n!include {}\n", own.display()));
    let persisted = fs::read_to_string(db1.home.join("mysql/data/mysqld-auto.cnf"))?;
    ensure!(persisted.contains("gtid_mode") && persisted.contains("sync_binlog"), "{persisted}");

    db1.stop_server(Signal::Kill).await?;
    db1.start_server().await?;
    ensure!(db1.value(GTIDS).await? == "ON ON");
    ensure!(db1.value("SELECT CONCAT(@@sync_binlog, @@binlog_row_metadata)").await? == "1FULL");
    Ok(())
}
