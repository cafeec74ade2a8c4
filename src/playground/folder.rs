//! The playground's folder, which is locked while it runs and deleted at the end.

use std::fs::{self, File};
use std::io::{self, Write};
use std::os::fd::AsRawFd;
use std::os::unix::fs::OpenOptionsExt;
use std::path::{Path, PathBuf};

use anyhow::{Context, Result, bail};

/// Shows that a folder is a playground's. Locked by the one that runs in it.
const MARK: &str = "playground.lock";
/// Locked until the PostgreSQL servers of a killed playground are gone.
const CLEANUP_LOCK: &str = "cleanup.lock";

/// A folder that is removed when this is dropped, unless it is to be kept.
#[derive(Debug)]
pub struct Folder {
    path: PathBuf,
    /// Open folder, by which the control socket is reached however long the path is.
    handle: File,
    _lock: File,
    keep: bool,
}

impl Folder {
    /// Creates or takes over `wanted`, or else a new temporary folder.
    ///
    /// # Errors
    /// It holds something other than the remains of a playground, or one is running in it.
    pub fn prepare(wanted: Option<&Path>, keep: bool) -> Result<Folder> {
        let path = match wanted {
            Some(dir) => std::path::absolute(dir).context("--dir")?,
            None => {
                let number: u32 = rand::random();
                std::env::temp_dir().join(format!("plimsoll-playground-{number:08x}"))
            }
        };
        let shown = path.display().to_string();
        fs::create_dir_all(&path).with_context(|| format!("cannot create {shown}"))?;
        let mark = path.join(MARK);
        if !mark.exists() && fs::read_dir(&path)?.next().is_some() {
            bail!("{shown} is not empty; pass a new or empty directory as --dir");
        }
        let lock = File::options().create(true).truncate(false).write(true).open(&mark);
        let lock = lock.with_context(|| format!("cannot open {}", mark.display()))?;
        if lock.try_lock().is_err() {
            bail!("a playground already runs in {shown}; stop it, or pass another --dir");
        }
        // Clean up after a playground that was killed.
        if let Ok(cleanup) = File::open(path.join(CLEANUP_LOCK)) {
            cleanup.lock().context("cannot wait for the last playground's servers to end")?;
        }
        for entry in fs::read_dir(&path)? {
            let entry = entry?.path();
            if entry != mark {
                remove(&entry).with_context(|| format!("cannot remove {}", entry.display()))?;
            }
        }
        let handle = File::open(&path).with_context(|| format!("cannot open {shown}"))?;
        Ok(Folder { path, handle, _lock: lock, keep })
    }

    pub fn path(&self) -> &Path {
        &self.path
    }

    /// The lock that the next playground in this folder waits for.
    pub(crate) fn lock_for_cleanup(&self) -> Result<File> {
        let path = self.path.join(CLEANUP_LOCK);
        let locked = File::create(&path).and_then(|file| file.lock().map(|()| file));
        locked.with_context(|| format!("cannot lock {}", path.display()))
    }

    /// A short name for `name` in this folder, good within this process: Unix sockets allow 107 bytes.
    pub fn short(&self, name: &str) -> PathBuf {
        short(&self.handle, name)
    }
}

/// `name` in the open folder `handle`, by a path of bounded length.
pub fn short(handle: &File, name: &str) -> PathBuf {
    PathBuf::from(format!("/proc/self/fd/{}/{name}", handle.as_raw_fd()))
}

impl Drop for Folder {
    fn drop(&mut self) {
        if self.keep {
            let _ = writeln!(io::stdout(), "kept {}", self.path.display());
        } else if let Err(error) = fs::remove_dir_all(&self.path) {
            let _ =
                writeln!(io::stderr(), "plimsoll: cannot remove {}: {error}", self.path.display());
        }
    }
}

fn remove(path: &Path) -> io::Result<()> {
    if path.is_dir() && !path.is_symlink() {
        fs::remove_dir_all(path)
    } else {
        fs::remove_file(path)
    }
}

/// Creates a file that only its owner may read, for a password.
pub fn private_file(path: &Path) -> Result<File> {
    let mut options = File::options();
    options.write(true).create(true).truncate(true).mode(0o600);
    options.open(path).with_context(|| format!("cannot write {}", path.display()))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_an_empty_folder_or_remains_are_taken() {
        let dir = tempfile::tempdir().expect("a folder");
        let path = dir.path().join("play");
        let folder = Folder::prepare(Some(&path), false).expect("made");
        assert!(Folder::prepare(Some(&path), false).is_err(), "one runs in it");
        fs::write(path.join("s1"), "x").expect("written");
        drop(folder);
        assert!(!path.exists());

        fs::create_dir_all(path.join("s1/data")).expect("made");
        assert!(Folder::prepare(Some(&path), false).is_err(), "somebody else's");
        fs::write(path.join(MARK), "").expect("written");
        let folder = Folder::prepare(Some(&path), false).expect("remains are taken over");
        assert!(!path.join("s1").exists());
        drop(folder);
    }
}
