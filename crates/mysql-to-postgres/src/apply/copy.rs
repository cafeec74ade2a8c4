//! Copies the stale tables from a snapshot of the source. The initial copy is the case in which all are stale.
//!
//! The other tables are first brought to the snapshot's record, and stay there. Each stale table is loaded under another
//! name, and takes the old one's place when the donor has confirmed the snapshot.

use std::collections::BTreeMap;
use std::time::Duration;

use plimsoll_mysql_backend::feed::snapshot::export::{Choice, Export};
use plimsoll_mysql_backend::seed::{Download, Rows};
use plimsoll_node::explain::{Code, Coded};
use tokio::time::{sleep, timeout};
use tokio_postgres::error::SqlState;
use wal::{Body, LogReader, Lsn};

use super::definitions::{reason_to_copy, schema_of};
use super::dependents::Privileges;
use super::load::Load;
use super::moves::{self, Move};
use super::replica::Replica;
use super::service::Applier;
use super::status::Progress;
use crate::Error;
use crate::convert::Converter;
use crate::layout::Layout;
use crate::schema::{TableName, is_system_database};
use crate::store::Position;

/// A new member's log may have far to go. The donor keeps its snapshot open meanwhile.
const LOG_WAIT: Duration = Duration::from_secs(120);
/// Tables in one transaction, which holds several of the server's limited locks for each.
const SWAP_TOGETHER: usize = 50;
const BLOCKED_PAUSE: Duration = Duration::from_secs(1);
const STAGING: &str = "plimsoll$copy$";

/// A table to copy.
struct Wanted {
    name: TableName,
    /// Its index in the export.
    exported: usize,
    layout: Layout,
    /// The same under its temporary name.
    staging: Layout,
}

fn interrupted(text: String) -> Error {
    Error::Copy(Coded::new(Code::SEED_INTERRUPTED, text))
}

fn has_transactions(log: &LogReader, after: Lsn, through: Lsn) -> Result<bool, Error> {
    let mut cursor = log.cursor(after.next())?;
    while let Some(frame) = cursor.next_frame(through)? {
        let mut records = frame
            .records()?
            .into_iter()
            .filter(|record| record.lsn > after && record.lsn <= through);
        if records.any(|record| matches!(record.body, Body::Transaction(_) | Body::ChunkEnd(_))) {
            return Ok(true);
        }
    }
    Ok(false)
}

impl Replica {
    /// Drops what an interrupted copy has left.
    pub(super) async fn drop_staging(&self) -> Result<(), Error> {
        let left = "SELECT oid::regclass::text FROM pg_class WHERE relkind='r' AND starts_with(relname::text,$1) \
                    AND relowner=(SELECT oid FROM pg_roles WHERE rolname=current_user)";
        for row in self.session.query(left, &[&STAGING]).await? {
            self.session
                .batch_execute(&format!("DROP TABLE {}", row.try_get::<_, &str>(0)?))
                .await?;
        }
        Ok(())
    }

    /// Takes over the snapshot's definitions, drops the tables that it lacks, and returns those to copy.
    async fn adopt(&mut self, export: &Export) -> Result<Vec<Wanted>, Error> {
        let (mut fresh, mut wanted) = (schema_of(export, &self.selection)?, Vec::new());
        for (exported, one) in
            export.tables.iter().enumerate().filter(|(_, one)| !is_system_database(&one.database))
        {
            let name = fresh.context.table_name(&one.database, &one.name);
            let Some(table) =
                fresh.tables.get_mut(&name).filter(|table| self.selection.replicates(table))
            else {
                continue;
            };
            let mut layout = Layout::of(table, &self.selection).map_err(Error::Refused)?;
            table.stale = match self.position {
                Some(_) => reason_to_copy(&self.catalog, table, &layout),
                None => Some("the replica is being filled".to_owned()),
            };
            if table.stale.is_some() {
                (0..layout.indexes.len())
                    .for_each(|at| layout.number_index(at, &mut self.catalog.counter));
                let staging =
                    Layout { name: format!("{STAGING}{}", wanted.len()), ..layout.clone() };
                wanted.push(Wanted { name, exported, layout, staging });
            }
        }
        let new: Vec<String> = wanted
            .iter()
            .filter(|one| !self.catalog.layouts.contains_key(&one.name))
            .map(|one| one.layout.quoted())
            .collect();
        let taken =
            "SELECT name FROM unnest($1::text[]) name WHERE to_regclass(name) IS NOT NULL LIMIT 1";
        if let Some(row) = self.session.query_opt(taken, &[&new]).await? {
            let name: String = row.try_get(0)?;
            return Err(Error::Refused(format!(
                "{name} exists already, and the agent did not create it: drop or rename it, or exclude the table"
            )));
        }
        let is_gone = |name: &TableName| {
            fresh.tables.get(name).is_none_or(|table| !self.selection.replicates(table))
        };
        let gone: Vec<Move> = self
            .catalog
            .layouts
            .extract_if(.., |name, _| is_gone(name))
            .map(|(_, old)| Move::drop(old))
            .collect();
        self.begin().await?;
        Box::pin(moves::run(&self.session, &gone)).await?;
        let old = std::mem::replace(&mut self.catalog.schema, fresh);
        let new = &self.catalog.schema.tables;
        let names = old
            .tables
            .keys()
            .chain(new.keys())
            .filter(|name| old.tables.get(name) != new.get(name));
        for name in names.cloned().collect::<Vec<_>>() {
            self.catalog.touch(Some(&name));
        }
        self.catalog.incomplete = None;
        self.forget_plans();
        Ok(wanted)
    }

    /// `rows` is the table's first batch.
    async fn load_table(
        &self,
        (export, wanted): (&Export, &Wanted),
        mut rows: Rows,
        download: &mut Download,
        progress: &mut Progress<'_>,
    ) -> Result<(), Error> {
        let (number, Wanted { name, exported, staging, .. }) = (rows.table, wanted);
        let (session, table) = (&self.session, &self.catalog.schema.tables[name]);
        let reader = export
            .reader(&export.tables[*exported])
            .map_err(|error| Error::Refused(error.to_string()))?;
        let reader = reader.with_bytes(|column| self.selection.stores_bytes(name, column));
        // The commit of the swap flushes this one too.
        session.batch_execute("BEGIN; SET LOCAL synchronous_commit=off").await?;
        moves::create_schema(session, &staging.schema).await?;
        session.batch_execute(&staging.create()).await?;
        if let Some(old) = self.catalog.layouts.get(name) {
            Privileges::read(session, &old.quoted(), &staging.quoted())
                .await?
                .restore(session, Some(staging))
                .await?;
        }
        let mut load = Load::start(session, Converter { table, layout: staging }, reader).await?;
        loop {
            load.rows(&rows).await?;
            progress.received(&rows);
            if rows.last {
                load.finish().await?;
                return Ok(session.batch_execute("COMMIT").await?);
            }
            let next = download.next().await?.filter(|rows| rows.table == number);
            rows = next.ok_or_else(|| download.unexpected())?;
        }
    }

    async fn index(&self, staging: &Layout) -> Result<(), Error> {
        let indexes = staging.indexes.iter().map(|index| staging.create_index(index));
        let steps: Vec<String> = indexes.chain([format!("ANALYZE {}", staging.quoted())]).collect();
        // Autovacuum may hold the new table for a second.
        let settings = "SET LOCAL synchronous_commit=off; SET LOCAL lock_timeout=0";
        Ok(self
            .session
            .batch_execute(&format!("BEGIN; {settings}; {}; COMMIT", steps.join(";")))
            .await?)
    }
}

impl Applier {
    pub(super) async fn copy(&mut self, replica: &mut Replica) -> Result<(), Error> {
        let (donor, address) = (self.inputs.donor)()
            .ok_or_else(|| interrupted("the coordinator has not answered yet".to_owned()))?;
        let (mut download, export) =
            Box::pin(Download::export(&self.inputs.identity, &donor, &address)).await?;
        if !export.missing_settings.is_empty() {
            return Err(Error::Refused(format!(
                "a PostgreSQL replica needs full rows in the binlog: run `{}` on {donor} and on each server that can \
                 become the source, and put the same into their option files",
                export.missing_settings.join("; ")
            )));
        }
        Box::pin(self.reach(replica, &export)).await?;
        let wanted = Box::pin(replica.adopt(&export)).await?;
        replica.catalog.schema.context.system_utc_offset.take_if(|_| !self.inputs.donor_is_source);
        replica.position.get_or_insert(Position {
            lsn: export.lsn,
            timestamp: export.timestamp,
            unfinished: None,
        });
        self.commit(replica).await?;
        tracing::info!(%donor, lsn = %export.lsn, tables = wanted.len(), "copying tables to PostgreSQL");
        let tables: Vec<usize> = wanted.iter().map(|one| one.exported).collect();
        let status = self.status.clone();
        let mut progress = Progress::new(
            &status,
            donor.as_str(),
            tables.iter().map(|at| export.tables[*at].bytes).collect(),
        );
        download.choose(&Choice { tables, max_rate: self.inputs.max_rate }).await?;
        // The donor chooses the order.
        let mut left: BTreeMap<usize, &Wanted> = wanted.iter().enumerate().collect();
        while let Some(rows) = download.next().await? {
            let one = left.remove(&rows.table).ok_or_else(|| download.unexpected())?;
            let loaded =
                Box::pin(replica.load_table((&export, one), rows, &mut download, &mut progress))
                    .await;
            loaded.map_err(|error| error.during(format_args!("copy table {}", one.name)))?;
        }
        if !left.is_empty() {
            return Err(download.unexpected().into());
        }
        progress.phase("indexing");
        for one in &wanted {
            replica.index(&one.staging).await.map_err(|error| match error {
                Error::Server { text, state } if state == SqlState::UNIQUE_VIOLATION.code() => {
                    Error::same_key(&one.name, &format!(": {text}"))
                }
                error => error.during(format_args!("index table {}", one.name)),
            })?;
        }
        progress.phase("finishing");
        for group in wanted.chunks(SWAP_TOGETHER) {
            Box::pin(self.swap(replica, group)).await?;
        }
        self.status.send_modify(|status| status.tables_copied += wanted.len() as u64);
        Ok(())
    }

    /// Applies the log up to the snapshot's record.
    async fn reach(&mut self, replica: &mut Replica, export: &Export) -> Result<(), Error> {
        let (lsn, log) = (export.lsn, self.inputs.log.clone());
        let needed = Some(lsn).max(replica.position.map(|at| at.lsn));
        let reached =
            async { self.inputs.visible.wait_for(|visible| *visible >= needed).await.is_ok() };
        if timeout(LOG_WAIT, reached).await != Ok(true) || log.first_lsn() > Some(lsn) {
            return Err(interrupted(format!(
                "this member's log does not have the snapshot's LSN {lsn}"
            )));
        }
        if log.record_at(lsn)?.map(|record| record.timestamp) != Some(export.timestamp) {
            return Err(interrupted(format!(
                "the donor has another transaction at LSN {lsn} than the cluster's log"
            )));
        }
        self.awaits_donor = match replica.position {
            Some(at) if at.lsn > lsn => has_transactions(&log, lsn, at.lsn)?,
            _ => false,
        };
        if self.awaits_donor {
            return Err(interrupted("the donor's snapshot is older than the replica".to_owned()));
        }
        Box::pin(self.apply_through(replica, lsn)).await
    }

    /// Waits for readers and for users' objects as long as it takes, so that the copy is not repeated.
    async fn swap(&mut self, replica: &mut Replica, group: &[Wanted]) -> Result<(), Error> {
        let mut all = Vec::new();
        for one in group {
            all.extend(
                replica
                    .catalog
                    .layouts
                    .insert(one.name.clone(), one.layout.clone())
                    .map(Move::drop),
            );
            all.push(Move {
                from: Some(one.staging.clone()),
                to: Some(one.layout.clone()),
                ..Move::default()
            });
            replica
                .catalog
                .schema
                .tables
                .entry(one.name.clone())
                .and_modify(|table| table.stale = None);
            replica.catalog.touch(Some(&one.name));
        }
        loop {
            replica.begin().await?;
            match Box::pin(moves::run(&replica.session, &all)).await {
                Err(error) if error.code() == Code::POSTGRES_BLOCKED => self.report(&error),
                done => break done?,
            }
            replica.session.batch_execute("ROLLBACK").await?;
            replica.in_transaction = false;
            sleep(BLOCKED_PAUSE).await;
        }
        replica.forget_plans();
        self.commit(replica).await
    }
}
