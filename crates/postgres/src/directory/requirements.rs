//! Finds what this host lacks for a copy of another server, while its own data is still there.

use std::fs;
use std::path::{Path, PathBuf};
use std::time::Duration;

use super::{DataDirectory, failed};
use crate::error::{Error, Kind, blocking};
use crate::session::{Session, text};

/// The server looks at every file.
const SIZE_WITHIN: Duration = Duration::from_secs(600);
const SIZE: &str = "SELECT pg_tablespace_size('pg_default') + pg_tablespace_size('pg_global')";
/// Each setting that names files, and whether ALTER SYSTEM has set it. The agent does not copy TLS settings from a
/// file outside the data directory.
const FILES: &str = "SELECT name, setting, sourcefile LIKE '%postgresql.auto.conf' \
    FROM pg_settings, current_setting('data_directory') data WHERE sourcefile IS NOT NULL AND ( \
      name = 'shared_preload_libraries' AND current_setting('dynamic_library_path') = '$libdir' \
      OR name ~ '^ssl_(cert|key|ca|crl)_file$' AND current_setting('ssl')::bool AND starts_with(sourcefile, data) \
        AND setting LIKE '/%' AND NOT starts_with(setting, data))";

/// The first of the `libraries`, as `shared_preload_libraries` lists them, that is not in `directory`.
fn missing_library<'a>(libraries: &'a str, directory: &Path) -> Option<&'a str> {
    let names = libraries.split(',').map(|name| name.trim().trim_matches('"'));
    names.filter(|name| !name.is_empty()).find(|name| {
        let file = name.strip_prefix("$libdir/").unwrap_or(name);
        !directory.join(file).exists() && !directory.join(format!("{file}.so")).exists()
    })
}

/// Without what symbolic links lead to.
fn size_of_files(root: PathBuf) -> u64 {
    let (mut bytes, mut directories) = (0, vec![root]);
    while let Some(directory) = directories.pop() {
        for entry in fs::read_dir(directory).into_iter().flatten().flatten() {
            match entry.metadata() {
                Ok(found) if found.is_dir() => directories.push(entry.path()),
                found => bytes += found.map_or(0, |found| found.len()),
            }
        }
    }
    bytes
}

/// On the file system of `path`.
pub(super) fn free_bytes(path: &Path) -> Result<u64, Error> {
    let disk = rustix::fs::statvfs(path).map_err(|error| failed("examine", path)(error.into()))?;
    Ok(disk.f_bavail * disk.f_frsize)
}

impl DataDirectory {
    /// Checks that the donor's data fits in place of this server's. An empty directory has nothing to lose, and may be
    /// on a file system that compresses.
    pub async fn check_disk_space(&self, donor: &Session) -> Result<(), Error> {
        if self.is_empty()? {
            return Ok(());
        }
        let size = donor.query(SIZE_WITHIN, SIZE).await?.pop().unwrap_or_default();
        let (needed, path) = (text(&size, 0).parse::<u64>().unwrap_or(0), self.path().to_owned());
        let room = blocking(move || Ok(free_bytes(&path)? + size_of_files(path))).await?;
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

    /// For a server that gets the donor's settings: checks that the libraries and TLS files which they name are here.
    pub async fn check_named_files(&self, donor: &Session, major: u32) -> Result<(), Error> {
        let has_own_file = self.has_config_elsewhere();
        for row in
            donor.rows(FILES).await?.iter().filter(|row| !has_own_file || text(row, 2) == "t")
        {
            let (name, value) = (text(row, 0), text(row, 1));
            let missing = if name.starts_with("ssl") {
                Some(value).filter(|path| Path::new(path).try_exists().is_ok_and(|exists| !exists))
            } else {
                // Not every package has this program.
                let found = self.output("pg_config", Some(major), &["--pkglibdir".as_ref()]).await;
                found.ok().and_then(|directory| missing_library(value, directory.trim().as_ref()))
            };
            if let Some(missing) = missing {
                let why = format!(
                    "the copy would not start: the source's {name} has {missing}, which this host lacks. Install it here"
                );
                return Err(Error::new(Kind::Unfit, why));
            }
        }
        Ok(())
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
