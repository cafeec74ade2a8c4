//! Reads a server's global variables and status counters.

use super::{Error, Flavor, Session, Variables};
use crate::server::connection::session::text;

/// Unknown system variable.
const UNKNOWN_VARIABLE: u16 = 1193;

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
}
