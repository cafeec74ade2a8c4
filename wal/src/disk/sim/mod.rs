//! A disk in memory. A crash loses any part of what was not fsynced, including parts of single writes.
//!
//! It is harsher than real file systems: a file's name, its length and each write persist independently of
//! one another, until an fsync of the file (data, length) or of its directory (names). The changes that
//! persist are applied in their original order. A journal records every change, so a test can stop after any
//! of them.

mod platter;

use std::io;
use std::path::{Path, PathBuf};
use std::sync::{Arc, Mutex, MutexGuard, PoisonError};

use bytes::Bytes;

use super::system::{Content, Names, Open};
pub use platter::{Fate, FileChange, NameChange, Pending, Platter, Step};
use platter::{Node, index};

/// Clones share the same disk.
#[derive(Debug, Clone, Default)]
pub struct SimDisk(Arc<Mutex<State>>);

#[derive(Debug, Default)]
struct State {
    now: Platter,
    journal: Vec<Step>,
    /// Bytes that still fit.
    space: Option<u64>,
    /// How many fsyncs still succeed.
    syncs: Option<u64>,
    lies: bool,
}

impl SimDisk {
    pub fn new() -> SimDisk {
        SimDisk::default()
    }

    /// A machine that starts with what is on `platter`.
    pub fn starting_with(platter: Platter) -> SimDisk {
        SimDisk(Arc::new(Mutex::new(State { now: platter, ..State::default() })))
    }

    /// A copy of the disk's current state.
    pub fn platter(&self) -> Platter {
        self.state().now.clone()
    }

    pub fn steps(&self) -> usize {
        self.state().journal.len()
    }

    pub fn journal(&self) -> Vec<Step> {
        self.state().journal.clone()
    }

    /// The disk is full after this many more bytes are written or allocated.
    pub fn set_space(&self, bytes: Option<u64>) {
        self.state().space = bytes;
    }

    /// After this many more fsyncs, each fsync fails and makes nothing durable.
    pub fn set_syncs(&self, count: Option<u64>) {
        self.state().syncs = count;
    }

    /// Fsyncs succeed from now on, and make nothing durable.
    pub fn lie(&self) {
        self.state().lies = true;
    }

    fn state(&self) -> MutexGuard<'_, State> {
        self.0.lock().unwrap_or_else(PoisonError::into_inner)
    }
}

impl State {
    fn step(&mut self, step: Step) {
        self.now.apply(&step);
        self.journal.push(step);
    }

    /// Takes up to `bytes` of the free space, and returns how much it got.
    fn take_space(&mut self, bytes: u64) -> u64 {
        let granted = self.space.map_or(bytes, |space| space.min(bytes));
        self.space = self.space.map(|space| space - granted);
        granted
    }

    fn sync(&mut self, step: Step) -> io::Result<()> {
        match self.syncs {
            Some(0) => return Err(io::Error::other("planted")),
            Some(left) => self.syncs = Some(left - 1),
            None => {}
        }
        if !self.lies {
            self.step(step);
        }
        Ok(())
    }

    fn put(&mut self, path: &Path, node: Node) -> io::Result<()> {
        let (folder, name) = self.now.parent_and_name(path)?;
        let put = Some((name.to_owned(), node));
        self.step(Step::Names(folder, NameChange { gone: None, put }));
        Ok(())
    }
}

impl Names for SimDisk {
    type File = SimFile;
    type Lock = ();

    fn open(&self, path: &Path, how: Open) -> io::Result<SimFile> {
        let mut state = self.state();
        let file = match state.now.file(path) {
            Ok(file) => file,
            Err(error) if error.kind() == io::ErrorKind::NotFound => {
                if matches!(how, Open::Read | Open::Write) {
                    return Err(error);
                }
                let (file, _) = state.now.next();
                state.step(Step::NewFile);
                state.put(path, Node::File(file))?;
                file
            }
            Err(error) => return Err(error),
        };
        if how == Open::Truncate && !state.now.content(file).is_empty() {
            state.step(Step::File(file, FileChange::Length(0)));
        }
        drop(state);
        Ok(SimFile { disk: self.clone(), file })
    }

    fn read(&self, path: &Path) -> io::Result<Vec<u8>> {
        let state = self.state();
        let file = state.now.file(path)?;
        Ok(state.now.content(file).to_vec())
    }

    fn list(&self, folder: &Path) -> io::Result<Vec<PathBuf>> {
        let state = self.state();
        let inner = state.now.folder(folder)?;
        Ok(state.now.names(inner).map(|name| folder.join(name)).collect())
    }

    fn stat(&self, path: &Path) -> io::Result<(u64, u64)> {
        let state = self.state();
        Ok(match state.now.node(path)? {
            Node::File(file) => (file as u64, state.now.content(file).len() as u64),
            Node::Folder(folder) => (folder as u64, 0),
        })
    }

    fn rename(&self, from: &Path, to: &Path) -> io::Result<()> {
        let mut state = self.state();
        let node = state.now.node(from)?;
        let ((folder, gone), (same, name)) =
            (state.now.parent_and_name(from)?, state.now.parent_and_name(to)?);
        assert_eq!(folder, same, "a log renames within a folder only");
        let (gone, put) = (Some(gone.to_owned()), Some((name.to_owned(), node)));
        state.step(Step::Names(folder, NameChange { gone, put }));
        Ok(())
    }

    fn remove(&self, path: &Path) -> io::Result<()> {
        let mut state = self.state();
        state.now.file(path)?;
        let (folder, name) = state.now.parent_and_name(path)?;
        state.step(Step::Names(folder, NameChange { gone: Some(name.to_owned()), put: None }));
        Ok(())
    }

    fn create_folder(&self, path: &Path) -> io::Result<()> {
        let mut state = self.state();
        if state.now.node(path).is_ok() {
            return Err(io::ErrorKind::AlreadyExists.into());
        }
        let (_, folder) = state.now.next();
        state.step(Step::NewFolder);
        state.put(path, Node::Folder(folder))
    }

    fn remove_folder(&self, path: &Path) -> io::Result<()> {
        for inner in self.list(path)? {
            self.remove(&inner)?;
        }
        let mut state = self.state();
        let (folder, name) = state.now.parent_and_name(path)?;
        state.step(Step::Names(folder, NameChange { gone: Some(name.to_owned()), put: None }));
        Ok(())
    }

    fn sync_folder(&self, path: &Path) -> io::Result<()> {
        let mut state = self.state();
        let folder = state.now.folder(path)?;
        state.sync(Step::SyncFolder(folder))
    }

    /// One process uses this disk at a time.
    fn lock(&self, _path: &Path) -> io::Result<Option<()>> {
        Ok(Some(()))
    }
}

/// An open file of a [`SimDisk`].
#[derive(Debug)]
pub struct SimFile {
    disk: SimDisk,
    file: usize,
}

impl Content for SimFile {
    fn length(&self) -> io::Result<u64> {
        Ok(self.disk.state().now.content(self.file).len() as u64)
    }

    fn set_length(&self, bytes: u64) -> io::Result<()> {
        self.disk.state().step(Step::File(self.file, FileChange::Length(bytes)));
        Ok(())
    }

    fn read_at(&self, into: &mut [u8], offset: u64) -> io::Result<()> {
        let state = self.disk.state();
        let file = state.now.content(self.file);
        let found = file.get(index(offset)..).and_then(|rest| rest.get(..into.len()));
        into.copy_from_slice(found.ok_or(io::ErrorKind::UnexpectedEof)?);
        Ok(())
    }

    fn write_at(&self, bytes: &[u8], offset: u64) -> io::Result<()> {
        let mut state = self.disk.state();
        let granted = state.take_space(bytes.len() as u64);
        if granted > 0 {
            let written = Bytes::copy_from_slice(&bytes[..index(granted)]);
            state.step(Step::File(self.file, FileChange::Write(offset, written)));
        }
        if granted < bytes.len() as u64 {
            return Err(io::ErrorKind::StorageFull.into());
        }
        Ok(())
    }

    fn allocate(&self, bytes: u64) -> io::Result<()> {
        let mut state = self.disk.state();
        let length = state.now.content(self.file).len() as u64;
        if bytes <= length {
            return Ok(());
        }
        if state.take_space(bytes - length) < bytes - length {
            return Err(io::ErrorKind::StorageFull.into());
        }
        state.step(Step::File(self.file, FileChange::Length(bytes)));
        Ok(())
    }

    /// The simulated crash decides what persists without an fsync.
    fn begin_writeback(&self, _offset: u64, _bytes: u64) {}

    fn sync_data(&self) -> io::Result<()> {
        self.disk.state().sync(Step::SyncFile(self.file))
    }

    fn sync_all(&self) -> io::Result<()> {
        self.sync_data()
    }

    fn map(&self, length: usize) -> io::Result<Bytes> {
        Ok(Bytes::copy_from_slice(&self.disk.state().now.content(self.file)[..length]))
    }
}
