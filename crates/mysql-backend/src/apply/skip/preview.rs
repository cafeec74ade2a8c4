//! Describes a failed transaction for an operator: its first statements and rows, without credentials.

use bytes::Bytes;
use plimsoll_mysql::binlog::{
    self, Checksum, EventKind, QueryEvent, QueryRole, events, expand_compressed, expand_payload,
};
use plimsoll_mysql::changes::{self, Change, Changes, Dialect, RowChange};
use schemars::JsonSchema;
use serde::{Deserialize, Serialize};
use wal::{Body, LogReader, Lsn, TransactionClass};

use super::extent::Extent;
use super::secrets::hide_credentials;
use crate::apply::{Error, Format, RecordLocation};

/// Statements, and rows, that are shown (I14).
const SHOWN_MAX: usize = 20;
/// Characters of one statement or row image.
const TEXT_MAX: usize = 2000;
/// A compressed event may not grow beyond what the source could have held.
const EXPANDED_MAX: u64 = 1 << 30;

/// The transaction at which an applier is stopped.
#[derive(Debug, Clone, Serialize, Deserialize, JsonSchema)]
pub struct FailedTransaction {
    /// The record that failed. A skip must name it.
    pub lsn: Lsn,
    /// The transaction's first record. A large transaction has several.
    pub first_lsn: Lsn,
    /// Its last record.
    pub last_lsn: Lsn,
    /// Its GTID.
    pub gtid: Option<String>,
    /// Where it starts in the source's binlog, as `file:position`.
    pub position: Option<String>,
    /// The tables that the failed record changes.
    pub tables: Vec<String>,
    /// Its first statements, without passwords or hashes.
    pub statements: Vec<String>,
    /// Its first row changes, without the values of tables in the `mysql` schema.
    pub rows: Vec<String>,
    /// It has more statements or rows.
    pub truncated: bool,
    /// Why the rest cannot be decoded.
    pub undecodable: Option<String>,
}

/// `prepared`: the first record of the XA transaction that this one commits.
pub(super) fn of(
    reader: &LogReader,
    place: &RecordLocation,
    extent: &Extent,
    prepared: Option<Lsn>,
) -> FailedTransaction {
    let start = extent.transaction.as_ref().map(|transaction| &transaction.start);
    let mut shown = FailedTransaction {
        lsn: place.lsn,
        first_lsn: extent.first,
        last_lsn: extent.last.lsn,
        gtid: place.gtid.as_ref().map(ToString::to_string),
        position: start.map(ToString::to_string),
        tables: place.tables.clone(),
        statements: Vec::new(),
        rows: Vec::new(),
        truncated: extent.first != extent.last.lsn,
        undecodable: None,
    };
    for lsn in prepared.into_iter().chain([extent.first]) {
        if let Err(error) = shown.add(reader, lsn) {
            shown.undecodable = Some(error.to_string());
        }
    }
    shown
}

/// Whether a statement in the record contains a password or a hash.
pub(super) fn has_credentials(reader: &LogReader, lsn: Lsn) -> Result<bool, Error> {
    let (raw, _, format) = read(reader, lsn)?;
    let mut found = false;
    queries(&raw, format.checksum, &mut |query| {
        found |= hide_credentials(&String::from_utf8_lossy(query.text)).is_some();
    })?;
    Ok(found)
}

impl FailedTransaction {
    fn add(&mut self, reader: &LogReader, lsn: Lsn) -> Result<(), Box<dyn std::error::Error>> {
        let (raw, class, format) = read(reader, lsn)?;
        queries(&raw, format.checksum, &mut |query| match query.role() {
            QueryRole::Begin | QueryRole::Commit => {}
            _ if self.statements.len() == SHOWN_MAX => self.truncated = true,
            _ => self.statements.push(statement(query)),
        })?;
        let dialect = Dialect::of(&format.event)?;
        for change in Changes::in_pieces(dialect, std::iter::once(Ok(raw))).with_class(class) {
            match change {
                Ok(Change::Row(_)) if self.rows.len() == SHOWN_MAX => {
                    self.truncated = true;
                    break;
                }
                Ok(Change::Row(change)) => self.rows.push(row(&change)?),
                Ok(Change::Statement { .. }) => {}
                // A statement-format change is shown above. The error would quote it unfiltered.
                Err(changes::Error::Unrepresentable { .. }) if !self.statements.is_empty() => break,
                Err(error) => return Err(error.into()),
            }
        }
        Ok(())
    }
}

/// A record's raw events.
fn read(reader: &LogReader, lsn: Lsn) -> Result<(Bytes, TransactionClass, Format), Error> {
    let (format_lsn, event) = reader.format_at(lsn)?;
    let format = Format::new(format_lsn, event)?;
    match reader.record_at(lsn)?.map(|record| record.body) {
        Some(Body::Transaction(one) | Body::ChunkEnd(one)) => Ok((one.events, one.class, format)),
        // The class that allows both a statement and rows.
        Some(Body::Chunk(events)) => Ok((events, TransactionClass::CreateSelect, format)),
        _ => Err(Error::Malformed { what: "the record holds no binlog events" }),
    }
}

fn queries(
    raw: &Bytes,
    checksum: Checksum,
    visit: &mut dyn FnMut(&QueryEvent<'_>),
) -> Result<(), binlog::Error> {
    for outer in events(raw) {
        let outer = expand_compressed(&outer?, checksum, EXPANDED_MAX)?;
        let inner = match outer.header.kind {
            EventKind::TRANSACTION_PAYLOAD => expand_payload(&outer, checksum, EXPANDED_MAX)?,
            _ => outer.raw,
        };
        for event in events(&inner) {
            let event = event?;
            if event.header.kind == EventKind::QUERY {
                visit(&QueryEvent::decode(event.body(checksum)?)?);
            }
        }
    }
    Ok(())
}

fn statement(query: &QueryEvent<'_>) -> String {
    let text = String::from_utf8_lossy(query.text);
    let text = shortened(hide_credentials(&text).as_deref().unwrap_or(&text));
    match query.database {
        [] => text,
        database => format!("[{}] {text}", String::from_utf8_lossy(database)),
    }
}

fn row(change: &RowChange) -> Result<String, serde_json::Error> {
    let verb = match (&change.before, &change.after) {
        (None, _) => "insert",
        (Some(_), Some(_)) => "update",
        (Some(_), None) => "delete",
    };
    let table = change.table.display();
    // The grant tables hold password hashes.
    if table.starts_with("mysql.") {
        return Ok(format!("{verb} {table}"));
    }
    let images = change.before.iter().chain(&change.after);
    let images = images.map(|image| serde_json::to_string(image).map(|json| shortened(&json)));
    Ok(format!("{verb} {table} {}", images.collect::<Result<Vec<_>, _>>()?.join(" -> ")))
}

fn shortened(text: &str) -> String {
    match text.char_indices().nth(TEXT_MAX) {
        Some((end, _)) => format!("{}...", &text[..end]),
        None => text.to_owned(),
    }
}
