//! The faults that involve the user's WAL archive or a backup.

use std::fs;
use std::os::unix::fs::{MetadataExt, PermissionsExt};
use std::path::Path;

use tokio::process::Command;

use super::clients::Clients;
use crate::support::operator::{self, SOON, subcommand};
use crate::support::postgres_source::Cluster;
use crate::support::{Result, Signal, ensure, wait};

/// Server settings that archive to `directory`. A file is complete or absent, also after a kill.
pub fn archive_settings(directory: &Path) -> Result<[String; 3]> {
    fs::set_permissions(directory, fs::Permissions::from_mode(0o777))?;
    let at = directory.display();
    Ok([
        "archive_mode=on".to_owned(),
        format!("archive_command='cp %p {at}/$$ && mv {at}/$$ {at}/%f'"),
        format!("restore_command='cp {at}/%f %p'"),
    ])
}

pub async fn catch_up_from_archive(cluster: &Cluster, clients: &Clients) -> Result<()> {
    let primary = cluster.source()?.name;
    let agent = format!("{primary}-agent");
    subcommand(cluster, &["protect", "off"]).await?;
    cluster.signal(&agent, Signal::Kill).await?;
    // As `max_slot_wal_keep_size` does, but the subscriber's slot stays.
    let drop_slots = "SELECT pg_drop_replication_slot(slot_name) FROM pg_replication_slots WHERE slot_type = 'physical'";
    cluster.shows(&primary, drop_slots, &[]).await?;
    clients.write_more(5).await?;
    let needed =
        cluster.rows(&primary, "SELECT pg_walfile_name(pg_switch_wal() - 1)").await?.concat();
    let file = cluster.data(&primary)?.join("pg_wal").join(needed);
    wait::until("the primary removes WAL that the log lacks", SOON, async || {
        cluster.rows(&primary, "SELECT pg_switch_wal(); CHECKPOINT").await?;
        ensure!(!file.exists(), "{} exists", file.display());
        Ok(())
    })
    .await?;
    cluster.restart(&agent).await?;
    for standby in cluster.replicas()? {
        cluster.caught_up(&standby.name).await?;
    }
    subcommand(cluster, &["protect", "on"]).await.map(drop)
}

pub async fn restore_in_place(cluster: &Cluster, clients: &Clients, standby: &str) -> Result<()> {
    let (source, directory) = (cluster.source()?, tempfile::tempdir_in(cluster.home())?);
    let (primary, backup) = (source.name.as_str(), directory.path().join("backup"));
    let mut copy = Command::new(cluster.program("pg_basebackup"));
    run(copy.args(["-cfast", "--no-sync", "--dbname", &source.postgres_url(), "-D"]).arg(&backup))
        .await?;
    fs::write(backup.join("recovery.signal"), "")?;
    let settings = fs::read_to_string(backup.join("postgresql.auto.conf"))?;
    let target = "restore_command = 'false'\nrecovery_target = 'immediate'\nrecovery_target_action = 'promote'\n";
    fs::write(backup.join("postgresql.auto.conf"), settings + target)?;
    let data = cluster.data(primary)?;
    let owner = data.metadata().map(|file| format!("{}:{}", file.uid(), file.gid()))?;
    run(Command::new("chown").args(["-R", &owner]).arg(&backup)).await?;
    clients.write_more(10).await?;

    // The manual says to stop the applications.
    let _paused = clients.pause_writers().await;
    subcommand(cluster, &["pause"]).await?;
    cluster.signal(primary, Signal::Kill).await?;
    fs::rename(&data, directory.path().join("replaced"))?;
    fs::rename(&backup, &data)?;
    cluster.restart(primary).await?;
    operator::alarm(cluster, "PLM572", "create a new cluster").await?;

    cluster.signal(primary, Signal::Kill).await?;
    // It is refused until the coordinator knows that the server is down.
    let switchover = async || subcommand(cluster, &["switchover", "--to", standby]).await;
    wait::until("the standby takes over", SOON, switchover).await?;
    subcommand(cluster, &["member", "rebuild", primary, "--yes"]).await?;
    subcommand(cluster, &["resume"]).await.map(drop)
}

async fn run(command: &mut Command) -> Result<()> {
    let output = command.output().await?;
    ensure!(output.status.success(), "{}", String::from_utf8_lossy(&output.stderr));
    Ok(())
}
