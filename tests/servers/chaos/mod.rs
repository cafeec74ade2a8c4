//! Whatever happens to processes, cables and disks, nothing that was acknowledged is lost, doubled or torn, and writes
//! come back: clients write and read through the router meanwhile, and check everything at the end.
//!
//! `PLIMSOLL_TEST_FAULTS=200` has so many faults on both flavors together, on clusters of three and of five members
//! (`cargo xtask chaos`). A seed, which is printed, gives the same ones again.
//!
//! `plan` says what happens, `faults` does it, through `support/network.rs` where it is about cables; `bank` and `lists`
//! are clients with their own checks, beside the ledger that other tests have, too.

mod dns;
mod former_source;
mod router_cut_off;
mod source_cut_off;
mod aging;
mod bank;
mod faults;
mod lists;
mod operator;
mod plan;
mod session;

use std::collections::BTreeSet;
use std::sync::Arc;
use std::time::{Duration, Instant};

use tokio::sync::watch;
use tokio::task::JoinSet;

use self::faults::Site;
use self::plan::Fault;
use self::session::Session;
use crate::servers::router::changes::as_an_application;
use crate::support::environment::{self, FAULTS};
use crate::support::ledger::Ledger;
use crate::support::network::Network;
use crate::support::operator::subcommand;
use crate::support::playground::Server;
use crate::support::random::{self, Choices};
use crate::support::{
    Context, Flavor, Playground, Result, bail, compare, ensure, http, run_within, sql, verify, wait,
};

/// How many faults on both flavors, by default.
const FEW: usize = 12;
/// From here on each flavor has a cluster of each size.
const MANY: usize = 40;
/// A run's longest, in full size on a slow machine.
const WITHIN: Duration = Duration::from_secs(4 * 60 * 60);
/// Writes must go on within this, and everybody must be back.
const SOON: Duration = Duration::from_secs(90);
/// Of each kind.
const CLIENTS: u32 = 3;
/// In a short run, clients work at full speed for this long after a fault or an action begins. In a long run they
/// always do.
const RACE: Duration = Duration::from_millis(500);

#[test]
fn nothing_is_lost_on_mariadb() {
    run_within(WITHIN, Flavor::Mariadb, nothing_is_lost);
}

#[test]
fn nothing_is_lost_on_mysql_long() {
    run_within(WITHIN, Flavor::Mysql, nothing_is_lost);
}

async fn nothing_is_lost(flavor: Flavor) -> Result<()> {
    let wanted = environment::number::<usize>(FAULTS);
    let wanted = wanted.unwrap_or(FEW).div_ceil(2);
    let seed = random::seed(&format!("chaos on {flavor}"));
    let sizes: &[usize] = match flavor {
        _ if wanted >= MANY / 2 => &[3, 5],
        // Its servers are the smaller ones.
        Flavor::Mariadb => &[5],
        Flavor::Mysql => &[3],
    };
    for members in sizes {
        let survived = survive(flavor, *members, wanted.div_ceil(sizes.len()), seed).await;
        survived.with_context(|| format!("{members} members, PLIMSOLL_TEST_SEED={seed}"))?;
    }
    Ok(())
}

/// One cluster, and what happens to it.
async fn survive(flavor: Flavor, members: usize, count: usize, seed: u64) -> Result<()> {
    let mut random = Choices::from_seed(seed.wrapping_add(members as u64));
    let mut plan = plan::plan(&mut random, count);
    if std::env::var_os(FAULTS).is_none() {
        // Beside other tests, one thing at a time: several at once may need longer than anybody waits here.
        plan.iter_mut().for_each(|fault| fault.rested = true);
    }
    let mut site = start(flavor, members).await?;
    let clients = Clients::start(&site.play, &mut random).await?;
    let _long_run = std::env::var_os(FAULTS).map(|_| clients.ledger.full_speed());
    clients.ledger.grows(50, SOON).await.context("before the first fault")?;
    let began = Instant::now();
    for (number, fault) in (1..).zip(&plan) {
        println!("{flavor} {members}, {:.0?}: fault {number}: {fault}", began.elapsed());
        let done = happens(&mut site, &clients.ledger, fault).await;
        done.with_context(|| format!("fault {number}, {fault}"))?;
    }
    whole(&site.play).await?;
    clients.ledger.grows(50, SOON).await.context("after the last fault")?;
    clients.check(&site.play).await?;
    site.end().await
}

async fn start(flavor: Flavor, members: usize) -> Result<Site> {
    let replicas = (members - 1).to_string();
    let arguments = ["--promote", "auto", "--routers", "1", "--coordinators", "2"];
    let mut arguments: Vec<String> = arguments.map(str::to_owned).to_vec();
    arguments.extend(
        ["--replicas", &replicas, "--agent-option", "segment = \"8MiB\""].map(str::to_owned),
    );
    let mut hosts: Vec<String> = (1..=members).map(|number| format!("s{number}")).collect();
    let others = ["coordinator-1", "coordinator-2", "etcd-1", "etcd-2", "etcd-3", "router-1"];
    hosts.extend(others.map(str::to_owned));
    let network = Network::start(&hosts).await?;
    arguments.extend(network.arguments());
    let arguments: Vec<&str> = arguments.iter().map(String::as_str).collect();
    let play = Playground::start_in_own_mounts(flavor, &arguments).await?;
    as_an_application(&play.source()?, flavor).await?;
    Ok(Site { play, network, disks: BTreeSet::new() })
}

/// One fault, from before it to after it.
async fn happens(site: &mut Site, ledger: &Ledger, fault: &Fault) -> Result<()> {
    if fault.rested {
        whole(&site.play).await?;
    }
    let load = ledger.full_speed();
    tokio::time::sleep(RACE / 3).await;
    let struck = Instant::now();
    let damage = faults::strike(site, fault).await?;
    tokio::time::sleep(fault.long.min(RACE)).await;
    drop(load);
    tokio::time::sleep(fault.long.saturating_sub(RACE)).await;
    if fault.rested && fault.is_survived() {
        ledger.grows(1, SOON).await.context("before it is over")?;
        println!("  writes go on after {:.1?}", struck.elapsed());
    }
    faults::heal(site, damage).await?;
    ledger.grows(20, SOON).await.context("when it is over")
}

/// Returns when every server is there and has its part.
async fn whole(play: &Playground) -> Result<()> {
    wait::until("everybody is back", SOON, async || {
        let status = http::json(&play.coordinator()?, "/v1/status").await?;
        let members = status["members"].as_array().context("members")?;
        // The final checks show that no client had heard OK for what is dropped here.
        for held in members.iter().filter(|one| one["alarms"].to_string().contains("PLM744")) {
            println!("  dropping a held tail: {}", held["alarms"]);
            let name = held["name"].as_str().context("a name")?;
            subcommand(play, &["rejoin", "--replica", name, "--drop", "--yes"]).await?;
        }
        let live = members.iter().all(|member| member["live"] == true);
        ensure!(status["healthy"] == true && live, "{status}");
        ensure!(status["source"] == play.source()?.name, "the ready file is older");
        for server in play.ready()?.servers {
            let status = http::json(&server.agent.http, "/v1/status").await?;
            ensure!(status["serving"] == true, "{}: {status}", server.name);
        }
        Ok(())
    })
    .await
}

/// All that write and read.
struct Clients {
    stop: watch::Sender<bool>,
    ledger: Ledger,
    bank: JoinSet<bank::Book>,
    lists: JoinSet<lists::Book>,
}

impl Clients {
    async fn start(play: &Playground, random: &mut Choices) -> Result<Clients> {
        let (router, source) = (play.router()?, play.source()?);
        let filler = "CREATE TABLE lists.filler (id INT PRIMARY KEY, b MEDIUMBLOB)";
        let tables = bank::tables();
        let tables = tables.iter().map(String::as_str).chain(lists::TABLES).chain([filler]);
        sql::run(&source, &tables.collect::<Vec<_>>()).await?;
        // The router takes clients as a server does.
        let at_router = Server {
            name: "router-1".to_owned(),
            host: router.host.clone(),
            port: router.port,
            ..source
        };
        let ledger = Ledger::start(&at_router, CLIENTS).await?;
        let ((stop, stopped), start) = (watch::channel(false), Instant::now());
        let (mut bank, mut lists, next) = (JoinSet::new(), JoinSet::new(), Arc::default());
        for client in 0..CLIENTS {
            let session = || Session::new(&router, stopped.clone(), start, ledger.pace());
            bank.spawn(bank::work(session(), client, random.fork()));
            lists.spawn(lists::work(session(), Arc::clone(&next), random.fork()));
        }
        Ok(Clients { stop, ledger, bank, lists })
    }

    /// Ends them, and holds what they know against every server.
    async fn check(self, play: &Playground) -> Result<()> {
        self.stop.send_replace(true);
        let ends = async { (self.bank.join_all().await, self.lists.join_all().await) };
        let Ok((banks, all)) = tokio::time::timeout(SOON, ends).await else {
            bail!("a client still waits {SOON:?} after the last fault");
        };
        let written = self.ledger.stop().await?;
        let mut bank = bank::Book::default();
        for book in banks {
            bank.made.extend(book.made);
            bank.unsettled.extend(book.unsettled);
            bank.torn.extend(book.torn);
            bank.audits += book.audits;
        }
        let mut lists = lists::Book::default();
        for book in all {
            lists.appends.extend(book.appends);
            lists.reads.extend(book.reads);
        }
        compare::caught_up(play).await?;
        for server in play.ready()?.servers {
            written.check(&server).await?;
            let name = || server.name.clone();
            bank::check(&bank::read(&server).await?, &bank)
                .map_err(anyhow::Error::msg)
                .with_context(name)?;
            lists::check(&lists::read(&server).await?, &lists)
                .map_err(anyhow::Error::msg)
                .with_context(name)?;
        }
        verify::equal(play).await?;
        println!(
            "{} entries of {}, {} transfers, {} audits, {} appends, {} reads: all as they were acknowledged",
            written.acknowledged.len(),
            written.attempted.len(),
            bank.made.len(),
            bank.audits,
            lists.appends.len(),
            lists.reads.len()
        );
        Ok(())
    }
}
