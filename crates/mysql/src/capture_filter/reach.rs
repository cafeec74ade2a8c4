//! Which databases DML in statement format may change, as far as its event shows.

use crate::binlog::{Checksum, Event, QueryEvent};
use crate::changes::statement::{query_body, unicode_session};
use crate::lexer::Lexer;
use crate::sql::Cursor;

/// Whether the statement may change a database that `is_wanted` accepts. `database` is its default one, and `text` is
/// in Unicode. Without MySQL's list of databases, it misses what triggers, stored functions, views and foreign keys of
/// other databases do.
pub fn may_change(
    database: &str,
    text: &str,
    event: &Event,
    is_wanted: impl Fn(&str) -> bool,
) -> bool {
    match accessed(event) {
        Some(all) => all.iter().any(|one| is_wanted(one)),
        None => mentions(database, cursor(text, event), is_wanted),
    }
}

/// The databases of all tables that MySQL has opened for it, also for triggers and stored functions. It lists none if
/// there are more than 16, or if a foreign key refers to one of the tables. MariaDB never does.
pub(super) fn accessed(event: &Event) -> Option<Vec<String>> {
    // A checksum only lengthens the event's own text, which is not used.
    let body = query_body(event, Checksum::None).ok()??;
    let listed = QueryEvent::decode(&body).ok()?.session().ok()?.updated_databases;
    let is_complete = !listed.is_empty() && listed.iter().all(|name| !name.is_empty());
    is_complete
        .then(|| listed.iter().map(|name| String::from_utf8_lossy(name).into_owned()).collect())
}

/// Whether such a database is the default one, or qualifies a name.
pub(super) fn mentions(database: &str, sql: Cursor<'_>, is_wanted: impl Fn(&str) -> bool) -> bool {
    is_wanted(database)
        || names(sql).any(|(qualifier, _)| qualifier.is_some_and(|it| is_wanted(&it)))
}

/// The first table that DML changes, or the function that it calls, as `database.name`.
pub(super) fn target(database: &str, mut sql: Cursor<'_>) -> Option<String> {
    const BEFORE: &str =
        "INSERT|REPLACE|UPDATE|SELECT|DO|LOW_PRIORITY|HIGH_PRIORITY|DELAYED|IGNORE|INTO";
    sql.skip_prefix();
    if sql.is("DELETE") {
        sql.skip_past("FROM");
    } else if sql.is("LOAD|CREATE") {
        sql.skip_past("TABLE");
        sql.eat("IF NOT EXISTS");
    }
    while sql.eat(BEFORE) || sql.eat_symbol(b'(') {}
    let (own, name) = sql.qualified_name()?;
    Some(format!("{}.{name}", own.as_deref().unwrap_or(database)))
}

/// At the start of `text`, which is the statement of `event` in Unicode.
pub(super) fn cursor<'a>(text: &'a str, event: &Event) -> Cursor<'a> {
    let (session, flavor) = unicode_session(event);
    Cursor::new(Lexer::in_session(text.as_bytes(), &session, flavor))
}

/// Every word and quoted name from here on, with its qualifier.
pub(super) fn names(mut sql: Cursor<'_>) -> impl Iterator<Item = (Option<String>, String)> {
    std::iter::from_fn(move || {
        loop {
            if let Some(name) = sql.attempt(Cursor::qualified_name) {
                return Some(name);
            }
            sql.advance()?;
        }
    })
}
