//! Compares two multisets of rows that arrive in any order, in bounded memory. Pure.
//!
//! The verdict comes from sums of row hashes, in buckets by the key's hash. To name rows, each row is also kept until
//! the other side has shown it. If too many wait, only those of some buckets are kept; the differing buckets can then be
//! watched in another snapshot.

use std::borrow::Cow;
use std::collections::hash_map::Entry;
use std::collections::{BTreeMap, BTreeSet, HashMap};
use std::hash::{BuildHasher, RandomState};

use super::message::Outcome;

const BUCKETS: usize = 1 << 16;
/// For the rows that wait (I14).
const WAITING_BYTES: usize = 16 << 20;
/// Of a waiting row, besides its key and its columns' hashes.
const ROW_BYTES: usize = 160;
const NAMED: usize = 10;
/// Of each value of a key.
const SHOWN_BYTES: usize = 80;
/// The columns that stand for a row without a key.
const SHOWN_COLUMNS: usize = 3;

/// A compared column.
#[derive(Debug, Clone)]
pub(super) struct Column {
    pub name: String,
    pub is_number: bool,
}

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum Side {
    Source,
    Replica,
}

/// The buckets that differed in an earlier snapshot.
#[derive(Debug, Clone)]
pub(super) struct Focus {
    hasher: RandomState,
    buckets: BTreeSet<usize>,
}

struct Waiting {
    /// How many more the source has.
    surplus: i64,
    key_hash: u64,
    key: String,
    columns: Vec<u64>,
}

impl Waiting {
    fn bytes(&self) -> usize {
        ROW_BYTES + self.key.len() + 8 * self.columns.len()
    }
}

pub(super) struct Tally {
    columns: Vec<Column>,
    /// Indices into `columns`. Empty if the table has no key.
    key: Vec<usize>,
    hasher: RandomState,
    sums: Vec<u64>,
    pub source_rows: u64,
    pub replica_rows: u64,
    /// By the row's hash.
    waiting: HashMap<u64, Waiting>,
    free_bytes: isize,
    /// Rows are kept only in buckets below this, and only in those of the focus.
    limit: usize,
    focus: Option<BTreeSet<usize>>,
}

fn bucket(key_hash: u64) -> usize {
    (key_hash % BUCKETS as u64) as usize
}

fn display_value(column: &Column, value: Option<&[u8]>) -> String {
    let name = &column.name;
    let Some(bytes) = value else { return format!("{name}=NULL") };
    let more = if bytes.len() > SHOWN_BYTES { "..." } else { "" };
    match str::from_utf8(bytes).map(|text| &text[..text.floor_char_boundary(SHOWN_BYTES)]) {
        Ok(text) if text.contains(char::is_control) => format!("{name}={text:?}{more}"),
        Ok(text) if column.is_number => format!("{name}={text}{more}"),
        Ok(text) => format!("{name}='{text}'{more}"),
        Err(_) => format!("{name}=0x{}{more}", hex::encode(&bytes[..bytes.len().min(SHOWN_BYTES)])),
    }
}

impl Tally {
    pub fn new(columns: Vec<Column>, key: Vec<usize>, focus: Option<Focus>) -> Tally {
        let (hasher, focus) = focus.map(|focus| (focus.hasher, focus.buckets)).unzip();
        Tally {
            columns,
            key,
            hasher: hasher.unwrap_or_default(),
            sums: vec![0; BUCKETS],
            source_rows: 0,
            replica_rows: 0,
            waiting: HashMap::new(),
            free_bytes: WAITING_BYTES.cast_signed(),
            limit: BUCKETS,
            focus,
        }
    }

    fn keeps(&self, bucket: usize) -> bool {
        bucket < self.limit && self.focus.as_ref().is_none_or(|focus| focus.contains(&bucket))
    }

    /// `row` has a canonical value for each column.
    pub fn add(&mut self, side: Side, row: &[Option<Cow<'_, [u8]>>]) {
        let columns: Vec<u64> =
            row.iter().map(|value| self.hasher.hash_one(value.as_deref())).collect();
        let hash = self.hasher.hash_one(&columns);
        let key_hash = self
            .key
            .iter()
            .map(|at| columns[*at])
            .reduce(|all, next| self.hasher.hash_one((all, next)));
        let key_hash = key_hash.unwrap_or(hash);
        let (count, surplus) = if side == Side::Source {
            (&mut self.source_rows, 1)
        } else {
            (&mut self.replica_rows, -1)
        };
        *count += 1;
        let sum = &mut self.sums[bucket(key_hash)];
        *sum = if side == Side::Source { sum.wrapping_add(hash) } else { sum.wrapping_sub(hash) };
        if !self.keeps(bucket(key_hash)) {
            return;
        }
        match self.waiting.entry(hash) {
            Entry::Occupied(known) if known.get().surplus == -surplus => {
                self.free_bytes += known.remove().bytes().cast_signed();
            }
            Entry::Occupied(mut known) => known.get_mut().surplus += surplus,
            Entry::Vacant(place) => {
                let first = 0..if self.key.is_empty() { row.len().min(SHOWN_COLUMNS) } else { 0 };
                let parts = self.key.iter().copied().chain(first);
                let parts: Vec<String> =
                    parts.map(|at| display_value(&self.columns[at], row[at].as_deref())).collect();
                let new = Waiting { surplus, key_hash, key: parts.join(", "), columns };
                self.free_bytes -= place.insert(new).bytes().cast_signed();
            }
        }
        while self.free_bytes < 0 {
            self.limit = self.limit * 3 / 4;
            let dropped = self.waiting.extract_if(|_, row| bucket(row.key_hash) >= self.limit);
            self.free_bytes += dropped.map(|(_, row)| row.bytes().cast_signed()).sum::<isize>();
        }
    }

    /// `rows` have the same key, and are not on both sides equally often.
    fn describe(&self, rows: &[&Waiting]) -> String {
        let on = |sign: i64| rows.iter().find(|row| row.surplus.signum() == sign);
        let times = |row: &Waiting| match row.surplus.abs() {
            1 => String::new(),
            count => format!(" ({count} times)"),
        };
        match (on(1), on(-1)) {
            (Some(source), Some(replica)) => {
                let pairs = self.columns.iter().zip(source.columns.iter().zip(&replica.columns));
                let names = pairs
                    .filter(|(_, (one, other))| one != other)
                    .map(|(column, _)| column.name.as_str());
                format!("row ({}) differs in {}", source.key, names.collect::<Vec<_>>().join(", "))
            }
            (Some(row), None) => {
                format!("row ({}) is missing at the replica{}", row.key, times(row))
            }
            (None, Some(row)) => format!("row ({}) is at the replica only{}", row.key, times(row)),
            (None, None) => String::new(),
        }
    }

    /// Also returns what to watch in another snapshot, if that could name more rows.
    pub fn finish(self) -> (Outcome, Option<Focus>) {
        let Tally { source_rows, replica_rows, .. } = self;
        let buckets: BTreeSet<usize> = (0..BUCKETS).filter(|at| self.sums[*at] != 0).collect();
        if buckets.is_empty() && source_rows == replica_rows {
            return (Outcome::Equal { rows: source_rows }, None);
        }
        // A shorter key first, so that numbers are in order.
        let mut by_key: BTreeMap<_, Vec<&Waiting>> = BTreeMap::new();
        for row in self.waiting.values() {
            by_key.entry((row.key.len(), &row.key, row.key_hash)).or_default().push(row);
        }
        let rows: Vec<String> =
            by_key.values().take(NAMED).map(|rows| self.describe(rows)).collect();
        let (more_rows, incomplete) =
            (by_key.len() - rows.len(), !buckets.iter().all(|at| self.keeps(*at)));
        let focus =
            (incomplete && rows.len() < NAMED).then_some(Focus { hasher: self.hasher, buckets });
        (Outcome::Different { source_rows, replica_rows, rows, more_rows, incomplete }, focus)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn rows_that_did_not_fit_into_memory_are_named_at_the_second_look() {
        let look = |focus| {
            let columns = ["id", "v"].map(|name| Column { name: name.to_owned(), is_number: true });
            let mut tally = Tally::new(columns.to_vec(), vec![0], focus);
            tally.free_bytes = 40 * ROW_BYTES.cast_signed();
            for (side, ids) in [(Side::Source, 0..5000), (Side::Replica, 1..5001)] {
                for id in ids {
                    let value =
                        (id == 70 && side == Side::Replica).then(|| Cow::Borrowed(&b""[..]));
                    tally.add(side, &[Some(id.to_string().into_bytes().into()), value]);
                    assert!(tally.waiting.len() <= 40);
                }
            }
            tally.finish()
        };
        let (first, focus) = look(None);
        assert!(matches!(first, Outcome::Different { .. }));
        let Outcome::Different { rows, incomplete: false, .. } =
            focus.map_or(first, |focus| look(Some(focus)).0)
        else {
            panic!("not all rows are named");
        };
        let expected = [
            "row (id=0) is missing at the replica",
            "row (id=70) differs in v",
            "row (id=5000) is at the replica only",
        ];
        assert_eq!(rows, expected);
    }
}
