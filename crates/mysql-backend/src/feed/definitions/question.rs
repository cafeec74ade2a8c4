//! What a feed asks a server's `information_schema`. Agents send these to each other (`schemas/wire.md`).

use plimsoll_mysql::server::{self, Session, quote, text};
use serde::{Deserialize, Serialize};
use wal::Lsn;

use crate::feed::labels;
use crate::schema::{self, Context, StoredLabel, Table, TableName};
use crate::snapshot::quoted;

const UNKNOWN_DATABASE: u16 = 1049;
const UNKNOWN_TABLE: u16 = 1146;
const TABLE_DENIED: u16 = 1142;
const LOCK_WAIT_TIMEOUT: u16 = 1205;
const INTERRUPTED: u16 = 1317;
/// DDL keeps a table's definition locked while it commits.
const LOCK_ATTEMPTS: u32 = 8;
const SET_NAMES: &str = "SET NAMES utf8mb4";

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
    /// Only agents of 0.3.0 ask it.
    Generated(Scope),
    /// The server's flavor, the CREATE TABLE of one table, and the labels that this alters, as JSON. No row if it does not exist.
    Definition(Scope),
    /// The same from the source alone, which does not wait for the log to give [`Answer::through`].
    Current(Scope),
    /// Nothing but [`Answer::through`], from the source.
    End,
    /// Tells the source that a table is not as the log says, so that it records the definitions again. The row has the
    /// second in which the table was last altered or renamed. Only MariaDB's InnoDB tells that.
    Differs(Scope),
    /// The row that MariaDB's anonymous `block` selects with this `collation_connection`, and then that of the table's
    /// SHOW CREATE TABLE. No rows if the server refuses either, and no [`Answer::through`].
    Evaluate { scope: Scope, collation: String, block: String },
    /// Keyword, name and CREATE statement of each view, routine, trigger and event of this database, from the source. The
    /// statement is empty if the account may not read it. A row with [`super::HIDDEN_OBJECTS`] says that some may be missing.
    Objects(String),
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

impl Answer {
    /// From the answer to [`Question::Definition`] or [`Question::Current`].
    pub(super) fn table(&self, context: &Context, name: &TableName) -> Option<Table> {
        let ([_, sql], more) = self.rows.first()?.split_first_chunk()?;
        let mut table = schema::read_definition(context, name.clone(), sql.as_bytes()).ok()?;
        // An older build sends none.
        let labels: Option<Vec<StoredLabel>> =
            more.first().and_then(|json| serde_json::from_str(json).ok());
        schema::restore_labels(&mut table, &labels.unwrap_or_default());
        Some(table)
    }
}

impl Scope {
    pub(super) fn of(table: &TableName) -> Scope {
        Scope::table(&table.database, &table.name)
    }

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
    /// Whether a replica's answer is of no use. In a rolling schema change it has other definitions.
    pub fn is_for_source(&self) -> bool {
        matches!(
            self,
            Question::Current(_) | Question::End | Question::Differs(_) | Question::Objects(_)
        )
    }

    /// The rows of its answer.
    pub async fn ask(&self, session: &mut Session) -> Result<Vec<Vec<String>>, server::Error> {
        if let Question::Cascades(Scope { database: Some(database), table: Some(table) }) = self {
            // MySQL logs DDL before it commits it. This waits for its lock. The table may be gone.
            let probe = format!("SELECT 1 FROM {}.{} LIMIT 0", quoted(database), quoted(table));
            let _ = session.rows(probe).await;
        }
        if let Question::Definition(scope) | Question::Current(scope) = self {
            return Box::pin(self.definition(session, scope)).await;
        }
        if let Question::Objects(database) = self {
            return Box::pin(super::objects::read(session, database)).await;
        }
        let rows = match self {
            Question::Evaluate { collation, block, .. } => {
                Box::pin(self.evaluate(session, collation, block)).await?
            }
            _ => session.catalog_rows(self.sql()).await?,
        };
        Ok(rows.iter().map(|row| (0..row.len()).map(|at| text(row, at)).collect()).collect())
    }

    async fn evaluate(
        &self,
        session: &mut Session,
        collation: &str,
        block: &str,
    ) -> Result<Vec<server::Row>, server::Error> {
        let evaluating = async {
            session.execute(format!("SET collation_connection={}", quote(collation))).await?;
            let mut rows = session.rows(block).await?;
            rows.extend(session.rows(format!("{};{SET_NAMES}", self.sql())).await?);
            Ok::<_, server::Error>(rows)
        };
        let evaluated = evaluating.await;
        match evaluated {
            Err(error) if error.number().is_some() => {
                session.execute(SET_NAMES).await?;
                let may_pass = matches!(error.number(), Some(LOCK_WAIT_TIMEOUT | INTERRUPTED));
                if may_pass { Err(error) } else { Ok(Vec::new()) }
            }
            rows => rows,
        }
    }

    async fn definition(
        &self,
        session: &mut Session,
        Scope { database, table }: &Scope,
    ) -> Result<Vec<Vec<String>>, server::Error> {
        let mut attempts = 1;
        let rows = loop {
            match session.rows(self.sql()).await {
                Ok(rows) => break rows,
                Err(error) => match error.number() {
                    Some(UNKNOWN_DATABASE | UNKNOWN_TABLE | TABLE_DENIED) => return Ok(Vec::new()),
                    Some(LOCK_WAIT_TIMEOUT) if attempts < LOCK_ATTEMPTS => attempts += 1,
                    _ => return Err(error),
                },
            }
        };
        let Some(sql) = rows.first().map(|row| text(row, 1)) else { return Ok(Vec::new()) };
        let [database, table] = [database, table].map(|it| it.as_deref().unwrap_or_default());
        let labels = Box::pin(labels::read(session, (database, table), sql.as_bytes())).await?;
        let labels = serde_json::to_string(&labels).unwrap_or_default();
        Ok(vec![vec![session.flavor().to_string(), sql, labels]])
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
            Question::Definition(Scope { database, table })
            | Question::Current(Scope { database, table })
            | Question::Evaluate { scope: Scope { database, table }, .. } => {
                let [database, table] = [database, table].map(|it| quoted(it.as_deref().unwrap_or_default()));
                format!("SHOW CREATE TABLE {database}.{table}")
            }
            Question::End | Question::Objects(_) => "SELECT 1 LIMIT 0".to_owned(),
            Question::Differs(scope) => format!(
                "SELECT UNIX_TIMESTAMP(CREATE_TIME) FROM information_schema.TABLES WHERE ENGINE='InnoDB' \
                 AND @@version LIKE '%MariaDB%'{}",
                scope.condition("TABLE_SCHEMA")
            ),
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
