//! A standby is rebuilt beside its old data, whatever is mounted there, and without an operator.

use std::fs;
use std::os::unix::fs::FileExt;
use std::path::PathBuf;
use std::process::Command;

use serde_json::Value;

use crate::support::operator::{self, subcommand};
use crate::support::postgres_source::{Cluster, on_postgres};
use crate::support::{Context, Result, Signal, ensure, interrupt, privileges};

on_postgres! {
    #[long] a_standby_keeps_its_data_until_the_copy_is_complete,
    #[long] an_interrupted_copy_continues,
    a_corrupt_page_replaces_no_good_one,
    #[long] an_emptied_primary_and_a_standby_with_a_blank_control_file_return,
}

const COUNT: &str = "SELECT count(*) FROM orders";

struct Mount(PathBuf);

impl Mount {
    fn onto_itself(path: PathBuf) -> Result<Mount> {
        ensure!(
            Command::new("mount").arg("--bind").args([&path, &path]).status()?.success(),
            "cannot mount {path:?}"
        );
        Ok(Mount(path))
    }
}

impl Drop for Mount {
    fn drop(&mut self) {
        drop(Command::new("umount").arg("--lazy").arg(&self.0).status());
    }
}

async fn a_standby_keeps_its_data_until_the_copy_is_complete() -> Result<()> {
    privileges::require_mounts()?;
    let cluster = Cluster::start_with_witness(&[]).await?;
    cluster.rows("s1", "CREATE TABLE orders AS SELECT 1 n").await?;
    cluster.caught_up("s2").await?;
    let data = cluster.data("s2")?;
    // Too large to be saved with the configuration.
    let backup = data.join("backups/last");
    ensure!(
        Command::new("cp")
            .arg("-a")
            .args([data.join("pg_twophase"), data.join("backups")])
            .status()?
            .success()
    );
    fs::write(&backup, vec![1; 5 << 20])?;
    let mounts = ["pg_wal", "base", "backups", "pg_hba.conf"]
        .map(|name| Mount::onto_itself(data.join(name)));
    let mounts = mounts.into_iter().collect::<Result<Vec<_>>>()?;

    subcommand(&cluster, &["member", "rebuild", "s2", "--yes", "--no-wait", "--max-rate", "100K"])
        .await?;
    let copies = |now: &Value| now["members"][1]["seeding"]["bytes"].as_u64() > Some(0);
    operator::status(&cluster, "the copy runs", copies).await?;
    subcommand(&cluster, &["member", "rebuild", "s2", "--cancel"]).await?;
    cluster.shows("s2", COUNT, &["1"]).await?;
    operator::promotable(&cluster, "s2").await?;
    ensure!(!data.join("pgsql_tmp.plimsoll_copy").exists(), "the canceled copy is left");

    subcommand(&cluster, &["protect", "off"]).await?;
    cluster.signal("s1-agent", Signal::Kill).await?;
    cluster.set("s1", "max_slot_wal_keep_size", "1MB").await?;
    for _ in 0..3 {
        cluster.rows("s1", "INSERT INTO orders VALUES (2)").await?;
        cluster.rows("s1", "SELECT pg_switch_wal(); CHECKPOINT").await?;
    }
    cluster.set("s1", "max_slot_wal_keep_size", "-1").await?;
    cluster.restart("s1-agent").await?;
    operator::alarm(&cluster, "PLM573", "No automatic repair: the cluster is in observe mode")
        .await?;
    subcommand(&cluster, &["protect", "on"]).await?;
    cluster.shows("s2", COUNT, &["4"]).await?;
    operator::promotable(&cluster, "s2").await?;
    ensure!(backup.exists(), "the mounted backup is deleted");
    drop(mounts);
    cluster.end().await
}

async fn an_emptied_primary_and_a_standby_with_a_blank_control_file_return() -> Result<()> {
    let options = ["--replicas", "2", "--promote", "auto"];
    let cluster = Cluster::start(&options).await?;
    cluster.rows("s1", "CREATE TABLE orders AS SELECT 1 n").await?;
    cluster.protected("").await?;
    for name in ["s2", "s3"] {
        cluster.caught_up(name).await?;
        operator::promotable(&cluster, name).await?;
    }
    operator::stop(&cluster, &["s3", "s1"], Signal::Kill).await?;
    fs::write(cluster.data("s3")?.join("global/pg_control"), "")?;
    let data = cluster.data("s1")?;
    let mut empty = Command::new("find");
    ensure!(empty.arg(&data).args(["-mindepth", "1", "-delete"]).status()?.success());
    operator::status(&cluster, "a failover", |now| now["source"] == "s2").await?;
    for name in ["s1", "s3"] {
        operator::status(&cluster, "a rebuild", |_| {
            cluster.words(&format!("{name}-agent")).contains("repairing the server")
        })
        .await?;
        cluster.shows(name, COUNT, &["1"]).await?;
        operator::promotable(&cluster, name).await?;
    }
    cluster.end().await
}

async fn a_corrupt_page_replaces_no_good_one() -> Result<()> {
    let cluster = Cluster::start_with_witness(&[]).await?;
    cluster.rows("s1", "CREATE TABLE orders AS SELECT 1 n").await?;
    cluster.rows("s1", "VACUUM FREEZE orders").await?;
    cluster.caught_up("s2").await?;
    let file =
        cluster.rows("s1", "CHECKPOINT; SELECT pg_relation_filepath('orders')").await?.concat();
    fs::File::options()
        .write(true)
        .open(cluster.data("s1")?.join(file))?
        .write_all_at(b"damage", 4000)?;

    let refusal = subcommand(&cluster, &["member", "rebuild", "s2", "--yes"]).await;
    let refusal = refusal.err().context("the corrupt page was copied")?.to_string();
    ensure!(refusal.contains("checksum"), "{refusal}");
    let is_found = |line: &str| {
        line.contains("cannot verify the source's checksums") && line.contains("verification fail")
    };
    ensure!(cluster.words("s2-agent").lines().any(is_found), "no continued attempt has found it");
    cluster.shows("s2", COUNT, &["1"]).await?;
    cluster.end().await
}

async fn an_interrupted_copy_continues() -> Result<()> {
    const HASH: &str = "SELECT md5(string_agg(t::text, '' ORDER BY n)) FROM large t";
    let cluster = Cluster::start_with_witness(&[]).await?;
    cluster.install_amcheck().await?;
    for statement in [
        "CREATE TABLE large AS SELECT n, repeat(md5(n::text), 30) pad FROM generate_series(1, 40000) n",
        "ALTER TABLE large ADD PRIMARY KEY (n)",
        "CREATE TABLE orders AS SELECT 1 n",
        "CREATE UNLOGGED TABLE scratch AS SELECT 1 n",
        "VACUUM FREEZE",
    ] {
        cluster.rows("s1", statement).await?;
    }
    cluster.caught_up("s2").await?;
    subcommand(&cluster, &["member", "rebuild", "s2", "--yes", "--no-wait", "--max-rate", "8M"])
        .await?;
    let progress = |now: &Value, key: &str| now["members"][1]["seeding"][key].as_u64().unwrap_or(0);
    let half = |now: &Value| progress(now, "bytes") > (progress(now, "bytes_total") / 2).max(1);
    let seen = operator::status(&cluster, "half is copied", half).await?;
    cluster.signal("s2-agent", Signal::Kill).await?;
    for statement in [
        "UPDATE large SET pad = 'changed' WHERE n IN (1, 39000)",
        "DROP TABLE orders",
        "CREATE TABLE orders AS SELECT generate_series(1, 2) n",
    ] {
        cluster.rows("s1", statement).await?;
    }
    cluster.restart("s2-agent").await?;
    cluster.shows("s2", COUNT, &["2"]).await?;
    operator::promotable(&cluster, "s2").await?;
    let log = cluster.words("s2-agent");
    ensure!(!log.contains("PLM576"), "an attempt has failed: {log}");
    let copied = log.split("copied_bytes=").nth(1).context("the copy has started over")?;
    let copied: u64 = copied.split_whitespace().next().unwrap_or_default().parse()?;
    let total = progress(&seen, "bytes_total");
    ensure!(
        copied < total - progress(&seen, "bytes") + total / 10,
        "{copied} bytes were copied after {seen}"
    );
    ensure!(cluster.rows("s1", HASH).await? == cluster.rows("s2", HASH).await?);
    cluster.amcheck("s2").await?;

    interrupt::each_phase(&cluster, "s2", &["preparing", "copying", "finishing"]).await?;
    operator::switchover(&cluster, "s2").await?;
    ensure!(cluster.rows("s2", "SELECT count(*) FROM scratch").await? == ["0"]);
    cluster.shows("s1", HASH, &[&cluster.rows("s2", HASH).await?.concat()]).await?;
    cluster.amcheck("s2").await?;
    cluster.end().await
}
