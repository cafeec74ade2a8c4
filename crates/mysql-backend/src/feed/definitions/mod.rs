//! Supplies the facts about tables and stored programs that a binlog lacks, as of a feed's position.
//!
//! A server knows only its current definitions. They count for an earlier record if the log shows no DDL since that
//! changes them. Otherwise a column's type comes from the DDL before that record, or is unknown.

mod history;
mod names;
mod question;
mod tracked;

use std::collections::HashMap;
use std::fmt;
use std::ops::ControlFlow;
use std::sync::{Arc, Mutex, MutexGuard, OnceLock, PoisonError};
use std::time::{Duration, Instant};

use plimsoll_mysql::changes::defined::Defined;
use plimsoll_mysql::changes::{Change, DeclaredColumns, Table, may_set_savepoint};
use wal::{LogReader, Lsn};

use self::history::{LastChanges, LoggedColumns};
pub(super) use self::history::{has_new_server, scan};
use self::names::Names;
pub use self::question::{Answer, Question, Scope};
pub use self::tracked::Tracked;
use super::Tables;
use super::monitor::Monitor;
use crate::apply::sql::effect::{Ddl, DeclaredType, Effect, TableName};

/// After a failed attempt no server is asked for this long, since each attempt may wait for a timeout.
const RETRY_AFTER: Duration = Duration::from_secs(60);

/// Asks a server, and blocks its thread. `None` if none answers.
pub type Ask = Arc<dyn Fn(&Question) -> Option<Answer> + Send + Sync>;

/// One reader's view of the definitions. The default knows only the DDL that it is shown.
#[derive(Default)]
pub struct Definitions {
    ask: Option<Ask>,
    log: Option<LogReader>,
    /// The source is external, so the log has its definitions.
    names_columns: bool,
    /// The tables that a feed decodes, and what cancels its reads.
    feed: OnceLock<(Tables, Monitor)>,
    state: Mutex<State>,
}

#[derive(Default)]
struct State {
    /// The record that is being read.
    position: Option<Lsn>,
    /// Since the last DDL that may have changed them.
    answers: HashMap<Question, Arc<Answer>>,
    failed_at: Option<Instant>,
    /// A precision or a definition was unknown while no server answered.
    missed: bool,
    later: LastChanges,
    /// `later` has the DDL from the position up to here.
    scanned: Option<Lsn>,
    logged: LoggedColumns,
    /// `logged` also has the DDL from before the first position.
    has_earlier: bool,
    names: Names,
}

impl fmt::Debug for Definitions {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str("Definitions")
    }
}

impl Definitions {
    /// Without `ask`, only the DDL in `log` counts.
    pub fn new(log: LogReader, ask: Option<Ask>) -> Definitions {
        Definitions { ask, log: Some(log), ..Definitions::default() }
    }

    /// The same for the log of an external source: table maps without column names get them, or are an error.
    pub fn naming_columns(self, names_columns: bool) -> Definitions {
        Definitions { names_columns, ..self }
    }

    /// Gives them to one feed, which decodes only these tables.
    pub(super) fn serve(&self, tables: Tables, monitor: Monitor) {
        self.feed.get_or_init(|| (tables, monitor));
    }

    fn monitor(&self) -> Monitor {
        self.feed.get().map(|(_, monitor)| monitor.clone()).unwrap_or_default()
    }

    /// Call before the changes of each record are read.
    pub fn advance(&self, lsn: Lsn) {
        self.state().position = Some(lsn);
    }

    /// Call with each change, before the next one is read.
    pub fn follow(&self, change: &Change) {
        if let Change::Statement { database, text, event } = change {
            self.follow_ddl(&Ddl::of(database, text, event));
            self.track(database, text, event);
        }
    }

    pub(super) fn follow_ddl(&self, ddl: &Ddl) {
        let mut state = self.state();
        state.logged.follow(ddl);
        let names =
            |name: &str| ddl.tables.iter().any(|it| it.1.to_lowercase() == name.to_lowercase());
        state.answers.retain(|question, _| match (question, &ddl.effect) {
            (Question::Programs, _) | (_, Effect::DropDatabase(_)) => false,
            (_, Effect::None) => true,
            (
                Question::Columns(scope)
                | Question::Cascades(scope)
                | Question::Generated(scope)
                | Question::Definition(scope),
                _,
            ) => scope.table.as_deref().is_some_and(|table| !names(table)),
            (Question::Tables, _) => false,
        });
    }

    fn state(&self) -> MutexGuard<'_, State> {
        self.state.lock().unwrap_or_else(PoisonError::into_inner)
    }

    /// Whether the last attempt to ask a server has failed.
    pub(super) fn is_unreachable(&self) -> bool {
        self.state().failed_at.is_some()
    }

    /// A server's current answer.
    pub(super) fn ask(&self, question: &Question) -> Option<Arc<Answer>> {
        let mut state = self.state();
        if let Some(answer) = state.answers.get(question) {
            return Some(Arc::clone(answer));
        }
        if state.failed_at.is_some_and(|at| at.elapsed() < RETRY_AFTER) {
            return None;
        }
        let answer = self.ask.as_ref()?(question).map(Arc::new);
        let is_dated = answer.as_ref().is_some_and(|answer| answer.through.is_some());
        state.failed_at = (!is_dated).then(Instant::now);
        if is_dated {
            state.answers.extend(answer.clone().map(|answer| (question.clone(), answer)));
        }
        answer
    }

    /// The DDL after the position that `answer` may reflect. `None` if the log cannot show it.
    fn later(&self, answer: &Answer) -> Option<MutexGuard<'_, State>> {
        let (mut state, through) = (self.state(), answer.through?);
        let from = Lsn::after(state.scanned.max(state.position));
        history::read(self.log.as_ref()?, from..=through, &self.monitor(), |lsn, seen| {
            state.later.see(lsn, &seen);
            ControlFlow::Continue(())
        })
        .ok()?;
        state.scanned = state.scanned.max(Some(through));
        Some(state)
    }

    /// Whether what `answer` says about the column, or else the whole table, was true at the position.
    pub(super) fn held(&self, answer: &Answer, table: &TableName, column: Option<&str>) -> bool {
        self.later(answer).is_some_and(|state| state.later.of(table, column) <= state.position)
    }

    /// Whether DDL after the position has dropped or renamed a table or database that `matches` accepts. True if that
    /// is unknown.
    pub(super) fn dropped(
        &self,
        answer: &Answer,
        matches: impl Fn(&str, Option<&str>) -> bool,
    ) -> bool {
        let Some(state) = self.later(answer) else { return true };
        state.later.dropped.iter().any(|(database, table)| matches(database, table.as_deref()))
    }

    fn columns(&self, table: &TableName) -> Option<Arc<Answer>> {
        self.ask(&Question::Columns(Scope::table(&table.0, &table.1)))
    }

    /// The type that the column had at the position. `column` is `@n` if the binlog has no names.
    pub(super) fn declared(&self, table: &TableName, column: &str) -> Option<DeclaredType> {
        let column = column.to_lowercase();
        let current = self.columns(table).and_then(|answer| {
            let mut rows = rows_of(&answer, table);
            let number = column.strip_prefix('@').and_then(|number| number.parse::<usize>().ok());
            let (row, column) = match number {
                Some(number) => (rows.nth(number.checked_sub(1)?)?, None),
                None => (rows.find(|row| row[0].to_lowercase() == column)?, Some(&*column)),
            };
            self.held(&answer, table, column).then(|| DeclaredType::of(&row[1]))
        });
        current.or_else(|| self.logged(table, &column))
    }

    fn logged(&self, table: &TableName, column: &str) -> Option<DeclaredType> {
        let mut state = self.state();
        if state.logged.get(table, column).is_none()
            && !std::mem::replace(&mut state.has_earlier, true)
        {
            let (log, mut earlier) = (self.log.as_ref()?, LoggedColumns::default());
            let records = log.first_lsn()?..=state.position?.previous()?;
            scan(log, records, &self.monitor(), |_, ddl| earlier.follow(ddl)).ok()?;
            state.logged.merge(earlier);
        }
        state.logged.get(table, column)
    }

    fn digits(&self, database: &str, table: &str, column: &str) -> Option<u8> {
        match self.declared(&(database.to_owned(), table.to_owned()), column) {
            Some(DeclaredType::Temporal(digits)) => Some(digits),
            _ => {
                let mut state = self.state();
                state.missed = state.failed_at.is_some();
                None
            }
        }
    }

    /// Whether a server might have known the precision that was last missing.
    pub(super) fn take_missed(&self) -> bool {
        std::mem::take(&mut self.state().missed)
    }

    /// Whether a trigger or stored function may set this savepoint.
    pub(super) fn has_nested_savepoint(&self, key: &str) -> bool {
        let answer = self.ask(&Question::Programs).unwrap_or_default();
        let programs = || answer.rows.iter().filter_map(|row| row.first_chunk::<2>());
        let is_nested = |kind: &str| matches!(kind, "TRIGGER" | "FUNCTION");
        // A procedure shares the savepoints of its caller.
        let has_call = |body: &str| {
            body.split(|it: char| !it.is_alphanumeric()).any(|it| it.eq_ignore_ascii_case("CALL"))
        };
        let calls = programs().any(|[kind, body]| is_nested(kind) && has_call(body));
        programs().any(|[kind, body]| (calls || is_nested(kind)) && may_set_savepoint(body, key))
    }
}

/// The two values after the database and table, in each of this table's rows. `information_schema` may also return
/// those of a table whose name differs in case.
pub(super) fn rows_of<'a>(
    answer: &'a Answer,
    (database, table): &'a TableName,
) -> impl Iterator<Item = &'a [String; 2]> {
    answer.rows.iter().filter_map(move |row| match row.split_first_chunk()? {
        ([one, other], rest) if one == database && other == table => rest.first_chunk(),
        _ => None,
    })
}

impl DeclaredColumns for Definitions {
    fn is_declared(&self, table: &Table, column: &str) -> bool {
        let name = (table.database.clone(), table.name.clone());
        self.columns(&name)
            .is_some_and(|answer| rows_of(&answer, &name).any(|row| row[0] == column))
    }

    fn define(&self, logged: &Table) -> Result<Option<Arc<Defined>>, String> {
        self.name_columns(logged)
    }

    fn fraction(&self, database: &str, table: &str, column: &str) -> u8 {
        self.digits(database, table, column).unwrap_or(0)
    }

    fn knows_fraction(&self, database: &str, table: &str, column: &str) -> bool {
        self.digits(database, table, column).is_some()
    }

    fn wants_rows(&self, database: &str, table: &str) -> bool {
        self.feed.get().is_none_or(|(tables, _)| tables.wants_name(database, table))
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn asking(ask: impl Fn() -> Option<Answer> + Send + Sync + 'static) -> Definitions {
        Definitions { ask: Some(Arc::new(move |_| ask())), ..Definitions::default() }
    }

    fn finds(programs: &[[&str; 2]]) -> bool {
        let rows: Vec<_> = programs.iter().map(|row| row.map(str::to_owned).to_vec()).collect();
        asking(move || Some(Answer { rows: rows.clone(), through: None })).has_nested_savepoint("A")
    }

    #[test]
    fn a_server_that_is_down_is_not_asked_for_each_transaction() {
        let asked = Arc::new(Mutex::new(0));
        let counter = Arc::clone(&asked);
        let definitions = asking(move || {
            *counter.lock().unwrap() += 1;
            None
        });
        assert!(!definitions.has_nested_savepoint("A") && !definitions.has_nested_savepoint("B"));
        assert_eq!(*asked.lock().unwrap(), 1);
    }

    #[test]
    fn a_procedure_counts_only_if_a_trigger_or_function_may_call_it() {
        let procedure = ["PROCEDURE", "BEGIN SAVEPOINT a; CALL q(); END"];
        assert!(finds(&[["FUNCTION", procedure[1]]]));
        assert!(finds(&[procedure, ["TRIGGER", "call p()"]]));
        assert!(!finds(&[procedure, ["TRIGGER", "SET @caller = 1"]]));
        assert!(!finds(&[["TRIGGER", "SAVEPOINT b"]]));
    }
}
