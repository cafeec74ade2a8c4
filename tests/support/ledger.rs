//! A client that keeps a book of what was acknowledged to it, to be held against the servers.
//!
//! The table has no unique key, so that a transaction that was applied twice shows.

use std::collections::BTreeSet;
use std::time::Duration;

use anyhow::{Context, Result, bail, ensure};
use mysql_async::Conn;
use mysql_async::prelude::Queryable;
use tokio::sync::watch;
use tokio::task::JoinSet;

use super::pace::{FullSpeed, Pace};
use super::playground::Server;
use super::sql;

/// COMMITs that wait must come back once the cluster is whole again.
const DRAIN_MAX: Duration = Duration::from_secs(90);

/// Writes at full speed before a fault, so that the clients have left their pauses.
const BEFORE_FAULT: u64 = 10;

/// One write: which client, and its how-manieth.
pub type Entry = (u32, u64);

/// Clients at work. They write slowly, except in [`Ledger::grows`], [`Ledger::during`] and
/// [`Ledger::full_speed`].
pub struct Ledger {
    stop: watch::Sender<bool>,
    pace: Pace,
    clients: JoinSet<Book>,
}

/// What the clients know at the end.
#[derive(Debug, Default)]
pub struct Book {
    /// The server said yes.
    pub acknowledged: BTreeSet<Entry>,
    /// It was tried; the answer, if any, was no.
    pub attempted: BTreeSet<Entry>,
}

/// An account that a read-only server refuses, as it does not the playground's own.
const APP: &str = "app";
/// A COMMIT that has not returned by then is given up by a client that may go elsewhere: its outcome is
/// not known.
const GIVE_UP: Duration = Duration::from_secs(3);
/// Together the clients try to log in at most 40 times a second.
const RETRY_PER_CLIENT: Duration = Duration::from_millis(25);

impl Ledger {
    /// Makes the table and sets `clients` to work at the server.
    pub async fn start(source: &Server, clients: u32) -> Result<Ledger> {
        Ledger::start_at(source, vec![source.clone()], clients).await
    }

    /// The clients go to whichever of `servers` takes their writes; now it is `source`.
    pub async fn start_following(
        source: &Server,
        servers: &[Server],
        clients: u32,
    ) -> Result<Ledger> {
        let password = &source.password;
        let user = format!("CREATE USER IF NOT EXISTS {APP} IDENTIFIED BY '{password}'");
        let grant = format!("GRANT SELECT, INSERT ON *.* TO {APP}");
        // An ordinary write first, which waits for the agent. On MySQL an account statement that waits for
        // its ACK blocks every login, including that of an agent that has just been restarted.
        sql::run(source, &["CREATE DATABASE IF NOT EXISTS ledger", &user, &grant]).await?;
        let first = servers.iter().filter(|server| server.name == source.name);
        let others = servers.iter().filter(|server| server.name != source.name);
        let as_app = |server: &Server| Server { user: APP.to_owned(), ..server.clone() };
        Ledger::start_at(source, first.chain(others).map(as_app).collect(), clients).await
    }

    async fn start_at(source: &Server, servers: Vec<Server>, clients: u32) -> Result<Ledger> {
        let table = "CREATE TABLE IF NOT EXISTS ledger.entries \
                     (client INT UNSIGNED NOT NULL, number BIGINT UNSIGNED NOT NULL, \
                      note VARCHAR(64) NOT NULL, KEY (client, number)) ENGINE=InnoDB";
        sql::run(source, &["CREATE DATABASE IF NOT EXISTS ledger", table]).await?;
        let (stop, stopped) = watch::channel(false);
        let (pace, retry) = (Pace::new(clients), RETRY_PER_CLIENT * clients);
        let mut set = JoinSet::new();
        for client in 0..clients {
            let (servers, stopped) = (servers.clone(), stopped.clone());
            let pace = pace.clone();
            set.spawn(
                async move { Client { client, servers, at: 0, pace, retry }.work(stopped).await },
            );
        }
        Ok(Ledger { stop, pace, clients: set })
    }

    /// How many writes were acknowledged so far.
    pub fn acknowledged(&self) -> u64 {
        self.pace.acknowledged()
    }

    /// Keeps COMMITs in flight until the result is dropped.
    pub fn full_speed(&self) -> FullSpeed {
        self.pace.full_speed()
    }

    /// Injects a fault, or changes the cluster, with COMMITs in flight. The cluster must accept writes until then.
    pub async fn during<T>(&self, fault: impl Future<Output = Result<T>>) -> Result<T> {
        let _load = self.full_speed();
        self.grows(BEFORE_FAULT, DRAIN_MAX).await.context("before the fault")?;
        fault.await
    }

    /// Returns when `more` further writes have been acknowledged.
    pub async fn grows(&self, more: u64, within: Duration) -> Result<()> {
        let target = self.acknowledged() + more;
        let grown = tokio::time::timeout(within, self.pace.burst_until(target)).await;
        let now = self.acknowledged();
        grown.with_context(|| {
            format!("only {now} of {target} writes were acknowledged within {within:?}")
        })
    }

    /// Ends the clients once their last COMMIT has returned.
    pub async fn stop(mut self) -> Result<Book> {
        self.stop.send_replace(true);
        let _awake = self.full_speed();
        let mut all = Book::default();
        let drain = async {
            while let Some(book) = self.clients.join_next().await {
                let book = book.context("a client panicked")?;
                all.acknowledged.extend(book.acknowledged);
                all.attempted.extend(book.attempted);
            }
            Ok(())
        };
        match tokio::time::timeout(DRAIN_MAX, drain).await {
            Ok(drained) => drained.map(|()| all),
            Err(_) => bail!("a COMMIT still waits {DRAIN_MAX:?} after the last disturbance"),
        }
    }
}

impl Book {
    /// Every acknowledged write is there once; none is there twice, and none that nobody tried.
    pub async fn check(&self, server: &Server) -> Result<()> {
        let rows: Vec<Entry> =
            sql::rows(server, "SELECT client, number FROM ledger.entries").await?;
        let mut found = BTreeSet::new();
        let twice: Vec<Entry> =
            rows.iter().copied().filter(|entry| !found.insert(*entry)).collect();
        let missing: Vec<_> = self.acknowledged.difference(&found).take(10).collect();
        let unknown: Vec<_> = found.difference(&self.attempted).take(10).collect();
        let name = &server.name;
        ensure!(missing.is_empty(), "{name} lacks acknowledged writes: {missing:?}...");
        ensure!(
            twice.is_empty(),
            "{name} has writes twice: {:?}...",
            &twice[..twice.len().min(10)]
        );
        ensure!(unknown.is_empty(), "{name} has writes that nobody made: {unknown:?}...");
        Ok(())
    }
}

struct Client {
    client: u32,
    /// One, or all that may be the source.
    servers: Vec<Server>,
    at: usize,
    pace: Pace,
    /// Between two attempts to find a server that takes writes.
    retry: Duration,
}

impl Client {
    async fn work(mut self, stopped: watch::Receiver<bool>) -> Book {
        let mut book = Book::default();
        let mut conn: Option<Conn> = None;
        for number in 0.. {
            self.pace.pause().await;
            if *stopped.borrow() {
                break;
            }
            let Some(mut open) = self.connected(conn.take(), &stopped).await else { break };
            book.attempted.insert((self.client, number));
            let write_timeout = if self.servers.len() > 1 { GIVE_UP } else { Duration::MAX };
            let written = tokio::time::timeout(write_timeout, self.write(&mut open, number)).await;
            if matches!(written, Ok(Ok(()))) {
                book.acknowledged.insert((self.client, number));
                self.pace.count_write();
                conn = Some(open);
            } else {
                self.at += 1;
            }
        }
        book
    }

    /// Every third write is a transaction of two statements, one of which is undone.
    async fn write(&self, conn: &mut Conn, number: u64) -> Result<()> {
        let (client, note) = (self.client, "x".repeat(usize::try_from(number % 60)?));
        let insert = format!("INSERT INTO ledger.entries VALUES ({client}, {number}, '{note}')");
        if number.is_multiple_of(3) {
            let undone =
                format!("INSERT INTO ledger.entries VALUES ({client}, {}, 'no')", u64::MAX);
            for statement in ["BEGIN", &insert, "SAVEPOINT s", &undone, "ROLLBACK TO s", "COMMIT"] {
                conn.query_drop(statement).await?;
            }
        } else {
            conn.query_drop(insert).await?;
        }
        Ok(())
    }

    async fn connected(
        &mut self,
        conn: Option<Conn>,
        stopped: &watch::Receiver<bool>,
    ) -> Option<Conn> {
        if conn.is_some() {
            return conn;
        }
        while !*stopped.borrow() {
            let server = &self.servers[self.at % self.servers.len()];
            let one = self.servers.len() == 1;
            if let Ok(mut conn) = sql::connect(server).await {
                let closed = conn.query_first("SELECT @@read_only").await;
                if one || matches!(closed, Ok(Some(0u8))) {
                    return Some(conn);
                }
            }
            self.at += 1;
            tokio::time::sleep(self.retry).await;
        }
        None
    }
}
