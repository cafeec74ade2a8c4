//! What the DDL in a log says about tables before and after a feed's position.

use std::collections::{HashMap, HashSet};
use std::ops::{ControlFlow, RangeInclusive};
use std::sync::Arc;

use plimsoll_mysql::binlog::{Event, begins_transaction, gap};
use plimsoll_mysql::changes::{self, Change, Changes, DeclaredColumns, Table};
use wal::{Body, LogReader, Lsn, TransactionClass};

use crate::apply::sql::effect::{Ddl, DeclaredType, Effect, TableName};
use crate::feed::Error;
use crate::feed::monitor::Monitor;
use crate::feed::xa::dialect_at;
use crate::schema;

#[derive(Debug)]
struct NoRows;

impl DeclaredColumns for NoRows {
    fn is_declared(&self, _: &Table, _: &str) -> bool {
        false
    }

    fn wants_rows(&self, _: &str, _: &str) -> bool {
        false
    }
}

/// Shows the DDL of these records to `visit`.
pub(in crate::feed) fn scan(
    log: &LogReader,
    records: RangeInclusive<Lsn>,
    monitor: &Monitor,
    mut visit: impl FnMut(Lsn, &Ddl),
) -> Result<(), Error> {
    read(log, records, monitor, |lsn, seen| {
        if let Seen::Ddl { database, text, event } = seen {
            visit(lsn, &Ddl::of(database, text, event));
        }
        ControlFlow::Continue(())
    })
}

/// A record that bears on definitions.
pub(super) enum Seen<'a> {
    Ddl {
        database: &'a str,
        text: &'a str,
        event: &'a Event,
    },
    /// See [`schema::from_record`].
    Definitions(&'a Body),
    Gap,
    /// It may have had DDL that it did not log, as in a rolling schema change.
    NewServer,
}

/// Whether no earlier record is known to be from the same server.
pub(in crate::feed) fn has_new_server(body: &Body) -> bool {
    matches!(body, Body::EpochStart(start) if start.end_crc.is_none())
}

/// Shows such records to `visit`, until it breaks.
pub(super) fn read(
    log: &LogReader,
    records: RangeInclusive<Lsn>,
    monitor: &Monitor,
    mut visit: impl FnMut(Lsn, Seen<'_>) -> ControlFlow<()>,
) -> Result<(), Error> {
    if records.is_empty() {
        return Ok(());
    }
    let mut cursor = log.cursor(*records.start())?;
    while let Some(frame) = cursor.next_frame(*records.end())? {
        for record in frame.records()?.iter().filter(|record| records.contains(&record.lsn)) {
            let lsn = record.lsn;
            let wrong = |source| Error::Changes { lsn, source };
            let other = match &record.body {
                Body::Transaction(one) if gap::is_marker(one) => Some(Seen::Gap),
                body if has_new_server(body) => Some(Seen::NewServer),
                body => schema::is_record(body).then_some(Seen::Definitions(body)),
            };
            if other.is_some_and(|seen| visit(lsn, seen).is_break()) {
                return Ok(());
            }
            let (events, class) = match &record.body {
                Body::Transaction(one) => (&one.events, one.class),
                // It may begin with the CREATE TABLE of a CREATE TABLE ... SELECT.
                Body::Chunk(events)
                    if begins_transaction(events)
                        .map_err(changes::Error::from)
                        .map_err(wrong)? =>
                {
                    (events, TransactionClass::CreateSelect)
                }
                _ => continue,
            };
            if !matches!(class, TransactionClass::Ddl | TransactionClass::CreateSelect) {
                continue;
            }
            let changes =
                Changes::in_pieces(dialect_at(log, lsn)?, [Ok(events.clone())].into_iter());
            let changes = changes.with_class(class).report_statements(true);
            if let Some(first) = changes.with_declared_columns(Arc::new(NoRows)).next()
                && let Change::Statement { database, text, event } = first.map_err(wrong)?
                && visit(lsn, Seen::Ddl { database: &database, text: &text, event: &event })
                    .is_break()
            {
                return Ok(());
            }
        }
        monitor.check().map_err(|source| Error::Changes { lsn: frame.last().lsn, source })?;
    }
    Ok(())
}

/// With `lower_case_table_names`, a statement may spell a name in any case.
fn folded((database, table): &TableName) -> TableName {
    (database.to_lowercase(), table.to_lowercase())
}

/// The last record that has changed each database, table and column. Keys are in lower case.
#[derive(Debug, Default)]
pub(super) struct LastChanges {
    databases: HashMap<String, Lsn>,
    tables: HashMap<TableName, TableChanges>,
    /// Any DDL may be missing before it.
    gap: Option<Lsn>,
    /// The databases and tables that were dropped or took part in a rename, as they were spelled.
    pub dropped: HashSet<(String, Option<String>)>,
}

#[derive(Debug, Default)]
struct TableChanges {
    /// It was created, dropped or renamed.
    replaced: Option<Lsn>,
    altered: Option<Lsn>,
    columns: HashMap<String, Lsn>,
}

impl LastChanges {
    fn note(&mut self, lsn: Lsn, ddl: &Ddl) {
        if ddl.effect == Effect::Drop || ddl.moves_rows() {
            self.dropped.extend(ddl.tables.iter().map(|it| (it.0.clone(), Some(it.1.clone()))));
        }
        match &ddl.effect {
            Effect::None => {}
            Effect::DropDatabase(name) => {
                self.databases.insert(name.to_lowercase(), lsn);
                self.dropped.insert((name.clone(), None));
            }
            Effect::Alter { columns, .. } if ddl.tables.len() == 1 => {
                let table = self.tables.entry(folded(&ddl.tables[0])).or_default();
                table.altered = Some(lsn);
                let names = columns.iter().flat_map(|column| [&column.old, &column.new]).flatten();
                table.columns.extend(names.map(|name| (name.clone(), lsn)));
            }
            _ => {
                for name in &ddl.tables {
                    self.tables.entry(folded(name)).or_default().replaced = Some(lsn);
                }
            }
        }
    }

    pub fn see(&mut self, lsn: Lsn, seen: &Seen<'_>) {
        match seen {
            Seen::Ddl { database, text, event } => self.note(lsn, &Ddl::of(database, text, event)),
            Seen::Gap => self.gap = Some(lsn),
            Seen::Definitions(_) | Seen::NewServer => {}
        }
    }

    /// Of one column, or of anything in the table's definition.
    pub fn of(&self, table: &TableName, column: Option<&str>) -> Option<Lsn> {
        let name = folded(table);
        let own = self.tables.get(&name).and_then(|table| {
            let part = column.map_or(table.altered, |column| table.columns.get(column).copied());
            table.replaced.max(part)
        });
        own.max(self.databases.get(&name.0).copied()).max(self.gap)
    }
}

type Columns = HashMap<String, DeclaredType>;

/// The column types that DDL has declared, by folded table name, with the name as it was spelled.
#[derive(Debug, Default)]
pub(super) struct LoggedColumns(HashMap<TableName, (TableName, Columns)>);

impl LoggedColumns {
    pub fn get(&self, table: &TableName, column: &str) -> Option<DeclaredType> {
        self.columns(table)?.get(column).copied()
    }

    fn columns(&self, table: &TableName) -> Option<&Columns> {
        self.0.get(&folded(table)).filter(|(spelled, _)| spelled == table).map(|(_, all)| all)
    }

    /// Another spelling may or may not be the same table, so its columns are forgotten.
    fn take(&mut self, table: &TableName) -> Columns {
        let same = self.0.remove(&folded(table)).filter(|(spelled, _)| spelled == table);
        same.map(|(_, columns)| columns).unwrap_or_default()
    }

    fn put(&mut self, table: &TableName, columns: Columns) {
        self.0.insert(folded(table), (table.clone(), columns));
    }

    /// Adds what `other` knows at the same position.
    pub fn merge(&mut self, other: LoggedColumns) {
        for (table, mut columns) in other.0.into_values() {
            columns.extend(self.take(&table));
            self.put(&table, columns);
        }
    }

    pub fn follow(&mut self, ddl: &Ddl) {
        match (&ddl.effect, ddl.tables.as_slice()) {
            (Effect::Create(columns), [table]) => {
                let declared = columns.iter().filter_map(|it| it.new.clone().zip(it.declared));
                self.put(table, declared.collect());
            }
            (Effect::CreateLike(other), [table]) => {
                self.put(table, self.columns(other).cloned().unwrap_or_default());
            }
            (Effect::Alter { columns: changes, renames }, [table, others @ ..]) => {
                let mut columns = self.take(table);
                // All old names first, because one statement can swap two.
                let old: Vec<_> =
                    changes.iter().map(|it| columns.remove(it.old.as_ref()?)).collect();
                for (change, old) in changes.iter().zip(old) {
                    columns.extend(change.new.clone().zip(change.declared.or(old)));
                }
                self.put(others.last().filter(|_| *renames).unwrap_or(table), columns);
            }
            (Effect::Rename, tables) => {
                for [old, new] in tables.as_chunks().0 {
                    let columns = self.take(old);
                    self.put(new, columns);
                }
            }
            (Effect::DropDatabase(name), _) => {
                self.0.retain(|(database, _), _| *database != name.to_lowercase());
            }
            (Effect::None, _) => {}
            (_, tables) => tables.iter().for_each(|table| drop(self.take(table))),
        }
    }
}
