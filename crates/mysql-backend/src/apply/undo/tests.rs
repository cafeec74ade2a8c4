//! Tests the undo on binlogs from real servers.

use crate::apply::row_event;
use plimsoll_mysql::binlog::{Assembled, Assembler, AssemblerOptions, events};

use super::*;

const CORPUS: [&[u8]; 2] = [
    include_bytes!("../../../../../tests/corpus/binlog/mysql-9.7.bin"),
    include_bytes!("../../../../../tests/corpus/binlog/mariadb-10.11.bin"),
];

/// The expected undo of each transaction in the corpus, checked against the texts beside it.
const EXPECTED: [&[&str]; 2] = [
    &[
        "43: 1 statements",
        "44: 1 statements",
        "45: 1 statements",
        "46: 1 statements",
        "47: 1 statements",
        "48: 2 statements",
        "49: 1 statements",
        "50: create table",
        "51: alter table",
        "52: DROP TABLE",
        "53: CREATE TABLE",
        "54: XA x'7831',x'62',1",
        "55: XA x'7831',x'62',1",
        "56: XA x'7832',x'',1",
        "57: XA x'7832',x'',1",
        "58: 1 statements",
        "59: part of f.t",
        "2: 1 statements",
        "60: 2 statements",
        "61: XA x'7834',x'',1",
        "62: XA x'7834',x'',1",
        "63: 1 statements",
        "64: CREATE TABLE",
        "65: insert into",
        "66: insert into",
        "67: CREATE USER",
        "68: drop user",
        "69: truncate table",
        "70: part of f.t",
    ],
    &[
        "10: 1 statements",
        "11: 1 statements",
        "12: 1 statements",
        "13: 1 statements",
        "14: 2 statements",
        "15: 1 statements",
        "16: 1 statements",
        "17: create table",
        "18: alter table",
        "19: DROP TABLE",
        "20: CREATE TABLE",
        "21: CREATE OR",
        "22: XA x'7831',x'62',1",
        "23: XA x'7831',x'62',1",
        "24: XA x'7832',x'',1",
        "25: XA x'7832',x'',1",
        "26: 1 statements",
        "27: 1 statements",
        "28: 1 statements",
        "29: 1 statements",
        "30: 1 statements",
        "31: create table",
        "32: DROP TABLE",
        "33: 2 statements",
        "34: XA x'7834636f6d70726573736564',x'627175616c636f6d70726573736564',1",
        "35: XA x'7834636f6d70726573736564',x'627175616c636f6d70726573736564',1",
        "36: insert into",
        "37: insert into",
        "38: insert into",
        "39: create user",
        "40: drop user",
        "41: truncate table",
        "1: 1 statements",
        "42: part of f.t",
        "43: DROP TABLE",
    ],
];

/// The format description and the transactions of a file.
fn read(file: &'static [u8]) -> (Bytes, Vec<Transaction>) {
    let mut assembler = Assembler::new(AssemblerOptions {
        start: Some(wal::BinlogPosition::new("b.1", 4)),
        checksum: Checksum::Crc32,
        may_skip: false,
        max_transaction_bytes: 1 << 20,
    });
    let mut found = Vec::new();
    for event in events(&Bytes::from_static(&file[4..])) {
        let assembled = assembler.push(&event.unwrap().raw, false).unwrap();
        if let Some(Assembled::Transaction(transaction, _)) = assembled {
            found.push(transaction);
        }
    }
    (assembler.format_description().unwrap().clone(), found)
}

/// The transaction's GTID number and its undo.
fn describe(format: &Bytes, transaction: &Transaction) -> String {
    let number = transaction.gtid.as_ref().unwrap().to_string();
    let number = number.rsplit([':', '-']).next().unwrap().to_owned();
    match Undo::of(format.clone(), std::slice::from_ref(transaction)) {
        Ok(undo) => format!("{number}: {} statements", undo.groups.len()),
        Err(Error::Obstacle(Obstacle::NoRows(what))) => {
            format!("{number}: {}", what.split(' ').take(2).collect::<Vec<_>>().join(" "))
        }
        Err(Error::Obstacle(Obstacle::PartOfRow(table))) => format!("{number}: part of {table}"),
        Err(other) => panic!("{number}: {other}"),
    }
}

#[test]
fn each_transaction_is_undone_or_names_its_obstacle() {
    let described: Vec<Vec<String>> = CORPUS
        .iter()
        .map(|file| {
            let (format, transactions) = read(file);
            transactions.iter().map(|transaction| describe(&format, transaction)).collect()
        })
        .collect();
    assert_eq!(described, EXPECTED);
}

#[test]
fn the_last_statement_comes_first_and_each_ends_with_its_last_event() {
    for file in CORPUS {
        let (format, transactions) = read(file);
        let whole =
            |one: &&Transaction| Undo::of(format.clone(), std::slice::from_ref(one)).is_ok();
        let transactions: Vec<Transaction> = transactions.iter().filter(whole).cloned().collect();
        let undo = Undo::of(format.clone(), &transactions).unwrap();
        let one_by_one = transactions.iter().rev().flat_map(|transaction| {
            Undo::of(format.clone(), std::slice::from_ref(transaction)).unwrap().groups
        });
        assert_eq!(undo.groups, one_by_one.collect::<Vec<_>>());
        for group in &undo.groups {
            let ends: Vec<bool> =
                group.iter().map(|event| row_event::ends_statement(event)).collect();
            let rows = group.iter().filter(|event| !row_event::is_map(event)).count();
            assert!(rows > 0 && row_event::is_map(&group[0]));
            let before = &ends[group.len() - rows..group.len() - 1];
            assert!(ends[group.len() - 1] && !before.contains(&true), "{ends:?}");
        }
    }
}
