//! A server's global variables, read in one go.

use std::collections::BTreeMap;

use super::{Error, Flavor, Session};
use crate::server::connection::session::text;

/// Unknown system variable.
const UNKNOWN_VARIABLE: u16 = 1193;

/// Global variables, or status counters, by lower-case name.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub struct Variables(BTreeMap<String, String>);

impl Variables {
    /// All global variables.
    pub async fn global(session: &mut Session) -> Result<Variables, Error> {
        Variables::read(session, "SHOW GLOBAL VARIABLES").await
    }

    /// Reads the first of `sets` whose names the server all knows. `None` if there is no such set. Reading all
    /// variables takes milliseconds, and a new source does this often before it becomes writable.
    pub(super) async fn first_known(
        session: &mut Session,
        sets: &[&[&str]],
    ) -> Result<Option<Variables>, Error> {
        for names in sets {
            let wanted: Vec<String> = names.iter().map(|name| format!("@@GLOBAL.{name}")).collect();
            match session.row(format!("SELECT {}", wanted.join(", "))).await {
                Ok(row) => {
                    let values = names.iter().enumerate();
                    let found = values.map(|(column, name)| (*name, text(&row, column))).collect();
                    return Ok(Some(found));
                }
                Err(error) if error.number() == Some(UNKNOWN_VARIABLE) => {}
                Err(error) => return Err(error),
            }
        }
        Ok(None)
    }

    /// The status counters of semi-sync.
    pub async fn semi_sync_status(session: &mut Session) -> Result<Variables, Error> {
        Variables::read(session, "SHOW GLOBAL STATUS LIKE 'Rpl_semi_sync%'").await
    }

    /// The global variables whose `VARIABLE_NAME` meets `condition`, and the semi-sync status, in one statement.
    /// On MariaDB it waits for any account statement.
    pub async fn with_semi_sync_status(
        session: &mut Session,
        condition: &str,
    ) -> Result<Variables, Error> {
        // MySQL fills these two tables even with the Performance Schema off.
        let schema = match session.flavor() {
            Flavor::Mysql => "performance_schema",
            Flavor::Mariadb => "information_schema",
        };
        let select = format!("SELECT VARIABLE_NAME, VARIABLE_VALUE FROM {schema}");
        let sql = format!(
            "{select}.global_variables WHERE {condition} UNION ALL \
             {select}.global_status WHERE VARIABLE_NAME LIKE 'rpl_semi_sync%'"
        );
        Variables::read(session, &sql).await
    }

    pub(super) async fn read(session: &mut Session, sql: &str) -> Result<Variables, Error> {
        let rows = session.rows(sql).await?;
        Ok(rows.iter().map(|row| (text(row, 0), text(row, 1))).collect())
    }

    /// Its value; `None` where the server does not know the name.
    pub fn get(&self, name: &str) -> Option<&str> {
        self.0.get(name).map(String::as_str)
    }

    /// The first of `names` that the server knows.
    pub fn first(&self, names: &[&'static str]) -> Option<(&'static str, &str)> {
        names.iter().find_map(|name| self.get(name).map(|value| (*name, value)))
    }

    /// All of them, by name.
    pub fn iter(&self) -> impl Iterator<Item = (String, String)> + '_ {
        self.0.iter().map(|(name, value)| (name.clone(), value.clone()))
    }

    /// Whether the value is `1` or `ON`.
    pub fn is_on(&self, name: &str) -> bool {
        self.get(name).is_some_and(is_on)
    }
}

pub(super) fn is_on(value: &str) -> bool {
    value == "1" || value.eq_ignore_ascii_case("on")
}

impl<N: Into<String>, V: Into<String>> FromIterator<(N, V)> for Variables {
    fn from_iter<I: IntoIterator<Item = (N, V)>>(pairs: I) -> Variables {
        let lower = |name: N| name.into().to_ascii_lowercase();
        Variables(pairs.into_iter().map(|(name, value)| (lower(name), value.into())).collect())
    }
}
