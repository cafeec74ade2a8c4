//! The sessions that load rows and build indexes in parallel.

use std::collections::BTreeMap;
use std::io::Cursor;
use std::sync::Arc;
use std::time::Duration;

use bytes::Bytes;
use plimsoll_mysql::server::{self, Flavor, Session, session_state, text};
use plimsoll_node::cluster::ErrorClass;
use plimsoll_node::config::ServerConfig;
use tokio::task::JoinSet;
use tokio_util::io::ReaderStream;

use super::load::{self, Load, Statement};
use super::objects::{SQL_MODE, run};
use super::rows::Rows;
use crate::snapshot::{Error, Table};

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
    let mut session = Session::open(config, DEADLINE).await?;
    configure(&mut session).await?;
    Ok(session)
}

pub(super) async fn configure(session: &mut Session) -> Result<(), Error> {
    session.without_binlog().await?;
    let specific = match session.flavor() {
        Flavor::Mariadb => "SET check_constraint_checks=0, enforce_storage_engine=NULL \
             /*M!101100 , explicit_defaults_for_timestamp=1, system_versioning_insert_history=1 */"
            .to_owned(),
        Flavor::Mysql => format!(
            "{}, sql_require_primary_key=0, explicit_defaults_for_timestamp=1",
            session_state::MYSQL_APPLIER
        ),
    };
    let sql = format!(
        "SET {SQL_MODE}, foreign_key_checks=0, unique_checks=1, innodb_strict_mode=0, sql_notes=0, \
         lock_wait_timeout=60, innodb_lock_wait_timeout=3600;{specific};\
         SET SESSION TRANSACTION ISOLATION LEVEL READ COMMITTED"
    );
    session.execute(sql).await?;
    Ok(())
}

/// Ends the loaders of an earlier attempt, whose statements outlive their connections.
pub(super) async fn end_leftovers(session: &mut Session) -> Result<(), Error> {
    crate::apply::position::lock::kill_holders(session, "plimsoll.seed", SESSIONS_MAX).await?;
    Ok(())
}

async fn insert(session: &mut Session, load: &Load, statement: Statement) -> Result<(), Error> {
    let Statement { sql, text: data, rows } = statement;
    // The server would close the connection, and the copy would start over without end.
    if sql.len() > PACKET_BYTES {
        let fits = format!("SELECT @@max_allowed_packet > {}", sql.len() + 1);
        if session.value(fits).await?.as_deref() != Some("1") {
            return Err(
                load.refusal("rebuilding a JSON document needs a larger max_allowed_packet")
            );
        }
    }
    let (data, mut retries) = (Bytes::from(data), 0);
    loop {
        let file = Cursor::new(data.clone());
        let file = move || -> server::InfileData {
            Box::pin(ReaderStream::with_capacity(file, PACKET_BYTES))
        };
        match session.load_local(sql.as_bytes(), file).await {
            Ok(()) => break,
            Err(error)
                if error.class() == ErrorClass::Retry
                    && load.transactional
                    && retries < DEADLOCK_RETRIES =>
            {
                retries += 1;
            }
            Err(source) => {
                return Err(Error::Statement {
                    action: format!("load table {}", load.name),
                    source,
                });
            }
        }
    }
    // With LOCAL, the server turns errors into warnings.
    let result = session.row("SELECT ROW_COUNT(), @@warning_count").await?;
    let complete = text(&result, 0) == rows.to_string();
    // A generated column warns as it did at the donor. The checksum shows whether a value has changed.
    if complete && (text(&result, 1) == "0" || load.checksum.is_some()) {
        return Ok(());
    }
    let warnings = session.rows("SHOW WARNINGS").await?;
    let expected = |code: String| load.has_enum && code == TRUNCATED;
    let why = match warnings.iter().find(|row| !complete || !expected(text(row, 1))) {
        Some(warning) => text(warning, 2),
        None if complete => return Ok(()),
        None => format!("the server took {} of {rows} rows", text(&result, 0)),
    };
    Err(Error::Failed(format!("cannot load table {}: {why}", load.name)))
}

/// Compares the loaded table with the sum of the donor's checksums.
async fn compare(session: &mut Session, load: &Load, expected: u128) -> Result<(), Error> {
    let Some(sql) = &load.checksum else { return Ok(()) };
    let action = format!("check table {}", load.name);
    run(session, format!("SET @sum=({sql})"), &action).await?;
    if session.value("SELECT CAST(@sum AS DECIMAL(65))").await? == Some(expected.to_string()) {
        return Ok(());
    }
    Err(load.refusal(
        "its generated columns or JSON values differ from the donor's when they are computed again, for example \
         because they were written in another time zone than UTC",
    ))
}

/// Sessions that each run one job at a time. Dropping it abandons them.
#[derive(Debug, Default)]
pub struct Loaders {
    idle: Vec<Session>,
    busy: JoinSet<Result<Session, Error>>,
    /// By number, the tables that have a checksum, and its sum so far.
    sums: BTreeMap<usize, (Arc<Load>, u128)>,
    kept_sums: BTreeMap<usize, u128>,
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
        if rows.count == 0 {
            return Ok(());
        }
        let (mut session, load) = (self.free().await?, Arc::new(Load::of(table)));
        if load.checksum.is_some() {
            let kept = self.kept_sums.remove(&rows.table).unwrap_or(0);
            let (_, sum) = self.sums.entry(rows.table).or_insert_with(|| (load.clone(), kept));
            *sum += load::checksum(&rows.text);
        }
        self.busy.spawn(async move {
            for statement in load.statements(rows)? {
                insert(&mut session, &load, statement).await?;
            }
            Ok(session)
        });
        Ok(())
    }

    /// The table with this number has rows already, whose checksums have this `sum`.
    pub(super) fn continues(&mut self, number: usize, sum: u128) {
        self.kept_sums.insert(number, sum);
    }

    /// Waits until all rows are loaded, then compares the checksums and runs these statements: a table's name and its ALTER TABLE.
    ///
    /// # Errors
    /// A job has failed.
    pub async fn finish(mut self, indexes: Vec<(String, Vec<u8>)>) -> Result<(), Error> {
        self.wait().await?;
        for (load, sum) in std::mem::take(&mut self.sums).into_values() {
            let mut session = self.free().await?;
            self.busy
                .spawn(async move { compare(&mut session, &load, sum).await.map(|()| session) });
        }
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
