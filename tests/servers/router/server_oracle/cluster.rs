//! A cluster with a router, a reference server with the same objects, and the lanes that compare them.

use std::cell::Cell;
use std::process::Command;

use futures_util::future::try_join_all;

use super::lane::Lane;
use super::lockstep::{Tally, status_value};
use super::step::Sequence;
use crate::servers::failover::follows;
use crate::servers::router::changes::as_an_application;
use crate::servers::router::raw_client::Account;
use crate::servers::router::{account, start_reference};
use crate::support::operator::{SOON, promotable, subcommand};
use crate::support::playground::{PLIMSOLL, Server};
use crate::support::{Flavor, Playground, Result, compare, ensure, sql, wait};

/// Enough to share flushes and wake-ups.
const LANES: usize = 4;
#[rustfmt::skip]
const SERVER_OPTIONS: [&str; 6] = [
    "--server-option", "max_connections=1000",
    "--server-option", "local_infile=ON",
    "--server-option", "log_bin_trust_function_creators=ON",
];
const OBJECTS: [&str; 9] = [
    "CREATE DATABASE a CHARACTER SET utf8mb4",
    "CREATE DATABASE b CHARACTER SET latin1",
    "CREATE PROCEDURE a.two_results(x INT) BEGIN SELECT x; SELECT 'second', 1 / 0; END",
    "CREATE PROCEDURE a.sets_zone() SET time_zone = '+09:00'",
    "CREATE PROCEDURE a.makes_scratch() CREATE TEMPORARY TABLE scratch SELECT 7 AS id",
    "CREATE PROCEDURE a.fails_late() BEGIN SET @x = 3; SELECT 1; SIGNAL SQLSTATE '45000'; END",
    "CREATE PROCEDURE a.returns(OUT x INT) SET x = 42",
    "CREATE FUNCTION a.twice(x INT) RETURNS INT DETERMINISTIC RETURN 2 * x",
    "CREATE FUNCTION a.sets_variable() RETURNS INT DETERMINISTIC RETURN @x := 4",
];

pub struct Cluster {
    play: Playground,
    reference: Playground,
    lanes: Vec<Lane>,
    /// The source, then the replica.
    roles: [&'static str; 2],
    pub switchovers: usize,
}

impl Cluster {
    /// So many sessions can wait for one switchover.
    pub async fn start(flavor: Flavor, sessions: usize) -> Result<Cluster> {
        let program = std::env::var_os("PLIMSOLL_BIN").unwrap_or_else(|| PLIMSOLL.into());
        let arguments = [&["--replicas", "1", "--routers", "1"], &SERVER_OPTIONS[..]].concat();
        let (play, reference) = tokio::try_join!(
            Playground::start_by(Command::new(program), flavor, &arguments),
            start_reference(flavor, &SERVER_OPTIONS)
        )?;
        let tables: Vec<String> = (0..sessions).map(|number| format!("t{number}")).collect();
        let (source, server) = (play.source()?, reference.server("s1")?);
        tokio::try_join!(create(&source, flavor, &tables), create(&server, flavor, &tables))?;
        compare::caught_up(&play).await?;
        let Server { host, port, user, password, .. } = server;
        let accounts = [account(&play.router()?), Account { host, port, user, password }];
        let mut lanes = Vec::new();
        for tables in tables.chunks(sessions.div_ceil(LANES)) {
            lanes.push(Lane::open(flavor, &accounts, tables).await?);
        }
        Ok(Cluster { play, reference, lanes, roles: ["s1", "s2"], switchovers: 0 })
    }

    /// Runs the sequences, and returns the index of each that failed, and how.
    pub async fn run(&mut self, sequences: &[Sequence]) -> Result<Vec<(usize, String)>> {
        let next = Cell::new(0);
        while next.get() < sequences.len() {
            let started = self.lanes.iter_mut().map(|lane| lane.start(sequences, &next));
            let waiting = try_join_all(started).await?;
            if waiting.iter().any(|sequences| !sequences.is_empty()) {
                self.switch_over().await?;
            }
            let lanes = self.lanes.iter_mut().zip(waiting);
            try_join_all(lanes.map(|(lane, waiting)| lane.finish(waiting))).await?;
        }
        let mut failures: Vec<_> =
            self.lanes.iter_mut().flat_map(|lane| lane.failures.drain(..)).collect();
        failures.sort();
        Ok(failures)
    }

    async fn switch_over(&mut self) -> Result<()> {
        let ([from, to], play) = (self.roles, &self.play);
        promotable(play, to).await?;
        subcommand(play, &["switchover", "--to", to]).await?;
        follows(play, from).await?;
        wait::until("the router knows the new source", SOON, async || {
            let status = self.lanes[0].router().query("SHOW PLIMSOLL STATUS").await?;
            ensure!(status_value(&status, "source") == Some(to.as_bytes()), "{status:?}");
            Ok(())
        })
        .await?;
        self.roles = [to, from];
        self.switchovers += 1;
        Ok(())
    }

    pub fn tally(&self) -> Tally {
        let mut tally = Tally::default();
        self.lanes.iter().for_each(|lane| tally.add(&lane.tally));
        tally
    }

    pub fn used_replica(&self) -> bool {
        self.lanes.iter().any(|lane| lane.used_replica)
    }

    /// Checks that the replica has the source's rows, and stops everything.
    pub async fn end(self) -> Result<()> {
        drop(self.lanes);
        wait::until("the ready file names the source", SOON, async || {
            ensure!(self.play.source()?.name == self.roles[0], "not yet");
            Ok(())
        })
        .await?;
        compare::all_equal(&self.play).await?;
        tokio::try_join!(self.play.end(), self.reference.end()).map(drop)
    }
}

async fn create(server: &Server, flavor: Flavor, tables: &[String]) -> Result<()> {
    let columns =
        "(id BIGINT AUTO_INCREMENT PRIMARY KEY, v VARCHAR(8), n INT) STATS_PERSISTENT = 0";
    let tables = tables
        .iter()
        .flat_map(|table| ["a", "b"].map(|at| format!("CREATE TABLE {at}.{table} {columns}")));
    let tables: Vec<String> = tables.collect();
    let statements: Vec<&str> =
        OBJECTS.into_iter().chain(tables.iter().map(String::as_str)).collect();
    sql::run(server, &statements).await?;
    as_an_application(server, flavor).await?;
    // A change of privileges empties MySQL's authentication cache, which the raw client needs.
    sql::run(server, &[]).await
}
