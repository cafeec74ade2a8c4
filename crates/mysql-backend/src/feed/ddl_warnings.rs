//! Warns of DDL after which a reader's copy of a table is no longer right, and stops at DDL that would deliver an excluded column. Pure.

use plimsoll_node::explain::Code;
use wal::Lsn;

use super::{Error, ExcludedColumns, Tables, Warning};
use crate::apply::sql::effect::{Ddl, Effect, TableName};

/// For a JSON feed with these filters. The target of SQL output runs the statement itself.
pub(super) fn of(
    ddl: &Ddl,
    lsn: Lsn,
    tables: &Tables,
    excluded: &ExcludedColumns,
) -> Result<Vec<Warning>, Error> {
    let selected = |table: &&TableName| tables.wants_name(&table.0, &table.1);
    let renames = match ddl.effect {
        Effect::Rename | Effect::Alter { renames: true, .. } => ddl.tables.as_chunks::<2>().0,
        _ => &[],
    };
    // Each table's last name, and its first one. A swap goes through a third name.
    let mut moved: Vec<(&TableName, &TableName)> = Vec::new();
    for [old, new] in renames {
        match moved.iter_mut().find(|(name, _)| *name == old) {
            Some((name, _)) => *name = new,
            None => moved.push((new, old)),
        }
    }
    moved.retain(|(new, _)| selected(new));

    let mut changed: Vec<&TableName> = match ddl.changes_rows {
        true => ddl.tables.iter().filter(selected).collect(),
        false => moved.iter().filter(|(_, old)| !selected(old)).map(|(new, _)| *new).collect(),
    };
    changed.dedup();
    let mut warnings = Vec::new();
    if !changed.is_empty() {
        let names: Vec<_> = changed.iter().map(|table| text(table)).collect();
        let message = format!(
            "the DDL at LSN {lsn} may have changed the rows of {}, and the feed has no lines for them. \
             Read them again with --snapshot-tables",
            names.join(", ")
        );
        warnings.push(Warning::new(Code::FEED_UNLOGGED, message, changed.into_iter().cloned()));
    }

    let mut exposed = Vec::new();
    let mut delivers =
        |table: &TableName, column: &str| exposed.push(format!("{}.{column}", text(table)));
    let hides = |table: &TableName, column: &str| {
        excluded.of(&table.0, &table.1).iter().any(|pattern| pattern.matches_in_any_case(column))
    };
    match (&ddl.effect, ddl.tables.first().filter(selected)) {
        (Effect::CreateLike(original), Some(copy)) => moved.push((copy, original)),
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
        Ok(warnings)
    } else {
        Err(Error::Exposed { lsn, columns: exposed.join(",") })
    }
}

fn text((database, name): &TableName) -> String {
    format!("{database}.{name}")
}
