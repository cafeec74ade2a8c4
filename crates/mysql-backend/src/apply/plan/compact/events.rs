//! Splits a statement's row events into changes, and builds statements from the plan. Pure.

use std::collections::BTreeMap;
use std::ops::Range;

use bytes::Bytes;
use plimsoll_mysql::binlog::{self, Cell, Checksum, Event, Image, RowsEvent, TableMap};

use super::plan::{Change, Row, plan, same_keys};
use super::{Keys, Related, Tables};
use crate::apply::plan::claims::{Claims, Key, Relations, Role};
use crate::apply::plan::dependencies::Dependencies;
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
type Located<'a> = (&'a [u8], [Range<usize>; 3]);

/// A statement whose table maps and events are decoded.
struct Statement<'a> {
    maps: &'a [Bytes],
    tables: Vec<Table<'a>>,
    events: Vec<Event>,
    checksum: Checksum,
}

/// `None` if the statement cannot be made shorter. Errors in it are for the server to report.
pub fn compact(group: &Group, known: &Tables, checksum: Checksum) -> Option<Group> {
    if known.is_empty() {
        return None;
    }
    let statement =
        Statement::new(group, checksum, |name| known.get(name).filter(|it| it.compacts))?;
    let built = statement.with_plan(false, |planned| statement.build(&planned))?;
    (size(&built) < size(group)).then_some(built)
}

/// Compacts the statement, and divides it by the run that each change waits for. `None` if `related` lacks a table.
///
/// `in_turn` lends the dependencies once, and only for the part that must be done in log order.
pub fn stages(
    group: &Group,
    (known, related): (&Tables, &Related),
    checksum: Checksum,
    mut in_turn: impl FnMut(&mut dyn FnMut(&mut Dependencies)),
) -> Option<Vec<(u64, Group)>> {
    let maps = group.iter().filter(|event| row_event::is_map(event));
    let relations = maps.map(|raw| related.get(&name_of(&decode_map(raw, checksum)?)));
    let relations: Vec<&Relations> = relations.collect::<Option<_>>()?;
    let mut claims = Claims::default();
    let divided = Statement::new(group, checksum, |name| known.get(name)).and_then(|statement| {
        statement.with_plan(true, |planned| {
            let mut waits = Vec::with_capacity(planned.len());
            in_turn(&mut |dependencies| {
                for change in &planned {
                    let keys = statement.tables[change.table].keys;
                    claims_of(change, relations[change.table], keys, &mut claims);
                    waits.push(dependencies.add(&claims));
                }
            });
            let mut stages = BTreeMap::<u64, Vec<Change<'_>>>::new();
            waits
                .into_iter()
                .zip(planned)
                .for_each(|(run, change)| stages.entry(run).or_default().push(change));
            Some(
                stages
                    .iter()
                    .map(|(run, changes)| Some((*run, statement.build(changes)?)))
                    .collect(),
            )
        })
    });
    divided.unwrap_or_else(|| {
        let mut waits_for = 0;
        relations.iter().for_each(|table| claims.of_table(table));
        in_turn(&mut |dependencies| waits_for = dependencies.add(&claims));
        Some(vec![(waits_for, group.clone())])
    })
}

pub(super) fn claims_of(
    change: &Change<'_>,
    table: &Relations,
    keys: Option<&Keys>,
    to: &mut Claims,
) {
    to.clear();
    match (keys, [change.before, change.after].map(|row| row.map(|it| it.claimed))) {
        (None, _) | (_, [None, None]) => to.of_table(table),
        (Some(keys), images) => {
            to.of_row((table, &keys.claimed), images, same_keys(change.before, change.after));
        }
    }
}

impl<'a> Statement<'a> {
    /// `None` unless it is a plain one with a table whose keys are known.
    fn new(
        group: &'a Group,
        checksum: Checksum,
        keys: impl Fn(&TableName) -> Option<&'a Keys>,
    ) -> Option<Statement<'a>> {
        join::plain(group)?;
        let (maps, raw) = group.split_at(group.partition_point(|event| row_event::is_map(event)));
        let tables = tables(maps, keys, checksum)?;
        let events = raw.iter().map(|raw| Event::new(raw.clone()).ok()).collect::<Option<_>>()?;
        Some(Statement { maps, tables, events, checksum })
    }

    fn with_plan<T>(
        &self,
        for_claims: bool,
        then: impl FnOnce(Vec<Change<'_>>) -> Option<T>,
    ) -> Option<T> {
        let mut keys: Vec<Option<&Keys>> = self.tables.iter().map(|table| table.keys).collect();
        let mut decoded = Vec::with_capacity(self.events.len());
        for event in &self.events {
            let rows =
                RowsEvent::decode(event.header.kind, event.body(self.checksum).ok()?).ok()?;
            let at = self.tables.iter().position(|table| table.map.table_id == rows.table_id)?;
            if !rows.is_whole(&self.tables[at].map) {
                keys[at] = None;
            }
            decoded.push((at, rows));
        }
        let mut values = Vec::new();
        then(plan(split(&decoded, (&self.tables, &keys), for_claims, &mut values)?)?)
    }

    /// A statement with these changes, and the maps of their tables.
    fn build(&self, changes: &[Change<'_>]) -> Option<Group> {
        let (checksum, has_crc) = (self.checksum, !self.checksum.is_empty());
        let is_used = |(at, _): &(usize, &Bytes)| changes.iter().any(|change| change.table == *at);
        let mut built: Group =
            self.maps.iter().enumerate().filter(is_used).map(|(_, map)| map.clone()).collect();
        let shape = |it: &Change<'_>| (it.table, it.before.is_some(), it.after.is_some());
        for alike in changes.chunk_by(|one, next| shape(one) == shape(next)) {
            let (_, before, after) = shape(&alike[0]);
            if !before && !after {
                let open = |it: &Change<'_>| {
                    row_event::with_end(&self.events[it.event].raw, false, has_crc)
                };
                built.extend(alike.iter().map(open));
                continue;
            }
            for some in alike.chunks(EVENT_ROWS_MAX) {
                let images = some.iter().flat_map(|it| it.before.into_iter().chain(it.after));
                let images: Vec<&[u8]> = images.map(|row| row.bytes).collect();
                let like = &self.events[some[0].event];
                built.push(binlog::with_rows(like, (before, after), &images, checksum).ok()?);
            }
        }
        let last = built.last_mut().filter(|last| !row_event::is_map(last))?;
        *last = row_event::with_end(last, true, has_crc);
        Some(built)
    }
}

fn decode_map(raw: &Bytes, checksum: Checksum) -> Option<TableMap> {
    TableMap::decode(Event::new(raw.clone()).ok()?.body(checksum).ok()?).ok()
}

fn name_of(map: &TableMap) -> TableName {
    TableName { database: map.database.clone(), table: map.table.clone() }
}

fn size(group: &Group) -> usize {
    group.iter().map(Bytes::len).sum()
}

fn tables<'a>(
    maps: &[Bytes],
    keys: impl Fn(&TableName) -> Option<&'a Keys>,
    checksum: Checksum,
) -> Option<Vec<Table<'a>>> {
    let mut tables: Vec<Table<'_>> = Vec::new();
    for raw in maps {
        let map = decode_map(raw, checksum)?;
        let name = name_of(&map);
        let same_name = |it: &TableMap| (&it.database, &it.table) == (&name.database, &name.table);
        if tables.iter().any(|it| same_name(&it.map) && it.map.table_id != map.table_id) {
            return None;
        }
        let keys = keys(&name).filter(|keys| keys.columns == map.columns.len());
        tables.push(Table { map, keys });
    }
    tables.iter().any(|table| table.keys.is_some()).then_some(tables)
}

/// `events` come with the numbers of their tables. `values` receives the key values that the result refers to.
fn split<'a>(
    events: &[(usize, RowsEvent<'a>)],
    (tables, known): (&[Table<'_>], &[Option<&Keys>]),
    for_claims: bool,
    values: &'a mut Vec<u8>,
) -> Option<Vec<Change<'a>>> {
    let mut found: Vec<(usize, [Option<Located<'a>>; 2])> = Vec::with_capacity(events.len());
    let mut cells = Vec::new();
    for (event, (table, rows)) in events.iter().enumerate() {
        // Without a primary key, the server chooses among equal rows.
        let names_rows = |keys: &&Keys| {
            !keys.primary.is_empty() || !(rows.kind.is_update_rows() || rows.kind.is_delete_rows())
        };
        let (map, Some(keys)) = (&tables[*table].map, known[*table].filter(names_rows)) else {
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
                let start = values.len();
                for key in keys.claimed.iter().filter(|_| for_claims) {
                    key.append(values, |column| cells.get(column)?.value);
                }
                let at = usize::from(cells[0].image == Image::After);
                located[at] = Some((bytes, [primary, constrained, start..values.len()]));
            }
            let images = 1 + usize::from(rows.kind.is_update_rows());
            if cells.drain(..).len() != images * keys.columns || found.len() >= ROWS_MAX {
                return None;
            }
            found.push((event, located));
        }
    }
    let values: &[u8] = values;
    let row = |(bytes, [primary, constrained, claimed]): Located<'a>| Row {
        bytes,
        primary: &values[primary],
        constrained: &values[constrained],
        claimed: &values[claimed],
    };
    let changes = found.into_iter().map(|(event, [before, after])| {
        let table = events[event].0;
        let related = known[table].is_none_or(|keys| keys.related);
        let compacts = known[table].is_some_and(|keys| keys.compacts);
        Change { table, event, related, compacts, before: before.map(row), after: after.map(row) }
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

/// For the fuzzer: compacts and divides any events, with the first column as each table's primary key.
pub fn fuzz(bytes: &[u8]) {
    let events = plimsoll_mysql::fuzzing::cut(bytes);
    let maps = events.iter().filter(|event| row_event::is_map(&event.raw));
    let known = maps.filter_map(|event| {
        let map = decode_map(&event.raw, Checksum::None)?;
        let columns = Some(map.columns.len()).filter(|&columns| columns > 0)?;
        let claimed = vec![Key { name: 1, role: Role::Primary, columns: vec![0] }];
        let (primary, constrained) = (vec![0], Vec::new());
        let keys = Keys { columns, primary, constrained, related: false, compacts: true, claimed };
        Some((name_of(&map), keys))
    });
    let (group, known): (Group, Tables) =
        (events.iter().map(|event| event.raw.clone()).collect(), known.collect());
    if let Some(compacted) = compact(&group, &known, Checksum::None) {
        assert_eq!(join::plain(&compacted), join::plain(&group), "the flags stay");
    }
    let related = known.keys().map(|name| (name.clone(), Relations::default())).collect();
    let mut dependencies = Dependencies::default();
    for run in 1..=2 {
        dependencies.begin(run, 0);
        let stages =
            stages(&group, (&known, &related), Checksum::None, |add| add(&mut dependencies));
        for (waits_for, stage) in stages.into_iter().flatten() {
            assert!(waits_for < run && join::plain(&stage) == join::plain(&group));
        }
    }
}
