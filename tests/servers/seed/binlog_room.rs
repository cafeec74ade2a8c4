//! A former source whose binlogs are larger than the free space on the disk that they share with the agent.

use super::repair::replace_source;
use crate::servers::storage::full::shell;
use crate::support::{Flavor, Playground, Result, compare, on_both_flavors, operator, sql};

on_both_flavors! { #[long] binlogs_without_room_for_a_copy_are_moved }

async fn binlogs_without_room_for_a_copy_are_moved(flavor: Flavor) -> Result<()> {
    let options = ["--replicas", "1", "--witnesses", "1", "--promote", "auto"];
    let play = Playground::start_in_own_mounts(flavor, &options).await?;
    let run = async |script: &str| {
        shell(&play, &format!("set -e; cd {}; {script}", play.dir().display())).await
    };
    let source = play.source()?;
    sql::run(
        &source,
        &["CREATE DATABASE d", "CREATE TABLE d.t (id INT PRIMARY KEY, pad LONGTEXT)"],
    )
    .await?;
    let four_megabytes =
        "INSERT INTO d.t VALUES (1, REPEAT('x', 2000000)); DELETE FROM d.t; FLUSH BINARY LOGS";
    sql::run(&source, &[four_megabytes; 16]).await?;
    let tail = "CREATE TABLE lost (id INT PRIMARY KEY)";
    replace_source(&play, flavor, ("s1", tail), ("s2", "INSERT INTO t VALUES (2, '')")).await?;

    run("(cd s1; md5sum $(head -n -1 binlog.index)) >sums; mkdir disk
         mount -t tmpfs -o size=$(($(du -smc --apparent-size s1 s1-agent | tail -1 | cut -f1) + 56))m none disk
         for it in s1 s1-agent; do cp -a --sparse=never $it disk; mount --bind disk/$it $it; done")
    .await?;
    operator::start(&play, &["s1", "s1-agent"]).await?;
    operator::promotable(&play, "s1").await?;
    compare::all_equal(&play).await?;
    run("cd s1-agent/binlogs-of-epoch-*; md5sum --check ../../sums").await?;
    run("umount --lazy s1 s1-agent disk").await?;
    play.end().await
}
