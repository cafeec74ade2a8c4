//! The store for one coordinator: a redb file in its data folder.

use std::path::{Path, PathBuf};
use std::sync::Arc;

use plimsoll_node::private;
use redb::{Database, DatabaseError, ReadableDatabase, ReadableTable, TableDefinition};
use tokio::time::Instant;
use wal::Incarnation;

use super::{
    Document, DocumentStore, Error, FOR_EVER, Leader, Lease, Revision, Store, load_state,
    save_state,
};
use crate::engine::State;

/// The file in `data_dir`.
pub(crate) const FILE: &str = "coordinator.redb";
/// One row, [`KEY`]: revision and the state as JSON. `-1` is the version of this layout.
const TABLE: TableDefinition<&str, (u64, &[u8])> = TableDefinition::new("state-1");
const KEY: &str = "cluster";

/// A redb file, owned by this process alone.
#[derive(Debug, Clone)]
pub struct EmbeddedStore {
    database: Arc<Database>,
    path: PathBuf,
}

impl EmbeddedStore {
    /// Opens the store in `folder`, and creates both if needed.
    ///
    /// # Errors
    /// [`Error::InUse`] if another process has it; folder and database errors.
    pub fn open(folder: &Path) -> Result<EmbeddedStore, Error> {
        private::create_dir(folder)
            .map_err(|source| Error::Folder { path: folder.to_owned(), source })?;
        let path = folder.join(FILE);
        private::file()
            .open(&path)
            .map_err(|source| Error::Folder { path: path.clone(), source })?;
        let database = match Database::create(&path) {
            Ok(database) => Arc::new(database),
            Err(DatabaseError::DatabaseAlreadyOpen) => return Err(Error::InUse { path }),
            Err(error) => return Err(database_error("open", &path, error)),
        };
        // The directory entry must be durable too; redb syncs only the file's content.
        std::fs::File::open(folder)
            .and_then(|folder| folder.sync_all())
            .map_err(|source| Error::Folder { path: folder.to_owned(), source })?;
        Ok(EmbeddedStore { database, path })
    }

    /// The number of stored members.
    ///
    /// # Errors
    /// Database errors.
    pub fn members(&self) -> Result<usize, Error> {
        Ok(self.read()?.map_or(0, |(_, document)| document.state.members.len()))
    }

    /// Removes all members but the source, whose `log` now has their records too. No agent may run.
    ///
    /// # Errors
    /// Database errors.
    pub fn keep_only_source(&self, log: Option<Incarnation>) -> Result<(), Error> {
        let Some((revision, mut document)) = self.read()? else { return Ok(()) };
        document.state.keep_only_source(log);
        self.save(Some(revision), &document).map(drop)
    }

    /// Another file in the store's directory.
    pub(super) fn beside(&self, name: &str) -> PathBuf {
        self.path.with_file_name(name)
    }

    fn read(&self) -> Result<Option<(Revision, Document)>, Error> {
        let failed = |error: redb::Error| database_error("read", &self.path, error);
        let transaction = self.database.begin_read().map_err(|error| failed(error.into()))?;
        let table = match transaction.open_table(TABLE) {
            Ok(table) => table,
            Err(redb::TableError::TableDoesNotExist(_)) => return Ok(None),
            Err(error) => return Err(failed(error.into())),
        };
        let row = table.get(KEY).map_err(|error| failed(error.into()))?;
        let Some(row) = row else { return Ok(None) };
        let (revision, bytes) = row.value();
        let state = serde_json::from_slice(bytes)
            .map_err(|source| Error::Unreadable { path: self.path.clone(), source })?;
        Ok(Some((revision, state)))
    }

    fn save(&self, expected: Option<Revision>, document: &Document) -> Result<Revision, Error> {
        let bytes = serde_json::to_vec(document)
            .map_err(|source| Error::Unreadable { path: self.path.clone(), source })?;
        self.write(expected, &bytes)
    }

    fn write(&self, expected: Option<Revision>, bytes: &[u8]) -> Result<Revision, Error> {
        let failed = |error: redb::Error| database_error("write", &self.path, error);
        // redb's default durability: the commit returns after its fsync. Dropped: rolled back.
        let transaction = self.database.begin_write().map_err(|error| failed(error.into()))?;
        let next = expected.unwrap_or(0) + 1;
        {
            let mut table = transaction.open_table(TABLE).map_err(|error| failed(error.into()))?;
            let found = table.get(KEY).map_err(|error| failed(error.into()))?;
            let found = found.map(|row| row.value().0);
            if found != expected {
                return Err(Error::Conflict { expected, found });
            }
            table.insert(KEY, (next, bytes)).map_err(|error| failed(error.into()))?;
        }
        transaction.commit().map_err(|error| failed(error.into()))?;
        Ok(next)
    }
}

impl Store for EmbeddedStore {
    /// The process that has the file open is the leader.
    async fn lease(&self) -> Result<Lease, Error> {
        Ok(Lease::Ours(Instant::now() + FOR_EVER))
    }

    async fn release(&self) {}

    async fn stand_aside(&self) -> Result<Option<Leader>, Error> {
        Ok(None)
    }

    async fn load(&self) -> Result<Option<(Revision, State)>, Error> {
        load_state(self).await
    }

    async fn compare_and_set(
        &self,
        expected: Option<Revision>,
        state: &State,
    ) -> Result<Revision, Error> {
        save_state(self, expected, state).await
    }
}

impl DocumentStore for EmbeddedStore {
    async fn load_document(&self) -> Result<Option<(Revision, Document)>, Error> {
        let store = self.clone();
        let read = tokio::task::spawn_blocking(move || store.read());
        read.await.map_err(|_| Error::BrokenOff)?
    }

    async fn save_document(
        &self,
        expected: Option<Revision>,
        document: &Document,
    ) -> Result<Revision, Error> {
        let (store, document) = (self.clone(), document.clone());
        let write = tokio::task::spawn_blocking(move || store.save(expected, &document));
        write.await.map_err(|_| Error::BrokenOff)?
    }
}

fn database_error(doing: &'static str, path: &Path, error: impl Into<redb::Error>) -> Error {
    Error::Database { doing, path: path.to_owned(), source: Box::new(error.into()) }
}

#[cfg(test)]
mod tests {
    use wal::ClusterId;

    use super::*;
    use crate::engine::Settings;
    use plimsoll_node::cluster::{AckWhen, MemberName, QuorumPolicy};

    fn state(cluster: u8) -> State {
        let source = MemberName::new("s1").unwrap();
        let rule = QuorumPolicy::Any { k: 1 };
        let (ack, members) = (AckWhen::Flushed, Vec::new());
        let settings = Settings { source, rule, ack, members, timestamps: 1, shared: false };
        State::new(&settings, ClusterId::from_bytes([cluster; 16]))
    }

    #[tokio::test]
    async fn keeps_what_was_written_and_refuses_the_second_writer() {
        let folder = tempfile::tempdir().unwrap();
        let place = folder.path().join("a/b");
        let store = EmbeddedStore::open(&place).unwrap();
        assert_eq!(store.load().await.unwrap(), None);
        assert_eq!(store.compare_and_set(None, &state(1)).await.unwrap(), 1);
        assert_eq!(store.compare_and_set(Some(1), &state(2)).await.unwrap(), 2);
        for stale in [None, Some(1), Some(3)] {
            let error = store.compare_and_set(stale, &state(3)).await.unwrap_err();
            assert!(matches!(error, Error::Conflict { found: Some(2), .. }), "{error}");
            assert_eq!(error.class(), plimsoll_node::cluster::ErrorClass::Fenced);
        }
        let error = EmbeddedStore::open(&place).unwrap_err();
        assert!(matches!(error, Error::InUse { .. }), "{error}");
        drop(store);
        let store = EmbeddedStore::open(&place).unwrap();
        assert_eq!(store.load().await.unwrap(), Some((2, state(2))));
    }

    #[tokio::test]
    async fn a_store_without_controls_opens_and_a_state_write_keeps_them() {
        let folder = tempfile::tempdir().unwrap();
        let store = EmbeddedStore::open(folder.path()).unwrap();
        store.write(None, &serde_json::to_vec(&state(1)).unwrap()).unwrap();
        let (_, mut document) = store.load_document().await.unwrap().unwrap();
        assert_eq!(document, Document { state: state(1), controls: Default::default() });
        document.controls.paused = true;
        store.save_document(Some(1), &document).await.unwrap();
        store.compare_and_set(Some(2), &state(2)).await.unwrap();
        let expected = Document { state: state(2), ..document };
        assert_eq!(store.load_document().await.unwrap(), Some((3, expected)));
    }

    #[tokio::test]
    async fn a_file_that_is_no_store_is_an_error_with_its_path() {
        let folder = tempfile::tempdir().unwrap();
        std::fs::write(folder.path().join(FILE), [7; 5000]).unwrap();
        let error = EmbeddedStore::open(folder.path()).unwrap_err();
        assert!(error.to_string().contains(FILE), "{error}");
    }
}
