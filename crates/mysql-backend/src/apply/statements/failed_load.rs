//! Stops a LOAD DATA at the duplicate key at which it failed at the source.
//!
//! LOCAL implies IGNORE unless the statement says REPLACE. So a failed statement is sent with REPLACE, which makes no
//! difference before the first duplicate. There, a temporary BEFORE DELETE trigger raises the error.

use bytes::Bytes;
use plimsoll_mysql::binlog::StatusVars;
use plimsoll_mysql::server::{Session, quote, text};
use plimsoll_mysql::sql::quoted;

use crate::apply::Error;
use crate::apply::ddl::charset::Charset;
use crate::apply::ddl::overrides::objects::Change;
use crate::apply::table_name::TableName;

/// The trigger does nothing unless this user variable is true.
pub const SWITCH: &str = "@plimsoll_stop_at_duplicate";

/// A LOAD DATA without IGNORE or REPLACE that failed with a duplicate key.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct FailedLoad {
    /// As the statement spells it.
    pub table: TableName,
    /// The table is in the default database, whose name is UTF-8 in any character set.
    pub in_default_database: bool,
    pub status_vars: Bytes,
}

impl FailedLoad {
    /// Records and creates the trigger. `number` keeps the names of several apart.
    pub async fn add_trigger(&self, session: &mut Session, number: usize) -> Result<(), Error> {
        let charset = Charset::of(&StatusVars::decode(&self.status_vars)?);
        let table = charset.decode(session, self.table.table.clone()).await?;
        let database = match self.in_default_database {
            true => String::from_utf8_lossy(&self.table.database).into_owned(),
            false => charset.decode(session, self.table.database.clone()).await?,
        };
        let (schema, name) = (quote(&database), quote(&table));
        let kind = format!(
            "SELECT TABLE_TYPE FROM information_schema.TABLES WHERE TABLE_SCHEMA={schema} AND TABLE_NAME={name}"
        );
        if session.value(kind).await?.is_none_or(|kind| kind == "VIEW") {
            let what = format!(
                "a LOAD DATA into {database}.{table} failed partway with a duplicate key at the source, \
                 and can be stopped at the same row only in a permanent base table. Make the change by \
                 hand, then skip the transaction"
            );
            return Err(Error::StatementEvent { what });
        }
        let first = format!(
            "SELECT TRIGGER_NAME FROM information_schema.TRIGGERS WHERE EVENT_OBJECT_SCHEMA={schema} \
             AND EVENT_OBJECT_TABLE={name} AND EVENT_MANIPULATION='DELETE' AND ACTION_TIMING='BEFORE' \
             ORDER BY ACTION_ORDER LIMIT 1"
        );
        let first = session.rows(first).await?;
        let order = first.first().map(|row| format!("PRECEDES {}", quoted(&text(row, 0))));
        let trigger = format!("plimsoll_stop_at_duplicate_{number}");
        session.execute_unbounded(Change::Trigger.record(&trigger, &database)).await?;
        plimsoll_mysql::server::flushes::flush_redo(session).await?;
        let (database, table) = (quoted(&database), quoted(&table));
        let create = format!(
            "CREATE TRIGGER {database}.{trigger} BEFORE DELETE ON {database}.{table} FOR EACH ROW {} \
             IF {SWITCH} THEN SIGNAL SQLSTATE '23000' SET MYSQL_ERRNO=1062; END IF",
            order.unwrap_or_default()
        );
        Ok(session.execute_unbounded(create).await.map(drop)?)
    }
}
