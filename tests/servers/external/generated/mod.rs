//! Generated tables, DDL and cascades, with SELECT at the source as the oracle for `tail --source`.
//!
//! The server has stock metadata, and the account the manual's three grants. In each round the feed runs, lags or is
//! stopped, so it also reads rows whose table has been altered since. A reader's copy must equal SELECT before each
//! series of DDL. After it the reader takes its copy from SELECT, because DDL changes values without row events.

mod client;
mod index;
mod keys;
mod reader;
mod tables;

use self::client::Client;
use self::keys::Keys;
use self::reader::{Reader, Step};
use self::tables::Tables;
use super::job::Job;
use super::server::{Kind, Server};
use crate::support::random::{Choices, Deck};
use crate::support::{Flavor, Result, Signal, TEST_MAX, ensure, environment, in_turn};

const DATABASE: &str = "shop";
/// What the feed gets before a round.
const SIGNALS: [Option<Signal>; 4] =
    [None, Some(Signal::Stop), Some(Signal::Interrupt), Some(Signal::Kill)];

super::on_each_kind!(a_replayed_feed_equals_select_long, cascaded_rows_equal_select_long);

#[test]
fn a_replayed_feed_equals_select_on_mariadb() {
    let seed = environment::number("PLIMSOLL_TEST_SEED").unwrap_or(1);
    let test = Box::pin(run(Kind::Mariadb, Choices::from_seed(seed), SIGNALS.len()));
    in_turn("mariadb", TEST_MAX, test);
}

async fn a_replayed_feed_equals_select_long(kind: Kind) -> Result<()> {
    Box::pin(run(kind, Choices::new("generated feed"), 5 * SIGNALS.len())).await
}

async fn cascaded_rows_equal_select_long(kind: Kind) -> Result<()> {
    Box::pin(index::run(kind, Choices::new("cascade index"), 6)).await
}

async fn run(kind: Kind, mut choices: Choices, rounds: usize) -> Result<()> {
    let server = Server::start(kind, 1, "").await?;
    let flavor = if kind == Kind::Mariadb { Flavor::Mariadb } else { Flavor::Mysql };
    let mut workload = Box::pin(Workload::create(&server, flavor, choices.fork())).await?;
    let mut reader = Box::pin(Reader::new(&server)).await?;
    workload.write().await?;
    reader.note(Step::Compare).await?;
    // Nothing is written meanwhile: a snapshot does not isolate MyISAM tables.
    let mut tail = Job::tail("reader", server.port, "--snapshot")?;
    reader.catch_up(&mut tail).await?;

    let mut signals = Deck::new(&SIGNALS);
    for round in 0..rounds {
        let signal = signals.draw(&mut choices);
        println!("round {round}: {signal:?}");
        match signal {
            None => {}
            Some(Signal::Stop) => plimsoll_driver::send(tail.running()?, Signal::Stop)?,
            Some(signal) => tail.stop(signal).await?,
        }
        for _ in 0..2 {
            workload.alter().await?;
            reader.note(Step::Refresh).await?;
            workload.write().await?;
            reader.note(Step::Compare).await?;
        }
        match signal {
            None => {}
            Some(Signal::Stop) => plimsoll_driver::send(tail.running()?, Signal::Continue)?,
            Some(_) => tail.start()?,
        }
        reader.catch_up(&mut tail).await?;
    }
    let Client { ddl, writes, version, .. } = workload.client;
    ensure!(ddl.accepted > ddl.refused / 2, "too little DDL has run: {ddl:?}");
    ensure!(writes.accepted > writes.refused * 2, "too few writes have run: {writes:?}");
    let logs_cascades = flavor == Flavor::Mysql && version >= (9, 6);
    let cascades = reader.cascades + reader.cascaded;
    ensure!((cascades == 0) == logs_cascades, "{cascades} lines of cascades");
    Ok(())
}

struct Workload {
    client: Client,
    tables: Tables,
    keys: Keys,
}

impl Workload {
    async fn create(server: &Server, flavor: Flavor, mut choices: Choices) -> Result<Workload> {
        let mut client = Box::pin(Client::new(server)).await?;
        let tables = Tables::create(&mut client, flavor, choices.fork()).await?;
        let keys = Keys::create(&mut client, choices.fork(), false).await?;
        Ok(Workload { client, tables, keys })
    }

    async fn alter(&mut self) -> Result<()> {
        Box::pin(self.tables.alter(&mut self.client)).await?;
        Box::pin(self.keys.alter(&mut self.client)).await
    }

    async fn write(&mut self) -> Result<()> {
        Box::pin(self.tables.write(&mut self.client)).await?;
        Box::pin(self.keys.write(&mut self.client)).await
    }
}
