//! Keeps a server's own configuration, which `pg_rewind` and `pg_basebackup` replace with the source's.

use std::fs::{self, File, Permissions};
use std::io;
use std::os::unix::fs::{DirBuilderExt, MetadataExt, PermissionsExt, lchown, symlink};
use std::path::{Path, PathBuf};

use super::files::{fresh_directory, ignore_missing, sync_parent};
use super::{DataDirectory, failed};
use crate::error::Error;

const SAVED: &str = "postgres-config";
/// The options of the server's last start.
pub(super) const OPTIONS: &str = "postmaster.opts";
/// The entries that are data or logs, besides the directories named `pg_*`.
const DATA: [&str; 15] = [
    super::staging::STAGING,
    "PG_VERSION",
    "backup_label",
    "backup_label.old",
    "backup_manifest",
    "base",
    "current_logfiles",
    "global",
    "log",
    "lost+found",
    "postmaster.pid",
    "promote",
    "recovery.signal",
    "tablespace_map",
    "tablespace_map.old",
];
/// A larger file is no configuration file.
const FILE_MAX: u64 = 4 << 20;

/// The files and symbolic links under `root`, relative to it, that are not PostgreSQL's data.
fn own_files(root: &Path) -> io::Result<Vec<PathBuf>> {
    let (mut found, mut directories) = (Vec::new(), vec![PathBuf::new()]);
    while let Some(directory) = directories.pop() {
        for entry in fs::read_dir(root.join(&directory))? {
            let entry = entry?;
            let (path, kind) = (directory.join(entry.file_name()), entry.metadata()?);
            let name = path.to_string_lossy();
            if DATA.contains(&&*name) || name.starts_with("pg_") && !name.contains('.') {
                continue;
            }
            if kind.is_dir() {
                directories.push(path);
            } else if kind.is_symlink() || kind.is_file() && kind.len() <= FILE_MAX {
                found.push(path);
            }
        }
    }
    Ok(found)
}

/// Copies durably. The file is later restored with `user` as its owner, and a private key of that user must not be
/// readable by its group.
fn copy_file(path: &Path, copy: &Path, user: u32) -> io::Result<()> {
    fs::copy(path, copy)?;
    let found = fs::metadata(path)?;
    if found.uid() != user && found.mode() & 0o004 == 0 {
        fs::set_permissions(copy, Permissions::from_mode(found.mode() & 0o700))?;
    }
    File::open(copy)?.sync_all()
}

fn is_same_file(one: &Path, other: &Path) -> bool {
    let read = |path: &Path| Some((fs::symlink_metadata(path).ok()?.mode(), fs::read(path).ok()?));
    read(one).is_some_and(|one| Some(one) == read(other))
}

impl DataDirectory {
    /// Saves the configuration. Without `all`, only the options of the server's last start.
    pub fn save_config(&self, all: bool) -> Result<(), Error> {
        let (saved, user) = (self.work.join(SAVED), self.owner()?.0);
        let save = || {
            fresh_directory(&saved)?;
            for name in own_files(self.path())?.into_iter().filter(|name| all || name == OPTIONS) {
                let (path, copy) = (self.path().join(&name), saved.join(&name));
                fs::create_dir_all(copy.parent().unwrap_or(&saved))?;
                match fs::read_link(&path) {
                    Ok(target) => symlink(target, &copy)?,
                    Err(_) => copy_file(&path, &copy, user)?,
                }
                sync_parent(&copy)?;
            }
            sync_parent(&saved)
        };
        save().map_err(failed("save the server's configuration in", &saved))
    }

    /// Removes those saved files from the directory that `pg_rewind` would fail at: a symbolic link where the source
    /// has a file, and a file that the server's user cannot write, such as a TLS key.
    pub fn remove_unwritable_config(&self) -> Result<(), Error> {
        let user = self.owner()?.0;
        let is_unwritable = |path: &PathBuf| {
            fs::symlink_metadata(path).is_ok_and(|found| {
                found.is_symlink() || found.uid() != user || found.mode() & 0o200 == 0
            })
        };
        let remove = || {
            let paths =
                own_files(&self.work.join(SAVED))?.into_iter().map(|name| self.path().join(name));
            paths.filter(is_unwritable).try_for_each(fs::remove_file)
        };
        remove().map_err(failed("remove the read-only files in", self.path()))
    }

    /// Puts the saved configuration back. Returns whether it had a `postgresql.conf`.
    pub fn restore_config(&self) -> Result<bool, Error> {
        let (saved, (user, group)) = (self.work.join(SAVED), self.owner()?);
        for name in own_files(&saved).map_err(failed("read", &saved))? {
            let (copy, path) = (saved.join(&name), self.path().join(&name));
            let missing: Vec<&Path> =
                path.ancestors().skip(1).take_while(|parent| !parent.exists()).collect();
            for parent in missing.into_iter().rev() {
                let created = fs::DirBuilder::new().mode(0o700).create(parent);
                created
                    .and_then(|()| lchown(parent, Some(user), Some(group)))
                    .map_err(failed("create", parent))?;
            }
            let restored = match fs::read_link(&copy) {
                Ok(target) => ignore_missing(fs::remove_file(&path))
                    .and_then(|()| symlink(target, &path))
                    .and_then(|()| sync_parent(&path)),
                // A mounted file has stayed, and cannot be replaced.
                Err(_) if is_same_file(&copy, &path) => Ok(()),
                Err(_) => {
                    self.write(&name, &fs::read(&copy).map_err(failed("read", &copy))?)?;
                    // The server refuses a private key that its group can read.
                    fs::metadata(&copy).and_then(|saved| {
                        fs::set_permissions(
                            &path,
                            Permissions::from_mode(saved.permissions().mode() & 0o777),
                        )
                    })
                }
            };
            restored.map_err(failed("restore", &path))?;
        }
        Ok(fs::symlink_metadata(saved.join("postgresql.conf")).is_ok())
    }

    /// The file `name` from the directory, or else from the saved configuration.
    pub(super) fn read_own(&self, name: &str) -> Option<String> {
        let paths = [self.path().join(name), self.work.join(SAVED).join(name)];
        paths.iter().find_map(|path| fs::read_to_string(path).ok())
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn links_and_directories_of_the_operator_are_configuration_and_the_data_is_not() {
        let root = tempfile::tempdir().unwrap();
        for name in [
            "pg_hba.conf",
            "pg_hba.d/app",
            "certs/old/server.key",
            "base/1/1259",
            "pg_wal/x.history",
            "log/a.log",
            "PG_VERSION",
        ] {
            let path = root.path().join(name);
            fs::create_dir_all(path.parent().unwrap()).unwrap();
            fs::write(path, "").unwrap();
        }
        symlink("/etc/postgresql.conf", root.path().join("postgresql.conf")).unwrap();
        let mut found = own_files(root.path()).unwrap();
        found.sort();
        assert_eq!(
            found,
            ["certs/old/server.key", "pg_hba.conf", "pg_hba.d/app", "postgresql.conf"]
                .map(PathBuf::from)
        );
    }
}
