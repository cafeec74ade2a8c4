//! Drops all objects, and creates databases and tables.

use plimsoll_mysql::server::{self, Flavor, Session, is_own_table, text};

use super::definition::Definition;
use super::kept::{Kept, own_objects};
use super::stand_in;
use crate::snapshot::outline::find;
use crate::snapshot::{Catalog, Error, SYSTEM_DATABASES, Storage, Table, quoted};

/// Accepts whatever the donor has stored.
pub(super) const SQL_MODE: &str =
    "sql_mode='NO_ENGINE_SUBSTITUTION,ALLOW_INVALID_DATES,NO_AUTO_VALUE_ON_ZERO'";
/// A smaller table gains less from building its indexes by sorting than the ALTER TABLE costs.
const LATE_INDEXES_FROM: u64 = 1 << 20;
/// DROP DATABASE has dropped all that the server knows, but cannot remove the directory.
const DIRECTORY_LEFT: u16 = 1010;

/// Runs a statement that may take long. `action` names it in the error.
pub(super) async fn run(
    session: &mut Session,
    sql: impl AsRef<[u8]>,
    action: &str,
) -> Result<(), Error> {
    let done = session.execute_unbounded(sql).await;
    done.map(drop).map_err(|source| Error::Statement { action: action.to_owned(), source })
}

/// Lets MySQL change the schemas that have `READ ONLY = 1`.
pub(super) async fn lift_read_only(session: &mut Session) -> Result<(), Error> {
    let sql = "SELECT '' FROM DUAL WHERE 0 /*!80022 UNION ALL SELECT SCHEMA_NAME FROM \
               information_schema.SCHEMATA_EXTENSIONS WHERE OPTIONS LIKE '%READ ONLY=1%' */";
    for row in session.rows(sql).await? {
        set_read_only(session, &text(&row, 0), false).await?;
    }
    Ok(())
}

pub(super) async fn set_read_only(
    session: &mut Session,
    database: &str,
    on: bool,
) -> Result<(), Error> {
    let sql = format!("alter database {} read only = {}", quoted(database), u8::from(on));
    run(session, &sql, &sql).await
}

/// Drops all that a snapshot brings, except accounts and what is `kept`.
pub(super) async fn drop_all(session: &mut Session, kept: &Kept) -> Result<(), Error> {
    let databases = format!(
        "SELECT SCHEMA_NAME FROM information_schema.SCHEMATA WHERE SCHEMA_NAME NOT IN {SYSTEM_DATABASES} \
         AND SCHEMA_NAME<>'plimsoll' AND SCHEMA_NAME NOT LIKE '#mysql50#%'"
    );
    for row in session.rows(databases).await? {
        if !kept.databases.contains(&text(&row, 0)) {
            drop_database(session, &text(&row, 0)).await?;
        }
    }
    for [database, name, keyword] in own_objects(session).await? {
        let name = format!("{}.{}", quoted(&database), quoted(&name));
        if keyword != "TABLE" || !kept.tables.contains(&name) {
            // Only this mode knows packages.
            let mode = if keyword.starts_with("PACKAGE") { "sql_mode=ORACLE" } else { SQL_MODE };
            let drop = format!("drop {} {name}", keyword.to_lowercase());
            run(session, format!("SET {mode};{drop};SET {SQL_MODE}"), &drop).await?;
        }
    }
    for (kind, name) in server::schema_objects(session).await? {
        if name == "requests" || !is_own_table(name.as_bytes()) {
            let drop = format!("drop {} plimsoll.{}", kind.to_lowercase(), quoted(&name));
            run(session, &drop, &drop).await?;
        }
    }
    Ok(())
}

/// A file that is left may have a table's name, and would stop later DDL. No statement can list it.
async fn drop_database(session: &mut Session, name: &str) -> Result<(), Error> {
    let name = quoted(name);
    match run(session, format!("DROP DATABASE {name}"), &format!("drop database {name}")).await {
        Err(Error::Statement { source, .. }) if source.number() == Some(DIRECTORY_LEFT) => {
            Err(Error::Failed(format!(
                "the directory of database {name} has files that the server does not know, as after a power loss \
                 during DDL: {source}. On this member, move that directory out of the data directory, and run \
                 `plimsoll member rebuild` for it"
            )))
        }
        done => done,
    }
}

/// Creates the databases and tables. Returns the indexes that were left out: a table's name and its ALTER TABLE.
pub(super) async fn create_tables(
    session: &mut Session,
    catalog: &Catalog,
    kept: &Kept,
) -> Result<Vec<(String, Vec<u8>)>, Error> {
    for database in catalog.databases.iter().filter(|one| !kept.databases.contains(&one.name)) {
        run(
            session,
            &database.definition.0,
            &format!("create database {}", quoted(&database.name)),
        )
        .await?;
    }
    // They stay until the rows are loaded.
    for one in stand_in::for_sequences(catalog) {
        run(session, &one.create, &one.create).await?;
    }
    let refers = |table: &&Table| find(&table.definition.0, b" REFERENCES ").is_some();
    let children: Vec<&Table> = catalog.tables.iter().filter(refers).collect();
    let is_parent = |table: &Table| {
        let name = format!("{} (`", quoted(&table.name));
        let names_it = |child: &&Table| {
            let sql = &child.definition.0;
            find(sql, b" REFERENCES ").is_some_and(|at| find(&sql[at..], name.as_bytes()).is_some())
        };
        children.iter().any(names_it)
    };
    // A column's default may name a sequence. The largest table's indexes take longest, so they start first.
    let mut tables: Vec<&Table> =
        catalog.tables.iter().filter(|table| !kept.tables.contains(&table.quoted())).collect();
    tables
        .sort_by_key(|table| (table.storage != Storage::Sequence, std::cmp::Reverse(table.bytes)));
    let mut indexes = Vec::new();
    for table in tables {
        let (name, mut sql) = (table.quoted(), table.definition.0.clone());
        if let Some(mut definition) = Definition::parse(&table.definition.0) {
            if session.flavor() == Flavor::Mysql {
                definition.inherit_collation();
            }
            let plain =
                table.storage == Storage::Transactional && !table.versioned && !table.generated;
            if plain
                && table.bytes >= LATE_INDEXES_FROM
                && !is_parent(table)
                && let Some(clauses) = definition.take_plain_indexes()
            {
                indexes.push((
                    name.clone(),
                    [format!("ALTER TABLE {name} ").as_bytes(), &clauses].concat(),
                ));
            }
            sql = definition.sql();
        }
        let using = format!("USE {};", quoted(&table.database));
        run(session, [using.as_bytes(), &sql].concat(), &format!("create table {name}")).await?;
    }
    Ok(indexes)
}
