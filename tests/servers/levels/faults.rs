//! What happens to a cluster while clients read there. Two of the three logs always go on, so that COMMITs return.

use std::time::Duration;

use mysql_async::prelude::Queryable;

use crate::servers::failover::{follows, succeeded};
use crate::support::operator::subcommand;
use crate::support::playground::Server;
use crate::support::random::Choices;
use crate::support::{Context, Playground, Result, Signal, ensure, sql, wait};

/// Far more than it takes.
const FOLLOWS: Duration = Duration::from_secs(60);

/// One replica falls behind or goes away, and comes back; perhaps the other one falls behind meanwhile. Says what
/// it was.
pub async fn disturb(play: &Playground, random: &mut Choices) -> Result<&'static str> {
    let mut replicas = play.replicas()?;
    let victim = replicas.remove(random.index(replicas.len()));
    let long = Duration::from_millis(random.pick(100..1500));
    let (fault, by_rows) = (random.pick(0..8), random.pick(0..2) == 0);
    let other = replicas.first().filter(|_| random.pick(0..3) == 0);
    let (done, held) = tokio::join!(strike(play, &victim.name, fault, long), async {
        match other {
            Some(other) => hold(other, by_rows, long).await,
            None => Ok(()),
        }
    });
    held?;
    let what = match done? {
        Some(what) => what,
        None => {
            hold(&victim, by_rows, long).await?;
            "an applier is held"
        }
    };
    tokio::time::sleep(Duration::from_millis(random.pick(0..1000))).await;
    Ok(what)
}

/// Another server becomes the source: because an operator says so, or because the old one was killed.
pub async fn replace_source(play: &Playground, killed: bool) -> Result<&'static str> {
    let old = play.source()?.name;
    if killed {
        play.signal(&old, Signal::Kill).await?;
        succeeded(play, &old).await?;
        play.restart(&old).await?;
    } else {
        let to = play.replicas()?.remove(0).name;
        // It may still be coming back from what was done to it.
        wait::until("another server can be the source", FOLLOWS, async || {
            subcommand(play, &["switchover", "--to", &to]).await
        })
        .await?;
    }
    follows(play, &old).await?;
    wait::until("the ready file names the source", FOLLOWS, async || {
        ensure!(play.source()?.name != old, "not yet");
        Ok(())
    })
    .await?;
    Ok(if killed { "the source is killed" } else { "the source changes" })
}

/// `None`: nothing of this kind.
async fn strike(
    play: &Playground,
    server: &str,
    fault: u64,
    long: Duration,
) -> Result<Option<&'static str>> {
    let agent = format!("{server}-agent");
    let (name, signal, what) = match fault {
        0 => (server, Signal::Stop, "a replica's server is stopped"),
        1 => (agent.as_str(), Signal::Stop, "a replica's agent is stopped"),
        2 => (server, Signal::Kill, "a replica's server is killed"),
        3 => (agent.as_str(), Signal::Kill, "a replica's agent is killed"),
        4 => ("router-1", Signal::Kill, "a router is killed"),
        5 => {
            slow(play, &agent, long).await?;
            return Ok(Some("a replica's agent is slow"));
        }
        _ => return Ok(None),
    };
    play.signal(name, signal).await?;
    tokio::time::sleep(long).await;
    match signal {
        Signal::Kill => play.restart(name).await?,
        _ => play.signal(name, Signal::Continue).await?,
    }
    Ok(Some(what))
}

/// It runs for a quarter of the time.
async fn slow(play: &Playground, agent: &str, long: Duration) -> Result<()> {
    for _ in 0..long.as_millis() / 40 {
        play.signal(agent, Signal::Stop).await?;
        tokio::time::sleep(Duration::from_millis(30)).await;
        play.signal(agent, Signal::Continue).await?;
        tokio::time::sleep(Duration::from_millis(10)).await;
    }
    Ok(())
}

/// The transaction is undone.
const DEADLOCK: u16 = 1213;

/// A lock on the table, or a long transaction that has its rows: the applier waits, and reads go on, older and
/// older.
pub async fn hold(replica: &Server, by_rows: bool, long: Duration) -> Result<()> {
    let (lock, unlock) = match by_rows {
        true => ("SELECT COUNT(*) FROM levels.registers LOCK IN SHARE MODE", "ROLLBACK"),
        false => ("LOCK TABLES levels.registers READ", "UNLOCK TABLES"),
    };
    let mut conn = sql::connect(replica).await?;
    loop {
        conn.query_drop("START TRANSACTION").await?;
        match conn.query_drop(lock).await {
            // The applier was there first.
            Err(mysql_async::Error::Server(error)) if error.code == DEADLOCK => {}
            locked => break locked.with_context(|| format!("{}: {lock}", replica.name))?,
        }
    }
    tokio::time::sleep(long).await;
    conn.query_drop(unlock).await?;
    Ok(conn.disconnect().await?)
}
