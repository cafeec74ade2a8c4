//! Iterates over the changes of one transaction.

use std::collections::HashMap;
use std::sync::Arc;

use bytes::Bytes;
use serde::ser::{Serialize, SerializeMap, Serializer};
use wal::{Transaction, TransactionClass};

use super::outline::Outline;
use super::statement::{excerpt, is_dml, query_body};
use super::{DeclaredColumns, Dialect, EXPANDED_MAX, Error, Table, Value, statement_text};
use crate::binlog::reader::Reader;
use crate::binlog::{
    Checksum, Event, EventHeader, EventKind, Events, Image, QueryEvent, QueryRole, RowsEvent,
    TableMap, XaPrepare, build_event, events, expand_compressed, expand_payload, inverse_of_row,
    is_compressed, xid_of_statement,
};
use crate::provider;

#[derive(Debug, Clone, PartialEq)]
pub enum Change {
    Row(RowChange),
    /// DDL or account management. On request also DML in statement format, and its savepoints.
    Statement {
        /// Default database; empty for none.
        database: String,
        /// As it was run, converted to Unicode.
        text: String,
        /// The raw QUERY event, with the session that it ran in.
        event: Event,
    },
}

/// What happened to a row.
#[derive(Debug, Clone, Copy, PartialEq, Eq, serde::Serialize)]
#[serde(rename_all = "snake_case")]
pub enum Operation {
    Insert,
    Update,
    Delete,
}

/// A row's change. It has at least one image.
#[derive(Debug, Clone, PartialEq)]
pub struct RowChange {
    pub table: Arc<Table>,
    /// Of the rows event ([`RowsEvent::flags`]).
    pub flags: u16,
    pub operation: Operation,
    /// Of an update or a delete.
    pub before: Option<Row>,
    /// Of an insert or an update.
    pub after: Option<Row>,
}

/// An image of a row: the columns that `binlog_row_image` lets the server write.
#[derive(Debug, Clone, PartialEq)]
pub struct Row {
    pub table: Arc<Table>,
    /// Index of the column, and its value.
    pub values: Vec<(usize, Value)>,
}

impl Serialize for Row {
    fn serialize<S: Serializer>(&self, to: S) -> Result<S::Ok, S::Error> {
        let mut map = to.serialize_map(Some(self.values.len()))?;
        for (index, value) in &self.values {
            if let Some(column) = self.table.columns.get(*index) {
                map.serialize_entry(&column.name, value)?;
            }
        }
        map.end()
    }
}

/// A part of a transaction, for [`Changes::survey`].
#[derive(Debug)]
pub enum Surveyed<'a> {
    /// The statement whose rows follow, in the client's character set.
    Annotation(&'a [u8]),
    /// So many rows.
    Rows(&'a Table, Operation, usize),
    /// A [`Change::Statement`].
    Statement(&'a Change),
}

/// The changes of a transaction, in order. The iterator ends after an error.
///
/// An XA PREPARE yields the changes that its XA COMMIT makes visible, so a consumer of committed changes reads them at
/// that commit. XA COMMIT and XA ROLLBACK yield none.
#[derive(Debug)]
pub struct Changes {
    class: TransactionClass,
    dialect: Dialect,
    /// The innermost last: a payload holds events of its own.
    events: Vec<Events>,
    tables: TableCache,
    /// The rows event that is being walked through, its table, and where its next row begins.
    rows: Option<(Event, Arc<Table>, usize)>,
    /// Where its last row begins.
    last_row: usize,
    /// Row events so far.
    row_events: u64,
    /// `None` if the transaction could not be read ahead.
    outline: Option<Outline>,
    report_statements: bool,
    wants_rows: bool,
    verbatim: bool,
    convert_charsets: bool,
    declared: Option<Arc<dyn DeclaredColumns>>,
    more: More,
}

/// Each table map's bytes and its decoded table, by table id. The table is `None` if its rows are not wanted.
#[derive(Debug, Default)]
pub struct TableCache(HashMap<u64, CachedTable>);

type CachedTable = (Box<[u8]>, Option<Arc<Table>>);

/// A server gives a table a new id each time that it opens it.
const CACHED_TABLES_MAX: usize = 8192;

/// The remaining chunks.
struct More(Box<dyn Iterator<Item = Result<Bytes, Error>> + Send>);

impl std::fmt::Debug for More {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        f.write_str("More")
    }
}

impl Changes {
    /// The same changes, for a chunked transaction of another class such as CREATE TABLE ... SELECT.
    pub fn with_class(self, class: TransactionClass) -> Changes {
        Changes { class, ..self }
    }

    /// Of a whole transaction in a binlog of that dialect.
    pub fn of(transaction: &Transaction, dialect: Dialect) -> Result<Changes, Error> {
        let open = || Ok(std::iter::once(Ok(transaction.events.clone())));
        Ok(Changes::in_chunks(dialect, open)?.with_class(transaction.class))
    }

    /// Of a transaction of rows whose raw events come in chunks of whole events. `open` gives them from the
    /// start, up to three times.
    pub fn in_chunks<I>(
        dialect: Dialect,
        open: impl Fn() -> Result<I, Error>,
    ) -> Result<Changes, Error>
    where
        I: Iterator<Item = Result<Bytes, Error>> + Send + 'static,
    {
        let outline = Some(Outline::read(dialect, &open)?);
        Ok(Changes { outline, ..Changes::in_pieces(dialect, open()?) })
    }

    /// For a row transaction that is read once, in chunks of whole events. All its savepoints are reported, and so are
    /// the rows that it rolls back, because a rollback is seen only later.
    pub fn in_pieces(
        dialect: Dialect,
        pieces: impl Iterator<Item = Result<Bytes, Error>> + Send + 'static,
    ) -> Changes {
        Changes {
            class: TransactionClass::Rows,
            dialect,
            events: Vec::new(),
            tables: TableCache::default(),
            rows: None,
            last_row: 0,
            row_events: 0,
            outline: None,
            report_statements: false,
            wants_rows: true,
            verbatim: false,
            convert_charsets: false,
            declared: None,
            more: More(Box::new(pieces)),
        }
    }

    /// The same with values as they are stored, for callers that write them back: text that is not UTF-8 as bytes, and
    /// ENUM and SET as numbers.
    pub fn verbatim(self) -> Changes {
        Changes { verbatim: true, ..self }
    }

    /// The same with text in legacy character sets (sjis, gbk, cp1251, ...) converted, instead of given as
    /// bytes. [`Changes::verbatim`] overrides it.
    pub fn convert_charsets(self, convert_charsets: bool) -> Changes {
        Changes { convert_charsets, ..self }
    }

    /// The same with DML in statement format as [`Change::Statement`], instead of an error.
    pub fn report_statements(self, report_statements: bool) -> Changes {
        Changes { report_statements, ..self }
    }

    /// Only the statements.
    pub fn without_rows(self) -> Changes {
        Changes { wants_rows: false, ..self }
    }

    /// The same with what only the tables' definitions say about their columns.
    pub fn with_declared_columns(self, declared: Arc<dyn DeclaredColumns>) -> Changes {
        Changes { declared: Some(declared), ..self }
    }

    /// Savepoints that the transaction set more than once and rolled back to. The changes are right unless a
    /// trigger or stored function set one of them; see [`may_set_savepoint`](super::may_set_savepoint).
    pub fn reused_savepoints(&self) -> impl Iterator<Item = &str> {
        self.outline.iter().flat_map(|outline| &outline.reused_savepoints).map(String::as_str)
    }

    /// Whether the transaction has DML in statement format. `false` if it was not read ahead.
    pub fn has_dml(&self) -> bool {
        self.outline.as_ref().is_some_and(|outline| outline.has_dml)
    }

    /// The same with the tables of earlier transactions, which were read with the same options and definitions.
    pub fn with_tables(self, tables: TableCache) -> Changes {
        if tables.0.len() < CACHED_TABLES_MAX { Changes { tables, ..self } } else { self }
    }

    /// Takes the tables that were decoded so far. Call it only between statements.
    pub fn take_tables(&mut self) -> TableCache {
        std::mem::take(&mut self.tables)
    }

    /// Shows the remaining parts of the transaction to `visit`, without decoding any value.
    pub fn survey(&mut self, mut visit: impl FnMut(Surveyed<'_>)) -> Result<(), Error> {
        let checksum = self.dialect.checksum;
        while let Some(event) = self.next_event()? {
            match (event.header.kind, event.body(checksum)?) {
                // MySQL's begins with a length that may be cut.
                (EventKind::ANNOTATE_ROWS, text) | (EventKind::ROWS_QUERY, [_, text @ ..]) => {
                    visit(Surveyed::Annotation(text));
                }
                _ => {}
            }
            if let Some(statement) = self.event(event)? {
                visit(Surveyed::Statement(&statement));
            }
            if let Some((event, table, _)) = self.rows.take() {
                let rows = RowsEvent::decode(event.header.kind, event.body(checksum)?)?;
                visit(Surveyed::Rows(&table, operation(rows.kind), rows.walk(&table.map, |_| {})?));
            }
        }
        Ok(())
    }

    /// The raw table map and rows event that undo the last change, as far as its images have the row. `None` after a
    /// statement or a partial JSON update.
    pub fn inverse_of_last(&self) -> Result<Option<Vec<u8>>, Error> {
        let Some((event, table, _)) = &self.rows else { return Ok(None) };
        let (checksum, id) = (self.dialect.checksum, table.id());
        let (map, _) = self.tables.0.get(&id).ok_or(crate::binlog::Error::NoTableMap(id))?;
        let header = EventHeader { kind: EventKind::TABLE_MAP, ..event.header };
        let map = build_event(&header, &[&map[..]], checksum)?;
        let row = inverse_of_row(event, (&table.map, self.last_row), checksum)?;
        Ok(row.map(|row| [&map[..], &row[..]].concat()))
    }

    fn step(&mut self) -> Result<Option<Change>, Error> {
        loop {
            if let Some((event, table, offset)) = &mut self.rows {
                self.last_row = *offset;
                match row(event, self.dialect.checksum, table, offset)? {
                    Some(change) => return Ok(Some(Change::Row(change))),
                    None => self.rows = None,
                }
            }
            let Some(event) = self.next_event()? else { return Ok(None) };
            if let Some(change) = self.event(event)? {
                return Ok(Some(change));
            }
        }
    }

    #[inline]
    fn next_event(&mut self) -> Result<Option<Event>, Error> {
        loop {
            let Some(innermost) = self.events.last_mut() else {
                let Some(piece) = self.more.0.next() else { return Ok(None) };
                self.events.push(events(&piece?));
                continue;
            };
            match innermost.next() {
                None => drop(self.events.pop()),
                Some(event) => return Ok(Some(event?)),
            }
        }
    }

    fn event(&mut self, event: Event) -> Result<Option<Change>, Error> {
        if is_compressed(event.header.kind) {
            return self.event(expand_compressed(&event, self.dialect.checksum, EXPANDED_MAX)?);
        }
        match event.header.kind {
            EventKind::TRANSACTION_PAYLOAD if self.events.len() == 1 => {
                let inner = expand_payload(&event, self.dialect.checksum, EXPANDED_MAX)?;
                self.events.push(events(&inner));
            }
            EventKind::TABLE_MAP => {
                let body = event.body(self.dialect.checksum)?;
                let id = Reader::new(body, "TABLE_MAP").uint(6)?;
                if self.tables.0.get(&id).is_none_or(|(known, _)| **known != *body) {
                    let table = self.table(TableMap::decode(body)?)?;
                    self.tables.0.insert(id, (body.into(), table));
                }
            }
            kind if kind.is_rows() => {
                let undone = |outline: &Outline| outline.is_undone(self.row_events);
                if !self.outline.as_ref().is_some_and(undone) {
                    self.rows = self.table_of(&event)?.map(|table| (event, table, 0));
                }
                self.row_events += 1;
            }
            EventKind::QUERY | EventKind::EXECUTE_LOAD_QUERY => return self.query(&event),
            // The context of the statement that follows.
            EventKind::INTVAR
            | EventKind::RAND
            | EventKind::USER_VAR
            | EventKind::BEGIN_LOAD_QUERY
            | EventKind::APPEND_BLOCK
            | EventKind::DELETE_FILE => {}
            EventKind::GTID
            | EventKind::ANONYMOUS_GTID
            | EventKind::GTID_TAGGED
            | EventKind::MARIADB_GTID
            | EventKind::XID
            | EventKind::XA_PREPARE
            | EventKind::ROWS_QUERY
            | EventKind::ANNOTATE_ROWS => {}
            EventKind::INCIDENT => {
                let what = "a gap in the log (an INCIDENT event; take a new snapshot)".to_owned();
                return Err(Error::Unrepresentable { what });
            }
            kind => return Err(Error::Unrepresentable { what: format!("event {kind}") }),
        }
        Ok(None)
    }

    fn table(&self, map: TableMap) -> Result<Option<Arc<Table>>, Error> {
        let (declared, text) = (self.declared.as_deref(), String::from_utf8_lossy);
        if !self.wants_rows
            || provider::is_table(&map.database, &map.table)
            || declared.is_some_and(|it| !it.wants_rows(&text(&map.database), &text(&map.table)))
        {
            return Ok(None);
        }
        let table = Table::read(map, self.dialect, self.convert_charsets, declared)?;
        Ok(Some(Arc::new(if self.verbatim { table.verbatim() } else { table })))
    }

    fn query(&self, event: &Event) -> Result<Option<Change>, Error> {
        let Some(body) = query_body(event, self.dialect.checksum)? else { return Ok(None) };
        let query = QueryEvent::decode(&body)?;
        // Rolled-back rows are left out, but a statement may have had effects that no rollback undoes.
        let has_savepoints = self
            .outline
            .as_ref()
            .is_none_or(|outline| self.report_statements && outline.rolls_back && outline.has_dml);
        match query.role() {
            QueryRole::Begin
            | QueryRole::Commit
            | QueryRole::XaStart
            | QueryRole::XaEnd
            | QueryRole::XaPrepare
            | QueryRole::XaCommit
            | QueryRole::XaRollback => return Ok(None),
            QueryRole::Rollback if self.outline.is_none() => {
                let what = "a rolled-back transaction that changed non-transactional tables";
                return Err(Error::Unrepresentable { what: what.to_owned() });
            }
            QueryRole::Savepoint | QueryRole::RollbackTo | QueryRole::Rollback => {
                let text = String::from_utf8_lossy(query.text).into_owned();
                return Ok(has_savepoints.then(|| statement(event, &query, text)));
            }
            // The second half of a two-phase ALTER is the statement; this one changes nothing.
            QueryRole::Other if query.session()?.announces_alter() => return Ok(None),
            QueryRole::Other if provider::is_statement(query.text, query.database) => {
                return Ok(None);
            }
            _ => {}
        }
        let text = statement_text::decode(event, &query, self.class, self.dialect);
        if !self.report_statements && is_dml(&text, event) {
            let what = format!("the statement-format change {}", excerpt(&text));
            return Err(Error::Unrepresentable { what });
        }
        Ok(Some(statement(event, &query, text)))
    }

    /// The table of a rows event, if its rows are wanted.
    fn table_of(&self, event: &Event) -> Result<Option<Arc<Table>>, Error> {
        let id = RowsEvent::decode(event.header.kind, event.body(self.dialect.checksum)?)?.table_id;
        let (_, table) = self.tables.0.get(&id).ok_or(crate::binlog::Error::NoTableMap(id))?;
        if let (Some(table), Some(declared), true) = (table, &self.declared, self.dialect.mariadb) {
            table.check_fractions(&**declared)?;
        }
        Ok(table.clone())
    }
}

fn operation(kind: EventKind) -> Operation {
    match kind {
        kind if kind.is_update_rows() => Operation::Update,
        kind if kind.is_delete_rows() => Operation::Delete,
        _ => Operation::Insert,
    }
}

/// The row of `event` that begins at `offset`, which then points to the next one.
fn row(
    event: &Event,
    checksum: Checksum,
    table: &Arc<Table>,
    offset: &mut usize,
) -> Result<Option<RowChange>, Error> {
    let rows = RowsEvent::decode(event.header.kind, event.body(checksum)?)?;
    let operation = operation(rows.kind);
    let image = |exists: bool| {
        exists.then(|| Row {
            table: Arc::clone(table),
            values: Vec::with_capacity(table.columns.len()),
        })
    };
    let (mut before, mut after) =
        (image(operation != Operation::Insert), image(operation != Operation::Delete));
    // The JSON documents of the before image, for differences.
    let (mut documents, mut wrong) = (Vec::new(), None);
    let next = rows.row(&table.map, 0, *offset, &mut |cell| {
        let Some(column) = table.columns.get(cell.column) else { return };
        let old =
            documents.iter().find(|(index, _)| *index == cell.column).map(|(_, bytes)| *bytes);
        let image = if cell.image == Image::Before { &mut before } else { &mut after };
        match (Value::read(column, table.detail, (&cell, &event.raw), old), image) {
            (Some(value), Some(image)) => image.values.push((cell.column, value)),
            _ => wrong = wrong.or(Some(column)),
        }
        if let (Image::Before, JSON, Some(bytes)) = (cell.image, column.kind.code, cell.value) {
            documents.push((cell.column, bytes));
        }
    })?;
    let Some(next) = next else { return Ok(None) };
    if let Some(column) = wrong {
        let (name, kind) = (column.name.clone(), column.kind.code);
        return Err(Error::Value { table: table.display(), column: name, kind });
    }
    *offset = next;
    Ok(Some(RowChange { table: Arc::clone(table), flags: rows.flags, operation, before, after }))
}

fn statement(event: &Event, query: &QueryEvent<'_>, text: String) -> Change {
    let database = String::from_utf8_lossy(query.database).into_owned();
    Change::Statement { database, text, event: event.clone() }
}

const JSON: u8 = 245;

impl Iterator for Changes {
    type Item = Result<Change, Error>;

    fn next(&mut self) -> Option<Result<Change, Error>> {
        let next = self.step().transpose();
        if matches!(next, None | Some(Err(_))) {
            self.events.clear();
            self.more = More(Box::new(std::iter::empty()));
            self.rows = None;
        }
        next
    }
}

/// The XA transaction that this one prepares, commits or rolls back, as in the servers' statements.
pub fn xid(transaction: &Transaction, checksum: Checksum) -> Result<Option<String>, Error> {
    xid_in(&transaction.events, checksum)
}

fn xid_in(raw: &Bytes, checksum: Checksum) -> Result<Option<String>, Error> {
    let mut found = None;
    for event in events(raw) {
        let event = expand_compressed(&event?, checksum, EXPANDED_MAX)?;
        match event.header.kind {
            EventKind::TRANSACTION_PAYLOAD => {
                let inner = expand_payload(&event, checksum, EXPANDED_MAX)?;
                found = xid_in(&inner, checksum)?.or(found);
            }
            EventKind::XA_PREPARE => {
                found = Some(XaPrepare::decode(event.body(checksum)?)?.xid());
            }
            EventKind::QUERY => {
                let query = QueryEvent::decode(event.body(checksum)?)?;
                if matches!(
                    query.role(),
                    QueryRole::XaPrepare | QueryRole::XaCommit | QueryRole::XaRollback
                ) {
                    found = Some(xid_of_statement(query.text));
                }
            }
            _ => {}
        }
    }
    Ok(found)
}
