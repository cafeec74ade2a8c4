//! Supplies the facts about tables and stored programs that a binlog lacks, as of a reader's position (I31).
//!
//! The source's agent writes all definitions into the log (`record`), and readers follow the DDL from there (`tracked`).
//! `lookup` fills the holes with later definitions, if the log `ahead` shows no DDL in between. `check` notices DDL
//! that was not logged. From these come the `names` of a table map's columns, and the foreign `keys`.
//! A server computes the `generated` columns that a row lacks, by their `expressions`.

mod ahead;
mod backlog;
mod check;
mod expressions;
mod generated;
mod history;
mod keys;
mod known_labels;
mod lookup;
mod names;
mod objects;
mod question;
mod record;
mod recorded;
mod server;
mod tracked;

use std::fmt;
use std::sync::atomic::Ordering::Relaxed;
use std::sync::atomic::{AtomicBool, AtomicU64};
use std::sync::{Arc, Mutex, OnceLock, PoisonError};
use std::time::Duration;

use plimsoll_mysql::changes::Label;
use plimsoll_mysql::changes::defined::Defined;
use plimsoll_mysql::changes::statement::is_dml;
use plimsoll_mysql::changes::{Change, DeclaredColumns, Row, Table, may_set_savepoint};
use wal::{Body, LogReader, Lsn};

pub use self::backlog::redefined_in_backlog;
pub use self::check::{Checker, Comparison};
pub use self::expressions::missing_generated;
pub use self::generated::is_partial;
pub(super) use self::history::{has_new_server, scan};
pub use self::known_labels::add_known_labels;
pub(super) use self::lookup::CascadingKey;
use self::lookup::{CascadingKeys, Lookup, has_names_of};
pub use self::objects::HIDDEN as HIDDEN_OBJECTS;
pub use self::question::{Answer, Question, Scope};
pub use self::record::to_records;
pub use self::recorded::await_definitions;
use self::server::Server;
pub use self::tracked::{Rewrite, Tracked};
use super::Tables;
use super::catch_up::CatchUp;
use super::monitor::Monitor;
use crate::catalog::TableName;
use crate::schema::{self, Context, Ddl, Doubt, Effect, Kind};

/// An answer that was given without the server that it needed is withdrawn after so long.
const PROVISIONAL_FOR: Duration = Duration::from_secs(1);

/// Asks a server, and blocks its thread. `None` if none answers.
pub type Ask = Arc<dyn Fn(&Question) -> Option<Answer> + Send + Sync>;

/// One reader's view of the definitions. The default knows none.
#[derive(Default)]
pub struct Definitions {
    server: Arc<Server>,
    lookup: Option<Mutex<Lookup>>,
    /// The tables that a feed decodes.
    tables: OnceLock<Tables>,
    /// The rows that it skips need no names.
    catch_up: OnceLock<CatchUp>,
    // These spare each transaction the lock.
    /// The record that is being read, or 0.
    position: AtomicU64,
    generation: AtomicU64,
    is_provisional: AtomicBool,
    /// A table has been defined with a label that is not known.
    lacks_labels: AtomicBool,
    /// Rows were not decoded, although it is not known whether they cascade to a selected table.
    may_miss_cascades: AtomicBool,
}

impl fmt::Debug for Definitions {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str("Definitions")
    }
}

impl Definitions {
    /// Without `ask`, only `log` counts, and columns whose names it lacks stay numbers.
    pub fn new(log: LogReader, ask: Option<Ask>) -> Definitions {
        let server = Arc::new(Server::new(ask.clone()));
        let lookup = Some(Mutex::new(Lookup::new(log, ask, Arc::clone(&server))));
        Definitions { server, lookup, ..Definitions::default() }
    }

    /// Gives them to one feed, which decodes only these tables.
    pub(super) fn serve(&self, tables: Tables, catch_up: Option<CatchUp>, monitor: Monitor) {
        if let Some(catch_up) = catch_up {
            self.catch_up.get_or_init(|| catch_up);
        }
        if self.tables.set(tables).is_ok() {
            self.with(|lookup| lookup.checker.ahead.monitor = monitor);
        }
    }

    /// Runs `work` at the position. `None` without a log.
    fn with<T>(&self, work: impl FnOnce(&mut Lookup) -> T) -> Option<T> {
        let mut lookup = self.lookup.as_ref()?.lock().unwrap_or_else(PoisonError::into_inner);
        lookup.checker.ahead.move_to(Lsn::new(self.position.load(Relaxed)).unwrap_or(Lsn::FIRST));
        let result = work(&mut lookup);
        if std::mem::take(&mut lookup.has_changed) {
            self.generation.fetch_add(1, Relaxed);
        }
        self.is_provisional.store(lookup.provisional_since.is_some(), Relaxed);
        Some(result)
    }

    /// Changes whenever an earlier answer about a table or the foreign keys may no longer hold.
    pub fn generation(&self) -> u64 {
        self.generation.load(Relaxed)
    }

    /// Call before the changes of each record are read.
    pub fn advance(&self, lsn: Lsn) {
        self.position.store(lsn.get(), Relaxed);
        if self.is_provisional.load(Relaxed) {
            self.with(|lookup| {
                if lookup.provisional_since.is_some_and(|it| it.elapsed() >= PROVISIONAL_FOR) {
                    lookup.forget_answers();
                }
            });
        }
    }

    /// Call with each record.
    pub fn see(&self, body: &Body) {
        if Lookup::is_concerned(body) {
            self.with(|lookup| lookup.see(body));
        }
    }

    /// Call with each change, before the next one is read. Returns what it does to existing rows, if it is an ALTER.
    pub fn follow(&self, change: &Change) -> Rewrite {
        let Change::Statement { database, text, event } = change else { return Rewrite::default() };
        let ddl = Ddl::of(database, text, event);
        self.server.follow(&ddl);
        // CREATE TABLE ... SELECT in statement format is both.
        if is_dml(text, event) && ddl.effect == Effect::None {
            return Rewrite::default();
        }
        let is_alter = matches!(ddl.effect, Effect::Alter { .. });
        self.with(|lookup| lookup.follow((database, text), event, is_alter)).unwrap_or_default()
    }

    /// The tables whose cascades cannot be known after the DDL that was just followed, and why.
    pub(super) fn take_stopped(&self) -> Vec<(schema::TableName, String)> {
        self.with(Lookup::take_stopped).unwrap_or_default()
    }

    /// What the DDL that was just followed has done. `None` if that is not known.
    pub(super) fn take_changes(&self) -> Option<Vec<schema::Change>> {
        self.with(|lookup| lookup.tracked().changes.take())?
    }

    /// The followed definition, unless its columns are in doubt.
    pub(super) fn as_followed(&self, name: &schema::TableName) -> Option<schema::Table> {
        self.with(|lookup| lookup.tracked().table(name))?
    }

    /// The definition at the position, with certain keys. If possible, the collations of `columns` are known.
    pub(super) fn with_collations(
        &self,
        name: &schema::TableName,
        columns: &[&String],
    ) -> Option<schema::Table> {
        let is_certain = |table: &schema::Table| !table.doubts(Doubt::Keys);
        let has_all = |table: &schema::Table| {
            let mut own = columns.iter().filter_map(|it| table.columns.get(table.position(it)?));
            own.all(|it| it.collation.is_some() || !matches!(it.kind, Kind::Text { .. }))
        };
        self.with(|lookup| {
            let best = lookup.table(name, |table| is_certain(table) && has_all(table));
            best.or_else(|| lookup.table(name, is_certain))
        })?
    }

    /// The followed definitions of the tables whose names `has_name` accepts, unless their columns are in doubt.
    pub(super) fn followed(
        &self,
        has_name: impl Fn(&schema::TableName) -> bool,
    ) -> Vec<schema::Table> {
        let find = |lookup: &mut Lookup| {
            let tracked = lookup.tracked();
            let names: Vec<_> = tracked.names().filter(|it| has_name(it)).cloned().collect();
            names.iter().filter_map(|name| tracked.table(name)).collect()
        };
        self.with(find).unwrap_or_default()
    }

    /// Whether a row may have a label that is not known.
    pub(super) fn lacks_labels(&self) -> bool {
        self.lacks_labels.load(Relaxed)
    }

    /// Call when one has: a server that shows labels only in rows can now tell it.
    pub(super) fn look_for_labels(&self) {
        self.lacks_labels.store(false, Relaxed);
        self.server.forget_all();
        self.with(Lookup::forget_answers);
    }

    /// Whether the last attempt to ask a server has failed.
    pub(super) fn is_unreachable(&self) -> bool {
        self.server.is_unreachable()
    }

    /// Whether the log defines such a table at the position, or soon after it. Unlike a question, it does not wait for the binlog's end.
    pub(super) fn defines(
        &self,
        has_name: impl Fn(&str, &str) -> bool,
        is_right: impl Fn(&schema::Table) -> bool,
    ) -> bool {
        let has_it = |tracked: &mut Tracked| {
            let names = tracked.names().filter(|it| has_name(&it.database, &it.name));
            let names: Vec<_> = names.cloned().collect();
            names.iter().any(|name| tracked.table(name).is_some_and(|it| is_right(&it)))
        };
        let find = |lookup: &mut Lookup| {
            has_it(lookup.tracked())
                // A first run begins just before its definitions.
                || !lookup.tracked().is_recorded
                    && lookup.checker.ahead.recorded(Lsn::FIRST).is_some_and(has_it)
        };
        self.with(find).unwrap_or(false)
    }

    /// What `work` finds in the definitions that the log has at the position, or soon after it.
    pub(super) fn in_recorded<T>(&self, work: impl Fn(&mut Tracked) -> T) -> Option<T> {
        self.with(|lookup| {
            if !lookup.tracked().is_recorded
                && let Some(later) = lookup.checker.ahead.recorded(Lsn::FIRST)
            {
                return work(later);
            }
            work(lookup.tracked())
        })
    }

    /// A server's current answer.
    pub(super) fn ask(&self, question: &Question) -> Option<Arc<Answer>> {
        self.server.ask(question)
    }

    /// Whether what `answer` says about the column, or else the whole table, was true at the position.
    pub(super) fn held(&self, answer: &Answer, table: &TableName, column: Option<&str>) -> bool {
        let name = Context::default().table_name(&table.0, &table.1);
        let keeps =
            |through| self.with(|lookup| lookup.checker.ahead.keeps(&name, column, through));
        answer.through.and_then(keeps).unwrap_or(false)
    }

    /// Whether DDL after the position has dropped or renamed a table or database that `matches` accepts. True if that
    /// is unknown.
    pub(super) fn dropped(
        &self,
        answer: &Answer,
        matches: impl Fn(&str, Option<&str>) -> bool,
    ) -> bool {
        let dropped = self.with(|lookup| {
            let ahead = &mut lookup.checker.ahead;
            ahead.scan(answer.through?)?;
            Some(ahead.dropped().any(|(database, table)| matches(database, table)))
        });
        dropped.flatten().unwrap_or(true)
    }

    /// The name under which the schema has a table.
    pub(super) fn fold(&self, database: &str, table: &str) -> schema::TableName {
        let folded = self.with(|lookup| lookup.fold(database, table));
        folded.unwrap_or_else(|| Context::default().table_name(database, table))
    }

    /// Those that have an effect at the position. `None` if a selected table's keys are not known.
    pub(super) fn cascading_keys(&self) -> Option<CascadingKeys> {
        let is_wanted = |name: &schema::TableName| {
            self.tables.get().is_none_or(|tables| tables.wants_name(&name.database, &name.name))
        };
        self.with(|lookup| lookup.cascading_keys(is_wanted))?
    }

    /// Whether the rows of a table that is not selected were ever passed over while the keys were not known.
    pub(super) fn may_miss_cascades(&self) -> bool {
        self.may_miss_cascades.load(Relaxed)
    }

    /// The definition that goes with a table map. For lack of that, it is a server's current one.
    pub(super) fn table(&self, logged: &Table) -> Option<schema::Table> {
        self.with(|lookup| lookup.closest(logged))?
    }

    /// A server's current `SHOW CREATE TABLE`, also if it is not understood, and the context for reading it.
    pub(super) fn shown(&self, name: &schema::TableName) -> Option<(Context, String)> {
        let answer = self.ask(&Question::Definition(Scope::of(name)))?;
        let sql = answer.rows.first()?.get(1)?.clone();
        Some((self.with(Lookup::showing).unwrap_or_default(), sql))
    }

    /// The definition at the position. Its indexes are certain if the table map has no key.
    pub(super) fn exact(&self, logged: &Table) -> Option<schema::Table> {
        let is_right = |table: &schema::Table| {
            has_names_of(table, logged) && !(logged.key.is_empty() && table.doubts(Doubt::Keys))
        };
        let name = self.fold(&logged.database, &logged.name);
        self.with(|lookup| lookup.table(&name, is_right))?
    }

    /// The tables that the DDL at the position names, or whose database it drops, and that may exist before it. `*` stands
    /// for all of a database. Call it before [`Definitions::follow`].
    pub(super) fn existing(&self, ddl: &Ddl) -> Vec<schema::TableName> {
        self.with(|lookup| lookup.existing(ddl)).unwrap_or_default()
    }

    /// As [`Checker::complete`], at the position.
    pub(super) fn complete(&self, image: &mut Row, missing: &[usize]) -> Option<()> {
        let complete = |lookup: &mut Lookup| {
            let position = lookup.checker.ahead.position();
            lookup.checker.complete(position, image, missing)
        };
        if self.server.exists() { self.with(complete)? } else { Some(()) }
    }

    /// The type that the column had at the position. `column` is `@n` if the binlog has no names.
    pub(super) fn declared(&self, table: &TableName, column: &str) -> Option<Kind> {
        self.with(|lookup| lookup.kind(&table.0, &table.1, column))?
    }

    fn digits(&self, database: &str, table: &str, column: &str) -> Option<u8> {
        match self.declared(&(database.to_owned(), table.to_owned()), column) {
            Some(Kind::Time(digits) | Kind::Datetime(digits) | Kind::Timestamp(digits)) => {
                Some(digits)
            }
            _ => {
                self.with(|lookup| lookup.missed = self.server.is_unreachable());
                None
            }
        }
    }

    /// Whether a server might have known the precision or the definition that was last missing.
    pub(super) fn take_missed(&self) -> bool {
        self.with(|lookup| std::mem::take(&mut lookup.missed)).unwrap_or(false)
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

impl DeclaredColumns for Definitions {
    fn is_declared(&self, table: &Table, column: &str) -> bool {
        self.table(table).is_some_and(|table| table.position(column).is_some())
    }

    fn define(&self, logged: &Table) -> Result<Option<Arc<Defined>>, String> {
        let is_selected = self.tables.get().is_none_or(|tables| tables.wants(logged))
            && !self.catch_up.get().is_some_and(|catch_up| catch_up.skips(logged));
        let defined = self.with(|lookup| lookup.define(logged, is_selected)).unwrap_or(Ok(None))?;
        let mut columns = defined.iter().flat_map(|defined| &defined.columns);
        self.lacks_labels.fetch_or(columns.any(|it| it.labels.contains(&Label::Unknown)), Relaxed);
        Ok(defined)
    }

    fn fraction(&self, database: &str, table: &str, column: &str) -> u8 {
        self.digits(database, table, column).unwrap_or(0)
    }

    fn knows_fraction(&self, database: &str, table: &str, column: &str) -> bool {
        self.digits(database, table, column).is_some()
    }

    fn wants_rows(&self, database: &str, table: &str) -> bool {
        let Some(tables) = self.tables.get().filter(|it| !it.wants_name(database, table)) else {
            return true;
        };
        let Some(keys) = self.cascading_keys() else {
            self.may_miss_cascades.fetch_or(!schema::is_system_database(database), Relaxed);
            return false;
        };
        keys::reaches(&keys, self.fold(database, table), tables)
    }
}

#[cfg(test)]
mod tests {
    use super::super::Masks;
    use super::super::exposure::Exposure;
    use super::*;

    fn asking(ask: impl Fn() -> Option<Answer> + Send + Sync + 'static) -> Definitions {
        let server = Arc::new(Server::new(Some(Arc::new(move |_| ask()))));
        Definitions { server, ..Definitions::default() }
    }

    fn finds(programs: &[[&str; 2]]) -> bool {
        let rows: Vec<_> = programs.iter().map(|row| row.map(str::to_owned).to_vec()).collect();
        asking(move || Some(Answer { rows: rows.clone(), through: None })).has_nested_savepoint("A")
    }

    #[test]
    fn rows_stop_if_a_definition_that_is_not_understood_may_expose_a_masked_column() {
        for (column, stops) in [("`g` int AS (`x`)", true), ("`g` int", false)] {
            let sql = format!("CREATE TABLE `t` (\n  `x` hyperint,\n  {column}\n)");
            let rows = vec![vec!["mariadb".to_owned(), sql]];
            let definitions = asking(move || Some(Answer { rows: rows.clone(), through: None }));
            let masks = Masks::new(Some("d.t.x"), None, None).unwrap();
            let name = Context::default().table_name("d", "t");
            let checked = Exposure::new(masks, definitions.into()).check_generated(&name, None);
            assert_eq!(checked.is_err(), stops, "{checked:?}");
        }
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
    fn an_unselected_table_may_cascade_while_the_keys_are_unknown() {
        let definitions = Definitions::default();
        definitions.serve("d.child".parse().unwrap(), None, Monitor::default());
        assert!(definitions.wants_rows("d", "child") && !definitions.wants_rows("mysql", "user"));
        assert!(!definitions.may_miss_cascades());
        assert!(!definitions.wants_rows("d", "parent") && definitions.may_miss_cascades());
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
