//! Inverts rows events, to undo their changes.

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
    let (mut images, mut offset) = (Vec::new(), 0);
    while let Some([first, second]) = rows.row_images(table, offset, |_| {})? {
        images.extend([first, second]);
        offset += first.len() + second.len();
    }
    images.reverse();
    let dropped = RowsEvent::STATEMENT_END | RowsEvent::RELAXED_UNIQUE_CHECKS;
    let flags = rows.flags & !dropped | RowsEvent::NO_FOREIGN_KEY_CHECKS;
    let (present, present_after) = (rows.present_after, rows.present);
    let inverted = RowsEvent { kind, flags, present, present_after, ..rows };
    Event::new(rebuild(event, &rows, inverted, &images, on)?).map(Some)
}
