//! Has a table copied again if the source has changed it without a statement in its binlog.

use std::collections::BTreeMap;
use std::sync::{Arc, Mutex, MutexGuard, PoisonError};

use plimsoll_mysql::changes;
use plimsoll_mysql_backend::feed::{Ask, Checker, Comparison};
use wal::{LogReader, Lsn};

use super::replica::Replica;
use crate::schema::TableName;

/// What one [`Replica`] has checked.
pub(super) struct Checks {
    pub ask: Ask,
    checker: Arc<Mutex<Checker>>,
    /// The tables that follow although the source did not answer, each with its last table id.
    postponed: BTreeMap<TableName, u64>,
}

fn lock(checker: &Mutex<Checker>) -> MutexGuard<'_, Checker> {
    checker.lock().unwrap_or_else(PoisonError::into_inner)
}

impl Checks {
    pub fn new(log: LogReader, ask: Ask) -> Checks {
        let checker = Arc::new(Mutex::new(Checker::new(log, Some(Arc::clone(&ask)))));
        Checks { ask, checker, postponed: BTreeMap::new() }
    }

    /// The source may have been restarted.
    pub fn forget_ids(&self) {
        lock(&self.checker).forget_ids();
    }
}

impl Replica {
    /// Call before the first row of a table map in the record `lsn`. One with column names is its own check.
    pub(super) async fn check_definition(&mut self, lsn: Lsn, logged: &changes::Table) {
        let name = self.catalog.schema.context.table_name(&logged.database, &logged.name);
        let is_needed = self.catalog.current(&name).is_some() || !self.links.from(&name).is_empty();
        if is_needed && !logged.has_logged_names() {
            self.check(name, (lsn, logged.id())).await;
        }
    }

    /// Repeats the checks that the source did not answer.
    pub(super) async fn check_postponed(&mut self) {
        let Some(position) = self.position else { return };
        if self.checks.postponed.is_empty() || !lock(&self.checks.checker).is_due() {
            return;
        }
        for (name, id) in std::mem::take(&mut self.checks.postponed) {
            self.check(name, (position.lsn, id)).await;
        }
    }

    async fn check(&mut self, name: TableName, (lsn, id): (Lsn, u64)) {
        let schema = &self.catalog.schema;
        let Some(table) = schema.tables.get(&name).filter(|table| table.stale.is_none()) else {
            return;
        };
        if lock(&self.checks.checker).has_passed(lsn, id, table) {
            return;
        }
        let (context, table) = (schema.context.clone(), table.clone());
        let checker = Arc::clone(&self.checks.checker);
        let compare = move || lock(&checker).compare((lsn, id), &context, &table);
        match tokio::task::spawn_blocking(compare).await {
            Ok(Comparison::Agrees) => {}
            Ok(Comparison::Differs(_)) => {
                self.doubt(&name, "its definition has changed without a statement in the log");
            }
            Ok(Comparison::Unchecked) | Err(_) => {
                self.checks.postponed.insert(name, id);
            }
        }
    }
}
