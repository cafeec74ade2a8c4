//! Tables and events that replication has trouble with.

use std::collections::HashSet;

use plimsoll_mysql::server::{Error, Row, Session, text};

use super::super::facts::Listing;

/// Schemas that are local to each server.
const OWN: &str = "'mysql', 'information_schema', 'performance_schema', 'sys', 'plimsoll'";

/// The tables without a primary key, and the non-transactional ones. MariaDB would join these views by comparing
/// every pair of rows. It reads these columns from the `.frm` files; for `TABLE_CONSTRAINTS` it would open each table
/// in its engine, and evict the application's tables from the caches.
pub(super) async fn troublesome(session: &mut Session) -> Result<[Listing; 2], Error> {
    let name = |row: &Row| (text(row, 0), text(row, 1));
    let tables = format!(
        "SELECT TABLE_SCHEMA, TABLE_NAME, ENGINE FROM information_schema.TABLES \
         WHERE TABLE_TYPE = 'BASE TABLE' AND TABLE_SCHEMA NOT IN ({OWN}) ORDER BY 1, 2"
    );
    let tables = session.catalog_rows(tables).await?;
    let keys = format!(
        "SELECT TABLE_SCHEMA, TABLE_NAME FROM information_schema.STATISTICS \
         WHERE INDEX_NAME = 'PRIMARY' AND SEQ_IN_INDEX = 1 AND TABLE_SCHEMA NOT IN ({OWN})"
    );
    let with_key: HashSet<_> = session.catalog_rows(keys).await?.iter().map(name).collect();
    let engines =
        "SELECT ENGINE FROM information_schema.ENGINES WHERE COALESCE(TRANSACTIONS, 'NO') <> 'YES'";
    let engines: Vec<String> =
        session.rows(engines).await?.iter().map(|row| text(row, 0)).collect();

    let (mut without_key, mut not_transactional) = (Vec::new(), Vec::new());
    for row in &tables {
        let (table, engine) = (name(row), text(row, 2));
        if !with_key.contains(&table) {
            without_key.push(format!("{}.{}", table.0, table.1));
        }
        if engines.iter().any(|one| one.eq_ignore_ascii_case(&engine)) {
            not_transactional.push(format!("{}.{} ({engine})", table.0, table.1));
        }
    }
    Ok([without_key, not_transactional].map(Listing::of))
}

/// Enabled events whose definer is one of `writers`, or the agent's account.
pub(super) async fn events(
    session: &mut Session,
    writers: &[String],
    own: &str,
) -> Result<Listing, Error> {
    let sql = "SELECT CONCAT(EVENT_SCHEMA, '.', EVENT_NAME), DEFINER FROM information_schema.EVENTS \
               WHERE STATUS = 'ENABLED' ORDER BY 1";
    let rows = session.rows(sql).await?;
    let privileged = |definer: &str| {
        let (user, host) = definer.rsplit_once('@').unwrap_or((definer, "%"));
        let grantee = format!("'{user}'@'{host}'");
        grantee == own || writers.contains(&grantee)
    };
    let found = rows.iter().filter(|row| privileged(&text(row, 1)));
    Ok(Listing::of(found.map(|row| text(row, 0)).collect()))
}
