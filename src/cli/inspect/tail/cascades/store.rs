//! An ordered map of bytes in a redb file. Changes stay in memory until they are committed together.

use std::collections::BTreeMap;
use std::fs::{self, File};
use std::io;
use std::ops::Bound::{Excluded, Unbounded};
use std::os::unix::fs::MetadataExt;
use std::path::{Path, PathBuf};

use plimsoll_node::private;
use redb::{Database, ReadOnlyTable, ReadableDatabase, ReadableTable, TableDefinition};

/// `-1` is the version of the layout.
const TABLE: TableDefinition<&[u8], &[u8]> = TableDefinition::new("cascades-1");
const CACHE_BYTES: usize = 16 << 20;
/// The memory that a change takes besides its key and value.
const OVERHEAD_BYTES: usize = 96;
/// A file that is larger than the first must leave the second free, so that the log and the position can be stored.
const SPACE_BYTES: (u64, u64) = (16 << 20, 64 << 20);

type Committed = ReadOnlyTable<&'static [u8], &'static [u8]>;

pub(super) struct Store {
    /// `None` after a failed commit.
    committed: Option<Committed>,
    database: Database,
    path: PathBuf,
    /// `None` removes a key.
    changes: BTreeMap<Vec<u8>, Option<Vec<u8>>>,
    pub changed_bytes: usize,
}

fn failed(path: &Path, error: impl Into<redb::Error>) -> io::Error {
    io::Error::other(format!(
        "cannot use the cascade index {}: {}. If it is damaged, delete it",
        path.display(),
        error.into()
    ))
}

impl Store {
    /// Creates the file and its directory if necessary.
    pub fn open(path: &Path) -> io::Result<Store> {
        let open = || -> Result<Database, redb::Error> {
            let directory = path.parent().unwrap_or(path);
            private::create_dir(directory)?;
            private::file().open(path)?;
            File::open(directory)?.sync_all()?;
            Ok(Database::builder().set_cache_size(CACHE_BYTES).create(path)?)
        };
        let database = open().map_err(|error| failed(path, error))?;
        let (path, changes) = (path.to_owned(), BTreeMap::new());
        let mut store = Store { committed: None, database, path, changes, changed_bytes: 0 };
        store.commit(&[]).map(|()| store)
    }

    pub fn delete(self) -> io::Result<()> {
        fs::remove_file(&self.path)
    }

    fn read<T>(&self, work: impl FnOnce(&Committed) -> Result<T, redb::Error>) -> io::Result<T> {
        let committed = self.committed.as_ref().ok_or(redb::Error::PreviousIo);
        committed.and_then(work).map_err(|error| failed(&self.path, error))
    }

    pub fn get(&self, key: &[u8]) -> io::Result<Option<Vec<u8>>> {
        match self.changes.get(key) {
            Some(value) => Ok(value.clone()),
            None => self.read(|table| Ok(table.get(key)?.map(|value| value.value().to_vec()))),
        }
    }

    pub fn set(&mut self, key: Vec<u8>, value: Option<Vec<u8>>) {
        self.changed_bytes += key.len() + value.as_ref().map_or(0, Vec::len) + OVERHEAD_BYTES;
        self.changes.insert(key, value);
    }

    /// The first key after `after`, if it begins with `prefix`.
    pub fn next(&self, prefix: &[u8], after: &[u8]) -> io::Result<Option<Vec<u8>>> {
        let mut after = after.to_vec();
        loop {
            let range = (Excluded(&after[..]), Unbounded::<&[u8]>);
            let stored = self.read(|table| {
                Ok(table.range(range)?.next().transpose()?.map(|(key, _)| key.value().to_vec()))
            })?;
            let changed = self.changes.range::<[u8], _>(range).next().map(|(key, _)| key.clone());
            match stored.into_iter().chain(changed).min().filter(|key| key.starts_with(prefix)) {
                Some(key) if self.changes.get(&key) == Some(&None) => after = key,
                found => return Ok(found),
            }
        }
    }

    /// Makes the changes durable. It also removes the keys from the first of each pair up to, but without, the second.
    pub fn commit(&mut self, removed: &[(Vec<u8>, Vec<u8>)]) -> io::Result<()> {
        // It would keep the old pages.
        self.committed = None;
        let write = || -> Result<Committed, redb::Error> {
            let transaction = self.database.begin_write()?;
            let mut table = transaction.open_table(TABLE)?;
            for (key, value) in &self.changes {
                match value {
                    Some(value) => table.insert(&key[..], &value[..])?,
                    None => table.remove(&key[..])?,
                };
            }
            for (start, end) in removed {
                table.retain_in(&start[..]..&end[..], |_, _| false)?;
            }
            drop(table);
            transaction.commit()?;
            Ok(self.database.begin_read()?.open_table(TABLE)?)
        };
        self.committed = Some(write().map_err(|error| failed(&self.path, error))?);
        (self.changes, self.changed_bytes) = (BTreeMap::new(), 0);
        Ok(())
    }

    pub fn is_short_of_space(&self) -> io::Result<bool> {
        let (size, disk) =
            (fs::metadata(&self.path)?.blocks() * 512, rustix::fs::statvfs(&self.path)?);
        Ok(size > SPACE_BYTES.0 && disk.f_bavail.saturating_mul(disk.f_frsize) < SPACE_BYTES.1)
    }
}
