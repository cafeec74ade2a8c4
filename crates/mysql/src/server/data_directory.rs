//! Puts the files that a MariaDB DDL statement has written, renamed or deleted on disk (I25).
//!
//! MariaDB leaves renames and deletions to the binlog's fsync, which commits the file system's journal, and never
//! syncs `.par` and `db.opt` files. A power loss can then leave a table unreadable, or bring back a file that no
//! statement can find.

use std::fs::File;
use std::io;
use std::os::unix::fs::MetadataExt;
use std::path::Path;
use std::sync::atomic::{AtomicBool, Ordering};

use plimsoll_node::explain::Code;

use super::flushes::Flushes;
use super::page_cache::in_own_thread;
use super::{Error, Flavor, Session};

/// Linux reports a failed write-back once, and drops the pages. A later sync that succeeds says nothing about them.
static HAS_FAILED: AtomicBool = AtomicBool::new(false);

/// The path of a server's data directory. It means something only on the server's host.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct DataDirectory(String);

impl DataDirectory {
    /// Asks the server for `@@datadir`.
    pub async fn of(session: &mut Session) -> Result<DataDirectory, Error> {
        Ok(DataDirectory(session.value("SELECT @@datadir").await?.unwrap_or_default()))
    }

    /// Call it after a DDL statement at a replica, whose binlog may not have it.
    pub async fn sync_after_ddl(session: &mut Session) -> Result<(), Error> {
        if session.flavor() == Flavor::Mariadb {
            let directory = DataDirectory::of(session).await?;
            if Flushes::read(session).await?.are_relaxed() {
                directory.sync().await;
            } else {
                // The server may be on another host.
                in_own_thread(move || drop(directory.commit_journal())).await;
            }
        }
        Ok(())
    }

    /// On ext4, the fsync of any directory does that.
    fn commit_journal(&self) -> io::Result<()> {
        let path = Path::new(&self.0).canonicalize()?;
        let device = path.metadata()?.dev();
        let mut on_disk = path
            .ancestors()
            .take_while(|one| one.metadata().is_ok_and(|found| found.dev() == device));
        on_disk
            .find_map(|one| File::open(one).ok())
            .ok_or(io::ErrorKind::PermissionDenied)?
            .sync_all()
    }

    /// Why this process cannot promise to put the server's files on disk.
    pub fn obstacle(&self) -> Option<&'static str> {
        if HAS_FAILED.load(Ordering::Relaxed) {
            Some("its data directory could not be synced after DDL (PLM749)")
        } else if self.open().is_err() {
            Some("its agent must be able to list the server's data directory, to sync it after DDL")
        } else {
            None
        }
    }

    /// Syncs its whole file system, because the agent usually cannot open the databases' directories.
    pub async fn sync(self) {
        in_own_thread(move || self.sync_with(|open| Ok(rustix::fs::syncfs(open)?))).await;
    }

    /// An error may be about another program's file, so it only ends the relaxed flushes.
    fn sync_with(&self, sync: fn(File) -> io::Result<()>) {
        let failed = |_: &io::Error| HAS_FAILED.store(true, Ordering::Relaxed);
        if let Err(error) = self.open().and_then(|open| sync(open).inspect_err(failed)) {
            tracing::warn!(code = %Code::POWER_LOSS, %error, "cannot make sure that the server's writes are on disk");
        }
    }

    fn open(&self) -> io::Result<File> {
        // In a container, the path may be an empty directory of the agent's image.
        Path::new(&self.0).join("plimsoll").metadata()?;
        File::open(&self.0)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_failed_sync_is_not_forgotten_like_a_missing_directory() {
        let home = tempfile::tempdir().unwrap();
        let directory = DataDirectory(home.path().display().to_string());
        directory.sync_with(|_| Ok(()));
        assert!(directory.obstacle().unwrap().contains("must be able to list"));
        std::fs::create_dir(home.path().join("plimsoll")).unwrap();
        assert_eq!(directory.obstacle(), None);
        directory.sync_with(|_| Err(rustix::io::Errno::IO.into()));
        directory.sync_with(|_| Ok(()));
        assert!(directory.obstacle().unwrap().contains("could not be synced"));
    }
}
