//! Warns of DDL after which a reader's copy of a table is no longer right. Pure.

use plimsoll_node::explain::Code;
use wal::Lsn;

use super::{Tables, Warning};
use crate::catalog::TableName;
use crate::schema::{Ddl, Effect};

/// Each selected table that the DDL gives a new name, with its first name. A swap goes through a third name.
pub(super) fn moved_to<'a>(
    ddl: &'a Ddl,
    selected: &dyn Fn(&TableName) -> bool,
) -> Vec<(&'a TableName, &'a TableName)> {
    let step = match ddl.effect {
        Effect::Rename => 2,
        // It may have several RENAME clauses, of which the last counts.
        Effect::Alter { renames: true, .. } => 1,
        _ => return Vec::new(),
    };
    let mut moved: Vec<(&TableName, &TableName)> = Vec::new();
    for [old, new] in ddl.tables.array_windows::<2>().step_by(step) {
        match moved.iter_mut().find(|(name, _)| *name == old) {
            Some((name, _)) => *name = new,
            None => moved.push((new, old)),
        }
    }
    moved.retain(|(new, _)| selected(new));
    moved
}

/// For a JSON feed. The target of SQL output runs the statement itself.
pub(super) fn of(ddl: &Ddl, lsn: Lsn, tables: &Tables) -> Option<Warning> {
    let selected = |table: &&TableName| tables.wants_name(&table.0, &table.1);
    let mut changed: Vec<&TableName> = match ddl.changes_rows {
        true => ddl.tables.iter().filter(selected).collect(),
        false => moved_to(ddl, &|table| selected(&table))
            .iter()
            .filter(|(_, old)| !selected(old))
            .map(|(new, _)| *new)
            .collect(),
    };
    changed.dedup();
    changed.first()?;
    let names: Vec<_> = changed.iter().map(|table| text(table)).collect();
    let message = format!(
        "the DDL at LSN {lsn} may have changed the rows of {}, and the feed has no lines for them. \
         Read them again with --snapshot-tables",
        names.join(", ")
    );
    Some(Warning::new(Code::FEED_UNLOGGED, message, changed.into_iter().cloned()))
}

pub(super) fn text((database, name): &TableName) -> String {
    format!("{database}.{name}")
}
