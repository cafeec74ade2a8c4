//! Writers that record every acknowledged commit, and a reader at each server that checks tokens against them.

use std::collections::BTreeSet;
use std::fmt;
use std::sync::{Arc, Mutex, MutexGuard};
use std::time::Duration;

use tokio::sync::{RwLock, RwLockWriteGuard};
use tokio::task::JoinSet;
use tokio::time::{sleep, timeout};
use tokio_postgres::config::LoadBalanceHosts;
use tokio_postgres::{Client, Config, NoTls};

use crate::support::operator::SOON;
use crate::support::playground::Server;
use crate::support::postgres::{connect, expect, rows};
use crate::support::postgres_source::{Cluster, config};
use crate::support::{Context, Result, bail, ensure, http, wait};

pub const LEDGER: &str =
    "CREATE TABLE ledger (id bigint PRIMARY KEY, writer int NOT NULL, note text UNIQUE)";
const OTHER_TABLES: &str = "
    CREATE TABLE totals (writer int PRIMARY KEY, entries bigint NOT NULL);
    CREATE INDEX ON totals (entries);
    CREATE TABLE bulk (id int PRIMARY KEY, filler text);
    INSERT INTO totals SELECT generate_series(0, 2), 0";
const WRITERS: usize = 3;
/// The writers with the multi-host URL cancel a statement after this, as many drivers do.
const CANCEL_AFTER: Duration = Duration::from_secs(2);
/// A client leaves a server that has not answered by then.
const REQUEST_TIMEOUT: Duration = Duration::from_secs(1);
const RETRY: Duration = Duration::from_millis(50);

/// What the clients know.
#[derive(Default)]
pub struct Ledger {
    attempted: i64,
    acknowledged: BTreeSet<i64>,
    /// Commits that reported success after they were cancelled.
    cancelled: BTreeSet<i64>,
    /// The last commit that was acknowledged to each writer.
    latest: [Option<i64>; WRITERS],
    /// Rows that a standby has shown.
    shown: BTreeSet<i64>,
    token_reads: u64,
    stale: Vec<String>,
}

impl fmt::Display for Ledger {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let (acknowledged, shown) = (self.acknowledged.len(), self.shown.len());
        write!(
            f,
            "{acknowledged} of {} commits acknowledged, {} more after a cancel, {shown} rows seen on standbys, {} token reads",
            self.attempted,
            self.cancelled.len(),
            self.token_reads
        )
    }
}

impl Ledger {
    /// The server has every row that was acknowledged or that a standby has shown, and no partial transaction. It lacks
    /// no more cancelled commits than alarms have `reported`.
    pub async fn check(&self, client: &Client, reported: usize) -> Result<()> {
        let found = ids(client, "SELECT id FROM ledger").await?;
        for (what, known) in [("acknowledged", &self.acknowledged), ("shown", &self.shown)] {
            let lost: Vec<&i64> = known.difference(&found).collect();
            ensure!(lost.is_empty(), "rows that were {what} are missing: {lost:?}");
        }
        let lost = self.cancelled.difference(&found).count();
        ensure!(
            lost <= reported,
            "{lost} cancelled commits are missing, and PLM579 reported {reported}"
        );
        let torn = "SELECT * FROM totals WHERE entries <> (SELECT count(*) FROM ledger WHERE writer = totals.writer)";
        expect(client, torn, &[]).await
    }
}

async fn ids(client: &Client, query: &str) -> Result<BTreeSet<i64>> {
    rows(client, query).await?.iter().map(|id| Ok(id.parse()?)).collect()
}

struct Shared {
    servers: Vec<Server>,
    /// The longest pause between two writes of one client.
    pause: Duration,
    ledger: Mutex<Ledger>,
    writing: RwLock<()>,
}

pub struct Clients {
    shared: Arc<Shared>,
    tasks: JoinSet<()>,
}

impl Clients {
    pub async fn start(cluster: &Cluster, pause: Duration) -> Result<Clients> {
        cluster.primary().await?.batch_execute(&format!("{LEDGER}; {OTHER_TABLES}")).await?;
        let ready = cluster.ready()?;
        let mut all_hosts: Config = ready.postgres_url("read-write").parse()?;
        // A frozen server must not always be the first.
        all_hosts.load_balance_hosts(LoadBalanceHosts::Random);
        let (ledger, writing) = Default::default();
        let shared = Arc::new(Shared { servers: ready.servers, pause, ledger, writing });
        let mut tasks = JoinSet::new();
        for writer in 0..WRITERS {
            let hosts = (writer > 0).then(|| all_hosts.clone());
            tasks.spawn(Arc::clone(&shared).write(writer, hosts));
        }
        for server in &shared.servers {
            tasks.spawn(Arc::clone(&shared).read(server.clone()));
        }
        Ok(Clients { shared, tasks })
    }

    /// Repeats a statement at another server, and pauses with the writers.
    pub fn repeat(&mut self, session: Client, statement: &'static str) {
        let shared = Arc::clone(&self.shared);
        self.tasks.spawn(async move {
            loop {
                shared.rest(6.0).await;
                let _writing = shared.writing.read().await;
                session.batch_execute(statement).await.expect("that server has no faults");
            }
        });
    }

    /// Returns when so many more commits have been acknowledged.
    pub async fn write_more(&self, count: usize) -> Result<()> {
        let wanted = self.shared.ledger().acknowledged.len() + count;
        let shared = Arc::clone(&self.shared);
        wait::until("commits are acknowledged", SOON, async move || {
            let missing = wanted.saturating_sub(shared.ledger().acknowledged.len());
            ensure!(missing == 0, "{missing} of {count} are missing");
            Ok(())
        })
        .await
    }

    pub fn acknowledged(&self) -> Vec<i64> {
        self.shared.ledger().acknowledged.iter().copied().collect()
    }

    /// No write is under way while the result exists.
    pub async fn pause_writers(&self) -> RwLockWriteGuard<'_, ()> {
        self.shared.writing.write().await
    }

    /// Fails if a token read was stale.
    pub fn check_reads(&self) -> Result<()> {
        let ledger = self.shared.ledger();
        ensure!(ledger.stale.is_empty(), "stale token reads: {:#?}", ledger.stale);
        Ok(())
    }

    pub async fn stop(mut self) -> Result<Ledger> {
        if let Some(ended) = self.tasks.try_join_next() {
            bail!("a client has ended: {ended:?}");
        }
        self.tasks.shutdown().await;
        self.check_reads()?;
        let ledger = std::mem::take(&mut *self.shared.ledger());
        ensure!(ledger.token_reads > 0 && !ledger.shown.is_empty(), "nothing was read: {ledger}");
        Ok(ledger)
    }
}

/// Errors are what the faults are for, so clients only start over.
async fn attempt<T>(work: impl Future<Output = Result<T>>) -> Option<T> {
    timeout(REQUEST_TIMEOUT, work).await.ok()?.ok()
}

impl Shared {
    fn ledger(&self) -> MutexGuard<'_, Ledger> {
        self.ledger.lock().expect("no client has panicked")
    }

    async fn rest(&self, factor: f64) {
        let pause = self.pause.mul_f64(rand::random_range(0.0..factor));
        sleep(pause).await;
    }

    /// Finds the primary among `hosts` as libpq does, or else by `/v1/role`.
    async fn primary(&self, hosts: Option<&Config>) -> Result<Client> {
        if let Some(hosts) = hosts {
            return connect(hosts).await;
        }
        let server = &self.servers[rand::random_range(0..self.servers.len())];
        http::json(&server.agent.http, "/v1/role").await?;
        connect(&config(server)?).await
    }

    async fn write(self: Arc<Self>, writer: usize, hosts: Option<Config>) {
        loop {
            if let Some(client) = attempt(self.primary(hosts.as_ref())).await {
                while self.commit(&client, writer).await.is_some() {
                    self.rest(1.0).await;
                }
            }
            sleep(RETRY).await;
        }
    }

    async fn commit(&self, client: &Client, writer: usize) -> Option<()> {
        let _writing = self.writing.read().await;
        let id = {
            let mut ledger = self.ledger();
            ledger.attempted += 1;
            ledger.attempted
        };
        let transaction = format!(
            "INSERT INTO ledger VALUES ({id}, {writer}, md5('{id}'));
             UPDATE totals SET entries = entries + 1 WHERE writer = {writer}"
        );
        let mut running = std::pin::pin!(rows(client, &transaction));
        match timeout(CANCEL_AFTER, &mut running).await {
            Err(_) if writer > 0 => {
                attempt(async { Ok(client.cancel_token().cancel_query(NoTls).await?) }).await?;
                attempt(running).await?;
                self.ledger().cancelled.insert(id);
                // The request could still hit this session's next statement.
                return None;
            }
            done => done.ok()?.ok()?,
        };
        let mut ledger = self.ledger();
        ledger.acknowledged.insert(id);
        ledger.latest[writer] = Some(id);
        Some(())
    }

    /// Pauses with the writers, because a token flushes the primary's WAL.
    async fn token(&self, issuer: usize) -> Option<String> {
        let _writing = self.writing.read().await;
        attempt(http::token(&self.servers[issuer].agent.http)).await
    }

    async fn read(self: Arc<Self>, server: Server) {
        loop {
            // The session ends with its server.
            drop(self.read_in_one_session(&server).await);
            sleep(RETRY * 2).await;
        }
    }

    async fn read_in_one_session(&self, server: &Server) -> Result<()> {
        let client = connect(&config(server)?).await?;
        // A restarted former primary shows its own last rows until it is rewound, which ends this session.
        let mut follows = false;
        // Stays with an agent for as long as it gives tokens, as it must not after a failover.
        let mut issuer = 0;
        loop {
            self.rest(5.0).await;
            follows = follows
                || attempt(http::json(&server.agent.http, "/v1/role?is=replica")).await.is_some();
            let newest = "SELECT id FROM (SELECT id FROM ledger ORDER BY id DESC LIMIT 20) newest \
                          WHERE pg_is_in_recovery()";
            let shown = ids(&client, newest).await?;
            if follows {
                self.ledger().shown.extend(shown);
            }
            let before: BTreeSet<i64> = self.ledger().latest.into_iter().flatten().collect();
            let Some(token) = self.token(issuer).await else {
                issuer = (issuer + 1) % self.servers.len();
                continue;
            };
            if attempt(http::applied(&server.agent.http, &token, REQUEST_TIMEOUT / 2))
                .await
                .is_some()
            {
                let list = Vec::from_iter(&before);
                let query =
                    format!("SELECT id FROM ledger WHERE id = ANY (ARRAY{list:?}::bigint[])");
                let found = ids(&client, &query).await.context("a token read")?;
                let mut ledger = self.ledger();
                ledger.token_reads += 1;
                if found != before {
                    let (name, issuer) = (&server.name, &self.servers[issuer].name);
                    let text =
                        format!("{name} has {found:?} of {before:?} after {token} of {issuer}");
                    ledger.stale.push(text);
                }
            }
        }
    }
}
