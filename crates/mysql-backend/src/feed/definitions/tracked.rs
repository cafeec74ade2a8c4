//! Whole table definitions as of a record: those that the log has recorded, with the DDL since (I31).

mod saved;

use std::ops::ControlFlow;

use plimsoll_mysql::binlog::Event;
use wal::{LogReader, Lsn};

use super::history::{LastChanges, Seen, read};
use crate::apply::sql::effect::TableName;
use crate::feed::Error;
use crate::feed::monitor::Monitor;
use crate::gtids::lookup::back;
use crate::schema::{self, Export, RowDefinition, Schema, Table};

/// The search goes back in steps that double from this many records.
const FIRST_STEP: u64 = 256;
/// How many records of definitions it tries.
const TRIED_MAX: usize = 8;

/// The source's tables after a record.
#[derive(Debug)]
pub struct Tracked {
    schema: Schema,
    at: Lsn,
    /// The definitions may have the effects of DDL up to this record.
    read_until: Option<Lsn>,
    /// Reading the definitions again would help.
    has_doubts: bool,
    /// They were read at another server than the record's.
    pub(super) is_inherited: bool,
}

impl Tracked {
    /// The definitions in a snapshot.
    pub fn new(export: &Export) -> Tracked {
        let context = schema::context_of(export);
        let table = |exported| schema::table_of(&context, exported);
        let tables = export.tables.iter().filter(|it| !it.changing).map(table);
        let tables = tables.map(|table: Table| (table.name.clone(), table)).collect();
        Tracked {
            schema: Schema { context, tables },
            at: export.lsn,
            read_until: export.read_until,
            is_inherited: false,
            has_doubts: export.tables.iter().any(|table| table.changing),
        }
    }

    /// Whether some table's definition is unknown.
    pub fn has_doubts(&self) -> bool {
        self.has_doubts
    }

    /// Follows the DDL up to the log's end.
    ///
    /// # Errors
    /// The log cannot be read.
    pub fn catch_up(&mut self, log: &LogReader) -> Result<(), Error> {
        let end = log.written().map_or(self.at, |last| last.lsn);
        self.advance(log, end, &Monitor::default())
    }

    fn advance(&mut self, log: &LogReader, to: Lsn, monitor: &Monitor) -> Result<(), Error> {
        read(log, self.at.next()..=to, monitor, |lsn, seen| {
            match seen {
                Seen::Ddl { database, text, event } => self.follow(lsn, (database, text), event),
                Seen::Gap => self.forget(),
                Seen::NewServer => self.is_inherited = true,
                Seen::Definitions(_) => {}
            }
            ControlFlow::Continue(())
        })?;
        self.at = self.at.max(to);
        Ok(())
    }

    fn forget(&mut self) {
        self.schema.tables.clear();
        self.has_doubts = true;
    }

    /// Ignores a record that it has followed already.
    pub(super) fn follow(&mut self, lsn: Lsn, statement: (&str, &str), event: &Event) {
        if lsn <= self.at {
            return;
        }
        (self.at, self.schema.context.is_ahead) = (lsn, Some(lsn) <= self.read_until);
        let Ok(outcome) = schema::follow_event(&mut self.schema, statement, event) else {
            return self.forget();
        };
        let mut changed = outcome.changes.iter().filter_map(|change| change.after.as_ref());
        self.has_doubts |= outcome.incomplete.is_some()
            || outcome.imprecise
            || changed.any(|it| it.stale.is_some());
    }

    pub(super) fn table(&self, (database, name): &TableName) -> Option<RowDefinition> {
        let Schema { context, tables } = &self.schema;
        RowDefinition::of(tables.get(&context.table_name(database, name))?, context.mariadb)
    }

    /// At `position`, from the newest earlier record with which `table` is certain, or else from the newest of all.
    fn recorded(
        log: &LogReader,
        position: Lsn,
        table: &TableName,
        monitor: &Monitor,
    ) -> Result<Option<Tracked>, Error> {
        let first = log.first_lsn().unwrap_or(Lsn::FIRST);
        let (mut end, mut step, mut tried, mut newest) = (position, FIRST_STEP, 0, None);
        while end >= first && tried < TRIED_MAX {
            let (start, mut records, mut has_gap) = (back(end, step).max(first), Vec::new(), false);
            read(log, start..=end, monitor, |_, seen| {
                match seen {
                    Seen::Definitions(body) => records.push(body.clone()),
                    Seen::Gap => (records, has_gap) = (Vec::new(), true),
                    Seen::Ddl { .. } | Seen::NewServer => {}
                }
                records.drain(..records.len().saturating_sub(TRIED_MAX));
                ControlFlow::Continue(())
            })?;
            for export in records.iter().rev().filter_map(schema::from_record) {
                let Some(tracked) = Tracked::at(log, &export, position, monitor)? else { continue };
                if tracked.table(table).is_some() {
                    return Ok(Some(tracked));
                }
                (tried, newest) = (tried + 1, newest.or(Some(tracked)));
            }
            let Some(earlier) = start.previous().filter(|_| !has_gap) else { break };
            (end, step) = (earlier, step * 2);
        }
        Ok(newest)
    }

    /// `None` if retention has deleted records in between.
    fn at(
        log: &LogReader,
        export: &Export,
        position: Lsn,
        monitor: &Monitor,
    ) -> Result<Option<Tracked>, Error> {
        if Some(export.lsn.next()) < log.first_lsn() {
            return Ok(None);
        }
        let mut tracked = Tracked::new(export);
        tracked.advance(log, position, monitor).map(|()| Some(tracked))
    }

    /// The table at `position`, from the first later record.
    pub(super) fn after(
        log: &LogReader,
        position: Lsn,
        table: &TableName,
        monitor: &Monitor,
    ) -> Result<Option<RowDefinition>, Error> {
        let (mut changes, mut found) = (LastChanges::default(), None);
        let end = log.written().map_or(position, |last| last.lsn);
        read(log, position.next()..=end, monitor, |lsn, seen| {
            changes.see(lsn, &seen);
            let Seen::Definitions(body) = seen else { return ControlFlow::Continue(()) };
            found = schema::from_record(body);
            ControlFlow::Break(())
        })?;
        Ok(match found {
            Some(export) if export.lsn <= position => {
                Tracked::at(log, &export, position, monitor)?.and_then(|it| it.table(table))
            }
            Some(export) if changes.of(table, None).is_none() => Tracked::new(&export).table(table),
            _ => None,
        })
    }
}
