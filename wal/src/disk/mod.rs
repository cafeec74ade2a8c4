//! File system access: exact reads and writes at an offset, fsync, and atomic creation of files.
//!
//! All I/O of a log goes through a [`Disk`]: the real one, or in tests one in memory that can lose unsynced
//! writes (`sim/`). Each [`Error`] names the file. This module knows nothing of segments.

mod allocate;
mod map;
#[cfg(any(test, feature = "sim"))]
pub mod sim;
mod system;

use std::io;
use std::path::{Path, PathBuf};

use bytes::Bytes;

use crate::{Error, Fault};
pub use allocate::free_bytes;
use system::{Content, FileLock, Names, Open, System};

/// Extension of a file that is being written. A leftover one is ignored.
pub(crate) const TEMPORARY: &str = "tmp";

/// The file system that holds a log. Cheap to clone.
#[derive(Debug, Clone)]
pub struct Disk(Kind);

#[derive(Debug, Clone)]
enum Kind {
    System(System),
    #[cfg(any(test, feature = "sim"))]
    Sim(sim::SimDisk),
}

/// An open file, with its path for error messages.
#[derive(Debug)]
pub(crate) struct File {
    path: PathBuf,
    content: Opened,
}

#[derive(Debug)]
enum Opened {
    System(std::fs::File),
    #[cfg(any(test, feature = "sim"))]
    Sim(sim::SimFile),
}

/// Excludes other writers until it is dropped.
pub(crate) struct Lock {
    /// Held, never read. `None` on a simulated disk, which has one writer.
    _file: Option<FileLock>,
}

/// Dispatches a call to the real or the simulated implementation.
macro_rules! on {
    ($of:expr, $kind:ident, $one:ident => $call:expr) => {
        match $of {
            $kind::System($one) => $call,
            #[cfg(any(test, feature = "sim"))]
            $kind::Sim($one) => $call,
        }
    };
}

impl Default for Disk {
    fn default() -> Disk {
        Disk::system()
    }
}

impl Disk {
    pub const fn system() -> Disk {
        Disk(Kind::System(System))
    }

    #[cfg(any(test, feature = "sim"))]
    pub fn simulated(disk: &sim::SimDisk) -> Disk {
        Disk(Kind::Sim(disk.clone()))
    }

    fn open_as(&self, path: &Path, how: Open, what: &'static str) -> Result<File, Error> {
        let content = match &self.0 {
            Kind::System(names) => names.open(path, how).map(Opened::System),
            #[cfg(any(test, feature = "sim"))]
            Kind::Sim(names) => names.open(path, how).map(Opened::Sim),
        };
        let content = content.map_err(|source| Error::io(what, path, source))?;
        Ok(File { path: path.to_owned(), content })
    }

    pub(crate) fn open(&self, path: &Path) -> Result<File, Error> {
        self.open_as(path, Open::Read, "open")
    }

    /// Opens an existing file for reading and writing.
    pub(crate) fn open_writable(&self, path: &Path) -> Result<File, Error> {
        self.open_as(path, Open::Write, "open")
    }

    /// Opens a file for reading and writing, and creates it if it is missing.
    pub(crate) fn open_or_create(&self, path: &Path) -> Result<File, Error> {
        self.open_as(path, Open::OrCreate, "open")
    }

    /// Creates or truncates a file, for reading and writing.
    pub(crate) fn create(&self, path: &Path) -> Result<File, Error> {
        self.open_as(path, Open::Truncate, "create")
    }

    /// The whole file, or `None` if it does not exist.
    pub fn read(&self, path: &Path) -> Result<Option<Vec<u8>>, Error> {
        match on!(&self.0, Kind, names => names.read(path)) {
            Ok(bytes) => Ok(Some(bytes)),
            Err(error) if error.kind() == io::ErrorKind::NotFound => Ok(None),
            Err(error) => Err(Error::io("read", path, error)),
        }
    }

    /// Atomically replaces or creates a small file: after a crash it holds either all of `bytes` or its old
    /// content. Durable on return.
    ///
    /// # Errors
    /// After [`Error::Full`] it has its old content. After [`Error::Sync`] it may have either.
    pub fn replace(&self, path: &Path, bytes: &[u8]) -> Result<(), Error> {
        let file = self.prepare(path, |file| file.write_at(bytes, 0))?;
        self.publish(file, path).map(drop)
    }

    /// Replaces or creates a small file whose loss is harmless. There is no fsync, so after a crash it may
    /// hold anything. After an error it has its old content.
    pub(crate) fn put(&self, path: &Path, bytes: &[u8]) -> Result<(), Error> {
        let temporary = temporary(path);
        let written = self.create(&temporary).and_then(|file| file.write_at(bytes, 0));
        let put = written.and_then(|()| self.name(&temporary, path));
        if put.is_err() {
            // Best effort: a leftover is removed when the log is next opened.
            let _ = self.remove(&temporary);
        }
        put
    }

    /// The entries of a directory, in any order.
    pub fn list(&self, folder: &Path) -> Result<Vec<PathBuf>, Error> {
        let listed = on!(&self.0, Kind, names => names.list(folder));
        listed.map_err(|source| Error::io("list", folder, source))
    }

    /// The inode and length, which change when a file is replaced or sealed. `None` if it does not exist.
    pub(crate) fn stat(&self, path: &Path) -> Result<Option<(u64, u64)>, Error> {
        match on!(&self.0, Kind, names => names.stat(path)) {
            Ok(found) => Ok(Some(found)),
            Err(error) if error.kind() == io::ErrorKind::NotFound => Ok(None),
            Err(error) => Err(Error::io("read", path, error)),
        }
    }

    pub(crate) fn remove(&self, path: &Path) -> Result<(), Error> {
        let removed = on!(&self.0, Kind, names => names.remove(path));
        removed.map_err(|source| Error::io("remove", path, source))
    }

    pub(crate) fn create_folder(&self, path: &Path) -> Result<(), Error> {
        let created = on!(&self.0, Kind, names => names.create_folder(path));
        created.map_err(|source| Error::io("create", path, source))
    }

    /// Durably creates a directory and its missing ancestors.
    pub fn create_folders(&self, path: &Path) -> Result<(), Error> {
        let mut missing: Vec<&Path> = Vec::new();
        for folder in path.ancestors().filter(|folder| folder.file_name().is_some()) {
            if self.stat(folder)?.is_some() {
                // A process may have created it and been killed before the fsync.
                self.sync_name(folder)?;
                break;
            }
            missing.push(folder);
        }
        for folder in missing.into_iter().rev() {
            // Another thread may have created it meanwhile.
            if let Err(error) = self.create_folder(folder)
                && self.stat(folder)?.is_none()
            {
                return Err(error);
            }
            self.sync_folder(parent(folder))?;
        }
        Ok(())
    }

    /// Removes a directory with its contents.
    pub(crate) fn remove_folder(&self, path: &Path) -> Result<(), Error> {
        let removed = on!(&self.0, Kind, names => names.remove_folder(path));
        removed.map_err(|source| Error::io("remove", path, source))
    }

    /// Renames durably, replacing an existing `to`.
    pub(crate) fn rename(&self, from: &Path, to: &Path) -> Result<(), Error> {
        self.name(from, to)?;
        self.sync_folder(parent(to))
    }

    fn name(&self, from: &Path, to: &Path) -> Result<(), Error> {
        let renamed = on!(&self.0, Kind, names => names.rename(from, to));
        renamed.map_err(|source| Error::io("rename", from, source))
    }

    /// Makes added and removed entries of `folder` durable.
    pub(crate) fn sync_folder(&self, folder: &Path) -> Result<(), Error> {
        let synced = on!(&self.0, Kind, names => names.sync_folder(folder));
        synced.map_err(|source| Error::sync(folder, source))
    }

    /// Makes the directory entry of `path` durable, in case an earlier process created it. If we may not read
    /// the parent directory, that process did not.
    pub(crate) fn sync_name(&self, path: &Path) -> Result<(), Error> {
        match self.sync_folder(parent(path)) {
            Err(Error::Sync { source, .. }) if source.kind() == io::ErrorKind::PermissionDenied => {
                Ok(())
            }
            synced => synced,
        }
    }

    /// Locks the file `path`. `None` if another process holds the lock.
    pub(crate) fn lock(&self, path: &Path) -> Result<Option<Lock>, Error> {
        let locked = match &self.0 {
            Kind::System(names) => names.lock(path).map(|lock| lock.map(Some)),
            #[cfg(any(test, feature = "sim"))]
            Kind::Sim(names) => names.lock(path).map(|lock| lock.map(|()| None)),
        };
        let locked = locked.map_err(|source| Error::io("lock", path, source))?;
        Ok(locked.map(|file| Lock { _file: file }))
    }

    /// Creates a temporary file beside `path`, calls `fill` and fsyncs it. After an error the file is removed.
    pub(crate) fn prepare(
        &self,
        path: &Path,
        fill: impl FnOnce(&File) -> Result<(), Error>,
    ) -> Result<File, Error> {
        let temporary = temporary(path);
        let file = self.create(&temporary)?;
        match fill(&file).and_then(|()| file.sync_all()) {
            Ok(()) => Ok(file),
            Err(error) => {
                // Best effort: a leftover is removed when the log is next opened.
                let _ = self.remove(&temporary);
                Err(error)
            }
        }
    }

    /// Durably renames a prepared file to `path`, replacing an existing file.
    pub(crate) fn publish(&self, file: File, path: &Path) -> Result<File, Error> {
        self.rename(&file.path, path)?;
        Ok(File { path: path.to_owned(), ..file })
    }
}

impl File {
    /// The path that it was opened or published with.
    pub fn path(&self) -> &Path {
        &self.path
    }

    pub fn length(&self) -> Result<u64, Error> {
        let length = on!(&self.content, Opened, file => Content::length(file));
        length.map_err(|source| Error::io("read", &self.path, source))
    }

    pub fn set_length(&self, bytes: u64) -> Result<(), Error> {
        let set = on!(&self.content, Opened, file => Content::set_length(file, bytes));
        set.map_err(|source| Error::io("resize", &self.path, source))
    }

    pub fn read_at(&self, into: &mut [u8], offset: u64) -> Result<(), Error> {
        let read = on!(&self.content, Opened, file => Content::read_at(file, into, offset));
        read.map_err(|source| Error::io("read", &self.path, source))
    }

    pub fn write_at(&self, bytes: &[u8], offset: u64) -> Result<(), Error> {
        let written = on!(&self.content, Opened, file => Content::write_at(file, bytes, offset));
        written.map_err(|source| Error::io("write", &self.path, source))
    }

    /// Grows the file to at least `bytes` of allocated zeros, so that a later write neither changes its
    /// length nor runs out of space.
    pub fn allocate(&self, bytes: u64) -> Result<(), Error> {
        let grown = on!(&self.content, Opened, file => Content::allocate(file, bytes));
        grown.map_err(|source| Error::io("allocate", &self.path, source))
    }

    /// Starts writeback of this range without waiting, so that the next fsync has less to write.
    pub fn begin_writeback(&self, offset: u64, bytes: u64) {
        on!(&self.content, Opened, file => Content::begin_writeback(file, offset, bytes));
    }

    /// `fdatasync`: the data and the metadata needed to read it, but not the file's times.
    pub fn sync_data(&self) -> Result<(), Error> {
        let synced = on!(&self.content, Opened, file => Content::sync_data(file));
        synced.map_err(|source| Error::sync(&self.path, source))
    }

    /// `fsync`: data and metadata.
    pub fn sync_all(&self) -> Result<(), Error> {
        let synced = on!(&self.content, Opened, file => Content::sync_all(file));
        synced.map_err(|source| Error::sync(&self.path, source))
    }

    /// Copies the modification time of `other`, so that a rewritten segment keeps its age.
    pub fn date_as(&self, other: &File) -> Result<(), Error> {
        let dated = match (&self.content, &other.content) {
            (Opened::System(file), Opened::System(other)) => {
                other.metadata().and_then(|found| file.set_modified(found.modified()?))
            }
            // A simulated disk has no file times.
            #[cfg(any(test, feature = "sim"))]
            _ => Ok(()),
        };
        dated.map_err(|source| Error::io("date", &self.path, source))
    }

    /// Maps the first `bytes` of a file that is never written again. [`Error::Damaged`] if the file is shorter.
    pub fn map(&self, bytes: u64) -> Result<Bytes, Error> {
        let found = self.length()?;
        let length = usize::try_from(bytes).ok().filter(|_| found >= bytes);
        let Some(length) = length else {
            let short = Fault::Short { expected: bytes, found };
            return Err(Error::damaged(&self.path, found, short));
        };
        let mapped = on!(&self.content, Opened, file => Content::map(file, length));
        mapped.map_err(|source| Error::io("map", &self.path, source))
    }
}

/// The temporary name that `path` has while it is written.
pub(crate) fn temporary(path: &Path) -> PathBuf {
    let mut temporary = path.as_os_str().to_owned();
    temporary.push(".");
    temporary.push(TEMPORARY);
    PathBuf::from(temporary)
}

/// The folder of a path, which may be a bare name.
pub(crate) fn parent(path: &Path) -> &Path {
    let parent = path.parent().filter(|parent| !parent.as_os_str().is_empty());
    parent.unwrap_or(Path::new("."))
}
