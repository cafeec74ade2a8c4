//! The open snapshot, and the scan of one table.

use std::collections::VecDeque;
use std::mem::take;
use std::time::Duration;

use plimsoll_mysql::server::version::is_mysql_5_7;
use plimsoll_mysql::server::{self, Row, Session, text};
use plimsoll_node::config::ServerConfig;
use tokio::sync::mpsc;
use tokio_util::sync::CancellationToken;

use super::catalog::{self, Catalog};
use super::definition::{Contents, RELEASE};
use super::kept_locks::KeptLocks;
use super::table::{self, Storage, Table};
use super::{Checks, Digest, Error, PackedRows, accounts, labels, programs, watchdog};
use crate::apply::prepared_xids;
use crate::table_sql::key::{self, Key, KeyColumn, KeyKind, Range};
use crate::time_zones::TimeZones;

/// For each statement of the second session.
const DEADLINE: Duration = Duration::from_secs(30);
/// Rows of the first range, before their size is known.
const FIRST_ROWS: usize = 500;
/// The same for [`Scan::starting_small`].
const FEW_ROWS: usize = 4;
/// A table without a key is given up after so many interruptions in a row that came before its next row.
const STALLS_MAX: u32 = 300;
/// What a value costs in memory besides its bytes.
const VALUE_OVERHEAD: usize = 32;
/// The statement was killed, or did not get its lock. The transaction goes on.
const INTERRUPTED: [u16; 2] = [1317, 1205];

/// Values come as they are stored. An abandoned snapshot ends, because it keeps the server from purging undo logs.
pub(super) const SETTINGS: &str = "SET character_set_results=binary, sql_mode='ALLOW_INVALID_DATES', sql_buffer_result=0, \
                        wait_timeout=900 /*!80000 , information_schema_stats_expiry=0 */";

/// Consecutive rows of one table.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Batch {
    /// The number that its [`Scan`] was given.
    pub table: usize,
    /// One value for each of the table's columns, as the text protocol has it, and then those of [`Table::checks`].
    pub rows: PackedRows,
    /// The table has no more rows. Such a batch may be empty.
    pub last: bool,
}

/// How far a table has been read.
#[derive(Debug)]
pub struct Scan<'a> {
    table: &'a Table,
    number: usize,
    batch_bytes: usize,
    /// The key of the last row.
    after: Option<Key>,
    /// The ranges left to read. The first one continues after the key `after`.
    ranges: VecDeque<Range>,
    rows: u64,
    /// Rows of the next range.
    limit: usize,
    pending: PackedRows,
    pending_bytes: usize,
    stalls: u32,
}

impl<'a> Scan<'a> {
    /// At the first row. A batch takes about `batch_bytes` of memory, and at most twice that plus one row.
    pub fn new(table: &'a Table, number: usize, batch_bytes: usize) -> Scan<'a> {
        let (after, pending) = (None, PackedRows::default());
        Scan {
            table,
            number,
            batch_bytes,
            after,
            ranges: [Range::default()].into(),
            rows: 0,
            limit: FIRST_ROWS,
            pending,
            pending_bytes: 0,
            stalls: 0,
        }
    }

    /// The same, at the first row after this key.
    pub fn after(self, after: Option<Key>) -> Scan<'a> {
        Scan { after, ..self }
    }

    /// The same for only these ranges of the key.
    pub fn within(self, ranges: Vec<Range>) -> Scan<'a> {
        Scan {
            after: ranges.first().and_then(|first| first.after.clone()),
            ranges: ranges.into(),
            ..self
        }
    }

    /// The same with a first range of very few rows, which is done before the next DDL whatever their size.
    pub fn starting_small(self) -> Scan<'a> {
        Scan { limit: FEW_ROWS, ..self }
    }

    /// The key of the last row that was sent.
    pub fn position(&self) -> Option<&Key> {
        self.after.as_ref()
    }

    /// The number that it was given.
    pub fn number(&self) -> usize {
        self.number
    }

    fn select(&self) -> Result<String, Error> {
        let Table { columns, key, versioned, .. } = self.table;
        let mut list: Vec<String> =
            columns.iter().map(|column| column.expression.clone()).collect();
        list.extend(self.table.checks.expressions(self.table));
        // All columns may be generated.
        let list = if list.is_empty() { "0".to_owned() } else { list.join(",") };
        let history = if *versioned { " FOR SYSTEM_TIME ALL" } else { "" };
        let rest = if key.is_empty() {
            // A table scan returns the rows of one snapshot in the same order each time.
            format!("USE INDEX () LIMIT {},{}", self.rows, i64::MAX)
        } else {
            let through = self.ranges.front().and_then(|range| range.through.clone());
            let range = key::condition(key, &Range { after: self.after.clone(), through })?;
            format!(
                "FORCE INDEX (PRIMARY){range} ORDER BY {} LIMIT {}",
                key::order(key),
                self.limit
            )
        };
        Ok(format!(
            "SELECT /*M! SQL_NO_CACHE */ {list} FROM {}{history} {rest}",
            self.table.quoted()
        ))
    }

    /// Returns the size of the row.
    fn push(&mut self, row: Row) -> usize {
        let bytes =
            row.iter().map(|value| value.as_ref().map_or(0, Vec::len) + VALUE_OVERHEAD).sum();
        self.pending_bytes += bytes;
        self.pending.push(row);
        bytes
    }

    /// Takes the pending rows, and moves the position past them.
    fn batch(&mut self, last: bool) -> Batch {
        if let Some(row) = &self.pending.last() {
            let value = |part: &KeyColumn| {
                let at = self.table.columns.iter().position(|column| column.name == part.name)?;
                Some(match part.kind {
                    KeyKind::Number | KeyKind::Word => text(row, at),
                    KeyKind::Text(_) | KeyKind::Binary => hex::encode(row.get(at)?.as_ref()?),
                })
            };
            // A key that is too short fails the next statement.
            self.after = Some(self.table.key.iter().filter_map(value).collect());
        }
        self.rows += self.pending.len() as u64;
        self.pending_bytes = 0;
        Batch { table: self.number, rows: take(&mut self.pending), last }
    }

    /// The next rows and their size, from a session that has locked the table.
    pub(super) async fn read_locked(
        &mut self,
        session: &mut Session,
    ) -> Result<(Batch, usize), Error> {
        // An interrupted scan sends nothing, and keeps the rows that fit in one batch.
        let ((unused, _), interrupted) = (mpsc::channel(1), CancellationToken::new());
        interrupted.cancel();
        let complete = self.run(session, &self.select()?, &unused, &interrupted).await?;
        let bytes = self.pending_bytes;
        Ok((self.batch(complete), bytes))
    }

    /// Runs one statement, and returns whether it has reached the table's end. Stops keeping rows when `interrupted`.
    async fn run(
        &mut self,
        session: &mut Session,
        sql: &str,
        to: &mpsc::Sender<Batch>,
        interrupted: &CancellationToken,
    ) -> Result<bool, Error> {
        let table = self.table;
        let failed = |error: server::Error| match error.number() {
            Some(number) if INTERRUPTED.contains(&number) => Ok(false),
            _ => Err(Error::reading(&format!("table {}", table.quoted()), error)),
        };
        let mut stream = match session.stream(sql.as_bytes()).await {
            Ok(stream) => stream,
            Err(error) => return failed(error),
        };
        let (mut rows, mut bytes, mut keeping) = (0, 0, true);
        loop {
            match stream.next().await {
                Ok(Some(row)) if keeping => (rows, bytes) = (rows + 1, bytes + self.push(row)),
                // The server notices the KILL only when it is not blocked on its socket.
                Ok(Some(_)) => {}
                Ok(None) => break,
                Err(error) => return failed(error),
            }
            if keeping && self.pending_bytes >= 2 * self.batch_bytes {
                match interrupted.run_until_cancelled(to.reserve()).await {
                    Some(room) => room.map_err(|_| receiver_gone())?.send(self.batch(false)),
                    None => keeping = false,
                }
            }
        }
        let complete = keeping && (table.key.is_empty() || rows < self.limit);
        self.limit = (self.batch_bytes.saturating_mul(rows) / bytes.max(1)).max(1);
        Ok(complete)
    }
}

/// The receiver of the batches has been dropped.
pub fn receiver_gone() -> Error {
    Error::Unavailable("the receiver of the snapshot has gone".to_owned())
}

/// An open snapshot. After an error it is of no more use, unless [`Snapshot::read`] has found that a table has changed.
#[derive(Debug)]
pub struct Snapshot {
    session: Session,
    /// Outside the snapshot: it watches the first session. Present until the drop.
    second: Option<Session>,
    /// A statement may still be running in `session`.
    reading: bool,
    in_default_zone: bool,
    kept_locks: Option<KeptLocks>,
}

impl Snapshot {
    /// Takes over a session that is [settled](crate::verify::settle) and has a snapshot open.
    pub async fn begin(mut session: Session, server: &ServerConfig) -> Result<Snapshot, Error> {
        session.execute(format!("{SETTINGS};SAVEPOINT plimsoll_snapshot")).await?;
        let second = Some(watchdog::beside(&mut session, server, DEADLINE).await?);
        let kept_locks = KeptLocks::watch(&mut session, server).await?;
        Ok(Snapshot { session, second, reading: false, in_default_zone: false, kept_locks })
    }

    fn sessions(&mut self) -> (&mut Session, &mut Session) {
        (&mut self.session, self.second.as_mut().expect("only the drop takes it"))
    }

    /// A session at the same server, outside the snapshot.
    pub fn outside(&mut self) -> &mut Session {
        self.sessions().1
    }

    /// The current definitions. They are the snapshot's if [`super::Later::check_catalog`] succeeds afterwards.
    ///
    /// # Errors
    /// [`Error::Changed`]; [`Error::Refused`] for missing privileges; the server's.
    pub async fn catalog(&mut self, contents: Contents) -> Result<Catalog, Error> {
        let (session, second) = self.sessions();
        let readable = catalog::check_privileges(session, contents).await?;
        let databases = catalog::databases(session, contents, &readable).await?;
        let mut catalog = Catalog {
            databases,
            tables: table::read(session, contents, &readable).await?,
            is_mysql_5_7: is_mysql_5_7(session.flavor(), session.version()),
            ..Catalog::default()
        };
        if contents == Contents::Everything {
            catalog.tables.iter().try_for_each(Table::check_supported)?;
            table::check_time_zone(session, &catalog.tables).await?;
            catalog.programs = programs::read(session).await?;
            catalog.accounts = accounts::read(second).await?;
            catalog.time_zones = TimeZones::read(second).await?;
            session.execute(RELEASE).await?;
            for table in &mut catalog.tables {
                table.checks = Checks::of(table, catalog.is_mysql_5_7);
                labels::restore(second, table).await?;
            }
        }
        session.execute(RELEASE).await?;
        Ok(catalog)
    }

    /// The XA transactions that the server has prepared now, or that its applier had parked at the snapshot.
    pub async fn listed_xids(&mut self) -> Result<Vec<String>, Error> {
        if self.session.is_external() {
            // MySQL needs XA_RECOVER_ADMIN. Without it, only those in the recent log are found.
            return match self.session.rows("XA RECOVER").await {
                Err(error) if matches!(error.number(), Some(1227 | 1401)) => Ok(Vec::new()),
                rows => Ok(prepared_xids(&rows?)),
            };
        }
        let parked =
            self.session.rows(format!("SELECT xid FROM plimsoll.xa_parked;{RELEASE}")).await?;
        let mut xids = prepared_xids(&self.session.rows("XA RECOVER").await?);
        xids.extend(parked.iter().map(|row| text(row, 0)));
        Ok(xids)
    }

    /// Sends the next range of the table, or all of a table without a key. Returns whether the table is complete.
    ///
    /// # Errors
    /// [`Error::Changed`]; [`Error::Refused`]; [`Error::Unavailable`] if `to` is closed; the server's.
    pub async fn read(
        &mut self,
        scan: &mut Scan<'_>,
        to: &mpsc::Sender<Batch>,
    ) -> Result<bool, Error> {
        scan.table.check_supported()?;
        let before = scan.rows;
        let range_ends = scan.table.storage == Storage::Elsewhere
            || scan.ranges.is_empty()
            || self.select(scan.select()?, scan, to).await?;
        let complete = range_ends && scan.ranges.len() <= 1;
        if complete || !scan.pending.is_empty() {
            to.send(scan.batch(complete)).await.map_err(|_| receiver_gone())?;
        }
        if range_ends && !complete {
            scan.ranges.pop_front();
            scan.after = scan.ranges.front().and_then(|next| next.after.clone());
        }
        scan.stalls = if complete || scan.rows > before { 0 } else { scan.stalls + 1 };
        if scan.stalls >= STALLS_MAX && scan.table.key.is_empty() {
            return Err(Error::Failed(format!(
                "table {} cannot be read in ranges of a primary key, and sessions that wait for table locks keep \
                 interrupting its scan: copy a replica instead",
                scan.table.quoted()
            )));
        }
        Ok(complete)
    }

    /// The checksum of a range that is expected to have at most `rows`. `None` if it has given way to a lock.
    ///
    /// # Errors
    /// [`Error::Changed`]; the server's.
    pub async fn digest(
        &mut self,
        table: &Table,
        range: &Range,
        rows: u64,
    ) -> Result<Option<Digest>, Error> {
        // One row fills no batch, so nothing is sent.
        let (mut scan, (unused, _)) = (Scan::new(table, 0, 1 << 20), mpsc::channel(1));
        let complete = self.select(Digest::query(table, range, rows)?, &mut scan, &unused).await?;
        Ok(scan.pending.last().filter(|_| complete).as_ref().and_then(Digest::of))
    }

    async fn select(
        &mut self,
        sql: String,
        scan: &mut Scan<'_>,
        to: &mpsc::Sender<Batch>,
    ) -> Result<bool, Error> {
        let sql = format!("{sql};{RELEASE}");
        let (finished, interrupted) = (CancellationToken::new(), CancellationToken::new());
        scan.table.zone.enter(&mut self.session, &mut self.in_default_zone).await?;
        let table = scan.table.quoted();
        if let Some(locks) = &mut self.kept_locks {
            locks.add(&mut self.session, &table).await?;
        }
        self.reading = true;
        let (session, second) = self.sessions();
        let id = session.id();
        let reading = async {
            let _finished = finished.clone().drop_guard();
            match Box::pin(scan.run(session, &sql, to, &interrupted)).await {
                changed @ Err(Error::Changed(_)) => Ok(changed),
                read => read.map(Ok),
            }
        };
        let watching =
            async { Ok(watchdog::watch(second, (id, &table), &finished, &interrupted).await?) };
        let (complete, ()) = tokio::try_join!(reading, Box::pin(watching))?;
        // A KILL that came too late for the SELECT may end the next statement.
        if (interrupted.is_cancelled() || complete.is_err())
            && self.session.execute(RELEASE).await.is_err()
        {
            self.session.execute(RELEASE).await?;
        }
        self.reading = false;
        complete
    }
}

impl Drop for Snapshot {
    /// The driver would read an abandoned result to its end, and so keep the table's lock.
    fn drop(&mut self) {
        if self.reading
            && let Some(mut second) = self.second.take()
            && let Ok(runtime) = tokio::runtime::Handle::try_current()
        {
            let id = self.session.id();
            runtime.spawn(async move { watchdog::kill_query(&mut second, id).await });
        }
    }
}
