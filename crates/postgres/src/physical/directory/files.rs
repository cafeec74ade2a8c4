//! Writes the files that decide how the server starts, and keeps its configuration across a rewind or a new copy.

use std::fmt::Write as _;
use std::fs::{self, File, OpenOptions, Permissions};
use std::io::{self, Write};
use std::os::unix::fs::{DirBuilderExt, OpenOptionsExt, PermissionsExt, chown, fchown};
use std::path::{Path, PathBuf};

use super::{DataDirectory, failed};
use crate::physical::error::Error;
use crate::physical::timeline::Timeline;

const SIGNAL: &str = "standby.signal";
const AUTO_CONF: &str = "postgresql.auto.conf";
const SAVED_CONFIG: &str = "postgres-config";
/// The options of the server's last start.
pub(super) const OPTIONS: &str = "postmaster.opts";
/// The files at the top of a data directory that belong to the data. All others are this server's own.
const DATA_FILES: [&str; 8] = [
    "PG_VERSION",
    "backup_label",
    "backup_manifest",
    "current_logfiles",
    "postmaster.pid",
    "promote",
    "recovery.signal",
    "tablespace_map",
];
/// A larger file is no configuration file.
const CONFIG_MAX: u64 = 4 << 20;
/// The WAL files that are kept of a diverged server, from the fork on.
const DIVERGED_SEGMENTS: usize = 64;

pub(super) fn ignore_missing(result: io::Result<()>) -> io::Result<()> {
    match result {
        Err(error) if error.kind() == io::ErrorKind::NotFound => Ok(()),
        other => other,
    }
}

fn sync_parent(path: &Path) -> io::Result<()> {
    File::open(path.parent().unwrap_or(path))?.sync_all()
}

/// The configuration files in `directory`, relative to it: those at the top, and in `*.d` directories.
fn config_files(directory: &Path, nested: bool) -> io::Result<Vec<PathBuf>> {
    let mut found = Vec::new();
    for entry in fs::read_dir(directory)? {
        let entry = entry?;
        let (name, kind) = (entry.file_name().to_string_lossy().into_owned(), entry.metadata()?);
        if kind.is_dir() && !nested && name.ends_with(".d") {
            found.extend(
                config_files(&entry.path(), true)?
                    .into_iter()
                    .map(|inner| Path::new(&name).join(inner)),
            );
        } else if kind.is_file()
            && kind.len() <= CONFIG_MAX
            && !DATA_FILES.iter().any(|data| name.starts_with(data))
        {
            found.push(entry.file_name().into());
        }
    }
    Ok(found)
}

/// Makes `path` an empty directory that only the agent can read.
fn fresh_directory(path: &Path) -> io::Result<()> {
    ignore_missing(fs::remove_dir_all(path))?;
    fs::DirBuilder::new().mode(0o700).create(path)
}

impl DataDirectory {
    /// Replaces a file in the directory, durably and as its owner's.
    pub fn write(&self, name: impl AsRef<Path>, content: &[u8]) -> Result<(), Error> {
        let ((user, group), path) = (self.owner()?, self.path().join(name));
        // PostgreSQL's tools pass over files with this prefix.
        let temporary = path.with_file_name("pgsql_tmp.plimsoll");
        let write = || {
            let mode = fs::metadata(self.path())?.permissions().mode() & 0o640;
            ignore_missing(fs::remove_file(&temporary))?;
            let mut file =
                OpenOptions::new().write(true).create_new(true).mode(mode).open(&temporary)?;
            if rustix::process::geteuid().is_root() {
                fchown(&file, Some(user), Some(group))?;
            }
            file.write_all(content)?;
            file.sync_all()?;
            fs::rename(&temporary, &path)?;
            sync_parent(&path)
        };
        write().map_err(failed("write", &path))
    }

    /// Decides whether the server next starts as a standby. A running primary is not affected.
    pub fn set_standby_signal(&self, on: bool) -> Result<(), Error> {
        let path = self.path().join(SIGNAL);
        match (on, path.exists()) {
            (true, false) => self.write(SIGNAL, b""),
            (false, true) => fs::remove_file(&path)
                .and_then(|()| sync_parent(&path))
                .map_err(failed("remove", &path)),
            _ => Ok(()),
        }
    }

    /// Does what ALTER SYSTEM does, for a server that is down.
    pub fn set_offline(&self, settings: &[(&str, String)]) -> Result<(), Error> {
        let path = self.path().join(AUTO_CONF);
        let old = if path.exists() {
            fs::read(&path).map_err(failed("read", &path))?
        } else {
            Vec::new()
        };
        let mut content = Vec::new();
        for line in old.split(|byte| *byte == b'\n').filter(|line| !line.is_empty()) {
            let name = line.split(|byte| b"= \t".contains(byte)).next().unwrap_or_default();
            if !settings.iter().any(|(ours, _)| ours.as_bytes() == name) {
                content.extend([line, b"\n"].concat());
            }
        }
        let mut added = String::new();
        for (name, value) in settings {
            // Writing to a string cannot fail.
            let _ = writeln!(
                added,
                "{name} = '{}'",
                value.replace('\\', "\\\\").replace('\'', "''").replace('\n', "\\n")
            );
        }
        self.write(AUTO_CONF, &[content, added.into_bytes()].concat())
    }

    /// Writes the history files of `timeline`, so that the server follows it from its start.
    pub fn write_history(&self, timeline: &Timeline) -> Result<(), Error> {
        for number in timeline.numbers().filter(|number| *number > 1) {
            let name = format!("pg_wal/{number:08X}.history");
            if !self.path().join(&name).exists() {
                self.write(name, timeline.history_file(number).as_bytes())?;
            }
        }
        Ok(())
    }

    /// Saves the server's own configuration, which `pg_rewind` and `pg_basebackup` replace with the source's. Without
    /// `all`, only the options of its last start.
    pub fn save_config(&self, all: bool) -> Result<(), Error> {
        let saved = self.work.join(SAVED_CONFIG);
        let save = || {
            fresh_directory(&saved)?;
            for name in
                config_files(self.path(), false)?.into_iter().filter(|name| all || name == OPTIONS)
            {
                let copy = saved.join(&name);
                fs::create_dir_all(copy.parent().unwrap_or(&saved))?;
                fs::copy(self.path().join(&name), &copy)?;
                File::open(&copy)?.sync_all()?;
                sync_parent(&copy)?;
            }
            sync_parent(&saved)
        };
        save().map_err(failed("save the server's configuration in", &saved))
    }

    /// Puts the saved configuration back. Returns whether it had a `postgresql.conf`.
    pub fn restore_config(&self) -> Result<bool, Error> {
        let (saved, (user, group)) = (self.work.join(SAVED_CONFIG), self.owner()?);
        for name in config_files(&saved, false).map_err(failed("read", &saved))? {
            let (copy, path) = (saved.join(&name), self.path().join(&name));
            if let Some(parent) = path.parent().filter(|parent| !parent.exists()) {
                let created = fs::DirBuilder::new().mode(0o700).create(parent);
                created
                    .and_then(|()| chown(parent, Some(user), Some(group)))
                    .map_err(failed("create", parent))?;
            }
            self.write(&name, &fs::read(&copy).map_err(failed("read", &copy))?)?;
            if name.extension().is_some_and(|extension| extension == "key") {
                // The server refuses a private key that its group can read.
                fs::set_permissions(&path, Permissions::from_mode(0o600))
                    .map_err(failed("protect", &path))?;
            }
        }
        Ok(saved.join("postgresql.conf").exists())
    }

    /// The file `name` from the directory, or else from the saved configuration.
    pub(super) fn read_own(&self, name: &str) -> Option<String> {
        let paths = [self.path().join(name), self.work.join(SAVED_CONFIG).join(name)];
        paths.iter().find_map(|path| fs::read_to_string(path).ok())
    }

    /// Copies the WAL files `names` into the agent's `diverged-wal`, in place of those from the last rewind.
    pub fn save_wal(&self, names: impl Iterator<Item = String>) -> Result<PathBuf, Error> {
        let saved = self.work.join("diverged-wal");
        let save = || {
            fresh_directory(&saved)?;
            for name in names.take(DIVERGED_SEGMENTS) {
                ignore_missing(
                    fs::copy(self.path().join("pg_wal").join(&name), saved.join(&name)).map(drop),
                )?;
            }
            Ok(())
        };
        save().map_err(failed("save the diverged WAL in", &saved))?;
        Ok(saved)
    }

    /// Keeps the server from starting, even after a reboot, or allows it again. PostgreSQL refuses these modes.
    pub fn set_startable(&self, startable: bool) -> Result<(), Error> {
        let change = || {
            let mode = fs::metadata(self.path())?.permissions().mode() & 0o7750;
            let blocked = if mode & 0o050 == 0 { 0o020 } else { 0o001 };
            fs::set_permissions(
                self.path(),
                Permissions::from_mode(if startable { mode } else { mode | blocked }),
            )?;
            File::open(self.path())?.sync_all()
        };
        change().map_err(failed("change the mode of", self.path()))
    }
}
