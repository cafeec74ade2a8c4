//! Rows events the other way round: what takes a change of rows back.

use super::rebuild::rebuild;
use super::{Checksum, Error, Event, EventKind, RowsEvent, TableMap};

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
    let (mut images, mut offset) = (Vec::new(), 0);
    while let Some([first, second]) = rows.row_images(table, offset, |_| {})? {
        images.extend([first, second]);
        offset += first.len() + second.len();
    }
    images.reverse();
    let dropped = RowsEvent::STATEMENT_END | RowsEvent::RELAXED_UNIQUE_CHECKS;
    let flags = rows.flags & !dropped | RowsEvent::NO_FOREIGN_KEY_CHECKS;
    let (present, present_after) = (rows.present_after, rows.present);
    let turned = RowsEvent { kind, flags, present, present_after, ..rows };
    Event::new(rebuild(event, &rows, turned, &images, on)?).map(Some)
}
