//! Hosts of a cluster from `init` and `join` are lost in turn, while clients write to every server.
//!
//! db1 and db2 have stock servers, and db3 is a witness. A fault begins only when status names no risk, so each must be
//! survived. `PLIMSOLL_TEST_FAULTS` sets their number.

use std::collections::BTreeSet;
use std::net::Ipv4Addr;
use std::sync::{Arc, Mutex};
use std::time::{Duration, Instant};

use mysql_async::prelude::Queryable;
use serde_json::Value;
use tokio::task::JoinSet;

use super::host::{Host, READY, STEP_TIMEOUT, Site, with_logs};
use super::host_loss::until_whole;
use super::until_status;
use crate::servers::postgres_source::stock::{self, Programs, Stock};
use crate::support::environment::{self, FAULTS};
use crate::support::random::Choices;
use crate::support::{Context, Flavor, Result, Signal, ensure, run_within, sql, wait};

const NAMES: [&str; 3] = ["db1", "db2", "db3"];
const PAUSE: Duration = Duration::from_millis(20);
/// The default of `promote_pause`, which would delay a failover that follows another.
const PROMOTE_PAUSE: Duration = Duration::from_secs(5);

fn faults() -> u32 {
    environment::number(FAULTS).unwrap_or(2)
}

fn time_limit() -> Duration {
    Duration::from_secs(600) + Duration::from_secs(60) * faults()
}

#[test]
#[ignore = "long: cargo xtask chaos --hosts"]
fn hosts_are_lost_in_turn_on_mysql() {
    run_within(time_limit(), Flavor::Mysql, on_mysql_flavor);
}

#[test]
#[ignore = "long: cargo xtask chaos --hosts"]
fn hosts_are_lost_in_turn_on_mariadb() {
    run_within(time_limit(), Flavor::Mariadb, on_mysql_flavor);
}

#[test]
fn hosts_are_lost_in_turn_on_postgresql() {
    run_within(time_limit(), Flavor::Mariadb, async |_| {
        let (site, programs) = (Site::new(&NAMES).await?, Programs::find()?);
        let [db1, db2, db3] = NAMES.map(|name| Stock::new(name, &site, &programs));
        let mut hosts = [db1?, db2?, db3?];
        let done = async {
            Box::pin(build_on_postgres(&mut hosts)).await?;
            Box::pin(inject_faults(&mut hosts, Engine::Postgres)).await
        };
        let done = done.await;
        stock::with_logs(done, &hosts)
    });
}

async fn on_mysql_flavor(flavor: Flavor) -> Result<()> {
    let site = Site::new(&NAMES).await?;
    let [db1, db2, db3] = NAMES.map(|name| Host::new(name, &site));
    let mut hosts = [db1?, db2?, db3?];
    let done = async {
        Box::pin(build_on_mysql(flavor, &mut hosts)).await?;
        Box::pin(inject_faults(&mut hosts, Engine::Mysql)).await
    };
    let done = done.await;
    with_logs(done, &hosts)
}

async fn build_on_mysql(flavor: Flavor, [db1, db2, db3]: &mut [Host<'_>; 3]) -> Result<()> {
    tokio::try_join!(db1.install_with(flavor, true, READY), db2.install_with(flavor, true, READY))?;
    db1.value(
        "CREATE DATABASE shop; CREATE TABLE shop.orders (id BIGINT PRIMARY KEY); \
         CREATE USER app IDENTIFIED BY 'app'; GRANT SELECT, INSERT ON shop.* TO app",
    )
    .await?;
    db1.set_up("plimsoll init --source mysql://root@localhost --yes").await?;
    db1.start_service()?;
    until_status(db1, "the cluster runs", |status| status["healthy"] == true).await?;
    let printed = db1.run("plimsoll invite --replicas 1 --witnesses 1").await?.succeeded()?.out;
    for (host, join) in [db2, db3].into_iter().zip(printed.lines()) {
        host.set_up(&format!("{join} --yes")).await?;
        host.start_service()?;
    }
    Ok(())
}

async fn build_on_postgres([db1, db2, db3]: &mut [Stock<'_>; 3]) -> Result<()> {
    tokio::try_join!(db1.install(), db2.install())?;
    db1.sql(&[
        "CREATE SCHEMA shop; CREATE TABLE shop.orders (id bigint PRIMARY KEY)",
        "CREATE ROLE app LOGIN PASSWORD 'app'; GRANT USAGE ON SCHEMA shop TO app; GRANT ALL ON shop.orders TO app",
    ])
    .await?;
    for server in [&*db1, &*db2] {
        let hba = server.host.home.join("pg/pg_hba.conf");
        std::fs::write(&hba, std::fs::read_to_string(&hba)? + "host all app all scram-sha-256\n")?;
    }
    // For the clients, which come from another network than the members.
    db1.sql(&["ALTER SYSTEM SET listen_addresses = '*'"]).await?;
    db1.pg_ctl("restart").await?;
    db1.ok(&format!("plimsoll init --source {} --yes", stock::URL)).await?;
    db1.pg_ctl("restart").await?;
    db1.start_service()?;
    db1.until_status("the cluster runs", |status| status["healthy"] == true).await?;
    let printed = db1.ok("plimsoll invite --replicas 1 --witnesses 1").await?;
    let printed =
        printed.replace("postgres://postgres@localhost", &format!("{} --overwrite", stock::URL));
    for (host, join) in [db2, db3].into_iter().zip(printed.lines()) {
        host.ok(&format!("{join} --yes")).await?;
        host.start_service()?;
    }
    Ok(())
}

/// A host of either engine.
trait Machine {
    fn host(&self) -> &Host<'_>;
    async fn lose(&mut self) -> Result<()>;
    async fn boot(&mut self) -> Result<()>;
    async fn crash_server(&mut self) -> Result<()>;
    async fn restart_server(&mut self) -> Result<()>;
}

impl Machine for Host<'_> {
    fn host(&self) -> &Host<'_> {
        self
    }

    async fn lose(&mut self) -> Result<()> {
        self.power_off().await
    }

    async fn boot(&mut self) -> Result<()> {
        self.power_on().await
    }

    async fn crash_server(&mut self) -> Result<()> {
        self.stop_server(Signal::Kill).await
    }

    async fn restart_server(&mut self) -> Result<()> {
        self.start_server().await
    }
}

impl Machine for Stock<'_> {
    fn host(&self) -> &Host<'_> {
        &self.host
    }

    async fn lose(&mut self) -> Result<()> {
        self.power_off().await
    }

    async fn boot(&mut self) -> Result<()> {
        self.power_on().await
    }

    async fn crash_server(&mut self) -> Result<()> {
        self.quit_server().await
    }

    async fn restart_server(&mut self) -> Result<()> {
        self.boot_server().await
    }
}

async fn source_of(host: &Host<'_>) -> Result<usize> {
    wait::until("status names the source", STEP_TIMEOUT, async || {
        let status: Value = serde_json::from_str(&host.run("plimsoll status --json").await?.out)?;
        NAMES.iter().position(|name| status["source"] == *name).context("no source")
    })
    .await
}

async fn inject_faults(hosts: &mut [impl Machine; 3], engine: Engine) -> Result<()> {
    let (faults, mut choices) = (faults(), Choices::new("hosts"));
    until_whole(hosts[0].host()).await?;
    hosts[0].host().run("plimsoll protect on").await?.succeeded()?;
    let servers = [hosts[0].host().address_for_tests()?, hosts[1].host().address_for_tests()?];
    let (clients, mut stalls) = (Clients::start(engine, servers), Vec::new());
    let mut next_promotion = Instant::now();
    for fault in 0..=faults {
        if fault % 4 == 0 {
            tokio::time::sleep_until(next_promotion.into()).await;
        }
        let witness = hosts[2].host();
        until_whole(witness).await?;
        until_status(witness, "status names no risk", |status| {
            status["risks"].as_array().is_some_and(Vec::is_empty)
        })
        .await?;
        let source = source_of(witness).await?;
        clients.next_commit(Instant::now()).await?;
        clients
            .all_rows_are_at(servers[source])
            .await
            .with_context(|| format!("before fault {fault}"))?;
        if fault == faults {
            break;
        }
        // The source's host, the witness's, the replica's, and then only the source's server.
        let victim = [source, 2, 1 - source, source][fault as usize % 4];
        let is_whole_host = fault % 4 != 3;
        let what = format!(
            "fault {fault}: {} of {}",
            if is_whole_host { "host" } else { "server" },
            NAMES[victim]
        );
        let (machine, began) = (&mut hosts[victim], Instant::now());
        if is_whole_host {
            machine.lose().await?
        } else {
            machine.crash_server().await?
        }
        let stall = clients.next_commit(began + PAUSE).await.context(what.clone())? - began;
        println!("{what}: the next commit returned after {stall:.2?}");
        next_promotion = began + stall + PROMOTE_PAUSE;
        stalls.extend((is_whole_host && victim == source).then_some(stall));
        tokio::time::sleep(Duration::from_millis(choices.pick(0..3000))).await;
        if is_whole_host { machine.boot().await? } else { machine.restart_server().await? }
    }
    stalls.sort();
    println!(
        "the source's host was lost {} times: median {:.2?}, longest {:.2?}",
        stalls.len(),
        stalls.get(stalls.len() / 2),
        stalls.last()
    );
    Ok(())
}

#[derive(Clone, Copy)]
enum Engine {
    Mysql,
    Postgres,
}

enum Connection {
    Mysql(mysql_async::Conn),
    Postgres(tokio_postgres::Client),
}

impl Connection {
    async fn open(engine: Engine, server: Ipv4Addr) -> Result<Connection> {
        let host = server.to_string();
        if let Engine::Mysql = engine {
            return Ok(Connection::Mysql(
                sql::open(sql::options(&host, 3306, "app", "app")).await?,
            ));
        }
        let login = format!("host={host} user=app password=app dbname=postgres");
        let (client, connection) = tokio_postgres::connect(&login, tokio_postgres::NoTls).await?;
        tokio::spawn(connection);
        Ok(Connection::Postgres(client))
    }

    async fn numbers(&mut self, statement: &str) -> Result<Vec<i64>> {
        Ok(match self {
            Connection::Mysql(conn) => conn.query(statement).await?,
            Connection::Postgres(client) => {
                client.query(statement, &[]).await?.iter().map(|row| row.get(0)).collect()
            }
        })
    }
}

/// An acknowledged INSERT.
struct Commit {
    id: i64,
    sent: Instant,
    returned: Instant,
}

/// One for each server, whether that is the source or not.
struct Clients {
    engine: Engine,
    commits: Arc<Mutex<Vec<Commit>>>,
    _tasks: JoinSet<()>,
}

impl Clients {
    fn start(engine: Engine, servers: [Ipv4Addr; 2]) -> Clients {
        let (commits, mut tasks) = (Arc::<Mutex<Vec<Commit>>>::default(), JoinSet::new());
        for (first, server) in (0..).zip(servers) {
            let commits = commits.clone();
            tasks.spawn(async move {
                let mut kept = None;
                for id in (first..).step_by(servers.len()) {
                    tokio::time::sleep(PAUSE).await;
                    if kept.is_none() {
                        kept = Connection::open(engine, server).await.ok();
                    }
                    let (Some(open), sent) = (&mut kept, Instant::now()) else { continue };
                    if open.numbers(&format!("INSERT INTO shop.orders VALUES ({id})")).await.is_ok()
                    {
                        commits.lock().expect("no client panics").push(Commit {
                            id,
                            sent,
                            returned: Instant::now(),
                        });
                    } else if open.numbers("SELECT id FROM shop.orders LIMIT 0").await.is_err() {
                        kept = None;
                    }
                }
            });
        }
        Clients { engine, commits, _tasks: tasks }
    }

    /// When the first INSERT that was sent after `since` returned.
    async fn next_commit(&self, since: Instant) -> Result<Instant> {
        wait::until("a commit returns", STEP_TIMEOUT, async || {
            let commits = self.commits.lock().expect("no client panics");
            commits.iter().find(|one| one.sent > since).map(|one| one.returned).context("none")
        })
        .await
    }

    async fn all_rows_are_at(&self, server: Ipv4Addr) -> Result<()> {
        let acknowledged: BTreeSet<i64> =
            self.commits.lock().expect("no client panics").iter().map(|one| one.id).collect();
        let found = Connection::open(self.engine, server)
            .await?
            .numbers("SELECT id FROM shop.orders")
            .await?;
        let lost: Vec<i64> =
            acknowledged.difference(&found.into_iter().collect()).copied().collect();
        ensure!(lost.is_empty(), "acknowledged rows are lost: {lost:?}");
        Ok(())
    }
}
