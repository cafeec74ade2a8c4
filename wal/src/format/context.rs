//! The source's state, as derived from the log's records up to some LSN (I17).

use std::borrow::Cow;

use serde::{Deserialize, Serialize};

use crate::format::codec::{Bad, Input, PositionRef, Sink};
use crate::format::encoding::{Content, Head, Start};
use crate::format::version::{FIRST_VERSION, WAL_VERSION};
use crate::ids::position::timeline_of;
use crate::{BinlogPosition, Fault, Gtid, Lsn};

/// The state of the current source at some LSN. A shipper resumes from it without reading the log. There is
/// none before the log's first EpochStart.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct SourceContext {
    /// Member of the latest EpochStart.
    pub member: String,
    /// Its server's identity.
    pub server_uuid: String,
    /// Its server's version text.
    pub server_version: String,
    /// The latest EpochStart.
    pub epoch_start: Lsn,
    /// The latest record that carries a format description: EpochStart or FormatDescription.
    pub format_lsn: Lsn,
    /// End of the last source event in the log.
    pub position: BinlogPosition,
    /// GTID of the last transaction that had one.
    pub last_gtid: Option<Gtid>,
    /// CRC32 that ends the event which ends at `position`, where known.
    pub end_crc: Option<u32>,
    /// The last whole transaction of this `server_uuid`: its record, and where it starts.
    pub last_transaction: Option<(Lsn, BinlogPosition)>,
}

impl SourceContext {
    pub(crate) fn encode(&self, out: &mut Vec<u8>) {
        out.block(self.member.as_bytes());
        out.block(self.server_uuid.as_bytes());
        out.block(self.server_version.as_bytes());
        out.varint(self.epoch_start.get());
        out.varint(self.format_lsn.get());
        out.position(PositionRef::of(&self.position));
        out.gtid(self.last_gtid.as_ref());
        out.optional_u32(self.end_crc);
        match &self.last_transaction {
            None => out.u8(0),
            Some((lsn, start)) => {
                out.u8(1);
                out.varint(lsn.get());
                out.position(PositionRef::of(start));
            }
        }
    }

    /// Whether it refers only to records before `base`.
    pub(crate) fn is_before(&self, base: Lsn) -> bool {
        let transaction = self.last_transaction.as_ref().map(|(lsn, _)| *lsn);
        self.epoch_start < base && self.format_lsn < base && transaction < Some(base)
    }

    pub(crate) fn decode(mut input: Input<'_>) -> Result<SourceContext, Bad> {
        const WHAT: Bad = "source context";
        let context = SourceContext {
            member: input.text(WHAT)?.to_owned(),
            server_uuid: input.text(WHAT)?.to_owned(),
            server_version: input.text(WHAT)?.to_owned(),
            epoch_start: Lsn::new(input.varint(WHAT)?).ok_or(WHAT)?,
            format_lsn: Lsn::new(input.varint(WHAT)?).ok_or(WHAT)?,
            position: input.position(WHAT)?.position(),
            last_gtid: input.gtid()?,
            end_crc: input.optional_u32(WHAT)?,
            last_transaction: match input.u8(WHAT)? {
                0 => None,
                1 => {
                    let lsn = Lsn::new(input.varint(WHAT)?).ok_or(WHAT)?;
                    Some((lsn, input.position(WHAT)?.position()))
                }
                _ => return Err(WHAT),
            },
        };
        input.end(WHAT)?;
        Ok(context)
    }
}

/// The effect of one frame's records on the context. Only the last of each kind matters, so this stays small
/// and reuses its string buffers.
#[derive(Debug, Clone, Default)]
pub(crate) struct Trace {
    /// The frame's EpochStart: always its first record.
    start: Option<EpochOrigin>,
    /// Index of the last record that sets the format.
    format: Option<u32>,
    position: Option<BinlogPosition>,
    gtid: Option<Gtid>,
    end_crc: Option<u32>,
    /// Index and start of the last whole transaction.
    transaction: Option<(u32, BinlogPosition)>,
    /// Index of the first WAL piece or timeline switch.
    wal: Option<u32>,
    /// Records that are not chunks.
    others: u32,
}

#[derive(Debug, Clone)]
struct EpochOrigin {
    member: String,
    server_uuid: String,
    server_version: String,
}

impl Trace {
    /// Adds the frame's record number `index` (from 0).
    pub fn see(&mut self, index: u32, content: &Content<'_>) {
        let is_wal = content.timeline().is_some();
        self.wal = self.wal.or(is_wal.then_some(index));
        match content {
            Content::EpochStart(start) => self.see_start(index, start),
            Content::FormatDescription { position, event } => {
                self.format = Some(index);
                self.reach(*position);
                // A timeline's description has no checksum.
                let crc = event.last_chunk::<4>().filter(|_| !is_wal);
                self.end_crc = crc.map(|crc| u32::from_le_bytes(*crc));
            }
            Content::Transaction(head) | Content::ChunkEnd(head) => self.see_end(index, head),
            Content::Heartbeat(_) | Content::Membership(_) | Content::Chunk(_) => {}
        }
        self.others += u32::from(!matches!(content, Content::Chunk(_)));
    }

    /// Whether all records are chunks of a large transaction.
    pub fn has_only_chunks(&self) -> bool {
        self.others == 0
    }

    /// The segment version that a writer chooses for these records. The EpochStart of a PostgreSQL source
    /// counts too, so that it does not get a segment to itself.
    pub fn version(&self) -> u16 {
        let timeline = self.position.as_ref().and_then(|at| timeline_of(&at.file));
        if self.wal.is_some() || timeline.is_some() { WAL_VERSION } else { FIRST_VERSION }
    }

    /// Refuses a kind of record that a segment of this version cannot hold.
    pub fn check_in(&self, version: u16) -> Result<(), Fault> {
        match self.wal.filter(|_| version < WAL_VERSION) {
            Some(index) => Err(Fault::Record { index, what: "kind: it needs a version 3 segment" }),
            None => Ok(()),
        }
    }

    fn reach(&mut self, end: PositionRef<'_>) {
        end.store(self.position.get_or_insert_with(|| BinlogPosition::new("", 0)));
    }

    fn see_start(&mut self, index: u32, start: &Start<'_>) {
        *self = Trace {
            start: Some(EpochOrigin {
                member: start.member.to_owned(),
                server_uuid: start.server_uuid.to_owned(),
                server_version: start.server_version.to_owned(),
            }),
            format: Some(index),
            position: Some(start.position.position()),
            gtid: start.last_gtid.clone().map(Cow::into_owned),
            end_crc: start.end_crc,
            transaction: None,
            wal: None,
            others: 0,
        };
    }

    fn see_end(&mut self, index: u32, head: &Head<'_>) {
        self.reach(head.end);
        self.end_crc = Some(head.end_crc);
        if let Some(gtid) = head.gtid.as_deref() {
            self.gtid = Some(gtid.clone());
        }
        match &mut self.transaction {
            Some((last, start)) => {
                *last = index;
                head.start.store(start);
            }
            None => self.transaction = Some((index, head.start.position())),
        }
    }

    /// Advances `context` over the frame that starts at `first`.
    pub fn apply(&self, first: Lsn, context: &mut Option<SourceContext>) {
        let lsn = |index: u32| first.plus(u64::from(index));
        if let (Some(origin), Some(position)) = (&self.start, &self.position) {
            let before = context.take();
            let same = before.filter(|before| before.server_uuid == origin.server_uuid);
            *context = Some(SourceContext {
                member: origin.member.clone(),
                server_uuid: origin.server_uuid.clone(),
                server_version: origin.server_version.clone(),
                epoch_start: first,
                format_lsn: first,
                position: position.clone(),
                last_gtid: None,
                end_crc: None,
                last_transaction: same.and_then(|before| before.last_transaction),
            });
        }
        let Some(context) = context else { return };
        if let Some(index) = self.format {
            context.format_lsn = lsn(index);
        }
        if let Some(position) = &self.position {
            context.position.clone_from(position);
            context.end_crc = self.end_crc;
        }
        if self.gtid.is_some() || self.start.is_some() {
            context.last_gtid.clone_from(&self.gtid);
        }
        if let Some((index, start)) = &self.transaction {
            context.last_transaction = Some((lsn(*index), start.clone()));
        }
    }
}
