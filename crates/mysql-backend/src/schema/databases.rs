//! CREATE, ALTER and DROP DATABASE. `None` means that the statement is not understood.

use super::edit::Edit;
use super::parse::{Cursor, charset_option};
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
        let charset = charset(session, sql).unwrap_or_else(|| session.server_charset.to_owned());
        set_charset(edit, name, charset);
    }
    Some(())
}

pub fn alter(edit: &mut Edit<'_>, session: &Session, sql: &mut Cursor<'_>) -> Option<()> {
    let unnamed = sql.is_any(&["DEFAULT", "CHARACTER", "CHAR", "COLLATE", "READ"])
        || sql.is_any(&["CHARSET", "COMMENT", "ENCRYPTION"])
            && !sql.ahead().is_any(&["DEFAULT", "CHARACTER", "CHAR", "CHARSET", "COLLATE"]);
    let name = session.fold(&if unnamed { session.database.clone() } else { sql.name()? });
    // This renames the database.
    if sql.is("UPGRADE") {
        return None;
    }
    if let Some(charset) = charset(session, sql) {
        set_charset(edit, name, charset);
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
    edit.schema.context.views.retain(|view| view.database != database);
}

fn set_charset(edit: &mut Edit<'_>, database: String, charset: String) {
    if !is_system_database(&database) {
        edit.schema.context.databases.insert(database, charset);
    }
}

/// The character set that the options name.
fn charset(session: &Session, sql: &mut Cursor<'_>) -> Option<String> {
    let mut charset = None;
    while !sql.at_end() {
        if sql.attempt(|sql| charset_option(sql, &mut charset)).is_none() {
            sql.advance();
        }
    }
    charset.map(|name| if name == "default" { session.server_charset.to_owned() } else { name })
}
