//! The change feed's format: one JSON object for each change.

use std::borrow::Cow;
use std::fmt::{self, Display, Formatter};

use plimsoll_node::wall_clock::Time;
use serde::Serialize;
use wal::{BinlogPosition, Gtid, Lsn, Timestamp, Transaction};

use super::statement::is_dml;
use super::{Change, Changes, Detail, Error, Operation, Row, RowChange, Table, Value};

/// What all lines of a transaction have in common.
#[derive(Debug, Clone, PartialEq, Eq, Serialize)]
pub struct Envelope {
    /// A consumer uses it to acknowledge everything up to this transaction, or to read the transaction at a replica.
    pub token: String,
    pub lsn: Lsn,
    /// Its logical time, `COUNTER.SERVER`.
    pub timestamp: String,
    pub gtid: Option<Gtid>,
    /// Where it ends in the source's binlog.
    pub position: BinlogPosition,
    /// By the source's clock.
    pub commit_time: String,
}

impl Envelope {
    /// For the transaction in the record `lsn`.
    pub fn new(token: String, lsn: Lsn, timestamp: Timestamp, of: &Transaction) -> Envelope {
        Envelope {
            token,
            lsn,
            timestamp: timestamp.to_string(),
            gtid: of.gtid.clone(),
            position: of.end.clone(),
            commit_time: Time::from_micros(of.commit_micros).to_string(),
        }
    }

    /// A line for each change, with the last one marked. `wanted` selects tables. Statements are always included.
    pub fn lines<W>(
        &self,
        changes: Changes,
        wanted: W,
    ) -> impl Iterator<Item = Result<String, Error>>
    where
        W: FnMut(&Table) -> bool,
    {
        numbered(changes, wanted).map(|one| Ok(Line::new(self, &one?)?.to_string()))
    }
}

/// A line; `schemas/change.schema.json`.
#[derive(Debug, Clone, Serialize)]
pub struct Line<'a> {
    #[serde(flatten)]
    envelope: &'a Envelope,
    index: u64,
    last: bool,
    op: Op,
    table: Option<TableName<'a>>,
    before: Option<&'a Row>,
    after: Option<&'a Row>,
    #[serde(skip_serializing_if = "Option::is_none")]
    key: Option<Vec<&'a str>>,
    #[serde(skip_serializing_if = "Option::is_none")]
    metadata: Option<Detail>,
    #[serde(skip_serializing_if = "Option::is_none")]
    default_database: Option<&'a str>,
    #[serde(skip_serializing_if = "Option::is_none")]
    statement: Option<Cow<'a, str>>,
}

#[derive(Debug, Clone, Copy, Serialize)]
#[serde(rename_all = "snake_case")]
enum Op {
    /// DML in statement format.
    Statement,
    #[serde(untagged)]
    Known(Operation),
}

#[derive(Debug, Clone, Copy, Serialize)]
struct TableName<'a> {
    database: &'a str,
    name: &'a str,
}

impl<'a> Line<'a> {
    /// Fails with [`Error::Unrepresentable`] if the binlog does not say whether a value is signed.
    pub fn new(envelope: &'a Envelope, one: &'a Numbered) -> Result<Line<'a>, Error> {
        let mut line = Line {
            envelope,
            index: one.index,
            last: one.last,
            op: Op::Known(Operation::Ddl),
            table: None,
            before: None,
            after: None,
            key: None,
            metadata: None,
            default_database: None,
            statement: None,
        };
        match &one.change {
            Change::Row(row) => {
                check_integers(row)?;
                let table = &row.table;
                line.op = Op::Known(row.operation);
                line.table = Some(TableName { database: &table.database, name: &table.name });
                (line.before, line.after) = (row.before.as_ref(), row.after.as_ref());
                line.metadata = Some(table.detail).filter(|detail| *detail != Detail::Full);
                let names = table.key.iter().filter_map(|&index| table.columns.get(index));
                let names: Vec<&str> = names.map(|column| column.name.as_str()).collect();
                line.key = Some(names).filter(|names| !names.is_empty());
            }
            Change::Statement { database, text, event } => {
                if is_dml(text, event) {
                    line.op = Op::Statement;
                }
                line.default_database = Some(database);
                line.statement = Some(super::credentials::hide(text, event));
            }
        }
        Ok(line)
    }
}

fn check_integers(row: &RowChange) -> Result<(), Error> {
    let mut values = row.before.iter().chain(&row.after).flat_map(|image| &image.values);
    let found = values.find(|(_, value)| matches!(value, Value::Ambiguous { .. }));
    let Some(column) = found.and_then(|(index, _)| row.table.columns.get(*index)) else {
        return Ok(());
    };
    let what = format!(
        "a value in column {} of {} that may be signed or unsigned (set binlog_row_metadata=FULL \
         on every server)",
        column.name,
        row.table.display()
    );
    Err(Error::Unrepresentable { what })
}

impl Display for Line<'_> {
    fn fmt(&self, f: &mut Formatter<'_>) -> fmt::Result {
        // Maps with text keys and finite numbers: nothing that could fail.
        f.write_str(&serde_json::to_string(self).map_err(|_| fmt::Error)?)
    }
}

/// A change and its index in its transaction.
#[derive(Debug, Clone, PartialEq)]
pub struct Numbered {
    pub change: Change,
    /// From 0.
    pub index: u64,
    /// It is the transaction's last change.
    pub last: bool,
}

/// The changes that are `wanted`, numbered; statements always are. One is read ahead, to know the last.
pub fn numbered<W>(changes: Changes, mut wanted: W) -> impl Iterator<Item = Result<Numbered, Error>>
where
    W: FnMut(&Table) -> bool,
{
    numbered_where(changes, move |change| match change {
        Change::Row(row) => wanted(&row.table),
        Change::Statement { .. } => true,
    })
}

/// As [`numbered`], but `wanted` also chooses among the statements.
pub fn numbered_where(
    changes: Changes,
    mut wanted: impl FnMut(&Change) -> bool,
) -> impl Iterator<Item = Result<Numbered, Error>> {
    let wanted = move |change: &Result<Change, Error>| change.as_ref().map_or(true, &mut wanted);
    let mut changes = changes.filter(wanted).peekable();
    let mut index = 0..;
    std::iter::from_fn(move || {
        let change = match changes.next()? {
            Ok(change) => change,
            Err(error) => return Some(Err(error)),
        };
        // If the next change cannot be read, fail now: this one must not be marked as the last.
        let last = match changes.next_if(Result::is_err) {
            Some(Err(error)) => return Some(Err(error)),
            _ => changes.peek().is_none(),
        };
        Some(Ok(Numbered { change, index: index.next()?, last }))
    })
}
