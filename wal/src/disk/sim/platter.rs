//! The contents of a simulated disk, and what survives a crash.

use std::collections::{BTreeMap, BTreeSet};
use std::ffi::{OsStr, OsString};
use std::io;
use std::path::Path;

use bytes::Bytes;

use crate::disk;

/// One operation on the disk.
#[derive(Debug, Clone)]
pub enum Step {
    /// A new file, under no name yet.
    NewFile,
    /// A new folder, under no name yet.
    NewFolder,
    File(usize, FileChange),
    /// A change of the names in a folder.
    Names(usize, NameChange),
    /// An fsync of a file.
    SyncFile(usize),
    /// An fsync of a directory.
    SyncFolder(usize),
}

#[derive(Debug, Clone)]
pub enum FileChange {
    /// Bytes at an offset.
    Write(u64, Bytes),
    /// A new length; zeros where it grows.
    Length(u64),
}

/// An atomic change of a directory's entries.
#[derive(Debug, Clone)]
pub struct NameChange {
    pub(super) gone: Option<OsString>,
    pub(super) put: Option<(OsString, Node)>,
}

/// The target of a directory entry.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub(super) enum Node {
    File(usize),
    Folder(usize),
}

/// Files and directories, both as programs see them and as they are persisted.
#[derive(Debug, Clone)]
pub struct Platter {
    files: Vec<File>,
    /// The first is the root.
    folders: Vec<Folder>,
    steps: u64,
}

#[derive(Debug, Clone, Default)]
struct File {
    now: Vec<u8>,
    durable: Vec<u8>,
    /// The changes from `durable` to `now`, each with the number of its step.
    pending: Vec<(u64, FileChange)>,
}

#[derive(Debug, Clone, Default)]
struct Folder {
    now: BTreeMap<OsString, Node>,
    durable: BTreeMap<OsString, Node>,
    pending: Vec<(u64, NameChange)>,
}

/// A change that is not durable yet.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct Pending {
    /// Number of its step; they are listed in this order.
    pub step: u64,
    /// Bytes that it writes; 0 for other changes.
    pub bytes: usize,
    /// It is atomic: a change of a name or a length, or an overwrite within one sector.
    pub whole: bool,
}

/// What a crash does to a pending change.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum Fate {
    Kept,
    Lost,
    /// Only this many leading bytes of a write persist.
    First(usize),
    /// Only the bytes after this many persist.
    Behind(usize),
}

const SECTOR: u64 = 512;

impl Default for Platter {
    fn default() -> Platter {
        Platter { files: Vec::new(), folders: vec![Folder::default()], steps: 0 }
    }
}

impl Platter {
    pub fn apply(&mut self, step: &Step) {
        self.steps += 1;
        match step {
            Step::NewFile => self.files.push(File::default()),
            Step::NewFolder => self.folders.push(Folder::default()),
            Step::File(file, change) => {
                let file = &mut self.files[*file];
                change.apply(&mut file.now);
                file.pending.push((self.steps, change.clone()));
            }
            Step::Names(folder, change) => {
                let folder = &mut self.folders[*folder];
                change.apply(&mut folder.now);
                folder.pending.push((self.steps, change.clone()));
            }
            Step::SyncFile(file) => {
                let file = &mut self.files[*file];
                file.pending.clear();
                file.durable.clone_from(&file.now);
            }
            Step::SyncFolder(folder) => {
                let folder = &mut self.folders[*folder];
                folder.pending.clear();
                folder.durable.clone_from(&folder.now);
            }
        }
    }

    /// The changes that are not durable yet, oldest first. Leaves out files that have no name any more.
    pub fn pending(&self) -> Vec<Pending> {
        let mut all: Vec<Pending> = Vec::new();
        for folder in &self.folders {
            let names = folder.pending.iter();
            all.extend(names.map(|&(step, _)| Pending { step, bytes: 0, whole: true }));
        }
        for file in self.named_files() {
            let file = &self.files[file];
            all.extend(file.pending.iter().map(|(step, change)| match change {
                FileChange::Write(offset, bytes) => {
                    let end = offset + bytes.len() as u64;
                    let one_sector = offset / SECTOR == end.saturating_sub(1) / SECTOR;
                    let whole = one_sector && end <= file.durable.len() as u64;
                    Pending { step: *step, bytes: bytes.len(), whole }
                }
                FileChange::Length(_) => Pending { step: *step, bytes: 0, whole: true },
            }));
        }
        all.sort_by_key(|pending| pending.step);
        all
    }

    fn named_files(&self) -> BTreeSet<usize> {
        let nodes = self.folders.iter().flat_map(|folder| {
            let put = folder.pending.iter().filter_map(|(_, change)| change.put.as_ref());
            let named = folder.now.values().chain(folder.durable.values());
            named.chain(put.map(|(_, node)| node))
        });
        let file = |node: &Node| match node {
            Node::File(file) => Some(*file),
            Node::Folder(_) => None,
        };
        nodes.filter_map(file).collect()
    }

    /// The disk after a power loss, with nothing pending. `fate` decides whether each pending change persists.
    pub fn crashed(&self, mut fate: impl FnMut(u64) -> Fate) -> Platter {
        let mut left = Platter { steps: self.steps, files: Vec::new(), folders: Vec::new() };
        for file in &self.files {
            let mut bytes = file.durable.clone();
            for (step, change) in &file.pending {
                change.apply_in_part(&fate(*step), &mut bytes);
            }
            left.files.push(File { now: bytes.clone(), durable: bytes, pending: Vec::new() });
        }
        for folder in &self.folders {
            let mut names = folder.durable.clone();
            for (step, change) in &folder.pending {
                if fate(*step) == Fate::Kept {
                    change.apply(&mut names);
                }
            }
            left.folders.push(Folder { now: names.clone(), durable: names, pending: Vec::new() });
        }
        left
    }

    /// The file's bytes as programs see them.
    pub(super) fn content(&self, file: usize) -> &[u8] {
        &self.files[file].now
    }

    pub(super) fn names(&self, folder: usize) -> impl Iterator<Item = &OsString> {
        self.folders[folder].now.keys()
    }

    /// The numbers of the next new file and the next new directory.
    pub(super) fn next(&self) -> (usize, usize) {
        (self.files.len(), self.folders.len())
    }

    pub(super) fn folder(&self, path: &Path) -> io::Result<usize> {
        let mut folder = 0;
        for part in path.components().filter(|part| part.as_os_str() != "/") {
            match self.folders[folder].now.get(part.as_os_str()) {
                Some(Node::Folder(inner)) => folder = *inner,
                Some(Node::File(_)) => return Err(io::ErrorKind::NotADirectory.into()),
                None => return Err(io::ErrorKind::NotFound.into()),
            }
        }
        Ok(folder)
    }

    /// Splits a path into its parent directory and its last component.
    pub(super) fn parent_and_name<'a>(&self, path: &'a Path) -> io::Result<(usize, &'a OsStr)> {
        let name = path.file_name().ok_or(io::ErrorKind::InvalidInput)?;
        Ok((self.folder(disk::parent(path))?, name))
    }

    pub(super) fn node(&self, path: &Path) -> io::Result<Node> {
        let (folder, name) = self.parent_and_name(path)?;
        let node = self.folders[folder].now.get(name);
        node.copied().ok_or_else(|| io::ErrorKind::NotFound.into())
    }

    pub(super) fn file(&self, path: &Path) -> io::Result<usize> {
        match self.node(path)? {
            Node::File(file) => Ok(file),
            Node::Folder(_) => Err(io::ErrorKind::IsADirectory.into()),
        }
    }
}

impl FileChange {
    fn apply(&self, file: &mut Vec<u8>) {
        self.apply_in_part(&Fate::Kept, file);
    }

    fn apply_in_part(&self, fate: &Fate, file: &mut Vec<u8>) {
        let (offset, bytes) = match self {
            FileChange::Length(bytes) if *fate == Fate::Kept => {
                return file.resize(index(*bytes), 0);
            }
            FileChange::Length(_) => return,
            FileChange::Write(offset, bytes) => (index(*offset), bytes),
        };
        let part = match fate {
            Fate::Kept => 0..bytes.len(),
            Fate::Lost => return,
            Fate::First(count) => 0..bytes.len().min(*count),
            Fate::Behind(count) => bytes.len().min(*count)..bytes.len(),
        };
        let (start, end) = (offset + part.start, offset + part.end);
        if file.len() < end {
            file.resize(end, 0);
        }
        file[start..end].copy_from_slice(&bytes[part]);
    }
}

impl NameChange {
    fn apply(&self, names: &mut BTreeMap<OsString, Node>) {
        if let Some(gone) = &self.gone {
            names.remove(gone);
        }
        if let Some((name, node)) = &self.put {
            names.insert(name.clone(), *node);
        }
    }
}

pub(super) fn index(bytes: u64) -> usize {
    usize::try_from(bytes).unwrap_or(usize::MAX)
}
