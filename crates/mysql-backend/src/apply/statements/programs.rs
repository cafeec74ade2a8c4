//! Reads the server's stored programs and views, a database at a time and only when a statement may use them.

use std::collections::BTreeSet;

use plimsoll_mysql::server::{Error, Session, quote, text};

use super::Summary;
use super::reach::{self, Catalog, Kind, Program, Programs, key};

/// Each selects name, body, definer and SQL SECURITY, and ends with the column of the database.
const QUERIES: [(Kind, &str); 3] = [
    (
        Kind::Trigger,
        "SELECT EVENT_OBJECT_TABLE,ACTION_STATEMENT,DEFINER,'DEFINER' \
         FROM information_schema.TRIGGERS WHERE EVENT_OBJECT_SCHEMA",
    ),
    (
        Kind::Routine,
        "SELECT ROUTINE_NAME,ROUTINE_DEFINITION,DEFINER,SECURITY_TYPE \
         FROM information_schema.ROUTINES WHERE ROUTINE_SCHEMA",
    ),
    (
        Kind::View,
        "SELECT TABLE_NAME,VIEW_DEFINITION,DEFINER,SECURITY_TYPE \
         FROM information_schema.VIEWS WHERE TABLE_SCHEMA",
    ),
];

/// Valid until the next DDL.
#[derive(Debug, Default)]
pub struct StoredPrograms {
    databases: Vec<String>,
    catalog: Catalog,
}

impl StoredPrograms {
    /// The definers as which the statements may write, as `user@host`.
    pub(crate) async fn definers(
        &mut self,
        session: &mut Session,
        statements: &Summary,
    ) -> Result<BTreeSet<String>, Error> {
        if self.databases.is_empty() {
            let rows = session.rows("SELECT SCHEMA_NAME FROM information_schema.SCHEMATA").await?;
            self.databases = rows.iter().map(|row| text(row, 0)).collect();
            self.catalog = self.databases.iter().map(|name| (key(name.as_bytes()), None)).collect();
        }
        loop {
            let unread = match reach::definers(&self.catalog, statements) {
                Ok(definers) => return Ok(definers),
                Err(unread) => unread,
            };
            let mut programs = Programs::new();
            for database in self.databases.iter().filter(|name| key(name.as_bytes()) == unread) {
                read(session, database, &mut programs).await?;
            }
            self.catalog.insert(unread, Some(programs));
        }
    }
}

async fn read(session: &mut Session, database: &str, into: &mut Programs) -> Result<(), Error> {
    for (kind, query) in QUERIES {
        for row in session.rows(format!("{query}={}", quote(database))).await? {
            let definer = (text(&row, 3) == "DEFINER").then(|| text(&row, 2));
            let program = Program::new(kind, definer, &text(&row, 1));
            into.entry(key(text(&row, 0).as_bytes())).or_default().push(program);
        }
    }
    Ok(())
}
