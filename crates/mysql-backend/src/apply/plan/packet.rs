//! Encodes row events into packets. Pure.
//!
//! The server takes row events as `BINLOG '<base64>'`, whose last event must have STMT_END_F. A source statement that
//! does not fit in a packet is split between its row events. Each part repeats the table maps, and has the flag on its
//! last event. All parts stay in one server transaction (I12).

use base64::Engine;
use base64::engine::general_purpose::STANDARD;
use bytes::Bytes;
use plimsoll_mysql::binlog::Checksum;

use super::compact::{Tables, compact};
use super::join::{join, plain};
use crate::apply::Error;
use crate::apply::row_event::{Group, is_map, with_end};
use crate::apply::statements::Logged;

/// One thing to send inside a server transaction.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum Part {
    /// Whole groups of table maps and row events, none empty.
    Rows(Vec<Group>),
    /// A statement as it is: SAVEPOINT, ROLLBACK TO, or our own.
    Statement(Vec<u8>),
    /// A statement-format event. It needs a context of its own, so only `execute::sender` sends it.
    Logged(Logged),
}

impl Part {
    /// Its size as sent, at most.
    pub fn len(&self) -> usize {
        match self {
            Part::Rows(groups) => groups.iter().flatten().map(Bytes::len).sum::<usize>() / 3 * 4,
            Part::Statement(text) => text.len(),
            Part::Logged(logged) => logged.len(),
        }
    }
}

/// A packet's space for everything but the base64: the BINLOG keyword and our own statements.
const OVERHEAD: usize = 4 << 10;
/// `BINLOG '` and `'`.
const OPEN: &[u8] = b"BINLOG '";
const CLOSE: &[u8] = b"'";
/// Fails the transaction instead of leaving out a part that a caller should not have passed (I9).
const MISPLACED: &[u8] = b"SIGNAL SQLSTATE '45000' SET MESSAGE_TEXT='a statement among row events'";
/// How large a packet may be: the server's `max_allowed_packet`.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct PacketLimit(usize);

impl PacketLimit {
    /// `max_allowed_packet` of the server, bytes.
    pub fn new(max_allowed_packet: usize) -> PacketLimit {
        PacketLimit(max_allowed_packet)
    }

    /// Refuses SQL text that does not fit in a packet.
    pub fn check(self, text_bytes: usize) -> Result<(), Error> {
        // The command byte counts, and a packet of exactly the limit is refused.
        let bytes = text_bytes + 2;
        if bytes <= self.0 { Ok(()) } else { Err(Error::EventTooLarge { bytes, limit: self.0 }) }
    }

    /// The most base64 one packet takes.
    fn text(self) -> usize {
        self.0.saturating_sub(OVERHEAD).max(4)
    }

    /// The most raw bytes whose base64 fits.
    pub fn raw(self) -> usize {
        self.text() / 4 * 3
    }
}

/// Refuses a statement of which one row event, with the table maps, does not fit in a packet.
pub fn check(group: &Group, limit: PacketLimit) -> Result<(), Error> {
    let sum = |maps: bool| group.iter().filter(move |event| is_map(event) == maps).map(Bytes::len);
    let bytes = sum(true).sum::<usize>() + sum(false).max().unwrap_or(0);
    match bytes <= limit.raw() {
        true => Ok(()),
        false => {
            let bytes = bytes.div_ceil(3) * 4 + OVERHEAD;
            Err(Error::EventTooLarge { bytes, limit: limit.0 })
        }
    }
}

/// Base64 texts of `groups` (each one statement's table maps and row events, in order), joined where
/// they may be, each text small enough for a packet.
fn encode<'a>(
    groups: impl Iterator<Item = &'a Group>,
    compacted: &Tables,
    checksum: bool,
    limit: PacketLimit,
) -> Vec<String> {
    let mut texts = Vec::new();
    let mut raw: Vec<u8> = Vec::new();
    for group in join(groups, checksum, limit.raw()) {
        let size: usize = group.iter().map(Bytes::len).sum();
        if raw.len() + size > limit.raw() {
            take(&mut raw, &mut texts);
        }
        if size <= limit.raw() {
            let kind = if checksum { Checksum::Crc32 } else { Checksum::None };
            let group = compact(&group, compacted, kind).unwrap_or(group);
            group.iter().for_each(|event| raw.extend_from_slice(event));
        } else {
            cut(&group, checksum, limit, &mut texts);
        }
    }
    take(&mut raw, &mut texts);
    texts
}

fn take(raw: &mut Vec<u8>, texts: &mut Vec<String>) {
    if !raw.is_empty() {
        texts.push(STANDARD.encode(&*raw));
        raw.clear();
    }
}

/// Cuts one statement between its row events, each of which fits ([`check`]).
fn cut(group: &Group, checksum: bool, limit: PacketLimit, texts: &mut Vec<String>) {
    let maps: Vec<u8> =
        group.iter().filter(|event| is_map(event)).flat_map(|event| event.to_vec()).collect();
    let mut raw = maps.clone();
    let mut rows = group.iter().filter(|event| !is_map(event)).peekable();
    while let Some(event) = rows.next() {
        let full =
            rows.peek().is_some_and(|next| raw.len() + event.len() + next.len() > limit.raw());
        match full {
            true => {
                raw.extend_from_slice(&with_end(event, true, checksum));
                take(&mut raw, texts);
                raw.extend_from_slice(&maps);
            }
            false => raw.extend_from_slice(event),
        }
    }
    take(&mut raw, texts);
}

/// The fewest packets that carry one server transaction: `begin`, the parts, `end`. Consecutive row events become one
/// statement.
///
/// A BINLOG statement is always the last of its packet. Its response says that no more results follow even if some do
/// (seen on MariaDB 10.11 and MySQL 9.7), which puts the client out of sync.
pub fn packets<'a>(
    begin: &str,
    parts: impl Iterator<Item = &'a Part>,
    end: &str,
    checksum: bool,
    limit: PacketLimit,
) -> Vec<Vec<u8>> {
    compacted_packets(begin, parts, end, &Tables::new(), checksum, limit)
}

/// As [`packets`], with the rows of `tables` compacted.
pub fn compacted_packets<'a>(
    begin: &str,
    parts: impl Iterator<Item = &'a Part>,
    end: &str,
    tables: &Tables,
    checksum: bool,
    limit: PacketLimit,
) -> Vec<Vec<u8>> {
    let most = limit.0.max(OVERHEAD);
    let mut packets = Packets { most, done: Vec::new(), open: begin.as_bytes().to_vec() };
    let mut rows: Vec<&Group> = Vec::new();
    for part in parts {
        let text = match part {
            Part::Rows(groups) => {
                rows.extend(groups);
                continue;
            }
            Part::Statement(text) => text,
            Part::Logged(_) => MISPLACED,
        };
        packets.binlog(encode(rows.drain(..), tables, checksum, limit));
        packets.room(text.len() + 1);
        packets.open.extend_from_slice(text);
        packets.open.push(b';');
    }
    packets.binlog(encode(rows.drain(..), tables, checksum, limit));
    packets.room(end.len());
    packets.open.extend_from_slice(end.as_bytes());
    packets.close();
    packets.done
}

/// One packet with `begin` and the parts, if they are one statement to the server, with one end. Under autocommit, that
/// is a whole transaction.
pub fn one_statement(
    begin: &str,
    parts: &[Part],
    checksum: bool,
    limit: PacketLimit,
) -> Option<Vec<u8>> {
    let [Part::Rows(groups)] = parts else { return None };
    let [group] = &join(groups.iter(), checksum, limit.raw())[..] else { return None };
    let raw = plain(group).map(|_| group.concat()).filter(|raw| raw.len() <= limit.raw())?;
    Some([begin.as_bytes(), OPEN, STANDARD.encode(raw).as_bytes(), CLOSE].concat())
}

struct Packets {
    most: usize,
    done: Vec<Vec<u8>>,
    open: Vec<u8>,
}

impl Packets {
    fn binlog(&mut self, texts: Vec<String>) {
        for text in texts {
            self.room(OPEN.len() + text.len() + CLOSE.len());
            // Exact, because texts are megabytes long.
            self.open.reserve_exact(OPEN.len() + text.len() + CLOSE.len());
            [OPEN, text.as_bytes(), CLOSE]
                .iter()
                .for_each(|part| self.open.extend_from_slice(part));
            self.close();
        }
    }

    /// Makes room for so many bytes.
    fn room(&mut self, bytes: usize) {
        if !self.open.is_empty() && self.open.len() + bytes > self.most {
            self.close();
        }
    }

    fn close(&mut self) {
        self.done.push(std::mem::take(&mut self.open));
    }
}

/// The statement that executes these raw events, or gives the session a format description.
pub fn binlog_statement(event: &[u8]) -> Vec<u8> {
    [OPEN, STANDARD.encode(event).as_bytes(), b"'"].concat()
}

#[cfg(test)]
mod tests {
    use proptest::prelude::*;

    use super::*;
    use crate::apply::row_event::ends_statement;
    use crate::apply::row_event::samples::{map, row};

    /// The raw events of each text.
    fn decoded(texts: &[String]) -> Vec<Vec<u8>> {
        texts.iter().map(|text| STANDARD.decode(text).unwrap()).collect()
    }

    fn zeros(table: u64, flags: u8, len: usize) -> Bytes {
        row(table, flags, &vec![0; len])
    }

    #[test]
    fn groups_that_fit_share_one_text() {
        let group = vec![map(1, "t", 0), zeros(1, 1, 50)];
        let texts =
            encode([group.clone(), group].iter(), &Tables::new(), true, PacketLimit::new(1 << 20));
        assert_eq!(texts.len(), 1);
    }

    #[test]
    fn a_statement_larger_than_a_packet_is_split_and_repeats_its_maps() {
        let map = map(1, "t", 0);
        let group = vec![map.clone(), zeros(1, 0, 1_500), zeros(1, 0, 1_500), zeros(1, 1, 10)];
        let limit = PacketLimit::new(OVERHEAD + 4 * 700);
        let texts = decoded(&encode([group].iter(), &Tables::new(), true, limit));
        assert_eq!(texts.len(), 2);
        for text in &texts {
            assert!(text.starts_with(&map));
        }
        let first = &texts[0][map.len()..];
        assert!(ends_statement(first), "the cut ends a statement");
        let (content, crc) = first.split_at(first.len() - 4);
        assert_eq!(crc32fast::hash(content).to_le_bytes(), crc);
    }

    #[test]
    fn one_event_larger_than_a_packet_names_the_setting() {
        let group = vec![map(1, "t", 0), zeros(1, 0, 10), zeros(1, 1, 9_000)];
        let error = check(&group, PacketLimit::new(OVERHEAD + 4_000)).unwrap_err();
        assert!(error.to_string().contains("max_allowed_packet"), "{error}");
        assert!(check(&group, PacketLimit::new(OVERHEAD + 16_000)).is_ok());
    }

    #[test]
    fn a_binlog_statement_ends_its_packet() {
        // The first words of each statement.
        let heads = |parts: &[Part]| -> Vec<String> {
            let limit = PacketLimit::new(1 << 20);
            let all = packets("BEGIN;", parts.iter(), "COMMIT", true, limit);
            let text = |packet: &Vec<u8>| String::from_utf8(packet.clone()).unwrap();
            let head = |text: String| text.split('\'').next().unwrap_or_default().to_owned();
            all.iter().map(text).map(head).collect()
        };
        let rows = || Part::Rows(vec![vec![map(1, "t", 0), zeros(1, 1, 5)]]);
        assert_eq!(heads(&[rows(), rows()]), ["BEGIN;BINLOG ", "COMMIT"]);
        let savepoint = || Part::Statement(b"SAVEPOINT a".to_vec());
        assert_eq!(
            heads(&[rows(), savepoint(), rows()]),
            ["BEGIN;BINLOG ", "SAVEPOINT a;BINLOG ", "COMMIT"]
        );
        assert_eq!(heads(&[savepoint()]), ["BEGIN;SAVEPOINT a;COMMIT"]);
    }

    proptest! {
        #[test]
        fn packets_stay_within_the_limit_and_lose_nothing(
            sizes in prop::collection::vec((1_usize..6, 0_usize..3_000), 1..12),
            room in 4_200_usize..20_000,
        ) {
            let groups: Vec<Group> = sizes
                .iter()
                .map(|&(rows, len)| {
                    let row = |n| zeros(1, u8::from(n + 1 == rows), len);
                    std::iter::once(map(1, "t", 0)).chain((0..rows).map(row)).collect()
                })
                .collect();
            let limit = PacketLimit::new(OVERHEAD + room);
            for group in &groups {
                prop_assert!(check(group, limit).is_ok());
            }
            let texts = decoded(&encode(groups.iter(), &Tables::new(), true, limit));
            let rows: usize = groups.iter().flatten().filter(|event| !is_map(event)).count();
            let sent: usize = texts.iter().map(|text| rows_in(text)).sum();
            prop_assert_eq!(sent, rows);
            let parts = [Part::Rows(groups)];
            let sent = packets("BEGIN;", parts.iter(), "COMMIT", true, limit);
            for packet in &sent {
                prop_assert!(packet.len() <= OVERHEAD + room, "{} of {}", packet.len(), room);
            }
            let all = sent.concat();
            prop_assert!(all.starts_with(b"BEGIN;") && all.ends_with(b"COMMIT"));
        }
    }

    /// Row events in a text, each piece of which must begin with a map.
    fn rows_in(text: &[u8]) -> usize {
        assert!(is_map(text));
        let events = plimsoll_mysql::binlog::events(&Bytes::copy_from_slice(text));
        events.filter(|event| !is_map(&event.as_ref().unwrap().raw)).count()
    }
}
