//! Disk space set aside for the small files that a member must write to recover from a full disk: its
//! promise, its timestamp state, and the record of where the log begins once old segments are deleted.
//!
//! The reserve is a preallocated file. It is given up in steps smaller than a segment, so that the log,
//! which allocates whole segments, cannot take the freed space.

use std::fs::File;
use std::io;
use std::os::fd::AsRawFd;
use std::path::{Path, PathBuf};

const FILE: &str = "reserve";
const STEPS: u64 = 4;
/// A step holds a few small files at least.
const STEP_MIN: u64 = 16 << 10;
const STEP_MAX: u64 = 4 << 20;

/// The reserve of one member.
#[derive(Debug, Clone)]
pub struct Reserve {
    path: PathBuf,
    segment_bytes: u64,
}

impl Reserve {
    pub fn new(folder: &Path, segment_bytes: u64) -> Reserve {
        Reserve { path: folder.join(FILE), segment_bytes }
    }

    /// Shrinks the reserve by a step if the disk is full, and restores it when there is space again.
    pub fn adjust(&self, free: u64) -> io::Result<()> {
        let held = std::fs::metadata(&self.path).map_or(0, |file| file.len());
        let wanted = self.wanted(held, free);
        if wanted == held {
            return Ok(());
        }
        let file = plimsoll_node::private::file().open(&self.path)?;
        if wanted < held { file.set_len(wanted) } else { allocate(&file, wanted) }
    }

    /// Gives up all of it, to delete segments. `false` if there was none.
    pub fn spend(&self) -> bool {
        std::fs::remove_file(&self.path).is_ok()
    }

    /// The last step is kept for [`Reserve::spend`]: another program may be taking all that is freed.
    fn wanted(&self, held: u64, free: u64) -> u64 {
        let step = (self.segment_bytes / 16).clamp(STEP_MIN, STEP_MAX);
        if free < step / 2 && held > step {
            (held - step).max(step)
        } else if free >= (STEPS + 1) * step + self.segment_bytes {
            STEPS * step
        } else {
            held
        }
    }
}

#[allow(unsafe_code)]
fn allocate(file: &File, bytes: u64) -> io::Result<()> {
    let length = libc::off_t::try_from(bytes).map_err(io::Error::other)?;
    // SAFETY: no memory is passed, and the descriptor is open while `file` is borrowed.
    match unsafe { libc::posix_fallocate(file.as_raw_fd(), 0, length) } {
        0 => Ok(()),
        code => Err(io::Error::from_raw_os_error(code)),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn it_shrinks_in_steps_keeps_the_last_and_never_takes_the_next_segments_space() {
        let folder = tempfile::tempdir().unwrap();
        let reserve = Reserve::new(folder.path(), 1 << 20);
        for (free, held) in [
            (9000, 256),
            (500, 256),
            (0, 192),
            (64, 192),
            (0, 128),
            (0, 64),
            (0, 64),
            (1100, 64),
            (2000, 256),
        ] {
            reserve.adjust(free << 10).unwrap();
            assert_eq!(
                std::fs::metadata(&reserve.path).unwrap().len(),
                held << 10,
                "{free} KiB free"
            );
        }
        assert!(reserve.spend() && !reserve.spend());
    }
}
