//! Finds the DDL in a log, and the other records that bear on definitions.

use std::ops::{ControlFlow, RangeInclusive};
use std::sync::Arc;

use plimsoll_mysql::binlog::{Event, begins_transaction, gap};
use plimsoll_mysql::changes::{self, Change, Changes, DeclaredColumns, Table};
use wal::{Body, LogReader, Lsn, TransactionClass};

use crate::feed::Error;
use crate::feed::monitor::Monitor;
use crate::feed::xa::dialect_at;
use crate::schema::{self, Ddl};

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
