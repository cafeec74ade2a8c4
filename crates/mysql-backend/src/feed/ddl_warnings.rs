//! Warns of DDL after which a reader's copy of a table is no longer right, and stops at DDL that would deliver an excluded column. Pure.

use plimsoll_node::explain::Code;
use wal::Lsn;

use super::pattern::Pattern;
use super::select::Entry;
use super::{Error, ExcludedColumns, Tables, Warning};
use crate::catalog::TableName;
use crate::schema::{Ddl, Effect};

/// Each selected table that the DDL gives a new name, with its first name. A swap goes through a third name.
fn moved<'a>(ddl: &'a Ddl, tables: &Tables) -> Vec<(&'a TableName, &'a TableName)> {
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
    moved.retain(|(new, _)| tables.wants_name(&new.0, &new.1));
    moved
}

/// For a JSON feed. The target of SQL output runs the statement itself.
pub(super) fn of(ddl: &Ddl, lsn: Lsn, tables: &Tables) -> Option<Warning> {
    let selected = |table: &&TableName| tables.wants_name(&table.0, &table.1);
    let mut changed: Vec<&TableName> = match ddl.changes_rows {
        true => ddl.tables.iter().filter(selected).collect(),
        false => moved(ddl, tables)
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

/// Fails if the values of an excluded column would come under a name that is not excluded. `has_rows`: the DDL is a
/// CREATE TABLE ... SELECT.
pub(super) fn check_excluded(
    ddl: &Ddl,
    has_rows: bool,
    lsn: Lsn,
    tables: &Tables,
    excluded: &ExcludedColumns,
) -> Result<(), Error> {
    let (mut moved, selected) =
        (moved(ddl, tables), |table: &&TableName| tables.wants_name(&table.0, &table.1));
    let mut exposed = Vec::new();
    let mut delivers =
        |table: &TableName, column: &str| exposed.push(format!("{}.{column}", text(table)));
    let hides = |table: &TableName, column: &str| {
        excluded.of(&table.0, &table.1).iter().any(|pattern| pattern.matches_in_any_case(column))
    };
    match (&ddl.effect, ddl.tables.first().filter(selected)) {
        (Effect::CreateLike(original), Some(copy)) => moved.push((copy, original)),
        // The binlog does not say what a new table is filled from. Tools for online schema changes put the original's
        // name into that of their copy.
        (Effect::Create(columns), Some(table)) => {
            let is_copy = |original: &Entry| has_rows || original.is_within(&table.0, &table.1);
            for column in columns.iter().filter_map(|it| it.new.as_ref()) {
                let is_named = |pattern: &Pattern| {
                    pattern.as_str() != "*" && pattern.matches_in_any_case(column)
                };
                if excluded.0.iter().any(|(entry, pattern)| is_copy(entry) && is_named(pattern))
                    && !hides(table, column)
                {
                    delivers(table, column);
                }
            }
        }
        (Effect::Alter { columns, .. }, Some(table)) => {
            for (old, new) in columns.iter().filter_map(|it| it.old.as_ref().zip(it.new.as_ref())) {
                if hides(table, old) && !hides(table, new) {
                    delivers(table, new);
                }
            }
        }
        _ => {}
    }
    for (new, old) in moved {
        for column in excluded.of(&old.0, &old.1) {
            if !hides(new, column.as_str()) {
                delivers(new, column.as_str());
            }
        }
    }
    if exposed.is_empty() {
        Ok(())
    } else {
        Err(Error::Exposed { lsn, columns: exposed.join(",") })
    }
}

fn text((database, name): &TableName) -> String {
    format!("{database}.{name}")
}
