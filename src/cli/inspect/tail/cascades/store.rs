//! An ordered map of bytes in a redb file. Changes stay in memory until they are committed together, on another thread.

use std::collections::{BTreeMap, btree_map};
use std::fs::{self, File};
use std::io;
use std::iter::Peekable;
use std::ops::Bound::{Excluded, Unbounded};
use std::os::unix::fs::MetadataExt;
use std::path::{Path, PathBuf};
use std::sync::Arc;
use std::thread::JoinHandle;

use plimsoll_node::private;
use redb::{Database, ReadOnlyTable, ReadableDatabase, ReadableTable, Table, TableDefinition};

/// `-1` is the version of the layout.
const TABLE: TableDefinition<&[u8], &[u8]> = TableDefinition::new("cascades-1");
const CACHE_BYTES: usize = 16 << 20;
/// The memory that a change takes besides its key and value.
const OVERHEAD_BYTES: usize = 96;
/// A file that is larger than the first must leave the second free, so that the log and the position can be stored.
const SPACE_BYTES: (u64, u64) = (16 << 20, 64 << 20);
/// After a search for a run of keys has found none, so many keys are written singly.
const SINGLY: usize = 16;

type Committed = ReadOnlyTable<&'static [u8], &'static [u8]>;
type Written<'a> = Table<'a, &'static [u8], &'static [u8]>;
/// `None` removes a key.
type Changes = BTreeMap<Vec<u8>, Option<Vec<u8>>>;
type Rest<'a> = Peekable<btree_map::Iter<'a, Vec<u8>, Option<Vec<u8>>>>;
/// The keys from the first up to, but without, the second.
type Span = (Vec<u8>, Vec<u8>);

pub(super) struct Store {
    /// `None` after a failed commit.
    committed: Option<Committed>,
    database: Arc<Database>,
    path: PathBuf,
    /// The commit that runs, and its changes.
    writer: Option<JoinHandle<Result<Committed, redb::Error>>>,
    writing: Arc<Changes>,
    /// The number of commits that have begun.
    pub commits: u64,
    changes: Changes,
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
        let committed =
            write(&database, &Changes::new(), &[]).map_err(|error| failed(path, error))?;
        Ok(Store {
            committed: Some(committed),
            database: Arc::new(database),
            path: path.to_owned(),
            writer: None,
            writing: Arc::default(),
            commits: 0,
            changes: Changes::new(),
            changed_bytes: 0,
        })
    }

    pub fn delete(self) -> io::Result<()> {
        fs::remove_file(&self.path)
    }

    fn read<T>(&self, work: impl FnOnce(&Committed) -> Result<T, redb::Error>) -> io::Result<T> {
        let committed = self.committed.as_ref().ok_or(redb::Error::PreviousIo);
        committed.and_then(work).map_err(|error| failed(&self.path, error))
    }

    fn changed(&self, key: &[u8]) -> Option<&Option<Vec<u8>>> {
        self.changes.get(key).or_else(|| self.writing.get(key))
    }

    pub fn get(&self, key: &[u8]) -> io::Result<Option<Vec<u8>>> {
        match self.changed(key) {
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
        Ok(self.keys(prefix, after, 1)?.pop())
    }

    /// The first `limit` keys after `after`, as far as they begin with `prefix`.
    pub fn keys(&self, prefix: &[u8], after: &[u8], limit: usize) -> io::Result<Vec<Vec<u8>>> {
        let range = (Excluded(after), Unbounded::<&[u8]>);
        let mut layers =
            [&self.changes, &*self.writing].map(|it| it.range::<[u8], _>(range).peekable());
        self.read(|table| {
            let (mut all, mut keys) = (table.range(range)?, Vec::new());
            let mut read = || {
                Ok::<_, redb::Error>(all.next().transpose()?.map(|(key, _)| key.value().to_vec()))
            };
            let mut stored = read()?;
            while keys.len() < limit {
                let changed = layers.iter_mut().filter_map(|it| it.peek().map(|entry| entry.0));
                let first =
                    changed.chain(stored.as_ref()).min().filter(|it| it.starts_with(prefix));
                let Some(key) = first.cloned() else { break };
                let [new, old] = layers.each_mut().map(|it| it.next_if(|entry| *entry.0 == key));
                if stored.as_ref() == Some(&key) {
                    stored = read()?;
                }
                if new.or(old).is_none_or(|(_, value)| value.is_some()) {
                    keys.push(key);
                }
            }
            Ok(keys)
        })
    }

    /// Begins to make the changes durable, and to remove the keys of `removed`. Waits for the commit before.
    pub fn begin_commit(&mut self, removed: Vec<Span>) -> io::Result<()> {
        self.wait()?;
        (self.writing, self.changed_bytes) = (Arc::new(std::mem::take(&mut self.changes)), 0);
        self.commits += 1;
        let (database, changes) = (Arc::clone(&self.database), Arc::clone(&self.writing));
        let writer =
            std::thread::Builder::new().spawn(move || write(&database, &changes, &removed));
        self.writer = Some(writer.inspect_err(|_| self.committed = None)?);
        Ok(())
    }

    /// Waits until no commit runs. Fails if any has failed.
    pub fn wait(&mut self) -> io::Result<()> {
        if let Some(writer) = self.writer.take() {
            (self.committed, self.writing) = (None, Arc::default());
            let written = writer.join().unwrap_or(Err(redb::Error::PreviousIo));
            self.committed = Some(written.map_err(|error| failed(&self.path, error))?);
        }
        self.read(|_| Ok(()))
    }

    /// The number of commits that have ended.
    pub fn durable(&mut self) -> io::Result<u64> {
        match self.writer.as_ref().is_some_and(|writer| !writer.is_finished()) {
            true => Ok(self.commits - 1),
            false => self.wait().map(|()| self.commits),
        }
    }

    pub fn is_short_of_space(&self) -> io::Result<bool> {
        let (size, disk) =
            (fs::metadata(&self.path)?.blocks() * 512, rustix::fs::statvfs(&self.path)?);
        Ok(size > SPACE_BYTES.0 && disk.f_bavail.saturating_mul(disk.f_frsize) < SPACE_BYTES.1)
    }
}

impl Drop for Store {
    /// The file stays locked until its commit has ended.
    fn drop(&mut self) {
        drop(self.wait());
    }
}

fn write(
    database: &Database,
    changes: &Changes,
    removed: &[Span],
) -> Result<Committed, redb::Error> {
    let transaction = database.begin_write()?;
    let mut table = transaction.open_table(TABLE)?;
    let (mut rest, mut singly) = (changes.iter().peekable(), 0_usize);
    while let Some((key, value)) = rest.next() {
        let existed = match value {
            Some(value) => table.insert(&key[..], &value[..])?.is_some(),
            None => table.remove(&key[..])?.is_some(),
        };
        let count = rest.len();
        match (value.is_some(), existed) {
            (true, false) if singly == 0 => insert_run(&mut table, key, &mut rest)?,
            (false, true) if singly == 0 => remove_run(&mut table, key, &mut rest)?,
            _ => {
                singly = singly.saturating_sub(1);
                continue;
            }
        }
        singly = if rest.len() == count { SINGLY } else { 0 };
    }
    for (start, end) in removed {
        table.retain_in(&start[..]..&end[..], |_, _| false)?;
    }
    drop(table);
    transaction.commit()?;
    Ok(database.begin_read()?.open_table(TABLE)?)
}

/// Takes the changes between `after` and the next stored key. A run writes each page once.
fn insert_run(
    table: &mut Written<'_>,
    after: &[u8],
    rest: &mut Rest<'_>,
) -> Result<(), redb::Error> {
    let mut cursor = table.lower_bound_mut(Excluded(after))?;
    let end = cursor.peek_next()?.map(|(key, _)| key.value().to_vec());
    while let Some((key, value)) =
        rest.next_if(|entry| end.as_ref().is_none_or(|end| entry.0 < end))
    {
        if let Some(value) = value {
            cursor.insert_before(&key[..], &value[..])?;
        }
    }
    Ok(cursor.close()?)
}

/// Takes the changes that remove the next stored keys after `after`.
fn remove_run(
    table: &mut Written<'_>,
    after: &[u8],
    rest: &mut Rest<'_>,
) -> Result<(), redb::Error> {
    let mut last = None;
    for stored in table.range((Excluded(after), Unbounded::<&[u8]>))? {
        let (stored, _) = stored?;
        let Some((key, _)) =
            rest.next_if(|entry| entry.1.is_none() && entry.0[..] == *stored.value())
        else {
            break;
        };
        last = Some(&key[..]);
    }
    if let Some(last) = last {
        table.retain_in(after..=last, |_, _| false)?;
    }
    Ok(())
}

#[cfg(test)]
mod tests {
    use proptest::prelude::*;

    use super::*;

    proptest! {
        #![proptest_config(ProptestConfig::with_cases(30))]

        /// A step sets or removes a run of keys, and may begin a commit.
        #[test]
        fn it_equals_a_map_before_during_and_after_commits(
            steps in prop::collection::vec((0..200_u8, 0..50_u8, any::<Option<u8>>(), any::<bool>()), 1..20),
        ) {
            let directory = tempfile::tempdir().unwrap();
            let open = || Store::open(&directory.path().join("store")).unwrap();
            let contents = |store: &Store| {
                let keys = store.keys(b"k", b"k", usize::MAX).unwrap().into_iter();
                keys.map(|key| (key.clone(), store.get(&key).unwrap())).collect::<Changes>()
            };
            let (mut store, mut map) = (open(), Changes::new());
            for (first, count, value, commits) in steps {
                for key in (first..=first + count).map(|number| vec![b'k', number]) {
                    store.set(key.clone(), value.map(|byte| vec![byte; 200]));
                    map.insert(key, value.map(|byte| vec![byte; 200]));
                }
                map.retain(|_, value| value.is_some());
                if commits {
                    store.begin_commit(Vec::new()).unwrap();
                }
                prop_assert_eq!(&contents(&store), &map);
            }
            store.begin_commit(Vec::new()).unwrap();
            drop(store);
            prop_assert_eq!(&contents(&open()), &map);
        }
    }
}
