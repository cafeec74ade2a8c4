//! A file with the start time of a server that ended before its agent did, and whose writes that agent then flushed (I25).

use std::io;
use std::path::Path;

use wal::Disk;

const FILE: &str = "flushed-server-start";

pub(super) fn read(data_dir: &Path) -> Option<i64> {
    std::fs::read_to_string(data_dir.join(FILE)).ok()?.parse().ok()
}

pub(super) fn write(data_dir: &Path, run: i64) -> io::Result<()> {
    Disk::system()
        .replace(&data_dir.join(FILE), run.to_string().as_bytes())
        .map_err(io::Error::other)
}

pub(super) fn remove(data_dir: &Path) {
    // Mostly there is none.
    let _ = std::fs::remove_file(data_dir.join(FILE));
}
