//! Builds a rows event from row images.

use bytes::Bytes;

use super::assembly::EVENT_MAX;
use super::event::build;
use super::{Checksum, Error, Event, EventHeader, EventKind, RowsEvent, expand_compressed};

/// Extra data of version 2, empty: its own length alone. Partitions are found by the row.
const NO_EXTRA: [u8; 2] = [2, 0];
/// Bytes of the fields that every rows event begins with.
const TABLE_ID: usize = 6;
const FLAGS: usize = 2;

/// An event like `like`, whose images must have all columns, with other rows. Each row has a `before` image, an `after`
/// image or both. The event does not end its statement.
pub fn with_rows(
    like: &Event,
    (before, after): (bool, bool),
    images: &[&[u8]],
    checksum: Checksum,
) -> Result<Bytes, Error> {
    let rows = RowsEvent::decode(like.header.kind, like.body(checksum)?)?;
    let kind = match (before, after, rows.kind >= EventKind::WRITE_ROWS) {
        (false, _, false) => EventKind::WRITE_ROWS_V1,
        (false, _, true) => EventKind::WRITE_ROWS,
        (true, true, false) => EventKind::UPDATE_ROWS_V1,
        (true, true, true) => EventKind::UPDATE_ROWS,
        (true, false, false) => EventKind::DELETE_ROWS_V1,
        (true, false, true) => EventKind::DELETE_ROWS,
    };
    let flags = rows.flags & !RowsEvent::STATEMENT_END;
    rebuild(like, &rows, RowsEvent { kind, flags, ..rows }, images, checksum)
}

/// An event like `like` without rows, which ends its statement.
pub(crate) fn statement_end(like: &Event, checksum: Checksum) -> Result<Bytes, Error> {
    let like = expand_compressed(like, checksum, EVENT_MAX as u64)?;
    let rows = RowsEvent::decode(like.header.kind, like.body(checksum)?)?;
    let flags = rows.flags | RowsEvent::STATEMENT_END;
    rebuild(&like, &rows, RowsEvent { flags, ..rows }, &[], checksum)
}

/// `event`, which decodes to `old`, with the type, flags and bitmaps of `new`, and with `images` as its rows.
pub(super) fn rebuild(
    event: &Event,
    old: &RowsEvent<'_>,
    new: RowsEvent<'_>,
    images: &[&[u8]],
    checksum: Checksum,
) -> Result<Bytes, Error> {
    let (fixed, rest) = event.body(checksum)?.split_at(TABLE_ID + FLAGS);
    let extra = if old.kind >= EventKind::WRITE_ROWS { &NO_EXTRA[..] } else { &[] };
    let bitmaps = old.present.len() * if old.kind.is_update_rows() { 2 } else { 1 };
    // The column count, in its original encoding.
    let columns = &rest[extra.len() + old.extra.len()..rest.len() - old.rows.len() - bitmaps];
    let second = if new.kind.is_update_rows() { new.present_after } else { &[] };
    let flags = new.flags.to_le_bytes();
    let head = [&fixed[..TABLE_ID], &flags, extra, columns, new.present, second];
    build(&EventHeader { kind: new.kind, ..event.header }, &[&head, images].concat(), checksum)
}
