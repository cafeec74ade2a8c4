//! The definitions at the start of a log whose recorded ones were deleted.
//!
//! New ones are recorded only at the binlog's end, which a backlog on a small disk reaches much later.

use std::ops::ControlFlow;

use serde::{Deserialize, Serialize};
use wal::{Disk, LogReader, Lsn};

use super::{Seen, Tracked, read};
use crate::feed::Error;
use crate::feed::monitor::Monitor;
use crate::schema::{self, Context, Schema, Table};

/// In the log's directory.
const FILE: &str = "definitions.json";

/// A [`Tracked`]. It also holds after the later records that are deleted, since those have no DDL.
#[derive(Serialize, Deserialize)]
struct Saved {
    context: Context,
    tables: Vec<Table>,
    at: Lsn,
    read_until: Option<Lsn>,
    has_doubts: bool,
    is_inherited: bool,
}

impl Tracked {
    /// Call before the records up to `through` are deleted, unless none of them bears on definitions. Definitions
    /// from before `through` may have been recorded as late as `until`. If the result cannot be stored, none is.
    ///
    /// # Errors
    /// An outdated file cannot be removed.
    pub fn save(log: &LogReader, through: Lsn, until: Lsn) -> Result<(), wal::Error> {
        let path = log.dir().join(FILE);
        if let Ok(Some(tracked)) = Tracked::newest(log, through, until) {
            let Tracked { schema, at, read_until, has_doubts, is_inherited } = tracked;
            let (context, tables) = (schema.context, schema.tables.into_values().collect());
            let saved = Saved { context, tables, at, read_until, has_doubts, is_inherited };
            let json = serde_json::to_vec(&saved);
            if json.is_ok_and(|json| Disk::system().replace(&path, &json).is_ok()) {
                return Ok(());
            }
        }
        match std::fs::remove_file(&path) {
            Err(source) if source.kind() != std::io::ErrorKind::NotFound => {
                Err(wal::Error::Io { what: "remove", path, source })
            }
            _ => Ok(()),
        }
    }

    /// At `position`, from the newest definitions that were read before it.
    fn newest(log: &LogReader, position: Lsn, until: Lsn) -> Result<Option<Tracked>, Error> {
        let (first, monitor) = (log.first_lsn().unwrap_or(Lsn::FIRST), Monitor::default());
        let mut newest = None;
        read(log, first..=until.max(position), &monitor, |_, seen| {
            if let Seen::Definitions(body) = seen
                && let Some(export) = schema::from_record(body)
                && export.lsn.next() >= first
                && export.lsn <= position
            {
                newest = Some(export);
            }
            ControlFlow::Continue(())
        })?;
        match newest {
            Some(export) => Tracked::at(log, &export, position, &monitor),
            None => Tracked::saved(log, position, &monitor),
        }
    }

    /// At `position`, from the file.
    fn saved(log: &LogReader, position: Lsn, monitor: &Monitor) -> Result<Option<Tracked>, Error> {
        // Before the file is read, which is written before records are deleted.
        let deleted = log.first_lsn().and_then(Lsn::previous);
        let json = Disk::system().read(&log.dir().join(FILE))?;
        let saved = json.and_then(|json| serde_json::from_slice::<Saved>(&json).ok());
        let Some(saved) = saved else { return Ok(None) };
        let Saved { context, tables, at, read_until, has_doubts, is_inherited } = saved;
        let at = deleted.map_or(at, |deleted| deleted.max(at));
        if at > position {
            return Ok(None);
        }
        let tables = tables.into_iter().map(|table| (table.name.clone(), table)).collect();
        let schema = Schema { context, tables };
        let mut tracked = Tracked { schema, at, read_until, has_doubts, is_inherited };
        tracked.advance(log, position, monitor).map(|()| Some(tracked))
    }

    /// As [`Tracked::recorded`], with the file as the oldest record.
    pub(in crate::feed::definitions) fn before(
        log: &LogReader,
        position: Lsn,
        table: &super::TableName,
        monitor: &Monitor,
    ) -> Result<Option<Tracked>, Error> {
        let is_certain = |tracked: &Tracked| tracked.table(table).is_some();
        loop {
            let first = log.first_lsn();
            let found = Tracked::recorded(log, position, table, monitor).and_then(|recorded| {
                if recorded.as_ref().is_some_and(is_certain) {
                    return Ok(recorded);
                }
                let saved = Tracked::saved(log, position, monitor)?;
                Ok(saved.filter(|saved| recorded.is_none() || is_certain(saved)).or(recorded))
            });
            // Retention may have deleted what was being read.
            if found.is_ok() || log.first_lsn() == first {
                return found;
            }
        }
    }
}
