//! Completes an interrupted copy, which `pg_basebackup` cannot.
//!
//! It is a base backup by PostgreSQL's low-level API. A chunk that equals what the primary reads during that backup is
//! as good as one that was copied then, so only the others cross the network.

use std::collections::BTreeSet;
use std::fs::{self, File, OpenOptions};
use std::io::{self, Read, Seek, SeekFrom};
use std::os::unix::fs::{DirBuilderExt, FileExt, MetadataExt, OpenOptionsExt, lchown, symlink};
use std::path::{Path, PathBuf};
use std::time::Duration;

use ring::digest::{SHA256, digest};
use tokio::time::{Instant, sleep_until};
use wal::postgres::parse_lsn;

use super::files::ignore_missing;
use super::staging::{STAGING, Staging, entries};
use super::{DataDirectory, failed};
use crate::error::{Error, Kind, blocking};
use crate::session::{Session, text};

/// The unit of comparison: a page that has changed since the last attempt costs this many bytes.
const CHUNK_BYTES: usize = 256 << 10;
/// The timeout for a checkpoint, or for listing all files.
const SLOW_QUERY_TIMEOUT: Duration = Duration::from_secs(3600);
/// What `pg_basebackup` takes, each directory before its entries: the path, whether it is a directory, its size, and a
/// tablespace's location. Of a tablespace, only this version's directory counts.
const LIST: &str = r"WITH RECURSIVE found(path, name, isdir, size) AS (
      SELECT name, name, isdir, size FROM pg_ls_dir('.') name, pg_stat_file(name, true)
        WHERE name !~ '^(backup_label|backup_manifest|tablespace_map|postmaster\.(pid|opts)|lost\+found)$|\.tmp$'
      UNION ALL SELECT path||'/'||entry, entry, file.isdir, file.size FROM found,
          pg_ls_dir(CASE WHEN found.isdir AND name !~ '^pgsql_tmp'
            AND path !~ '^pg_(wal|dynshmem|notify|replslot|serial|snapshots|stat_tmp|subtrans)$' THEN path END, true, false) entry,
          pg_stat_file(path||'/'||entry, true) file
        WHERE path !~ '^pg_tblspc/\d+$' OR entry = (SELECT 'PG_'||current_setting('server_version_num')::int / 10000||'_'||catalog_version_no FROM pg_control_system()))
    SELECT path, isdir, size, CASE WHEN path ~ '^pg_tblspc/\d+$' THEN pg_tablespace_location(name::oid) END FROM found
    WHERE isdir IS NOT NULL AND name !~ '^(pgsql_tmp|pg_internal\.init|t\d+_\d+)' AND (isdir OR size > 0 OR path ~ '^(base|global|pg_[a-z_]+)/')
    ORDER BY path = 'global/pg_control', path COLLATE ucs_basic";

/// Writes into the copy as the server's system user would.
#[derive(Clone)]
struct Writer {
    root: PathBuf,
    owner: Option<(u32, u32)>,
    /// The mode of new directories.
    mode: u32,
}

impl Writer {
    fn own(&self, path: &Path) -> io::Result<()> {
        self.owner.map_or(Ok(()), |(user, group)| lchown(path, Some(user), Some(group)))
    }

    fn directory(&self, path: &Path) -> io::Result<()> {
        fs::DirBuilder::new().recursive(true).mode(self.mode).create(path)?;
        self.own(path)
    }

    fn open(&self, path: &Path) -> io::Result<File> {
        let mut options = OpenOptions::new();
        let file =
            options.read(true).write(true).create(true).mode(self.mode & 0o640).open(path)?;
        self.own(path).map(|()| file)
    }

    /// Creates the directories of `listed`, and deletes what is not listed.
    fn arrange(&self, listed: &[Vec<String>], staging: &Staging) -> io::Result<()> {
        ignore_missing(fs::remove_dir_all(staging.wal().join(STAGING)))?;
        ignore_missing(fs::remove_dir_all(self.root.join("pg_wal")))?;
        let mut directories = vec![self.root.clone()];
        self.directory(&self.root)?;
        for row in listed.iter().filter(|row| text(row, 1) == "t") {
            let (path, location) = (self.root.join(text(row, 0)), Path::new(text(row, 3)));
            if location.is_absolute() {
                if !staging.tablespaces.iter().any(|known| known == location) {
                    return Err(io::Error::other("the source has a new tablespace"));
                }
                self.directory(location)?;
                self.directory(&location.join(STAGING))?;
                ignore_missing(fs::remove_dir_all(&path))?;
                symlink(location.join(STAGING), &path)?;
            }
            self.directory(&path)?;
            directories.push(path);
        }
        let wanted: BTreeSet<PathBuf> =
            listed.iter().map(|row| self.root.join(text(row, 0))).collect();
        for directory in directories {
            for path in entries(&directory)?.into_iter().filter(|path| !wanted.contains(path)) {
                if path.is_dir() { fs::remove_dir_all(path)? } else { fs::remove_file(path)? }
            }
        }
        self.directory(&self.root.join("pg_wal/archive_status"))
    }

    /// Flushes all files, including those that `pg_basebackup` left unflushed.
    fn flush(&self, listed: &[Vec<String>]) -> io::Result<()> {
        let paths =
            listed.iter().map(|row| self.root.join(text(row, 0))).chain([self.root.clone()]);
        paths
            .into_iter()
            .try_for_each(|path| ignore_missing(File::open(path).and_then(|file| file.sync_all())))
    }
}

/// Limits the copy rate, and reports progress.
struct Meter<F> {
    began: Instant,
    max_rate: Option<u64>,
    copied: u64,
    done: u64,
    total: u64,
    progress: F,
}

impl<F: FnMut(u64, u64)> Meter<F> {
    async fn count(&mut self, length: usize, was_copied: bool) {
        self.done += length as u64;
        self.copied += if was_copied { length as u64 } else { 0 };
        (self.progress)(self.done, self.total.max(self.done));
        if let Some(millis) = self.max_rate.and_then(|rate| (self.copied * 1000).checked_div(rate))
        {
            sleep_until(self.began + Duration::from_millis(millis)).await;
        }
    }
}

impl DataDirectory {
    /// Makes `staging` a base backup of the primary of `donor`, without its WAL. `max_rate` is in bytes per second.
    /// Returns where the backup begins and ends in the WAL. Closing the session ends the backup.
    pub async fn resume_backup(
        &self,
        donor: &Session,
        (staging, max_rate): (&Staging, Option<u64>),
        progress: impl FnMut(u64, u64),
    ) -> Result<(u64, u64), Error> {
        let owner = rustix::process::geteuid().is_root().then_some(self.owner()?);
        let mode = fs::metadata(self.path()).map_err(failed("read", self.path()))?.mode() & 0o750;
        let writer = Writer { root: staging.data.join(STAGING), owner, mode };
        let start = donor
            .query(SLOW_QUERY_TIMEOUT, "SELECT pg_backup_start('plimsoll_seed', true)")
            .await?
            .pop()
            .unwrap_or_default();
        let listed = std::sync::Arc::new(donor.query(SLOW_QUERY_TIMEOUT, LIST).await?);
        let (arranging, all, target) = (writer.clone(), listed.clone(), staging.clone());
        blocking(move || {
            arranging.arrange(&all, &target).map_err(failed("write to", &arranging.root))
        })
        .await?;

        let files = || listed.iter().filter(|row| text(row, 1) != "t");
        let total = files().filter_map(|row| text(row, 2).parse::<u64>().ok()).sum();
        let mut meter =
            Meter { began: Instant::now(), max_rate, copied: 0, done: 0, total, progress };
        for row in files() {
            Box::pin(complete(donor, &writer, text(row, 0), &mut meter)).await?;
        }

        let stop = donor
            .query(SLOW_QUERY_TIMEOUT, "SELECT lsn, labelfile FROM pg_backup_stop(false)")
            .await?
            .pop()
            .unwrap_or_default();
        self.write(Path::new(STAGING).join("backup_label"), text(&stop, 1).as_bytes())?;
        blocking(move || writer.flush(&listed).map_err(failed("flush", &writer.root))).await?;
        tracing::info!(
            copied_bytes = meter.copied,
            bytes = meter.done,
            "the interrupted copy is complete"
        );
        let range = parse_lsn(text(&start, 0)).zip(parse_lsn(text(&stop, 0)));
        range.ok_or_else(|| Error::new(Kind::Program, "the backup has no WAL locations"))
    }
}

/// Makes one file of the copy equal to the donor's.
async fn complete(
    donor: &Session,
    writer: &Writer,
    name: &str,
    meter: &mut Meter<impl FnMut(u64, u64)>,
) -> Result<(), Error> {
    let path = writer.root.join(name);
    let unwritable = |error| failed("write", &path)(error);
    let (mut file, mut offset) = (writer.open(&path).map_err(unwritable)?, 0);
    loop {
        let mut own = Vec::with_capacity(CHUNK_BYTES);
        file.seek(SeekFrom::Start(offset)).map_err(unwritable)?;
        (&file).take(CHUNK_BYTES as u64).read_to_end(&mut own).map_err(unwritable)?;
        let hash = digest(&SHA256, &own);
        let known = if own.is_empty() { &[] } else { hash.as_ref() };
        let Some((length, bytes)) =
            donor.read_unless_known(name, (offset, CHUNK_BYTES), known).await?
        else {
            // An empty file in `pg_twophase` would keep the server from starting.
            return fs::remove_file(&path).map_err(unwritable);
        };
        bytes.iter().try_for_each(|bytes| file.write_all_at(bytes, offset)).map_err(unwritable)?;
        offset += length as u64;
        meter.count(length, bytes.is_some()).await;
        if length < CHUNK_BYTES {
            return file.set_len(offset).map_err(unwritable);
        }
    }
}
