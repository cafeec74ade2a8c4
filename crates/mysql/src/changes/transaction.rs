//! Iterates over the changes of one transaction.

use std::collections::HashMap;
use std::sync::Arc;

use bytes::Bytes;
use serde::ser::{Serialize, SerializeMap, Serializer};
use wal::{Transaction, TransactionClass};

use super::outline::Outline;
use super::statement::{excerpt, is_dml, query_body};
use super::{
    CascadeSigns, DeclaredColumns, Dialect, EXPANDED_MAX, Error, Table, Value, statement_text,
};
use crate::binlog::{
    Cell, Checksum, Event, EventKind, Events, Image, QueryEvent, QueryRole, RowsEvent, TableMap,
    XaPrepare, events, expand_compressed, expand_payload, is_compressed, xid_of_statement,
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
    /// A statement, not a row.
    Ddl,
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
    /// `None` for a table whose rows are not wanted.
    tables: HashMap<u64, Option<Arc<Table>>>,
    /// The rows event that is being walked through, and where its next row begins.
    rows: Option<(Event, usize)>,
    /// Row events so far.
    row_events: u64,
    /// `None` if the transaction could not be read ahead.
    outline: Option<Outline>,
    report_statements: bool,
    verbatim: bool,
    convert_charsets: bool,
    declared: Option<Arc<dyn DeclaredColumns>>,
    more: More,
}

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
            tables: HashMap::new(),
            rows: None,
            row_events: 0,
            outline: None,
            report_statements: false,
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

    /// The same with what only the tables' definitions say about their columns.
    pub fn with_declared_columns(self, declared: Arc<dyn DeclaredColumns>) -> Changes {
        Changes { declared: Some(declared), ..self }
    }

    /// Savepoints that the transaction set more than once and rolled back to. The changes are right unless a
    /// trigger or stored function set one of them; see [`may_set_savepoint`](super::may_set_savepoint).
    pub fn reused_savepoints(&self) -> impl Iterator<Item = &str> {
        self.outline.iter().flat_map(|outline| &outline.reused_savepoints).map(String::as_str)
    }

    /// The start of the transaction's first DML in statement format, quoted.
    pub fn first_dml(&self) -> Option<&str> {
        self.outline.as_ref()?.first_dml.as_deref()
    }

    /// `None` if the transaction was not read ahead.
    pub fn cascade_signs(&self) -> Option<&CascadeSigns> {
        self.outline.as_ref().map(|outline| &outline.cascades)
    }

    fn step(&mut self) -> Result<Option<Change>, Error> {
        loop {
            if let Some((event, offset)) = self.rows.take()
                && let Some(change) = self.row(event, offset)?
            {
                return Ok(Some(change));
            }
            let Some(innermost) = self.events.last_mut() else {
                let Some(piece) = self.more.0.next() else { return Ok(None) };
                self.events.push(events(&piece?));
                continue;
            };
            match innermost.next() {
                None => {
                    self.events.pop();
                }
                Some(event) => {
                    if let Some(change) = self.event(event?)? {
                        return Ok(Some(change));
                    }
                }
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
                let map = TableMap::decode(event.body(self.dialect.checksum)?)?;
                let known = self.tables.get(&map.table_id).and_then(Option::as_ref);
                if known.is_none_or(|known| known.map != map) {
                    self.tables.insert(map.table_id, self.table(map)?);
                }
            }
            kind if kind.is_rows() => {
                let undone = |outline: &Outline| outline.is_undone(self.row_events);
                self.rows = (!self.outline.as_ref().is_some_and(undone)).then_some((event, 0));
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
        if provider::is_table(&map.database, &map.table)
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
        let has_savepoints = self.outline.as_ref().is_none_or(|outline| {
            self.report_statements && outline.rolls_back && outline.first_dml.is_some()
        });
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

    /// The row that begins at `offset`, with the rest of the event kept for later.
    fn row(&mut self, event: Event, offset: usize) -> Result<Option<Change>, Error> {
        let rows = RowsEvent::decode(event.header.kind, event.body(self.dialect.checksum)?)?;
        let unknown = crate::binlog::Error::NoTableMap(rows.table_id);
        let Some(table) = self.tables.get(&rows.table_id).ok_or(unknown)?.clone() else {
            return Ok(None);
        };
        if let Some(declared) =
            self.declared.as_deref().filter(|_| self.dialect.mariadb && offset == 0)
        {
            table.check_fractions(declared)?;
        }
        let mut reading =
            Reading { table: &table, before: Vec::new(), images: Vec::new(), wrong: None };
        let next = rows.row(&table.map, 0, offset, &mut |cell| reading.cell(cell))?;
        let Reading { images, wrong, .. } = reading;
        let Some(next) = next else { return Ok(None) };
        if let Some(column) = wrong {
            let (name, kind) = (column.name.clone(), column.kind.code);
            return Err(Error::Value { table: table.display(), column: name, kind });
        }
        let flags = rows.flags;
        let operation = match rows.kind {
            kind if kind.is_update_rows() => Operation::Update,
            kind if kind.is_delete_rows() => Operation::Delete,
            _ => Operation::Insert,
        };
        let (mut before, mut after) = (Vec::new(), Vec::new());
        for (image, index, value) in images {
            match image {
                Image::Before => before.push((index, value)),
                Image::After => after.push((index, value)),
            }
        }
        let row = |values| Row { table: Arc::clone(&table), values };
        let before = (operation != Operation::Insert).then(|| row(before));
        let after = (operation != Operation::Delete).then(|| row(after));
        self.rows = Some((event, next));
        Ok(Some(Change::Row(RowChange { table, flags, operation, before, after })))
    }
}

fn statement(event: &Event, query: &QueryEvent<'_>, text: String) -> Change {
    let database = String::from_utf8_lossy(query.database).into_owned();
    Change::Statement { database, text, event: event.clone() }
}

/// Collects the values of one row's cells.
struct Reading<'a, 'b> {
    table: &'a Table,
    /// Bytes of the before image, for JSON differences.
    before: Vec<(usize, &'b [u8])>,
    images: Vec<(Image, usize, Value)>,
    /// The first column that could not be read.
    wrong: Option<&'a super::Column>,
}

impl<'b> Reading<'_, 'b> {
    fn cell(&mut self, cell: Cell<'b>) {
        let Some(column) = self.table.columns.get(cell.column) else { return };
        let before = self.before.iter().find(|(index, _)| *index == cell.column);
        match Value::read(column, self.table.detail, &cell, before.map(|(_, bytes)| *bytes)) {
            Some(value) => self.images.push((cell.image, cell.column, value)),
            None => self.wrong = self.wrong.or(Some(column)),
        }
        if let (Image::Before, JSON, Some(bytes)) = (cell.image, column.kind.code, cell.value) {
            self.before.push((cell.column, bytes));
        }
    }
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
