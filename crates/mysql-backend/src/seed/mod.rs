//! Replaces the contents of a replica's server with a snapshot.

use plimsoll_mysql::server::{self, Session, text};

/// The databases whose contents seeding would destroy: those with a table, view, routine or event.
///
/// # Errors
/// As [`Session::rows`].
pub async fn user_data(session: &mut Session) -> Result<Vec<String>, server::Error> {
    let used = [("TABLE", "TABLES"), ("ROUTINE", "ROUTINES"), ("EVENT", "EVENTS")];
    let mut names = Vec::new();
    for (prefix, view) in used {
        let sql = format!(
            "SELECT DISTINCT BINARY {prefix}_SCHEMA FROM information_schema.{view} WHERE {prefix}_SCHEMA \
             NOT IN ('mysql','sys','information_schema','performance_schema','plimsoll')"
        );
        names.extend(session.rows(sql).await?.iter().map(|row| text(row, 0)));
    }
    names.sort();
    names.dedup();
    Ok(names)
}
