//! The router's knowledge of a cluster: tokens of writes, strong and bounded reads, sessions that move,
//! while servers, agents and the coordinator stop and come back.

use std::collections::BTreeMap;
use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering};
use std::time::Duration;

use mysql_async::Conn;
use mysql_async::prelude::Queryable;
use plimsoll::config::Config;
use plimsoll::router::fleet::{Fleet, Need, Seen, Unserved};
use plimsoll::wire::{Identity, PeerRole};
use tokio::task::JoinSet;
use tokio::time::Instant;
use tokio_util::sync::CancellationToken;

use crate::support::playground::Server;
use crate::support::{
    Context, Flavor, Playground, Result, Signal, bail, compare, ensure, http, on_both_flavors, sql,
    wait,
};

on_both_flavors! {
    #[long_on_mysql] a_write_is_read_by_its_name,
    #[long_same_on_both] sessions_never_step_back_and_strong_reads_see_all,
    #[same_on_both] without_a_quorum_or_its_agent_nobody_answers_a_strong_read,
}

const SOON: Duration = Duration::from_secs(30);
/// A read that takes longer is at a server that hangs.
const HANGS: Duration = Duration::from_secs(2);
const COUNT: &str = "SELECT COUNT(*) FROM r.t";
const TABLE: &[&str] = &["CREATE DATABASE r", "CREATE TABLE r.t (id INT PRIMARY KEY)"];

/// Follows the playground's cluster, as a router with the configuration of one of its agents.
fn follow(play: &Playground) -> Result<Fleet> {
    let config = Config::load(&play.dir().join("conf/s1-agent.toml"))?;
    let identity = Identity::new(&config.cluster, PeerRole::Router, "router-1")?;
    let agent = config.agent.context("no agent")?;
    Ok(Fleet::start(agent.coordinators, identity))
}

fn soon() -> Instant {
    Instant::now() + SOON
}

/// What the server's OK names, or everything that it has executed: the last of it is the last write.
async fn last_write(conn: &mut Conn, flavor: Flavor) -> Result<String> {
    let query = match flavor {
        Flavor::Mariadb => "SELECT @@last_gtid",
        Flavor::Mysql => "SELECT @@global.gtid_executed",
    };
    conn.query_first(query).await?.context("no GTID")
}

async fn a_write_is_read_by_its_name(flavor: Flavor) -> Result<()> {
    let play = Playground::start(flavor).await?;
    let fleet = follow(&play)?;
    let target = fleet.source_by(soon()).await?;
    let source = play.source()?;
    ensure!(
        (target.name.as_str(), target.port) == (source.name.as_str(), source.port),
        "{target:?}"
    );
    sql::run(&source, TABLE).await?;
    let mut conn = sql::connect(&source).await?;
    for id in 0..40_u64 {
        conn.query_drop(format!("INSERT INTO r.t VALUES ({id})")).await?;
        let name = last_write(&mut conn, flavor).await?;
        let token = fleet.written(name.as_bytes(), &target, soon()).await?;
        let need = Need::After(token.timestamp);
        // The source is chosen while both replicas lag.
        let reading = wait::until("a replica is chosen", SOON, async || {
            let reading = fleet.reader(need, &Seen::default(), soon()).await?;
            ensure!(!reading.source, "the source is chosen");
            Ok(reading)
        })
        .await?;
        let server = play.server(reading.target.name.as_str())?;
        let seen = sql::number(&server, COUNT).await?;
        ensure!(seen == id + 1, "{} shows {seen} rows after {}", server.name, id + 1);
        // The same token is good over HTTP.
        let text = token.to_string();
        ensure!(fleet.check(&text)? == token, "{text}");
        http::applied(&source.agent.http, &text, SOON).await?;
    }
    let mut read_at = BTreeMap::new();
    for _ in 0..100 {
        let reading = fleet.reader(Need::Any, &Seen::default(), soon()).await?;
        *read_at.entry(reading.target.name.to_string()).or_insert(0) += 1;
    }
    ensure!(read_at.len() == 2 && !read_at.contains_key("s1"), "{read_at:?}");

    // A router that was not there when it was written asks the log, as others do over HTTP.
    let name = last_write(&mut conn, flavor).await?;
    let late = follow(&play)?;
    late.source_by(soon()).await?;
    let token = late.written(name.as_bytes(), &target, soon()).await?;
    if flavor == Flavor::Mariadb {
        let answer = http::json(&source.agent.http, &format!("/v1/token?gtid={name}")).await?;
        ensure!(answer["token"] == token.to_string(), "{answer} for {name}");
    }
    let reading = late.reader(Need::After(token.timestamp), &Seen::default(), soon()).await?;
    let server = play.server(reading.target.name.as_str())?;
    ensure!(sql::number(&server, COUNT).await? == 40, "{} lags", server.name);

    // The coordinator goes away and comes back: who knows the cluster goes on.
    play.signal("coordinator-1", Signal::Kill).await?;
    conn.query_drop("INSERT INTO r.t VALUES (40)").await?;
    let reading = fleet.reader(Need::Strong, &Seen::default(), soon()).await?;
    let server = play.server(reading.target.name.as_str())?;
    ensure!(sql::number(&server, COUNT).await? == 41, "{} lags", server.name);
    play.restart("coordinator-1").await?;
    conn.disconnect().await?;
    play.end().await
}

/// Clients that count in one row, and a book of the COMMITs that have returned.
struct Counter {
    returned: Arc<AtomicU64>,
    stop: CancellationToken,
    clients: JoinSet<Result<()>>,
}

impl Counter {
    async fn start(source: &Server) -> Result<Counter> {
        let table = "CREATE TABLE r.n (id INT PRIMARY KEY, n BIGINT UNSIGNED NOT NULL)";
        sql::run(source, &["CREATE DATABASE r", table, "INSERT INTO r.n VALUES (1, 0)"]).await?;
        let (returned, stop) = (Arc::new(AtomicU64::new(0)), CancellationToken::new());
        let mut clients = JoinSet::new();
        for _ in 0..3 {
            let (returned, stop) = (returned.clone(), stop.clone());
            let mut conn = sql::connect(source).await?;
            clients.spawn(async move {
                while !stop.is_cancelled() {
                    conn.query_drop("UPDATE r.n SET n = n + 1").await?;
                    returned.fetch_add(1, Ordering::SeqCst);
                }
                Ok(conn.disconnect().await?)
            });
        }
        Ok(Counter { returned, stop, clients })
    }

    fn returned(&self) -> u64 {
        self.returned.load(Ordering::SeqCst)
    }

    async fn stop(mut self) -> Result<u64> {
        self.stop.cancel();
        while let Some(ended) = self.clients.join_next().await {
            ended??;
        }
        Ok(self.returned())
    }
}

/// A session that reads through the fleet, on connections that are kept.
struct Reader<'a> {
    play: &'a Playground,
    fleet: Fleet,
    seen: Seen,
    conns: BTreeMap<String, Conn>,
}

impl Reader<'_> {
    /// The row's number, and who showed it. A server that hangs may well have what is wanted: it is given
    /// up, and another asked.
    async fn read(&mut self, need: Need) -> Result<(u64, String)> {
        loop {
            let reading = self.fleet.reader(need, &self.seen, soon()).await?;
            let name = reading.target.name.to_string();
            match tokio::time::timeout(HANGS, self.number(&name)).await {
                Ok(number) => {
                    self.seen = reading.seen();
                    return Ok((number?, name));
                }
                Err(_) => reading.failed(),
            }
        }
    }

    async fn number(&mut self, name: &str) -> Result<u64> {
        // Taken out: one that is given up does not come back.
        let mut conn = match self.conns.remove(name) {
            Some(conn) => conn,
            None => sql::connect(&self.play.server(name)?).await?,
        };
        let number = conn.query_first("SELECT n FROM r.n").await?.context("no row")?;
        self.conns.insert(name.to_owned(), conn);
        Ok(number)
    }
}

async fn sessions_never_step_back_and_strong_reads_see_all(flavor: Flavor) -> Result<()> {
    let play = Playground::start(flavor).await?;
    let fleet = follow(&play)?;
    fleet.source_by(soon()).await?;
    let counter = Counter::start(&play.source()?).await?;
    let reader = |seen| Reader { play: &play, fleet: fleet.clone(), seen, conns: BTreeMap::new() };
    let (mut session, mut other) = (reader(Seen::default()), reader(Seen::default()));
    let mut before = 0;
    for round in 0..600_u32 {
        // One replica's server hangs for a while, then the other's agent; reads go elsewhere.
        match round {
            150 => play.signal("s2", Signal::Stop).await?,
            300 => play.signal("s2", Signal::Continue).await?,
            400 => play.signal("s3-agent", Signal::Stop).await?,
            500 => play.signal("s3-agent", Signal::Continue).await?,
            _ => {}
        }
        let returned = counter.returned();
        let need = match round % 3 {
            0 => Need::Strong,
            1 => Need::Within(Duration::from_millis(200)),
            _ => Need::Any,
        };
        let (number, at) = session.read(need).await?;
        ensure!(number >= before, "round {round}: {at} shows {number} after {before}");
        if need == Need::Strong {
            ensure!(number >= returned, "round {round}: {at} shows {number} of {returned}");
        }
        before = number;
        if round % 7 == 0 {
            // Somebody else goes on with a token.
            let token =
                fleet.token_of(&session.seen, soon()).await?.context("something was seen")?;
            other.seen = Seen::default();
            let (number, at) = other.read(Need::After(token.timestamp)).await?;
            ensure!(number >= before, "round {round}: {at} shows {number} after {before}");
        }
    }
    let all = counter.stop().await?;
    let (number, at) = session.read(Need::Strong).await?;
    ensure!(number == all, "{at} shows {number} of {all}");
    compare::all_equal(&play).await?;
    play.end().await
}

async fn without_a_quorum_or_its_agent_nobody_answers_a_strong_read(flavor: Flavor) -> Result<()> {
    let play = Playground::start(flavor).await?;
    let fleet = follow(&play)?;
    fleet.source_by(soon()).await?;
    sql::run(&play.source()?, TABLE).await?;
    let nothing = Seen::default();
    let strong = || fleet.reader(Need::Strong, &nothing, soon());
    let refused = async |need: Need| {
        let until = Instant::now() + Duration::from_millis(500);
        match fleet.reader(need, &nothing, until).await {
            Ok(reading) => bail!("{} answers", reading.target.name),
            Err(error) => Ok(error),
        }
    };
    drop(strong().await?);

    // No replica's server follows: the source answers, once its quorum has said that it still is.
    for server in ["s2", "s3"] {
        play.signal(server, Signal::Stop).await?;
    }
    sql::run(&play.source()?, &["INSERT INTO r.t VALUES (1)"]).await?;
    let until = Instant::now() + Duration::from_secs(10);
    let reading = fleet.reader(Need::Strong, &nothing, until).await?;
    ensure!(reading.source, "{} cannot have it", reading.target.name);
    ensure!(sql::number(&play.source()?, COUNT).await? == 1, "its own write");
    for server in ["s2", "s3"] {
        play.signal(server, Signal::Continue).await?;
    }

    // A source that is cut off closes no timestamp, although it still has a reserved range.
    for agent in ["s2-agent", "s3-agent"] {
        play.signal(agent, Signal::Stop).await?;
    }
    let nobody = |error: &Unserved| matches!(error, Unserved::NotClosed { .. });
    let error = refused(Need::Strong).await?;
    ensure!(nobody(&error), "{error}");
    for agent in ["s2-agent", "s3-agent"] {
        play.signal(agent, Signal::Continue).await?;
    }
    drop(strong().await?);

    // Its agent hangs: nothing is closed, nobody is sent there to write; old data may still be read.
    play.signal("s1-agent", Signal::Stop).await?;
    let error = refused(Need::Strong).await?;
    ensure!(nobody(&error), "{error}");
    wait::until("its silence is noticed", SOON, async || match fleet.source() {
        Ok(target) => bail!("{} is still the source", target.name),
        Err(error) => {
            ensure!(error.to_string().contains("s1"), "{error}");
            Ok(())
        }
    })
    .await?;
    ensure!(!fleet.reader(Need::Any, &nothing, soon()).await?.source, "a replica is there");
    refused(Need::Within(Duration::from_millis(100))).await?;
    play.signal("s1-agent", Signal::Continue).await?;
    fleet.source_by(soon()).await?;
    drop(strong().await?);
    play.end().await
}
