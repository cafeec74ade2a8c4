//! PostgreSQL's own WAL archive stays usable across failovers.

use std::fs;
use std::os::unix::fs::PermissionsExt;
use std::path::Path;

use crate::support::operator::{self, SOON, subcommand};
use crate::support::postgres_source::{Cluster, on_postgres};
use crate::support::{Result, Signal, ensure, wait};

on_postgres!(the_archive_gets_no_gap_and_no_second_timeline_of_one_number);

async fn the_archive_gets_no_gap_and_no_second_timeline_of_one_number() -> Result<()> {
    let archive = tempfile::tempdir()?;
    fs::set_permissions(archive.path(), fs::Permissions::from_mode(0o777))?;
    let (at, broken) = (archive.path().display(), archive.path().join("broken"));
    let settings = [
        "archive_mode=on".to_owned(),
        format!("archive_command='test ! -e {at}/broken && test ! -e {at}/%f && cp %p {at}/%f'"),
        format!("restore_command='cp {at}/%f %p'"),
    ];
    let settings = settings.iter().flat_map(|setting| ["--postgres-option", setting]);
    let cluster = Cluster::start_with_witness(&settings.collect::<Vec<_>>()).await?;
    cluster.primary().await?.batch_execute("CREATE TABLE orders ()").await?;
    // As a restore elsewhere leaves it.
    fs::write(archive.path().join("00000002.history"), "1\t0/100000\tbefore a mistake\n")?;

    let waiting = fail_over(&cluster, &broken, ("s1", "s2")).await?;
    fs::remove_file(&broken)?;
    // Its archiver may have begun to wait for a minute.
    cluster.rows("s2", "SELECT pg_reload_conf()").await?;
    cluster.restart("s1").await?;
    cluster.caught_up("s1").await?;
    ensure!(archive.path().join(&waiting).exists(), "{waiting} was not archived");
    let history = archive.path().join("00000003.history");
    wait::until("timeline 3 is archived", SOON, async || Ok(history.metadata()?)).await?;

    // The archive is still broken when the former primary returns.
    let waiting = fail_over(&cluster, &broken, ("s2", "s1")).await?;
    cluster.restart("s2").await?;
    cluster.caught_up("s2").await?;
    operator::alarm(&cluster, "PLM578", "unarchived-wal").await?;
    let saved = cluster.dir().join("s2-agent/unarchived-wal");
    ensure!(saved.join(&waiting).exists(), "{waiting} was not saved");
    fs::remove_dir_all(saved)?;
    operator::status(&cluster, "no more PLM578", |now| !now.to_string().contains("PLM578")).await?;
    cluster.shows("s2", "SELECT count(*) FROM orders", &["4"]).await?;
    fs::remove_file(broken)?;
    cluster.end().await
}

/// Kills the primary while a WAL file waits for its archiver. Returns that file's name.
async fn fail_over(cluster: &Cluster, broken: &Path, (from, to): (&str, &str)) -> Result<String> {
    fs::write(broken, "")?;
    cluster.rows(from, "INSERT INTO orders DEFAULT VALUES").await?;
    let waiting = cluster.rows(from, "SELECT pg_walfile_name(pg_switch_wal() - 1)").await?.concat();
    cluster.rows(from, "INSERT INTO orders DEFAULT VALUES").await?;
    operator::promotable(cluster, to).await?;
    cluster.signal(from, Signal::Kill).await?;
    subcommand(cluster, &["switchover", "--to", to]).await?;
    cluster.protected(from).await?;
    Ok(waiting)
}
