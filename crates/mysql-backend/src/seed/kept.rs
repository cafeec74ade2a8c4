//! Finds the tables that the server has with the donor's definition, so that their rows can stay.

use std::collections::BTreeSet;

use plimsoll_mysql::server::{Session, text};
use plimsoll_node::cluster::ErrorClass;

use super::definition::Definition;
use crate::snapshot::{Catalog, Error, SYSTEM_DATABASES, Storage, Table, quoted};

#[derive(Default)]
pub(super) struct Kept {
    /// Quoted names.
    pub tables: BTreeSet<String>,
    /// The databases of those.
    pub databases: BTreeSet<String>,
    /// The indexes that an interrupted copy has not built: a table's name and its ALTER TABLE.
    pub indexes: Vec<(String, Vec<u8>)>,
    /// The statements that raise their AUTO_INCREMENT counters to the donor's.
    pub counters: Vec<String>,
}

impl Kept {
    pub async fn find(
        session: &mut Session,
        catalog: &Catalog,
        may_keep: impl Fn(&Table) -> bool,
    ) -> Result<Kept, Error> {
        let mut kept = Kept::default();
        let tables: Vec<&Table> = catalog
            .tables
            .iter()
            .filter(|table| table.storage == Storage::Transactional && may_keep(table))
            .collect();
        let mut alike: BTreeSet<&String> = tables.iter().map(|table| &table.database).collect();
        alike.retain(|name| *name != "plimsoll");
        for database in &catalog.databases {
            if alike.contains(&database.name)
                && show_create(session, "DATABASE", &quoted(&database.name)).await?
                    != database.split_read_only().0
            {
                alike.remove(&database.name);
            }
        }
        for table in tables.iter().filter(|table| alike.contains(&table.database)) {
            kept.add_if_alike(session, table).await?;
        }
        Ok(kept)
    }

    async fn add_if_alike(&mut self, session: &mut Session, table: &Table) -> Result<(), Error> {
        let name = table.quoted();
        let own = show_create(session, "TABLE", &name).await?;
        let Some((own, mut wanted)) =
            Definition::parse(&own).zip(Definition::parse(&table.definition.0))
        else {
            return Ok(());
        };
        let ((own, own_counter), (whole, counter)) = (own.split_counter(), wanted.split_counter());
        if own != whole {
            let Some(clauses) =
                wanted.take_plain_indexes().filter(|_| wanted.split_counter().0 == own)
            else {
                return Ok(());
            };
            self.indexes.push((
                name.clone(),
                [format!("ALTER TABLE {name} ").as_bytes(), &clauses].concat(),
            ));
        }
        if own_counter < counter {
            self.counters.push(format!("alter table {name} auto_increment={counter}"));
        }
        self.databases.insert(table.database.clone());
        self.tables.insert(name);
        Ok(())
    }
}

/// Empty if the object is missing or damaged.
async fn show_create(session: &mut Session, kind: &str, name: &str) -> Result<Vec<u8>, Error> {
    match session.row(format!("SHOW CREATE {kind} {name}")).await {
        Err(error) if error.class() == ErrorClass::Fatal => Ok(Vec::new()),
        row => Ok(row?.into_iter().nth(1).flatten().unwrap_or_default()),
    }
}

/// The database, name and keyword of each view, stored program, table and sequence, in an order for dropping them.
pub(super) async fn own_objects(session: &mut Session) -> Result<Vec<[String; 3]>, Error> {
    let mut all: Vec<_> = crate::snapshot::programs::list(session)
        .await?
        .into_iter()
        .rev()
        .map(|(_, one)| one)
        .collect();
    let sql = format!(
        "SELECT TABLE_SCHEMA,TABLE_NAME,'TABLE' FROM information_schema.TABLES WHERE TABLE_TYPE<>'VIEW' \
         AND TABLE_SCHEMA NOT IN {SYSTEM_DATABASES} AND CONCAT(TABLE_SCHEMA,TABLE_NAME) NOT LIKE '%#mysql50#%'"
    );
    all.extend(
        session.catalog_rows(sql).await?.iter().map(|row| std::array::from_fn(|at| text(row, at))),
    );
    all.retain(|[database, ..]| database != "plimsoll");
    Ok(all)
}
