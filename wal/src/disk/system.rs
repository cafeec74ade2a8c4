//! The file system operations that a log needs, and their real implementation.

use std::fs::{self, OpenOptions, TryLockError};
use std::io;
use std::os::unix::fs::{DirBuilderExt, FileExt, MetadataExt, OpenOptionsExt};
use std::path::{Path, PathBuf};

use bytes::Bytes;

use super::{allocate, map};

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum Open {
    Read,
    /// Read and write an existing file.
    Write,
    /// As `Write`, but creates a missing file.
    OrCreate,
    /// As `OrCreate`, but truncates the file.
    Truncate,
}

/// Operations on paths.
pub(crate) trait Names {
    type File: Content;
    /// Held until it is dropped.
    type Lock;

    fn open(&self, path: &Path, how: Open) -> io::Result<Self::File>;
    fn read(&self, path: &Path) -> io::Result<Vec<u8>>;
    /// The entries of a directory, in any order.
    fn list(&self, folder: &Path) -> io::Result<Vec<PathBuf>>;
    /// The inode and the length.
    fn stat(&self, path: &Path) -> io::Result<(u64, u64)>;
    /// Replaces an existing `to`.
    fn rename(&self, from: &Path, to: &Path) -> io::Result<()>;
    fn remove(&self, path: &Path) -> io::Result<()>;
    fn create_folder(&self, path: &Path) -> io::Result<()>;
    /// Removes a directory with its contents.
    fn remove_folder(&self, path: &Path) -> io::Result<()>;
    /// Makes added and removed entries of a directory durable.
    fn sync_folder(&self, path: &Path) -> io::Result<()>;
    /// `None` if another process holds the lock.
    fn lock(&self, path: &Path) -> io::Result<Option<Self::Lock>>;
}

pub(crate) trait Content {
    fn length(&self) -> io::Result<u64>;
    fn set_length(&self, bytes: u64) -> io::Result<()>;
    fn read_at(&self, into: &mut [u8], offset: u64) -> io::Result<()>;
    fn write_at(&self, bytes: &[u8], offset: u64) -> io::Result<()>;
    /// Grows the file to at least `bytes`, with allocated zeros.
    fn allocate(&self, bytes: u64) -> io::Result<()>;
    /// Starts writeback of this range without waiting, so that the next fsync has less to write.
    fn begin_writeback(&self, offset: u64, bytes: u64);
    /// `fdatasync`: the data and the metadata needed to read it, but not the file's times.
    fn sync_data(&self) -> io::Result<()>;
    /// `fsync`: data and metadata.
    fn sync_all(&self) -> io::Result<()>;
    /// Maps the first `length` bytes, which must exist.
    fn map(&self, length: usize) -> io::Result<Bytes>;
}

#[derive(Debug, Clone, Copy, Default)]
pub(crate) struct System;

/// Excludes other writers. The kernel releases it when the process dies.
#[derive(Debug)]
pub(crate) struct FileLock(fs::File);

impl Drop for FileLock {
    fn drop(&mut self) {
        // Closing the file is not enough: a child process that another thread is spawning has a copy of the
        // descriptor until its `exec`. If this fails, the lock is only held longer.
        let _ = self.0.unlock();
    }
}

impl Names for System {
    type File = fs::File;
    type Lock = FileLock;

    fn open(&self, path: &Path, how: Open) -> io::Result<fs::File> {
        OpenOptions::new()
            .read(true)
            .write(how != Open::Read)
            .create(matches!(how, Open::OrCreate | Open::Truncate))
            .truncate(how == Open::Truncate)
            // A log has every row of its source.
            .mode(0o600)
            .open(path)
    }

    fn read(&self, path: &Path) -> io::Result<Vec<u8>> {
        fs::read(path)
    }

    fn list(&self, folder: &Path) -> io::Result<Vec<PathBuf>> {
        fs::read_dir(folder)?.map(|entry| Ok(entry?.path())).collect()
    }

    fn stat(&self, path: &Path) -> io::Result<(u64, u64)> {
        let file = fs::metadata(path)?;
        Ok((file.ino(), file.len()))
    }

    fn rename(&self, from: &Path, to: &Path) -> io::Result<()> {
        fs::rename(from, to)
    }

    fn remove(&self, path: &Path) -> io::Result<()> {
        fs::remove_file(path)
    }

    fn create_folder(&self, path: &Path) -> io::Result<()> {
        fs::DirBuilder::new().mode(0o700).create(path)
    }

    fn remove_folder(&self, path: &Path) -> io::Result<()> {
        fs::remove_dir_all(path)
    }

    fn sync_folder(&self, path: &Path) -> io::Result<()> {
        fs::File::open(path)?.sync_all()
    }

    fn lock(&self, path: &Path) -> io::Result<Option<FileLock>> {
        let file = self.open(path, Open::OrCreate)?;
        match file.try_lock() {
            Ok(()) => Ok(Some(FileLock(file))),
            Err(TryLockError::WouldBlock) => Ok(None),
            Err(TryLockError::Error(source)) => Err(source),
        }
    }
}

impl Content for fs::File {
    fn length(&self) -> io::Result<u64> {
        Ok(self.metadata()?.len())
    }

    fn set_length(&self, bytes: u64) -> io::Result<()> {
        self.set_len(bytes)
    }

    fn read_at(&self, into: &mut [u8], offset: u64) -> io::Result<()> {
        self.read_exact_at(into, offset)
    }

    fn write_at(&self, bytes: &[u8], offset: u64) -> io::Result<()> {
        self.write_all_at(bytes, offset)
    }

    fn allocate(&self, bytes: u64) -> io::Result<()> {
        allocate::allocate(self, bytes)
    }

    fn begin_writeback(&self, offset: u64, bytes: u64) {
        allocate::begin_writeback(self, offset, bytes);
    }

    fn sync_data(&self) -> io::Result<()> {
        fs::File::sync_data(self)
    }

    fn sync_all(&self) -> io::Result<()> {
        fs::File::sync_all(self)
    }

    fn map(&self, length: usize) -> io::Result<Bytes> {
        map::map(self, length)
    }
}
