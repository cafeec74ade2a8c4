//! The tables whose earlier rows cannot be delivered if a log begins in the past.
//!
//! A server shows only its present definitions, so the log has the first ones after its backlog. They hold for the backlog
//! too, unless DDL lies in between. That DDL may have changed columns, and may have dropped a key that cascaded.

use std::collections::BTreeSet;

use wal::{LogReader, Lsn};

use super::ahead::{Ahead, Later};
use crate::feed::Tables;
use crate::schema::{TableName, is_system_database};

/// Those of `tables` that `read_again` lacks. `None` until the log has definitions. Blocks its thread.
pub fn redefined_in_backlog(
    log: &LogReader,
    tables: &Tables,
    read_again: Option<&Tables>,
) -> Option<BTreeSet<TableName>> {
    let is_in = |list: &Tables, table: &TableName| list.wants_name(&table.database, &table.name);
    let mut ahead = Ahead::new(log.clone());
    let recorded = ahead.recorded(Lsn::FIRST)?;
    let children = Vec::from_iter(recorded.children().into_iter().filter(|it| is_in(tables, it)));
    // The tables that take part in a cascade to a selected one.
    let (mut linked, mut open) = (BTreeSet::new(), children.clone());
    while let Some(name) = open.pop() {
        if linked.insert(name.clone()) {
            let keys = recorded.get(&name).into_iter().flat_map(|table| &table.foreign_keys);
            open.extend(keys.filter(|key| key.cascades()).map(|key| key.parent.clone()));
        }
    }
    let mut changed: BTreeSet<TableName> = recorded.names().chain(&linked).cloned().collect();
    changed.extend(ahead.dropped().filter_map(|(database, table)| {
        Some(TableName { database: database.to_owned(), name: table?.to_owned() })
    }));
    // It has read no further than the definitions.
    changed.retain(|name| ahead.changes(name, ahead.end()).iter().any(|it| it.1 != Later::Created));
    if !changed.is_disjoint(&linked) {
        // A feed describes all cascades or none.
        changed.extend(children);
    }
    changed.retain(|name| {
        is_in(tables, name)
            && !read_again.is_some_and(|list| is_in(list, name))
            && !is_system_database(&name.database)
    });
    Some(changed)
}
