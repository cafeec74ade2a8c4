//! Finds a table's definition at a reader's position.
//!
//! It is the tracked one. If that is missing or in doubt, it is the next one in the log or else a server's, provided that
//! no logged DDL lies in between.

use std::collections::{HashMap, HashSet};
use std::mem::{replace, take};
use std::sync::Arc;
use std::time::{Duration, Instant};

use plimsoll_mysql::binlog::{Event, gap};
use plimsoll_mysql::changes::{self, Detail};
use wal::{Body, LogReader, Lsn};

use super::ahead::Later;
use super::check::{Checker, Comparison};
use super::server::Server;
use super::tracked::{Rewrite, Tracked};
use super::{Ask, Question, Scope, has_new_server};
use crate::schema::{
    self, Context, Ddl, Effect, ForeignKey, Kind, RowDefinition, Table, TableName,
    is_system_database,
};

/// For definitions that the source is about to record, as just after a cluster's start.
const RECORD_WAIT: Duration = Duration::from_secs(10);
const RECORD_POLL: Duration = Duration::from_millis(10);

pub(super) type CascadingKeys = Arc<Vec<CascadingKey>>;

/// A foreign key with CASCADE or SET NULL.
pub(in crate::feed) struct CascadingKey {
    pub child: TableName,
    pub key: ForeignKey,
    /// Of each of its columns in the child, if that is text and known.
    pub collations: Vec<Option<String>>,
    pub has_versioned_parent: bool,
    pub has_versioned_child: bool,
}

pub(super) struct Lookup {
    pub server: Arc<Server>,
    /// It has the log and the position.
    pub checker: Checker,
    /// From its first use on.
    tracked: Option<Tracked>,
    /// The reader has passed newer definitions.
    is_outdated: bool,
    /// It has waited for those after them.
    has_waited: bool,
    /// The tables that the source was told to be missing from its records.
    reported: HashSet<TableName>,
    /// Since the last DDL, as is the next: each table's last id, and its definition.
    pub named: HashMap<TableName, (u64, RowDefinition)>,
    pub keys: Option<Option<CascadingKeys>>,
    /// Earlier answers may no longer hold.
    pub has_changed: bool,
    /// When an answer was first given without the server that it needed.
    pub provisional_since: Option<Instant>,
    /// A server might have known what was last missing.
    pub missed: bool,
}

/// Whether the table map has these column names, if it has any.
pub(super) fn has_names_of(table: &Table, logged: &changes::Table) -> bool {
    let mut pairs = table.columns.iter().zip(&logged.columns);
    logged.detail != Detail::Full
        || table.columns.len() <= logged.columns.len()
            && pairs.all(|(own, logged)| own.name == logged.name)
}

impl Lookup {
    pub fn new(log: LogReader, ask: Option<Ask>, server: Arc<Server>) -> Lookup {
        Lookup {
            server,
            checker: Checker::new(log, ask),
            tracked: None,
            is_outdated: false,
            has_waited: false,
            reported: HashSet::new(),
            named: HashMap::new(),
            keys: None,
            has_changed: false,
            provisional_since: None,
            missed: false,
        }
    }

    pub fn forget_answers(&mut self) {
        self.named.clear();
        (self.keys, self.provisional_since, self.has_changed) = (None, None, true);
    }

    /// Returns whether it is an ALTER that may have changed values.
    pub fn follow(&mut self, statement: (&str, &str), event: &Event, is_alter: bool) -> Rewrite {
        let position = self.checker.ahead.position();
        // That takes the definition from before it.
        if let Some(before) = position.previous().filter(|_| is_alter) {
            self.load(before);
        }
        let rewrite = self.tracked.as_mut().map(|it| it.follow(position, statement, event));
        self.forget_answers();
        rewrite.filter(|_| is_alter).unwrap_or_default()
    }

    /// [`Tracked::stopped`] of the statement that was just followed.
    pub fn take_stopped(&mut self) -> Vec<(TableName, String)> {
        self.tracked.as_mut().map(|it| take(&mut it.stopped)).unwrap_or_default()
    }

    /// As [`super::Definitions::existing`].
    pub fn existing(&mut self, ddl: &Ddl) -> Vec<TableName> {
        let position = self.checker.ahead.position();
        let tracked = self.load(position.previous().unwrap_or(position));
        // Definitions that were read later may already lack a dropped table.
        let is_certain = tracked.is_recorded && tracked.holds_before(position);
        if let Effect::DropDatabase(database) = &ddl.effect {
            let all = tracked.context().table_name(database, "*");
            let known = tracked.names().filter(|name| name.database == all.database).cloned();
            return if is_certain { known.collect() } else { vec![all.clone()] };
        }
        let fold =
            |(database, name): &(String, String)| tracked.context().table_name(database, name);
        let mut named: Vec<TableName> = ddl.tables.iter().map(fold).collect();
        named.retain(|name| !is_certain || tracked.get(name).is_some());
        named
    }

    /// Whether [`Lookup::see`] needs the record.
    pub fn is_concerned(body: &Body) -> bool {
        match body {
            Body::Transaction(one) => gap::is_marker(one),
            Body::EpochStart(_) | Body::FormatDescription { .. } => true,
            body => schema::is_record(body),
        }
    }

    pub fn see(&mut self, body: &Body) {
        match (body, &mut self.tracked) {
            (Body::Transaction(_), Some(tracked)) => tracked.forget(),
            (Body::Membership(_), _) => (self.is_outdated, self.has_waited) = (true, false),
            (_, tracked) => {
                if let Some(tracked) = tracked.as_mut().filter(|_| has_new_server(body)) {
                    tracked.is_inherited = true;
                }
                self.checker.forget_ids();
            }
        }
        self.server.forget_all();
        self.forget_answers();
    }

    pub fn tracked(&mut self) -> &mut Tracked {
        self.load(self.checker.ahead.position())
    }

    fn load(&mut self, position: Lsn) -> &mut Tracked {
        let ahead = &self.checker.ahead;
        let (log, monitor) = (&ahead.log, &ahead.monitor);
        // What it has stays valid if the log has lost its records, as while a feed reads the archive.
        if (take(&mut self.is_outdated) || self.tracked.is_none())
            && let Some(newer) = Tracked::before(log, position, monitor)
        {
            self.tracked = Some(newer);
        }
        self.tracked.get_or_insert_with(|| Tracked::learn(log, position, monitor))
    }

    pub fn fold(&mut self, database: &str, table: &str) -> TableName {
        self.tracked().context().table_name(database, table)
    }

    /// Of the context, what reading SHOW CREATE TABLE depends on.
    pub fn showing(&mut self) -> Context {
        let Context { mariadb, lower_case_names, version, .. } = *self.tracked().context();
        Context { mariadb, lower_case_names, version, ..Context::default() }
    }

    pub fn compare(&mut self, id: u64, followed: &Table) -> Comparison {
        self.tracked();
        let Some(tracked) = &self.tracked else { return Comparison::Agrees };
        let position = self.checker.ahead.position();
        let comparison = self.checker.compare((position, id), tracked.context(), followed);
        if matches!(comparison, Comparison::Unchecked) {
            self.provisional_since.get_or_insert_with(Instant::now);
        }
        comparison
    }

    /// The first definition at the position that `is_right` accepts.
    pub fn table(&mut self, name: &TableName, is_right: impl Fn(&Table) -> bool) -> Option<Table> {
        let followed = self.tracked().table(name).filter(&is_right);
        followed.or_else(|| self.later(name, is_right))
    }

    /// The same without the tracked one, which it replaces.
    pub fn later(&mut self, name: &TableName, is_right: impl Fn(&Table) -> bool) -> Option<Table> {
        // Their DDL is not followed.
        if is_system_database(&name.database) {
            return self.at_server(name, None).map(|(table, _)| table).filter(is_right);
        }
        let recorded = self.recorded(name).filter(|(table, _)| is_right(table));
        let is_recorded = recorded.is_some();
        let (table, through) =
            recorded.or_else(|| self.at_server(name, None).filter(|(table, _)| is_right(table)))?;
        let tracked = self.tracked();
        let is_unlogged = !is_recorded && tracked.is_recorded && tracked.get(name).is_none();
        if is_unlogged && self.reported.insert(name.clone()) {
            self.checker.ask(&Question::Differs(Scope::of(name)));
        }
        self.adopt(table.clone(), through);
        Some(table)
    }

    /// Makes it the tracked one. It was read after the position, and reflects no DDL after the record `through`.
    pub fn adopt(&mut self, table: Table, through: Lsn) {
        // A parent's new name shows in its children.
        let may_be_renamed = |parent: &TableName| {
            let changes = self.checker.ahead.changes(parent, through);
            changes.iter().any(|(_, later)| *later == Later::Replaced)
        };
        let mut keys = table.foreign_keys.iter().filter(|key| key.cascades());
        let has_unknown_keys = keys.any(|key| may_be_renamed(&key.parent));
        let (name, tracked) = (table.name.clone(), self.tracked());
        tracked.adopt(table);
        if has_unknown_keys {
            tracked.doubt_keys(name);
        }
        (self.keys, self.has_changed) = (None, true);
    }

    fn recorded(&mut self, name: &TableName) -> Option<(Table, Lsn)> {
        let ahead = &mut self.checker.ahead;
        let recorded = ahead.recorded(Lsn::FIRST)?;
        let own = recorded.context().table_name(&name.database, &name.name);
        let (table, through) = (recorded.table(&own)?, recorded.lsn());
        ahead.keeps(name, None, through).then(|| (Table { name: name.clone(), ..table }, through))
    }

    /// A server's current definition, and the last record that it may reflect.
    fn current(&mut self, name: &TableName) -> Option<(Table, Option<Lsn>)> {
        let answer = self.server.ask(&Question::Definition(Scope::of(name)));
        if self.server.is_unreachable() {
            self.provisional_since.get_or_insert_with(Instant::now);
        }
        let answer = answer?;
        Some((answer.table(&self.showing(), name)?, answer.through))
    }

    /// The same, if the column, or else the whole table, was like that at the position.
    fn at_server(&mut self, name: &TableName, column: Option<&str>) -> Option<(Table, Lsn)> {
        let (table, through) = self.current(name)?;
        let through = through?;
        self.checker.ahead.keeps(name, column, through).then_some((table, through))
    }

    /// Returns whether the log has definitions after the position. Waits for them once, if they may come.
    pub fn await_record(&mut self) -> bool {
        if self.checker.ahead.recorded(Lsn::FIRST).is_some() {
            return true;
        }
        // A source that runs an older release does not answer, and may record nothing.
        if replace(&mut self.has_waited, true)
            || self.checker.ahead.is_before_log()
            || self.checker.ask(&Question::End).is_none()
        {
            return false;
        }
        let began = Instant::now();
        while began.elapsed() < RECORD_WAIT && self.checker.ahead.monitor.check().is_ok() {
            std::thread::sleep(RECORD_POLL);
            if self.checker.ahead.recorded(Lsn::FIRST).is_some() {
                return true;
            }
        }
        false
    }

    /// A column's type. `column` is `@n` if the binlog has no names.
    pub fn kind(&mut self, database: &str, table: &str, column: &str) -> Option<Kind> {
        let number = column.strip_prefix('@').and_then(|number| number.parse::<usize>().ok());
        let kind = |table: &Table| {
            let at = table.position(column).or_else(|| number?.checked_sub(1))?;
            Some(table.columns.get(at)?.kind.clone())
        };
        let name = self.fold(database, table);
        let table = self.table(&name, |table| kind(table).is_some()).or_else(|| {
            let column = number.is_none().then(|| column.to_lowercase())?;
            self.at_server(&name, Some(&column)).map(|(table, _)| table)
        });
        kind(&table?)
    }

    /// The definition with the table map's columns. For lack of that, it is a server's current one.
    pub fn closest(&mut self, logged: &changes::Table) -> Option<Table> {
        let name = self.fold(&logged.database, &logged.name);
        let table = self.table(&name, |table| has_names_of(table, logged));
        table.or_else(|| self.current(&name).map(|(table, _)| table))
    }
}
