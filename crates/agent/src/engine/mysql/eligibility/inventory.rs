//! The names of a server's schemas, tables and accounts. Listing them opens no application table.

use std::collections::BTreeSet;
use std::fmt;
use std::time::Duration;

use plimsoll_mysql::server::{Error, Session, text};
use plimsoll_mysql_backend::seed::is_installation_account;
use serde::{Deserialize, Serialize};
use wal::{LogPoint, Lsn};

/// A replica that lags by more records is compared when it has come nearer, to bound the search for DDL.
/// Also more than an applier can be ahead of the position that it last reported.
pub(super) const NEAR: u64 = 20_000;
/// Objects of each kind that are listed (I14). A kind with more is left out of the comparison.
const KIND_MAX: usize = 100_000;
const SYSTEM_SCHEMAS: &str = "('mysql','sys','information_schema','performance_schema','plimsoll')";
/// SELECT command denied.
const DENIED: u16 = 1142;

#[derive(Debug, Clone, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
pub(super) enum Object {
    Schema(String),
    /// Schema and name of a table, view or sequence.
    Table(String, String),
    /// User and host of an account or role.
    Account(String, String),
}

pub(super) type Objects = BTreeSet<Object>;

impl Object {
    pub fn is_table(&self) -> bool {
        matches!(self, Object::Table(..))
    }

    pub fn is_account(&self) -> bool {
        matches!(self, Object::Account(..))
    }

    /// Whether it belongs to the installation on `hostname`, so that other servers need not have it.
    pub fn is_local(&self, agent: &str, hostname: &str) -> bool {
        match self {
            // Installers create `test`; tables in it are compared. MariaDB lists foreign folders.
            Object::Schema(name) => name == "test" || name.starts_with("#mysql50#"),
            Object::Table(schema, name) => schema.starts_with("#mysql50#") || name.contains("#sql"),
            Object::Account(user, host) => {
                ["", "PUBLIC", agent].contains(&user.as_str())
                    || is_installation_account(user, host, hostname)
            }
        }
    }
}

impl fmt::Display for Object {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Object::Schema(name) => write!(f, "schema `{name}`"),
            Object::Table(schema, name) => write!(f, "table `{schema}`.`{name}`"),
            Object::Account(user, host) => write!(f, "account '{user}'@'{host}'"),
        }
    }
}

/// The source's objects, listed between two records of the log.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct Inventory {
    /// Random: tells one inventory from the next.
    pub id: u32,
    /// All DDL up to this record is reflected.
    pub(super) from: Lsn,
    /// No DDL after this committed record is reflected.
    pub(super) through: LogPoint,
    pub(super) objects: Objects,
    /// Objects for which these bounds may not hold, because running DDL named them.
    pub(super) changing: Objects,
    /// A recent checksum of the time zone tables, to which the bounds do not apply. `None` from an older agent.
    #[serde(default)]
    pub(super) time_zones: Option<String>,
}

/// One server's objects.
#[derive(Default)]
pub(super) struct Listing {
    pub objects: Objects,
    /// A sample of each kind that could not be listed.
    skipped: Vec<Object>,
}

impl Listing {
    pub async fn read(session: &mut Session) -> Result<Listing, Error> {
        let schemas = "SCHEMA_NAME FROM information_schema.SCHEMATA WHERE SCHEMA_NAME";
        let tables = "TABLE_SCHEMA, TABLE_NAME FROM information_schema.TABLES WHERE TABLE_SCHEMA";
        let [schemas, tables] =
            [schemas, tables].map(|sql| format!("{sql} NOT IN {SYSTEM_SCHEMAS}"));
        let mut listing = Listing::default();
        listing.add(session, &schemas, |name, _| Object::Schema(name)).await?;
        listing.add(session, &tables, Object::Table).await?;
        listing.add(session, "User, Host FROM mysql.user", Object::Account).await?;
        Ok(listing)
    }

    async fn add(
        &mut self,
        session: &mut Session,
        select: &str,
        kind: fn(String, String) -> Object,
    ) -> Result<(), Error> {
        match session.rows(format!("SELECT {select} LIMIT {}", KIND_MAX + 1)).await {
            Ok(rows) if rows.len() <= KIND_MAX => {
                self.objects.extend(rows.iter().map(|row| kind(text(row, 0), text(row, 1))));
            }
            Err(error) if error.number() != Some(DENIED) => return Err(error),
            _ => self.skipped.push(kind(String::new(), String::new())),
        }
        Ok(())
    }

    /// Whether the server is known not to have the object.
    pub fn lacks(&self, object: &Object) -> bool {
        let kind = std::mem::discriminant;
        !self.objects.contains(object) && !self.skipped.iter().any(|one| kind(one) == kind(object))
    }

    /// The pause before the next listing. It grows with the size, so that the load does not.
    pub fn pause(&self) -> Duration {
        let count = self.objects.len() + self.skipped.len() * KIND_MAX;
        Duration::from_millis(4000 + 5 * count as u64)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_accounts_of_the_installation_and_the_agent_are_left_out() {
        let local = |user: &str, host: &str| {
            Object::Account(user.into(), host.into()).is_local("agent", "DB1")
        };
        assert!(
            local("agent", "10.0.0.1") && local("root", "db1") && local("mysql.sys", "localhost")
        );
        assert!(!local("root", "%") && !local("app", "localhost"));
    }

    #[test]
    fn a_kind_that_was_not_listed_is_not_missing() {
        let listing =
            Listing { skipped: vec![Object::Schema(String::new())], ..Listing::default() };
        assert!(!listing.lacks(&Object::Schema("d".into())));
        assert!(listing.lacks(&Object::Table("d".into(), "t".into())));
    }
}
