//! The checks are worth something: each finds what is wrong with a system that has a bug.

use std::time::Duration;

use mysql_async::prelude::Queryable;
use plimsoll::router::level::Level;

use super::client::Bug;
use super::history::sample::{at, read, wrote};
use super::history::{History, NEVER};
use super::{CHECKS, Clients, faults, sessions, start, times};
use crate::support::operator::SOON;
use crate::support::random::Choices;
use crate::support::{Context, Flavor, Result, Signal, ensure, on_both_flavors, sql, wait};

on_both_flavors! {
    #[same_on_both] what_is_read_too_early_is_found,
    #[same_on_both] a_replica_past_the_commit_point_is_found,
}

/// How long each replica's applier is held, one after the other.
const HELD: Duration = Duration::from_millis(700);
/// So many registers are read at each level before anybody looks.
const READ: u64 = 5_000;
/// More than enough.
const TRIES: usize = 10;

async fn what_is_read_too_early_is_found(flavor: Flavor) -> Result<()> {
    let (play, mut random) = (start(flavor, &[]).await?, Choices::new("planted"));
    // Nobody writes what does not exist: the last check is shown by its own test.
    let (checks, _) = CHECKS.split_at(CHECKS.len() - 1);
    for (bug, broken) in [(Bug::WaitSkipped, checks), (Bug::TokenDropped, &checks[3..4])] {
        let mut missing: Vec<&str> = broken.iter().map(|(promise, _)| *promise).collect();
        for _ in 0..TRIES {
            let clients = Clients::start(&play, &mut random, bug).await?;
            while clients.shared.least_read() < READ {
                for replica in play.replicas()? {
                    faults::hold(&replica, true, HELD).await?;
                }
            }
            let (history, _) = clients.stop().await?;
            for (promise, check) in CHECKS {
                let found = check(&history);
                println!("{bug:?}, {promise}: {found:?}");
                let expected = broken.iter().any(|(broken, _)| *broken == promise);
                ensure!(found.is_ok() || expected, "{bug:?} does not break {promise}: {found:?}");
                missing.retain(|one| *one != promise || found.is_ok());
            }
            if missing.is_empty() {
                break;
            }
        }
        ensure!(missing.is_empty(), "{bug:?}: nobody has found that {missing:?} is broken");
    }
    play.end().await
}

/// A server that follows the source natively shows a write whose COMMIT still waits for its quorum. The source
/// dies, and the write with it.
async fn a_replica_past_the_commit_point_is_found(flavor: Flavor) -> Result<()> {
    let play = start(flavor, &["--promote", "auto"]).await?;
    let (source, native) = (play.source()?, play.server("s3")?);
    play.signal("s3-agent", Signal::Kill).await?;
    // It would wait for an ACK of its own.
    sql::unprotect(&native, flavor).await?;
    let follow = sql::follow(&source, flavor, &sql::binlog_end(&source, flavor).await?);
    let begin = match flavor {
        Flavor::Mariadb => "START SLAVE",
        Flavor::Mysql => "START REPLICA",
    };
    sql::run(&native, &[&follow, begin]).await?;
    play.signal("s1-agent", Signal::Kill).await?;
    let write = tokio::spawn(async move {
        sql::run(&source, &["UPDATE levels.registers SET version = 1 WHERE id = 0"]).await
    });
    wait::until("the native replica shows it", SOON, async || {
        let shown = sql::number(&native, "SELECT version FROM levels.registers WHERE id = 0");
        ensure!(shown.await? == 1, "not yet");
        Ok(())
    })
    .await?;
    play.signal("s1", Signal::Kill).await?;
    ensure!(write.await?.is_err(), "its COMMIT has returned");
    play.restart("s1-agent").await?;
    let router = play.router()?;
    let to = || sql::options(&router.host, router.port, &router.user, &router.password);
    let later = wait::until("a strong read is answered", SOON, async || {
        let query =
            "SELECT /* plimsoll: consistency=strong */ version FROM levels.registers WHERE id = 0";
        sql::open(to()).await?.query_first::<u32, _>(query).await?.context("no row")
    });
    let read = |version| read(1, &[version], Level::Strong, None);
    let history = History::new(vec![
        at(0, NEVER, wrote(2, 0, 1)),
        at(10, 20, read(1)),
        at(30, 40, read(later.await?)),
    ]);
    for check in [times::linearizable, sessions::monotonic_reads] {
        let found = check(&history);
        ensure!(found.is_err(), "nothing is found: {found:?}");
    }
    play.end().await
}
