//! A database's views and stored programs, as far as the account may see them.

use plimsoll_mysql::server::{Error, Session, quote, text};

use crate::snapshot::{hides_in, quoted};

/// In place of a keyword: the account may miss objects, because it lacks the privilege that the row names.
pub const HIDDEN: &str = "HIDDEN";

/// For each kind: the query for its keyword and name, the column of `SHOW CREATE` with the statement, and the
/// privilege without which the server lists none. SELECT lists a view, but does not show its definition.
const KINDS: [(&str, usize, Option<&str>); 4] = [
    (
        "'VIEW',TABLE_NAME FROM information_schema.TABLES WHERE TABLE_TYPE='VIEW' AND TABLE_SCHEMA",
        1,
        None,
    ),
    (
        "ROUTINE_TYPE,ROUTINE_NAME FROM information_schema.ROUTINES WHERE ROUTINE_SCHEMA",
        2,
        Some("SELECT"),
    ),
    (
        "'TRIGGER',TRIGGER_NAME FROM information_schema.TRIGGERS WHERE TRIGGER_SCHEMA",
        2,
        Some("TRIGGER"),
    ),
    ("'EVENT',EVENT_NAME FROM information_schema.EVENTS WHERE EVENT_SCHEMA", 3, Some("EVENT")),
];

/// The rows for [`super::Question::Objects`].
pub(super) async fn read(session: &mut Session, database: &str) -> Result<Vec<Vec<String>>, Error> {
    let mut all = Vec::new();
    for (list, column, privilege) in KINDS {
        let sql = format!("SELECT {list}={} ORDER BY 1,2", quote(database));
        let listed = unless_refused(session.catalog_rows(sql).await)?;
        if let Some(privilege) = privilege
            && (listed.is_none() || hides_in(session, privilege, database).await?)
        {
            all.push(vec![HIDDEN.to_owned(), privilege.to_owned(), String::new()]);
        }
        for row in listed.unwrap_or_default() {
            let (keyword, name) = (text(&row, 0), text(&row, 1));
            let show = format!("SHOW CREATE {keyword} {}.{}", quoted(database), quoted(&name));
            let shown = unless_refused(session.row(show).await)?.unwrap_or_default();
            all.push(vec![keyword, name, text(&shown, column)]);
        }
    }
    Ok(all)
}

fn unless_refused<T>(answer: Result<T, Error>) -> Result<Option<T>, Error> {
    match answer {
        Err(error) if error.number().is_some() => Ok(None),
        answer => answer.map(Some),
    }
}
