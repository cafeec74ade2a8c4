//! Finds what would make a copy, a rewind or a start fail, while the server still runs and has its data.

use std::fs;
use std::io::ErrorKind;
use std::path::{Path, PathBuf};
use std::time::Duration;

use rustix::fs::{Access, access};
use rustix::io::Errno;

use super::{DataDirectory, failed};
use crate::error::{Error, Kind, blocking};
use crate::session::{Session, text};

/// The timeout for a statement that examines every file.
const ALL_FILES: Duration = Duration::from_secs(600);
/// A copy beside the old data leaves this much space for its WAL and for other programs.
const SPARE_BYTES: u64 = 1 << 30;
const SIZE: &str = "SELECT pg_tablespace_size('pg_default') + pg_tablespace_size('pg_global')";
/// Each setting that names files, and whether ALTER SYSTEM has set it. The agent does not copy TLS settings from a
/// file outside the data directory.
const FILES: &str = "SELECT name, setting, sourcefile LIKE '%postgresql.auto.conf' \
    FROM pg_settings, current_setting('data_directory') data WHERE sourcefile IS NOT NULL AND ( \
      name = 'shared_preload_libraries' AND current_setting('dynamic_library_path') = '$libdir' \
      OR name ~ '^ssl_(cert|key|ca|crl)_file$' AND current_setting('ssl')::bool AND starts_with(sourcefile, data) \
        AND setting LIKE '/%' AND NOT starts_with(setting, data))";

/// SQL that opens the files in the data directory that are not PostgreSQL's own, down to `depth`. It skips empty
/// files, and so sockets.
fn read_foreign_files(depth: u8) -> String {
    format!(
        "WITH RECURSIVE found(path, depth) AS ( \
           SELECT name, 1 FROM pg_ls_dir('.') name WHERE name !~ '^(base|global|pg_[a-z_]+|pgsql_tmp.*)$' \
           UNION ALL SELECT path||'/'||name, depth + 1 FROM found, \
             pg_ls_dir(CASE WHEN depth <= {depth} AND (pg_stat_file(path, true)).isdir THEN path END, true, false) name) \
         SELECT count(pg_read_binary_file(path, 0, 0, true)) FROM found, pg_stat_file(path, true) \
         WHERE depth <= {depth} AND NOT isdir AND size > 0"
    )
}

impl Session {
    /// Checks that the server can read the files in its data directory. `pg_basebackup` and `pg_rewind` fail at one
    /// that it cannot, when they have already changed their target. Only the latter follows symbolic links, which
    /// SQL does not show, so for a backup this stays at the top level.
    pub async fn check_readable(&self, for_rewind: bool) -> Result<(), Error> {
        let read = self.query(ALL_FILES, &read_foreign_files(if for_rewind { 4 } else { 1 })).await;
        read.map(drop).map_err(|error| match error.kind {
            Kind::Server if !self.is_closed() => {
                let why = format!(
                    "the source {error}. Move that out of its data directory, or give it to the server's system user"
                );
                Error::new(Kind::Unfit, why)
            }
            _ => error,
        })
    }
}

/// The first of the `libraries`, as `shared_preload_libraries` lists them, that is not in `directory`.
fn missing_library<'a>(libraries: &'a str, directory: &Path) -> Option<&'a str> {
    let names = libraries.split(',').map(|name| name.trim().trim_matches('"'));
    names.filter(|name| !name.is_empty()).find(|name| {
        let file = name.strip_prefix("$libdir/").unwrap_or(name);
        !directory.join(file).exists() && !directory.join(format!("{file}.so")).exists()
    })
}

/// The bytes that deleting everything below `root` would free. Fails at a directory that the agent cannot empty.
fn deletable_bytes(root: PathBuf) -> Result<u64, Error> {
    let (mut bytes, mut directories) = (0, vec![root]);
    while let Some(directory) = directories.pop() {
        let entries = fs::read_dir(&directory).map(|entries| entries.flatten().collect::<Vec<_>>());
        let is_denied = match &entries {
            Ok(entries) => {
                !entries.is_empty() && access(&directory, Access::WRITE_OK) == Err(Errno::ACCESS)
            }
            Err(error) => error.kind() == ErrorKind::PermissionDenied,
        };
        if is_denied {
            let why = format!(
                "the agent cannot empty {}: move it away, or give it to the server's system user",
                directory.display()
            );
            return Err(Error::new(Kind::Unfit, why));
        }
        for entry in entries.unwrap_or_default() {
            match entry.metadata() {
                Ok(found) if found.is_dir() => directories.push(entry.path()),
                found => bytes += found.map_or(0, |found| found.len()),
            }
        }
    }
    Ok(bytes)
}

/// The free space on the file system of `path`.
pub(super) fn free_bytes(path: &Path) -> Result<u64, Error> {
    let disk = rustix::fs::statvfs(path).map_err(|error| failed("examine", path)(error.into()))?;
    Ok(disk.f_bavail * disk.f_frsize)
}

impl DataDirectory {
    /// Checks that this server's data can be deleted, and that the donor's fits in its place. An empty directory
    /// passes: it has nothing to lose, and may be on a file system that compresses.
    pub async fn check_disk_space(&self, donor: &Session) -> Result<(), Error> {
        if self.is_empty()? {
            return Ok(());
        }
        let size = donor.query(ALL_FILES, SIZE).await?.pop().unwrap_or_default();
        let (needed, path) = (text(&size, 0).parse::<u64>().unwrap_or(0), self.path().to_owned());
        let room = blocking(move || Ok(free_bytes(&path)? + deletable_bytes(path)?)).await?;
        if needed <= room {
            return Ok(());
        }
        let why = format!(
            "the copy needs {} MiB, and {} has room for {} MiB even without its data: enlarge the disk. To try all the \
             same, stop the server and empty that directory",
            needed >> 20,
            self.path().display(),
            room >> 20
        );
        Err(Error::new(Kind::Unfit, why))
    }

    /// Whether the donor's data fits beside this server's. Any two of the directories may share a disk.
    pub async fn has_room_beside(
        &self,
        donor: &Session,
        tablespaces: &[PathBuf],
    ) -> Result<bool, Error> {
        let sql = "SELECT sum(pg_tablespace_size(oid)) FROM pg_tablespace";
        let size = donor.query(ALL_FILES, sql).await?.pop().unwrap_or_default();
        let needed =
            text(&size, 0).parse::<u64>().map_or(u64::MAX, |size| size + size / 4 + SPARE_BYTES);
        let free = |path: &Path| path.ancestors().find_map(|path| free_bytes(path).ok());
        Ok(tablespaces
            .iter()
            .map(PathBuf::as_path)
            .chain([self.path()])
            .all(|path| free(path) >= Some(needed)))
    }

    /// For a server that gets the donor's settings: checks that the libraries and TLS files which they name are here.
    pub async fn check_donors_files(&self, donor: &Session, major: u32) -> Result<(), Error> {
        let (rows, has_own_file) = (donor.rows(FILES).await?, self.has_config_elsewhere());
        for row in rows.iter().filter(|row| !has_own_file || text(row, 2) == "t") {
            let checked = self.check_setting(text(row, 0), text(row, 1), Some(major)).await;
            checked.map_err(|error| error.during("use the source's settings"))?;
        }
        Ok(())
    }

    /// The same for the server's own settings, as far as they can be read.
    pub async fn check_own_files(&self) -> Result<(), Error> {
        let is = async |name, value| self.configured(name).await.as_deref() == Some(value);
        let libraries =
            is("dynamic_library_path", "$libdir").await.then_some("shared_preload_libraries");
        let tls = is("ssl", "on").await.then_some(["ssl_cert_file", "ssl_key_file", "ssl_ca_file"]);
        for name in libraries.into_iter().chain(tls.into_iter().flatten()) {
            let value = self.configured(name).await.unwrap_or_default();
            self.check_setting(name, &value, self.major()).await?;
        }
        Ok(())
    }

    async fn check_setting(
        &self,
        name: &str,
        value: &str,
        major: Option<u32>,
    ) -> Result<(), Error> {
        let missing = if value.is_empty() {
            None
        } else if name.starts_with("ssl") {
            self.path().join(value).try_exists().is_ok_and(|exists| !exists).then_some(value)
        } else {
            // Not every package has this program.
            let found = self.output("pg_config", major, &["--pkglibdir".as_ref()]).await;
            found.ok().and_then(|directory| missing_library(value, directory.trim().as_ref()))
        };
        missing.map_or(Ok(()), |missing| {
            let why = format!(
                "{name} has {missing}, which this host lacks: install it, or change that setting"
            );
            Err(Error::new(Kind::Unfit, why))
        })
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn libraries_are_found_as_the_server_finds_them() {
        let root = tempfile::tempdir().unwrap();
        fs::write(root.path().join("a.so"), "").unwrap();
        let present = format!(r#"a, "a",$libdir/a,a.so,{}/a"#, root.path().display());
        assert_eq!(missing_library(&present, root.path()), None);
        assert_eq!(missing_library("", root.path()), None);
        assert_eq!(missing_library("a, timescaledb", root.path()), Some("timescaledb"));
    }
}
