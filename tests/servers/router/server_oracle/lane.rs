//! A lane runs one sequence at a time. It has several tables, because a sequence that waits for the switchover keeps
//! its own.

use std::cell::Cell;

use mysql_common::constants::CapabilityFlags;

use super::lockstep::{Lockstep, Tally, first_difference};
use super::session::Names;
use super::step::Sequence;
use crate::servers::router::raw_client::{Account, Login, Packet, RawClient};
use crate::support::{Flavor, Result, ensure};

/// More ids than a sequence generates.
const IDS_PER_SEQUENCE: u64 = 1000;

/// A table of this name exists in the databases `a` and `b`.
pub struct Table {
    name: String,
    /// Its rows after the last reset, while it has them.
    pristine: Option<Vec<Packet>>,
}

/// A sequence that has begun.
pub struct Running<'a> {
    index: usize,
    table: Table,
    lockstep: Lockstep<'a>,
}

pub struct Lane {
    flavor: Flavor,
    /// At the router, and at the reference server.
    accounts: [Account; 2],
    admins: [RawClient; 2],
    free: Vec<Table>,
    started: u64,
    pub tally: Tally,
    /// A session was seen to read at a replica.
    pub used_replica: bool,
    /// The index of each sequence that failed, and how.
    pub failures: Vec<(usize, String)>,
}

impl Lane {
    pub async fn open(flavor: Flavor, accounts: &[Account; 2], tables: &[String]) -> Result<Lane> {
        let flags =
            CapabilityFlags::CLIENT_MULTI_STATEMENTS | CapabilityFlags::CLIENT_MULTI_RESULTS;
        let (router, _) = RawClient::connect(&accounts[0], Login::with(flags)).await?;
        let (server, _) = RawClient::connect(&accounts[1], Login::with(flags)).await?;
        let free = tables.iter().map(|name| Table { name: name.clone(), pristine: None }).collect();
        Ok(Lane {
            flavor,
            accounts: accounts.clone(),
            admins: [router, server],
            free,
            started: 0,
            tally: Tally::default(),
            used_replica: false,
            failures: Vec::new(),
        })
    }

    pub fn router(&mut self) -> &mut RawClient {
        &mut self.admins[0]
    }

    /// Runs sequences from `next` on, until none is left or all tables belong to those that wait for a switchover.
    pub async fn start<'a>(
        &mut self,
        all: &'a [Sequence],
        next: &Cell<usize>,
    ) -> Result<Vec<Running<'a>>> {
        let mut waiting = Vec::new();
        while let Some(sequence) = all.get(next.get()) {
            let Some(mut table) = self.free.pop() else { break };
            let index = next.replace(next.get() + 1);
            self.started += 1;
            if table.pristine.is_none() || sequence.generates_ids() {
                self.reset(&mut table).await?;
            }
            let lock = format!("{}_{}", table.name, self.started);
            let names = Names { table: table.name.clone(), lock };
            match Lockstep::open(self.flavor, &self.accounts, sequence, names).await {
                Ok(lockstep) => {
                    waiting.extend(self.advance(Running { index, table, lockstep }).await?)
                }
                Err(error) => {
                    self.failures.push((index, format!("{error:#}")));
                    self.free.push(table);
                }
            }
        }
        Ok(waiting)
    }

    /// Runs the rest of the sequences that waited for the switchover.
    pub async fn finish(&mut self, waiting: Vec<Running<'_>>) -> Result<()> {
        for running in waiting {
            ensure!(self.advance(running).await?.is_none(), "a sequence has two switchovers");
        }
        Ok(())
    }

    /// Returns the sequence if it now waits for the switchover.
    async fn advance<'a>(&mut self, mut running: Running<'a>) -> Result<Option<Running<'a>>> {
        let advanced = running.lockstep.advance().await;
        if let Ok(true) = advanced {
            self.used_replica = self.used_replica || running.lockstep.read_at_replica().await?;
            return Ok(Some(running));
        }
        let Running { index, mut table, lockstep } = running;
        self.tally.add(&lockstep.tally);
        lockstep.quit().await;
        let [ours, theirs] = self.rows(&table).await?;
        match advanced {
            Err(error) => self.failures.push((index, format!("{error:#}"))),
            Ok(_) if ours == theirs => {}
            Ok(_) => self
                .failures
                .push((index, format!("final data: {}", first_difference(&ours, &theirs)))),
        }
        table.pristine.take_if(|pristine| *pristine != ours || *pristine != theirs);
        self.free.push(table);
        Ok(None)
    }

    /// Also gives `AUTO_INCREMENT` the same next value on all servers, without DDL.
    async fn reset(&mut self, table: &mut Table) -> Result<()> {
        let (name, high) = (&table.name, self.started * IDS_PER_SEQUENCE);
        let [a, b] = ["a", "b"].map(|at| {
            format!(
                "INSERT INTO {at}.{name} (id) VALUES ({high}); DELETE FROM {at}.{name}; \
                 INSERT INTO {at}.{name} VALUES (1, '{at}1', 1), (2, '{at}2', 2), (3, NULL, 3), (4, 'é{at}', 4)"
            )
        });
        let mut rows = Vec::new();
        for admin in &mut self.admins {
            rows = admin.query(&format!("BEGIN; {a}; {b}; {}; COMMIT", select(name))).await?;
        }
        table.pristine = Some(only_rows(rows));
        Ok(())
    }

    async fn rows(&mut self, table: &Table) -> Result<[Vec<Packet>; 2]> {
        let ([router, server], sql) = (&mut self.admins, select(&table.name));
        Ok([router.query(&sql).await?, server.query(&sql).await?].map(only_rows))
    }
}

/// Waits for the locks of a session that has just ended.
fn select(table: &str) -> String {
    ["a", "b"]
        .map(|at| format!("SELECT '{at}', t.* FROM {at}.{table} t ORDER BY id FOR UPDATE"))
        .join("; ")
}

fn only_rows(mut reply: Vec<Packet>) -> Vec<Packet> {
    reply.retain(|packet| matches!(packet, Packet::Row(_)));
    reply
}
