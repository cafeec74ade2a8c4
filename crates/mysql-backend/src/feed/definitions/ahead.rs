//! What the log has after a reader's position: the DDL on each table, changes of server, and recorded definitions.

use std::collections::{HashMap, HashSet};
use std::ops::ControlFlow;

use plimsoll_mysql::sql::words;
use wal::{Epoch, LogReader, Lsn};

use super::history::{Seen, read};
use super::record;
use super::tracked::{Tracked, is_conditional};
use crate::feed::monitor::Monitor;
use crate::schema::{self, Ddl, Effect, TableName};

/// What a record does to a table.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(super) enum Later {
    /// It did not exist before.
    Created,
    /// It may be another table afterwards, or none.
    Replaced,
    /// The statement names these columns, in lower case.
    Altered(Vec<String>),
}

/// It reads each record once, and only as far as it is asked.
pub(super) struct Ahead {
    pub log: LogReader,
    pub monitor: Monitor,
    position: Lsn,
    found: Found,
}

/// Names are in lower case: with `lower_case_table_names`, a statement may spell them in any.
#[derive(Default)]
struct Found {
    /// It is about the records up to this one.
    through: Option<Lsn>,
    /// The log's last one. The next may replace records that were not committed.
    epoch: Option<Epoch>,
    tables: HashMap<(String, String), Vec<(Lsn, Later)>>,
    /// Where each was dropped.
    databases: HashMap<String, Vec<Lsn>>,
    /// Each ALTER DATABASE.
    defaults: Vec<Lsn>,
    gaps: Vec<Lsn>,
    new_servers: Vec<Lsn>,
    /// The databases and tables that were dropped or took part in a rename, as they were spelled.
    dropped: HashSet<(String, Option<String>)>,
    /// Each record of definitions, and the one at which they hold.
    records: Vec<(Lsn, Lsn)>,
    /// The one of those that was used last.
    loaded: Option<(Lsn, Tracked)>,
}

fn folded(database: &str, table: &str) -> (String, String) {
    (database.to_lowercase(), table.to_lowercase())
}

impl Found {
    fn note(&mut self, lsn: Lsn, ddl: &Ddl, text: &str) {
        self.defaults.extend((ddl.kind == "alter_database").then_some(lsn));
        if ddl.effect == Effect::Drop || ddl.moves_rows() {
            self.dropped.extend(ddl.tables.iter().map(|it| (it.0.clone(), Some(it.1.clone()))));
        }
        let later = match &ddl.effect {
            Effect::DropDatabase(name) => {
                self.databases.entry(name.to_lowercase()).or_default().push(lsn);
                self.dropped.insert((name.clone(), None));
                return;
            }
            Effect::None if matches!(&*ddl.kind, "create_index" | "drop_index") => {
                Later::Altered(Vec::new())
            }
            Effect::None if ddl.kind.ends_with("_sequence") => Later::Replaced,
            Effect::None => return,
            Effect::Alter { columns, .. } if ddl.tables.len() == 1 => {
                let names = columns.iter().flat_map(|column| [&column.old, &column.new]);
                Later::Altered(names.flatten().cloned().collect())
            }
            Effect::Create(_) | Effect::CreateLike(_)
                if !is_conditional(ddl, text)
                    && !words(text.as_bytes()).any(|word| word == "replace") =>
            {
                Later::Created
            }
            _ => Later::Replaced,
        };
        for (database, table) in &ddl.tables {
            self.tables.entry(folded(database, table)).or_default().push((lsn, later.clone()));
        }
    }
}

impl Ahead {
    pub fn new(log: LogReader) -> Ahead {
        Ahead { log, monitor: Monitor::default(), position: Lsn::FIRST, found: Found::default() }
    }

    pub fn position(&self) -> Lsn {
        self.position
    }

    pub fn move_to(&mut self, position: Lsn) {
        let is_passed = self.found.through.is_some_and(|through| through <= position);
        if is_passed || position < self.position {
            self.found = Found::default();
        }
        self.position = position;
    }

    /// Whether the reader has its records from the archive.
    pub fn is_before_log(&self) -> bool {
        Some(self.position) < self.log.first_lsn()
    }

    /// The log's last record.
    pub fn end(&self) -> Lsn {
        self.log.written().map_or(self.position, |last| last.lsn.max(self.position))
    }

    /// Reads the records up to `through`. `None` if the log cannot show them.
    pub fn scan(&mut self, through: Lsn) -> Option<()> {
        self.scan_until(through, |_| false)
    }

    /// Stops early at a record of definitions, if `is_enough` accepts the one at which they hold.
    fn scan_until(&mut self, through: Lsn, is_enough: impl Fn(Lsn) -> bool) -> Option<()> {
        let epoch = self.log.written().map(|last| last.epoch);
        if self.found.epoch != epoch {
            self.found = Found { epoch, ..Found::default() };
        }
        let mut last = through.min(self.end());
        let found = &mut self.found;
        let records = found.through.unwrap_or(self.position).next()..=last;
        let scanned = read(&self.log, records, &self.monitor, |lsn, seen| {
            match seen {
                Seen::Ddl { database, text, event } => {
                    found.note(lsn, &Ddl::of(database, text, event), text);
                }
                Seen::Gap => found.gaps.push(lsn),
                Seen::NewServer => found.new_servers.push(lsn),
                Seen::Definitions(body) => {
                    let holds_at = schema::from_record(body).map(|export| export.lsn);
                    found.records.extend(holds_at.map(|holds_at| (lsn, holds_at)));
                    if holds_at.is_some_and(&is_enough) {
                        last = lsn;
                        return ControlFlow::Break(());
                    }
                }
            }
            ControlFlow::Continue(())
        });
        match scanned {
            Ok(()) => found.through = found.through.max(Some(last.max(self.position))),
            Err(_) => *found = Found::default(),
        }
        scanned.ok()
    }

    /// What the records up to `through` do to the table, in their order. They must have been scanned.
    pub fn changes(&self, table: &TableName, through: Lsn) -> Vec<(Lsn, Later)> {
        let name = folded(&table.database, &table.name);
        let wider = self.found.databases.get(&name.0).into_iter().flatten().chain(&self.found.gaps);
        let own = self.found.tables.get(&name).into_iter().flatten().cloned();
        let all = own.chain(wider.map(|lsn| (*lsn, Later::Replaced)));
        let mut all: Vec<_> =
            all.filter(|(lsn, _)| *lsn > self.position && *lsn <= through).collect();
        all.sort_by_key(|(lsn, _)| *lsn);
        all
    }

    /// The scanned records after the position that may change a database's character set.
    pub fn defaults(&self) -> impl Iterator<Item = Lsn> {
        self.found.defaults.iter().copied().filter(|lsn| *lsn > self.position)
    }

    /// Whether the column, or else the whole table, stays as it is up to `through`. False if that is unknown.
    pub fn keeps(&mut self, table: &TableName, column: Option<&str>, through: Lsn) -> bool {
        let is_harmless = |(_, later): &(Lsn, Later)| match (later, column) {
            (Later::Altered(names), Some(column)) => names.iter().all(|name| name != column),
            _ => false,
        };
        self.scan(through).is_some() && self.changes(table, through).iter().all(is_harmless)
    }

    /// The first record up to `through` from another server. They must have been scanned.
    pub fn new_server(&self, through: Lsn) -> Option<Lsn> {
        let mut all = self.found.new_servers.iter().copied();
        all.find(|lsn| *lsn > self.position && *lsn <= through)
    }

    /// The databases and tables that the scanned records drop or rename.
    pub fn dropped(&self) -> impl Iterator<Item = (&str, Option<&str>)> {
        self.found.dropped.iter().map(|(database, table)| (database.as_str(), table.as_deref()))
    }

    /// The next recorded definitions that were not read before `since`. They hold at the position, or at a later record.
    pub fn recorded(&mut self, since: Lsn) -> Option<&mut Tracked> {
        let position = self.position;
        let next = |found: &Found| {
            let mut records = found.records.iter();
            records.find(|(lsn, holds_at)| *lsn > position && *holds_at >= since).map(|it| it.0)
        };
        // This reads nothing, but notices a new epoch.
        self.scan(position)?;
        if next(&self.found).is_none() {
            self.scan_until(self.end(), |holds_at| holds_at >= since)?;
        }
        let lsn = next(&self.found)?;
        if self.found.loaded.as_ref().is_none_or(|(loaded, _)| *loaded != lsn) {
            let export = record::read(&self.log, lsn, &self.monitor).ok()??;
            self.found.loaded = Some((lsn, Tracked::new(export)));
        }
        let (_, tracked) = self.found.loaded.as_mut()?;
        tracked.advance(&self.log, position, &self.monitor).ok()?;
        Some(tracked)
    }
}
