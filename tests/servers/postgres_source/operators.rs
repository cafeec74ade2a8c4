//! `doctor`, `rewind`, `member rebuild`, `release`, `detach` and `attach`, as steps in the cluster of `setup`.

use std::fs;

use super::stock::{Stock, Writer};
use crate::servers::setup::host::outcome;
use crate::support::operator::all_registered;
use crate::support::{Result, ensure};

const WAITING: &str = "SELECT count(*) FROM pg_stat_activity WHERE wait_event='SyncRep'";
pub const SENDER: &str = "SELECT sender_port FROM pg_stat_wal_receiver WHERE status='streaming'";

pub async fn doctor(db1: &Stock<'_>, db2: &Stock<'_>) -> Result<()> {
    let findings = db2.ok("plimsoll doctor").await?;
    ensure!(findings.starts_with("db2, replica") && !findings.contains("PLM570"), "{findings}");
    ensure!(findings.contains("can log in at db5 (10.77.0.5:5440)"), "{findings}");
    ensure!(
        findings.contains("refused after a failover to this server: host replication repl"),
        "{findings}"
    );
    db1.sql(&[
        "ALTER ROLE repl IN DATABASE postgres SET synchronous_commit=off",
        "ALTER DATABASE template1 SET synchronous_commit=remote_apply",
        "SELECT pg_create_physical_replication_slot('forgotten', true)",
    ])
    .await?;
    let findings = db1.ok("plimsoll doctor").await?;
    for expected in [
        "ALTER ROLE repl IN DATABASE postgres RESET synchronous_commit",
        "remote_apply for database template1",
        "slot forgotten is inactive",
        "database postgres has unlogged tables (1)",
    ] {
        ensure!(findings.contains(expected), "{findings}");
    }
    db1.sql(&[
        "ALTER ROLE repl IN DATABASE postgres RESET ALL",
        "SELECT pg_drop_replication_slot('forgotten')",
    ])
    .await?;

    db2.sql(&["ALTER SYSTEM SET synchronous_commit=local", "SELECT pg_reload_conf()"]).await?;
    db2.until_sql("SHOW synchronous_commit", "local").await?;
    let found = db2.run("plimsoll doctor").await?;
    ensure!(found.code == Some(1) && found.out.contains("PLM575"), "{found:?}");
    db2.ok("plimsoll doctor --fix --yes").await?;
    ensure!(db2.sql(&["SHOW synchronous_commit"]).await? == "on");
    Ok(())
}

/// A standby that someone has promoted has transactions of its own.
pub async fn rewind_and_rebuild(db1: &Stock<'_>, db2: &mut Stock<'_>) -> Result<()> {
    db2.stop_service().await?;
    db2.sql(&[
        "ALTER SYSTEM SET synchronous_standby_names=''",
        // pg_rewind reads its WAL back to the last common checkpoint.
        "ALTER SYSTEM SET wal_keep_size='64MB'",
        "SELECT pg_reload_conf()",
        "SELECT pg_promote()",
    ])
    .await?;
    db2.sql(&["CREATE TABLE only_here () TABLESPACE disk"]).await?;
    db2.start_service()?;
    db1.until_status("db2 asks for an operator", |status| {
        status["members"][1]["alarms"].to_string().contains("PLM572")
    })
    .await?;
    db2.run("plimsoll rewind").await?.failed_with("--yes")?;
    db2.ok("plimsoll rewind --yes").await?;
    ensure!(
        db2.sql(&["SELECT pg_is_in_recovery(), to_regclass('only_here') IS NULL"]).await? == "t|t"
    );

    db1.run("plimsoll member rebuild db2").await?.failed_with("Stop the server of db2")?;
    let started = db2.sql(&["SELECT pg_postmaster_start_time()"]).await?;
    ensure!(db1.ok("plimsoll member rebuild db2 --yes").await?.contains("db2 is replicating"));
    ensure!(db2.sql(&["SELECT pg_postmaster_start_time()"]).await? != started);
    let pinned = "SELECT name FROM pg_settings WHERE name LIKE 'max%' AND sourcefile LIKE '%auto.conf' AND context='postmaster'";
    ensure!(
        db2.sql(&[pinned]).await?.is_empty(),
        "the copy hides the limits of its own postgresql.conf"
    );
    ensure!(fs::read_link(db2.data.join("pg_wal"))? == db2.host.home.join("pg/wal"));
    Ok(())
}

/// A backup has the member's settings. Restored on the member's host, it must not get the member's WAL.
pub async fn restore_a_backup(db2: &Stock<'_>) -> Result<()> {
    let home = db2.host.home.join("pg");
    let (at, disk) = (home.display(), db2.disk.display());
    let as_copy = async |program: &str, arguments: &[&str]| {
        let mut command = db2.program(program, arguments)?;
        command.env("PGDATA", home.join("copy")).env("PGPORT", "5499");
        Ok::<_, anyhow::Error>(outcome(command).await?.succeeded()?.out)
    };
    let mapping = format!("--tablespace-mapping={disk}={at}/copy-disk");
    as_copy("pg_basebackup", &["-p5432", "-Dcopy", "-cfast", "--no-sync", &mapping]).await?;
    let options = format!("-p 5499 --config_file={at}/postgresql.conf --data_directory={at}/copy");
    let start = ["start", "-l", "copy.log", "-o", &options];
    let restore = async {
        as_copy("pg_ctl", &start).await?;
        db2.host.logs("from another server was refused").await?;
        as_copy("pg_ctl", &["stop"]).await?;
        let manual = include_str!("../../../docs/operate/postgresql-pitr.md");
        let section = manual.split("## Restoring outside the cluster").nth(1).unwrap_or_default();
        let recipe = section.split("```").nth(1).unwrap_or_default().trim_start_matches("sh");
        let mut shell = std::process::Command::new("sh");
        shell.args(["-ec", recipe]).env("PGDATA", home.join("copy"));
        outcome(shell).await?.succeeded()?;
        as_copy("pg_ctl", &start).await?;
        let insert = "INSERT INTO counter DEFAULT VALUES RETURNING current_setting('port')";
        as_copy("psql", &["-XAtq", "-c", insert]).await
    };
    let written = restore.await;
    drop(as_copy("pg_ctl", &["stop", "-mimmediate"]).await);
    ensure!(written?.trim() == "5499");
    Ok(())
}

/// With the source's agent away and no failover: once with a COMMIT that waits, and once after a restart.
pub async fn release(db1: &mut Stock<'_>, db2: &Stock<'_>, mut writer: Writer) -> Result<Writer> {
    db2.run("plimsoll release --yes").await?.failed_with("the cluster's source is db1")?;
    db1.stop_service().await?;
    db1.until_sql(WAITING, "1").await?;
    ensure!(db1.run("plimsoll doctor").await?.out.contains("COMMITs wait (PLM262)"));
    ensure!(db1.ok("plimsoll release --yes").await?.contains("pg_drop_replication_slot"));
    writer.reaches(db1, &[]).await?;
    ensure!(!db1.data.join("standby.signal").exists());
    protect_again(db1, db2, &mut writer).await?;

    drop(writer);
    // The other hosts' coordinators would replace db1 while its server restarts.
    db1.ok("plimsoll pause").await?;
    db1.stop_service().await?;
    db1.pg_ctl("restart").await?;
    ensure!(db1.sql(&["SELECT pg_is_in_recovery()"]).await? == "t");
    db1.ok("plimsoll release --yes").await?;
    let mut writer = Writer::start(db1)?;
    writer.reaches(db1, &[]).await?;
    protect_again(db1, db2, &mut writer).await?;
    db1.ok("plimsoll resume").await?;
    Ok(writer)
}

async fn protect_again(db1: &mut Stock<'_>, db2: &Stock<'_>, writer: &mut Writer) -> Result<()> {
    db1.start_service()?;
    db1.until_status("the cluster observes", |status| {
        status["mode"] == "observe"
            && status["source"] == "db1"
            && status["healthy"] == true
            && all_registered(status)
    })
    .await?;
    writer.reaches(db1, &[db2]).await?;
    db1.ok("plimsoll protect on").await.map(drop)
}

pub async fn detach_and_attach<'a>(
    db1: &mut Stock<'a>,
    [db2, db4]: [&mut Stock<'a>; 2],
    mut writer: Writer,
) -> Result<()> {
    let (detach, password) =
        ("plimsoll detach --user repl --password-file repl", db1.host.home.join("repl"));
    fs::write(&password, "wrong\n")?;
    db1.run(detach).await?.failed_with("nothing was changed")?;
    fs::write(&password, "repl\n")?;
    db1.ok(&format!("{detach} --replica db2")).await?;
    ensure!(
        db2.sql(&[SENDER]).await? == "5432"
            && db1.sql(&["SHOW synchronous_standby_names"]).await? == "plimsoll"
    );

    for _ in 0..2 {
        db1.ok(detach).await?;
    }
    for host in [&mut *db1, &mut *db4] {
        host.stop_service().await?;
        host.start_service()?;
    }
    db1.until_status("the agents are back", |status| {
        [(0, "PLM231"), (3, "PLM519")].into_iter().all(|(index, code): (usize, _)| {
            status["members"][index]["alarms"].to_string().contains(code)
        })
    })
    .await?;
    writer.reaches(db1, &[db2, db4]).await?;
    let left = [
        "SHOW synchronous_standby_names",
        "SELECT string_agg(slot_name, ',') FROM pg_replication_slots",
    ];
    ensure!(
        db1.sql(&left).await? == "FIRST 1 (gone, native)\nnative"
            && !db1.data.join("standby.signal").exists()
    );
    ensure!(db4.sql(&[SENDER, "SHOW primary_slot_name"]).await? == "5432\nnative");

    db1.until_status("all agents have registered", all_registered).await?;
    db1.ok("plimsoll attach").await?;
    writer.reaches(db1, &[db2, db4]).await?;
    db1.until_sql("SHOW synchronous_standby_names", "plimsoll").await?;
    for standby in [db2, db4] {
        standby.until_sql(SENDER, "7432").await?;
    }
    let removal = db1.run("plimsoll member remove db5").await?.succeeded()?;
    ensure!(removal.err.contains("the server of db5 gets no more changes"), "{removal:?}");
    Ok(())
}
