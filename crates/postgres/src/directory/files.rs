//! Writes the files that decide how the server starts.

use std::fmt::Write as _;
use std::fs::{self, File, OpenOptions, Permissions};
use std::io::{self, Seek, SeekFrom, Write};
use std::os::unix::fs::{DirBuilderExt, OpenOptionsExt, PermissionsExt, fchown};
use std::path::{Path, PathBuf};

use super::{DataDirectory, failed};
use crate::error::Error;
use crate::timeline::Timeline;

pub(super) const SIGNAL: &str = "standby.signal";
const AUTO_CONF: &str = "postgresql.auto.conf";
/// Ends each line of [`DataDirectory::set_temporarily`].
const TEMPORARY: &str = " # temporary, set by plimsoll\n";
/// The maximum number of a former primary's WAL files that are saved.
pub(super) const SAVED_SEGMENTS: usize = 64;
/// The server's newest log files that are kept, and how much of the end of each.
const LOG_FILES: usize = 6;
const LOG_BYTES: u64 = 16 << 20;

pub(super) fn ignore_missing(result: io::Result<()>) -> io::Result<()> {
    match result {
        Err(error) if error.kind() == io::ErrorKind::NotFound => Ok(()),
        other => other,
    }
}

pub(super) fn sync_parent(path: &Path) -> io::Result<()> {
    File::open(path.parent().unwrap_or(path))?.sync_all()
}

pub(super) fn open_output(path: &Path) -> Result<File, Error> {
    File::options().create(true).append(true).mode(0o600).open(path).map_err(failed("open", path))
}

/// Makes `path` an empty directory that only the agent can read.
pub(super) fn fresh_directory(path: &Path) -> io::Result<()> {
    ignore_missing(fs::remove_dir_all(path))?;
    fs::DirBuilder::new().mode(0o700).create(path)
}

impl DataDirectory {
    /// Durably replaces a file in the directory. The file belongs to the directory's owner.
    pub fn write(&self, name: impl AsRef<Path>, content: &[u8]) -> Result<(), Error> {
        let ((user, group), path) = (self.owner()?, self.path().join(name));
        // PostgreSQL's tools skip files with this prefix.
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

    /// Decides whether the server next starts as a standby. A running primary is not affected, nor is an empty
    /// directory, which a restore needs.
    pub fn set_standby_signal(&self, on: bool) -> Result<(), Error> {
        let path = self.path().join(SIGNAL);
        match (on, path.exists()) {
            (true, false) if !self.is_empty().is_ok_and(|empty| empty) => self.write(SIGNAL, b""),
            (false, true) => fs::remove_file(&path)
                .and_then(|()| sync_parent(&path))
                .map_err(failed("remove", &path)),
            _ => Ok(()),
        }
    }

    /// Whether the server next starts as a standby.
    pub fn has_standby_signal(&self) -> bool {
        self.path().join(SIGNAL).exists()
    }

    /// Whether it is a backup that has not started yet, or is set up for point-in-time recovery.
    pub fn is_being_restored(&self) -> bool {
        ["backup_label", "recovery.signal"].iter().any(|name| self.path().join(name).exists())
    }

    /// Overrides these settings until the next call, without losing their values.
    pub fn set_temporarily(&self, settings: &[(&str, i64)]) -> Result<(), Error> {
        let old = self.read_if_present(AUTO_CONF)?;
        let kept = old
            .split_inclusive(|byte| *byte == b'\n')
            .filter(|line| !line.ends_with(TEMPORARY.as_bytes()));
        let mut content = kept.collect::<Vec<_>>().concat();
        for (name, value) in settings {
            let separator = if content.ends_with(b"\n") { "" } else { "\n" };
            content.extend(format!("{separator}{name} = {value}{TEMPORARY}").bytes());
        }
        if content == old { Ok(()) } else { self.write(AUTO_CONF, &content) }
    }

    fn read_if_present(&self, file: &str) -> Result<Vec<u8>, Error> {
        let path = self.path().join(file);
        if path.exists() { fs::read(&path).map_err(failed("read", &path)) } else { Ok(Vec::new()) }
    }

    /// Does what ALTER SYSTEM does, for a server that is down.
    pub fn set_offline(&self, settings: &[(&str, String)]) -> Result<(), Error> {
        self.set_in(AUTO_CONF, settings)
    }

    /// Replaces these settings in a configuration file of the directory.
    pub fn set_in(&self, file: &str, settings: &[(&str, String)]) -> Result<(), Error> {
        let old = self.read_if_present(file)?;
        let mut content = Vec::new();
        for line in old.split_inclusive(|byte| *byte == b'\n') {
            let name = line.split(|byte| b"= \t".contains(byte)).next().unwrap_or_default();
            if !settings.iter().any(|(ours, _)| ours.as_bytes() == name) {
                content.extend([line.strip_suffix(b"\n").unwrap_or(line), b"\n"].concat());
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
        self.write(file, &[content, added.into_bytes()].concat())
    }

    /// Writes the history files of `timeline`, so that the server follows it from its start.
    pub fn write_history(&self, timeline: &Timeline) -> Result<(), Error> {
        // The server finds them only if no number is missing, and cannot start if the newest one is empty.
        let oldest = timeline.numbers().next().unwrap_or(timeline.number);
        for number in (oldest.max(2)..=timeline.number).rev() {
            let (name, content) =
                (format!("pg_wal/{number:08X}.history"), timeline.history_file(number));
            let found = fs::metadata(self.path().join(&name)).ok();
            if found.is_none_or(|found| found.len() == 0 && !content.is_empty()) {
                self.write(name, content.as_bytes())?;
            }
        }
        Ok(())
    }

    /// The history files in `pg_wal` with their timelines, the newest first.
    pub(crate) fn history_files(&self) -> Vec<(u32, PathBuf)> {
        let entries = fs::read_dir(self.path().join("pg_wal")).into_iter().flatten().flatten();
        let number = |name: &str| u32::from_str_radix(name.strip_suffix(".history")?, 16).ok();
        let mut files: Vec<_> = entries
            .filter_map(|entry| Some((number(entry.file_name().to_str()?)?, entry.path())))
            .collect();
        files.sort_by(|one, other| other.cmp(one));
        files
    }

    /// Copies the server's newest log files into the agent's `server-log`, if they are in the data directory.
    /// `pg_rewind` replaces them with the source's, and they say why the server failed.
    pub fn save_server_log(&self) -> Result<(), Error> {
        // Each line has a format and a path.
        let current = fs::read_to_string(self.path().join("current_logfiles")).unwrap_or_default();
        let file = current.lines().find_map(|line| line.split_once(' '));
        let directory = file.and_then(|(_, file)| Path::new(file).parent());
        let directory = self.path().join(directory.unwrap_or("log".as_ref()));
        if !directory.starts_with(self.path()) || directory == self.path() {
            return Ok(());
        }
        let entries = fs::read_dir(directory).into_iter().flatten().flatten();
        let mut files: Vec<_> =
            entries.filter_map(|entry| Some((entry.metadata().ok()?, entry))).collect();
        files.retain(|(found, _)| found.is_file());
        files.sort_by_key(|(found, _)| found.modified().ok());
        let saved = self.work.join("server-log");
        let save = || {
            fresh_directory(&saved)?;
            for (found, entry) in files.iter().rev().take(LOG_FILES) {
                let Ok(mut file) = File::open(entry.path()) else { continue };
                file.seek(SeekFrom::Start(found.len().saturating_sub(LOG_BYTES)))?;
                io::copy(&mut file, &mut File::create(saved.join(entry.file_name()))?)?;
            }
            Ok(())
        };
        save().map_err(failed("save the server's log in", &saved))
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
