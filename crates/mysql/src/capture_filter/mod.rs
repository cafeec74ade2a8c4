//! Removes what `tail --source` and `mirror` do not need from a binlog, before it is stored. Pure.
//!
//! Every transaction stays, with its GTID, positions, CRC, XA steps and savepoints, so capture resumes as in any log.
//! Always removed are the statement's text beside row events, and the variables and files of statement format, which
//! no feed reads. Passwords are hidden. If one database is chosen, these go too:
//!
//! - other databases' rows, except those of tables that a foreign key cascades from (`dependencies`);
//! - DML in statement format that cannot change it (`reach`);
//! - statements about accounts.
//!
//! Other databases' DDL stays, because a table may be renamed into the chosen one, or be copied by CREATE TABLE … LIKE.
//! An event that cannot be read stays too, and its reader reports it (I9).

mod dependencies;
pub mod reach;
mod statement;
#[cfg(test)]
mod tests;

use std::collections::{BTreeSet, HashSet};

use bytes::Bytes;
use wal::{BinlogPosition, Transaction, TransactionClass};

pub use self::dependencies::Dependencies;
use self::dependencies::Influence;
use crate::binlog::reader::Reader;
use crate::binlog::{
    Assembled, Checksum, Event, EventKind, Payload, RowsEvent, build_payload, events, statement_end,
};
use crate::changes::{Dialect, Error};

/// In the data directory of an agent whose log has only one database: [`Dependencies`] as JSON.
pub const DEPENDENCIES_FILE: &str = "dependencies.json";
/// In an agent's data directory: [`Filter::new_unchecked`] as JSON.
pub const UNCHECKED_FILE: &str = "unchecked_writes.json";
/// Of the tables that it names.
const UNCHECKED_MAX: usize = 1000;

/// What a log is for.
#[derive(Debug, Clone, Default)]
pub struct Scope {
    /// `None`: all databases.
    pub database: Option<String>,
    /// `lower_case_table_names` is not 0.
    pub folds_case: bool,
    /// The reader runs the statements that it gets, so it needs them whole.
    pub keeps_passwords: bool,
}

impl Scope {
    fn has(&self, database: &str) -> bool {
        self.database.as_deref().is_none_or(|chosen| {
            chosen == database
                || self.folds_case && chosen.to_lowercase() == database.to_lowercase()
        })
    }
}

/// What becomes of an event.
enum Edit {
    Keep,
    Drop,
    Replace(Bytes),
}

/// The result of editing consecutive events. Nothing is copied before the first change.
#[derive(Default)]
struct Edited {
    /// The bytes at the start that stay as they are.
    unchanged: usize,
    /// What follows them, if anything has changed.
    rest: Option<Vec<u8>>,
}

impl Edited {
    fn add(&mut self, event: &Event, edit: Edit) {
        let bytes: &[u8] = match &edit {
            Edit::Keep if self.rest.is_none() => {
                self.unchanged += event.raw.len();
                return;
            }
            Edit::Keep => &event.raw[..],
            Edit::Drop => &[],
            Edit::Replace(bytes) => &bytes[..],
        };
        self.rest.get_or_insert_default().extend_from_slice(bytes);
    }
}

/// Takes one dump's items in order.
#[derive(Debug)]
pub struct Filter {
    scope: Scope,
    dialect: Dialect,
    dependencies: Dependencies,
    has_new_dependencies: bool,
    influence: Influence,
    unchecked: BTreeSet<String>,
    has_new_unchecked: bool,
    /// See [`Filter::keep_rows_before`].
    keeps_rows_before: Option<BinlogPosition>,
    /// The ids of the open transaction's removed table maps.
    dropped: HashSet<u64>,
    /// The last rows event that was kept, unless its statement has ended.
    unfinished: Option<Event>,
}

impl Filter {
    /// `dependencies` must include those that the server had where the dump begins.
    pub fn new(scope: Scope, dialect: Dialect, dependencies: Dependencies) -> Filter {
        Filter {
            influence: dependencies.influence_on(scope.database.as_deref().unwrap_or_default()),
            scope,
            dialect,
            dependencies,
            has_new_dependencies: false,
            unchecked: BTreeSet::new(),
            has_new_unchecked: false,
            keeps_rows_before: None,
            dropped: HashSet::new(),
            unfinished: None,
        }
    }

    /// For dependencies that are known only from `position` on.
    pub fn keep_rows_before(&mut self, position: BinlogPosition) {
        self.keeps_rows_before = Some(position);
    }

    /// The dependencies, if DDL has added some since the last call. They must be durable before that DDL is.
    pub fn new_dependencies(&mut self) -> Option<&Dependencies> {
        std::mem::take(&mut self.has_new_dependencies).then_some(&self.dependencies)
    }

    /// The tables whose DML in statement format was removed, although a trigger or view that the account cannot see may
    /// lead from them to the chosen database. `None` if there is no new one since the last call.
    pub fn new_unchecked(&mut self) -> Option<&BTreeSet<String>> {
        std::mem::take(&mut self.has_new_unchecked).then_some(&self.unchecked)
    }

    /// `None` for a chunk of which nothing is left.
    pub fn apply(&mut self, mut item: Assembled) -> Option<Assembled> {
        match &mut item {
            Assembled::Transaction(one, _) | Assembled::LastPiece(one, _) => self.transaction(one),
            Assembled::Piece(chunk) => {
                self.edit_all(chunk, None);
                if chunk.is_empty() {
                    return None;
                }
            }
            Assembled::FormatDescription { event, .. } => {
                self.dialect = Dialect::of(event).unwrap_or(self.dialect);
            }
            Assembled::Heartbeat { position } => self.reached(position),
            Assembled::Rotated(_) => {}
        }
        Some(item)
    }

    fn transaction(&mut self, one: &mut Transaction) {
        self.reached(&one.start);
        self.edit_all(&mut one.events, Some(one.class));
        self.reached(&one.end);
    }

    fn reached(&mut self, position: &BinlogPosition) {
        self.keeps_rows_before.take_if(|before| *before <= *position);
    }

    /// Only the last chunk of a transaction has its `class`.
    fn edit_all(&mut self, all: &mut Bytes, class: Option<TransactionClass>) {
        let (mut edited, checksum) = (Edited::default(), self.dialect.checksum);
        for event in events(all) {
            let Ok(event) = event else { return };
            let edit = match event.header.kind {
                EventKind::TRANSACTION_PAYLOAD => self.payload(&event, class),
                _ => self.event(&event, checksum, class),
            };
            edited.add(&event, edit.unwrap_or(Edit::Keep));
        }
        if let Some(mut rest) = edited.rest {
            rest.splice(..0, all[..edited.unchanged].iter().copied());
            *all = rest.into();
        }
    }

    /// Only what is kept of it is ever in memory.
    fn payload(&mut self, event: &Event, class: Option<TransactionClass>) -> Result<Edit, Error> {
        let (mut edited, checksum) = (Edited::default(), self.dialect.checksum);
        let payload = Payload::decode(event.body(checksum)?)?;
        payload.for_each_event(|inner| {
            edited.add(&inner, self.event(&inner, Checksum::None, class).unwrap_or(Edit::Keep));
        })?;
        let Some(rest) = edited.rest else { return Ok(Edit::Keep) };
        let mut kept = payload.first_bytes(edited.unchanged as u64)?;
        kept.extend(rest);
        Ok(Edit::Replace(build_payload(&event.header, &kept, checksum)?))
    }

    fn event(
        &mut self,
        event: &Event,
        checksum: Checksum,
        class: Option<TransactionClass>,
    ) -> Result<Edit, Error> {
        Ok(match event.header.kind {
            EventKind::QUERY | EventKind::QUERY_COMPRESSED | EventKind::EXECUTE_LOAD_QUERY => {
                self.statement(event, checksum, class)?
            }
            EventKind::ROWS_QUERY | EventKind::ANNOTATE_ROWS => Edit::Drop,
            kind if kind.is_statement_part() => Edit::Drop,
            _ if self.scope.database.is_none() => Edit::Keep,
            EventKind::TABLE_MAP => self.table_map(event.body(checksum)?)?,
            kind if kind.is_rows() => self.rows(event, checksum)?,
            kind if kind.begins_transaction() => {
                self.dropped.clear();
                self.unfinished = None;
                Edit::Keep
            }
            _ => Edit::Keep,
        })
    }

    fn table_map(&mut self, body: &[u8]) -> Result<Edit, Error> {
        let mut reader = Reader::new(body, "TABLE_MAP");
        let (id, _flags) = (reader.uint(6)?, reader.u16()?);
        let (database, table) = (name(&mut reader)?, name(&mut reader)?);
        let text = String::from_utf8_lossy;
        if self.scope.has(&text(database))
            || self.keeps_rows_before.is_some()
            || self.influence.has_parent(&text(database), &text(table))
        {
            if !self.dropped.is_empty() {
                self.dropped.remove(&id);
            }
            return Ok(Edit::Keep);
        }
        self.dropped.insert(id);
        Ok(Edit::Drop)
    }

    fn rows(&mut self, event: &Event, checksum: Checksum) -> Result<Edit, Error> {
        // The table id and the flags are never compressed.
        let mut reader = Reader::new(event.body(checksum)?, "rows event");
        let (id, flags) = (reader.uint(6)?, reader.u16()?);
        let ends_statement = flags & RowsEvent::STATEMENT_END != 0;
        if !self.dropped.contains(&id) {
            self.unfinished = (!ends_statement).then(|| event.clone());
            return Ok(Edit::Keep);
        }
        // The last kept event may be in an earlier chunk, so it cannot get the flag itself.
        let end = self.unfinished.take_if(|_| ends_statement);
        let end = end.and_then(|last| statement_end(&last, checksum).ok());
        Ok(end.map_or(Edit::Drop, Edit::Replace))
    }
}

/// A name in a table map.
fn name<'a>(reader: &mut Reader<'a>) -> Result<&'a [u8], Error> {
    let len = reader.u8()?;
    let name = reader.take(usize::from(len))?;
    reader.u8()?;
    Ok(name)
}
