//! Applies the log to some tables in one session: to the replica's, or to those that a copy has loaded.
//!
//! After an error it is dropped.

use std::collections::{BTreeMap, BTreeSet, HashMap};
use std::sync::{Arc, Mutex};
use std::time::Duration;

use plimsoll_mysql::changes::Changes;
use plimsoll_mysql_backend::feed::{Ask, Committed, Step};
use plimsoll_mysql_backend::seed::message::Cursor;
use plimsoll_node::config::LastTransaction;
use plimsoll_node::explain::{Code, Coded};
use tokio::time::Instant;
use wal::{LogReader, Lsn, Record};

use super::binding::Hints;
use super::checks::Checks;
use super::effects::{Cascade, Orphans};
use super::foreign_keys::Links;
use super::pending::Pending;
use super::plan::Plan;
use super::source::{Source, ZoneCheck};
use super::statements::{Prepared, Statements};
use crate::Error;
use crate::connect::Session;
use crate::convert::Replacements;
use crate::layout::{Layout, Selection};
use crate::schema::{Cause, ForeignKey, Lost, TableName};
use crate::store::{Catalog, Position};

/// Each statement looks up rows by key, and is planned once. A short lock wait keeps readers from queuing up behind DDL,
/// but only one that outlasts `deadlock_timeout` cancels autovacuum.
const SETTINGS: &str = "SET enable_seqscan=off; SET plan_cache_mode=force_generic_plan; SET max_parallel_workers_per_gather=0; \
    SELECT set_config('lock_timeout',(setting::bigint+250)::text,false) FROM pg_settings WHERE name='deadlock_timeout'";
/// Rows or records between two chances for other tasks to run, and for a stop to be noticed.
pub(super) const YIELD_EVERY: usize = 1024;
/// During catch-up, a batch ends after the source's transaction that takes it over one of these.
const BATCH_BYTES: usize = 4 << 20;
pub(super) const BATCH_TIME: Duration = Duration::from_millis(250);

/// What every [`Replica`] of a member has.
#[derive(Clone)]
pub(super) struct Surroundings {
    pub selection: Arc<Selection>,
    pub log: LogReader,
    pub source: Source,
    pub ask: Ask,
}

/// Only a copy has this. It changes no tables but those that it has loaded.
#[derive(Debug, Default)]
pub(super) struct Staging {
    /// The definitions may have the effects of DDL up to this record.
    pub read_until: Option<Lsn>,
    /// The tables that have missed a cascade, which may have come through a table that the copy lacks.
    pub missed_cascades: BTreeSet<TableName>,
    pub partial: Option<Partial>,
}

/// The table that is being loaded in ranges.
#[derive(Debug)]
pub(super) struct Partial {
    /// Its temporary name in PostgreSQL, which no RENAME changes.
    pub table: String,
    /// It has all rows before this.
    pub cursor: Cursor,
}

pub(super) struct Replica {
    pub session: Session,
    pub selection: Arc<Selection>,
    pub log: LogReader,
    pub source: Source,
    pub catalog: Catalog,
    pub staging: Option<Staging>,
    /// With the open transaction and the pending rows.
    pub position: Option<Position>,
    /// The source's last transaction up to there, once one is known.
    pub last_transaction: Option<LastTransaction>,
    /// The reader, and the record after `position` if it has been read. The mutex only makes it `Sync`.
    reader: Mutex<Option<(Committed, Option<Step>)>>,
    pub in_transaction: bool,
    /// The open transaction has changed definitions.
    pub has_ddl: bool,
    /// A copy is running.
    pub is_copying: bool,
    /// All tables wait for a lock on one. Otherwise that table is given up.
    pub waits_for_locks: bool,
    /// Why the last statement or postponed move has failed.
    pub obstacle: Option<Coded>,
    pub pending: HashMap<TableName, (Arc<Statements>, Pending)>,
    pub cascades: Vec<Cascade>,
    pub pending_bytes: usize,
    /// Of rows in the open transaction.
    pub sent_bytes: usize,
    pub scratch: Vec<u8>,
    /// Not recorded yet.
    pub replacements: Replacements,
    pub zone: ZoneCheck,
    pub checks: Checks,
    // Derived from the catalog, and cleared when it changes.
    pub hints: Arc<Hints>,
    pub prepared: Prepared,
    pub plans: HashMap<TableName, Arc<Plan>>,
    pub last_plan: Option<Arc<Plan>>,
    pub links: Links,
    /// By the numbers of the links on text.
    pub orphans: BTreeMap<usize, Orphans>,
}

impl Replica {
    pub async fn new(
        session: Session,
        around: Surroundings,
        catalog: Catalog,
        position: Option<Position>,
    ) -> Result<Replica, Error> {
        let Surroundings { selection, log, source, ask } = around;
        session.batch_execute(SETTINGS).await?;
        Ok(Replica {
            session,
            hints: Hints::new(&catalog.schema, &selection),
            checks: Checks::new(log.clone(), ask),
            selection,
            log,
            source,
            links: Links::new(&catalog),
            catalog,
            staging: None,
            position,
            last_transaction: None,
            reader: Mutex::default(),
            in_transaction: false,
            has_ddl: false,
            is_copying: false,
            waits_for_locks: true,
            obstacle: None,
            pending: HashMap::new(),
            cascades: Vec::new(),
            pending_bytes: 0,
            sent_bytes: 0,
            scratch: Vec::new(),
            replacements: Replacements::default(),
            zone: ZoneCheck::default(),
            prepared: Prepared::default(),
            plans: HashMap::new(),
            last_plan: None,
            orphans: BTreeMap::new(),
        })
    }

    pub fn surroundings(&self) -> Surroundings {
        Surroundings {
            selection: Arc::clone(&self.selection),
            log: self.log.clone(),
            source: self.source.clone(),
            ask: Arc::clone(&self.checks.ask),
        }
    }

    pub fn partial(&self) -> Option<&Partial> {
        self.staging.as_ref()?.partial.as_ref()
    }

    pub fn set_partial(&mut self, partial: Option<Partial>) {
        if let Some(staging) = &mut self.staging {
            staging.partial = partial;
        }
    }

    pub fn is_partial(&self, layout: &Layout) -> bool {
        self.partial().is_some_and(|partial| partial.table == layout.name)
    }

    /// The source's name of the table that is being loaded in ranges.
    pub fn partial_table(&self) -> Option<&TableName> {
        self.catalog
            .layouts
            .iter()
            .find(|(_, layout)| self.is_partial(layout))
            .map(|(name, _)| name)
    }

    /// Rows that the partial table lacks may have moved before its cursor. Those that it has stay valid.
    pub fn rewind_partial(&mut self) {
        if let Some(partial) = self.staging.as_mut().and_then(|staging| staging.partial.as_mut()) {
            partial.cursor = Cursor::default();
        }
    }

    /// Definitions or layouts have changed. No rows may be pending.
    pub fn catalog_changed(&mut self) {
        self.catalog.spread_staleness();
        self.links = Links::new(&self.catalog);
        self.hints.replace(&self.catalog.schema);
        self.forget_statements();
    }

    /// The same for only these tables, at a cost that does not grow with the number of others.
    pub fn tables_changed(&mut self, names: &BTreeSet<TableName>) {
        if self.catalog.depends_on_doubted(names) {
            self.catalog.spread_staleness();
        }
        self.links.update(&self.catalog, names);
        self.hints.update(&self.catalog.schema, names);
        self.forget_statements();
    }

    fn forget_statements(&mut self) {
        self.catalog.touch(None);
        self.prepared = Prepared::default();
        self.forget_plans();
        self.orphans.clear();
    }

    fn forget_plans(&mut self) {
        self.last_plan = None;
        self.plans.clear();
    }

    /// Stops applying a table's changes until it is copied again. Returns whether they were applied.
    pub fn withdraw(&mut self, name: &TableName, lost: Lost) -> bool {
        let was_followed = self.catalog.lose(name, &lost);
        if was_followed {
            self.report_stale(name, &lost);
            self.forget_plans();
        }
        was_followed
    }

    /// The changes of `parent` cannot be read.
    pub fn withdraw_descendants(&mut self, parent: &TableName) {
        for (child, parent) in self.catalog.descendants([parent].into_iter()) {
            self.withdraw(
                &child,
                Lost::unknown(format!(
                    "a foreign key cascades from {parent}, whose changes are not known"
                )),
            );
        }
    }

    /// The table's definition is not the followed one.
    pub fn doubt(&mut self, name: &TableName, why: &str) {
        self.report_stale(name, &Lost::unknown(why));
        self.catalog.mark_stale(name, why);
        self.withdraw_descendants(name);
        self.forget_plans();
    }

    pub fn report_stale(&self, table: &TableName, Lost { why: reason, cause }: &Lost) {
        match cause {
            _ if !self.selection.wants(table) || self.staging.is_some() => {}
            Cause::Unknown => {
                tracing::warn!(code = %Code::POSTGRES_COPYING, %table, reason, "a table must be copied again")
            }
            Cause::Value => {
                tracing::error!(code = %Code::POSTGRES_VALUE, %table, reason, "a table has stopped at a value")
            }
            Cause::Differs => {
                tracing::error!(code = %Code::POSTGRES_DIVERGED, %table, reason, "a table differs, and has stopped")
            }
        }
    }

    /// What becomes of a table at which `error` has happened. `None` if the error is not that table's alone.
    pub fn loss(&self, name: &TableName, error: &Error) -> Option<Lost> {
        let table = self.catalog.schema.tables.get(name)?;
        let cause = match (error.code(), error.state()) {
            (Code::POSTGRES_VALUE, _) => Cause::Value,
            // The log can disagree with a cascade, and nobody has written to a copy.
            (Code::POSTGRES_DIVERGED, _)
                if self.staging.is_some()
                    || table.foreign_keys.iter().any(ForeignKey::cascades) =>
            {
                Cause::Unknown
            }
            (Code::POSTGRES_DIVERGED, _) => Cause::Differs,
            (_, "55P03" | "40P01") if self.waits_for_locks => return None,
            (Code::POSTGRES_BLOCKED | Code::POSTGRES_REFUSED, _) => Cause::Unknown,
            _ => return None,
        };
        Some(Lost { why: error.to_string(), cause })
    }

    /// The source may have tables that the catalog lacks.
    pub fn read_definitions_again(&mut self, why: String) {
        self.catalog.incomplete.get_or_insert(why);
        self.catalog.touch(None);
    }

    /// Applies some of the records up to `last`, which is visible, and returns whether more are left. The caller
    /// commits. A table that fails is withdrawn if the batch can be repeated without it.
    pub async fn apply_batch(&mut self, last: Lsn) -> Result<bool, Error> {
        let Some(start) = self.position.filter(|at| at.lsn < last) else { return Ok(false) };
        Box::pin(self.check_postponed()).await;
        let last_transaction = self.last_transaction.clone();
        let error = match self.apply_records(start, last).await {
            Ok(more) => return Ok(more),
            Err(error) => error,
        };
        let Error::Table(name, _) = &error else { return Err(error) };
        let can_repeat = !self.has_ddl && self.catalog.current(name).is_some();
        let Some(lost) = self.loss(name, &error).filter(|_| can_repeat) else {
            return Err(error);
        };
        self.end("ROLLBACK").await?;
        (self.position, self.last_transaction) = (Some(start), last_transaction);
        self.pending_bytes = 0;
        (self.pending, self.cascades, self.orphans) = Default::default();
        self.withdraw(name, lost);
        Ok(true)
    }

    async fn apply_records(&mut self, start: Position, last: Lsn) -> Result<bool, Error> {
        let (mut reader, mut ahead) = match self.reader.get_mut().ok().and_then(Option::take) {
            Some(reader) => reader,
            // After a forced failover the log can have another history than the replica.
            None if self.log.first_lsn() <= Some(start.lsn)
                && self.log.record_at(start.lsn)?.map(|record| record.timestamp)
                    != Some(start.timestamp) =>
            {
                return Err(Error::OtherHistory);
            }
            None => (Committed::new(self.log.clone(), Some(start.lsn), start.unfinished), None),
        };
        let (started, mut count) = (Instant::now(), 0);
        let more = loop {
            let next = match ahead.take() {
                Some(step) => Some(step),
                None => reader.next(Some(last))?,
            };
            let Some(step) = next else { break false };
            // DDL takes exclusive locks, and may have to wait for them.
            if step.is_ddl() && count > 0 {
                ahead = Some(step);
                break true;
            }
            let (is_ddl, changes) = (step.is_ddl(), reader.changes(&step)?);
            self.step(step, changes, reader.unfinished()).await?;
            count += 1;
            if is_ddl || self.sent_bytes >= BATCH_BYTES || started.elapsed() >= BATCH_TIME {
                break true;
            } else if count % YIELD_EVERY == 0 {
                tokio::task::yield_now().await;
            }
        };
        self.flush().await?;
        self.reader = Mutex::new(Some((reader, ahead)));
        Ok(more)
    }

    async fn step(
        &mut self,
        step: Step,
        changes: Option<Changes>,
        unfinished: Option<Lsn>,
    ) -> Result<(), Error> {
        let Record { lsn, timestamp, .. } = step.record;
        let context = &mut self.catalog.schema.context;
        context.is_ahead =
            self.staging.as_ref().is_some_and(|staging| Some(lsn) <= staging.read_until);
        if step.starts_epoch() {
            // A new source may have another system time zone and version.
            (context.system_utc_offset, context.system_zone_is_outdated) = (None, true);
            self.zone = ZoneCheck::default();
            context.version = if context.mariadb { context.version } else { 0 };
            self.catalog.touch(None);
            self.checks.forget_ids();
            self.forget_plans();
        }
        if step.has_new_server() && self.catalog.schema.context.lacks_row_metadata {
            self.read_definitions_again("the source may be another server now".to_owned());
        }
        if step.is_gap() {
            self.doubt_all("the log has a gap").await?;
            self.read_definitions_again("the log has a gap".to_owned());
        } else if let Some(changes) = changes {
            self.transaction(lsn, changes).await?;
        }
        self.position = Some(Position { lsn, timestamp, unfinished });
        if let Some(one) = step.transaction() {
            self.last_transaction = (!step.is_gap()).then(|| one.into());
        }
        Ok(())
    }

    /// Has every table copied again.
    async fn doubt_all(&mut self, why: &str) -> Result<(), Error> {
        for name in self.catalog.schema.tables.keys().cloned().collect::<Vec<_>>() {
            self.catalog.mark_stale(&name, why);
        }
        self.flush().await?;
        self.catalog_changed();
        Ok(())
    }

    /// Applies the changes of one transaction of the source.
    async fn transaction(&mut self, lsn: Lsn, changes: Changes) -> Result<(), Error> {
        // The log does not show which of two savepoints with one name a trigger has set.
        let is_ambiguous = self.catalog.schema.context.programs_set_savepoints
            && changes.reused_savepoints().next().is_some();
        if is_ambiguous {
            self.doubt_all("a transaction rolled back to a savepoint that a trigger may have set")
                .await?;
        }
        self.apply_changes(lsn, changes).await
    }

    pub async fn begin(&mut self) -> Result<(), Error> {
        if !std::mem::replace(&mut self.in_transaction, true) {
            self.session.batch_execute("BEGIN").await?;
        }
        Ok(())
    }

    /// Ends the open transaction, if there is one, with COMMIT or ROLLBACK.
    pub async fn end(&mut self, how: &str) -> Result<(), Error> {
        if std::mem::take(&mut self.in_transaction) {
            self.session.batch_execute(how).await?;
        }
        (self.sent_bytes, self.has_ddl) = (0, false);
        Ok(())
    }
}
