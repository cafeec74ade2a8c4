//! The definitions at the start of a log whose recorded ones were deleted.
//!
//! New ones are recorded only at the binlog's end, which a backlog on a small disk reaches much later.

use std::collections::BTreeSet;

use serde::{Deserialize, Serialize};
use wal::{Disk, LogReader, Lsn};

use super::Tracked;
use crate::feed::Error;
use crate::feed::definitions::record;
use crate::feed::monitor::Monitor;
use crate::schema::{Context, ExportedTable, Schema, Table, TableName};

/// In the log's directory.
const FILE: &str = "definitions.json";

/// A [`Tracked`]. It also holds after the later records that are deleted, since those have no DDL.
#[derive(Serialize, Deserialize)]
struct Saved {
    context: Context,
    tables: Vec<Table>,
    unparsed: Vec<(TableName, ExportedTable)>,
    unknown_keys: BTreeSet<TableName>,
    at: Lsn,
    read_until: Option<Lsn>,
    has_doubts: bool,
    is_recorded: bool,
    is_inherited: bool,
}

impl From<Tracked> for Saved {
    fn from(tracked: Tracked) -> Saved {
        Saved {
            context: tracked.schema.context,
            tables: tracked.schema.tables.into_values().collect(),
            unparsed: tracked.unparsed.into_iter().collect(),
            unknown_keys: tracked.unknown_keys,
            at: tracked.at,
            read_until: tracked.read_until,
            has_doubts: tracked.has_doubts,
            is_recorded: tracked.is_recorded,
            is_inherited: tracked.is_inherited,
        }
    }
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
            let json = serde_json::to_vec(&Saved::from(tracked));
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
        for lsn in record::find(log, first..=until.max(position), &monitor)?.into_iter().rev() {
            if let Some(export) = record::read(log, lsn, &monitor)?.filter(|it| it.lsn <= position)
            {
                let mut tracked = Tracked::new(export);
                let is_whole = !tracked.has_doubts;
                tracked.advance(log, position, &monitor)?;
                if !is_whole && let Some(older) = Tracked::before(log, position, &monitor) {
                    tracked.complete(older);
                }
                return Ok(Some(tracked));
            }
        }
        Tracked::saved(log, position, &monitor)
    }

    /// At `position`, from the file.
    pub(super) fn saved(
        log: &LogReader,
        position: Lsn,
        monitor: &Monitor,
    ) -> Result<Option<Tracked>, Error> {
        // Before the file is read, which is written before records are deleted.
        let deleted = log.first_lsn().and_then(Lsn::previous);
        let json = Disk::system().read(&log.dir().join(FILE))?;
        let saved = json.and_then(|json| serde_json::from_slice::<Saved>(&json).ok());
        let Some(saved) = saved else { return Ok(None) };
        let at = deleted.map_or(saved.at, |deleted| deleted.max(saved.at));
        if at > position {
            return Ok(None);
        }
        let tables = saved.tables.into_iter().map(|table| (table.name.clone(), table)).collect();
        let mut tracked = Tracked {
            schema: Schema { context: saved.context, tables },
            unparsed: saved.unparsed.into_iter().collect(),
            unknown_keys: saved.unknown_keys,
            at,
            read_until: saved.read_until,
            has_doubts: saved.has_doubts,
            is_recorded: saved.is_recorded,
            is_inherited: saved.is_inherited,
            stopped: Vec::new(),
            changes: None,
        };
        tracked.advance(log, position, monitor).map(|()| Some(tracked))
    }
}
