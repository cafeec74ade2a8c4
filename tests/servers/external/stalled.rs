//! A snapshot whose reader stalls, or whose process is frozen, holds up no DDL at the source.

use std::io::{BufRead, BufReader, PipeReader};
use std::time::Duration;

use super::job::Job;
use super::server::{Kind, Server};
use crate::support::operator::SOON;
use crate::support::{Result, Signal, ensure, wait};

super::on_each_kind! { #[long_on_mysql] ddl_does_not_wait_for_a_stalled_snapshot }

const ROWS: usize = 512;
const GUARDS: &str = "SELECT ID FROM information_schema.PROCESSLIST WHERE STATE = 'User lock'";

async fn ddl_does_not_wait_for_a_stalled_snapshot(kind: Kind) -> Result<()> {
    let server = Server::start(kind, 1, "").await?;
    // Without a key it is read in one statement, whose result no buffer holds.
    let table = "CREATE DATABASE shop; CREATE TABLE shop.t (v LONGTEXT); \
                 INSERT INTO shop.t VALUES (REPEAT('x', 100000))";
    let double = ["INSERT INTO shop.t SELECT * FROM shop.t"; ROWS.ilog2() as usize];
    server.run(&format!("{table};{}", double.join(";"))).await?;
    let alter = |seconds: u32| {
        format!("SET lock_wait_timeout = {seconds}; ALTER TABLE shop.t COMMENT '{seconds}'")
    };

    // Nobody waits, and the reader pauses for longer than a frozen process may.
    let (slow, pipe) = stalled(&server).await?;
    tokio::time::sleep(Duration::from_secs(13)).await;
    let lines = tokio::task::spawn_blocking(move || {
        let mut lines = BufReader::new(pipe).lines().map_while(|line| line.ok());
        lines.position(|line| line.contains("snapshot_end"))
    });
    ensure!(lines.await? == Some(ROWS + 1), "{}", slow.said());
    drop(slow);

    let live = stalled(&server).await?;
    server.run(&alter(3)).await?;
    drop(live);

    let (mut frozen, _pipe) = stalled(&server).await?;
    plimsoll_driver::send(frozen.running()?, Signal::Stop)?;
    server.run(&alter(20)).await?;
    server.only_read()
}

/// Returns in the middle of the table.
async fn stalled(server: &Server) -> Result<(Job, PipeReader)> {
    let guards = async |count: usize| {
        wait::until("the snapshot's guard", SOON, async || {
            let found = server.rows(GUARDS).await?;
            ensure!(found.len() == count, "{found:?}");
            Ok(())
        })
        .await
    };
    guards(0).await?;
    let line = format!("tail --source mysql://reader@127.0.0.1:{}/shop --snapshot", server.port);
    let started = Job::piped(&line, None)?;
    guards(1).await?;
    let reading = "SELECT ID FROM information_schema.PROCESSLIST WHERE USER = 'reader' AND INFO LIKE '%USE INDEX ()%'";
    wait::until("the table is read", SOON, async || {
        ensure!(server.rows(reading).await?.len() == 1, "{}", started.0.said());
        Ok(())
    })
    .await?;
    Ok(started)
}
