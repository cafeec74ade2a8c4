//! The inverse of one committed transaction, as a script for a stock client: `plimsoll log undo` (I35).
//!
//! In: a log, which also has the table definitions. No server is asked. `target` refuses the tables and rows that cannot
//! be restored whole, `values` writes them as SQL, `checks` works out what must hold at the server before and after, and
//! `script` writes it all so that it commits only if every part has succeeded. All four are pure.

mod checks;
mod script;
mod target;
mod values;

use std::collections::HashMap;
use std::sync::Arc;

use bytes::Bytes;
use plimsoll_mysql::changes::statement::excerpt;
use plimsoll_mysql::changes::{self, Change, Detail, RowChange, Value};
use plimsoll_node::explain::Code;
use wal::{Find, LogReader, Lsn, TransactionClass};

use self::checks::Ledger;
use self::target::Target;
use super::definitions::scan;
use super::monitor::Monitor;
use super::sql::Inexpressible;
use super::{Committed, Definitions, Error};
use crate::apply::Obstacle;
use crate::schema::{self, Effect};

/// The rows are in memory, since they are written in reverse.
const MEMORY_MIB: usize = 1024;
/// What a row takes besides its values, with its entries in the [`Ledger`].
const ROW_BYTES: usize = 400;

/// How the script changes a table's rows.
#[derive(Debug, Clone, Copy, PartialEq, Eq, clap::ValueEnum)]
pub enum Format {
    /// INSERT, UPDATE and DELETE. The script refuses a table that has triggers.
    Sql,
    /// BINLOG statements, which fire no trigger and need an administrator's privilege.
    Binlog,
}

#[derive(Debug, Clone, Copy)]
pub struct Options {
    /// `None`: [`Format::Binlog`] for the tables that may have triggers.
    pub format: Option<Format>,
    /// A table without a key gets a row back even if it has an equal one.
    pub allow_duplicates: bool,
}

/// Why there is no script.
#[derive(Debug, thiserror::Error)]
pub enum Refusal {
    #[error("no such transaction is in the log")]
    NotFound,
    #[error("it commits no change of rows (of an XA transaction, name the XA COMMIT)")]
    NoChange,
    #[error("the log does not show the columns and foreign keys of {0} at that time")]
    Undefined(String),
    #[error("the DDL at LSN {lsn} has since dropped or renamed {table}, or changed its columns")]
    Redefined { table: String, lsn: Lsn },
    #[error("it rolls back to the savepoint {0}, which was set twice, perhaps by a trigger")]
    Savepoint(String),
    #[error(transparent)]
    Obstacle(#[from] Obstacle),
    #[error(transparent)]
    Inexpressible(#[from] Inexpressible),
    #[error(transparent)]
    Log(#[from] Error),
}

impl Refusal {
    pub fn code(&self) -> Code {
        match self {
            Refusal::NotFound => Code::RECORD_NOT_FOUND,
            Refusal::Log(error) => error.code(),
            _ => Code::UNDO_REFUSED,
        }
    }

    /// Whether a log that begins earlier may do.
    pub fn needs_older(&self) -> bool {
        matches!(self, Refusal::NotFound | Refusal::Undefined(_)) || self.code() == Code::LOG_GONE
    }
}

/// One row's change, which the script takes back.
struct Step {
    /// An index into [`Inverse::targets`].
    target: usize,
    row: RowChange,
    /// Those that undo it, in [`Format::Binlog`].
    events: Option<Vec<u8>>,
}

/// All that the script needs.
pub struct Inverse {
    /// The transaction's GTID and LSN.
    title: String,
    /// The raw format description.
    description: Bytes,
    mariadb: bool,
    options: Options,
    targets: Vec<Target>,
    /// In the transaction's order.
    steps: Vec<Step>,
    ledger: Ledger,
}

impl Inverse {
    /// Of the transaction that `wanted` finds.
    ///
    /// # Errors
    /// It cannot be undone whole.
    pub fn of(log: &LogReader, wanted: &Find, options: Options) -> Result<Inverse, Refusal> {
        let found = match log.find(wanted) {
            Err(wal::Error::Gone { .. }) => None,
            found => found.map_err(Error::from)?,
        };
        let (lsn, end) = found.zip(log.written()).ok_or(Refusal::NotFound)?;
        let mut committed = Committed::new(log.clone(), lsn.previous(), None);
        let step = committed.next(Some(end.lsn))?.ok_or(Refusal::NotFound)?;
        let one = step.transaction().filter(|one| one.class != TransactionClass::XaPrepare);
        let gtid = one.ok_or(Refusal::NoChange)?.gtid.as_ref().map(|gtid| format!("{gtid} "));
        let changes = committed.changes(&step)?.ok_or(Refusal::NoChange)?;
        if let Some(name) = changes.reused_savepoints().next() {
            return Err(Refusal::Savepoint(name.to_owned()));
        }
        let mut inverse = Inverse {
            title: format!("{}at LSN {lsn}", gtid.unwrap_or_default()),
            description: log.format_at(lsn).map_err(Error::from)?.1,
            mariadb: committed.dialect(lsn)?.mariadb,
            options,
            targets: Vec::new(),
            steps: Vec::new(),
            ledger: Ledger::default(),
        };
        inverse.read(changes, &Catalog::new(log, lsn, end.lsn))?;
        if inverse.steps.is_empty() { Err(Refusal::NoChange) } else { Ok(inverse) }
    }

    fn read(&mut self, changes: changes::Changes, catalog: &Catalog<'_>) -> Result<(), Refusal> {
        let wrong = |source| Error::Changes { lsn: catalog.lsn, source };
        let changes = changes.report_statements(true).verbatim();
        let mut changes = changes.with_declared_columns(catalog.then.clone());
        let (mut known, mut bytes) = (HashMap::new(), 0);
        while let Some(change) = changes.next() {
            let row = match change.map_err(wrong)? {
                // The record of an idempotency key: the request must still not run again.
                Change::Row(row) if row.table.database == "plimsoll" => continue,
                Change::Row(row) => row,
                Change::Statement { text, .. } => {
                    let start = excerpt(&text).trim_matches(['"', '…']).to_owned();
                    return Err(Obstacle::NoRows(start).into());
                }
            };
            let name = (row.table.database.clone(), row.table.name.clone());
            let at = *known.entry(name).or_insert(self.targets.len());
            if at == self.targets.len() {
                self.targets.push(catalog.target(&row.table, self.options.format)?);
            }
            let target = &self.targets[at];
            target.admit(&row)?;
            let partial = || Obstacle::PartOfRow(row.table.display());
            let events = match target.format {
                Format::Binlog => {
                    Some(changes.inverse_of_last().map_err(wrong)?.ok_or_else(partial)?)
                }
                Format::Sql => None,
            };
            let values = row.before.iter().chain(&row.after).flat_map(|image| &image.values);
            let size = |value: &Value| size_of::<(usize, Value)>() + values::size(value);
            bytes += ROW_BYTES + events.as_ref().map_or(0, Vec::len);
            bytes += values.map(|(_, value)| size(value)).sum::<usize>();
            if bytes > MEMORY_MIB << 20 {
                return Err(Obstacle::TooMuch(MEMORY_MIB).into());
            }
            if self.ledger.add(self.steps.len(), target, &row) {
                self.steps.push(Step { target: at, row, events });
            }
        }
        Ok(())
    }
}

/// The definitions at the transaction, and at the log's end.
struct Catalog<'a> {
    log: &'a LogReader,
    lsn: Lsn,
    end: Lsn,
    then: Arc<Definitions>,
    now: Definitions,
    /// Those of `now`, for their foreign keys.
    tables: Vec<schema::Table>,
}

impl<'a> Catalog<'a> {
    fn new(log: &'a LogReader, lsn: Lsn, end: Lsn) -> Catalog<'a> {
        let [then, now] = [lsn, end].map(|position| {
            let definitions = Definitions::new(log.clone(), None);
            definitions.advance(position);
            definitions
        });
        Catalog { log, lsn, end, then: Arc::new(then), tables: now.followed(|_| true), now }
    }

    fn target(
        &self,
        logged: &Arc<changes::Table>,
        format: Option<Format>,
    ) -> Result<Target, Refusal> {
        let then = self.then.exact(logged).filter(|_| logged.detail == Detail::Full);
        let then = then.ok_or_else(|| Refusal::Undefined(logged.display()))?;
        let now = self.now.as_followed(&then.name);
        // Without DDL, a difference comes only from how the two were learned.
        if !now.as_ref().is_some_and(|now| target::has_same_columns(&then, now))
            && let Some(lsn) = self.last_ddl(&then.name)?
        {
            return Err(Refusal::Redefined { table: logged.display(), lsn });
        }
        let has_triggers =
            logged.has_logged_triggers() || now.as_ref().unwrap_or(&then).has_triggers;
        let format = format.unwrap_or(if has_triggers { Format::Binlog } else { Format::Sql });
        Target::new(logged, then, format, self.then.cascading_keys(), &self.tables)
    }

    /// The last statement after the transaction that names the table, or drops its database.
    fn last_ddl(&self, name: &schema::TableName) -> Result<Option<Lsn>, Error> {
        let mut last = None;
        scan(self.log, self.lsn.next()..=self.end, &Monitor::default(), |lsn, ddl| {
            let is_it = |database: &str, table: &str| self.then.fold(database, table) == *name;
            if matches!(&ddl.effect, Effect::DropDatabase(database) if is_it(database, &name.name))
                || ddl.tables.iter().any(|(database, table)| is_it(database, table))
            {
                last = Some(lsn);
            }
        })?;
        Ok(last)
    }
}
