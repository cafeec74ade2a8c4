//! `tail --source` and `mirror` resume from the state directories of a release (tests/compatibility/README.md).

use std::fs;
use std::path::Path;

use serde_json::json;
use tempfile::TempDir;
use wal::{Log, LogOptions, LogReader, Lsn};

use super::commands::has;
use super::job::Job;
use super::server::{Kind, Server};
use crate::compatibility::fixture::{FOURTH, unpack};
use crate::support::postgres::{Role, Standalone};
use crate::support::{Context, Flavor, Result, Signal, ensure, on_one_flavor};

on_one_flavor!(mariadb, Mariadb, the_commands_of_f6488349_resume two_logs_that_complete_each_other_are_joined
    a_target_log_that_ends_later_is_not_lost a_join_goes_on_after_a_kill_between_its_renames
    a_join_goes_on_after_a_kill_before_the_store_is_changed);

/// The default state directory is named after the source's address.
const SOURCE: &str = "mysql://reader@127.33.0.3:13306/shop";

/// The servers as the release left them, and one more row at the source.
async fn restore(options: &str) -> Result<(Server, Standalone, TempDir)> {
    let source = Server::start(Kind::Mariadb, 1, options);
    let (mut server, postgres) = tokio::try_join!(source, Standalone::start(&[]))?;
    let stored = unpack(FOURTH, "commands")?;
    let read = |name| fs::read_to_string(stored.path().join(name));
    server
        .run(&format!("SET sql_log_bin = 0; {}", read("source.sql")?.trim_end_matches([';', '\n'])))
        .await?;
    server.replace_binlog(&stored.path().join("binlog")).await?;
    // A new copy would lose this change.
    let target = read("target.sql")?
        + "UPDATE shop.t SET n = 7 WHERE id = 1; GRANT pg_read_all_data TO player";
    postgres.connect(Role::Superuser).await?.batch_execute(&target).await?;
    server.run("INSERT INTO shop.t VALUES ('new', 5, 5)").await?;
    Ok((server, postgres, stored))
}

fn start_mirror(source: &str, postgres: &Standalone, state: &Path) -> Result<Job> {
    let (to, state) = (&postgres.address, state.display());
    Job::new(&format!("mirror {source} postgres://plimsoll@{to}/app --state-dir {state}"))
}

async fn has_resumed(mirror: &Job, postgres: &Standalone, state: &Path) -> Result<()> {
    let expected = ["1 7", "2 2", "3 3 before", "4 3000000000 after", "5 5 new"];
    let query = "SELECT concat_ws(' ', id, n, remark) FROM shop.t ORDER BY id";
    has(postgres, query, &expected).await.with_context(|| mirror.said())?;
    for name in ["log", "log.old", "reserve"] {
        ensure!(!state.join("target/agent").join(name).exists(), "the target has kept {name}");
    }
    Ok(())
}

async fn the_commands_of_f6488349_resume(_: Flavor) -> Result<()> {
    let (_server, postgres, stored) = restore("bind-address=127.33.0.3\nport=13306").await?;
    let state = stored.path().join("mirror");
    let mirror = start_mirror(SOURCE, &postgres, &state)?;
    let tail = Job::in_home(&format!("tail --source {SOURCE} --snapshot"), stored)?;
    tail.prints(5).await?;
    let rows: Vec<_> = tail.changes()?.into_iter().map(|change| change["after"].clone()).collect();
    let expected = [
        json!({ "note": "after", "id": 4, "n": 3_000_000_000_u32 }),
        json!(null),
        json!({ "remark": "new", "id": 5, "n": 5 }),
    ];
    ensure!(rows == expected, "{rows:?}");
    has_resumed(&mirror, &postgres, &state).await
}

const SOURCE_LOG: &str = "agent/log";
const TARGET_LOG: &str = "target/agent/log";

/// Leaves only these of the records 1 to 10. Record 9 inserts row 3, and 10 is a heartbeat.
fn keep(dir: &Path, first: u64, last: u64) -> Result<()> {
    let (first, last) = Lsn::new(first).zip(Lsn::new(last)).context("no record")?;
    let (old, new) = (LogReader::open(dir)?, dir.with_extension("new"));
    // A segment for each frame.
    let options = LogOptions { segment_bytes: 1 };
    let mut log = Log::create(&new, old.cluster(), old.incarnation(), options)?;
    let mut cursor = old.cursor(Lsn::FIRST)?;
    while let Some(frame) = cursor.next_frame(last)? {
        log.append(&frame)?;
    }
    log.sync()?;
    log.remover().remove_before(first)?.finish()?;
    ensure!(log.reader().first_lsn() == Some(first), "the log begins earlier");
    fs::copy(dir.join("promise.json"), new.join("promise.json"))?;
    fs::remove_dir_all(dir)?;
    Ok(fs::rename(new, dir)?)
}

/// With the checkpoint at record `applied`, and the directory as `change` leaves it. `host` keeps the tests apart.
async fn resumes(host: u8, applied: u64, change: impl FnOnce(&Path) -> Result<()>) -> Result<()> {
    let (server, postgres, stored) = restore("").await?;
    let state = stored.path().join("mirror");
    fs::write(state.join("address"), format!("127.221.5.{host}:26497\n"))?;
    let lsn = Lsn::new(applied).context("no record")?;
    let record = LogReader::open(&state.join(SOURCE_LOG))?.record_at(lsn)?;
    let bits = record.context("no record")?.timestamp.bits();
    let rewind = format!(
        "UPDATE plimsoll.checkpoint SET lsn = {applied}, \"timestamp\" = '\\x{bits:016x}'; \
         DELETE FROM shop.t WHERE id = 3 AND {applied} < 9"
    );
    postgres.connect(Role::Superuser).await?.batch_execute(&rewind).await?;
    change(&state)?;

    let source = format!("mysql://reader@127.0.0.1:{}/shop", server.port);
    let mut mirror = start_mirror(&source, &postgres, &state)?;
    has_resumed(&mirror, &postgres, &state).await?;
    mirror.stop(Signal::Kill).await?;
    server.run("INSERT INTO shop.t VALUES ('again', 6, 6)").await?;
    mirror.start()?;
    let ends = "SELECT n FROM shop.t WHERE id IN (1, 6) ORDER BY id";
    has(&postgres, ends, &["7", "6"]).await.with_context(|| mirror.said())
}

async fn two_logs_that_complete_each_other_are_joined(_: Flavor) -> Result<()> {
    resumes(1, 8, |state| {
        keep(&state.join(SOURCE_LOG), 10, 10)?;
        keep(&state.join(TARGET_LOG), 4, 9)
    })
    .await
}

async fn a_target_log_that_ends_later_is_not_lost(_: Flavor) -> Result<()> {
    resumes(2, 10, |state| keep(&state.join(SOURCE_LOG), 1, 8)).await
}

async fn a_join_goes_on_after_a_kill_between_its_renames(_: Flavor) -> Result<()> {
    resumes(3, 8, |state| {
        Ok(fs::rename(state.join(SOURCE_LOG), state.join("target/agent/log.old"))?)
    })
    .await
}

async fn a_join_goes_on_after_a_kill_before_the_store_is_changed(_: Flavor) -> Result<()> {
    resumes(4, 8, |state| {
        fs::remove_dir_all(state.join(SOURCE_LOG))?;
        Ok(fs::rename(state.join(TARGET_LOG), state.join(SOURCE_LOG))?)
    })
    .await
}
