//! The log records that keep a server's definitions (`wal/FORMAT.md`).
//!
//! Commits wait while a record is shipped, so the definitions of many tables are split into parts. The last record
//! completes them.

use std::borrow::Cow;
use std::ops::RangeInclusive;

use plimsoll_mysql::changes::credentials;
use plimsoll_mysql::lexer::Lexer;
use serde::{Deserialize, Serialize};
use wal::{Body, LogReader, Lsn};

use crate::feed::Error;
use crate::feed::monitor::Monitor;
use crate::schema::{self, Export, ExportedTable};

/// Of the tables in one record.
const PART_BYTES: usize = 512 << 10;
/// What a table takes besides its CREATE TABLE.
const TABLE_BYTES: usize = 160;
const PART_START: &[u8] = b"{\"more_table_definitions\":";

#[derive(Serialize, Deserialize)]
struct Part {
    more_table_definitions: Tables,
}

#[derive(Serialize, Deserialize)]
struct Tables {
    /// [`Export::lsn`].
    lsn: Lsn,
    tables: Vec<ExportedTable>,
}

/// As in the CONNECTION of a FEDERATED table. No reader runs these statements.
fn hide_passwords(definition: &mut Vec<u8>) {
    let text = String::from_utf8_lossy(definition).into_owned();
    if let Cow::Owned(hidden) = credentials::hide_with(&text, Lexer::logged(text.as_bytes())) {
        *definition = hidden.into_bytes();
    }
}

/// In the order in which they must be logged. The last one has all tables that were changing.
pub fn to_records(mut export: Export) -> Vec<Body> {
    let (mut records, mut tables, mut bytes) = (Vec::new(), Vec::new(), 0);
    for mut table in std::mem::take(&mut export.tables) {
        hide_passwords(&mut table.definition.0);
        if table.changing {
            export.tables.push(table);
            continue;
        }
        if bytes >= PART_BYTES {
            let tables = Tables { lsn: export.lsn, tables: std::mem::take(&mut tables) };
            let json = serde_json::to_vec(&Part { more_table_definitions: tables });
            records.push(Body::Membership(json.expect("plain data").into()));
            bytes = 0;
        }
        table.columns.clear();
        bytes += table.definition.0.len() + TABLE_BYTES;
        tables.push(table);
    }
    export.tables.extend(tables);
    records.push(schema::to_record(export));
    records
}

fn part(body: &Body) -> Option<Tables> {
    let Body::Membership(json) = body else { return None };
    json.starts_with(PART_START).then_some(())?;
    serde_json::from_slice(json).ok().map(|part: Part| part.more_table_definitions)
}

/// Shows the records that have a frame of their own, as those of definitions do.
fn lone_records(
    log: &LogReader,
    records: RangeInclusive<Lsn>,
    monitor: &Monitor,
    mut visit: impl FnMut(Lsn, &Body),
) -> Result<(), Error> {
    let mut cursor = log.cursor(*records.start())?;
    while let Some(frame) = cursor.next_frame(*records.end())? {
        if frame.header().record_count == 1 {
            for record in frame.records_without_chunks()? {
                visit(record.lsn, &record.body);
            }
        }
        monitor.check().map_err(|source| Error::Changes { lsn: frame.last().lsn, source })?;
    }
    Ok(())
}

/// Those of these records that complete definitions.
pub(super) fn find(
    log: &LogReader,
    records: RangeInclusive<Lsn>,
    monitor: &Monitor,
) -> Result<Vec<Lsn>, Error> {
    let mut found = Vec::new();
    lone_records(log, records, monitor, |lsn, body| {
        found.extend(schema::is_record(body).then_some(lsn));
    })?;
    Ok(found)
}

/// The definitions that the record `last` completes. `None` if retention has deleted records since they were read.
pub(super) fn read(log: &LogReader, last: Lsn, monitor: &Monitor) -> Result<Option<Export>, Error> {
    let export = log.record_at(last)?.and_then(|record| schema::from_record(&record.body));
    let Some(mut export) = export.filter(|it| Some(it.lsn.next()) >= log.first_lsn()) else {
        return Ok(None);
    };
    let mut tables = Vec::new();
    lone_records(log, export.lsn.next()..=last, monitor, |lsn, body| match part(body) {
        Some(part) if part.lsn == export.lsn => tables.extend(part.tables),
        // The parts so far belong to an earlier reading.
        None if lsn < last && schema::is_record(body) => tables.clear(),
        _ => {}
    })?;
    export.tables.extend(tables);
    Ok(Some(export))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_a_definition_with_a_password_is_changed() {
        let mut federated = b"CREATE TABLE t (a int) CONNECTION='mysql://u:secret@h/d/t'".to_vec();
        hide_passwords(&mut federated);
        assert_eq!(federated, b"CREATE TABLE t (a int) CONNECTION='<hidden>'");
        let binary = b"CREATE TABLE t (a binary(1) DEFAULT '\xff')";
        let mut kept = binary.to_vec();
        hide_passwords(&mut kept);
        assert_eq!(kept, binary);
    }
}
