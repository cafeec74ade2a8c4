//! Inverts rows events, to undo their changes.

use bytes::Bytes;

use super::rebuild::rebuild;
use super::{Checksum, Error, Event, EventKind, RowsEvent, TableMap};

/// The rows event that undoes `event`. Inserts become deletes, deletes become inserts, and an update's images are
/// swapped. The rows are in reverse order. `None` if an image lacks a column.
///
/// The result does not end its statement. It disables foreign key checks, and so their cascades, to restore the rows
/// exactly.
///
/// # Errors
/// Those of [`RowsEvent::decode`] and [`RowsEvent::walk`]. A compressed event must be expanded first.
pub fn inverse(event: &Event, table: &TableMap, on: Checksum) -> Result<Option<Event>, Error> {
    let rows = RowsEvent::decode(event.header.kind, event.body(on)?)?;
    if !rows.is_whole(table) {
        return Ok(None);
    }
    let (mut images, mut offset) = (Vec::new(), 0);
    while let Some([first, second]) = rows.row_images(table, offset, |_| {})? {
        images.extend([first, second]);
        offset += first.len() + second.len();
    }
    images.reverse();
    Event::new(rebuild(event, &rows, inverted(rows), &images, on)?).map(Some)
}

/// As [`inverse`], for only the row that begins at `offset`. The result ends its statement. The caller must know that
/// the images lack only generated columns. `None` for a partial JSON update.
pub(crate) fn inverse_of_row(
    event: &Event,
    (table, offset): (&TableMap, usize),
    on: Checksum,
) -> Result<Option<Bytes>, Error> {
    let rows = RowsEvent::decode(event.header.kind, event.body(on)?)?;
    let images = rows.row_images(table, offset, |_| {})?;
    let images = images.filter(|_| rows.kind != EventKind::PARTIAL_UPDATE_ROWS);
    let mut back = inverted(rows);
    back.flags |= RowsEvent::STATEMENT_END;
    images.map(|[first, second]| rebuild(event, &rows, back, &[second, first], on)).transpose()
}

fn inverted(rows: RowsEvent<'_>) -> RowsEvent<'_> {
    let kind = match rows.kind {
        EventKind::WRITE_ROWS_V1 => EventKind::DELETE_ROWS_V1,
        EventKind::DELETE_ROWS_V1 => EventKind::WRITE_ROWS_V1,
        EventKind::WRITE_ROWS => EventKind::DELETE_ROWS,
        EventKind::DELETE_ROWS => EventKind::WRITE_ROWS,
        update => update,
    };
    let dropped = RowsEvent::STATEMENT_END | RowsEvent::RELAXED_UNIQUE_CHECKS;
    let flags = rows.flags & !dropped | RowsEvent::NO_FOREIGN_KEY_CHECKS;
    RowsEvent { kind, flags, present: rows.present_after, present_after: rows.present, ..rows }
}
