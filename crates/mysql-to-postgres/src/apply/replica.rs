//! One session of the applier: its state, and its transactions. After an error it is dropped, and read again.

use std::collections::{BTreeMap, HashMap};
use std::sync::Arc;

use plimsoll_mysql::changes::{Change, Changes};
use plimsoll_mysql_backend::feed;
use plimsoll_node::explain::Code;
use plimsoll_node::token::GivenUp;
use wal::Lsn;

use super::arrays::Arrays;
use super::binding::Hints;
use super::cascade::Cascade;
use super::foreign_keys::{Link, Links};
use super::pending::Pending;
use super::rows::Plan;
use super::statements::{Prepared, Statements};
use crate::Error;
use crate::connect::Session;
use crate::layout::Selection;
use crate::schema::TableName;
use crate::store::{Catalog, Checkpoint, Position};

/// Each statement looks up rows by key, and is planned once. A short lock wait keeps readers from queuing up behind DDL,
/// but only one that outlasts `deadlock_timeout` cancels autovacuum.
const SETTINGS: &str = "SET enable_seqscan=off; SET plan_cache_mode=force_generic_plan; SET max_parallel_workers_per_gather=0; \
    SELECT set_config('lock_timeout',(setting::bigint+250)::text,false) FROM pg_settings WHERE name='deadlock_timeout'";
/// Rows between two chances for other tasks to run, and for a stop to be noticed.
const YIELD_EVERY: usize = 1024;

pub(super) struct Replica {
    pub session: Session,
    pub selection: Arc<Selection>,
    pub catalog: Catalog,
    /// As committed.
    pub checkpoint: Checkpoint,
    /// With the open transaction and the pending rows.
    pub position: Option<Position>,
    /// No replicated table is stale, as of the last commit.
    pub is_complete: bool,
    pub in_transaction: bool,
    pub pending: HashMap<TableName, (Arc<Statements>, Pending)>,
    pub cascades: Vec<Cascade>,
    pub pending_bytes: usize,
    /// Of rows in the open transaction.
    pub sent_bytes: usize,
    pub scratch: Vec<u8>,
    // Derived from the catalog, and cleared when it changes.
    hints: Arc<Hints>,
    pub prepared: Prepared,
    pub plans: HashMap<TableName, Arc<Plan>>,
    pub last_plan: Option<Arc<Plan>>,
    pub links: Links,
    /// The links on text whose children all have a byte-equal parent, and the keys written since that was checked.
    pub exact: BTreeMap<usize, (Arc<Link>, Arrays)>,
}

impl Replica {
    /// `session` holds the applier's lock.
    pub async fn load(session: Session, selection: Arc<Selection>) -> Result<Replica, Error> {
        let (checkpoint, catalog) =
            (Checkpoint::read(&session).await?, Catalog::read(&session).await?);
        session.batch_execute(SETTINGS).await?;
        Ok(Replica {
            session,
            hints: Hints::new(&catalog.schema, &selection),
            selection,
            position: checkpoint.position,
            is_complete: checkpoint.complete,
            checkpoint,
            links: Links::new(&catalog),
            catalog,
            in_transaction: false,
            pending: HashMap::new(),
            cascades: Vec::new(),
            pending_bytes: 0,
            sent_bytes: 0,
            scratch: Vec::new(),
            prepared: Prepared::default(),
            plans: HashMap::new(),
            last_plan: None,
            exact: BTreeMap::new(),
        })
    }

    /// Definitions or layouts have changed. No rows may be pending.
    pub fn catalog_changed(&mut self) {
        self.catalog.spread_staleness();
        self.forget_plans();
    }

    /// As [`Replica::catalog_changed`], while all tables are at a snapshot's record and no staleness spreads.
    pub fn forget_plans(&mut self) {
        self.catalog.touch(None);
        (self.prepared, self.links, self.last_plan) =
            (Prepared::default(), Links::new(&self.catalog), None);
        self.hints = Hints::new(&self.catalog.schema, &self.selection);
        self.plans.clear();
        self.exact.clear();
    }

    /// Stops applying a table's changes until it is copied again.
    pub fn withdraw(&mut self, name: &TableName, why: &str) {
        if self.catalog.mark_stale(name, why) {
            self.report_stale(name, why);
            self.catalog.spread_staleness();
            self.last_plan = None;
            self.plans.clear();
        }
    }

    pub fn report_stale(&self, table: &TableName, reason: &str) {
        if self.selection.wants(table) {
            tracing::warn!(code = %Code::POSTGRES_COPYING, %table, reason, "a table must be copied again");
        }
    }

    /// The source may have tables that the catalog lacks.
    pub fn read_definitions_again(&mut self, why: String) {
        self.catalog.incomplete.get_or_insert(why);
        self.catalog.touch(None);
    }

    /// Applies the changes of one transaction of the source.
    pub async fn transaction(&mut self, lsn: Lsn, changes: Changes) -> Result<(), Error> {
        // The log does not show which of two savepoints with one name a trigger has set.
        let is_ambiguous = self.catalog.schema.context.programs_set_savepoints
            && changes.reused_savepoints().next().is_some();
        if is_ambiguous {
            let names: Vec<TableName> = self.catalog.schema.tables.keys().cloned().collect();
            for name in names {
                self.catalog.mark_stale(
                    &name,
                    "a transaction rolled back to a savepoint that a trigger may have set",
                );
            }
            self.flush().await?;
            self.catalog_changed();
        }
        let changes = changes
            .convert_charsets(true)
            .report_statements(true)
            .with_declared_columns(self.hints.clone());
        for (number, change) in (1..).zip(changes) {
            match change.map_err(|source| feed::Error::Changes { lsn, source })? {
                Change::Row(row) => self.row(&row).await?,
                Change::Statement { database, text, event } => {
                    Box::pin(self.statement(lsn, &database, &text, &event)).await?
                }
            }
            if number % YIELD_EVERY == 0 {
                tokio::task::yield_now().await;
            }
        }
        Ok(())
    }

    pub async fn begin(&mut self) -> Result<(), Error> {
        if !std::mem::replace(&mut self.in_transaction, true) {
            self.session.batch_execute("BEGIN").await?;
        }
        Ok(())
    }

    /// Whether no replicated table would be stale after a commit.
    pub fn would_be_complete(&self) -> bool {
        let Catalog { incomplete, .. } = &self.catalog;
        let is_current =
            || incomplete.is_none() && self.catalog.stale(&self.selection).next().is_none();
        self.position.is_some()
            && if self.catalog.is_changed() { is_current() } else { self.is_complete }
    }

    /// Commits the rows, the catalog and the checkpoint together (I8). [`Replica::flush`] must come first.
    pub async fn commit(&mut self, given_up: Option<&[GivenUp]>) -> Result<(), Error> {
        let state = (self.position, self.would_be_complete());
        if self.catalog.is_changed() {
            self.begin().await?;
            self.catalog.write(&self.session).await?;
        }
        let (session, checkpoint) = (&self.session, &mut self.checkpoint);
        if self.in_transaction {
            checkpoint.write(session, state, given_up).await?;
        } else if state != (checkpoint.position, checkpoint.complete) {
            // No row has changed, so a crash that loses this loses nothing.
            session.batch_execute("BEGIN; SET LOCAL synchronous_commit=off").await?;
            checkpoint.write(session, state, given_up).await?;
        } else {
            return Ok(());
        }
        session.batch_execute("COMMIT").await?;
        (self.in_transaction, self.sent_bytes, self.is_complete) = (false, 0, state.1);
        Ok(())
    }
}
