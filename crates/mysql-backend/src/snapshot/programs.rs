//! Routines, views, triggers and events, with the session settings that they were created under.

use plimsoll_mysql::server::{Session, text};
use serde::{Deserialize, Serialize};

use super::catalog::{Blob, RELEASE, show_create};
use super::{Error, SYSTEM_DATABASES, quoted};

/// The kind of a [`Program`].
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
pub enum ProgramKind {
    /// A procedure, function, package or package body.
    Routine,
    /// A view.
    View,
    /// A trigger.
    Trigger,
    /// A scheduled event.
    Event,
}

/// A view or stored program.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct Program {
    /// Its kind.
    pub kind: ProgramKind,
    /// Its database.
    pub database: String,
    /// Its kind and name, for messages.
    pub label: String,
    /// The CREATE statement, in `charset`.
    pub definition: Blob,
    /// `sql_mode`.
    pub sql_mode: String,
    /// `character_set_client`.
    pub charset: String,
    /// `collation_connection`.
    pub collation: String,
    /// Its database's default collation at the time. A view has none.
    pub database_collation: Option<String>,
    /// An event's time zone.
    pub time_zone: Option<String>,
}

/// The warning that a view refers to a table, column or function that is gone.
const VIEW_INVALID: &str = "1356";

/// For each kind: the query for database, name and keyword, and its order.
const LISTS: [(ProgramKind, &str, &str); 4] = [
    (
        ProgramKind::Routine,
        "ROUTINE_SCHEMA,ROUTINE_NAME,ROUTINE_TYPE FROM information_schema.ROUTINES WHERE ROUTINE_SCHEMA",
        // A package comes before its body.
        "ROUTINE_TYPE",
    ),
    (
        ProgramKind::View,
        "TABLE_SCHEMA,TABLE_NAME,'VIEW' FROM information_schema.VIEWS WHERE TABLE_SCHEMA",
        "TABLE_NAME",
    ),
    (
        ProgramKind::Trigger,
        "TRIGGER_SCHEMA,TRIGGER_NAME,'TRIGGER' FROM information_schema.TRIGGERS WHERE TRIGGER_SCHEMA",
        "ACTION_ORDER",
    ),
    (
        ProgramKind::Event,
        "EVENT_SCHEMA,EVENT_NAME,'EVENT' FROM information_schema.EVENTS WHERE EVENT_SCHEMA",
        "EVENT_NAME",
    ),
];

/// No server would create an invalid view, and the log may still alter or drop it.
async fn check_view(session: &mut Session, name: &str) -> Result<(), Error> {
    let shown = session.execute(format!("SHOW CREATE VIEW {name}")).await;
    shown.map_err(|error| Error::reading(&format!("view {name}"), error))?;
    let warnings = session.rows(format!("SHOW WARNINGS;{RELEASE}")).await?;
    if warnings.iter().any(|warning| text(warning, 1) == VIEW_INVALID) {
        return Err(Error::Refused(format!(
            "view {name} refers to a table, column or function that does not exist: repair or drop it on the source"
        )));
    }
    Ok(())
}

pub(super) async fn read(session: &mut Session) -> Result<Vec<Program>, Error> {
    let mut programs = Vec::new();
    for (kind, list, order) in LISTS {
        let sql = format!("SELECT {list} NOT IN {SYSTEM_DATABASES} ORDER BY {order}");
        for listed in session.rows(sql).await? {
            let [database, name, keyword] = std::array::from_fn(|at| text(&listed, at));
            let name = format!("{}.{}", quoted(&database), quoted(&name));
            // The settings follow the statement; `sql_mode` and the time zone precede it.
            let at = match kind {
                ProgramKind::View => 1,
                ProgramKind::Routine | ProgramKind::Trigger => 2,
                ProgramKind::Event => 3,
            };
            let (row, definition) = show_create(session, &keyword, &name, at).await?;
            let stored = kind != ProgramKind::View;
            if !stored {
                check_view(session, &name).await?;
            }
            programs.push(Program {
                kind,
                database,
                label: format!("{} {name}", keyword.to_lowercase()),
                definition,
                sql_mode: if stored { text(&row, 1) } else { String::new() },
                charset: text(&row, at + 1),
                collation: text(&row, at + 2),
                database_collation: stored.then(|| text(&row, at + 3)),
                time_zone: (kind == ProgramKind::Event).then(|| text(&row, 2)),
            });
        }
    }
    Ok(programs)
}
