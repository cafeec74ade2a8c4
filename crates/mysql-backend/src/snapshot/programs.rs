//! Routines, views, triggers and events, with the session settings that they were created under.

use std::collections::BTreeMap;

use plimsoll_mysql::mysql_5_7;
use plimsoll_mysql::server::version::is_mysql_5_7;
use plimsoll_mysql::server::{Row, Session, quote, text};
use serde::{Deserialize, Serialize};

use super::definition::{Blob, RELEASE, show_create};
use super::privileges::unreadable_views;
use super::{Error, SYSTEM_DATABASES, quoted};

/// The kind of a [`Program`].
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
pub enum ProgramKind {
    /// A procedure, function, package or package body.
    Routine,
    View,
    Trigger,
    /// A scheduled event.
    Event,
}

/// A view or stored program.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct Program {
    pub kind: ProgramKind,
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
    /// A view that does not work at the donor.
    #[serde(default)]
    pub invalid: bool,
    /// A trigger's table.
    #[serde(default)]
    pub table: Option<String>,
}

impl Program {
    /// `database`.`name`.
    pub fn quoted(&self) -> &str {
        self.label.trim_start_matches(|letter| letter != '`')
    }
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

/// Each program's kind, and its database, name and keyword.
pub(crate) async fn list(session: &mut Session) -> Result<Vec<(ProgramKind, [String; 3])>, Error> {
    let mut all = Vec::new();
    for (kind, list, order) in LISTS {
        let sql = format!("SELECT {list} NOT IN {SYSTEM_DATABASES} ORDER BY {order}");
        let rows = session.rows(sql).await?;
        all.extend(rows.iter().map(|row| (kind, std::array::from_fn(|at| text(row, at)))));
    }
    Ok(all)
}

async fn is_invalid(session: &mut Session, view: &str) -> Result<bool, Error> {
    let shown = session.execute(format!("SHOW CREATE VIEW {view}")).await;
    shown.map_err(|error| Error::reading(&format!("view {view}"), error))?;
    let warnings = session.rows(format!("SHOW WARNINGS;{RELEASE}")).await?;
    Ok(warnings.iter().any(|warning| text(warning, 1) == VIEW_INVALID))
}

/// By database and trigger.
async fn trigger_tables(session: &mut Session) -> Result<BTreeMap<[String; 2], String>, Error> {
    let sql = format!(
        "SELECT TRIGGER_SCHEMA,TRIGGER_NAME,EVENT_OBJECT_TABLE FROM information_schema.TRIGGERS \
         WHERE TRIGGER_SCHEMA NOT IN {SYSTEM_DATABASES};{RELEASE}"
    );
    Ok(session
        .rows(sql)
        .await?
        .iter()
        .map(|row| ([text(row, 0), text(row, 1)], text(row, 2)))
        .collect())
}

/// In place of SHOW CREATE VIEW, which MySQL refuses if the view refers to a dropped database.
async fn listed_view(
    session: &mut Session,
    database: &str,
    name: &str,
) -> Result<Option<(Row, Blob)>, Error> {
    let sql = format!(
        "SELECT DEFINER,VIEW_DEFINITION,IF(LENGTH(VIEW_DEFINITION)=CHAR_LENGTH(VIEW_DEFINITION) \
         OR CHARACTER_SET_CLIENT LIKE 'utf8%',CHARACTER_SET_CLIENT,'utf8mb4'),COLLATION_CONNECTION,SECURITY_TYPE,CHECK_OPTION \
         FROM information_schema.VIEWS WHERE TABLE_SCHEMA={} AND TABLE_NAME={};{RELEASE}",
        quote(database),
        quote(name)
    );
    let row = session.row(sql).await?;
    let [definer, query, _, _, security, check] = std::array::from_fn(|at| text(&row, at));
    let Some((user, host)) = definer.rsplit_once('@') else { return Ok(None) };
    let [user, host, name] = [user, host, name].map(quoted);
    let check = if check == "NONE" { String::new() } else { format!(" WITH {check} CHECK OPTION") };
    let sql = format!(
        "CREATE DEFINER={user}@{host} SQL SECURITY {security} VIEW {name} AS {query}{check}"
    );
    Ok(Some((row, Blob(sql.into_bytes()))))
}

pub(super) async fn read(session: &mut Session) -> Result<Vec<Program>, Error> {
    let (mut programs, mut tables) = (Vec::new(), trigger_tables(session).await?);
    let unreadable = unreadable_views(session).await?;
    for (kind, [database, bare_name, keyword]) in list(session).await? {
        if kind == ProgramKind::View && unreadable.contains(&[database.clone(), bare_name.clone()])
        {
            continue;
        }
        let name = format!("{}.{}", quoted(&database), quoted(&bare_name));
        // The settings follow the statement; `sql_mode` and the time zone precede it.
        let at = match kind {
            ProgramKind::View => 1,
            ProgramKind::Routine | ProgramKind::Trigger => 2,
            ProgramKind::Event => 3,
        };
        let ((row, definition), invalid) = match show_create(session, &keyword, &name, at).await {
            Err(gone @ Error::Changed(_)) if kind == ProgramKind::View => {
                (listed_view(session, &database, &bare_name).await?.ok_or(gone)?, true)
            }
            shown => (shown?, kind == ProgramKind::View && is_invalid(session, &name).await?),
        };
        let stored = kind != ProgramKind::View;
        let table = match kind {
            ProgramKind::Trigger => tables.remove(&[database.clone(), bare_name]),
            _ => None,
        };
        programs.push(Program {
            invalid,
            table,
            kind,
            database,
            label: format!("{} {name}", keyword.to_lowercase()),
            definition,
            sql_mode: match text(&row, 1) {
                _ if !stored => String::new(),
                modes if is_mysql_5_7(session.flavor(), session.version()) => {
                    mysql_5_7::without_removed_modes(&modes)
                }
                modes => modes,
            },
            charset: text(&row, at + 1),
            collation: text(&row, at + 2),
            database_collation: stored.then(|| text(&row, at + 3)),
            time_zone: (kind == ProgramKind::Event).then(|| text(&row, 2)),
        });
    }
    Ok(programs)
}
