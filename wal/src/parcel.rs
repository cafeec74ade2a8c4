//! Archive objects: self-contained runs of frames. `FORMAT.md`, "Archive object".
//!
//! An object has a bounded size, and includes the state that a log needs to begin there. Reading one checks
//! all of it: every checksum, every record, and that it ends where its label says. Callers decide where
//! objects are stored and which records are committed.

use std::path::Path;

use bytes::Bytes;

use crate::beginning::Beginning;
use crate::format::codec::{Bad, Input, Sink};
use crate::format::link::{Link, Takes};
use crate::format::version::LAST_VERSION;
use crate::read::recover::{self, Checker};
use crate::write::log::empty_link;
use crate::write::recompress::Smaller;
use crate::{
    ClusterId, Codec, Epoch, Error, Fault, Frame, FrameHeader, Log, LogPoint, LogReader, Lsn,
    Timestamp,
};

const MAGIC: &[u8; 8] = b"PLIMARC\n";
const VERSION: u16 = 1;
/// Bytes of the header before the encoded [`Beginning`].
const FIXED: usize = 72;
const CRC: usize = 4;

/// The range of the log that an archive object covers, and the log's state at its end.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Hash)]
pub struct Label {
    pub first: Lsn,
    /// Its last record. All are of one epoch.
    pub last: LogPoint,
    /// The running checksum after the last record.
    pub chain: u32,
    /// The last record's timestamp.
    pub timestamp: Timestamp,
}

/// A run of frames of one epoch. Cheap to clone: the bytes are shared.
#[derive(Debug, Clone)]
pub struct ArchiveObject {
    label: Label,
    before: Option<Beginning>,
    bytes: Bytes,
    /// Where the first frame starts.
    start: usize,
}

impl LogReader {
    /// The state that a log needs to begin at record `first`, which must start a frame. `None` for record 1.
    ///
    /// # Errors
    /// [`Error::Gone`]; [`Error::NotABoundary`]; [`Error::Damaged`].
    pub fn before(&self, first: Lsn) -> Result<Option<Beginning>, Error> {
        let Some(previous) = first.previous() else { return Ok(None) };
        let beginning = self.beginning().filter(|beginning| beginning.last().lsn == previous);
        if let Some(beginning) = beginning {
            return Ok(Some((*beginning).clone()));
        }
        let gone = || Error::Gone { first: self.first_lsn().unwrap_or(first) };
        let segment = self.segment_of(first).ok_or_else(gone)?;
        let scan = recover::scan(&self.shared().disk, &segment, Some(previous))?;
        if scan.link.next() != first {
            recover::whole(&segment, &scan)?;
            return Err(Error::NotABoundary(previous));
        }
        Beginning::after(self, scan.link, scan.context, &segment.path).map(Some)
    }

    /// Packs frames from record `first`, which must start a frame, into an archive object. Stops at record
    /// `through`, at the end of the epoch, or after `raw_bytes` of uncompressed bodies, but takes at least
    /// one frame. Bodies are recompressed with Zstandard at `level` (1 to 19) if that shrinks them.
    ///
    /// `go_on` is called after each frame with its uncompressed size, and may block. Returns `None` if it
    /// returns `false`, or if there is no frame yet.
    pub fn archive_object(
        &self,
        first: Lsn,
        through: Lsn,
        raw_bytes: u64,
        level: i32,
        mut go_on: impl FnMut(u64) -> bool,
    ) -> Result<Option<ArchiveObject>, Error> {
        let before = self.before(first)?;
        let front = before.as_ref().map_or_else(Vec::new, Beginning::encode);
        let start = FIXED + front.len() + CRC;
        let mut out = vec![0; start];
        let mut cursor = self.cursor(first)?;
        let mut smaller = Smaller::new(level);
        let (mut raw, mut last) = (0, None::<FrameHeader>);
        while raw < raw_bytes
            && let Some(frame) = cursor.next_frame(through)?
        {
            let header = frame.header();
            let another = last.as_ref().is_some_and(|last| last.epoch != header.epoch);
            if another || header.last_lsn() > through {
                break;
            }
            match header.codec {
                Codec::Zstd => out.extend_from_slice(frame.bytes()),
                _ => out.extend_from_slice(smaller.frame(&frame).map_err(Error::BadFrame)?),
            }
            raw += u64::from(header.raw_len);
            last = Some(header.clone());
            if !go_on(u64::from(header.raw_len)) {
                return Ok(None);
            }
        }
        let Some(last) = last else { return Ok(None) };
        let (chain, timestamp) = (last.chain, last.last_timestamp);
        let label = Label { first, last: last.last(), chain, timestamp };
        let head = head(&label, self.cluster(), out.len() - start, &front);
        out.splice(..start, head);
        Ok(Some(ArchiveObject { label, before, bytes: out.into(), start }))
    }
}

fn head(label: &Label, cluster: ClusterId, frames: usize, front: &[u8]) -> Vec<u8> {
    let mut out = Vec::with_capacity(FIXED + front.len() + CRC);
    out.put(MAGIC);
    out.put(&VERSION.to_le_bytes());
    out.put(&[0, 0]);
    out.put(cluster.bytes());
    out.u64(label.first.get());
    out.u64(label.last.lsn.get());
    out.u32(label.last.epoch.get());
    out.u32(label.chain);
    out.u64(label.timestamp.bits());
    out.u64(frames as u64);
    out.u32(u32::try_from(front.len()).unwrap_or(u32::MAX));
    out.put(front);
    let crc = crc32fast::hash(&out);
    out.u32(crc);
    out
}

/// Sets an archive object's magic, cluster, length and header checksum to valid values. `None` if it is too short.
pub(crate) fn sign(bytes: &mut [u8], cluster: ClusterId) -> Option<()> {
    let end = bytes.len();
    bytes.get_mut(..8)?.copy_from_slice(MAGIC);
    bytes.get_mut(12..28)?.copy_from_slice(cluster.bytes());
    let front = Input::new(bytes.get(FIXED - 4..FIXED)?).u32("length").ok()?;
    let crc = FIXED.checked_add(usize::try_from(front).ok()?)?;
    let frames = end.checked_sub(crc + CRC)? as u64;
    bytes.get_mut(60..68)?.copy_from_slice(&frames.to_le_bytes());
    let sum = crc32fast::hash(bytes.get(..crc)?);
    bytes.get_mut(crc..crc + CRC)?.copy_from_slice(&sum.to_le_bytes());
    Some(())
}

impl ArchiveObject {
    /// Reads and fully checks an archive object of `cluster`. `name` is for [`Error::Damaged`].
    pub fn read(name: &str, bytes: Bytes, cluster: ClusterId) -> Result<ArchiveObject, Error> {
        let damaged = |offset, fault| Error::damaged(Path::new(name), offset, fault);
        let object = ArchiveObject::open(bytes, cluster).map_err(|fault| damaged(0, fault))?;
        let (at, led) = object.walk(cluster);
        led.map_err(|fault| damaged(at as u64, fault))?;
        Ok(object)
    }

    /// Reads and checks only the header.
    fn open(bytes: Bytes, cluster: ClusterId) -> Result<ArchiveObject, Fault> {
        let found = bytes.len() as u64;
        let mut input = Input::new(&bytes);
        if input.take(8, "magic").ok() != Some(MAGIC) {
            return Err(Fault::Magic("parcel"));
        }
        match input.u16("version").map_err(Fault::Field)? {
            VERSION => {}
            other => return Err(Fault::Version(other)),
        }
        let (label, of, frames, front) = fields(input).map_err(Fault::Field)?;
        let start = FIXED + front.len() + CRC;
        let short = Fault::Short { expected: start as u64, found };
        let checked = bytes.get(..start - CRC).ok_or_else(|| short.clone())?;
        let crc = bytes.get(start - CRC..start).ok_or(short)?;
        let (expected, crc) = (crc32fast::hash(checked), Input::new(crc).u32("checksum"));
        let crc = crc.map_err(Fault::Field)?;
        if expected != crc {
            return Err(Fault::Checksum { what: "archive object header", expected, found: crc });
        }
        if of != cluster {
            return Err(Fault::Cluster { expected: cluster, found: of });
        }
        let expected = (start as u64).saturating_add(frames);
        if found < expected {
            return Err(Fault::Short { expected, found });
        }
        if found > expected {
            return Err(Fault::Trailing(found - expected));
        }
        let before = match front {
            [] => None,
            front => match Beginning::decode(front, cluster) {
                Ok(before) => Some(before),
                Err(Error::Damaged { fault, .. }) => return Err(fault),
                Err(_) => return Err(Fault::Field("beginning")),
            },
        };
        let previous = before.as_ref().map(|before| before.last().lsn);
        if previous != label.first.previous() {
            let found = Lsn::after(previous);
            return Err(Fault::Lsn { expected: label.first, found });
        }
        Ok(ArchiveObject { label, before, start, bytes })
    }

    /// Checks that the frames follow one another and end where the label says. Returns the offset of the
    /// fault, or the end.
    fn walk(&self, cluster: ClusterId) -> (usize, Result<(), Fault>) {
        let label = &self.label;
        let takes = Takes { epoch: label.last.epoch, version: LAST_VERSION };
        let mut link = self.before.as_ref().map_or_else(|| empty_link(cluster), Beginning::link);
        let (mut frames, mut checker) = (self.frames(label.first), Checker::default());
        loop {
            let at = frames.at;
            let step = match frames.step() {
                None => break,
                Some(Err(fault)) => Err(fault),
                Some(Ok(frame)) => {
                    let sound = link.check_in(takes, frame.header());
                    let sound = sound.and_then(|()| checker.trace(&frame).map(drop));
                    link.pass(frame.header());
                    sound
                }
            };
            if step.is_err() {
                return (at, step);
            }
        }
        let end =
            Link { last: Some(label.last), chain: label.chain, timestamp: Some(label.timestamp) };
        let led = match link == end {
            true => Ok(()),
            false if link.last != end.last => Err(Fault::Missing(label.last.lsn)),
            false => Err(Fault::Chain { expected: end.chain, found: link.chain }),
        };
        (self.bytes.len(), led)
    }

    pub fn label(&self) -> &Label {
        &self.label
    }

    /// The state that a log needs to begin with this object. `None` if it begins with record 1.
    pub fn beginning(&self) -> Option<&Beginning> {
        self.before.as_ref()
    }

    pub fn bytes(&self) -> &Bytes {
        &self.bytes
    }

    /// Its frames, from the one that holds record `from` on.
    pub fn frames(&self, from: Lsn) -> Frames {
        Frames { bytes: self.bytes.clone(), at: self.start, from }
    }
}

fn fields(mut input: Input<'_>) -> Result<(Label, ClusterId, u64, &[u8]), Bad> {
    if input.u16("reserved bytes")? != 0 {
        return Err("reserved bytes");
    }
    let cluster = ClusterId::from_bytes(input.id("cluster")?);
    let first = Lsn::new(input.u64("LSN")?).ok_or("LSN")?;
    let lsn = Lsn::new(input.u64("LSN")?).filter(|last| *last >= first).ok_or("LSN")?;
    let epoch = Epoch::new(input.u32("epoch")?).ok_or("epoch")?;
    let chain = input.u32("chain")?;
    let timestamp = Timestamp::from_bits(input.u64("timestamp")?).ok_or("timestamp")?;
    let label = Label { first, last: LogPoint { epoch, lsn }, chain, timestamp };
    let frames = input.u64("length")?;
    let front = input.u32("length of the beginning")?;
    Ok((label, cluster, frames, input.take(u64::from(front), "length of the beginning")?))
}

/// Iterator of [`ArchiveObject::frames`].
#[derive(Debug)]
pub struct Frames {
    bytes: Bytes,
    at: usize,
    from: Lsn,
}

impl Frames {
    fn step(&mut self) -> Option<Result<Frame, Fault>> {
        loop {
            let rest = self.bytes.get(self.at..).filter(|rest| !rest.is_empty())?;
            let header = match FrameHeader::decode(rest) {
                Ok(header) => header,
                Err(fault) => return Some(Err(self.ended(fault))),
            };
            let (expected, found) = (header.frame_len(), rest.len() as u64);
            let length = usize::try_from(expected).ok().filter(|&length| length <= rest.len());
            let Some(length) = length else {
                return Some(Err(self.ended(Fault::Short { expected, found })));
            };
            let frame = self.bytes.slice(self.at..self.at + length);
            self.at += length;
            if header.last_lsn() >= self.from {
                return Some(Frame::check(frame));
            }
        }
    }

    /// Ends the iteration: nothing can be read after a frame of unknown length.
    fn ended(&mut self, fault: Fault) -> Fault {
        self.at = self.bytes.len();
        fault
    }
}

impl Iterator for Frames {
    type Item = Result<Frame, Error>;

    fn next(&mut self) -> Option<Result<Frame, Error>> {
        self.step().map(|frame| frame.map_err(Error::BadFrame))
    }
}

impl Log {
    /// Appends the object's frames that this log lacks. An empty log begins where the object does. Not
    /// durable until [`Log::sync`].
    ///
    /// # Errors
    /// [`Error::Refused`] if the object does not continue the log. Others as [`Log::append`].
    pub fn take(&mut self, object: &ArchiveObject) -> Result<(), Error> {
        if self.tail().is_none()
            && let Some(before) = object.beginning()
        {
            self.begin(before.clone())?;
        }
        let next = Lsn::after(self.tail().map(|tail| tail.lsn));
        object.frames(next).try_for_each(|frame| self.append(&frame?))
    }
}
