//! Transactions as a server logs them: GTID, table maps, rows of several kinds, XID. Texts that repeat,
//! digits that hardly do, binary numbers, and in one row of sixteen bytes without any pattern.

use bytes::Bytes;
use wal::{BinlogPosition, Body, Gtid, Transaction, TransactionClass};

use crate::random::Random;

/// As many different ones as take about so many bytes: more than any compressor looks back.
const POOL_BYTES: usize = 16 << 20;

/// Transactions of `length` bytes.
pub fn pool(length: usize) -> Vec<Bytes> {
    let mut random = Random::new(7);
    (0..(POOL_BYTES / length).max(64)).map(|_| transaction(&mut random, length).into()).collect()
}

fn transaction(random: &mut Random, length: usize) -> Vec<u8> {
    let mut events = Vec::with_capacity(length + 4096);
    let mut gtid = vec![0];
    gtid.extend_from_slice(&[0xab; 16]);
    gtid.extend_from_slice(&random.below(1 << 30).to_le_bytes());
    event(&mut events, 33, &gtid);
    event(&mut events, 2, b"\x09\0\0\0\0\0\0\0\x05\0\0\x23\0\0\0\0\0\0\x01varied\0BEGIN");
    while events.len() < length {
        let row = row(random);
        event(
            &mut events,
            19,
            &[&[row.0; 6][..], b"\x01\0\x06varied\0\x06narrow\0\x04\x08\x03\xfe\xfe\x04"].concat(),
        );
        event(&mut events, 30, &[&[row.0; 6][..], b"\x01\0\x02\0\x04\xff\0", &row.1].concat());
    }
    events.truncate(length.saturating_sub(31));
    event(&mut events, 16, &random.below(1 << 30).to_le_bytes());
    events.resize(length, 0);
    events
}

/// Header, body, and a checksum that looks like one.
fn event(out: &mut Vec<u8>, kind: u8, body: &[u8]) {
    let (start, length) = (out.len() as u32, body.len() as u32 + 23);
    out.extend_from_slice(&0x6940_0000_u32.to_le_bytes());
    out.push(kind);
    out.extend_from_slice(&1_u32.to_le_bytes());
    out.extend_from_slice(&length.to_le_bytes());
    out.extend_from_slice(&(start + length).to_le_bytes());
    out.extend_from_slice(&[0, 0]);
    out.extend_from_slice(body);
    out.extend_from_slice(&crc32fast::hash(body).to_le_bytes());
}

/// Table and image of a row.
fn row(random: &mut Random) -> (u8, Vec<u8>) {
    let mut row = random.below(1 << 24).to_le_bytes().to_vec();
    let mut text = |text: &str| {
        row.extend_from_slice(&(text.len() as u16).to_le_bytes());
        row.extend_from_slice(text.as_bytes());
    };
    match random.below(16) {
        // sysbench's own.
        0..8 => {
            text(&random.digits(10));
            text(&random.digits(5));
            (1, row)
        }
        8..12 => {
            text(&random.text(3));
            text(&random.text(8));
            for limit in [1 << 20, 50, 1 << 40, 1000, 100_000] {
                row.extend_from_slice(&random.below(limit).to_le_bytes());
            }
            (2, row)
        }
        12..15 => {
            text(&random.text(6));
            text(&random.json());
            (3, row)
        }
        _ => {
            for _ in 0..64 {
                row.extend_from_slice(&random.next().to_le_bytes());
            }
            (3, row)
        }
    }
}

/// The record of transaction `number`.
pub fn body(number: u64, events: Bytes) -> Body {
    let at = |offset| BinlogPosition::new("mysql-bin.000042", number * 20_000 + offset);
    Body::Transaction(Transaction {
        class: TransactionClass::Rows,
        start: at(0),
        end: at(events.len() as u64),
        gtid: Some(Gtid::Mysql { uuid: [0xab; 16], tag: String::new(), number }),
        commit_micros: 1_766_000_000_000_000 + (number * 100).cast_signed(),
        end_crc: number as u32,
        events,
    })
}
