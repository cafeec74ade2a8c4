//! Keeps the WAL that a former primary has beyond the cluster's history, and finds the commits in it (I20).

use std::fs::{self, File};
use std::io::ErrorKind::{NotFound, UnexpectedEof};
use std::io::{self, BufReader, Read, Seek, SeekFrom};
use std::path::{Path, PathBuf};

use wal::Disk;
use wal::postgres::lsn_text;

use super::files::{SAVED_SEGMENTS, fresh_directory, ignore_missing};
use super::{DataDirectory, failed};
use crate::error::Error;
use crate::scanner::Scanner;
use crate::timeline::{System, Timeline, parse_history};

const SAVED: &str = "diverged-wal";
/// The name prefix of the files that describe discarded commits.
const NOTE: &str = "discarded-after-";
const WAL_NAME_BYTES: usize = 24;

impl DataDirectory {
    /// Where the WAL is kept.
    pub fn diverged_wal(&self) -> PathBuf {
        self.work.join(SAVED)
    }

    /// Copies the WAL files `names` to that directory. They replace earlier files, unless those have discarded
    /// commits, in which case the newest earlier files are kept.
    pub fn save_wal(&self, names: impl Iterator<Item = String>) -> Result<(), Error> {
        let saved = self.diverged_wal();
        let save = || {
            if self.discarded_commits().is_empty() {
                fresh_directory(&saved)?;
            }
            let mut earlier: Vec<PathBuf> =
                fs::read_dir(&saved)?.flatten().map(|entry| entry.path()).collect();
            earlier
                .retain(|path| path.file_name().is_some_and(|name| name.len() == WAL_NAME_BYTES));
            earlier.sort();
            earlier.iter().rev().skip(2 * SAVED_SEGMENTS).try_for_each(fs::remove_file)?;
            names.take(SAVED_SEGMENTS).try_for_each(|name| {
                let (file, copy) = (self.path().join("pg_wal").join(&name), saved.join(&name));
                ignore_missing(fs::copy(file, &copy).and_then(|_| File::open(&copy)?.sync_all()))
            })
        };
        save().map_err(failed("save the diverged WAL in", &saved))
    }

    /// The notes of [`DataDirectory::save_discarded_commits`], oldest first, until an operator removes them.
    pub fn discarded_commits(&self) -> Vec<String> {
        let entries = fs::read_dir(self.diverged_wal()).into_iter().flatten().flatten();
        let notes = entries.filter(|entry| entry.file_name().to_string_lossy().starts_with(NOTE));
        let mut notes: Vec<PathBuf> = notes.map(|entry| entry.path()).collect();
        notes.retain(|path| path.extension().is_none());
        notes.sort();
        notes.iter().flat_map(fs::read_to_string).map(|text| text.trim().to_owned()).collect()
    }

    /// The newest timeline that has a history file here.
    pub fn newest_timeline(&self, system: &System) -> Result<Timeline, Error> {
        let mut newest = Timeline {
            system: system.clone(),
            number: 1,
            ancestors: Vec::new(),
            writers: Default::default(),
        };
        for (number, path) in self.history_files() {
            let ancestors = parse_history(&fs::read(&path).map_err(failed("read", &path))?)?;
            if !ancestors.is_empty() {
                (newest.number, newest.ancestors) = (number, ancestors);
                break;
            }
        }
        Ok(newest)
    }

    /// Saves the server's WAL on `timeline` from `fork` on, with a note, unless it is known to have no commit.
    pub fn save_discarded_commits(&self, timeline: &Timeline, fork: u64) -> Result<(), Error> {
        let (commits, files) = commits_after(&self.path().join("pg_wal"), timeline, fork)?;
        let commits = match commits {
            0 if files.is_empty() && !fork.is_multiple_of(timeline.system.page_bytes) => {
                "any commits".to_owned()
            }
            0 => return Ok(()),
            1 => "1 commit".to_owned(),
            many => format!("{many} commits"),
        };
        self.save_wal(files.into_iter())?;
        let note = format!("{commits} after {} on timeline {}\n", lsn_text(fork), timeline.number);
        Ok(Disk::system()
            .replace(&self.diverged_wal().join(format!("{NOTE}{fork:016X}")), note.as_bytes())?)
    }
}

/// Counts commits and prepared transactions up to the end of the valid WAL. Also returns the files with that WAL.
fn commits_after(wal: &Path, timeline: &Timeline, fork: u64) -> Result<(u64, Vec<String>), Error> {
    let system = &timeline.system;
    let mut scanner = Scanner::new(system, fork - fork % system.page_bytes, fork);
    let (mut page, mut files, mut commits) = (vec![0; system.page_bytes as usize], Vec::new(), 0);
    loop {
        let name = timeline.segment_file(scanner.position());
        let path = wal.join(&name);
        // Returns whether the valid WAL goes on in the next file.
        let mut scan = || -> io::Result<bool> {
            let mut file = BufReader::new(File::open(&path)?);
            let first = scanner.position() % system.segment_bytes;
            file.seek(SeekFrom::Start(first))?;
            for offset in (first..system.segment_bytes).step_by(page.len()) {
                file.read_exact(&mut page)?;
                let (before, after) =
                    page.split_at(fork.saturating_sub(scanner.position()) as usize);
                if scanner.feed(before).is_err() {
                    return Ok(false);
                }
                let (earlier, fed) = (scanner.transactions(), scanner.feed(after));
                commits += scanner.transactions() - earlier;
                if offset == first && (fed.is_ok() || commits > 0 && files.is_empty()) {
                    files.push(name.clone());
                }
                if fed.is_err() {
                    return Ok(false);
                }
            }
            Ok(true)
        };
        match scan() {
            Ok(true) => {}
            Err(error) if !matches!(error.kind(), NotFound | UnexpectedEof) => {
                return Err(failed("look for discarded commits in", &path)(error));
            }
            _ => return Ok((commits, files)),
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn unreadable_wal_is_not_taken_for_its_end() {
        let root = tempfile::tempdir().unwrap();
        let system = System {
            system_id: "7".to_owned(),
            major: 18,
            segment_bytes: 1 << 20,
            page_bytes: 8192,
        };
        let timeline = Timeline { system, number: 1, ancestors: Vec::new(), writers: [].into() };
        assert_eq!(commits_after(root.path(), &timeline, 1 << 20), Ok((0, Vec::new())));
        fs::create_dir(root.path().join(timeline.segment_file(1 << 20))).unwrap();
        assert!(commits_after(root.path(), &timeline, 1 << 20).is_err());
    }
}
