//! Accounts, roles and grants, as the rows of the grant tables.
//!
//! Unlike SHOW GRANTS, the rows can be loaded whatever password policy is in force, and whether or not the objects
//! that they name exist.

use plimsoll_mysql::server::version::is_mysql_5_7;
use plimsoll_mysql::server::{Flavor, Session, text};
use serde::{Deserialize, Serialize};

use super::definition::Blob;
use super::{Error, quoted};

const SINCE_MYSQL_8: [&str; 4] =
    ["global_grants", "role_edges", "default_roles", "password_history"];

/// The rows of one table of the database `mysql`.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct GrantTable {
    pub name: String,
    /// Its columns, which differ between versions.
    pub columns: Vec<String>,
    pub rows: Vec<Vec<Option<Blob>>>,
}

/// The grant tables of a flavor. The first has one row for each account and role.
pub fn grant_tables(flavor: Flavor) -> Vec<&'static str> {
    let own: &[&str] = match flavor {
        Flavor::Mariadb => &["global_priv", "roles_mapping"],
        Flavor::Mysql => {
            &["user", "global_grants", "role_edges", "default_roles", "password_history"]
        }
    };
    [own, &["db", "tables_priv", "columns_priv", "procs_priv", "proxies_priv"]].concat()
}

impl GrantTable {
    /// The columns that the session's server has in this table.
    pub(crate) async fn columns_of(
        session: &mut Session,
        table: &str,
    ) -> Result<Vec<String>, Error> {
        let rows = session.rows(format!("SHOW COLUMNS FROM mysql.{}", quoted(table))).await?;
        Ok(rows.iter().map(|row| text(row, 0)).collect())
    }
}

/// `session` is outside the snapshot, so that each statement sees the overrides that are in force while it runs.
pub(super) async fn read(session: &mut Session) -> Result<Vec<GrantTable>, Error> {
    let mut tables = Vec::new();
    for name in grant_tables(session.flavor()) {
        if is_mysql_5_7(session.flavor(), session.version()) && SINCE_MYSQL_8.contains(&name) {
            tables.push(GrantTable {
                name: name.to_owned(),
                columns: Vec::new(),
                rows: Vec::new(),
            });
            continue;
        }
        let columns = GrantTable::columns_of(session, name).await?;
        let list: Vec<String> = columns.iter().map(|column| quoted(column)).collect();
        let overrides = match session.is_external() {
            true => "0",
            false => "(SELECT COUNT(*) FROM plimsoll.intent WHERE id>1)",
        };
        let sql = format!("SELECT {},{overrides} FROM mysql.{name}", list.join(","));
        let mut rows = Vec::new();
        for mut row in session.rows(sql).await? {
            if row.pop().flatten().as_deref() != Some(b"0") {
                let why = "the applier had changed an account for one of its statements";
                return Err(Error::Changed(why.to_owned()));
            }
            rows.push(row.into_iter().map(|value| value.map(Blob)).collect());
        }
        tables.push(GrantTable { name: name.to_owned(), columns, rows });
    }
    Ok(tables)
}
