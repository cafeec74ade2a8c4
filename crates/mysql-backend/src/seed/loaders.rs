//! The sessions that load rows and build indexes in parallel.

use std::io::Cursor;
use std::time::Duration;

use bytes::Bytes;
use plimsoll_mysql::server::{self, Family, Session, session_state, text};
use plimsoll_node::cluster::ErrorClass;
use plimsoll_node::config::ServerConfig;
use tokio::task::JoinSet;
use tokio_util::io::ReaderStream;

use super::objects::{SQL_MODE, run};
use super::rows::Rows;
use crate::snapshot::{Column, Error, Storage, Table, quoted};

/// The most sessions that load at once. Each holds one batch in memory (I14).
pub const SESSIONS_MAX: usize = 32;
/// For statements that do not depend on the amount of data.
const DEADLINE: Duration = Duration::from_secs(120);
/// Of the packets that carry a batch; below any `max_allowed_packet` in use.
const PACKET_BYTES: usize = 64 << 10;
/// Sessions that load one table can deadlock on its unique indexes.
const DEADLOCK_RETRIES: usize = 20;
/// The warning for the value 0 in an ENUM column, which the donor has stored too.
const TRUNCATED: &str = "1265";

/// A session without a binlog, in which the server accepts what the donor has.
pub(super) async fn session(config: &ServerConfig) -> Result<Session, Error> {
    let mut session = Session::connect(config, DEADLINE).await?;
    configure(&mut session).await?;
    Ok(session)
}

pub(super) async fn configure(session: &mut Session) -> Result<(), Error> {
    session.without_binlog().await?;
    let flavor = match session.family() {
        Family::Mariadb => "SET check_constraint_checks=0, enforce_storage_engine=NULL \
             /*M!101100 , explicit_defaults_for_timestamp=1, system_versioning_insert_history=1 */"
            .to_owned(),
        Family::Mysql => format!(
            "{}, sql_require_primary_key=0, explicit_defaults_for_timestamp=1 \
             /*!80400 , restrict_fk_on_non_standard_key=0 */",
            session_state::MYSQL_APPLIER
        ),
    };
    let sql = format!(
        "SET {SQL_MODE}, foreign_key_checks=0, unique_checks=1, innodb_strict_mode=0, sql_notes=0, \
         lock_wait_timeout=60, innodb_lock_wait_timeout=3600;{flavor};\
         SET SESSION TRANSACTION ISOLATION LEVEL READ COMMITTED"
    );
    session.execute(sql).await?;
    Ok(())
}

/// Ends the loaders of an earlier attempt, whose statements outlive their connections.
pub(super) async fn end_leftovers(session: &mut Session) -> Result<(), Error> {
    let locks: Vec<String> =
        (0..SESSIONS_MAX).map(|at| format!("IS_USED_LOCK('plimsoll.seed.{at}')")).collect();
    for id in session.row(format!("SELECT {}", locks.join(","))).await?.into_iter().flatten() {
        match session.execute([b"KILL ", &id[..]].concat()).await {
            // It has ended by itself.
            Err(error) if error.number().is_some() => {}
            killed => drop(killed?),
        }
    }
    Ok(())
}

/// For the types that read a binary string as something else than their text: the value of the variable `at`.
fn conversion(column: &Column, at: usize) -> Option<String> {
    match column.data_type.as_str() {
        "enum" | "set" => Some(format!("CAST(@v{at} AS UNSIGNED)")),
        "json" | "uuid" | "inet4" | "inet6" => Some(format!("CONVERT(@v{at} USING utf8mb4)")),
        _ => None,
    }
}

/// The LOAD DATA statement of a table, and what to expect of it.
struct Load {
    name: String,
    sql: String,
    has_enum: bool,
    generated: bool,
    transactional: bool,
}

impl Load {
    fn of(table: &Table) -> Load {
        let (mut fields, mut assignments) = (Vec::new(), Vec::new());
        let has_set_clause = table.columns.iter().any(|column| conversion(column, 0).is_some());
        for (at, column) in table.columns.iter().enumerate() {
            // With a SET clause, a 0 is kept only if that clause assigns it.
            let assigned = (column.auto_increment && has_set_clause).then(|| format!("@v{at}"));
            let converted = conversion(column, at).or(assigned);
            fields.push(
                converted.as_ref().map_or_else(|| quoted(&column.name), |_| format!("@v{at}")),
            );
            assignments.extend(converted.map(|value| format!("{}={value}", quoted(&column.name))));
        }
        let fields = if fields.is_empty() { "@nothing".to_owned() } else { fields.join(",") };
        let set = if assignments.is_empty() { "" } else { " SET " };
        let name = table.quoted();
        Load {
            sql: format!(
                "LOAD DATA LOCAL INFILE 'rows' INTO TABLE {name} CHARACTER SET binary ({fields}){set}{}",
                assignments.join(",")
            ),
            name,
            has_enum: table.columns.iter().any(|column| column.data_type == "enum"),
            generated: table.generated,
            transactional: table.storage == Storage::Transactional,
        }
    }

    async fn run(&self, session: &mut Session, rows: Rows) -> Result<(), Error> {
        let (data, mut retries) = (Bytes::from(rows.text), 0);
        loop {
            let file = Cursor::new(data.clone());
            let file = move || -> server::InfileData {
                Box::pin(ReaderStream::with_capacity(file, PACKET_BYTES))
            };
            match session.load_local(self.sql.as_bytes(), file).await {
                Ok(()) => break,
                Err(error)
                    if error.class() == ErrorClass::Retry
                        && self.transactional
                        && retries < DEADLOCK_RETRIES =>
                {
                    retries += 1;
                }
                Err(source) => {
                    return Err(Error::Statement {
                        action: format!("load table {}", self.name),
                        source,
                    });
                }
            }
        }
        // With LOCAL, the server turns errors into warnings.
        let result = session.row("SELECT ROW_COUNT(), @@warning_count").await?;
        let complete = text(&result, 0) == rows.count.to_string();
        if complete && text(&result, 1) == "0" {
            return Ok(());
        }
        let warnings = session.rows("SHOW WARNINGS").await?;
        // The expression of a generated column warns as it did at the donor.
        let expected = |code: String| self.generated || self.has_enum && code == TRUNCATED;
        let why = match warnings.iter().find(|row| !complete || !expected(text(row, 1))) {
            Some(warning) => text(warning, 2),
            None if complete => return Ok(()),
            None => format!("the server took {} of {} rows", text(&result, 0), rows.count),
        };
        Err(Error::Failed(format!("cannot load table {}: {why}", self.name)))
    }
}

/// Sessions that each run one job at a time. Dropping it abandons them.
#[derive(Debug, Default)]
pub struct Loaders {
    idle: Vec<Session>,
    busy: JoinSet<Result<Session, Error>>,
}

impl Loaders {
    /// Opens `count` sessions.
    ///
    /// # Errors
    /// The server's; [`Error::Unavailable`] while a loader of an earlier attempt has not ended.
    pub async fn connect(config: &ServerConfig, count: usize) -> Result<Loaders, Error> {
        let mut loaders = Loaders::default();
        for at in 0..count.clamp(1, SESSIONS_MAX) {
            let mut session = session(config).await?;
            if session.value(format!("SELECT GET_LOCK('plimsoll.seed.{at}', 60)")).await?.as_deref()
                != Some("1")
            {
                return Err(Error::Unavailable(
                    "a statement of the last attempt is still running".to_owned(),
                ));
            }
            loaders.idle.push(session);
        }
        Ok(loaders)
    }

    /// Starts to load the rows, as soon as a session is free.
    ///
    /// # Errors
    /// An earlier job has failed.
    pub async fn load(&mut self, table: &Table, rows: Rows) -> Result<(), Error> {
        if rows.count > 0 {
            let (mut session, load) = (self.free().await?, Load::of(table));
            self.busy.spawn(async move { load.run(&mut session, rows).await.map(|()| session) });
        }
        Ok(())
    }

    /// Waits until all rows are loaded, then runs these statements: a table's name and its ALTER TABLE.
    ///
    /// # Errors
    /// A job has failed.
    pub async fn finish(mut self, indexes: Vec<(String, Vec<u8>)>) -> Result<(), Error> {
        self.wait().await?;
        for (name, sql) in indexes {
            let (mut session, action) =
                (self.free().await?, format!("build the indexes of table {name}"));
            self.busy.spawn(async move { run(&mut session, sql, &action).await.map(|()| session) });
        }
        self.wait().await
    }

    async fn free(&mut self) -> Result<Session, Error> {
        match self.idle.pop() {
            Some(session) => Ok(session),
            None => self.finished().await,
        }
    }

    async fn finished(&mut self) -> Result<Session, Error> {
        let joined = self.busy.join_next().await.and_then(Result::ok);
        joined.unwrap_or_else(|| Err(Error::Failed("a loader's task has failed".to_owned())))
    }

    async fn wait(&mut self) -> Result<(), Error> {
        while !self.busy.is_empty() {
            let session = self.finished().await?;
            self.idle.push(session);
        }
        Ok(())
    }
}
