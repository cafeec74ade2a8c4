//! The SQL that a replica runs when a read names an object: a view's definition, or on MariaDB the expressions of a
//! table's virtual columns. Routers treat it as part of the read. MySQL admits no session state in a column.
//!
//! MariaDB opens the definition of every table to list either. So the lists are read when a router first asks, and
//! kept. The applier notes what DDL may have changed, and only that is read again.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::{Arc, Mutex, MutexGuard, PoisonError};

use plimsoll_mysql::server::{Error, Flavor, Session, text};
use plimsoll_mysql::sql::words;

use crate::apply::ddl::own_schema::SYSTEM_DATABASES;
use crate::apply::sql::statement::Statement;
use crate::catalog::{self, TableName};

/// With more changed tables than this, all are read again (I14).
const STALE_MAX: usize = 10_000;
/// MariaDB leaves a table out of the list if its lock times out. This is longer than the query's own deadline.
const OUTWAIT_LOCKS: &str = "SET SESSION lock_wait_timeout=3600";

/// One server's lists. Clones share everything.
#[derive(Debug, Clone, Default)]
pub struct Views {
    /// Since the last question began.
    changed: Arc<Mutex<Stale>>,
    known: Arc<tokio::sync::Mutex<Known>>,
}

/// What must be read again.
#[derive(Debug, Default)]
struct Stale {
    views: bool,
    all_tables: bool,
    tables: BTreeSet<TableName>,
}

#[derive(Debug, Default)]
struct Known {
    /// The applier's login under which it was read.
    life: Option<u64>,
    stale: Stale,
    /// Name and definition.
    views: Vec<[String; 2]>,
    /// The expressions of the tables that have virtual columns.
    tables: BTreeMap<TableName, Vec<String>>,
}

impl Stale {
    fn is_empty(&self) -> bool {
        !self.views && !self.all_tables && self.tables.is_empty()
    }

    fn add(&mut self, more: Stale) {
        self.views |= more.views;
        self.tables.extend(more.tables);
        self.all_tables |= more.all_tables || self.tables.len() > STALE_MAX;
        if self.all_tables {
            self.tables.clear();
        }
    }
}

impl Views {
    fn changed(&self) -> MutexGuard<'_, Stale> {
        self.changed.lock().unwrap_or_else(PoisonError::into_inner)
    }

    /// Notes a statement that has been applied. Returns whether it may have changed the lists.
    /// `is_utf8`: whether its names are as the server lists them.
    pub(crate) fn note(&self, ddl: &Statement<'_>, default_database: &str, is_utf8: bool) -> bool {
        let has = |wanted: &[&str]| words(ddl.sql).any(|word| wanted.contains(&word.as_str()));
        let mut stale = Stale { views: has(&["view", "rename"]), ..Stale::default() };
        if ddl.flavor == Flavor::Mariadb {
            // While the lists are being read, any table may be among them.
            let known = self.known.try_lock().ok();
            let listed = known.as_ref().map(|known| &known.tables);
            let had_some = |table| listed.is_none_or(|listed| listed.contains_key(table));
            if let Some(database) = ddl.database(default_database).filter(|_| ddl.drops_database())
            {
                let all = listed.into_iter().flat_map(BTreeMap::keys);
                stale.tables = all.filter(|(own, _)| *own == database).cloned().collect();
            } else if ddl.does(&["CREATE", "ALTER", "RENAME", "DROP"], &["TABLE", "TABLES"])
                && !ddl.has_modifier("TEMPORARY")
            {
                let tables = ddl.tables(default_database);
                let moves = tables.len() > 1 && !ddl.is(ddl.verb, &["DROP"]);
                if moves || ddl.model().is_some() || has(&["as"]) || tables.iter().any(had_some) {
                    let is_ascii = tables.iter().all(|it| it.0.is_ascii() && it.1.is_ascii());
                    stale.all_tables = tables.is_empty() || !(is_utf8 || is_ascii);
                    stale.tables = tables.into_iter().collect();
                }
            }
        }
        let is_change = !stale.is_empty();
        self.changed().add(stale);
        is_change
    }

    /// Each name with its SQL, after all DDL that has been noted. `life` is [`crate::apply::Applied::life`].
    /// `connect` is awaited only if something must be read.
    pub async fn list(
        &self,
        life: u64,
        connect: impl Future<Output = Result<Session, Error>>,
    ) -> Result<BTreeSet<[String; 2]>, Error> {
        let mut known = self.known.lock().await;
        let is_new = known.life.replace(life) != Some(life);
        known.stale.add(Stale { views: is_new, all_tables: is_new, tables: BTreeSet::new() });
        known.stale.add(std::mem::take(&mut *self.changed()));
        if !known.stale.is_empty() {
            let mut session = connect.await?;
            known.refresh(&mut session).await?;
            session.close().await;
        }
        let tables = known.tables.iter().map(|((_, name), expressions)| {
            [name.clone(), format!("select {}", expressions.join(","))]
        });
        Ok(known.views.iter().cloned().chain(tables).collect())
    }
}

impl Known {
    /// After an error, what has not been read is still stale.
    async fn refresh(&mut self, session: &mut Session) -> Result<(), Error> {
        if self.stale.views {
            // A router sends reads that name a system schema to the source anyway.
            let sql = format!(
                "SELECT TABLE_NAME,VIEW_DEFINITION FROM information_schema.VIEWS \
                 WHERE TABLE_SCHEMA NOT IN {SYSTEM_DATABASES}"
            );
            let rows = session.catalog_rows(sql).await?;
            self.views = rows.iter().map(|row| [text(row, 0), text(row, 1)]).collect();
        }
        self.stale.views = false;
        if session.flavor() == Flavor::Mariadb {
            session.execute(OUTWAIT_LOCKS).await?;
            if self.stale.all_tables {
                let all = format!("TABLE_SCHEMA NOT IN {SYSTEM_DATABASES}");
                self.tables = virtual_columns(session, &all).await?;
            }
            for table in &self.stale.tables {
                let found = virtual_columns(session, &catalog::only(&table.0, &table.1)).await?;
                self.tables.remove(table);
                self.tables.extend(found);
            }
        }
        self.stale = Stale::default();
        Ok(())
    }
}

async fn virtual_columns(
    session: &mut Session,
    condition: &str,
) -> Result<BTreeMap<TableName, Vec<String>>, Error> {
    let condition = format!("{condition} AND EXTRA LIKE '%VIRTUAL GENERATED%'");
    let tables = catalog::columns(session, &condition).await?.into_iter();
    Ok(tables
        .map(|(table, all)| (table, all.into_iter().map(|it| it.generation).collect()))
        .collect())
}
