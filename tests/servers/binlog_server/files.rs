//! The port's files behave as a server's.

use super::{FIRST_FILE, ORDERS, create_shop, dump, insert, listed, refused};
use crate::support::native_replica::NativeReplica;
use crate::support::operator::{self, SOON};
use crate::support::playground::Server;
use crate::support::{
    Context, Flavor, Playground, Result, compare, ensure, on_both_flavors, programs, sql, wait,
};

on_both_flavors! {
    #[long_on_mysql] a_raw_copy_replays_from_any_position,
    events_are_listed_as_at_the_source;
    mariadb:
        an_old_file_is_rotated_and_deleted_whole
}

async fn a_raw_copy_replays_from_any_position(flavor: Flavor) -> Result<()> {
    let play = Playground::start_pair(flavor, &[]).await?;
    let (s1, s2) = (play.source()?, play.server("s2")?);
    let at = s2.binlog_port();
    create_shop(&s1).await?;
    // The file after the restart begins with a gap of this size.
    sql::run(&s1, &["INSERT INTO shop.orders VALUES (0, REPEAT('x', 3000000))"]).await?;
    let mut positions = Vec::new();
    for id in 1..=8 {
        let source = if id < 6 { &s1 } else { &s2 };
        match id {
            2 => play.restart("s1-agent").await?,
            4 | 8 => sql::run(source, &["FLUSH NO_WRITE_TO_BINLOG BINARY LOGS"]).await?,
            6 => drop(operator::switchover(&play, "s2").await?),
            _ => {}
        }
        positions.push(
            wait::until("a position", SOON, async || sql::binlog_end(&at, flavor).await).await?,
        );
        insert(source, id).await?;
    }
    let copies = play.dir().join("copies");
    std::fs::create_dir(&copies)?;
    let tool = || {
        let mut tool = programs::tool(&at, "usr/bin/mysqlbinlog", "mariadb-binlog")?;
        tool.current_dir(&copies)
            .args((flavor == Flavor::Mysql).then_some("--get-server-public-key"));
        anyhow::Ok(tool)
    };
    programs::run(tool()?.args([
        "--read-from-remote-server",
        "--raw",
        "--to-last-log",
        FIRST_FILE,
    ]))
    .await?;
    let mut files: Vec<String> = std::fs::read_dir(&copies)?
        .map(|entry| Ok(entry?.file_name().to_string_lossy().into_owned()))
        .collect::<Result<_>>()?;
    files.sort();

    let spare = NativeReplica::start(flavor).await?;
    create_shop(&spare.server).await?;
    for (first, position) in (1..).zip(&positions) {
        let (file, offset) = position.split_once(':').context("no offset")?;
        let mut replay = tool()?;
        replay.args(["--start-position", offset, "--result-file=../replay.sql", "--database=shop"]);
        replay.args((flavor == Flavor::Mysql).then_some("--skip-gtids"));
        programs::run(replay.args(files.iter().filter(|name| name.as_str() >= file))).await?;
        sql::run(&spare.server, &["DELETE FROM shop.orders"]).await?;
        programs::load(&spare.server, &play.dir().join("replay.sql")).await?;
        let restored: Vec<u64> = sql::rows(&spare.server, ORDERS).await?;
        ensure!(restored == (first..=8).collect::<Vec<u64>>(), "from {position}: {restored:?}");
    }
    spare.play.end().await?;
    play.end().await
}

/// Log_name, Pos, Event_type, Server_id, End_log_pos and Info.
type Listed = (String, u64, String, u32, u64, String);

/// The manual says that Info lacks these: MySQL's xid of DDL, and its row flags after the first.
fn without_details(info: &str) -> String {
    let end = info.find("STMT_END_F").map(|at| at + "STMT_END_F".len());
    let end = end
        .or(info.find(" flags:"))
        .or(info.find(" /* xid=").filter(|_| !info.starts_with("COMMIT")));
    info[..end.unwrap_or(info.len())].to_owned()
}

async fn events_are_listed_as_at_the_source(flavor: Flavor) -> Result<()> {
    let play = Playground::start_pair(flavor, &[]).await?;
    let (source, at) = (play.source()?, play.server("s2")?.binlog_port());
    create_shop(&source).await?;
    let starts = [sql::binlog_end(&source, flavor).await?, sql::binlog_end(&at, flavor).await?];
    let changes = "USE shop; CREATE TABLE other (id INT PRIMARY KEY); INSERT INTO other VALUES (1), (2); \
                   BEGIN; UPDATE other SET id = id + 2; DELETE FROM other; COMMIT";
    sql::run(&source, &[changes, "INSERT INTO orders VALUES (1, REPEAT('x', 3000000))"]).await?;
    compare::caught_up(&play).await?;
    let list = async |server: &Server, start: &str, limit: &str| {
        let (file, offset) = start.split_once(':').context("no offset")?;
        let rows: Vec<Listed> =
            sql::rows(server, &format!("SHOW BINLOG EVENTS IN '{file}' FROM {offset} {limit}"))
                .await?;
        ensure!(rows.iter().all(|row| row.0 == file), "{rows:?}");
        anyhow::Ok(
            rows.into_iter()
                .map(|row| (row.1, row.2, row.3, row.4, without_details(&row.5)))
                .collect::<Vec<_>>(),
        )
    };
    for limit in ["", "LIMIT 1", "LIMIT 3, 4", "LIMIT 2 OFFSET 9"] {
        let (wanted, got) =
            (list(&source, &starts[0], limit).await?, list(&at, &starts[1], limit).await?);
        ensure!(!wanted.is_empty() && wanted == got, "{limit}: {wanted:#?}, but {got:#?}");
    }
    sql::run(&source, &["FLUSH NO_WRITE_TO_BINLOG BINARY LOGS"]).await?;
    insert(&source, 2).await?;
    let all: Vec<Listed> = sql::rows(&at, "SHOW BINLOG EVENTS").await?;
    let (first, last) = all.first().zip(all.last()).context("no events")?;
    ensure!(
        (first.0.as_str(), first.1, first.2.as_str(), last.2.as_str())
            == (FIRST_FILE, 4, "Format_desc", "Rotate"),
        "{all:?}"
    );
    for start in [&starts[0], &format!("{FIRST_FILE}:999999999")] {
        refused(list(&at, start, "").await, &["1220"])?;
    }
    play.end().await
}

async fn an_old_file_is_rotated_and_deleted_whole(flavor: Flavor) -> Result<()> {
    let options = ["--agent-option", "segment = \"64KiB\"", "--agent-option", "keep_age = \"2s\""];
    let play = Playground::start_pair(flavor, &options).await?;
    let (source, at) = (play.source()?, play.server("s2")?.binlog_port());
    create_shop(&source).await?;
    wait::until("the first file is deleted", SOON, async || {
        let noise =
            "REPLACE INTO shop.orders VALUES (1, CONCAT(RANDOM_BYTES(1000), RANDOM_BYTES(1000)))";
        sql::run(&source, &[noise; 5]).await?;
        let files = listed(&at).await?;
        ensure!(files[0] != FIRST_FILE, "{files:?}");
        Ok(())
    })
    .await?;
    let current = listed(&at).await?.pop().context("no file")?;
    ensure!(!dump::events(&at, &current).await?.is_empty());
    play.end().await
}
