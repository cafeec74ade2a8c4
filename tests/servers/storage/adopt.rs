//! A replica restored from a backup gets its position, continues from there, and is verified.

use std::path::Path;

use mysql_async::Conn;
use mysql_async::prelude::Queryable;
use serde_json::json;
use tokio::process::Command;

use crate::support::operator::{SOON, alarm, not_promotable, promotable, start, stop, subcommand};
use crate::support::playground::Server;
use crate::support::{
    Context, Flavor, Playground, Result, Signal, compare, ensure, http, on_both_flavors, programs,
    sql, wait,
};

on_both_flavors! { #[long] a_restored_replica_is_adopted }

const SCHEMA: &[&str] = &[
    "CREATE DATABASE a",
    "CREATE TABLE a.keyed (id INT AUTO_INCREMENT PRIMARY KEY, word VARCHAR(40), amount DECIMAL(12,3), \
     at DATETIME(6), bytes BLOB) ENGINE=InnoDB",
    "CREATE TABLE a.keyless (n INT, word VARCHAR(40)) ENGINE=InnoDB",
];

/// Rows that are added, changed and removed: what is applied twice, or not at all, shows.
async fn work(source: &Server, round: u32) -> Result<()> {
    let mut conn: Conn = sql::connect(source).await?;
    for n in 0..20 {
        let statements = [
            "BEGIN".to_owned(),
            format!(
                "INSERT INTO a.keyed (word, amount, at, bytes) VALUES \
                 ('r{round}', {n}.125, '2024-02-29 12:00:00.00000{round}', X'00FF{n:02}')"
            ),
            format!("INSERT INTO a.keyless VALUES ({n}, 'r{round}')"),
            "UPDATE a.keyed SET amount = amount + 1 ORDER BY id LIMIT 3".to_owned(),
            "COMMIT".to_owned(),
            format!("DELETE FROM a.keyless WHERE n = {n} AND word <> 'r{round}' LIMIT 1"),
        ];
        for statement in statements {
            conn.query_drop(statement).await?;
        }
    }
    Ok(conn.disconnect().await?)
}

async fn adopt(play: &Playground, arguments: &[&str]) -> Result<String> {
    subcommand(play, &[&["adopt", "--replica", "s2"], arguments].concat()).await
}

async fn refused(play: &Playground, arguments: &[&str], words: &str) -> Result<()> {
    let said = adopt(play, arguments).await.err().context("adopt succeeded")?.to_string();
    ensure!(said.contains(words), "{words:?} is not in: {said}");
    Ok(())
}

/// Replaces the replica's data with a dump that has no `plimsoll` schema.
async fn load(play: &Playground, dump: &Path) -> Result<()> {
    let s2 = play.server("s2")?;
    stop(play, &["s2-agent"], Signal::Kill).await?;
    programs::load(&s2, dump).await?;
    sql::run(&s2, &["SET sql_log_bin = 0", "DELETE FROM plimsoll.checkpoint"]).await?;
    play.restart("s2-agent").await?;
    stops_and_says_what_to_do(play, "s2").await
}

async fn a_restored_replica_is_adopted(flavor: Flavor) -> Result<()> {
    let clone = [
        "--server-option",
        "plugin-load-add=mysql_clone.so",
        "--server-option",
        "performance_schema=ON",
    ];
    let options: &[&str] = if flavor == Flavor::Mysql { &clone } else { &[] };
    let play = Playground::start_with_witness(flavor, options).await?;
    let source = play.source()?;
    sql::run(&source, SCHEMA).await?;
    work(&source, 1).await?;
    let (dump, _) =
        tokio::try_join!(programs::dump(&play, flavor, &source, &["a"]), work(&source, 2))?;
    work(&source, 3).await?;
    load(&play, &dump).await?;
    refuses_what_is_not_in_the_log(&play, flavor).await?;
    programs::run(Command::new("gzip").arg("--keep").arg(&dump)).await?;
    let packed = format!("{}.gz", dump.display());
    let said = adopt(&play, &["--backup", &packed]).await?;
    ensure!(said.contains("s2 is verified"), "{said}");
    promotable(&play, "s2").await?;
    refused(&play, &["--backup", &packed], "already replicating").await?;

    a_wrong_position_is_never_promotable(&play, flavor).await?;
    a_dump_of_a_replica_has_its_checkpoint(&play, flavor).await?;
    a_physical_backup_of_the_source(&play, flavor).await?;
    compare::all_equal(&play).await?;
    play.end().await
}

async fn a_wrong_position_is_never_promotable(play: &Playground, flavor: Flavor) -> Result<()> {
    let source = play.source()?;
    let dump = programs::dump(play, flavor, &source, &["a", "--flush-logs"]).await?;
    let right = sql::binlog_end(&source, flavor).await?;
    sql::run(&source, &["INSERT INTO a.keyless VALUES (77, 'missed')"]).await?;
    let late = sql::gtids(&source, flavor).await?;
    load(play, &dump).await?;
    refused(play, &["--at", &late], "the position or the backup was wrong").await?;
    alarm(play, "PLM532", "a.keyless").await?;

    load(play, &dump).await?;
    let agent = play.server("s2")?.agent.http;
    let answer = http::post(&agent, "/v1/adopt", json!({ "at": right })).await?;
    ensure!(answer.0 == 200, "{answer:?}");
    play.restart("s2-agent").await?;
    alarm(play, "PLM550", "not been verified").await?;
    let (status, body) = http::get(&agent, "/v1/role").await?;
    ensure!(status == 503, "it serves reads: {body}");
    not_promotable(play, "s2", "not been verified").await?;
    let said = subcommand(play, &["switchover", "--to", "s2"]).await.err().context("promoted")?;
    ensure!(said.to_string().contains("not been verified"), "{said}");
    subcommand(play, &["verify"]).await?;
    compare::all_equal(play).await?;
    promotable(play, "s2").await
}

/// Its binlog position and GTIDs are the replica's own.
async fn a_dump_of_a_replica_has_its_checkpoint(play: &Playground, flavor: Flavor) -> Result<()> {
    let s2 = play.server("s2")?;
    let dump = programs::dump(play, flavor, &s2, &["a", "plimsoll"]).await?;
    work(&play.source()?, 4).await?;
    stop(play, &["s2-agent"], Signal::Kill).await?;
    programs::load(&s2, &dump).await?;
    play.restart("s2-agent").await?;
    wait::until("the agent runs", SOON, async || http::json(&s2.agent.http, "/v1/applier").await)
        .await?;
    let said = adopt(play, &["--backup", &dump.to_string_lossy()]).await?;
    ensure!(said.contains("plimsoll.checkpoint") && said.contains("s2 is verified"), "{said}");
    Ok(())
}

/// It brings the source's checkpoint along.
async fn a_physical_backup_of_the_source(play: &Playground, flavor: Flavor) -> Result<()> {
    let (source, copy) = (play.source()?, play.dir().join("copy"));
    let data = async |server: &Server| {
        sql::rows::<String>(server, "SELECT @@datadir").await?.pop().context("no datadir")
    };
    let (theirs, own) = (data(&source).await?, data(&play.server("s2")?).await?);
    let target = format!("--target-dir={}", copy.display());
    let position = match flavor {
        Flavor::Mariadb => {
            let mut backup = programs::tool(&source, "", "mariadb-backup")?;
            backup.arg(format!("--password={}", source.password));
            programs::run(backup.args(["--backup", &format!("--datadir={theirs}"), &target]))
                .await?;
            let prepare = ["--no-defaults", "--prepare", &target];
            programs::run(Command::new("mariadb-backup").args(prepare)).await?;
            format!("--backup={}", copy.display())
        }
        Flavor::Mysql => {
            sql::run(&source, &[&format!("CLONE LOCAL DATA DIRECTORY '{}'", copy.display())])
                .await?;
            "--clone".to_owned()
        }
    };
    work(&source, 5).await?;
    stop(play, &["s2-agent", "s2"], Signal::Kill).await?;
    std::fs::remove_dir_all(&own)?;
    programs::run(Command::new("cp").arg("-r").arg(&copy).arg(&own)).await?;
    start(play, &["s2", "s2-agent"]).await?;
    stops_and_says_what_to_do(play, "s2").await?;
    let said = adopt(play, &[&position]).await?;
    ensure!(said.contains("s2 is verified"), "{said}");
    promotable(play, "s2").await
}

async fn stops_and_says_what_to_do(play: &Playground, name: &str) -> Result<()> {
    let http_at = play.server(name)?.agent.http;
    wait::until("the replica says that it must be adopted", SOON, async || {
        let status = http::json(&http_at, "/v1/status").await?;
        let alarm = status["alarms"]["applier"]["text"].as_str().unwrap_or_default();
        ensure!(alarm.contains("plimsoll adopt"), "{status}");
        Ok(())
    })
    .await
}

async fn refuses_what_is_not_in_the_log(play: &Playground, flavor: Flavor) -> Result<()> {
    let (foreign, ahead) = match flavor {
        Flavor::Mariadb => ("77-7-7", "0-1-999999".to_owned()),
        Flavor::Mysql => {
            let gtids = sql::gtids(&play.source()?, flavor).await?;
            let uuid = gtids.split(':').next().unwrap_or_default().to_owned();
            ("77777777-7777-7777-7777-777777777777:1-7", format!("{uuid}:1-999999"))
        }
    };
    for nonsense in [foreign, &ahead, "binlog.000777:4"] {
        refused(play, &["--at", nonsense], "no log record matches the position").await?;
    }
    refused(play, &["--backup", &play.dir().to_string_lossy()], "PLM551").await?;
    stops_and_says_what_to_do(play, "s2").await
}
