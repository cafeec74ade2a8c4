//! What a server holds, apart from the rows of its tables.

use std::collections::BTreeSet;

use plimsoll_mysql::server::{Session, text};
use serde::{Deserialize, Serialize};

use super::accounts::GrantTable;
use super::definition::{Blob, Contents, show_create, unless_gone};
use super::privileges::{Grants, Readable, may_select};
use super::programs::Program;
use super::table::Table;
use super::{Error, SYSTEM_DATABASES, quoted};
use crate::time_zones::TimeZones;

/// The definitions of a server's objects.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct Catalog {
    /// Without the system's and `plimsoll`.
    pub databases: Vec<Database>,
    /// Also the replicated tables of the database `plimsoll`.
    pub tables: Vec<Table>,
    /// Routines, views, triggers and events, each kind in the order in which it must be created.
    pub programs: Vec<Program>,
    /// Accounts, roles and grants.
    pub accounts: Vec<GrantTable>,
    /// `None` from an older donor, or one that may not read them.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub time_zones: Option<TimeZones>,
    /// The definitions are MySQL 5.7's.
    #[serde(default)]
    pub is_mysql_5_7: bool,
}

#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct Database {
    pub name: String,
    /// Its default collation.
    pub collation: String,
    /// `CREATE DATABASE`.
    pub definition: Blob,
}

impl Database {
    /// Its definition without the comment by which MySQL shows a read-only schema, and whether it is one.
    pub(crate) fn split_read_only(&self) -> (&[u8], bool) {
        let writable = self.definition.0.strip_suffix(b" /* READ ONLY = 1 */");
        (writable.unwrap_or(&self.definition.0), writable.is_some())
    }
}

pub(super) async fn databases(
    session: &mut Session,
    contents: Contents,
    readable: &Readable,
) -> Result<Vec<Database>, Error> {
    // MariaDB lists foreign directories, such as lost+found, with this prefix.
    let sql = format!(
        "SELECT SCHEMA_NAME,DEFAULT_COLLATION_NAME FROM information_schema.SCHEMATA WHERE SCHEMA_NAME \
         NOT IN {SYSTEM_DATABASES} AND SCHEMA_NAME<>'plimsoll' AND SCHEMA_NAME NOT LIKE '#mysql50#%'"
    );
    let mut databases = Vec::new();
    for row in session.rows(sql).await? {
        let name = text(&row, 0);
        if !readable.has(&name) {
            continue;
        }
        let shown = show_create(session, "DATABASE", &quoted(&name), 1).await;
        let Some((_, definition)) = unless_gone(shown, contents)? else { continue };
        databases.push(Database { name, collation: text(&row, 1), definition });
    }
    Ok(databases)
}

/// Without these privileges a server omits objects from `information_schema`, and reports no error.
pub(super) async fn check_privileges(
    session: &mut Session,
    contents: Contents,
) -> Result<Readable, Error> {
    let needed: &[&str] = match contents {
        // `plimsoll doctor` says what a copy then lacks.
        _ if session.is_external() => &["SELECT"],
        Contents::Tables | Contents::ChangingTables => &["SELECT", "PROCESS"],
        Contents::Everything => &["SELECT", "PROCESS", "SHOW VIEW", "TRIGGER", "EVENT"],
    };
    let grants = Grants::read(session).await?;
    // A managed service revokes the right to write to its own schemas.
    let is_revoked = match session.is_external() {
        true => !grants.revoked_in("SELECT").is_empty(),
        false => grants.has_revokes(),
    };
    if !is_revoked && needed.iter().all(|privilege| grants.is_global(privilege)) {
        return Ok(Readable(None));
    }
    let wanted = session.wanted_database().filter(|_| contents != Contents::Everything);
    let Some(wanted) = wanted.map(str::to_owned) else {
        return Err(Error::Refused(format!(
            "to read a snapshot, the agent's account needs {} on *.*, without partial revokes",
            needed.join(", ")
        )));
    };
    if !may_select(session, &wanted).await? {
        return Err(Error::Refused(format!(
            "to read a snapshot, the agent's account needs SELECT on {}.*",
            quoted(&wanted)
        )));
    }
    // Its tables may refer to those of others, or be created like them.
    let mut only = BTreeSet::from([wanted]);
    let sql = format!(
        "SELECT SCHEMA_NAME FROM information_schema.SCHEMATA WHERE SCHEMA_NAME NOT IN {SYSTEM_DATABASES} \
         AND SCHEMA_NAME NOT LIKE '#mysql50#%'"
    );
    for row in session.rows(sql).await? {
        let name = text(&row, 0);
        if !only.contains(&name) && may_select(session, &name).await? {
            only.insert(name);
        }
    }
    Ok(Readable(Some(only)))
}
