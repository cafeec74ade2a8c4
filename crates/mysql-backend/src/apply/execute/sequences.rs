//! MariaDB sequences with `binlog_row_image=MINIMAL`.
//!
//! NEXTVAL and SETVAL then log only the next value and the cycle count. A native applier merges them into the
//! sequence, but a BINLOG statement needs the whole row (error 4085). The other columns change only with DDL, so they
//! are taken from this server.

use std::collections::BTreeMap;

use bytes::Bytes;
use plimsoll_mysql::binlog::{Checksum, Event, EventKind, RowsEvent, TableMap};
use plimsoll_mysql::server::{self, quote, quote_name};

use super::worker::Worker;
use crate::apply::Error;
use crate::apply::plan::changes::Changes;
use crate::apply::plan::packet::Part;
use crate::apply::plan::work::Apply;
use crate::apply::row_event;

/// Of every sequence.
const COLUMNS: usize = 8;
const ALL_COLUMNS: u8 = 0xff;
/// Where an event's header has its length.
const LENGTH: std::ops::Range<usize> = 9..13;
/// After the header, table id, flags and column count of a WRITE_ROWS_V1 event.
const BITMAP_AT: usize = 19 + 6 + 2 + 1;

/// The bytes of each column of a sequence, as in a row image.
type Values = Vec<Vec<u8>>;

impl Worker<'_> {
    /// Whether the transaction may need [`Worker::with_full_sequence_rows`].
    pub fn may_have_partial_sequence_rows(&self, changes: &Changes) -> bool {
        let is_partial = |raw| partial_insert(raw, self.format.checksum).is_some();
        !changes.tables.iter().all(|table| self.engines.rolls_back(table))
            && changes.parts.iter().any(
                |part| matches!(part, Part::Rows(groups) if groups.iter().flatten().any(is_partial)),
            )
    }

    /// A copy in which the rows of sequences are complete, or `None` if the transaction needs none.
    pub async fn with_full_sequence_rows(&mut self, apply: &Apply) -> Result<Option<Apply>, Error> {
        if !self.may_have_partial_sequence_rows(&apply.changes) {
            return Ok(None);
        }
        let (mut apply, checksum) = (apply.clone(), self.format.checksum);
        let mut sequences = BTreeMap::new();
        for part in &mut apply.changes.parts {
            let Part::Rows(groups) = part else { continue };
            for raw in groups.iter_mut().flatten() {
                if row_event::is_map(raw) {
                    let map = TableMap::decode(Event::new(raw.clone())?.body(checksum)?)?;
                    if map.columns.len() == COLUMNS && !sequences.contains_key(&map.table_id) {
                        sequences.insert(map.table_id, self.sequence(&map).await?);
                    }
                } else if let Some(id) = partial_insert(raw, checksum)
                    && let Some(Some(values)) = sequences.get(&id)
                {
                    let full = complete(raw, values, checksum.len());
                    *raw =
                        full.ok_or(Error::Malformed { what: "a truncated row of a sequence" })?;
                }
            }
        }
        Ok(Some(apply))
    }

    /// The current row, or `None` if the table is not a sequence.
    async fn sequence(&mut self, map: &TableMap) -> Result<Option<Values>, Error> {
        let [database, table] =
            [&map.database, &map.table].map(|name| quote(&String::from_utf8_lossy(name)));
        let is_sequence = format!(
            "SELECT 1 FROM information_schema.TABLES \
             WHERE TABLE_SCHEMA={database} AND TABLE_NAME={table} AND TABLE_TYPE='SEQUENCE'"
        );
        if self.session.value(is_sequence).await?.is_none() {
            return Ok(None);
        }
        let name = [quote_name(&map.database), quote_name(&map.table)].join(&b'.');
        let row = self.session.row([b"SELECT * FROM ", &name[..]].concat()).await?;
        let values = map.columns.iter().enumerate().map(|(at, column)| {
            let value: i128 = server::text(&row, at).parse().ok()?;
            Some(value.to_le_bytes()[..width(column.code)?].to_vec())
        });
        Ok(values.collect())
    }
}

/// The size of an integer column type.
fn width(code: u8) -> Option<usize> {
    match code {
        1 | 2 | 8 => Some(code.into()),
        3 => Some(4),
        9 => Some(3),
        _ => None,
    }
}

/// The table id, if the event inserts some of eight columns.
fn partial_insert(raw: &Bytes, checksum: Checksum) -> Option<u64> {
    let event = Event::new(raw.clone()).ok()?;
    if event.header.kind != EventKind::WRITE_ROWS_V1 {
        return None;
    }
    let rows = RowsEvent::decode(event.header.kind, event.body(checksum).ok()?).ok()?;
    (rows.columns == COLUMNS && rows.present != [ALL_COLUMNS]).then_some(rows.table_id)
}

/// The event with `values` in the columns that it lacks. No column of a sequence can be NULL.
fn complete(raw: &[u8], values: &Values, checksum_len: usize) -> Option<Bytes> {
    let (head, rest) =
        raw.get(..raw.len().checked_sub(checksum_len)?)?.split_at_checked(BITMAP_AT)?;
    let (&present, mut rows) = rest.split_first()?;
    let mut full = [head, &[ALL_COLUMNS]].concat();
    while let Some((_nulls, mut row)) = rows.split_first() {
        full.push(0);
        for (column, current) in values.iter().enumerate() {
            let mut value = current.as_slice();
            if present >> column & 1 == 1 {
                (value, row) = row.split_at_checked(current.len())?;
            }
            full.extend_from_slice(value);
        }
        rows = row;
    }
    full.resize(full.len() + checksum_len, 0);
    let length = u32::try_from(full.len()).ok()?;
    full[LENGTH].copy_from_slice(&length.to_le_bytes());
    Some(row_event::with_end(&full, row_event::ends_statement(raw), checksum_len > 0))
}

/// For the fuzzer: reads any bytes as a row event of a sequence.
pub fn fuzz_sequence_event(raw: &[u8]) {
    let values: Values = [8, 8, 8, 8, 8, 8, 1, 8].map(|width| vec![0; width]).into();
    for checksum in [Checksum::None, Checksum::Crc32] {
        let _ = partial_insert(&Bytes::copy_from_slice(raw), checksum);
        if let Some(full) = complete(raw, &values, checksum.len()) {
            assert_eq!(
                complete(&full, &values, checksum.len()),
                Some(full),
                "no column is missing"
            );
        }
    }
}
