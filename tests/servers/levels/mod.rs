//! Each level of consistency keeps its promise: many sessions at two routers write and read registers while
//! replicas and routers stop, lag and die, and a check for each promise goes through what they saw.
//!
//! `PLIMSOLL_TEST_READS=1000000` is the full size: so many registers read at each level. A statement reads all of
//! them, and so counts as many reads as there are registers. Alone: `cargo test --test main -- --nocapture levels::`.
//!
//! `plan` says what a client does, `client` does it and writes it down, some through a `speaker` in a process of its own, `service` over HTTP; `faults` disturbs; `history`, `sessions` and
//! `times` are pure: the checks.

mod client;
mod faults;
mod history;
mod plan;
mod planted;
mod service;
mod sessions;
mod speaker;
mod times;

use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::{Duration, Instant};

use tokio::task::JoinSet;

use self::client::{Bug, Client, Shared};
use self::history::{History, REGISTERS};
use self::service::Service;
use self::speaker::Speaker;
use crate::servers::router::changes::as_an_application;
use crate::support::random::Choices;
use crate::support::{
    Context, Flavor, Playground, Result, compare, ensure, environment, run_within, sql,
};

/// How many registers are to be read at each level.
const WANTED: &str = "PLIMSOLL_TEST_READS";
const FEW: u64 = 20_000;
/// A run's longest, in full size on a slow machine.
const WITHIN: Duration = Duration::from_secs(4 * 60 * 60);
/// So many of the clients are services that ask over HTTP.
const SERVICES: usize = 4;
/// So many are processes of their own.
const PROCESSES: usize = 4;
/// So many things happen to the cluster at least.
const FAULTS: usize = 8;

#[test]
fn every_level_keeps_its_promise_on_mariadb() {
    run_within(WITHIN, Flavor::Mariadb, every_level_keeps_its_promise);
}

#[test]
fn every_level_keeps_its_promise_on_mysql_long() {
    run_within(WITHIN, Flavor::Mysql, every_level_keeps_its_promise);
}

/// Each promise, and who looks whether it was kept.
type Check = fn(&History) -> Result<u64, String>;
const CHECKS: [(&str, Check); 7] = [
    ("read your writes", sessions::read_your_writes),
    ("monotonic reads", sessions::monotonic_reads),
    ("writes follow reads", sessions::writes_follow_reads),
    ("causal by token", sessions::causal),
    ("bounded staleness", times::bounded),
    ("linearizable registers", times::linearizable),
    ("only what was written", times::written),
];

async fn every_level_keeps_its_promise(flavor: Flavor) -> Result<()> {
    let wanted = environment::number::<u64>(WANTED);
    let wanted = wanted.unwrap_or(FEW);
    let play = start(flavor, &["--promote", "auto"]).await?;
    as_an_application(&play.source()?, flavor).await?;
    compare::caught_up(&play).await?;
    let mut random = Choices::new("levels");
    let (began, mut faults) = (Instant::now(), BTreeMap::new());
    let mut clients = Clients::start(&play, &mut random, Bug::None).await?;
    for round in 1.. {
        if clients.shared.least_read() >= wanted && round > FAULTS {
            break;
        }
        let fault = match round % FAULTS {
            3 => faults::replace_source(&play, false).await,
            6 => faults::replace_source(&play, true).await,
            _ => faults::disturb(&play, &mut random).await,
        };
        let fault = fault.with_context(|| format!("after {faults:?}"))?;
        *faults.entry(fault).or_insert(0) += 1;
        clients.still_run()?;
    }
    let (history, refused) = clients.stop().await?;
    println!("{} statements in {:?}, {faults:?}", history.operations().len(), began.elapsed());
    println!("without an answer: {refused:?}");
    for (promise, check) in CHECKS {
        let checked = check(&history).map_err(anyhow::Error::msg).context(promise)?;
        println!("{promise}: {checked} registers read");
        // Of each statement at least its session's own.
        ensure!(checked >= wanted / REGISTERS as u64 / 2, "{promise}: {checked} prove little");
    }
    let closed = refused.keys().find(|error| error.contains("read-only"));
    ensure!(closed.is_none(), "a write did not go on to the next source: {closed:?}");
    let lost: usize = refused.values().sum();
    ensure!(lost < history.operations().len() / 100, "{lost} statements without an answer");
    compare::all_equal(&play).await?;
    play.end().await
}

/// A cluster with two routers, and the registers on every server.
async fn start(flavor: Flavor, arguments: &[&str]) -> Result<Playground> {
    let arguments = [&["--routers", "2", "--consistency", "session"], arguments].concat();
    let play = Playground::start_with(flavor, &arguments).await?;
    let table = "CREATE TABLE levels.registers (id INT PRIMARY KEY, version INT UNSIGNED NOT NULL)";
    let rows: Vec<String> = (0..REGISTERS).map(|register| format!("({register}, 0)")).collect();
    let insert = format!("INSERT INTO levels.registers VALUES {}", rows.join(", "));
    sql::run(&play.source()?, &["CREATE DATABASE levels", table, &insert]).await?;
    compare::caught_up(&play).await?;
    Ok(play)
}

/// Clients at work, one for each register.
struct Clients {
    shared: Arc<Shared>,
    all: JoinSet<Result<client::Book>>,
}

impl Clients {
    async fn start(play: &Playground, random: &mut Choices, bug: Bug) -> Result<Clients> {
        sql::run(&play.source()?, &["UPDATE levels.registers SET version = 0"]).await?;
        compare::caught_up(play).await?;
        let (shared, mut all) = (Shared::new(play.ready()?.routers, bug), JoinSet::new());
        for own in 0..REGISTERS {
            let (shared, random) = (shared.clone(), random.fork());
            if own < SERVICES && bug == Bug::None {
                all.spawn_blocking(move || Service::new(shared, own, random).run());
            } else {
                let process = own < SERVICES + PROCESSES;
                let speaker = if process { Speaker::process()? } else { Speaker::Here(None) };
                all.spawn(Client::new(shared, speaker, own, random).run());
            }
        }
        Ok(Clients { shared, all })
    }

    /// One that has given up says why.
    fn still_run(&mut self) -> Result<()> {
        self.all.try_join_next().map_or(Ok(()), |ended| ended?.map(drop))
    }

    /// What all have seen, and how often they got which error.
    async fn stop(mut self) -> Result<(History, BTreeMap<String, usize>)> {
        self.shared.stop();
        let (mut operations, mut refused) = (Vec::new(), BTreeMap::new());
        while let Some(book) = self.all.join_next().await {
            let book = book??;
            operations.extend(book.operations);
            for error in book.refused {
                *refused.entry(error).or_default() += 1;
            }
        }
        Ok((History::new(operations), refused))
    }
}
