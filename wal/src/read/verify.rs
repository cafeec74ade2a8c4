//! Verifies every byte of a log.

use std::path::Path;

use crate::beginning::Beginning;
use crate::folder;
use crate::format::link::Link;
use crate::read::recover;
use crate::{Disk, Error, LogPoint, parallel};

/// The totals of an intact log.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Default)]
pub struct Verified {
    pub segments: u64,
    pub frames: u64,
    pub records: u64,
    /// Bytes of segment headers and frames.
    pub bytes: u64,
    pub last: Option<LogPoint>,
    /// Bytes after `last` that no fsync has covered: an append in progress, or a torn tail that recovery will
    /// truncate.
    pub unflushed_bytes: u64,
}

/// Checks every header, checksum and record of the log at `dir`, and that each follows from the one before.
/// It takes no lock, so the writer may be running.
///
/// # Errors
/// [`Error::Damaged`] names the segment and offset of the first corruption.
pub fn verify(dir: &Path) -> Result<Verified, Error> {
    verify_on(&Disk::system(), dir)
}

/// As [`verify`], and calls `passed` with the size of each finished segment.
pub fn verify_with(dir: &Path, passed: &(dyn Fn(u64) + Sync)) -> Result<Verified, Error> {
    let disk = Disk::system();
    recover::beside_writer(&disk, dir, || verify_once(&disk, dir, passed))
}

/// As [`verify`], on the given disk.
pub fn verify_on(disk: &Disk, dir: &Path) -> Result<Verified, Error> {
    recover::beside_writer(disk, dir, || verify_once(disk, dir, &|_| {}))
}

fn verify_once(disk: &Disk, dir: &Path, passed: &(dyn Fn(u64) + Sync)) -> Result<Verified, Error> {
    let identity = folder::identity(disk, dir)?;
    let flushed = folder::flushed(disk, dir)?;
    let segments = recover::segments(disk, folder::segments(disk, dir)?, identity.cluster)?;
    recover::not_empty(dir, &segments, flushed)?;
    Beginning::check(
        Beginning::load(disk, dir, identity.cluster)?.as_ref(),
        dir,
        segments.first(),
    )?;
    let scans = parallel::each(&segments, |segment| {
        let mut scan = recover::scan(disk, segment, None)?;
        passed(segment.end);
        // All scans stay in memory until they are compared, so drop the frame offsets now.
        let frames = std::mem::take(&mut scan.frames).len() as u64;
        Ok::<_, Error>((scan, frames))
    });
    let mut verified = Verified::default();
    let mut previous: Option<Link> = None;
    let newest = segments.len().saturating_sub(1);
    for (index, (segment, scan)) in segments.iter().zip(scans).enumerate() {
        if let Some(previous) = &previous {
            recover::joins(previous, segment)?;
        }
        let (scan, frames) = scan?;
        if index < newest {
            recover::read_to_end(segment, &scan)?;
        } else if recover::judge(disk, segment, &scan, flushed)? {
            verified.unflushed_bytes = segment.end - scan.end;
        }
        verified.segments += 1;
        verified.frames += frames;
        verified.bytes += scan.end;
        let first = segment.header.base.get();
        verified.records += scan.link.next().get() - first;
        previous = Some(scan.link);
    }
    verified.last = previous.and_then(|link| link.last);
    Ok(verified)
}
