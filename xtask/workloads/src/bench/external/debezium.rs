//! Debezium's embedded engine, the peer of `plimsoll tail --source`.

use std::path::Path;

use anyhow::{Context, Result, ensure};
use tokio::process::Command;

use super::{PRIVILEGES, create_account};
use crate::bench::job::Job;
use crate::bench::load::sysbench::SCHEMA;
use crate::cluster::{Cluster, Server};

/// It prints each change as JSON.
const PROGRAM: &str = "tests/servers/binlog_server/Debezium.java";

/// Follows sysbench's database from the next change on. `jars` is its class path.
pub async fn job(cluster: &Cluster, jars: &Path) -> Result<Job> {
    let privileges = format!("{PRIVILEGES}, RELOAD, SHOW DATABASES");
    let account = create_account(&cluster.source()?, "debezium", &privileges).await?;
    let home = cluster.home().join("debezium");
    std::fs::create_dir(&home)?;
    std::fs::write(home.join("settings"), settings(&account))?;
    // Otherwise each start would compile it.
    let mut javac = Command::new("javac");
    javac.args(["-proc:none", "-d"]).arg(&home).arg("-cp").arg(jars).kill_on_drop(true);
    let status = javac.arg(xtask::cargo::workspace().join(PROGRAM)).status().await;
    ensure!(status.context("start javac")?.success(), "cannot compile {PROGRAM}");
    let mut java = Command::new("java");
    java.arg("-cp").arg(format!(".:{}", jars.display()));
    java.args(["Debezium", "settings"]).current_dir(&home);
    Ok(Job::new(cluster, "debezium", java))
}

/// Like `tail`, it uses no TLS and prints no schemas.
fn settings(account: &Server) -> String {
    let Server { host, port, user, password, .. } = account;
    format!(
        "name=bench\n\
         connector.class=io.debezium.connector.mysql.MySqlConnector\n\
         topic.prefix=bench\n\
         database.hostname={host}\n\
         database.port={port}\n\
         database.user={user}\n\
         database.password={password}\n\
         database.server.id=5400\n\
         database.include.list={SCHEMA}\n\
         database.ssl.mode=disabled\n\
         database.allowPublicKeyRetrieval=true\n\
         snapshot.mode=no_data\n\
         include.schema.changes=false\n\
         tombstones.on.delete=false\n\
         errors.max.retries=0\n\
         schema.history.internal=io.debezium.storage.file.history.FileSchemaHistory\n\
         schema.history.internal.file.filename=./history\n\
         offset.storage.file.filename=./offsets\n\
         offset.flush.interval.ms=0\n\
         converter.schemas.enable=false\n"
    )
}
