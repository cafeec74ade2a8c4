//! Splits a statement's row events into changes, and builds events from the plan. Pure.

use std::ops::Range;

use bytes::Bytes;
use plimsoll_mysql::binlog::{self, Cell, Checksum, Event, Image, RowsEvent, TableMap};

use super::plan::{Change, Row, plan};
use super::{Keys, Tables};
use crate::apply::plan::join;
use crate::apply::row_event::{self, Group};
use crate::apply::table_name::TableName;

/// The servers keep memory for each row until its event ends.
const EVENT_ROWS_MAX: usize = 128;
/// Each row takes about 500 bytes here, however small it is (I14).
const ROWS_MAX: usize = 32 << 10;

struct Table<'a> {
    map: TableMap,
    /// `None` if its events stay as they are.
    keys: Option<&'a Keys>,
}

/// A row image, and where its key values are in a shared buffer.
type Located<'a> = (&'a [u8], [Range<usize>; 2]);

/// `None` if the statement cannot be made shorter. Errors in it are for the server to report.
pub fn compact(group: &Group, known: &Tables, checksum: Checksum) -> Option<Group> {
    if known.is_empty() {
        return None;
    }
    join::plain(group)?;
    let (maps, raw) = group.split_at(group.partition_point(|event| row_event::is_map(event)));
    let mut tables = tables(maps, known, checksum)?;
    let events: Vec<Event> =
        raw.iter().map(|raw| Event::new(raw.clone()).ok()).collect::<Option<_>>()?;
    let mut decoded = Vec::with_capacity(events.len());
    for event in &events {
        let rows = RowsEvent::decode(event.header.kind, event.body(checksum).ok()?).ok()?;
        let at = tables.iter().position(|table| table.map.table_id == rows.table_id)?;
        if !rows.is_whole(&tables[at].map) {
            tables[at].keys = None;
        }
        decoded.push((at, rows));
    }
    let mut values = Vec::new();
    let planned = plan(split(&decoded, &tables, &mut values)?)?;

    let mut built = maps.to_vec();
    let shape = |it: &Change<'_>| (it.table, it.before.is_some(), it.after.is_some());
    for alike in planned.chunk_by(|one, next| shape(one) == shape(next)) {
        let (_, before, after) = shape(&alike[0]);
        if !before && !after {
            let open =
                |it: &Change<'_>| row_event::with_end(&raw[it.event], false, !checksum.is_empty());
            built.extend(alike.iter().map(open));
            continue;
        }
        for some in alike.chunks(EVENT_ROWS_MAX) {
            let images = some.iter().flat_map(|it| it.before.into_iter().chain(it.after));
            let images: Vec<&[u8]> = images.map(|row| row.bytes).collect();
            let like = &events[some[0].event];
            built.push(binlog::with_rows(like, (before, after), &images, checksum).ok()?);
        }
    }
    let last = built.last_mut().filter(|last| !row_event::is_map(last))?;
    *last = row_event::with_end(last, true, !checksum.is_empty());
    (size(&built) < size(group)).then_some(built)
}

fn size(group: &Group) -> usize {
    group.iter().map(Bytes::len).sum()
}

fn tables<'a>(maps: &[Bytes], known: &'a Tables, checksum: Checksum) -> Option<Vec<Table<'a>>> {
    let mut tables: Vec<Table<'_>> = Vec::new();
    for raw in maps {
        let map = TableMap::decode(Event::new(raw.clone()).ok()?.body(checksum).ok()?).ok()?;
        let name = TableName { database: map.database.clone(), table: map.table.clone() };
        let same_name = |it: &TableMap| (&it.database, &it.table) == (&name.database, &name.table);
        if tables.iter().any(|it| same_name(&it.map) && it.map.table_id != map.table_id) {
            return None;
        }
        let keys = known.get(&name).filter(|keys| keys.columns == map.columns.len());
        tables.push(Table { map, keys });
    }
    tables.iter().any(|table| table.keys.is_some()).then_some(tables)
}

/// `events` come with the numbers of their tables. `values` receives the key values that the result refers to.
fn split<'a>(
    events: &[(usize, RowsEvent<'a>)],
    tables: &[Table<'_>],
    values: &'a mut Vec<u8>,
) -> Option<Vec<Change<'a>>> {
    let mut found: Vec<(usize, [Option<Located<'a>>; 2])> = Vec::with_capacity(events.len());
    let mut cells = Vec::new();
    for (event, (table, rows)) in events.iter().enumerate() {
        let Table { map, keys: Some(keys) } = &tables[*table] else {
            found.push((event, [None, None]));
            continue;
        };
        let mut offset = 0;
        while let Some(images) = rows.row_images(map, offset, |cell| cells.push(cell)).ok()? {
            let mut located = [None, None];
            for (bytes, cells) in images.into_iter().zip(cells.chunks(keys.columns)) {
                offset += bytes.len();
                let primary = append_key(values, cells, &keys.primary)?;
                let constrained = append_key(values, cells, &keys.constrained)?;
                let at = usize::from(cells[0].image == Image::After);
                located[at] = Some((bytes, [primary, constrained]));
            }
            let images = 1 + usize::from(rows.kind.is_update_rows());
            if cells.drain(..).len() != images * keys.columns || found.len() >= ROWS_MAX {
                return None;
            }
            found.push((event, located));
        }
    }
    let values: &[u8] = values;
    let row = |(bytes, [primary, constrained]): Located<'a>| Row {
        bytes,
        primary: &values[primary],
        constrained: &values[constrained],
    };
    let changes = found.into_iter().map(|(event, [before, after])| {
        let table = events[event].0;
        let related = tables[table].keys.is_none_or(|keys| keys.related);
        Change { table, event, related, before: before.map(row), after: after.map(row) }
    });
    Some(changes.collect())
}

/// Different values give different bytes. Integers get their high byte first, for sorting.
fn append_key(to: &mut Vec<u8>, cells: &[Cell<'_>], columns: &[usize]) -> Option<Range<usize>> {
    let start = to.len();
    for &column in columns {
        let cell = cells.get(column)?;
        let length = u32::try_from(cell.value.map_or(0, |value| value.len() + 1)).ok()?;
        to.extend_from_slice(&length.to_be_bytes());
        let value = cell.value.unwrap_or_default();
        match cell.kind.code {
            2 | 3 | 8 | 9 => to.extend(value.iter().rev()),
            _ => to.extend_from_slice(value),
        }
    }
    Some(start..to.len())
}

/// For the fuzzer: compacts any events, with the first column as each table's primary key.
#[doc(hidden)]
pub fn fuzz(bytes: &[u8]) {
    let events = plimsoll_mysql::fuzzing::cut(bytes);
    let maps = events.iter().filter(|event| row_event::is_map(&event.raw));
    let known = maps.filter_map(|event| {
        let map = TableMap::decode(event.body(Checksum::None).ok()?).ok()?;
        let columns = Some(map.columns.len()).filter(|&columns| columns > 0)?;
        let keys = Keys { columns, primary: vec![0], constrained: Vec::new(), related: false };
        Some((TableName { database: map.database, table: map.table }, keys))
    });
    let group = events.iter().map(|event| event.raw.clone()).collect();
    if let Some(compacted) = compact(&group, &known.collect(), Checksum::None) {
        assert_eq!(join::plain(&compacted), join::plain(&group), "the flags stay");
    }
}
