//! The statements that add a foreign key, and check the existing rows against it. Pure.

use super::steps::{Original, Step};
use crate::layout::names::{self, quoted};
use crate::schema::{Action, ForeignKey};

fn action(action: Action) -> &'static str {
    match action {
        Action::Restrict => "NO ACTION",
        Action::Cascade => "CASCADE",
        Action::SetNull => "SET NULL",
    }
}

/// The first step gives a key that checks new rows, even if the second fails. `parent` is `None` without a copy.
pub(super) fn steps(
    child: Original<'_>,
    key: &ForeignKey,
    parent: Option<&Original<'_>>,
) -> (Step, Step) {
    let (table, name) = (child.layout.quoted(), quoted(&names::table(&key.name)));
    let add = clause(child, key, parent)
        .map(|clause| format!("ALTER TABLE {table} ADD CONSTRAINT {name} {clause} NOT VALID"));
    let validate = Ok(format!("ALTER TABLE {table} VALIDATE CONSTRAINT {name}"));
    (
        child.step("foreign keys", &key.name, add),
        child.step(
            "validation of foreign keys, which check only new rows until then",
            &key.name,
            validate,
        ),
    )
}

fn clause(
    child: Original<'_>,
    key: &ForeignKey,
    parent: Option<&Original<'_>>,
) -> Result<String, String> {
    let parent = parent.ok_or_else(|| format!("its parent {} is not copied", key.parent))?;
    if child.table.versioned || parent.table.versioned {
        return Err("a system-versioned table includes its history rows".to_owned());
    }
    let columns = child.positions(&key.columns).zip(parent.positions(&key.parent_columns));
    let (own, theirs) = columns.ok_or("one of its columns does not exist")?;
    // On PostgreSQL, Django deletes and loads rows in an order that relies on this.
    let timing = if child.is_djangos { " DEFERRABLE INITIALLY DEFERRED" } else { "" };
    Ok(format!(
        "FOREIGN KEY ({}) REFERENCES {} ({}) ON DELETE {} ON UPDATE {}{timing}",
        child.layout.list(own),
        parent.layout.quoted(),
        parent.layout.list(theirs),
        action(key.on_delete),
        action(key.on_update)
    ))
}
