//! Which tables of this server have no transactions.

use std::collections::BTreeMap;

use plimsoll_mysql::server::{Flavor, Session, quote};

use crate::apply::Error;
use crate::apply::table_name::TableName;

/// The cache is cleared when it has this many tables. Reloading costs one query.
const REMEMBERED_MAX: usize = 20_000;
/// Tables asked for in one query.
const ASKED_MAX: usize = 200;

/// A cache that is valid until the next DDL.
#[derive(Debug, Default)]
pub struct Engines {
    known: BTreeMap<TableName, Fate>,
}

/// What becomes of a change when its server transaction ends.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
enum Fate {
    /// It commits or rolls back with the transaction.
    Shared,
    /// MariaDB's sequences: a COMMIT is needed, but a ROLLBACK does not take values back.
    Sequence,
    /// It takes effect at once. `counted`: the engine stores the number of rows.
    Own { counted: bool },
}

impl Engines {
    /// Clears the cache, because DDL may have changed any table.
    pub fn forget(&mut self) {
        self.known.clear();
    }

    /// Forgets all if there are too many. Only between batches: an unknown table counts as transactional.
    pub fn trim(&mut self) {
        if self.known.len() > REMEMBERED_MAX {
            self.forget();
        }
    }

    pub fn knows(&self, table: &TableName) -> bool {
        self.known.contains_key(table)
    }

    /// Asks the server about those of `tables` that are not known yet.
    pub async fn learn<'a>(
        &mut self,
        session: &mut Session,
        tables: impl Iterator<Item = &'a TableName>,
    ) -> Result<(), Error> {
        let mut unknown: Vec<&TableName> = tables.filter(|table| !self.knows(table)).collect();
        unknown.sort();
        unknown.dedup();
        // MariaDB looks one name up directly, but lists every database's directory for several.
        let at_once = if session.flavor() == Flavor::Mariadb { 1 } else { ASKED_MAX };
        for some in unknown.chunks(at_once) {
            let mut others = ask(session, some).await?;
            for &table in some {
                self.known.insert(table.clone(), others.remove(table).unwrap_or(Fate::Shared));
            }
        }
        Ok(())
    }

    /// Whether the table is transactional. A missing table counts as such: the server will report it.
    pub fn transactional(&self, table: &TableName) -> bool {
        !matches!(self.known.get(table), Some(Fate::Own { .. }))
    }

    /// Whether `COUNT(*)` reads no rows.
    pub fn stores_row_count(&self, table: &TableName) -> bool {
        self.known.get(table) == Some(&Fate::Own { counted: true })
    }

    /// Whether a ROLLBACK undoes all changes to the table.
    pub fn rolls_back(&self, table: &TableName) -> bool {
        self.known.get(table).is_none_or(|fate| *fate == Fate::Shared)
    }
}

/// Finds the non-transactional tables.
async fn ask(
    session: &mut Session,
    tables: &[&TableName],
) -> Result<BTreeMap<TableName, Fate>, Error> {
    let list = |name: fn(&TableName) -> &Vec<u8>| {
        let all: Vec<String> =
            tables.iter().map(|table| quote(&String::from_utf8_lossy(name(table)))).collect();
        all.join(",")
    };
    let rows = session
        .rows(format!(
            "SELECT t.TABLE_SCHEMA, t.TABLE_NAME, e.TRANSACTIONS, \
             t.ENGINE IN ('MyISAM', 'Aria', 'MEMORY') AND t.TABLE_TYPE = 'BASE TABLE' \
             FROM information_schema.TABLES t \
             JOIN information_schema.ENGINES e ON e.ENGINE = t.ENGINE \
             WHERE (e.TRANSACTIONS = 'NO' OR t.TABLE_TYPE = 'SEQUENCE') AND t.TABLE_SCHEMA IN ({}) AND t.TABLE_NAME IN ({})",
            list(|table| &table.database),
            list(|table| &table.table)
        ))
        .await?;
    let part = |row: &plimsoll_mysql::server::Row, column: usize| {
        row.get(column).cloned().flatten().unwrap_or_default()
    };
    let fate = |row| match part(row, 2) == b"NO" {
        true => Fate::Own { counted: part(row, 3) == b"1" },
        false => Fate::Sequence,
    };
    let named = |row| (TableName { database: part(row, 0), table: part(row, 1) }, fate(row));
    Ok(rows.iter().map(named).collect())
}
