//! Messages between members: `schemas/wire.md`, section "Member messages".
//!
//! Rare ones are JSON, so that a later version may add fields; the two hot ones, Append and Report,
//! are fixed little-endian bytes.

use bytes::{Buf, BufMut, Bytes};
use plimsoll_node::cluster::{GrantId, Shipper, Voter};
use serde::{Deserialize, Serialize};
use wal::{Epoch, Frame, FrameHeader, LogPoint, Lsn, MAX_FRAME_RAW, Timestamp};

/// The target size of the frames in one message. A larger frame is sent alone.
pub(crate) const MESSAGE_BYTES: usize = 1 << 20;

/// The largest message from an authenticated member: one frame of the maximum size.
pub const LIMIT: usize = MAX_FRAME_RAW as usize + (2 << 20);

/// Message kinds 32 to 63 of the wire protocol.
pub mod kind {
    /// JSON [`super::Ask`]: promise to this shipper.
    pub const PROMISE: u8 = 32;
    /// JSON [`super::MemberLog`]: promised; this is my log.
    pub const PROMISED: u8 = 33;
    /// JSON [`crate::log::Refusal`]: to a promise, an attach, an append or a fetch.
    pub const REFUSED: u8 = 34;
    /// JSON [`super::Fetch`]: send me these frames.
    pub const FETCH: u8 = 35;
    /// One raw frame.
    pub const FRAME: u8 = 36;
    /// Empty: the fetch is complete.
    pub const FETCHED: u8 = 37;
    /// JSON [`super::Ask`]: frames of this shipper will follow.
    pub const ATTACH: u8 = 38;
    /// JSON [`super::MemberLog`]: this is my log; start after our last common record.
    pub const ATTACHED: u8 = 39;
    /// [`super::AppendHead`], then raw frames.
    pub const APPEND: u8 = 40;
    /// [`super::Report`].
    pub const REPORT: u8 = 41;
    /// [`wal::Beginning`]: the sender's log begins after this point, and the receiver's empty log must begin there
    /// too.
    pub const BEGIN: u8 = 42;
    /// Empty: confirms [`BEGIN`].
    pub const BEGUN: u8 = 43;
    /// JSON: a question to the agent about its server. Such a connection carries nothing else.
    pub const INQUIRY: u8 = 44;
    /// JSON: the answer.
    pub const ANSWER: u8 = 45;
    /// JSON: a request for a snapshot of the agent's server. Such a connection carries nothing else.
    pub const SEED: u8 = 46;
    /// JSON: the snapshot's catalog, its end, a failure, or a sign of life.
    pub const SEED_NOTE: u8 = 47;
    /// Compressed rows of one table.
    pub const SEED_ROWS: u8 = 48;
    /// JSON: a request for a snapshot for another engine, and later the tables to send. Answered like [`SEED`].
    pub const EXPORT: u8 = 49;
}

/// A request on behalf of a shipper.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct Ask {
    pub shipper: Shipper,
    /// Report applied records immediately, because COMMITs wait for them. Otherwise they go with the next report.
    #[serde(default = "yes")]
    pub applied_at_once: bool,
}

fn yes() -> bool {
    true
}

/// A member's identity and the flushed state of its log.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct MemberLog {
    /// Name and log folder (I16).
    pub voter: Voter,
    /// The last record.
    pub tail: Option<LogPoint>,
    /// The last record of each epoch.
    pub epochs: Vec<LogPoint>,
}

/// A request for frames.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct Fetch {
    /// First record wanted.
    pub from: Lsn,
    /// Last record wanted.
    pub to: Lsn,
    /// The requester's log is empty. If the other log begins later than `from`, its [`kind::BEGIN`] is sent first.
    #[serde(default)]
    pub begin: bool,
}

/// The header that precedes the frames of an Append.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct AppendHead {
    pub shipper: Shipper,
    /// The shipper's commit point.
    pub commit: Option<Lsn>,
    /// The record that the first frame follows.
    pub before: Option<LogPoint>,
}

impl AppendHead {
    pub const LEN: usize = 4 + 8 + 8 + 4 + 8;

    /// As sent: epoch u32, grant u64, commit u64 (0: none), before's epoch u32 (0: none) and LSN u64.
    pub fn encode(&self) -> [u8; AppendHead::LEN] {
        let mut bytes = [0; AppendHead::LEN];
        let mut out = &mut bytes[..];
        out.put_u32_le(self.shipper.epoch.get());
        out.put_u64_le(self.shipper.grant.0);
        out.put_u64_le(self.commit.map_or(0, Lsn::get));
        out.put_u32_le(self.before.map_or(0, |point| point.epoch.get()));
        out.put_u64_le(self.before.map_or(0, |point| point.lsn.get()));
        bytes
    }
}

/// Decodes an Append and verifies each frame's checksums. Fails on a truncated message or a corrupt frame.
pub fn decode_append(mut body: Bytes) -> Result<(AppendHead, Vec<Frame>), String> {
    if body.len() < AppendHead::LEN {
        return Err(format!("{} bytes are not a valid append header", body.len()));
    }
    let shipper = get_shipper(&mut body)?;
    let commit = Lsn::new(body.get_u64_le());
    let (epoch, lsn) = (Epoch::new(body.get_u32_le()), Lsn::new(body.get_u64_le()));
    let before = match (epoch, lsn) {
        (Some(epoch), Some(lsn)) => Some(LogPoint { epoch, lsn }),
        (None, None) => None,
        _ => return Err("incomplete log position".to_owned()),
    };
    let mut frames = Vec::new();
    while body.has_remaining() {
        let header = FrameHeader::decode(&body).map_err(|error| error.to_string())?;
        let length = usize::try_from(header.frame_len()).map_err(|error| error.to_string())?;
        if length > body.len() {
            return Err(format!("a frame of {length} bytes is truncated to {}", body.len()));
        }
        let frame = Frame::decode(body.split_to(length));
        frames.push(frame.map_err(|error| error.to_string())?);
    }
    Ok((AppendHead { shipper, commit, before }, frames))
}

fn get_shipper(body: &mut Bytes) -> Result<Shipper, String> {
    let epoch = Epoch::new(body.get_u32_le()).ok_or("epoch 0")?;
    Ok(Shipper { epoch, grant: GrantId(body.get_u64_le()) })
}

/// A member's progress, valid only for `shipper`.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct Report {
    pub shipper: Shipper,
    /// Fsynced and matched with this shipper.
    pub flushed: Option<Lsn>,
    /// Applied to the member's server.
    pub applied: Option<Lsn>,
    /// The timestamp of the last applied record.
    pub applied_timestamp: Option<Timestamp>,
}

impl Report {
    pub const LEN: usize = 4 + 8 + 8 + 8 + 8;

    /// As sent: epoch u32, grant u64, then flushed, applied and its timestamp as u64 (0: none).
    pub fn encode(&self) -> [u8; Report::LEN] {
        let mut bytes = [0; Report::LEN];
        let mut out = &mut bytes[..];
        out.put_u32_le(self.shipper.epoch.get());
        out.put_u64_le(self.shipper.grant.0);
        out.put_u64_le(self.flushed.map_or(0, Lsn::get));
        out.put_u64_le(self.applied.map_or(0, Lsn::get));
        out.put_u64_le(self.applied_timestamp.map_or(0, Timestamp::bits));
        bytes
    }

    pub fn decode(mut body: Bytes) -> Result<Report, String> {
        if body.len() != Report::LEN {
            return Err(format!("{} bytes are not a valid progress report", body.len()));
        }
        Ok(Report {
            shipper: get_shipper(&mut body)?,
            flushed: Lsn::new(body.get_u64_le()),
            applied: Lsn::new(body.get_u64_le()),
            applied_timestamp: Timestamp::from_bits(body.get_u64_le()),
        })
    }
}

#[cfg(test)]
mod tests {
    use proptest::prelude::*;

    use super::*;

    fn shipper() -> Shipper {
        Shipper { epoch: Epoch::new(7).unwrap(), grant: GrantId(u64::MAX - 3) }
    }

    #[test]
    fn heads_and_reports_come_back_as_they_went() {
        let point = LogPoint { epoch: Epoch::new(6).unwrap(), lsn: Lsn::new(41).unwrap() };
        for (commit, before) in [(None, None), (Lsn::new(40), Some(point))] {
            let head = AppendHead { shipper: shipper(), commit, before };
            let (back, frames) = decode_append(Bytes::copy_from_slice(&head.encode())).unwrap();
            assert_eq!((back, frames.len()), (head, 0));
        }
        let report = Report {
            shipper: shipper(),
            flushed: Lsn::new(9),
            applied: None,
            applied_timestamp: Timestamp::new(5, 1),
        };
        assert_eq!(Report::decode(Bytes::copy_from_slice(&report.encode())), Ok(report));
    }

    proptest! {
        #[test]
        fn any_bytes_are_read_or_refused(bytes in proptest::collection::vec(any::<u8>(), 0..200)) {
            let _ = decode_append(Bytes::from(bytes.clone()));
            let _ = Report::decode(Bytes::from(bytes));
        }
    }
}
