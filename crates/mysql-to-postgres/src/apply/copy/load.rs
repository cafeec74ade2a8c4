//! Loads the tables of a round under other names, and applies the log to them. It runs beside the applier.

use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

use futures_util::future::try_join;
use plimsoll_mysql_backend::feed::snapshot::export::{self, Export};
use plimsoll_mysql_backend::seed::{Download, Rows};
use plimsoll_node::config::PostgresConfig;
use plimsoll_node::explain::Coded;
use tokio::sync::{mpsc, watch};
use tokio::time::Instant;
use wal::Lsn;

use super::choice::{Choice, Wanted};
use super::indexes::{self, Queue};
use super::rows::Load;
use super::setback::its_own;
use super::snapshot::{Donor, Snapshot};
use crate::Error;
use crate::apply::dependents::Privileges;
use crate::apply::replica::{BATCH_TIME, Replica, Staging, Surroundings};
use crate::apply::source::needs_zone;
use crate::apply::status::Progress;
use crate::connect::Session;
use crate::convert::{Converter, Replacements};
use crate::layout::{Counter, Layout};
use crate::schema::TableName;
use crate::store::{self, Catalog, Position};

/// The swap's commit flushes this session's too.
const SETTINGS: &str = "SET synchronous_commit=off";
/// So much more of a table that has failed is received, to keep the snapshot for the next tables.
const DISCARDED_MAX: usize = 64 << 20;
/// The applier waits for the rest if the copy has not caught up with it after so many passes over the log.
const PASSES_MAX: u32 = 20;

pub(in crate::apply) struct Job {
    pub config: PostgresConfig,
    pub around: Surroundings,
    pub counter: Counter,
    pub origin: Origin,
    pub choice: Choice,
}

/// Where a round gets rows, and how far it may apply the log.
pub(in crate::apply) struct Origin {
    pub donor: Donor,
    pub max_rate: Option<u64>,
    /// The applier's committed record.
    pub applied: watch::Receiver<Option<Lsn>>,
}

/// The result of a round.
pub(in crate::apply) struct Staged {
    /// Its layouts are those of the loaded tables.
    pub replica: Replica,
    /// For each table that was tried, how long it was read, and why it is not loaded.
    pub attempts: BTreeMap<TableName, (Duration, Option<Coded>)>,
    /// Why the snapshot has ended early.
    pub failure: Option<Error>,
    /// Tables are left that the round has not tried.
    pub goes_on: bool,
    pub progress: Progress,
    /// Since when something has been in the way of the swap.
    pub blocked_since: Option<Instant>,
}

/// How the batches of one table have ended.
enum Received {
    All,
    /// The donor has skipped the rest, and has sent this instead.
    Part(Option<Rows>),
}

impl Job {
    pub async fn run(self, snapshot: Snapshot, progress: Progress) -> Result<Staged, Error> {
        let Job { config, around, counter, origin, choice } = self;
        let settled = snapshot.settled();
        let Snapshot { donor, mut download, export, schema, .. } = snapshot;
        let session = Box::pin(Session::connect(&config)).await?;
        store::drop_staging(&session, false).await?;
        let mut catalog = Catalog::default();
        catalog.prefix.clone_from(&session.prefix);
        (catalog.schema, catalog.counter) = (schema, counter);
        let position = Position { lsn: export.lsn, timestamp: export.timestamp, unfinished: None };
        let mut replica = Replica::new(session, around, catalog, Some(position)).await?;
        replica.staging = Some(Staging { read_until: export.read_until, ..Staging::default() });
        replica.is_copying = true;
        replica.session.batch_execute(SETTINGS).await?;
        let tables = &replica.catalog.schema.tables;
        if choice.tables.iter().filter_map(|one| tables.get(&one.name)).any(needs_zone) {
            Box::pin(replica.ask_default_zone(None)).await;
        }
        let (attempts, goes_on) = (BTreeMap::new(), choice.deferred.0 > 0);
        let mut staged =
            Staged { replica, attempts, failure: None, goes_on, progress, blocked_since: None };
        if !choice.tables.is_empty() {
            tracing::info!(%donor, lsn = %export.lsn, tables = choice.tables.len(), "copying tables to PostgreSQL");
        }
        let whole = &choice.tables[..choice.tables.partition_point(|one| !one.in_ranges)];
        if whole.is_empty() {
            drop(download);
        } else {
            let tables = whole.iter().map(|one| one.exported).collect();
            download
                .choose(&export::Choice { tables, max_rate: origin.max_rate, from: None })
                .await?;
            Box::pin(staged.load(download, (&export, whole), &config)).await?;
        }
        staged.progress.phase("finishing");
        staged.apply_through(settled).await?;
        Box::pin(staged.load_changing_tables(&origin, &choice.tables)).await?;
        staged.catch_up(&origin.applied).await?;
        Ok(staged)
    }
}

impl Staged {
    async fn load(
        &mut self,
        mut download: Download,
        (export, wanted): (&Export, &[Wanted]),
        config: &PostgresConfig,
    ) -> Result<(), Error> {
        let (loaded, queue) = mpsc::channel(wanted.len());
        let queue = Queue::new(queue);
        let own = async {
            let is_whole = match self.receive(&mut download, (export, wanted), loaded).await {
                Ok(is_whole) => is_whole,
                Err(error @ Error::Copy(_)) => {
                    self.failure = Some(error);
                    false
                }
                Err(error) => return Err(error),
            };
            let verdicts = std::mem::take(&mut download.verdicts);
            drop(download);
            self.progress.phase("indexing");
            Ok((is_whole, verdicts, indexes::work(&self.replica.session, &queue, wanted).await?))
        };
        let beside = indexes::help(config, &queue, wanted);
        let ((is_whole, mut verdicts, mut indexed), more) =
            try_join(Box::pin(own), Box::pin(beside)).await?;
        indexed.extend(more);
        self.goes_on |= !is_whole;
        for (number, one) in wanted.iter().enumerate() {
            match (verdicts.remove(&number).or(is_whole.then_some(Ok(()))), indexed.remove(&number))
            {
                (Some(Ok(())), Some(Ok(layout))) => {
                    self.replica.catalog.layouts.insert(one.name.clone(), layout);
                }
                (Some(Err(why)), _) | (Some(Ok(())), Some(Err(why))) => {
                    self.attempts.entry(one.name.clone()).or_default().1 = Some(why);
                }
                // The end of the round drops the tables that are not kept.
                _ => {}
            }
        }
        self.replica.catalog_changed();
        Ok(())
    }

    /// The donor chooses the order. Returns whether it has confirmed all tables that it has not skipped.
    async fn receive(
        &mut self,
        download: &mut Download,
        (export, wanted): (&Export, &[Wanted]),
        queue: mpsc::Sender<(usize, Layout)>,
    ) -> Result<bool, Error> {
        let (mut next, mut loaded) = (download.next().await?, BTreeSet::new());
        while let Some(mut rows) = next {
            let (number, started) = (rows.table, Instant::now());
            let one = wanted
                .get(number)
                .filter(|one| !self.attempts.contains_key(&one.name))
                .ok_or_else(|| download.unexpected())?;
            let layout = self.temporary(one.layout.clone());
            let received =
                Box::pin(self.load_table((export, one, &layout), &mut rows, download)).await;
            let how = if matches!(received, Ok(Received::All)) { "COMMIT" } else { "ROLLBACK" };
            self.replica.end(how).await?;
            self.attempts.insert(one.name.clone(), (started.elapsed(), None));
            next = match received {
                Ok(Received::All) => {
                    loaded.insert(number);
                    // It has room for all, and outlives this call.
                    drop(queue.send((number, layout)).await);
                    download.next().await?
                }
                Ok(Received::Part(next)) => next,
                Err(error) => {
                    let why = its_own(error.during(format_args!("copy table {}", one.name)))?;
                    self.attempts.insert(one.name.clone(), (started.elapsed(), Some(why)));
                    match discard(download, rows).await? {
                        Some(next) => next,
                        None => return Ok(false),
                    }
                }
            };
        }
        let is_accounted = |(number, one): (usize, &Wanted)| {
            loaded.contains(&number)
                || download.verdicts.get(&number).is_some_and(Result::is_err)
                || self.attempts.get(&one.name).is_some_and(|(_, why)| why.is_some())
        };
        if wanted.iter().enumerate().all(is_accounted) {
            Ok(true)
        } else {
            Err(download.unexpected().into())
        }
    }

    /// Gives a table and its indexes names of their own.
    pub fn temporary(&self, layout: Layout) -> Layout {
        let counter = &self.replica.catalog.counter;
        let mut layout = Layout {
            name: format!("{}{}{}", self.replica.selection.prefix, store::STAGING, counter.next()),
            ..layout
        };
        (0..layout.indexes.len()).for_each(|at| layout.number_index(at, counter));
        layout
    }

    /// Creates the table without indexes, and with the privileges of the one that it will replace.
    pub async fn create(&self, wanted: &Wanted, layout: &Layout) -> Result<(), Error> {
        let session = &self.replica.session;
        session.batch_execute(&layout.create()).await?;
        let Some(old) = &wanted.replaces else { return Ok(()) };
        Privileges::read(session, old, &layout.quoted()).await?.restore(session, Some(layout)).await
    }

    /// `rows` is the table's first batch, and afterwards the last one that was received.
    async fn load_table(
        &mut self,
        (export, wanted, layout): (&Export, &Wanted, &Layout),
        rows: &mut Rows,
        download: &mut Download,
    ) -> Result<Received, Error> {
        self.replica.begin().await?;
        let Replica { session, catalog, selection, .. } = &self.replica;
        let reader = export
            .reader(&export.tables[wanted.exported])
            .map_err(|error| Error::Refused(error.to_string()))?;
        let reader = reader.with_bytes(|column| selection.stores_bytes(&wanted.name, column));
        self.create(wanted, layout).await?;
        let converter =
            Converter { table: &catalog.schema.tables[&wanted.name], layout, selection };
        let (mut load, mut replacements) =
            (Load::start(session, converter, reader).await?, Replacements::default());
        loop {
            load.rows(rows, selection.replaces.then_some(&mut replacements)).await?;
            self.progress.received(rows);
            if rows.last {
                load.finish().await?;
                self.replica.replacements.add(replacements);
                return Ok(Received::All);
            }
            match download.next().await? {
                Some(next) if next.table == rows.table => *rows = next,
                other => return Ok(Received::Part(other)),
            }
        }
    }

    /// Applies the log up to `last`, which is visible.
    pub async fn apply_through(&mut self, last: Lsn) -> Result<(), Error> {
        loop {
            let more = self.replica.apply_batch(last).await?;
            self.replica.end("COMMIT").await?;
            if !more {
                return Ok(());
            }
            tokio::task::yield_now().await;
        }
    }

    /// Returns when little is left between this session and the applier.
    pub async fn catch_up(&mut self, applied: &watch::Receiver<Option<Lsn>>) -> Result<(), Error> {
        for _ in 0..PASSES_MAX {
            let (Some(last), started) = (*applied.borrow(), Instant::now()) else { break };
            self.apply_through(last).await?;
            if started.elapsed() < BATCH_TIME {
                break;
            }
        }
        Ok(())
    }
}

/// Returns what follows the table of `rows`, or `None` if too much of it is left.
async fn discard(download: &mut Download, mut rows: Rows) -> Result<Option<Option<Rows>>, Error> {
    let mut bytes = 0;
    while bytes < DISCARDED_MAX {
        match download.next().await? {
            Some(next) if next.table == rows.table => rows = next,
            other => return Ok(Some(other)),
        }
        bytes += rows.text.len();
    }
    Ok(None)
}
