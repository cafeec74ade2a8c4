//! Operator actions under load, an aging cluster, and directed network faults. Random faults are in `tests/faults/`.
//!
//! `bank` and `lists` are clients with their own checks, beside the ledger that other tests have too.

mod dns;
mod former_source;
mod router_cut_off;
mod source_cut_off;
mod aging;
mod bank;
mod lists;
mod operator;
mod session;

use std::sync::Arc;
use std::time::{Duration, Instant};

use tokio::sync::watch;
use tokio::task::JoinSet;

use self::session::Session;
use crate::support::ledger::Ledger;
use crate::support::operator::subcommand;
use crate::support::playground::Server;
use crate::support::random::Choices;
use crate::support::{Context, Playground, Result, bail, compare, ensure, http, sql, verify, wait};

/// A run's longest, in full size on a slow machine.
const WITHIN: Duration = Duration::from_secs(4 * 60 * 60);
/// Writes must go on within this, and everybody must be back.
const SOON: Duration = Duration::from_secs(90);
/// Of each kind.
const CLIENTS: u32 = 3;
/// In a short run, clients work at full speed for this long after an action begins. In a long run they always do.
const RACE: Duration = Duration::from_millis(500);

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
        let tables = bank::tables();
        let tables = tables.iter().map(String::as_str).chain(lists::TABLES);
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
