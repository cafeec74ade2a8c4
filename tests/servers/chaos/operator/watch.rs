//! One direct client at every server: shows which server commits when.

use std::collections::BTreeSet;
use std::sync::{Arc, Mutex};
use std::time::{Duration, Instant};

use mysql_async::prelude::Queryable;
use tokio::task::JoinSet;

use crate::support::playground::Server;
use crate::support::{Playground, Result, compare, ensure, sql};

const PAUSE: Duration = Duration::from_millis(50);

pub struct Watch {
    seen: Arc<Mutex<Seen>>,
    clients: JoinSet<()>,
}

struct Seen {
    acknowledged: BTreeSet<(String, u64)>,
    /// The servers that committed since the last check, in order and without direct repeats.
    servers: Vec<String>,
    last: Instant,
    stall: Duration,
}

impl Watch {
    pub async fn start(play: &Playground) -> Result<Watch> {
        let table = "CREATE TABLE ledger.direct (server CHAR(2), number BIGINT, PRIMARY KEY (server, number))";
        sql::run(&play.source()?, &[table]).await?;
        // Until then the account may write at a replica.
        compare::caught_up(play).await?;
        let (acknowledged, servers, stall) = Default::default();
        let seen =
            Arc::new(Mutex::new(Seen { acknowledged, servers, last: Instant::now(), stall }));
        let mut clients = JoinSet::new();
        for server in play.ready()?.servers {
            clients.spawn(write(server, seen.clone()));
        }
        Ok(Watch { seen, clients })
    }

    /// Forgets stalls up to now: the quorum was down, or the operator held a lock.
    pub fn reset_stall(&self) {
        let mut seen = self.seen.lock().expect("no panic");
        (seen.last, seen.stall) = (Instant::now(), Duration::ZERO);
    }

    /// The longest time without a commit since the reset.
    pub fn stall(&self) -> Duration {
        let seen = self.seen.lock().expect("no panic");
        seen.stall.max(seen.last.elapsed())
    }

    /// No server has committed again after another one did, since the last call.
    pub fn one_server_at_a_time(&self) -> Result<()> {
        let servers = std::mem::take(&mut self.seen.lock().expect("no panic").servers);
        let distinct: BTreeSet<&String> = servers.iter().collect();
        ensure!(distinct.len() == servers.len(), "servers committed in turns: {servers:?}");
        Ok(())
    }

    /// Every server has what any server acknowledged.
    pub async fn check(mut self, play: &Playground) -> Result<()> {
        self.clients.shutdown().await;
        let acknowledged = self.seen.lock().expect("no panic").acknowledged.clone();
        ensure!(!acknowledged.is_empty(), "the direct clients wrote nothing");
        compare::caught_up(play).await?;
        for server in play.ready()?.servers {
            let rows = sql::rows(&server, "SELECT server, number FROM ledger.direct").await?;
            let rows: BTreeSet<(String, u64)> = rows.into_iter().collect();
            let lost: Vec<_> = acknowledged.difference(&rows).collect();
            ensure!(lost.is_empty(), "{} lacks acknowledged writes: {lost:?}", server.name);
        }
        Ok(())
    }
}

async fn write(server: Server, seen: Arc<Mutex<Seen>>) {
    let (name, mut conn) = (&server.name, None);
    for number in 0..=u64::MAX {
        tokio::time::sleep(PAUSE).await;
        let Some(open) = &mut conn else {
            conn = sql::connect(&server).await.ok();
            continue;
        };
        let insert = format!("INSERT INTO ledger.direct VALUES ('{name}', {number})");
        match open.query_drop(insert).await {
            Ok(()) => {
                let mut seen = seen.lock().expect("no panic");
                seen.acknowledged.insert((name.clone(), number));
                seen.servers.push(name.clone());
                seen.servers.dedup();
                (seen.stall, seen.last) = (seen.stall.max(seen.last.elapsed()), Instant::now());
            }
            Err(mysql_async::Error::Server(_)) => {}
            Err(_) => conn = None,
        }
    }
}
