//! Reads the keys of this server's busy tables.

use std::cmp::Reverse;
use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;
use std::time::Duration;

use plimsoll_mysql::server::{self, Row, Session, quote, text};
use plimsoll_node::cluster::ErrorClass;
use tokio::time::Instant;

use super::foreign_keys::ForeignKeys;
use super::{Keys, Related, Tables};
use crate::apply::plan::claims::{Key, Role, claim};
use crate::apply::table_name::TableName;

/// A table that fewer transactions of a batch change is not worth its queries.
const TRANSACTIONS_MIN: usize = 16;
/// Everything is then read again, because DDL with `sql_log_bin=0` is not in the log. This also bounds memory (I14).
const AGE_MAX: Duration = Duration::from_secs(2);
/// The queries take at most one part in so many of the applier's time, after a first `BURST`.
const TIME_PARTS: u32 = 20;
const BURST: Duration = Duration::from_millis(200);
/// A server that allows no compaction is asked again after this.
const RETRY: Duration = Duration::from_secs(60);

#[derive(Default)]
pub struct Catalog {
    tables: Arc<Tables>,
    related: Arc<Related>,
    asked: BTreeSet<TableName>,
    /// When they were read. `None` in it means that nothing may be compacted.
    foreign_keys: Option<(Instant, Option<ForeignKeys>)>,
    /// When the queries so far have been paid for.
    paid_at: Option<Instant>,
}

impl Catalog {
    /// After DDL.
    pub fn forget(&mut self) {
        *self = Catalog { paid_at: self.paid_at, ..Catalog::default() };
    }

    /// The next queries do not wait for the earlier ones to be paid for.
    pub fn reset_budget(&mut self) {
        self.paid_at = None;
    }

    /// The tables to compact in a batch. `changed` has each transaction's tables.
    pub(crate) async fn for_batch(
        &mut self,
        session: &mut Session,
        changed: &[&TableName],
    ) -> Result<&Tables, server::Error> {
        self.learn(session, changed, TRANSACTIONS_MIN).await?;
        Ok(&self.tables)
    }

    /// The same for a run, and the relations of all its tables. `None` if it cannot be applied beside other runs.
    pub(crate) async fn for_run(
        &mut self,
        session: &mut Session,
        changed: &[&TableName],
    ) -> Result<Option<(Arc<Tables>, Arc<Related>)>, server::Error> {
        self.learn(session, changed, 1).await?;
        let Some((_, Some(foreign_keys))) = &self.foreign_keys else { return Ok(None) };
        for &table in changed {
            if !self.related.contains_key(table) {
                let relations = foreign_keys.relations(session.flavor(), table);
                Arc::make_mut(&mut self.related).insert(table.clone(), relations);
            }
        }
        Ok(Some((self.tables.clone(), self.related.clone())))
    }

    /// Reads the keys of the tables that are in `changed` at least so often, the busiest first.
    async fn learn(
        &mut self,
        session: &mut Session,
        changed: &[&TableName],
        least: usize,
    ) -> Result<(), server::Error> {
        if let Some((since, found)) = &self.foreign_keys
            && since.elapsed() > if found.is_some() { AGE_MAX } else { RETRY }
        {
            self.forget();
        }
        let mut counts = BTreeMap::<&TableName, usize>::new();
        changed.iter().for_each(|table| *counts.entry(table).or_default() += 1);
        let mut busy: Vec<_> = counts.into_iter().filter(|it| it.1 >= least).collect();
        busy.sort_by_key(|&(_, count)| Reverse(count));
        for (table, _) in busy {
            let began = Instant::now();
            let paid_at = self.paid_at.map_or(began, |at| at.max(began));
            if paid_at > began + BURST * TIME_PARTS || !self.asked.insert(table.clone()) {
                continue;
            }
            match self.read(session, table).await {
                Err(error)
                    if error.number().is_some() && error.class() != ErrorClass::Reconnect =>
                {
                    tracing::debug!(%error, table = table.display(), "rows are not compacted");
                }
                keys => {
                    Arc::make_mut(&mut self.tables).extend(keys?.map(|keys| (table.clone(), keys)))
                }
            }
            self.paid_at = Some(paid_at + began.elapsed() * TIME_PARTS);
        }
        Ok(())
    }

    async fn read(
        &mut self,
        session: &mut Session,
        table: &TableName,
    ) -> Result<Option<Keys>, server::Error> {
        if self.foreign_keys.is_none() {
            let (_, found) = self.foreign_keys.insert((Instant::now(), None));
            *found = ForeignKeys::read(session).await?;
        }
        let Some((_, Some(foreign_keys))) = &self.foreign_keys else { return Ok(None) };
        let Some(name) = foreign_keys.name(session.flavor(), table) else { return Ok(None) };
        let [database, table] =
            [&table.database, &table.table].map(|name| quote(&String::from_utf8_lossy(name)));
        let from = |view| {
            format!(
                "FROM information_schema.{view} WHERE TABLE_SCHEMA={database} AND TABLE_NAME={table}"
            )
        };
        let is_plain =
            format!("SELECT 1 {} AND ENGINE='InnoDB' AND TABLE_TYPE='BASE TABLE'", from("TABLES"));
        if session.rows(is_plain).await?.len() != 1 {
            return Ok(None);
        }
        let columns = format!(
            "SELECT COLUMN_NAME, GENERATION_EXPRESSION, EXTRA {} ORDER BY ORDINAL_POSITION",
            from("COLUMNS")
        );
        let parts = format!(
            "SELECT COLUMN_NAME, INDEX_NAME, NON_UNIQUE, INDEX_TYPE {} ORDER BY SEQ_IN_INDEX",
            from("STATISTICS")
        );
        let (columns, parts) = (session.rows(columns).await?, session.rows(parts).await?);
        Ok(keys(&columns, &parts, &name, foreign_keys))
    }
}

/// `None` with a generated column, or an index that is not a B-tree of columns.
fn keys(columns: &[Row], parts: &[Row], table: &str, foreign_keys: &ForeignKeys) -> Option<Keys> {
    let sides = foreign_keys.sides(table);
    let related = !sides.is_empty();
    let (mut primary, mut constrained) = (Vec::new(), Vec::new());
    let mut unique = BTreeMap::<String, Vec<usize>>::new();
    for part in parts {
        let at = columns.iter().position(|column| column.first() == part.first());
        let at = at.filter(|_| text(part, 3) == "BTREE")?;
        let is_unique = text(part, 2) == "0";
        if is_unique {
            unique.entry(text(part, 1)).or_default().push(at);
        }
        if text(part, 1) == "PRIMARY" {
            primary.push(at);
        } else if related || is_unique || text(&columns[at], 2).contains("auto_increment") {
            // A foreign key has an index on both sides, which need not be unique.
            constrained.push(at);
        }
    }
    let mut claimed = Vec::new();
    for (index, columns) in unique {
        let role = if index == "PRIMARY" { Role::Primary } else { Role::Unique };
        claimed.push(Key { name: claim((table, index)), role, columns });
    }
    for (name, role, names) in sides {
        let at =
            |name: &&str| columns.iter().position(|column| text(column, 0).to_lowercase() == *name);
        claimed.push(Key { name, role, columns: names.iter().map(at).collect::<Option<_>>()? });
    }
    let compacts = !primary.is_empty() && !foreign_keys.updates(table);
    let plain = columns.iter().all(|column| text(column, 1).is_empty());
    plain.then_some(Keys {
        columns: columns.len(),
        primary,
        constrained,
        related,
        compacts,
        claimed,
    })
}
