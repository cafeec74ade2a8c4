//! Statements from real binlogs, and what has none.

use bytes::Bytes;
use plimsoll_mysql::binlog::{Checksum, EventFlags, EventHeader, EventKind, events};
use plimsoll_mysql::changes::{Changes, Detail, THREAD_SPECIFIC, numbered};
use wal::{BinlogPosition, Transaction, TransactionClass};

use super::*;

const CORPUS: [(&[u8], bool); 2] = [
    (include_bytes!("../../../../../tests/corpus/binlog/mysql-9.7.bin"), false),
    (include_bytes!("../../../../../tests/corpus/binlog/mariadb-10.11.bin"), true),
];

/// The rows of a whole file, as if they were one transaction.
fn rows(file: &'static [u8], dialect: Dialect) -> Vec<Numbered> {
    let all = events(&Bytes::from_static(&file[4..])).map(|event| event.unwrap());
    let wanted = all.filter(|event| {
        let kind = event.header.kind;
        kind == EventKind::TABLE_MAP || kind.is_rows() || kind == EventKind::TRANSACTION_PAYLOAD
    });
    let raw: Vec<u8> = wanted.flat_map(|event| event.raw.to_vec()).collect();
    let one = Transaction {
        class: TransactionClass::Rows,
        start: BinlogPosition::new("b.1", 4),
        end: BinlogPosition::new("b.1", 8),
        gtid: None,
        commit_micros: 0,
        end_crc: 0,
        events: Bytes::from(raw),
    };
    let changes = Changes::of(&one, dialect).unwrap().verbatim();
    numbered(changes).map(|one| one.unwrap()).collect()
}

fn encoder(listed: &'static [(&str, &str)]) -> SqlEncoder {
    let listed = listed.iter().map(|(name, kind)| (name.to_string(), kind.to_string()));
    let listed: Vec<_> = listed.collect();
    SqlEncoder::new(Arc::new(move |_| listed.clone()), false)
}

#[test]
fn the_corpus_is_encoded() {
    let mut encoded = 0;
    for (file, mariadb) in CORPUS {
        let dialect = Dialect { checksum: Checksum::Crc32, mariadb, is_5_7: false };
        let mut encoder = encoder(&[]);
        for one in rows(file, dialect) {
            // Some were written without names.
            let Ok(EncodedChange { sql, joins: true }) = encoder.encode(&one, dialect) else {
                continue;
            };
            let sql = String::from_utf8(sql).unwrap();
            let last = sql.lines().rfind(|line| !line.starts_with("SET ")).unwrap();
            let verbs = ["INSERT INTO `", "UPDATE `", "DELETE FROM `"];
            assert!(verbs.iter().any(|verb| last.starts_with(verb)), "{sql}");
            assert!(last.starts_with("INSERT") || last.ends_with(" LIMIT 1;"), "{sql}");
            encoded += 1;
        }
    }
    assert!(encoded > 5, "{encoded}");
}

#[test]
fn special_columns_are_asked_for_once_and_compared_by_the_target() {
    let (file, mariadb) = CORPUS[0];
    let dialect = Dialect { checksum: Checksum::Crc32, mariadb, is_5_7: false };
    let rows = rows(file, dialect);
    let of = |one: &Numbered| match &one.change {
        Change::Row(row) => Some(row.table.display()),
        Change::Statement { .. } => None,
    };
    let twice = rows.windows(2).find(|pair| of(&pair[0]) == of(&pair[1])).unwrap();
    let mut encoder = encoder(&[("g", "generated")]);
    let mut encode = |one| String::from_utf8(encoder.encode(one, dialect).unwrap().sql).unwrap();
    let first = encode(&twice[0]);
    assert!(first.contains("SELECT 1+COUNT(*)-2*COALESCE(SUM(0 OR COLUMN_NAME='g'"), "{first}");
    assert!(!encode(&twice[1]).contains("COUNT(*)"), "once is enough");
}

#[test]
fn a_column_of_an_unknown_kind_has_no_words() {
    let (file, mariadb) = CORPUS[0];
    let dialect = Dialect { checksum: Checksum::Crc32, mariadb, is_5_7: false };
    let named = |one: &Numbered| match &one.change {
        Change::Row(row) => row.table.detail == Detail::Full,
        Change::Statement { .. } => false,
    };
    let one = rows(file, dialect).into_iter().find(named).unwrap();
    let Inexpressible(what) =
        encoder(&[("u", "uuid /* old */")]).encode(&one, dialect).unwrap_err();
    assert!(what.contains("uuid /* old */"), "{what}");
}

/// A QUERY event of connection 7, without status variables or a default database.
fn query(text: &str, flags: EventFlags) -> Event {
    let body = [&7_u32.to_le_bytes()[..], &[0; 10], text.as_bytes()].concat();
    let header = EventHeader {
        timestamp: 1,
        kind: EventKind::QUERY,
        server_id: 1,
        event_len: u32::try_from(EventHeader::LEN + body.len()).unwrap(),
        log_pos: 0,
        flags,
    };
    Event::new([&header.encode()[..], &body].concat().into()).unwrap()
}

const MARIADB: Dialect = Dialect { checksum: Checksum::None, mariadb: true, is_5_7: false };

/// Each statement gets a new feed: after a reconnect the target session still has its temporary tables.
#[test]
fn the_connection_id_is_set_where_it_may_be_needed() {
    let (always, if_used) = (",pseudo_thread_id=7;", "'SET pseudo_thread_id=7'");
    for (text, flags, expected) in [
        ("create or replace temporary table t (a int)", THREAD_SPECIFIC, Some(always)),
        ("ALTER TABLE t ADD a INT DEFAULT (CONNECTION_ID())", THREAD_SPECIFIC, Some(always)),
        ("DROP /*!40005 TEMPORARY */ TABLE IF EXISTS `t`", THREAD_SPECIFIC, Some(if_used)),
        ("TRUNCATE t", THREAD_SPECIFIC, Some(if_used)),
        ("DROP INDEX i ON t", THREAD_SPECIFIC, Some(if_used)),
        ("rename table t to u", EventFlags(0), Some(if_used)),
        ("DROP TABLE temporary", THREAD_SPECIFIC, None),
        ("TRUNCATE t", EventFlags(0), None),
    ] {
        let sql = encoder(&[]).statement(&query(text, flags), text, MARIADB).unwrap().sql;
        let sql = String::from_utf8(sql).unwrap();
        assert_eq!([always, if_used].into_iter().find(|set| sql.contains(set)), expected, "{sql}");
    }
}

#[test]
fn a_temporary_table_with_a_query_gets_a_placeholder() {
    let text = "CREATE TEMPORARY TABLE d.`t 1` SELECT f()";
    let event = query(text, THREAD_SPECIFIC);
    assert!(encoder(&[]).statement(&event, text, MARIADB).is_err());
    let sql = encoder(&[]).not_applied("comment", &event, text, MARIADB).unwrap().sql;
    let sql = String::from_utf8(sql).unwrap();
    assert!(sql.contains("EXISTS d.`t 1` (placeholder INT)") && !sql.contains("f()"), "{sql}");
}
