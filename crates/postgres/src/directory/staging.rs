//! Where a new copy waits until it is complete, and how it then replaces the server's data (I21).
//!
//! Each directory that may be a disk of its own gets a subdirectory, so the copy moves by renames.

use std::fs::{self, File};
use std::io::{self, ErrorKind};
use std::os::unix::fs::{MetadataExt, chown, symlink};
use std::path::{Path, PathBuf};

use super::files::ignore_missing;
use super::{DataDirectory, failed};
use crate::error::Error;

/// PostgreSQL's tools skip names with this prefix.
pub(super) const STAGING: &str = "pgsql_tmp.plimsoll_copy";

/// The directories of a copy.
#[derive(Debug, Clone)]
pub struct Staging {
    pub(super) data: PathBuf,
    /// The donor's tablespaces.
    pub(super) tablespaces: Vec<PathBuf>,
}

impl Staging {
    /// For a donor with these `tablespaces`.
    pub fn new(directory: &DataDirectory, tablespaces: &[PathBuf]) -> Staging {
        Staging { data: directory.path().to_owned(), tablespaces: tablespaces.to_vec() }
    }

    /// Whether an earlier attempt has left files of tables.
    pub fn has_files(&self) -> bool {
        let has_entries = |path: PathBuf| entries(&path).is_ok_and(|found| !found.is_empty());
        has_entries(self.data.join(STAGING).join("base"))
            || self.tablespaces.iter().any(|directory| has_entries(directory.join(STAGING)))
    }

    /// Where the copy has this WAL file, relative to the data directory.
    pub fn wal_file(name: &str) -> PathBuf {
        [STAGING, "pg_wal", name].iter().collect()
    }

    pub(super) fn wal(&self) -> PathBuf {
        self.data.join("pg_wal")
    }

    /// Deletes the copy.
    pub fn clear(&self) {
        for parent in self.tablespaces.iter().chain([&self.wal(), &self.data]) {
            // If a directory remains, `pg_basebackup` reports it.
            let _ = fs::remove_dir_all(parent.join(STAGING));
        }
    }

    /// Durably moves the copy into the directories that [`DataDirectory::wipe`] has emptied.
    pub fn move_in(self) -> Result<(), Error> {
        let (copy, wal) = (self.data.join(STAGING), self.wal());
        let work = || {
            if copy.join("pg_wal").is_symlink() {
                fs::remove_file(copy.join("pg_wal"))?;
                move_entries(&wal.join(STAGING), &wal)?;
            }
            for link in entries(&copy.join("pg_tblspc"))? {
                let staged = fs::read_link(&link).unwrap_or_default();
                if let Some(tablespace) = staged.parent().filter(|_| staged.ends_with(STAGING)) {
                    move_entries(&staged, tablespace)?;
                    fs::remove_file(&link)?;
                    symlink(tablespace, &link)?;
                }
            }
            File::open(copy.join("pg_tblspc"))?.sync_all()?;
            move_entries(&copy, &self.data)
        };
        work().map_err(failed("move the copy into", &self.data))?;
        self.clear();
        Ok(())
    }
}

pub(super) fn entries(directory: &Path) -> io::Result<Vec<PathBuf>> {
    fs::read_dir(directory)?.map(|entry| Ok(entry?.path())).collect()
}

/// A file that is in `to` already is the host's own, and stays.
fn move_entries(from: &Path, to: &Path) -> io::Result<()> {
    for path in entries(from)? {
        let (target, found) =
            (to.join(path.file_name().unwrap_or_default()), path.symlink_metadata()?);
        if target.symlink_metadata().is_err() {
            match fs::rename(&path, &target) {
                Ok(()) => continue,
                Err(error) if error.kind() != ErrorKind::CrossesDevices => return Err(error),
                Err(_) if found.is_dir() => fs::create_dir(&target)?,
                Err(_) => fs::copy(&path, &target).and_then(|_| fs::remove_file(&path))?,
            }
            fs::set_permissions(&target, found.permissions())?;
            chown(&target, Some(found.uid()), None)?;
            File::open(&target)?.sync_all()?;
        }
        if found.is_dir() {
            move_entries(&path, &target)?;
        }
    }
    File::open(to)?.sync_all()
}

/// Deletes `path`, except for mount points and the new copy. A mounted file system is emptied only if `is_data`.
fn delete(path: &Path, is_data: bool) -> io::Result<()> {
    if path.ends_with(STAGING) || path.ends_with("lost+found") {
        return Ok(());
    }
    let is_directory = path.symlink_metadata()?.is_dir();
    let remove = || match if is_directory { fs::remove_dir(path) } else { fs::remove_file(path) } {
        Ok(()) => Ok(false),
        Err(error) if error.kind() == ErrorKind::ResourceBusy => Ok(is_directory && is_data),
        Err(error) if error.kind() == ErrorKind::DirectoryNotEmpty => Ok(true),
        Err(error) => Err(error),
    };
    let has_contents = remove()?;
    if has_contents {
        entries(path)?.iter().try_for_each(|entry| delete(entry, is_data))?;
        remove()?;
    }
    Ok(())
}

impl DataDirectory {
    /// Deletes the data, with its WAL and with what its own version and the donor's `major` have in `tablespaces`.
    /// `pg_wal` stays a link to `wal_directory`.
    pub fn wipe(
        &self,
        wal_directory: Option<&Path>,
        tablespaces: &[PathBuf],
        major: u32,
    ) -> Result<(), Error> {
        let versions = self.versions(major);
        let name =
            |path: &Path| path.file_name().unwrap_or_default().to_string_lossy().into_owned();
        let wipe = || {
            // First, so that no server starts on what is left.
            ignore_missing(fs::remove_file(self.path().join("global/pg_control")))?;
            for path in tablespaces.iter().flat_map(|directory| entries(directory)).flatten() {
                if versions.iter().any(|version| name(&path).starts_with(version)) {
                    delete(&path, true)?;
                }
            }
            for path in entries(self.path())? {
                delete(&path, is_data_directory(&name(&path)))?;
            }
            let Some(directory) = wal_directory else { return Ok(()) };
            if !directory.exists() {
                fs::create_dir_all(directory)?;
                chown(directory, Some(self.path().metadata()?.uid()), None)?;
            }
            entries(directory)?.iter().try_for_each(|path| delete(path, true))?;
            symlink(directory, self.path().join("pg_wal"))
        };
        wipe().map_err(failed("empty", self.path()))
    }
}

fn is_data_directory(name: &str) -> bool {
    let prefixed = "commit_ts dynshmem logical multixact notify replslot serial snapshots stat stat_tmp subtrans tblspc \
                    twophase wal xact";
    ["base", "global"].contains(&name)
        || prefixed.split(' ').any(|one| name.strip_prefix("pg_") == Some(one))
}
