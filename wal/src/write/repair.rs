//! Rebuilds a corrupt segment from another member's frames.
//!
//! The result is the original segment, or a rewritten one if only one of the members had recompressed it. The
//! frames are proved to be the same history: in epoch and running checksum they continue the log before the
//! segment, and they end where the next segment's header says. The newest segment has no successor. But an
//! epoch and LSN identify one record, so frames of its epoch that continue the log before it are its own.
//!
//! Nothing is changed in place: the new file is fsynced and renamed over the old one. The caller fetches the
//! frames.

mod repairer;

use std::path::{Path, PathBuf};
use std::sync::Arc;

use crate::disk::{self, Disk, File};
use crate::format::link::Link;
use crate::format::version::{FIRST_VERSION, LAST_VERSION, REWRITTEN_VERSION};
use crate::read::recover::Checker;
use crate::segment::{Rewritten, Segment, SegmentHeader};
use crate::{Error, Fault, Frame, Log, Lsn, index};

pub use repairer::Repairer;

/// The buffer size for moving frames within a file.
const MOVE_BYTES: u64 = 1 << 20;

/// A corrupt segment, with what its repair needs.
#[derive(Debug, Clone)]
pub struct Damage {
    disk: Disk,
    path: PathBuf,
    header: SegmentHeader,
    /// The header was lost, and is rebuilt from the neighboring segments.
    rebuilt: bool,
    goal: Goal,
}

/// Where the frames must end.
#[derive(Debug, Clone)]
enum Goal {
    /// At `link`, from the next segment's header. `bytes` is the length that the file had. `sealed` is its
    /// length when it was sealed, which the next segment records.
    Sealed { bytes: u64, sealed: u64, link: Link },
    /// For the newest segment: at or after record `to`. The file keeps its length.
    Newest { to: Lsn, bytes: u64 },
}

impl Damage {
    pub fn path(&self) -> &Path {
        &self.path
    }

    /// The first and the last record that the repair needs.
    pub fn records(&self) -> (Lsn, Lsn) {
        let base = self.header.base;
        match self.goal {
            Goal::Sealed { link, .. } => (base, link.last.map_or(base, |point| point.lsn)),
            Goal::Newest { to, .. } => (base, to),
        }
    }

    /// Creates the new file beside the old one.
    pub fn begin(self) -> Result<Repair, Error> {
        let mut damage = self;
        damage.header.encode();
        let file = damage.disk.create(&disk::temporary(&damage.path.with_extension("repair")))?;
        let (link, end) = (Link::before(&damage.header), damage.header.len);
        let was = damage.header.clone();
        let needs = FIRST_VERSION;
        Ok(Repair { damage, was, file, link, end, needs, checker: Checker::default() })
    }
}

/// A repair in progress. If it is dropped unfinished, the log is unchanged.
pub struct Repair {
    damage: Damage,
    /// The header as the log has it.
    was: SegmentHeader,
    file: File,
    link: Link,
    end: u64,
    /// The lowest segment version that can hold all frames so far.
    needs: u16,
    checker: Checker,
}

impl Repair {
    /// Adds the segment's next frame.
    ///
    /// # Errors
    /// [`Error::Refused`] or [`Error::BadFrame`] if the sender has a different history, or is corrupt itself.
    pub fn take(&mut self, frame: &Frame) -> Result<(), Error> {
        let header = frame.header();
        let trace = self.checker.trace(frame).map_err(Error::BadFrame)?;
        let needs = header.codec.version().max(trace.version());
        let segment = &mut self.damage.header;
        if self.damage.rebuilt && self.end == segment.len {
            // Choose as the log did: the previous segment's version, or what the first frame needs.
            segment.version = segment.version.max(needs);
        }
        let mut takes = segment.takes();
        if let Goal::Sealed { link, .. } = self.damage.goal {
            // Each member may store a body with a different codec.
            takes.version = LAST_VERSION;
            if let Some(goal) = link.last.filter(|goal| header.last_lsn() > goal.lsn) {
                let (expected, found) = (goal.lsn, header.last_lsn());
                return Err(Error::Refused(Fault::Lsn { expected, found }));
            }
        }
        self.link.check_in(takes, header).map_err(Error::Refused)?;
        trace.check_in(takes.version).map_err(Error::Refused)?;
        self.needs = self.needs.max(needs);
        let end = self.end + header.frame_len();
        self.file.write_at(frame.bytes(), self.end)?;
        self.link.pass(header);
        self.end = end;
        Ok(())
    }

    /// Completes and fsyncs the file, which must then be published.
    ///
    /// # Errors
    /// [`Error::Refused`] if the frames do not end where they must.
    pub fn finish(self) -> Result<RepairedSegment, Error> {
        let Repair { mut damage, was, file, link, mut end, needs, .. } = self;
        match damage.goal {
            Goal::Sealed { link: goal, .. } if link.last < goal.last => {
                let last = goal.last.map_or(Lsn::FIRST, |point| point.lsn);
                return Err(Error::Refused(Fault::Missing(last)));
            }
            Goal::Sealed { link: goal, .. } if link != goal => {
                let (expected, found) = (goal.chain, link.chain);
                return Err(Error::Refused(Fault::Chain { expected, found }));
            }
            Goal::Newest { to, .. } if link.next() <= to => {
                return Err(Error::Refused(Fault::Missing(to)));
            }
            Goal::Sealed { bytes, .. } if end == bytes && needs <= damage.header.version => {}
            Goal::Sealed { sealed, .. } => {
                damage.header.version = damage.header.version.max(needs);
                end = mark_rewritten(&mut damage.header, &file, (sealed, end), link.chain)?;
            }
            // Without space the next frame begins a segment.
            Goal::Newest { bytes, .. } => match file.allocate(bytes) {
                Ok(()) | Err(Error::Full { .. }) => {}
                Err(error) => return Err(error),
            },
        }
        file.write_at(&damage.header.encode(), 0)?;
        // Keep the segment's age, unless the corrupt file is lost.
        if let Ok(old) = damage.disk.open(&damage.path) {
            file.date_as(&old)?;
        }
        file.sync_all()?;
        let bytes = match damage.goal {
            Goal::Sealed { bytes, .. } | Goal::Newest { bytes, .. } => bytes,
        };
        Ok(RepairedSegment {
            path: damage.path,
            was: (was, bytes),
            header: damage.header,
            file,
            end,
        })
    }
}

/// Marks the header as rewritten (`FORMAT.md`, "Written anew"), and moves the frames, which end at `end`, to
/// make room for it. Returns their new end.
fn mark_rewritten(
    header: &mut SegmentHeader,
    file: &File,
    (sealed, end): (u64, u64),
    chain: u32,
) -> Result<u64, Error> {
    let start = header.len;
    header.version = header.version.max(REWRITTEN_VERSION);
    header.rewritten = Some(Rewritten { sealed, bytes: end, chain });
    header.encode();
    let moved = header.len - start;
    header.rewritten = Some(Rewritten { sealed, bytes: end + moved, chain });
    // From the back, so that nothing is written over before it is read.
    let mut at = end;
    let mut buffer = Vec::new();
    while moved > 0 && at > start {
        let from = at.saturating_sub(MOVE_BYTES).max(start);
        buffer.resize(usize::try_from(at - from).unwrap_or(usize::MAX), 0);
        file.read_at(&mut buffer, from)?;
        file.write_at(&buffer, from + moved)?;
        at = from;
    }
    Ok(end + moved)
}

/// A repaired segment that is not published yet.
#[derive(Debug)]
pub struct RepairedSegment {
    path: PathBuf,
    /// The header and length of the file that it replaces.
    was: (SegmentHeader, u64),
    header: SegmentHeader,
    file: File,
    end: u64,
}

impl Log {
    /// Describes the repair of the segment with this file name, in which a reader found corruption. The
    /// newest segment is sealed first. `None` if there is no such segment, or it is empty. An error leaves
    /// the log [`Error::Poisoned`].
    pub fn damage(&mut self, segment: &str) -> Result<Option<Damage>, Error> {
        self.usable()?;
        // Keeps segments from being removed between the reads of the view.
        let shared = Arc::clone(&self.shared);
        let _files = shared.lock_files();
        let name = |one: &Segment| one.path.file_name().is_some_and(|name| name == segment);
        let place = self.shared.read().segments.iter().position(name);
        let Some(index) = place else { return Ok(None) };
        let newest = self.shared.read().segments.len() == index + 1;
        if newest {
            if self.live.as_ref().is_some_and(|live| live.empty) {
                return Ok(None);
            }
            self.seal()?;
        }
        let view = self.shared.read();
        let Some(found) = view.segments.get(index) else { return Ok(None) };
        let link =
            view.segments.get(index + 1).map_or(self.link, |next| Link::before(&next.header));
        Ok(Some(Damage {
            disk: self.shared.disk.clone(),
            path: found.path.clone(),
            header: found.header.clone(),
            rebuilt: false,
            goal: Goal::Sealed { bytes: found.end, sealed: found.sealed_bytes(), link },
        }))
    }

    /// Durably replaces the corrupt segment with the repaired one. Readers that have the old file open keep
    /// it. `false` if an adoption has truncated the segment meanwhile. A failed replacement leaves the log
    /// [`Error::Poisoned`].
    pub fn publish(&mut self, repaired: RepairedSegment) -> Result<bool, Error> {
        self.usable()?;
        let RepairedSegment { path, was, header, file, end } = repaired;
        let same = |one: &Segment| one.header == was.0 && one.sealed && one.end == was.1;
        let shared = Arc::clone(&self.shared);
        let _files = shared.lock_files();
        let there = self.shared.read().segments.iter().any(same);
        let disk = self.shared.disk.clone();
        if !there {
            return disk.remove(file.path()).map(|()| false);
        }
        index::forget(&disk, &path);
        match disk.publish(file, &path) {
            Ok(_) => {
                let mut view = shared.write();
                if let Some(place) = view.segments.iter_mut().find(|one| same(one)) {
                    (place.header, place.end) = (header, end);
                    view.generation += 1;
                }
                Ok(true)
            }
            Err(error) => Err(self.poison(error)),
        }
    }
}
