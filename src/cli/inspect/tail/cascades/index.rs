//! The rows of the child tables as of the last line, and the undo records that lead back to the stored position.

use std::io;
use std::path::Path;
use std::sync::Arc;

use serde::{Deserialize, Serialize};

use super::store::Store;
use super::table::{DATA, ID_BYTES, Table, Tables};

const HEADER: &[u8] = b"header";
const TABLES: &[u8] = b"tables";
/// Then come the batch's number, and the timestamp and the moment of its last record.
const UNDO: &[u8] = b"u";
/// More changes are committed at once.
const CHANGED_BYTES: usize = 8 << 20;
/// Keys that are found with one search.
const SCAN_KEYS: usize = 256;

/// Twice an LSN, and one more for what happens at the end of a snapshot there.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
pub(super) struct Moment(u64);

impl Moment {
    pub fn new(lsn: u64, is_past_snapshot: bool) -> Moment {
        Moment(lsn.saturating_mul(2) | u64::from(is_past_snapshot))
    }

    pub fn lsn(self) -> u64 {
        self.0 / 2
    }
}

#[derive(Debug, Clone, Default, PartialEq, Serialize, Deserialize)]
struct Header {
    /// The cluster, and the options that the values depend on.
    identity: String,
    /// It can go to any LSN between these two.
    oldest: u64,
    through: u64,
    /// The number of the next batch of undo records.
    batches: u64,
    /// The last time that a table may have left rows behind. They are removed once it cannot be undone.
    untidy_at: Option<u64>,
}

pub(super) struct Index {
    store: Store,
    header: Header,
    committed: Header,
    pub tables: Tables,
    /// The records since the last commit: each a moment, a key and the old value. Without a key, that has the tables.
    undo: Vec<u8>,
    /// Of the changes that are being made.
    pub now: Moment,
    /// The bits of a timestamp that is not before them.
    pub time: u64,
    /// Of the last record in `undo`.
    last: (u64, Moment),
    /// The feed never starts before this timestamp again.
    stored_time: u64,
}

/// The keys that begin with a prefix, in order. It reads ahead, so one may be gone when its turn comes.
pub(super) struct Scan {
    prefix: Vec<u8>,
    /// The key after which more may follow.
    after: Option<Vec<u8>>,
    read: std::vec::IntoIter<Vec<u8>>,
}

impl Scan {
    pub fn new(prefix: &[u8]) -> Scan {
        Scan { prefix: prefix.to_vec(), after: Some(prefix.to_vec()), read: Default::default() }
    }

    pub fn next(&mut self, index: &Index) -> io::Result<Option<Vec<u8>>> {
        if let Some(after) = self.after.take_if(|_| self.read.len() == 0) {
            let keys = index.store.keys(&self.prefix, &after, SCAN_KEYS)?;
            (self.after, self.read) = (keys.get(SCAN_KEYS - 1).cloned(), keys.into_iter());
        }
        Ok(self.read.next())
    }
}

fn damaged() -> io::Error {
    io::Error::other("the cascade index is damaged: delete it")
}

fn number(bytes: &mut &[u8]) -> io::Result<u64> {
    let (number, rest) = bytes.split_first_chunk().ok_or_else(damaged)?;
    *bytes = rest;
    Ok(u64::from_be_bytes(*number))
}

fn sized<'a>(bytes: &mut &'a [u8]) -> io::Result<&'a [u8]> {
    let length = number(bytes)? as usize;
    bytes.split_off(..length).ok_or_else(damaged)
}

fn to_json(tables: &Tables) -> io::Result<Vec<u8>> {
    Ok(serde_json::to_vec(&Vec::from_iter(tables.values().map(|table| &**table)))?)
}

fn from_json(json: &[u8]) -> io::Result<Tables> {
    let all: Vec<Table> = serde_json::from_slice(json).map_err(|_| damaged())?;
    Ok(all.into_iter().map(|table| (table.name.clone(), Arc::new(table))).collect())
}

impl Index {
    /// As of `at`. It is empty if the file is of another feed, or does not reach there.
    pub fn open(path: &Path, identity: &str, at: Moment) -> io::Result<Index> {
        let mut store = Store::open(path)?;
        let stored =
            store.get(HEADER)?.and_then(|json| serde_json::from_slice::<Header>(&json).ok());
        let fits =
            |it: &Header| it.identity == identity && (it.oldest..=it.through).contains(&at.lsn());
        if stored.as_ref().is_some_and(|it| !fits(it)) {
            store.delete()?;
            store = Store::open(path)?;
        }
        let new =
            || Header { identity: identity.to_owned(), oldest: at.lsn(), ..Header::default() };
        let mut index = Index {
            tables: from_json(store.get(TABLES)?.as_deref().unwrap_or(b"[]"))?,
            header: Header { through: at.lsn(), ..stored.filter(fits).unwrap_or_else(new) },
            committed: Header::default(),
            store,
            undo: Vec::new(),
            now: at,
            time: 0,
            last: Default::default(),
            stored_time: 0,
        };
        // A kill may have left the rows of a table that was being read.
        index.header.untidy_at = Some(at.lsn());
        index.rewind(at).map(|()| index)
    }

    pub fn delete(self) -> io::Result<()> {
        self.store.delete()
    }

    /// Undoes all that came after `to`.
    fn rewind(&mut self, to: Moment) -> io::Result<()> {
        while let Some(newest) = self.header.batches.checked_sub(1) {
            let prefix = [UNDO, &newest.to_be_bytes()].concat();
            let Some(key) = self.store.next(&prefix, &prefix)? else { break };
            let batch = self.store.get(&key)?.unwrap_or_default();
            let (mut rest, mut records) = (&batch[..], Vec::new());
            while !rest.is_empty() {
                let start = batch.len() - rest.len();
                records.push((
                    start,
                    Moment(number(&mut rest)?),
                    sized(&mut rest)?,
                    sized(&mut rest)?,
                ));
            }
            let mut length = batch.len();
            while let Some((start, moment, key, old)) = records.pop_if(|record| record.1 > to) {
                self.restore(moment, key, old)?;
                length = start;
            }
            self.store.set(key.clone(), None);
            if let Some((_, moment, ..)) = records.last() {
                let key = [&key[..key.len() - 8], &moment.0.to_be_bytes()].concat();
                self.store.set(key, Some(batch[..length].to_vec()));
                break;
            }
            self.header.batches = newest;
            self.make_room()?;
        }
        self.commit(true)
    }

    fn restore(&mut self, moment: Moment, key: &[u8], old: &[u8]) -> io::Result<()> {
        if key.is_empty() {
            let mut tables = from_json(old)?;
            // A later snapshot of them would lack more of the history.
            for table in self.tables.values().filter(|table| table.since >= moment.lsn()) {
                tables.entry(table.name.clone()).or_insert_with(|| Arc::clone(table));
            }
            self.store.set(TABLES.to_vec(), Some(to_json(&tables)?));
            self.tables = tables;
        } else if let Some(table) = self.tables.values().find(|it| key.starts_with(&it.rows())) {
            let (table, current) = (Arc::clone(table), self.store.get(key)?);
            let old = (!old.is_empty()).then(|| old.to_vec());
            self.write(&table, key.to_vec(), current.as_deref(), old);
        }
        Ok(())
    }

    fn log(&mut self, key: &[u8], old: &[u8]) {
        self.last = (self.time, self.now);
        self.undo.extend(self.now.0.to_be_bytes());
        for part in [key, old] {
            self.undo.extend((part.len() as u64).to_be_bytes());
            self.undo.extend_from_slice(part);
        }
    }

    pub fn set_tables(&mut self, tables: Tables) -> io::Result<()> {
        if tables != self.tables {
            self.log(&[], &to_json(&self.tables)?);
            self.store.set(TABLES.to_vec(), Some(to_json(&tables)?));
            (self.tables, self.header.untidy_at) = (tables, Some(self.now.lsn()));
        }
        Ok(())
    }

    pub fn get(&self, key: &[u8]) -> io::Result<Option<Vec<u8>>> {
        self.store.get(key)
    }

    /// As [`Store::next`].
    pub fn next(&self, prefix: &[u8], after: &[u8]) -> io::Result<Option<Vec<u8>>> {
        self.store.next(prefix, after)
    }

    /// Replaces the row `old`, so that it can be undone.
    pub fn change(
        &mut self,
        table: &Table,
        key: Vec<u8>,
        old: Option<&[u8]>,
        new: Option<Vec<u8>>,
    ) {
        if old != new.as_deref() {
            self.log(&key, old.unwrap_or_default());
            self.write(table, key, old, new);
        }
    }

    /// The same for good. A destination keeps the rows of a snapshot, wherever the feed starts again.
    pub fn write(&mut self, table: &Table, key: Vec<u8>, old: Option<&[u8]>, new: Option<Vec<u8>>) {
        let (before, after) = (table.values(old), table.values(new.as_deref()));
        for link in &table.links {
            let (was, is) = (table.entry(link, &key, &before), table.entry(link, &key, &after));
            if was != is {
                was.into_iter().for_each(|entry| self.store.set(entry, None));
                is.into_iter().for_each(|entry| self.store.set(entry, Some(Vec::new())));
            }
        }
        self.store.set(key, new);
    }

    /// Gives all rows their entries. If that is undone, the entries stay, so a reader must check them.
    pub fn link(&mut self, table: &Table) -> io::Result<()> {
        let mut keys = Scan::new(&table.rows());
        while let Some(key) = keys.next(self)? {
            self.write(table, key.clone(), None, self.get(&key)?);
            self.make_room()?;
        }
        Ok(())
    }

    /// All lines of the record have been applied.
    pub fn passed(&mut self, lsn: u64) {
        self.header.through = self.header.through.max(lsn);
    }

    /// The feed's stored position has this timestamp.
    pub fn stored(&mut self, time: u64) {
        self.stored_time = time;
    }

    pub fn has_changes(&self) -> bool {
        self.store.changed_bytes > 0 || self.header != self.committed
    }

    /// Bounds the memory. Call it after each row.
    pub fn make_room(&mut self) -> io::Result<()> {
        match self.store.changed_bytes + self.undo.len() < CHANGED_BYTES {
            true => Ok(()),
            false => self.begin_commit(true),
        }
    }

    /// The number of the commit that makes all changes so far durable.
    pub fn covering_commit(&self) -> u64 {
        self.store.commits + u64::from(self.has_changes())
    }

    /// The number of the last commit that has ended.
    pub fn durable_commit(&mut self) -> io::Result<u64> {
        self.store.durable()
    }

    /// Makes all changes durable.
    pub fn commit(&mut self, keeps_strays: bool) -> io::Result<()> {
        if self.has_changes() {
            self.begin_commit(keeps_strays)?;
        }
        self.store.wait()
    }

    /// Only waits for the commit before. With `keeps_strays`, the rows of unknown tables stay: they are being read, or a
    /// replay will name their table.
    pub fn begin_commit(&mut self, keeps_strays: bool) -> io::Result<()> {
        self.store.wait()?;
        if !self.undo.is_empty() {
            let (time, Moment(moment)) = self.last;
            let numbers = [self.header.batches, time, moment].map(u64::to_be_bytes);
            let key = [UNDO, numbers.as_flattened()].concat();
            self.store.set(key, Some(std::mem::take(&mut self.undo)));
            self.header.batches += 1;
        }
        let mut oldest = self.store.next(UNDO, UNDO)?;
        while let Some(key) = oldest.clone() {
            let mut numbers = &key[UNDO.len()..];
            let (_, time, moment) =
                (number(&mut numbers)?, number(&mut numbers)?, number(&mut numbers)?);
            if self.stored_time == 0 || time > self.stored_time {
                break;
            }
            self.header.oldest = self.header.oldest.max(Moment(moment).lsn());
            oldest = self.store.next(UNDO, &key)?;
            self.store.set(key, None);
        }
        let is_final =
            |lsn: &mut u64| !keeps_strays && (oldest.is_none() || *lsn < self.header.oldest);
        let mut untidy_at = self.header.untidy_at;
        let strays = untidy_at.take_if(is_final).map(|_| self.strays()).transpose()?;
        self.header.untidy_at = untidy_at;
        self.store.set(HEADER.to_vec(), Some(serde_json::to_vec(&self.header)?));
        self.store.begin_commit(strays.unwrap_or_default())?;
        self.committed.clone_from(&self.header);
        Ok(())
    }

    /// The ranges of keys that belong to no table.
    fn strays(&self) -> io::Result<Vec<(Vec<u8>, Vec<u8>)>> {
        let (mut ranges, mut end) = (Vec::new(), vec![DATA]);
        while let Some(key) = self.store.next(&[DATA], &end)? {
            let start = key.get(..=ID_BYTES).ok_or_else(damaged)?;
            end = [start, &[u8::MAX]].concat();
            if !self.tables.values().any(|table| table.id == start[1..]) {
                ranges.push((start.to_vec(), end.clone()));
            }
        }
        Ok(ranges)
    }

    pub fn is_short_of_space(&self) -> io::Result<bool> {
        self.store.is_short_of_space()
    }
}

#[cfg(test)]
mod tests {
    use std::collections::BTreeMap;

    use plimsoll_mysql_backend::feed::foreign_keys::Child;
    use proptest::prelude::*;

    use super::super::table::CERTAIN;
    use super::*;

    fn table() -> Table {
        let names = |all: &[&str]| Vec::from_iter(all.iter().map(|name| (*name).to_owned()));
        let (columns, key) = (names(&["id", "parent"]), names(&["id"]));
        let mut table =
            Table::new(&Child { columns, key, is_updated: true, ..Child::default() }, 1, 0);
        table.links.push(vec![(1, Default::default())]);
        table
    }

    fn contents(index: &Index) -> BTreeMap<Vec<u8>, Option<Vec<u8>>> {
        let next = |after: &[u8]| index.next(&[DATA], after).unwrap();
        let keys = std::iter::successors(next(&[DATA]), |key| next(key));
        keys.map(|key| (key.clone(), index.get(&key).unwrap())).collect()
    }

    proptest! {
        #![proptest_config(ProptestConfig::with_cases(30))]

        /// A record writes or deletes some rows, and may be followed by a commit. Its timestamp is its LSN.
        #[test]
        fn it_goes_back_to_any_position_from_the_stored_one_on(
            records in prop::collection::vec(
                (prop::collection::vec((0..6_u8, prop::option::of(0..3_u8)), 0..4), any::<bool>()), 1..12),
            (one, other) in any::<(prop::sample::Index, prop::sample::Index)>(),
        ) {
            let (directory, table) = (tempfile::tempdir().unwrap(), table());
            let open = |lsn| Index::open(&directory.path().join("index"), "feed", Moment::new(lsn, true)).unwrap();
            let mut index = open(0);
            index.set_tables([(table.name.clone(), Arc::new(table.clone()))].into()).unwrap();
            let (one, other) = (one.index(records.len() + 1), other.index(records.len() + 1));
            let mut states = vec![contents(&index)];
            for (lsn, (rows, commits)) in (1..).zip(&records) {
                (index.now, index.time) = (Moment::new(lsn, false), lsn);
                for (id, parent) in rows {
                    let values = [&[b'0' + id][..], &[b'0' + parent.unwrap_or(0)]];
                    let key = table.row_key(&values).unwrap();
                    let old = index.get(&key).unwrap();
                    index.change(&table, key, old.as_deref(), parent.and(table.row(CERTAIN, &values)));
                }
                index.passed(lsn);
                index.stored(lsn.min(one.min(other) as u64));
                states.push(contents(&index));
                if *commits || lsn == records.len() as u64 {
                    index.commit(false).unwrap();
                }
            }
            drop(index);
            for position in [one.max(other), one.min(other)] {
                prop_assert_eq!(&contents(&open(position as u64)), &states[position]);
            }
            prop_assert!(open(records.len() as u64 + 1).tables.is_empty());
        }
    }
}
