//! The change feed's format: one JSON object for each change.

use std::io::{self, Write};

use plimsoll_node::wall_clock::Time;
use serde::Serialize;
use wal::{BinlogPosition, Gtid, Lsn, Timestamp, Transaction};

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
}

/// What consecutive lines begin with. A line is this, [`Opening::write`]'s fields, further [`field`]s and `}`.
#[derive(Debug)]
pub struct Opening(Vec<u8>);

impl Opening {
    /// `fields` is a struct.
    pub fn new(fields: &impl Serialize) -> Opening {
        let mut json = Vec::with_capacity(256);
        serde_json::to_writer(&mut json, fields).expect("plain data, written to memory");
        json.pop();
        json.extend_from_slice(b",\"index\":");
        Opening(json)
    }

    /// Begins a line. `plimsoll tail` relies on the order of these fields.
    #[inline]
    pub fn write(
        &self,
        (index, last): (u64, bool),
        op: &str,
        out: &mut impl Write,
    ) -> io::Result<()> {
        out.write_all(&self.0)?;
        out.write_all(itoa::Buffer::new().format(index).as_bytes())?;
        out.write_all(if last {
            b",\"last\":true,\"op\":\""
        } else {
            b",\"last\":false,\"op\":\""
        })?;
        out.write_all(op.as_bytes())?;
        out.write_all(b"\"")
    }
}

/// Appends a field to a line. Its name needs no escapes.
pub fn field(name: &str, value: &impl Serialize, out: &mut impl Write) -> io::Result<()> {
    write!(out, ",\"{name}\":")?;
    Ok(serde_json::to_writer(out, value)?)
}

/// A table in a line.
#[derive(Debug, Clone, PartialEq, Eq, Serialize)]
pub struct NamedTable {
    pub database: String,
    pub name: String,
}

impl From<(String, String)> for NamedTable {
    fn from((database, name): (String, String)) -> NamedTable {
        NamedTable { database, name }
    }
}

/// The parts of a line that are the same for all rows of a table.
#[derive(Debug)]
pub struct RowFormat {
    /// `,"table":{…},"before":`
    table: Vec<u8>,
    /// `,"name":` for each column.
    columns: Vec<Vec<u8>>,
    /// `key` and `metadata`.
    ending: Vec<u8>,
}

impl RowFormat {
    pub fn new(table: &Table) -> RowFormat {
        let name = NamedTable { database: table.database.clone(), name: table.name.clone() };
        let key = table.key.iter().filter_map(|&index| table.columns.get(index));
        let key: Vec<&str> = key.map(|column| column.name.as_str()).collect();
        let mut ending = String::new();
        if !key.is_empty() {
            ending += &format!(",\"key\":{}", json(&key));
        }
        if table.detail != Detail::Full {
            ending += &format!(",\"metadata\":{}", json(&table.detail));
        }
        RowFormat {
            table: format!(",\"table\":{},\"before\":", json(&name)).into(),
            columns: table
                .columns
                .iter()
                .map(|it| format!(",{}:", json(&it.name)).into())
                .collect(),
            ending: ending.into(),
        }
    }

    /// Appends the fields from `table` on.
    #[inline]
    pub fn write(
        &self,
        before: Option<&Row>,
        after: Option<&Row>,
        out: &mut impl Write,
    ) -> io::Result<()> {
        out.write_all(&self.table)?;
        self.image(before, out)?;
        out.write_all(b",\"after\":")?;
        self.image(after, out)?;
        out.write_all(&self.ending)
    }

    fn image(&self, row: Option<&Row>, out: &mut impl Write) -> io::Result<()> {
        let Some(row) = row else { return out.write_all(b"null") };
        out.write_all(b"{")?;
        let mut comma = 1;
        for (index, value) in &row.values {
            let Some(name) = self.columns.get(*index) else { continue };
            out.write_all(&name[std::mem::take(&mut comma)..])?;
            value.write_json(out)?;
        }
        out.write_all(b"}")
    }
}

fn json(value: &impl Serialize) -> String {
    serde_json::to_string(value).expect("plain data, written to memory")
}

impl Operation {
    /// As in a line.
    pub fn name(self) -> &'static str {
        match self {
            Operation::Insert => "insert",
            Operation::Update => "update",
            Operation::Delete => "delete",
        }
    }
}

/// Fails with [`Error::Unrepresentable`] if a value's sign or label is not known.
pub fn check_values(row: &RowChange) -> Result<(), Error> {
    let mut values = row.before.iter().chain(&row.after).flat_map(|image| &image.values);
    let found = values.find_map(|(index, value)| {
        let why = match value {
            Value::Ambiguous { .. } => {
                "that may be signed or unsigned (set binlog_row_metadata=FULL on every server)".to_owned()
            }
            Value::UnknownLabel => format!(
                "whose label the server shows only in a row, of which none was found (to read the table again \
                 and go on, add --snapshot-tables {} --allow-missing)",
                row.table.display()
            ),
            _ => return None,
        };
        Some((row.table.columns.get(*index)?, why))
    });
    let Some((column, why)) = found else { return Ok(()) };
    let what = format!("a value in column {} of {} {why}", column.name, row.table.display());
    Err(Error::Unrepresentable { what })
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

/// The changes, numbered. One is read ahead, to know the last.
pub fn numbered(changes: Changes) -> impl Iterator<Item = Result<Numbered, Error>> {
    let mut changes = changes.peekable();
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
