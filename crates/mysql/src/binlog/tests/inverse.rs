//! Inverts the rows events of real binlogs.

use std::collections::HashMap;

use super::corpus::{Captured, MARIADB, MYSQL};
use crate::binlog::*;

type Cells = Vec<(usize, Option<Vec<u8>>)>;

/// Each row's before and after image. An inserted row has no before image.
fn rows(event: &Event, table: &TableMap) -> Vec<[Cells; 2]> {
    let body = event.body(Checksum::Crc32).unwrap();
    let decoded = RowsEvent::decode(event.header.kind, body).unwrap();
    let mut rows: Vec<[Cells; 2]> = Vec::new();
    let count = decoded.walk(table, |cell| {
        rows.resize_with(cell.row + 1, Default::default);
        let image = usize::from(cell.image == Image::After);
        rows[cell.row][image].push((cell.column, cell.value.map(<[u8]>::to_vec)));
    });
    assert_eq!(count.unwrap(), rows.len());
    rows
}

/// Each whole rows event with its table, compressed ones expanded; and how many are not whole.
fn events_of(captured: &Captured) -> (Vec<(Event, TableMap)>, usize) {
    let (mut tables, mut whole, mut others) = (HashMap::new(), Vec::new(), 0);
    let opened = captured.events().into_iter().flat_map(|event| match event.header.kind {
        EventKind::TRANSACTION_PAYLOAD => {
            let inner = expand_payload(&event, Checksum::Crc32, 1 << 20).unwrap();
            events(&inner).map(|event| event.unwrap()).collect()
        }
        _ => vec![expand_compressed(&event, Checksum::Crc32, 1 << 20).unwrap()],
    });
    for event in opened {
        let body = event.body(Checksum::Crc32).unwrap();
        if event.header.kind == EventKind::TABLE_MAP {
            let table = TableMap::decode(body).unwrap();
            tables.insert(table.table_id, table);
        } else if event.header.kind.is_rows() {
            let decoded = RowsEvent::decode(event.header.kind, body).unwrap();
            let table: &TableMap = &tables[&decoded.table_id];
            match decoded.is_whole(table) {
                true => whole.push((event.clone(), table.clone())),
                false => {
                    let none = inverse(&event, table, Checksum::Crc32);
                    assert!(matches!(none, Ok(None)), "a column is lacking: {none:?}");
                    others += 1;
                }
            }
        }
    }
    (whole, others)
}

#[test]
fn the_inverse_has_the_same_rows_from_last_to_first_with_their_images_swapped() {
    for captured in [MYSQL, MARIADB] {
        let (whole, others) = events_of(&captured);
        let (mut kinds, mut several) = ([0; 3], 0);
        for (event, table) in whole {
            let back = inverse(&event, &table, Checksum::Crc32).unwrap().unwrap();
            back.verify(Checksum::Crc32).unwrap();
            let mut expected = rows(&event, &table);
            several += usize::from(expected.len() > 1);
            expected.reverse();
            expected.iter_mut().for_each(|images| images.reverse());
            assert_eq!(rows(&back, &table), expected);
            let kind = |kind: EventKind| {
                usize::from(kind.is_update_rows()) + 2 * usize::from(kind.is_delete_rows())
            };
            let pair = (kind(event.header.kind), kind(back.header.kind));
            assert!(matches!(pair, (0, 2) | (1, 1) | (2, 0)), "{pair:?}");
            kinds[pair.0] += 1;
            let decoded = RowsEvent::decode(back.header.kind, back.body(Checksum::Crc32).unwrap());
            let flags = decoded.unwrap().flags;
            assert_eq!(flags & 0b111, RowsEvent::NO_FOREIGN_KEY_CHECKS);
        }
        assert!(kinds.iter().all(|&count| count > 0) && several > 0, "{kinds:?} {several}");
        assert!(others > 0, "the corpus has minimal images");
    }
}
