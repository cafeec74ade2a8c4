//! Reads one table on both sides, in step. It gives up the table as soon as another session waits for its lock.

use std::pin::pin;
use std::time::Duration;

use futures_util::TryStreamExt;
use plimsoll_mysql_backend::seed::{Download, Rows};
use tokio::time::{Instant, sleep, timeout};
use tokio_postgres::{Client, SimpleQueryMessage};

use super::message::Request;
use super::plan::Plan;
use super::tally::{Side, Tally};
use crate::Error;

/// Well below the applier's `lock_timeout`.
const CHECK_EVERY: Duration = Duration::from_millis(100);
/// The most rows between two checks, and between two chances for other tasks to run.
const STEP_ROWS: u64 = 1000;
const IS_BLOCKING: &str = "SELECT EXISTS (SELECT FROM pg_locks WHERE NOT granted AND pg_backend_pid()=ANY(pg_blocking_pids(pid)))";

struct Scan<'a> {
    client: &'a Client,
    plan: &'a Plan,
    request: &'a Request,
    tally: Tally,
    checked: Instant,
    /// The source's row count at the last pause.
    paused_at: u64,
    is_exhausted: bool,
}

fn changed() -> Error {
    Error::Blocked("DDL changed it during verification".to_owned())
}

/// `rows` is the table's first batch; all of its batches are consumed. The inner error says why it was not compared.
pub(super) async fn compare(
    client: &Client,
    (plan, tally): (&Plan, Tally),
    (download, mut rows): (&mut Download, Rows),
    request: &Request,
) -> Result<Result<Tally, String>, Error> {
    let mut scan = Scan {
        client,
        plan,
        request,
        tally,
        checked: Instant::now(),
        paused_at: 0,
        is_exhausted: false,
    };
    client.batch_execute("SAVEPOINT scan").await?;
    let read = Box::pin(scan.read(download, &mut rows)).await;
    // Releases the lock, and keeps the snapshot.
    client.batch_execute("ROLLBACK TO scan; RELEASE scan").await?;
    match read {
        Ok(()) => Ok(Ok(scan.tally)),
        Err(error @ Error::Copy(_)) => Err(error),
        Err(error) => {
            while !rows.last {
                rows = next(download, rows.table).await?;
            }
            Ok(Err(error.to_string()))
        }
    }
}

async fn next(download: &mut Download, table: usize) -> Result<Rows, Error> {
    let rows = download.next().await?.filter(|rows| rows.table == table);
    Ok(rows.ok_or_else(|| download.unexpected())?)
}

impl Scan<'_> {
    async fn read(&mut self, download: &mut Download, rows: &mut Rows) -> Result<(), Error> {
        self.open().await?;
        loop {
            self.batch(rows).await?;
            if rows.last {
                break;
            }
            let mut coming = pin!(next(download, rows.table));
            *rows = loop {
                match timeout(CHECK_EVERY, &mut coming).await {
                    Ok(rows) => break rows?,
                    Err(_) => self.give_way().await?,
                }
            };
        }
        while !self.is_exhausted {
            self.fetch(self.step()).await?;
        }
        Ok(())
    }

    fn step(&self) -> u64 {
        self.request.chunk.clamp(1, STEP_ROWS)
    }

    /// Names resolve to today's objects, and a rewritten table looks empty to an older snapshot.
    async fn open(&self) -> Result<(), Error> {
        let (Scan { client, plan, .. }, select) = (self, self.plan.select());
        client.batch_execute(&format!("DECLARE scan NO SCROLL CURSOR FOR {select}")).await?;
        let statement = client.prepare(&select).await?;
        let now = statement.columns().iter().map(|column| (column.table_oid(), column.column_id()));
        let is_same = now.eq(plan.pairs.iter().map(|pair| (Some(plan.oid), Some(pair.number))));
        let file = client.query_one("SELECT pg_relation_filenode($1::oid)", &[&plan.oid]).await?;
        let file: Option<u32> = file.try_get(0)?;
        if is_same && file.unwrap_or(0) == plan.file { Ok(()) } else { Err(changed()) }
    }

    async fn batch(&mut self, rows: &Rows) -> Result<(), Error> {
        let plan = self.plan;
        for (number, mut values) in (1..).zip(rows.values()) {
            plan.hash(&mut values)?;
            let row: Vec<_> = plan
                .pairs
                .iter()
                .map(|pair| pair.form.of_source(values.get(pair.offset..).unwrap_or_default()))
                .collect();
            self.tally.add(Side::Source, &row);
            if number % self.step() == 0 || number == rows.count as u64 {
                self.fetch(self.tally.source_rows.saturating_sub(self.tally.replica_rows).max(1))
                    .await?;
                self.pause().await?;
            }
        }
        Ok(())
    }

    async fn fetch(&mut self, count: u64) -> Result<(), Error> {
        if self.is_exhausted {
            tokio::task::yield_now().await;
            return self.give_way().await;
        }
        let before = self.tally.replica_rows;
        let mut messages =
            pin!(self.client.simple_query_raw(&format!("FETCH {count} FROM scan")).await?);
        while let Some(message) = messages.try_next().await? {
            let SimpleQueryMessage::Row(printed) = message else { continue };
            let mut row = Vec::with_capacity(self.plan.pairs.len());
            for (at, pair) in self.plan.pairs.iter().enumerate() {
                row.push(printed.try_get(at)?.map(|text| pair.form.of_replica(text)));
            }
            self.tally.add(Side::Replica, &row);
        }
        self.is_exhausted = self.tally.replica_rows - before < count;
        self.give_way().await
    }

    async fn pause(&mut self) -> Result<(), Error> {
        if self.tally.source_rows - self.paused_at < self.request.chunk {
            return Ok(());
        }
        self.paused_at = self.tally.source_rows;
        let mut left = Duration::from_millis(self.request.pause_ms);
        while !left.is_zero() {
            sleep(left.min(CHECK_EVERY)).await;
            left = left.saturating_sub(CHECK_EVERY);
            self.give_way().await?;
        }
        Ok(())
    }

    async fn give_way(&mut self) -> Result<(), Error> {
        if self.checked.elapsed() < CHECK_EVERY {
            return Ok(());
        }
        self.checked = Instant::now();
        if self.client.query_one(IS_BLOCKING, &[]).await?.try_get(0)? {
            Err(changed())
        } else {
            Ok(())
        }
    }
}
