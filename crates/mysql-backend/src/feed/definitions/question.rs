//! What a feed asks a server's `information_schema`. Agents send these to each other (`schemas/wire.md`).

use plimsoll_mysql::server::{self, Session, quote, text};
use serde::{Deserialize, Serialize};
use wal::Lsn;

use crate::feed::labels;
use crate::snapshot::quoted;

const UNKNOWN_DATABASE: u16 = 1049;
const UNKNOWN_TABLE: u16 = 1146;

/// The tables that a question is about. `None` means all.
#[derive(Debug, Clone, Default, PartialEq, Eq, Hash, Serialize, Deserialize)]
pub struct Scope {
    /// Their database.
    pub database: Option<String>,
    /// Their name.
    pub table: Option<String>,
}

/// A question, and the columns of its answer.
#[derive(Debug, Clone, PartialEq, Eq, Hash, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
pub enum Question {
    /// The kind and body of each stored program that may set a savepoint, itself or through a procedure.
    Programs,
    /// Database and table, without views. Each database also has a row with an empty table name.
    Tables,
    /// Database, table, column and type, in the columns' order.
    Columns(Scope),
    /// For each foreign key with CASCADE or SET NULL: database, table, name, and the parent's database and table.
    Cascades(Scope),
    /// For the AUTO_INCREMENT column and each virtual one, in order: database, table, column and expression.
    Generated(Scope),
    /// The server's flavor, the CREATE TABLE of one table, and the labels that this alters, as JSON. No row if it does not exist.
    Definition(Scope),
}

/// A server's rows for a [`Question`].
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct Answer {
    /// As text.
    pub rows: Vec<Vec<String>>,
    /// The server had applied all that was committed when it was asked, and no record after this one. `None` if
    /// that is not known.
    pub through: Option<Lsn>,
}

impl Scope {
    pub(in crate::feed) fn table(database: &str, table: &str) -> Scope {
        Scope { database: Some(database.to_owned()), table: Some(table.to_owned()) }
    }

    fn condition(&self, database_column: &str) -> String {
        let parts = [(database_column, &self.database), ("TABLE_NAME", &self.table)];
        let part = |(column, name): (&str, &Option<String>)| {
            Some(format!(" AND {column}={}", quote(name.as_ref()?)))
        };
        parts.into_iter().filter_map(part).collect()
    }
}

impl Question {
    /// The rows of its answer.
    pub async fn ask(&self, session: &mut Session) -> Result<Vec<Vec<String>>, server::Error> {
        if let Question::Cascades(Scope { database: Some(database), table: Some(table) }) = self {
            // MySQL logs DDL before it commits it. This waits for its lock. The table may be gone.
            let probe = format!("SELECT 1 FROM {}.{} LIMIT 0", quoted(database), quoted(table));
            let _ = session.rows(probe).await;
        }
        let rows = session.catalog_rows(self.sql()).await;
        if let Question::Definition(Scope { database, table }) = self {
            let sql = match rows {
                Err(error) if matches!(error.number(), Some(UNKNOWN_DATABASE | UNKNOWN_TABLE)) => {
                    None
                }
                rows => rows?.first().map(|row| text(row, 1)),
            };
            let Some(sql) = sql else { return Ok(Vec::new()) };
            let [database, table] = [database, table].map(|it| it.as_deref().unwrap_or_default());
            let labels = Box::pin(labels::read(session, (database, table), sql.as_bytes())).await?;
            let labels = serde_json::to_string(&labels).unwrap_or_default();
            return Ok(vec![vec![session.flavor().to_string(), sql, labels]]);
        }
        let rows = rows?;
        Ok(rows.iter().map(|row| (0..row.len()).map(|at| text(row, at)).collect()).collect())
    }

    fn sql(&self) -> String {
        match self {
            Question::Programs => {
                "SELECT * FROM (SELECT ROUTINE_TYPE AS kind,ROUTINE_DEFINITION AS body \
                FROM information_schema.ROUTINES UNION ALL SELECT 'TRIGGER',ACTION_STATEMENT \
                FROM information_schema.TRIGGERS) programs \
                WHERE UPPER(body) LIKE '%SAVEPOINT%' OR UPPER(body) LIKE '%CALL%'"
                    .to_owned()
            }
            Question::Tables => {
                "SELECT TABLE_SCHEMA,TABLE_NAME FROM information_schema.TABLES WHERE TABLE_TYPE<>'VIEW' \
                UNION ALL SELECT SCHEMA_NAME,'' FROM information_schema.SCHEMATA"
                    .to_owned()
            }
            Question::Definition(Scope { database, table }) => {
                let [database, table] = [database, table].map(|it| quoted(it.as_deref().unwrap_or_default()));
                format!("SHOW CREATE TABLE {database}.{table}")
            }
            Question::Columns(scope) => format!(
                "SELECT TABLE_SCHEMA,TABLE_NAME,COLUMN_NAME,LEFT(COLUMN_TYPE,40) FROM \
                 information_schema.COLUMNS WHERE TRUE{} ORDER BY ORDINAL_POSITION",
                scope.condition("TABLE_SCHEMA")
            ),
            Question::Generated(scope) => format!(
                "SELECT TABLE_SCHEMA,TABLE_NAME,COLUMN_NAME,GENERATION_EXPRESSION FROM information_schema.COLUMNS \
                 WHERE (EXTRA LIKE '%VIRTUAL GENERATED%' OR EXTRA LIKE '%auto_increment%'){} ORDER BY ORDINAL_POSITION",
                scope.condition("TABLE_SCHEMA")
            ),
            Question::Cascades(scope) => format!(
                "SELECT CONSTRAINT_SCHEMA,TABLE_NAME,CONSTRAINT_NAME,UNIQUE_CONSTRAINT_SCHEMA,\
                 REFERENCED_TABLE_NAME FROM information_schema.REFERENTIAL_CONSTRAINTS WHERE \
                 (DELETE_RULE IN ('CASCADE','SET NULL') OR UPDATE_RULE IN ('CASCADE','SET NULL')){}",
                scope.condition("CONSTRAINT_SCHEMA")
            ),
        }
    }
}
