//! The executed set stays exact through retention, rebuilds and backups.

use mysql_async::prelude::Queryable;
use wal::LogReader;

use super::{IDS, cluster, insert, no_alarm, promote};
use crate::support::native_replica::NativeReplica;
use crate::support::operator::{self, SOON, alarm, plimsoll, subcommand};
use crate::support::playground::Server;
use crate::support::{
    Context, Flavor, Playground, Result, compare, ensure, on_both_flavors, programs, sql, wait,
};

on_both_flavors! {
    #[long] the_set_outlives_the_log_and_gives_a_backup_its_position;
    mysql:
        a_lost_set_is_recovered_from_the_servers
}

const SMALL_LOG: [&str; 4] =
    ["--agent-option", "segment = \"64KiB\"", "--agent-option", "keep_bytes = \"128KiB\""];
const OTHER: &str = "3e11fa47-71ca-11e1-9e33-c80aa9429562";

/// Writes until no server's log has any of the present records.
async fn age(play: &Playground) -> Result<()> {
    let source = play.source()?;
    let end = wait::until("the log opens", SOON, async || {
        Ok(LogReader::open(&source.agent.log)?.written())
    })
    .await?;
    let mut client = sql::connect(&source).await?;
    client.query_drop("CREATE TABLE IF NOT EXISTS d.filler (b BLOB)").await?;
    let noise =
        format!("INSERT INTO d.filler VALUES (CONCAT({}))", ["RANDOM_BYTES(1024)"; 30].join(","));
    wait::until("retention deletes them", SOON, async || {
        client.query_drop(&noise).await?;
        for server in play.ready()?.servers {
            ensure!(
                LogReader::open(&server.agent.log)?.first_lsn() > end.map(|end| end.lsn),
                "not yet"
            );
        }
        Ok(())
    })
    .await
}

async fn has_gtids(server: &Server, flavor: Flavor, wanted: &str) -> Result<()> {
    let found = sql::gtids(server, flavor).await?;
    ensure!(found == wanted, "{} has {found}, not {wanted}", server.name);
    Ok(())
}

async fn the_set_outlives_the_log_and_gives_a_backup_its_position(flavor: Flavor) -> Result<()> {
    let (play, native) =
        tokio::try_join!(cluster(flavor, &SMALL_LOG), NativeReplica::start(flavor))?;
    let s1 = play.source()?;
    // As from an inbound channel: another origin, with a gap.
    for id in [1, 3] {
        let origin = match flavor {
            Flavor::Mariadb => format!("SET gtid_domain_id=7, server_id=77, gtid_seq_no={id}"),
            Flavor::Mysql => format!("SET gtid_next='{OTHER}:{id}'"),
        };
        sql::run(&s1, &[&origin, &format!("INSERT INTO d.t VALUES ({id})")]).await?;
    }
    age(&play).await?;
    if flavor == Flavor::Mysql {
        sql::run(&s1, &[&format!("SET GLOBAL gtid_purged='+{OTHER}:50-60'")]).await?;
    }
    let before = sql::gtids(&s1, flavor).await?;
    let s2 = promote(&play, "s2").await?;
    has_gtids(&s2, flavor, &before).await?;
    age(&play).await?;
    subcommand(&play, &["member", "rebuild", "s1", "--yes"]).await?;
    insert(&s2, [4]).await?;
    let before = sql::gtids(&s2, flavor).await?;
    has_gtids(&promote(&play, "s1").await?, flavor, &before).await?;

    insert(&s1, [5, 6]).await?;
    compare::caught_up(&play).await?;
    let (log, at_backup) = (s2.agent.log.to_string_lossy(), sql::gtids(&s1, flavor).await?);
    let position =
        async |how: &[&str]| plimsoll(&[&["backup-position", "--log", &log], how].concat()).await;
    let dump = programs::dump(&play, flavor, &s2, &["d"]).await?;
    let refused =
        position(&["--backup", &dump.to_string_lossy()]).await.err().context("no checkpoint")?;
    ensure!(refused.to_string().contains("Include the schema plimsoll"), "{refused}");
    let dump = programs::dump(&play, flavor, &s2, &["d", "plimsoll"]).await?;
    insert(&s1, [7]).await?;
    programs::load(&native.server, &dump).await?;
    let Server { user, host, port, password, .. } = &native.server;
    let (url, file) = (format!("mysql://{user}@{host}:{port}"), play.dir().join("native-password"));
    std::fs::write(&file, password)?;
    let login = ["--server", &url, "--password-file", &file.to_string_lossy()];
    for how in [&["--backup", &dump.to_string_lossy()][..], &login] {
        let printed = position(how).await?;
        ensure!(printed.trim() == at_backup, "{printed} is not {at_backup}");
    }

    compare::caught_up(&play).await?;
    plimsoll(
        &[&["restore", "--log", &log, "--until", "end", "--assume-committed"][..], &login].concat(),
    )
    .await?;
    has_gtids(&native.server, flavor, &sql::gtids(&s1, flavor).await?).await?;
    native.set_position(position(&login).await?.trim()).await?;
    native.follow(&s1).await?;
    insert(&s1, [8]).await?;
    native.shows(IDS, &[1, 3, 4, 5, 6, 7, 8]).await?;
    tokio::try_join!(native.play.end(), play.end()).map(drop)
}

/// With GTIDs off the log has no executed set, like that of an older release.
async fn a_lost_set_is_recovered_from_the_servers(flavor: Flavor) -> Result<()> {
    let play = cluster(flavor, &["--server-option", "gtid_mode=ON_PERMISSIVE"]).await?;
    let (s1, s2) = (play.server("s1")?, play.server("s2")?);
    let purge = |numbers: &str| format!("SET GLOBAL gtid_purged='+{OTHER}:{numbers}'");
    sql::run(&s1, &["SET GLOBAL gtid_mode=ON", &purge("90-99")]).await?;
    sql::run(&s2, &["SET GLOBAL gtid_mode=ON", &purge("1-50")]).await?;
    operator::start(&play, &["s1-agent"]).await?;
    alarm(&play, "PLM272", &purge("51-89")).await?;
    ensure!(sql::gtids(&s1, flavor).await?.contains(&format!("{OTHER}:1-50:90-99")));
    sql::run(&s1, &[&purge("51-89")]).await?;
    no_alarm(&play, "PLM272").await?;
    let before = sql::gtids(&s1, flavor).await?;
    has_gtids(&promote(&play, "s2").await?, flavor, &before).await?;
    play.end().await
}
