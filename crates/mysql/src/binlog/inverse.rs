//! Rows events the other way round: what takes a change of rows back.

use super::event::build;
use super::{Checksum, Error, Event, EventHeader, EventKind, RowsEvent, TableMap};

/// Extra data of version 2, empty: its own length alone. Partitions are found by the row.
const NO_EXTRA: [u8; 2] = [2, 0];

/// The rows event that takes `event` back: what was inserted is deleted, what was deleted inserted, and an
/// update's images are swapped; the last row first. `None` where an image lacks a column.
///
/// It does not end its statement; and it is applied without checks of foreign keys, and so without their
/// cascades: the rows come back exactly as they were.
///
/// # Errors
/// Those of [`RowsEvent::decode`] and [`RowsEvent::walk`]; a compressed event must be expanded first.
pub fn inverse(event: &Event, table: &TableMap, on: Checksum) -> Result<Option<Event>, Error> {
    let body = event.body(on)?;
    let rows = RowsEvent::decode(event.header.kind, body)?;
    let kind = match event.header.kind {
        EventKind::WRITE_ROWS_V1 => EventKind::DELETE_ROWS_V1,
        EventKind::DELETE_ROWS_V1 => EventKind::WRITE_ROWS_V1,
        EventKind::WRITE_ROWS => EventKind::DELETE_ROWS,
        EventKind::DELETE_ROWS => EventKind::WRITE_ROWS,
        update => update,
    };
    if !rows.is_whole(table) {
        return Ok(None);
    }
    let mut found = Vec::new();
    let mut offset = 0;
    while let Some((first, next)) = rows.images(table, found.len(), offset, &mut |_| {})? {
        found.push((&rows.rows[offset..first], &rows.rows[first..next]));
        offset = next;
    }
    let turned: Vec<u8> =
        found.into_iter().rev().flat_map(|(first, second)| [second, first].concat()).collect();

    let (fixed, behind) = body.split_at(TABLE_ID + FLAGS);
    let dropped = RowsEvent::STATEMENT_END | RowsEvent::RELAXED_UNIQUE_CHECKS;
    let flags = (rows.flags & !dropped | RowsEvent::NO_FOREIGN_KEY_CHECKS).to_le_bytes();
    let extra = if kind >= EventKind::WRITE_ROWS { NO_EXTRA.len() + rows.extra.len() } else { 0 };
    let bitmaps = rows.present.len() * if kind.is_update_rows() { 2 } else { 1 };
    // The number of columns, as long as it was written.
    let columns = &behind[extra..behind.len() - rows.rows.len() - bitmaps];
    let mut shape = [columns, rows.present_after].concat();
    if kind.is_update_rows() {
        shape.extend_from_slice(rows.present);
    }
    let header = EventHeader { kind, ..event.header };
    let extra = if extra > 0 { &NO_EXTRA[..] } else { &[] };
    let parts = [&fixed[..TABLE_ID], &flags, extra, &shape, &turned];
    Event::new(build(&header, &parts, on)?).map(Some)
}

/// Bytes of the fields that every rows event begins with.
const TABLE_ID: usize = 6;
const FLAGS: usize = 2;
