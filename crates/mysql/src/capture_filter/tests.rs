//! The filter on binlogs that real servers wrote, and on statements.

use super::*;
use crate::binlog::tests::corpus::{MARIADB, MYSQL};
use crate::binlog::{EventFlags, EventHeader, QueryEvent};
use crate::changes::{Change, Changes, xid};

fn filter(database: Option<&str>, dialect: Dialect) -> Filter {
    let scope = Scope { database: database.map(str::to_owned), ..Scope::default() };
    Filter::new(scope, dialect, Dependencies::default())
}

fn apply(filter: &mut Filter, one: &Transaction) -> Transaction {
    match filter.apply(Assembled::Transaction(one.clone(), false)) {
        Some(Assembled::Transaction(kept, false)) => kept,
        other => panic!("{other:?}"),
    }
}

/// The database and the images of each row.
fn rows(one: &Transaction, dialect: Dialect) -> Vec<(String, String)> {
    let changes = Changes::of(one, dialect).unwrap().report_statements(true);
    let row = |change: Result<Change, Error>| match change.ok()? {
        Change::Row(row) => Some((row.table.database.clone(), format!("{row:?}"))),
        Change::Statement { .. } => None,
    };
    changes.filter_map(row).collect()
}

#[test]
fn only_other_databases_rows_go_and_every_transaction_stays() {
    for captured in [MYSQL, MARIADB] {
        let (dialect, all) =
            (Dialect::of(&captured.events()[0].raw).unwrap(), captured.transactions());
        let (used, _) = all.iter().flat_map(|one| rows(one, dialect)).next().unwrap();
        for database in [None, Some(used.as_str()), Some("another")] {
            let mut filter = filter(database, dialect);
            for one in &all {
                let (kept, mut expected) = (apply(&mut filter, one), rows(one, dialect));
                expected.retain(|(name, _)| database.is_none_or(|chosen| chosen == name));
                assert_eq!(rows(&kept, dialect), expected, "{} {}", captured.name, one.start);
                assert_eq!(
                    xid(&kept, dialect.checksum).unwrap(),
                    xid(one, dialect.checksum).unwrap()
                );
                assert!(
                    events(&kept.events)
                        .all(|event| event.unwrap().verify(dialect.checksum).is_ok())
                );
                // With nothing left to remove, nothing is copied.
                assert_eq!(apply(&mut filter, &kept).events.as_ptr(), kept.events.as_ptr());
                assert_eq!(Transaction { events: one.events.clone(), ..kept }, *one);
            }
        }
    }
}

const PLAIN: Dialect = Dialect { checksum: Checksum::None, mariadb: true, is_5_7: false };

fn header(kind: EventKind) -> EventHeader {
    EventHeader { timestamp: 0, kind, server_id: 1, event_len: 0, log_pos: 0, flags: EventFlags(0) }
}

fn chunk(filter: &mut Filter, events: Bytes) -> Option<Bytes> {
    match filter.apply(Assembled::Piece(events))? {
        Assembled::Piece(kept) => Some(kept),
        other => panic!("{other:?}"),
    }
}

#[test]
fn a_statement_still_ends_if_its_last_rows_are_removed_from_a_later_chunk() {
    let event = |kind, body: &[&[u8]]| {
        crate::binlog::build_event(&header(kind), body, Checksum::None).unwrap()
    };
    let map = |id: u8, name: u8| {
        event(EventKind::TABLE_MAP, &[&[id, 0, 0, 0, 0, 0, 0, 0, 1, name, 0, 1, b't', 0]])
    };
    let write = |id: u8, flags: u8, row: &[u8]| {
        event(EventKind::WRITE_ROWS_V1, &[&[id, 0, 0, 0, 0, 0, flags, 0, 1, 1], row])
    };
    let mut filter = filter(Some("a"), PLAIN);
    let first = [map(1, b'a'), map(2, b'b'), write(1, 0, &[0, 7])].concat();
    let expected = [map(1, b'a'), write(1, 0, &[0, 7])].concat();
    assert_eq!(chunk(&mut filter, first.into()), Some(expected.into()));
    assert_eq!(chunk(&mut filter, write(2, 0, &[0, 8])), None);
    assert_eq!(chunk(&mut filter, write(2, 1, &[0, 9])), Some(write(1, 1, &[])));
}

#[test]
fn statements_are_kept_removed_or_hidden() {
    // MySQL's list of the databases that a statement has opened.
    let (shop, hr, both) =
        (&b"\x0c\x01shop\0"[..], &b"\x0c\x01hr\0"[..], &b"\x0c\x02hr\0shop\0"[..]);
    let (none, user) = (&b""[..], "CREATE USER a IDENTIFIED BY 'x'");
    for (chosen, status_vars, database, text, expected) in [
        (Some("shop"), none, "hr", "INSERT INTO pay VALUES ('shop.t')", None),
        (Some("shop"), none, "", "INSERT INTO Shop.t VALUES (1)", None),
        (Some("shop"), none, "hr", "DELETE FROM `shop` . t", Some("DELETE FROM")),
        (Some("shop"), shop, "shop", "DELETE FROM t", Some("DELETE FROM")),
        (Some("shop"), hr, "shop", "DELETE FROM hr.pay", None),
        (Some("shop"), both, "hr", "DELETE FROM pay", Some("DO 0 /*")),
        (Some("shop"), none, "hr", "ALTER TABLE pay ADD a INT", Some("ALTER TABLE")),
        (Some("shop"), none, "shop", user, None),
        (None, none, "", user, Some("CREATE USER a IDENTIFIED BY '<hidden>'")),
    ] {
        let (database, bytes) = (database.as_bytes(), text.as_bytes());
        let query = QueryEvent {
            thread_id: 1,
            seconds: 0,
            error_code: 0,
            status_vars,
            database,
            text: bytes,
        };
        let event = statement::build(&header(EventKind::QUERY), &query, Checksum::None).unwrap();
        let kept = chunk(&mut filter(chosen, PLAIN), event);
        let kept =
            kept.as_ref().map(|raw| QueryEvent::decode(&raw[EventHeader::LEN..]).unwrap().text);
        assert_eq!(kept.is_some(), expected.is_some(), "{text}");
        assert!(
            kept.unwrap_or_default().starts_with(expected.unwrap_or_default().as_bytes()),
            "{text}"
        );
    }
}

#[test]
fn an_unchecked_write_is_named_once_and_without_its_values() {
    let mut filter = filter(Some("shop"), PLAIN);
    for (text, expected) in [
        ("INSERT IGNORE INTO a VALUES ('secret')", Some("hr.a")),
        ("DELETE FROM a", None),
        ("UPDATE LOW_PRIORITY `far`.`b` SET n = 1", Some("far.b")),
        ("SET STATEMENT sql_mode='' FOR DELETE QUICK x FROM c AS x", Some("hr.c")),
        ("REPLACE d SET n = 1", Some("hr.d")),
    ] {
        let (database, text) = (&b"hr"[..], text.as_bytes());
        let query = QueryEvent {
            thread_id: 1,
            seconds: 0,
            error_code: 0,
            status_vars: &[],
            database,
            text,
        };
        let event = statement::build(&header(EventKind::QUERY), &query, Checksum::None).unwrap();
        let before = filter.unchecked.clone();
        assert_eq!(chunk(&mut filter, event), None);
        let new = filter.new_unchecked().and_then(|all| all.difference(&before).next());
        assert_eq!(new.map(String::as_str), expected);
    }
}
