//! Finds and repairs corruption in a log directory whose agent is stopped.

use std::path::{Path, PathBuf};

use super::{Damage, Goal, RepairedSegment};
use crate::disk::{Disk, Lock};
use crate::folder::{self, Flushed};
use crate::format::link::Link;
use crate::format::version::FIRST_VERSION;
use crate::read::recover::{self, Scan};
use crate::segment::{Before, Segment, SegmentHeader};
use crate::write::log::empty_link;
use crate::{ClusterId, Epoch, Error, Fault, FrameHeader, Lsn, SourceContext};

/// Holds the lock of a log directory that no agent is writing.
pub struct Repairer {
    disk: Disk,
    dir: PathBuf,
    cluster: ClusterId,
    /// Held, never read.
    _lock: Lock,
}

/// The end of an intact segment.
struct SegmentEnd {
    version: u16,
    base: Lsn,
    /// Its length as it was sealed.
    end: u64,
    link: Link,
    context: Option<SourceContext>,
}

/// A segment's file as it is found.
struct Found {
    path: PathBuf,
    base: Lsn,
    header: Result<SegmentHeader, Fault>,
    bytes: u64,
}

impl SegmentEnd {
    fn next(&self) -> Lsn {
        self.link.next()
    }
}

impl Repairer {
    /// Locks the directory.
    ///
    /// # Errors
    /// [`Error::NotALog`], [`Error::Locked`], or [`Error::Damaged`] for its identity file.
    pub fn open(dir: &Path) -> Result<Repairer, Error> {
        Repairer::open_on(&Disk::system(), dir)
    }

    /// As [`Repairer::open`], on the given disk.
    pub fn open_on(disk: &Disk, dir: &Path) -> Result<Repairer, Error> {
        let cluster = folder::identity(disk, dir)?.cluster;
        let lock = folder::lock(disk, dir)?;
        folder::remove_temporaries(disk, dir)?;
        Ok(Repairer { disk: disk.clone(), dir: dir.to_owned(), cluster, _lock: lock })
    }

    pub fn cluster(&self) -> ClusterId {
        self.cluster
    }

    /// The first corrupt segment that holds record `from` or later ones, with its error. `None` if all are intact.
    ///
    /// # Errors
    /// [`Error::Damaged`] if frames alone cannot repair it: the newest segment's header or two consecutive
    /// headers are corrupt, or several consecutive segments are lost.
    pub fn find(&self, from: Lsn) -> Result<Option<(Damage, Error)>, Error> {
        let flushed = folder::flushed(&self.disk, &self.dir)?;
        let found = self.found()?;
        let from = found.partition_point(|one| one.base <= from).saturating_sub(1);
        // Start one segment earlier, because this one must continue it.
        let mut previous: Option<SegmentEnd> = None;
        for (index, one) in found.iter().enumerate().skip(from.saturating_sub(1)) {
            let next = found.get(index + 1);
            match self.check(one, next, previous.as_ref(), flushed) {
                Ok(sound) => previous = Some(sound),
                Err(error @ Error::Damaged { .. }) => {
                    let damage = match self.lost_before(one, previous.as_ref()) {
                        Some(damage) => Some(damage),
                        None => self.describe(one, next, previous.as_ref(), flushed)?,
                    };
                    return match damage {
                        Some(damage) => Ok(Some((damage, error))),
                        None => Err(error),
                    };
                }
                Err(error) => return Err(error),
            }
        }
        Ok(None)
    }

    /// Durably replaces the corrupt segment with the repaired one.
    pub fn publish(&self, repaired: RepairedSegment) -> Result<(), Error> {
        self.disk.publish(repaired.file, &repaired.path).map(drop)
    }

    fn found(&self) -> Result<Vec<Found>, Error> {
        let mut found = Vec::new();
        for path in folder::segments(&self.disk, &self.dir)? {
            let Some(base) = base_of(&path) else { continue };
            let file = self.disk.open(&path)?;
            let bytes = file.length()?;
            let header = match SegmentHeader::read(&file) {
                Ok(header) if header.cluster != self.cluster => {
                    Err(Fault::Cluster { expected: self.cluster, found: header.cluster })
                }
                Ok(header) => Ok(header),
                Err(Error::Damaged { fault, .. }) => Err(fault),
                Err(error) => return Err(error),
            };
            found.push(Found { path, base, header, bytes });
        }
        Ok(found)
    }

    /// Scans a whole segment, and returns its end if it is intact.
    fn check(
        &self,
        one: &Found,
        next: Option<&Found>,
        previous: Option<&SegmentEnd>,
        flushed: Option<Flushed>,
    ) -> Result<SegmentEnd, Error> {
        let header = one.header.clone().map_err(|fault| Error::damaged(&one.path, 0, fault))?;
        let after = next.and_then(|next| next.header.as_ref().ok());
        // The next segment's header has this one's length, unless a segment is missing between them.
        let end = after.filter(|after| after.before.base == Some(one.base));
        let end = match &header.rewritten {
            Some(rewritten) => rewritten.bytes,
            None => end.map_or(one.bytes, |after| after.before.bytes),
        };
        if one.bytes > end {
            return Err(Error::damaged(&one.path, end, Fault::Trailing(one.bytes - end)));
        }
        let path = one.path.clone();
        let segment = Segment { header, path, end, sealed: next.is_some() };
        if let Some(previous) = previous {
            recover::joins(&previous.link, &segment)?;
        }
        let scan = recover::scan(&self.disk, &segment, None)?;
        match next {
            Some(_) => recover::read_to_end(&segment, &scan)?,
            None => recover::judge(&self.disk, &segment, &scan, flushed).map(drop)?,
        }
        let Scan { link, context, end, .. } = scan;
        let end = segment.header.rewritten.map_or(end, |rewritten| rewritten.sealed);
        Ok(SegmentEnd { version: segment.header.version, base: one.base, end, link, context })
    }

    /// Describes the segment's repair. `None` if it cannot be repaired.
    fn describe(
        &self,
        one: &Found,
        next: Option<&Found>,
        previous: Option<&SegmentEnd>,
        flushed: Option<Flushed>,
    ) -> Result<Option<Damage>, Error> {
        let after = next.map(|next| next.header.as_ref().ok());
        let follows = |header: &&SegmentHeader| {
            previous.is_none_or(|previous| Link::before(header) == previous.link)
        };
        let epoch = after.and_then(|after| after?.before.epoch);
        let own = one.header.as_ref().ok().filter(follows);
        let rebuilt = own.is_none();
        let header = match own {
            Some(header) => Some(header.clone()),
            None => epoch.and_then(|epoch| self.rebuild_header(one.base, epoch, previous)),
        };
        let Some(header) = header else { return Ok(None) };
        let goal = match after {
            Some(after) => after.map(|after| sealed(&header, after)),
            None => {
                let to = self.last_written(one, &header, flushed)?;
                to.map(|to| Goal::Newest { to, bytes: one.bytes.max(header.len) })
            }
        };
        let (disk, path) = (self.disk.clone(), one.path.clone());
        Ok(goal.map(|goal| Damage { disk, path, header, rebuilt, goal }))
    }

    /// Rebuilds the original header of the segment that starts at `base`.
    fn rebuild_header(
        &self,
        base: Lsn,
        epoch: Epoch,
        previous: Option<&SegmentEnd>,
    ) -> Option<SegmentHeader> {
        let (link, context, before) = match previous {
            Some(previous) => {
                (previous.link, previous.context.clone(), (Some(previous.base), previous.end))
            }
            None if base == Lsn::FIRST => (empty_link(self.cluster), None, (None, 0)),
            None => return None,
        };
        let before = Before {
            chain: link.chain,
            epoch: link.last.map(|point| point.epoch),
            timestamp: link.timestamp,
            base: before.0,
            bytes: before.1,
        };
        let version = previous.map_or(FIRST_VERSION, |previous| previous.version);
        let cluster = self.cluster;
        let rewritten = None;
        let header =
            SegmentHeader { version, cluster, epoch, base, before, context, rewritten, len: 0 };
        (link.next() == base).then_some(header)
    }

    /// The repair of the segment before `one`, if that segment's file is lost.
    fn lost_before(&self, one: &Found, previous: Option<&SegmentEnd>) -> Option<Damage> {
        let after = one.header.as_ref().ok()?;
        let base =
            after.before.base.filter(|&base| Some(base) == previous.map(SegmentEnd::next))?;
        let header = self.rebuild_header(base, after.before.epoch?, previous)?;
        let path = self.dir.join(SegmentHeader::file_name(base));
        let (disk, goal) = (self.disk.clone(), sealed(&header, after));
        (base < one.base).then_some(Damage { disk, path, header, rebuilt: true, goal })
    }

    /// The newest segment's last record that is known to be flushed, or is intact after the corruption.
    fn last_written(
        &self,
        one: &Found,
        header: &SegmentHeader,
        flushed: Option<Flushed>,
    ) -> Result<Option<Lsn>, Error> {
        let noted = flushed.filter(|flushed| flushed.base == one.base);
        let noted = noted.and_then(|flushed| flushed.last);
        let Some(bytes) = self.disk.read(&one.path)? else { return Ok(noted) };
        let mut last = noted;
        let mut at = usize::try_from(header.len).unwrap_or(usize::MAX);
        while let Some(rest) = bytes.get(at..).filter(|rest| !rest.is_empty()) {
            match whole(rest).filter(|frame| frame.epoch == header.epoch) {
                Some(frame) => {
                    last = last.max(Some(frame.last_lsn()));
                    at += usize::try_from(frame.frame_len()).unwrap_or(1).max(1);
                }
                None => at += 1,
            }
        }
        Ok(last)
    }
}

/// A rewritten segment keeps its own length.
fn sealed(header: &SegmentHeader, after: &SegmentHeader) -> Goal {
    let bytes = header.rewritten.map_or(after.before.bytes, |rewritten| rewritten.bytes);
    Goal::Sealed { bytes, sealed: after.before.bytes, link: Link::before(after) }
}

/// The whole frame that `bytes` start with.
fn whole(bytes: &[u8]) -> Option<FrameHeader> {
    let header = FrameHeader::decode(bytes).ok()?;
    let length = usize::try_from(header.frame_len()).ok()?;
    let body = bytes.get(FrameHeader::LEN..length)?;
    (crc32fast::hash(body) == header.body_crc).then_some(header)
}

/// The LSN in a segment's file name.
fn base_of(path: &Path) -> Option<Lsn> {
    Lsn::new(path.file_stem()?.to_str()?.parse().ok()?)
}
