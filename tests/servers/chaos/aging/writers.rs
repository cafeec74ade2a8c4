//! Clients of the router. Each transaction inserts one numbered entry, which is then read back.

use std::collections::BTreeSet;
use std::sync::{Arc, Mutex, MutexGuard};
use std::time::Duration;

use mysql_async::prelude::Queryable;
use mysql_async::{Conn, OptsBuilder};
use tokio::sync::{OwnedRwLockWriteGuard, RwLock};
use tokio::task::JoinSet;
use tokio::time::{sleep, timeout};

use crate::servers::chaos::SOON;
use crate::support::playground::Server;
use crate::support::{Context, Playground, Result, ensure, sql, wait};

/// Added to an entry's number in the table, so that its row is recognized in a binlog.
pub const MARK: u64 = 0x4147_4544 << 32;
const CLIENTS: u32 = 2;
const PAUSE: Duration = Duration::from_millis(40);
const SCHEMA: [&str; 4] = [
    "CREATE DATABASE aging",
    "CREATE TABLE aging.entries (id BIGINT PRIMARY KEY)",
    "CREATE TABLE aging.filler (client INT PRIMARY KEY, bytes BLOB)",
    "INSERT INTO aging.filler (client) VALUES (0), (1)",
];

pub fn insert(entry: u32) -> String {
    format!("INSERT INTO aging.entries VALUES ({MARK} + {entry})")
}

pub fn count(entry: u32) -> String {
    format!("SELECT COUNT(*) FROM aging.entries WHERE id = {MARK} + {entry}")
}

pub async fn entries(server: &Server) -> Result<BTreeSet<u32>> {
    let rows = sql::rows(server, &format!("SELECT id - {MARK} FROM aging.entries")).await?;
    Ok(rows.into_iter().collect())
}

#[derive(Default)]
struct History {
    last_entry: u32,
    acknowledged: BTreeSet<u32>,
    reads: u64,
    stale: Vec<String>,
}

#[derive(Clone)]
struct Client {
    router: OptsBuilder,
    history: Arc<Mutex<History>>,
    /// Read-locked during a transaction.
    gate: Arc<RwLock<()>>,
}

impl Client {
    fn history(&self) -> MutexGuard<'_, History> {
        self.history.lock().expect("no client panics")
    }

    fn new_entry(&self) -> u32 {
        let mut history = self.history();
        history.last_entry += 1;
        history.last_entry
    }

    async fn run(self, number: u32) {
        let mut connections = None;
        loop {
            sleep(PAUSE).await;
            let _running = self.gate.read().await;
            connections = self.write_and_read(number, connections).await.ok();
        }
    }

    /// Reads the entry in the writer's session, and with a strong read in another one.
    async fn write_and_read(&self, number: u32, open: Option<[Conn; 2]>) -> Result<[Conn; 2]> {
        let [mut own, mut other] = match open {
            Some(open) => open,
            None => [sql::open(self.router.clone()).await?, sql::open(self.router.clone()).await?],
        };
        let (entry, bytes) = (self.new_entry(), ["RANDOM_BYTES(1024)"; 4].join(","));
        let fill =
            format!("UPDATE aging.filler SET bytes = CONCAT({bytes}) WHERE client = {number}");
        for statement in ["BEGIN", &fill, &insert(entry), "COMMIT"] {
            own.query_drop(statement).await?;
        }
        self.history().acknowledged.insert(entry);
        for (conn, level) in [(&mut own, "session"), (&mut other, "strong")] {
            let read = format!("/* plimsoll: consistency={level} */ {}", count(entry));
            let found = conn.query_first(read).await? == Some(1_u8);
            self.history().reads += 1;
            if !found {
                self.history().stale.push(format!("entry {entry} at level {level}"));
            }
        }
        Ok([own, other])
    }
}

pub struct Writers {
    client: Client,
    _tasks: JoinSet<()>,
    paused: Option<OwnedRwLockWriteGuard<()>>,
}

impl Writers {
    /// They start paused.
    pub async fn start(play: &Playground) -> Result<Writers> {
        sql::run(&play.source()?, &SCHEMA).await?;
        let router = play.router()?;
        let router = sql::options(&router.host, router.port, &router.user, &router.password);
        let client = Client { router, history: Arc::default(), gate: Arc::default() };
        let paused = Some(client.gate.clone().write_owned().await);
        let tasks = (0..CLIENTS).map(|number| client.clone().run(number)).collect();
        Ok(Writers { client, _tasks: tasks, paused })
    }

    pub fn new_entry(&self) -> u32 {
        self.client.new_entry()
    }

    pub fn reads(&self) -> u64 {
        self.client.history().reads
    }

    pub fn resume(&mut self) {
        self.paused = None;
    }

    /// Resumes, and waits for `count` more commits.
    pub async fn commit(&mut self, count: usize) -> Result<()> {
        self.resume();
        let wanted = self.client.history().acknowledged.len() + count;
        wait::until("writes go on", SOON, async || {
            ensure!(self.client.history().acknowledged.len() >= wanted, "too few commits");
            Ok(())
        })
        .await
    }

    pub async fn pause(&mut self) -> Result<()> {
        let paused = timeout(SOON, self.client.gate.clone().write_owned()).await;
        self.paused = Some(paused.context("a client hangs")?);
        Ok(())
    }

    /// A read that is wrongly sent to a replica is stale for certain, not only if it wins a race.
    pub async fn read_with_stalled_replicas(&self, play: &Playground) -> Result<()> {
        let mut locks = Vec::new();
        for replica in play.replicas()? {
            let mut lock = sql::connect(&replica).await?;
            lock.query_drop("LOCK TABLES aging.filler READ").await?;
            locks.push(lock);
        }
        let used = self.client.write_and_read(0, None).await.context("with stalled replicas")?;
        for conn in locks.into_iter().chain(used) {
            conn.disconnect().await?;
        }
        Ok(())
    }

    /// No read was stale, and the source has every acknowledged entry. Returns those.
    pub async fn check(&self, source: &Server) -> Result<BTreeSet<u32>> {
        let found = entries(source).await?;
        let History { acknowledged, stale, .. } = &*self.client.history();
        ensure!(stale.is_empty(), "stale reads: {stale:?}");
        ensure!(
            acknowledged.is_subset(&found),
            "{} lacks {:?}",
            source.name,
            acknowledged - &found
        );
        Ok(acknowledged.clone())
    }
}
