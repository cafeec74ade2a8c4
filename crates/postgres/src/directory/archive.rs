//! Does for PostgreSQL's own WAL archive what the server cannot do as a member.
//!
//! A standby runs no archiver, so a former primary would lose the files that it had not archived. And without its
//! `restore_command`, a promotion would take a timeline number that the archive already has, and a standby could not
//! catch up from there.

use std::fs::{self, File};
use std::io::{self, Read};
use std::path::PathBuf;
use std::process::Stdio;
use std::time::Duration;

use super::files::{SAVED_SEGMENTS, ignore_missing, sync_parent};
use super::programs::last_lines;
use super::{DataDirectory, failed};
use crate::error::{Error, Kind, within};
use crate::timeline::{System, Timeline};

/// The timeout for archiving or restoring one file.
const COMMAND_TIMEOUT: Duration = Duration::from_secs(60);
/// The timeout for restoring a history file. A failover waits for it.
const HISTORY_TIMEOUT: Duration = Duration::from_secs(5);
/// Where PostgreSQL restores history files to.
const RESTORED: &str = "pg_wal/RECOVERYHISTORY";
/// PostgreSQL's tools skip this prefix. Its own `RECOVERYXLOG` is not used, because the server removes that.
const RESTORED_SEGMENT: &str = "pg_wal/pgsql_tmp.restored";
const UNARCHIVED: &str = "unarchived-wal";

/// Fills in `%f`, `%p`, `%r` and `%%`.
fn expand(command: &str, name: &str, path: &str) -> String {
    let no_restart_point = "0".repeat(24);
    let part =
        |part: &str| part.replace("%f", name).replace("%p", path).replace("%r", &no_restart_point);
    command.split("%%").map(part).collect::<Vec<_>>().join("%")
}

fn history(timeline: u32) -> String {
    format!("{timeline:08X}.history")
}

/// Refuses a file that is not the whole segment of `system` that begins at `start`.
fn check_segment(mut file: &File, system: &System, start: u64) -> io::Result<()> {
    let mut header = [[0; 8]; 4];
    file.read_exact(header.as_flattened_mut())?;
    let [_, address, _, system_id] = header.map(u64::from_le_bytes);
    match (file.metadata()?.len(), address) == (system.segment_bytes, start)
        && system_id.to_string() == system.system_id
    {
        true => Ok(()),
        false => Err(io::Error::other("the archived file is incomplete, or from another cluster")),
    }
}

impl DataDirectory {
    /// Runs an `archive_command` or `restore_command` as the server does.
    async fn run_shell(&self, command: &str, limit: Duration) -> Result<(), Error> {
        let mut shell = self.server_command("/bin/sh")?;
        shell.args(["-c", command]).current_dir(self.path()).stdout(Stdio::null());
        let run = async {
            Ok(shell.stderr(Stdio::piped()).kill_on_drop(true).spawn()?.wait_with_output().await?)
        };
        let output = within(limit, run).await?;
        let why =
            format!("{}: {}", output.status, last_lines(&String::from_utf8_lossy(&output.stderr)));
        if output.status.success() { Ok(()) } else { Err(Error::new(Kind::Program, why)) }
    }

    /// The files that wait for the archiver, oldest first, each with its timeline.
    pub fn ready_files(&self) -> Vec<(u32, String)> {
        let entries = fs::read_dir(self.path().join("pg_wal/archive_status")).into_iter().flatten();
        let ready = |entry: fs::DirEntry| {
            let name = entry.file_name().to_str()?.strip_suffix(".ready")?.to_owned();
            let is_plain = name.bytes().all(|byte| byte.is_ascii_alphanumeric() || byte == b'.');
            let timeline = u32::from_str_radix(name.get(..8)?, 16).ok()?;
            (is_plain && self.path().join("pg_wal").join(&name).exists())
                .then_some((timeline, name))
        };
        let mut files: Vec<_> = entries.flatten().filter_map(ready).collect();
        files.sort();
        files
    }

    /// Archives one of the [`DataDirectory::ready_files`] with the server's `command`.
    pub async fn archive(&self, command: &str, name: &str) -> Result<(), Error> {
        self.run_shell(&expand(command, name, &format!("pg_wal/{name}")), COMMAND_TIMEOUT).await?;
        let status = |state| self.path().join(format!("pg_wal/archive_status/{name}.{state}"));
        ignore_missing(fs::rename(status("ready"), status("done")))
            .map_err(failed("rename", &status("ready")))
    }

    /// Copies the first of these files from `pg_wal` into the agent's `unarchived-wal`.
    pub fn save_unarchived(&self, names: &[String]) -> Result<(), Error> {
        let saved = self.work.join(UNARCHIVED);
        let save = || {
            std::os::unix::fs::DirBuilderExt::mode(fs::DirBuilder::new().recursive(true), 0o700)
                .create(&saved)?;
            names.iter().take(SAVED_SEGMENTS).try_for_each(|name| {
                ignore_missing(
                    fs::copy(self.path().join("pg_wal").join(name), saved.join(name)).map(drop),
                )
            })
        };
        save().map_err(failed("save unarchived WAL in", &saved))
    }

    /// The `unarchived-wal` directory, until an operator has removed it.
    pub fn unarchived(&self) -> Option<PathBuf> {
        Some(self.work.join(UNARCHIVED)).filter(|saved| saved.exists())
    }

    /// Puts the segment of `timeline` that begins at `start` into `pg_wal`, where a standby looks whenever it cannot
    /// stream.
    pub async fn restore_segment(
        &self,
        restore_command: &str,
        timeline: &Timeline,
        start: u64,
    ) -> Result<(), Error> {
        let (name, restored) = (timeline.segment_file(start), self.path().join(RESTORED_SEGMENT));
        ignore_missing(fs::remove_file(&restored)).map_err(failed("remove", &restored))?;
        let ran = self
            .run_shell(&expand(restore_command, &name, RESTORED_SEGMENT), COMMAND_TIMEOUT)
            .await;
        ran.map_err(|error| error.during(format!("restore {name}")))?;
        let path = self.path().join("pg_wal").join(&name);
        let install = || {
            let file = File::open(&restored)?;
            check_segment(&file, &timeline.system, start)?;
            file.sync_all()?;
            fs::rename(&restored, &path)?;
            sync_parent(&path)
        };
        install().map_err(failed("restore", &path))?;
        self.write(format!("pg_wal/archive_status/{name}.done"), b"")
    }

    /// Makes the next promotion skip the timelines after `current` that `restore_command` finds, by an empty history
    /// file for each. The server cannot start while such a file is its newest: see
    /// [`DataDirectory::unreserve_timelines`].
    pub async fn reserve_archived_timelines(
        &self,
        restore_command: &str,
        current: u32,
    ) -> Result<(), Error> {
        let mut taken = Vec::new();
        for name in (current..u32::MAX).map(|before| history(before + 1)) {
            if self.path().join("pg_wal").join(&name).exists() {
                continue;
            }
            let ran =
                self.run_shell(&expand(restore_command, &name, RESTORED), HISTORY_TIMEOUT).await;
            if fs::remove_file(self.path().join(RESTORED)).is_err() || ran.is_err() {
                break;
            }
            taken.push(name);
        }
        taken.iter().try_for_each(|name| self.write(format!("pg_wal/{name}"), b""))
    }

    /// Removes the empty history files that an interrupted promotion has left after the newest real one.
    pub fn unreserve_timelines(&self) -> Result<(), Error> {
        let files = self.history_files();
        let mut empty = files
            .iter()
            .map(|(_, path)| path)
            .take_while(|path| path.metadata().is_ok_and(|found| found.len() == 0));
        empty.try_for_each(|path| fs::remove_file(path).map_err(failed("remove", path)))
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn placeholders_are_filled_in_as_the_server_does() {
        let command = expand("cp %p /a/%f.$(date +%%f) %%%f", "1.history", "pg_wal/1.history");
        assert_eq!(command, "cp pg_wal/1.history /a/1.history.$(date +%f) %1.history");
    }
}
