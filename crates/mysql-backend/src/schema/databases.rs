//! CREATE, ALTER and DROP DATABASE. `None` means that the statement is not understood.

use super::collated::Collated;
use super::collation::{self, Clause};
use super::edit::Edit;
use super::parse::{Cursor, charset_clause};
use super::session::Session;
use super::{Doubt, is_system_database};

pub fn create(
    edit: &mut Edit<'_>,
    session: &Session,
    sql: &mut Cursor<'_>,
    replace: bool,
) -> Option<()> {
    let if_not_exists = sql.eat("IF NOT EXISTS");
    let name = session.fold(&sql.name()?);
    if replace {
        remove(edit, session, &name);
    }
    if !(if_not_exists && edit.schema.context.databases.contains_key(&name)) {
        let server = &session.server_collation;
        set_default(edit, name, collation::of_options(session, &clauses(sql), server, server));
    }
    Some(())
}

pub fn alter(edit: &mut Edit<'_>, session: &Session, sql: &mut Cursor<'_>) -> Option<()> {
    let is_known = |name: String| edit.schema.context.databases.contains_key(&session.fold(&name));
    let unnamed = sql.is_any(&["DEFAULT", "CHARACTER", "CHAR", "COLLATE", "READ"])
        || sql.is("CHARSET DEFAULT") && !sql.clone().name().is_some_and(is_known)
        || sql.is_any(&["CHARSET", "COMMENT", "ENCRYPTION"])
            && !sql.ahead().is_any(&["DEFAULT", "CHARACTER", "CHAR", "CHARSET", "COLLATE"]);
    let name = session.fold(&if unnamed { session.database.clone() } else { sql.name()? });
    // This renames the database.
    if sql.is("UPGRADE") {
        return None;
    }
    let (clauses, current) = (clauses(sql), Collated::of_database(&edit.schema.context, &name));
    if !clauses.is_empty() {
        let new = collation::of_options(session, &clauses, &current, &session.server_collation);
        set_default(edit, name, new);
    }
    Some(())
}

pub fn drop(edit: &mut Edit<'_>, session: &Session, sql: &mut Cursor<'_>) -> Option<()> {
    sql.eat("IF EXISTS");
    remove(edit, session, &session.fold(&sql.name()?));
    Some(())
}

fn remove(edit: &mut Edit<'_>, session: &Session, database: &str) {
    if session.error != 0 {
        let reason = format!("dropping database {database} ended with error {}", session.error);
        edit.make_stale_where(|table| table.name.database == database, Doubt::Columns, &reason);
        return edit.set_incomplete(reason);
    }
    for name in edit.names_where(|table| table.name.database == database) {
        edit.remove(&name);
    }
    edit.schema.context.databases.remove(database);
    edit.schema.context.collations.remove(database);
    edit.schema.context.views.retain(|view| view.database != database);
}

fn set_default(edit: &mut Edit<'_>, database: String, Collated { charset, collation }: Collated) {
    if !is_system_database(&database) {
        let context = &mut edit.schema.context;
        context.collations.remove(&database);
        context.collations.extend(collation.map(|collation| (database.clone(), collation)));
        context.databases.insert(database, charset);
    }
}

/// Those among the options.
fn clauses(sql: &mut Cursor<'_>) -> Vec<Clause> {
    let mut clauses = Vec::new();
    while !sql.at_end() {
        match sql.attempt(charset_clause) {
            Some(clause) => clauses.push(clause),
            None => _ = sql.advance(),
        }
    }
    clauses
}
