//! Uploads sealed log segments to object storage, and reads them back.
//!
//! In: a member's log and its commit point, or the LSN of a record that a log has deleted. Out: one cluster's archive
//! objects (`wal/FORMAT.md`) under one prefix, and the frames in them.
//!
//! Invariants: only committed records are archived, so the archive is never truncated. An object never changes: its
//! name gives its records and the running checksum after them, and it is written only if it does not exist yet, so two
//! members can safely upload the same one. Each upload is read back, and every reader verifies all that it reads. The
//! manifest only avoids listing the storage, and can be rebuilt from the names. Memory is bounded by one or two
//! archive objects.
//!
//! The agent decides what is committed, which member uploads, and what a log may delete.

use plimsoll_node::Error;
use plimsoll_node::explain::Code;

mod catalog;
mod error;
mod fill;
mod frames;
mod manifest;
mod repair;
mod next;
mod place;
mod requests;
#[cfg(test)]
mod tests;

use std::fmt;
use std::sync::{Arc, Mutex, MutexGuard, OnceLock, PoisonError};

use bytes::Bytes;
use futures_util::TryStreamExt;
use object_store::path::Path;
use object_store::{ObjectStore, ObjectStoreExt, PutMode, PutOptions};
use wal::{ArchiveObject, ClusterId, Label, Lsn, MAX_FRAME_RAW, Timestamp};

pub use catalog::Catalog;
pub use error::Gap;
pub use fill::fill;
pub use next::{Due, due, due_in, proven, reached};

use plimsoll_node::config::{ArchiveConfig, ArchiveStore};
use plimsoll_node::metrics as names;

/// The uncompressed size of an archive object, which is held in memory and sent in one request. A larger frame gets
/// its own object.
pub const OBJECT_RAW_BYTES: u64 = 64 << 20;

/// The Zstandard level, the same as for recompressed segments (`agent/storage/recompression.rs`).
pub const LEVEL: i32 = 3;

/// The largest object that is read: one frame of the maximum size, plus overhead.
const BYTES_MAX: u64 = MAX_FRAME_RAW as u64 + (8 << 20);

/// One cluster's archive. Cheap to clone.
#[derive(Clone)]
pub struct Archive {
    config: Arc<ArchiveConfig>,
    store: Arc<OnceLock<Arc<dyn ObjectStore>>>,
    folder: Path,
    cluster: ClusterId,
    known: Arc<Mutex<Option<Catalog>>>,
    /// An uploaded object that has not been read back intact. It does not count as archived.
    unread: Arc<Mutex<Option<Label>>>,
}

impl fmt::Debug for Archive {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "Archive({} of {})", self.config.url, self.cluster)
    }
}

/// One archive object as the storage lists it.
#[derive(Debug, Clone, Copy)]
struct Listed {
    label: Label,
    bytes: u64,
    /// Seconds since 1970, by the storage's clock.
    written: i64,
}

impl Archive {
    /// The configured archive of `cluster`. The storage is not accessed until first use, so that its outage does not
    /// stop a member.
    pub fn new(config: &ArchiveConfig, cluster: ClusterId) -> Archive {
        let folder = Path::from(config.prefix.as_str()).join(cluster.to_string());
        let config = Arc::new(config.clone());
        let (store, known, unread) = (Arc::default(), Arc::default(), Arc::default());
        Archive { config, store, folder, cluster, known, unread }
    }

    fn store(&self) -> Result<Arc<dyn ObjectStore>, Error> {
        if let Some(store) = self.store.get() {
            return Ok(store.clone());
        }
        let opened = place::open(&self.config)?;
        // A directory is reopened each time, so that a missing disk is not mistaken for an empty archive.
        let lasts = !matches!(self.config.place, ArchiveStore::Folder(_));
        Ok(if lasts { self.store.get_or_init(|| opened).clone() } else { opened })
    }

    /// The same. In a file system, only its owner can open the cluster's directory.
    fn store_for_writing(&self) -> Result<Arc<dyn ObjectStore>, Error> {
        let store = self.store()?;
        if let ArchiveStore::Folder(root) = &self.config.place {
            plimsoll_node::private::create_dir(&root.join(self.folder.as_ref()))
                .map_err(|error| object_store::Error::Generic {
                    store: "file",
                    source: error.into(),
                })
                .map_err(self.failed("create its directory"))?;
        }
        Ok(store)
    }

    /// The clusters that have objects in this storage.
    pub async fn clusters(config: &ArchiveConfig) -> Result<Vec<ClusterId>, Error> {
        let prefix = Path::from(config.prefix.as_str());
        let listed = place::open(config)?.list_with_delimiter(Some(&prefix)).await;
        let listed =
            listed.map_err(|source| error::storage(&config.url, "list its clusters", source))?;
        let folders = listed.common_prefixes.iter();
        Ok(folders.filter_map(|folder| folder.filename()?.parse().ok()).collect())
    }

    pub fn cluster(&self) -> ClusterId {
        self.cluster
    }

    pub fn url(&self) -> &str {
        &self.config.url
    }

    fn known(&self) -> MutexGuard<'_, Option<Catalog>> {
        // No code that can panic runs under the lock.
        self.known.lock().unwrap_or_else(PoisonError::into_inner)
    }

    fn unread(&self) -> MutexGuard<'_, Option<Label>> {
        self.unread.lock().unwrap_or_else(PoisonError::into_inner)
    }

    fn failed(&self, what: impl Into<String>) -> impl FnOnce(object_store::Error) -> Error {
        let (url, what) = (self.config.url.clone(), what.into());
        move |source| error::storage(&url, &what, source)
    }

    /// The current catalog. Lists only objects after the known ones, so a deleted object is noticed only when it is
    /// read, or by [`Archive::list_all`].
    pub async fn catalog(&self) -> Result<Catalog, Error> {
        let known = self.known().clone();
        let mut catalog = match known {
            Some(known) => known,
            None => self.manifest().await?.unwrap_or_default(),
        };
        let listed = self.list(catalog.labels().last()).await?;
        catalog.extend(listed.into_iter().map(|one| one.label));
        *self.known() = Some(catalog.clone());
        Ok(catalog)
    }

    /// As [`Archive::catalog`], but from a full listing of the names.
    pub async fn list_all(&self) -> Result<Catalog, Error> {
        let mut catalog = Catalog::default();
        catalog.extend(self.list(None).await?.into_iter().map(|one| one.label));
        *self.known() = Some(catalog.clone());
        Ok(catalog)
    }

    /// Lists the archive objects after the given one, or all of them.
    async fn list(&self, behind: Option<&Label>) -> Result<Vec<Listed>, Error> {
        let store = self.store()?;
        let listing = match behind {
            Some(label) => {
                store.list_with_offset(Some(&self.folder), &self.path(&catalog::name(label)))
            }
            None => store.list(Some(&self.folder)),
        };
        let listed = listing.try_collect::<Vec<_>>().await;
        let mut objects = listed.map_err(self.failed("list its objects"))?;
        // A directory listing is unordered.
        objects.sort_by(|one, next| one.location.cmp(&next.location));
        let unread = *self.unread();
        let listed = objects.iter().filter_map(|object| {
            let label = catalog::label(object.location.filename()?)?;
            if Some(label) == unread {
                return None;
            }
            let written = object.last_modified.timestamp();
            Some(Listed { label, bytes: object.size, written })
        });
        Ok(listed.collect())
    }

    fn path(&self, name: &str) -> Path {
        self.folder.clone().join(name)
    }

    async fn read(&self, name: &str) -> Result<Option<Bytes>, Error> {
        let failed = || self.failed(format!("return {name}"));
        let found = match self.store()?.get(&self.path(name)).await {
            Ok(found) => found,
            Err(object_store::Error::NotFound { .. }) => return Ok(None),
            Err(error) => return Err(failed()(error)),
        };
        if found.meta.size > BYTES_MAX {
            let (what, found) = ("object", found.meta.size);
            let fault = wal::Fault::Bounds { what, found };
            let source = wal::Error::Damaged { segment: name.to_owned(), offset: 0, fault };
            return Err(error::corrupt(&self.config.url, source));
        }
        let bytes = found.bytes().await.map_err(failed())?;
        metrics::counter!(names::ARCHIVE_READ).increment(bytes.len() as u64);
        Ok(Some(bytes))
    }

    /// Reads an archive object and verifies all of it.
    pub async fn get(&self, label: &Label) -> Result<ArchiveObject, Error> {
        let (url, name) = (self.config.url.clone(), catalog::name(label));
        let Some(bytes) = self.read(&name).await? else {
            return Err(Error::retry(
                Code::ARCHIVE_GAP,
                format!("the archive {url} no longer has the object {name}"),
            ));
        };
        let cluster = self.cluster;
        let reading = tokio::task::spawn_blocking(move || {
            let object = ArchiveObject::read(&name, bytes, cluster)?;
            if catalog::name(object.label()) == name {
                return Ok(object);
            }
            let fault = wal::Fault::Field("name: it does not match the object's records");
            Err(wal::Error::Damaged { segment: name, offset: 0, fault })
        });
        match reading.await {
            Ok(read) => read.map_err(|source| error::corrupt(&url, source)),
            Err(broken) => Err(self.failed("complete a read")(broken.into())),
        }
    }

    /// The archive object that holds record `lsn`. Fails if the archive has a gap there.
    pub async fn holding(&self, lsn: Lsn) -> Result<ArchiveObject, Error> {
        let known = self.known().as_ref().and_then(|known| known.holding(lsn).copied());
        if let Some(label) = known {
            match self.get(&label).await {
                // Removed since it was listed.
                Err(error) if error.code() == Code::ARCHIVE_GAP => {}
                got => return got,
            }
        }
        let catalog = self.list_all().await?;
        match catalog.holding(lsn) {
            Some(label) => self.get(label).await,
            None => Err(Gap { url: self.config.url.clone(), lsn }.into()),
        }
    }

    /// The first record at or after the timestamp `wanted`, and that record's timestamp.
    pub async fn find(&self, wanted: Timestamp) -> Result<(Lsn, Timestamp), Error> {
        let label = self.catalog().await?.at(wanted).copied();
        let none = || {
            Error::fatal(
                Code::ARCHIVE_GAP,
                format!("the archive {} has no record at timestamp {wanted}", self.config.url),
            )
        };
        let object = self.holding(label.ok_or_else(none)?.first).await?;
        for frame in object.frames(object.label().first) {
            let frame = frame?;
            if frame.header().last_timestamp < wanted {
                continue;
            }
            let records = frame.records()?;
            if let Some(found) = records.iter().find(|record| record.timestamp >= wanted) {
                return Ok((found.lsn, found.timestamp));
            }
        }
        Err(none())
    }

    /// Uploads an archive object unless it exists, and reads it back. Returns `false` if it existed.
    ///
    /// # Errors
    /// The preceding object belongs to another history, the storage failed, or the object was not read back intact. In
    /// the last case this archive does not list the object until a later attempt succeeds.
    pub async fn put(&self, object: &ArchiveObject) -> Result<bool, Error> {
        self.goes_on(object)?;
        let name = catalog::name(object.label());
        let failed = || self.failed(format!("store {name}"));
        let (store, path) = (self.store_for_writing()?, self.path(&name));
        let put = async |mode: PutMode| {
            let payload = object.bytes().clone().into();
            store.put_opts(&path, payload, PutOptions::from(mode)).await
        };
        *self.unread() = Some(*object.label());
        let new = match put(PutMode::Create).await {
            Ok(_) => true,
            Err(object_store::Error::AlreadyExists { .. }) => false,
            // An unconditional PUT is safe, because any overwrite has the same records.
            Err(error) if requests::lacks_conditional_put(&error) => {
                put(PutMode::Overwrite).await.map_err(failed())?;
                true
            }
            Err(error) => return Err(failed()(error)),
        };
        match self.get(object.label()).await {
            Ok(_) => {}
            Err(error) if error.code() == Code::ARCHIVE_DAMAGED && !new => {
                put(PutMode::Overwrite).await.map_err(failed())?;
                self.get(object.label()).await?;
            }
            Err(error) => return Err(error),
        }
        *self.unread() = None;
        if new {
            metrics::counter!(names::ARCHIVE_WRITTEN).increment(object.bytes().len() as u64);
        }
        self.known().get_or_insert_default().extend([*object.label()]);
        Ok(new)
    }

    /// Checks that the object continues the known one that ends just before it.
    fn goes_on(&self, object: &ArchiveObject) -> Result<(), Error> {
        let Some(before) = object.beginning() else { return Ok(()) };
        let known = self.known();
        let labels = known.iter().flat_map(Catalog::labels);
        let mut ending = labels.filter(|label| label.last.lsn == before.last().lsn);
        let differs = |label: &Label| (label.last, label.chain) != (before.last(), before.chain());
        match ending.any(differs) {
            true => Err(error::diverged(&self.config.url, before.last().lsn)),
            false => Ok(()),
        }
    }
}
