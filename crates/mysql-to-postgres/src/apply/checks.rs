//! What one replica has checked for unlogged DDL.

use std::collections::BTreeMap;
use std::sync::{Arc, Mutex, MutexGuard, PoisonError};

use plimsoll_mysql::changes::Row;
use plimsoll_mysql_backend::feed::{Ask, Checker, Comparison};
use wal::{LogReader, Lsn};

use crate::schema::{Context, Table, TableName};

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

    /// The postponed ones, if the source may be asked again.
    pub fn take_due(&mut self) -> BTreeMap<TableName, u64> {
        let is_due = !self.postponed.is_empty() && lock(&self.checker).is_due();
        if is_due { std::mem::take(&mut self.postponed) } else { BTreeMap::new() }
    }

    /// Adds those of the `missing` generated columns that a server computes.
    pub async fn complete(&mut self, lsn: Lsn, image: &mut Row, missing: &[usize]) {
        let (checker, mut own, missing) =
            (Arc::clone(&self.checker), image.clone(), missing.to_vec());
        let complete = move || lock(&checker).complete(lsn, &mut own, &missing).map(|()| own);
        if let Ok(Some(completed)) = tokio::task::spawn_blocking(complete).await {
            *image = completed;
        }
    }

    /// Whether the source has another definition, for which the log has no DDL.
    pub async fn differs(
        &mut self,
        (lsn, id): (Lsn, u64),
        context: &Context,
        table: &Table,
    ) -> bool {
        if lock(&self.checker).has_passed(lsn, id, table) {
            return false;
        }
        let (checker, context, own) = (Arc::clone(&self.checker), context.clone(), table.clone());
        let compare = move || lock(&checker).compare((lsn, id), &context, &own);
        let comparison = tokio::task::spawn_blocking(compare).await;
        if matches!(comparison, Ok(Comparison::Unchecked) | Err(_)) {
            self.postponed.insert(table.name.clone(), id);
        }
        matches!(comparison, Ok(Comparison::Differs(_)))
    }
}
