//! Flushes one block on a server's disk, as a COMMIT would. The file has no name, so no backup or server sees it.

use std::fs::File;
use std::os::unix::fs::FileExt;
use std::path::{Path, PathBuf};

use plimsoll_node::blocking::blocking;

/// Keeps its file, because only an overwrite needs no commit of the file system's journal.
#[derive(Default)]
pub(crate) struct FlushProbe(Option<File>);

impl FlushProbe {
    /// Passes where the agent cannot create such a file, which says nothing about the server.
    pub async fn check(&mut self, directory: PathBuf) -> Result<(), String> {
        let kept = self.0.take();
        let flushed = blocking(move || {
            let file = kept.or_else(|| unnamed_file(&directory))?;
            let done = file.write_all_at(&[0; 4096], 0).and_then(|()| file.sync_data());
            Some((
                file,
                done.map_err(|error| format!("the disk of {} fails: {error}", directory.display())),
            ))
        });
        let Ok(Some((file, done))) = flushed.await else { return Ok(()) };
        self.0 = Some(file);
        done
    }
}

#[cfg(target_os = "linux")]
fn unnamed_file(directory: &Path) -> Option<File> {
    use rustix::fs::{Mode, OFlags, open};
    open(directory, OFlags::TMPFILE | OFlags::WRONLY | OFlags::CLOEXEC, Mode::RUSR)
        .ok()
        .map(File::from)
}

#[cfg(not(target_os = "linux"))]
fn unnamed_file(_: &Path) -> Option<File> {
    None
}
