//! Loads a table that keeps changing range by range, and goes on in a new snapshot whenever DDL has ended one.
//!
//! Between two snapshots the log is applied to the rows that the table has so far, with its DDL. A row event replaces
//! the row with its key, whether the table has one or not. So each row that it has is current, and it has all rows up to
//! the cursor. A non-transactional table's rows are read as they are at that moment, and the log corrects them likewise.

use std::time::Duration;

use plimsoll_mysql_backend::feed::snapshot::export::Choice;
use plimsoll_mysql_backend::seed::Piece;
use plimsoll_mysql_backend::seed::message::Cursor;
use plimsoll_mysql_backend::snapshot_position::same_data;
use plimsoll_node::backoff::Backoff;
use plimsoll_node::explain::{Code, Coded};
use plimsoll_replication::report::phase::SEED_COPYING;
use tokio::time::{Instant, sleep};
use wal::Lsn;

use super::choice::{Wanted, allows_ranges, ancestors};
use super::load::{Origin, Staged};
use super::rows::Overwrite;
use super::setback::its_own;
use super::snapshot::Snapshot;
use crate::Error;
use crate::apply::replica::Partial;
use crate::convert::{Converter, Replacements};
use crate::layout::Layout;
use crate::schema::{Table, TableName};

/// A table is given up, until the next round, after so many snapshots in a row that gave none of its rows.
const STALLS_MAX: u32 = 20;
const PAUSE_MIN: Duration = Duration::from_millis(20);
const PAUSE_MAX: Duration = Duration::from_secs(1);

fn changed(name: &TableName, how: &str) -> Coded {
    Coded::new(Code::SEED_CHANGED, format!("table {name} was not copied: {how}"))
}

/// What has been read of one table.
#[derive(Default)]
struct Reading {
    /// The table's index in the round.
    number: usize,
    ranges: u64,
    /// The rows may have the writes up to this record.
    written_until: Option<Lsn>,
}

impl Staged {
    /// Loads the tables that keep changing, and then those that have missed a cascade through one of them.
    pub async fn load_changing_tables(
        &mut self,
        origin: &Origin,
        wanted: &[Wanted],
    ) -> Result<(), Error> {
        if !wanted.iter().any(|one| one.in_ranges) {
            return Ok(());
        }
        let mut order: Vec<(usize, &Wanted)> = wanted.iter().enumerate().collect();
        order.sort_by_cached_key(|(_, one)| {
            ancestors(&self.replica.catalog.schema, &one.name).len()
        });
        for (number, one) in order {
            let staging = self.replica.staging.as_ref();
            if !one.in_ranges && !staging.is_some_and(|it| it.missed_cascades.contains(&one.name)) {
                continue;
            }
            let started = Instant::now();
            let loaded = Box::pin(self.load_in_ranges(origin, one, number)).await?;
            self.replica.end("ROLLBACK").await?;
            let name = self.replica.partial_table().cloned();
            self.replica.set_partial(None);
            if let (Some(name), Err(_)) = (&name, &loaded) {
                // The end of the round drops it.
                self.replica.catalog.layouts.remove(name);
            }
            self.attempts.insert(
                name.unwrap_or_else(|| one.name.clone()),
                (started.elapsed(), loaded.err()),
            );
            self.replica.catalog_changed();
        }
        self.progress.phase("finishing");
        // The swap can only move this session forward.
        let (mut applied, own) = (origin.applied.clone(), self.replica.position.map(|at| at.lsn));
        let _ = applied.wait_for(|applied| applied.is_none() || *applied >= own).await;
        Ok(())
    }

    /// The inner error is the table's own.
    async fn load_in_ranges(
        &mut self,
        origin: &Origin,
        wanted: &Wanted,
        number: usize,
    ) -> Result<Result<(), Coded>, Error> {
        if let Err(why) = self.start_table(wanted).await? {
            return Ok(Err(why));
        }
        tracing::info!(table = %wanted.name, "copying a table in ranges");
        self.progress.phase(SEED_COPYING);
        let (mut reading, mut stalls) = (Reading { number, ..Reading::default() }, 0);
        let mut pause = Backoff::new(PAUSE_MIN, PAUSE_MAX);
        loop {
            let (started, before) = (Instant::now(), reading.ranges);
            let opened = Box::pin(origin.donor.open()).await;
            let opening_took = started.elapsed();
            let why = match opened {
                Ok(snapshot) => match Box::pin(self.resume(origin, snapshot, &mut reading)).await {
                    Ok(Ok(())) => break,
                    Ok(Err(why)) => return Ok(Err(why)),
                    Err(Error::Copy(why)) => why,
                    Err(error) => return Err(error),
                },
                Err(error) => error.coded(),
            };
            self.replica.end("ROLLBACK").await?;
            if reading.ranges > before {
                (stalls, pause) = (0, Backoff::new(PAUSE_MIN, PAUSE_MAX));
            } else if stalls == STALLS_MAX {
                return Ok(Err(why));
            }
            stalls += 1;
            // The donor reads its definitions for at most half of the time.
            tokio::join!(sleep(opening_took), pause.wait());
        }
        if let Some(last) = reading.written_until {
            self.apply_through(last).await?;
        }
        Ok(Ok(()))
    }

    /// Creates an empty table for the definition that this session has reached.
    async fn start_table(&mut self, wanted: &Wanted) -> Result<Result<(), Coded>, Error> {
        let (name, replica) = (&wanted.name, &self.replica);
        let table = replica.catalog.schema.tables.get(name).filter(|table| table.stale.is_none());
        let layout = table.and_then(|table| {
            Layout::of(table, &replica.selection).ok().filter(|layout| allows_ranges(table, layout))
        });
        let Some(layout) = layout.map(|layout| self.temporary(layout)) else {
            return Ok(Err(changed(name, "it has changed, and cannot be read in ranges")));
        };
        if let Err(error) = self.create(wanted, &layout).await {
            return its_own(error.during(format_args!("copy table {name}"))).map(Err);
        }
        if let Err(why) = super::indexes::create(&self.replica.session, name, &layout).await? {
            return Ok(Err(why));
        }
        let partial = Partial { table: layout.name.clone(), cursor: Cursor::default() };
        self.replica.catalog.layouts.insert(name.clone(), layout);
        self.replica.catalog.set_lost(name, None);
        self.replica.set_partial(Some(partial));
        self.replica.staging.iter_mut().for_each(|it| drop(it.missed_cascades.take(name)));
        self.replica.catalog_changed();
        Ok(Ok(()))
    }

    /// Brings the table to the snapshot, and loads the rest. After [`Error::Copy`], another snapshot can go on.
    async fn resume(
        &mut self,
        origin: &Origin,
        snapshot: Snapshot,
        reading: &mut Reading,
    ) -> Result<Result<(), Coded>, Error> {
        let lsn = snapshot.export.lsn;
        // Heartbeats may lie between.
        if let Some(own) = self.replica.position.map(|at| at.lsn).filter(|own| *own > lsn)
            && !same_data(&self.replica.log, lsn, own).is_ok_and(|is_same| is_same)
        {
            return Err(
                Coded::new(Code::SEED_INTERRUPTED, "the donor is behind this member").into()
            );
        }
        self.apply_through(lsn).await?;
        let Some(name) = self.replica.partial_table().cloned() else {
            // The source has dropped it.
            return Ok(Ok(()));
        };
        let current = self
            .replica
            .catalog
            .current(&name)
            .filter(|(table, layout)| allows_ranges(table, layout));
        let Some(layout) = current.map(|(_, layout)| layout.clone()) else {
            let why = self.replica.catalog.schema.tables.get(&name).and_then(Table::why_stale);
            return Ok(Err(changed(&name, why.unwrap_or("its key has changed"))));
        };
        match Box::pin(self.receive_ranges(origin, snapshot, (&name, &layout), reading)).await {
            Ok(()) => Ok(Ok(())),
            Err(error) => its_own(error.during(format_args!("copy table {name}"))).map(Err),
        }
    }

    /// This session is at the snapshot's record.
    async fn receive_ranges(
        &mut self,
        origin: &Origin,
        Snapshot { mut download, export, schema, .. }: Snapshot,
        (name, layout): (&TableName, &Layout),
        reading: &mut Reading,
    ) -> Result<(), Error> {
        let exported = export
            .tables
            .iter()
            .position(|one| schema.context.table_name(&one.database, &one.name) == *name);
        let table = schema.tables.get(name).filter(|table| table.stale.is_none());
        let fits = |table: &&Table| {
            Layout::of(table, &self.replica.selection).is_ok_and(|own| own.has_same_rows(layout))
        };
        let Some((exported, table)) = exported.zip(table.filter(fits)) else {
            return Err(changed(name, "DDL ran while its definition was read").into());
        };
        let reader = export
            .reader(&export.tables[exported])
            .map_err(|error| Error::Refused(error.to_string()))?;
        let reader = reader.with_bytes(|column| self.replica.selection.stores_bytes(name, column));
        let selection = std::sync::Arc::clone(&self.replica.selection);
        let target = Overwrite::new(Converter { table, layout, selection: &selection }, reader)?;
        let from = self.replica.partial().map(|partial| partial.cursor.clone());
        download
            .choose(&Choice { tables: vec![exported], max_rate: origin.max_rate, from })
            .await?;
        self.replica.orphans.clear();
        let mut replacements = Replacements::default();
        loop {
            let range = match download.next_piece().await? {
                Piece::Rows(mut rows) => {
                    self.replica.begin().await?;
                    target.rows(&self.replica, &rows, &mut replacements).await?;
                    rows.table = reading.number;
                    self.progress.received(&rows);
                    continue;
                }
                Piece::Range(range) => range,
            };
            if let Some(record @ (last, _)) = range.written_until {
                origin.donor.check(record, last).await?;
                reading.written_until = reading.written_until.max(Some(last));
            }
            self.replica.end("COMMIT").await?;
            self.replica.replacements.add(std::mem::take(&mut replacements));
            reading.ranges += 1;
            let Some(cursor) = range.next else {
                let analyze = format!("SET LOCAL lock_timeout=0; ANALYZE {}", layout.quoted());
                return Ok(self.replica.session.batch_execute(&analyze).await?);
            };
            self.replica.set_partial(Some(Partial { table: layout.name.clone(), cursor }));
        }
    }
}
