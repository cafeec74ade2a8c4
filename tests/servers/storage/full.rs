//! The disk of one member's log is full, a replica's or the source's: it says so, the others go on, and
//! so does it once there is room. Its log lies on a small file system, in a mount namespace of the playground's own.

use std::path::Path;

use tokio::process::Command;

use crate::support::operator::SOON;
use crate::support::playground::PLIMSOLL;
use crate::support::{
    Context, Flavor, Playground, Result, Signal, compare, ensure, http, run, sql, wait,
};

/// With small segments, so that little is enough to fill a disk.
const CLUSTER: [&str; 6] =
    ["--replicas", "1", "--witnesses", "1", "--agent-option", "segment = \"8MiB\""];
/// 4 MB that do not compress.
const FILL: &str = "INSERT INTO full.t SELECT random_bytes(1024) FROM full.seq_1_to_4000";

#[test]
fn a_member_without_room_says_so_and_goes_on_by_itself() {
    run(Flavor::Mariadb, without_room);
}

#[test]
fn the_cluster_goes_on_without_the_source_s_log_long() {
    run(Flavor::Mariadb, source_without_room);
}

/// COMMITs need the source's own log no more than any other. What it lacks comes from the others.
async fn source_without_room(flavor: Flavor) -> Result<()> {
    // The logs are compared from their first record.
    let arguments = [&CLUSTER[..], &["--agent-option", "keep_free = \"never\""]].concat();
    let play = Playground::start_in_own_mounts(flavor, &arguments).await?;
    let log = play.source()?.agent.log;
    let folder = log.parent().context("the log has no folder")?.to_owned();
    play.signal("s1-agent", Signal::Kill).await?;
    disk(&play, &folder, "11m").await?;
    play.restart("s1-agent").await?;
    let source = play.source()?;
    wait::until("the source takes writes", SOON, async || {
        sql::run(&source, &["CREATE DATABASE IF NOT EXISTS full"]).await
    })
    .await?;
    sql::run(&source, &["CREATE TABLE full.t (b BLOB)"]).await?;

    // Behind the first segment, more than is kept in memory.
    sql::run(&source, &[FILL; 12]).await?;
    let alarm = async || {
        let status = http::json(&source.agent.http, "/v1/status").await?;
        Ok::<_, anyhow::Error>((status["alarms"]["own_log"]["code"] == "PLM445", status))
    };
    let (raised, status) = alarm().await?;
    ensure!(raised && status["no_room"] == true, "{status}");
    let (_, flushed) = verified(&play, &log).await?;
    // A member that was only away for a moment goes on where it is.
    play.signal("s2-agent", Signal::Kill).await?;
    play.restart("s2-agent").await?;
    sql::run(&source, &[FILL; 2]).await?;
    ensure!(verified(&play, &log).await?.1 == flushed, "it wrote without room");

    shell(&play, &format!("mount -o remount,size=200m {}", folder.display())).await?;
    wait::until("its own log is whole again", SOON, async || {
        let (raised, status) = alarm().await?;
        ensure!(!raised && status["no_room"] == false, "{status}");
        Ok(())
    })
    .await?;
    sql::run(&source, &[FILL]).await?;
    compare::all_equal(&play).await?;
    // Up to here: when the agents are killed, only one of them may have the last heartbeat.
    let visible = http::json(&source.agent.http, "/v1/status").await?["visible"].as_u64();
    let visible = visible.context("nothing is committed")?;
    let other = play.ready()?.witnesses.remove(0).agent.log;
    wait::until("both logs have every record", SOON, async || {
        for log in [&log, &other] {
            let (said, records) = verified(&play, log).await?;
            ensure!(records >= visible, "{said}");
        }
        Ok(())
    })
    .await?;
    let segment = async |log: &Path| {
        let dump = format!("{PLIMSOLL} log dump --heads --json --limit {visible}");
        shell(&play, &format!("{dump} {} | md5sum", log.display())).await
    };
    play.signal("s1-agent", Signal::Kill).await?;
    play.signal("witness-1", Signal::Kill).await?;
    let (said, records) = verified(&play, &log).await?;
    ensure!(records > flushed, "{said}");
    ensure!(segment(&log).await? == segment(&other).await?, "the two logs differ");
    shell(&play, &format!("umount --lazy {}", folder.display())).await?;
    play.end().await
}

async fn without_room(flavor: Flavor) -> Result<()> {
    let play = Playground::start_in_own_mounts(flavor, &CLUSTER).await?;
    let source = play.source()?;
    let replica = play.server("s2")?;
    let folder = replica.agent.log.parent().context("the log has no folder")?.to_owned();
    play.signal("s2-agent", Signal::Kill).await?;
    // Room for the segment that is being written, and for no other.
    disk(&play, &folder, "11m").await?;
    play.restart("s2-agent").await?;

    sql::run(&source, &["CREATE DATABASE full", "CREATE TABLE full.t (b BLOB)"]).await?;
    // COMMITs return though s2 takes no more: the other two are enough.
    sql::run(&source, &[FILL; 4]).await?;
    wait::until("the member says that it has no room", SOON, async || {
        let status = http::json(&replica.agent.http, "/v1/status").await?;
        ensure!(status["no_room"] == true, "{status}");
        let (_, metrics) = http::get(&replica.agent.http, "/metrics").await?;
        ensure!(metrics.contains("plimsoll_log_no_room 1"), "{metrics}");
        let cluster = http::json(&play.coordinator()?, "/v1/status").await?;
        ensure!(cluster.to_string().contains("PLM403"), "{cluster}");
        Ok(())
    })
    .await?;
    let (_, flushed) = verified(&play, &replica.agent.log).await?;
    sql::run(&source, &[FILL]).await?;
    ensure!(verified(&play, &replica.agent.log).await?.1 == flushed, "it wrote without room");

    shell(&play, &format!("mount -o remount,size=100m {}", folder.display())).await?;
    wait::until("the member goes on", SOON, async || {
        let (_, metrics) = http::get(&replica.agent.http, "/metrics").await?;
        ensure!(metrics.contains("plimsoll_log_no_room 0"), "{metrics}");
        Ok(())
    })
    .await?;
    compare::all_equal(&play).await?;
    let (said, records) = verified(&play, &replica.agent.log).await?;
    ensure!(records > flushed, "{said}");
    // The playground removes its folder, which the mount would keep.
    shell(&play, &format!("umount --lazy {}", folder.display())).await?;
    play.end().await
}

/// Puts a file system of this size over `folder`, with the files that are there.
pub async fn disk(play: &Playground, folder: &Path, size: &str) -> Result<()> {
    let it = folder.display();
    let copy = format!("cp -a {it} {it}.copy && mount -t tmpfs -o size={size} none {it}");
    shell(play, &format!("{copy} && cp -a {it}.copy/. {it}/ && rm -r {it}.copy")).await.map(drop)
}

/// Runs a command where the playground's processes run.
pub async fn shell(play: &Playground, script: &str) -> Result<String> {
    let mut command = Command::new("nsenter");
    command.args(["--mount", "--target", &play.pid()?.to_string(), "sh", "-c", script]);
    let done = command.output().await.context("start nsenter")?;
    let said = [done.stdout, done.stderr].concat();
    let said = String::from_utf8_lossy(&said).into_owned();
    ensure!(done.status.success(), "{script}: {said}");
    Ok(said)
}

/// What `plimsoll log verify` says, and the last record.
async fn verified(play: &Playground, log: &Path) -> Result<(String, u64)> {
    let said = shell(play, &format!("{PLIMSOLL} log verify {}", log.display())).await?;
    let records = said
        .strip_prefix("sound: ")
        .and_then(|rest| rest.split("last record ").nth(1)?.split(' ').next());
    let records = records.and_then(|number| number.parse().ok()).context("not sound")?;
    Ok((said, records))
}
