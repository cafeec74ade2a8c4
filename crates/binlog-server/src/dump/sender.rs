//! Sends events, and keeps the reader's idea of its position right across files and gaps. [pure]

use bytes::Bytes;
use plimsoll_mysql::binlog::{
    self, Checksum, Event, EventFlags, EventHeader, EventKind, FormatDescription, MariadbGtidList,
};
use plimsoll_mysql::server::Flavor;
use wal::{BinlogPosition, Gtid};

use super::events::Builder;
use super::packets::Packets;
use super::request::Dialect;
use crate::binlog::{File, Position};
use crate::error::Error;

const SKIP_REPLICATION: EventFlags = EventFlags(0x8000);
/// A larger gap gets several fillers.
const FILLER_BYTES: u64 = 1 << 20;

#[derive(Debug)]
pub struct Sender {
    pub packets: Packets,
    dialect: Dialect,
    builder: Builder,
    /// The reader's file, and the offset at which it expects the next event. `None` before the first event.
    at: Option<(File, u64)>,
    /// The reader may be saving this file from its start.
    is_copying: bool,
    /// The file's GTID list. In a copy it takes the place of a filler, so it waits for the first gap.
    held_list: Option<Bytes>,
}

impl Sender {
    pub fn new(dialect: Dialect, server_id: u32) -> Sender {
        let builder = Builder { server_id, checksum: dialect.checksum.unwrap_or(Checksum::None) };
        Sender {
            packets: Packets::new(dialect.semi_sync),
            dialect,
            builder,
            at: None,
            is_copying: false,
            held_list: None,
        }
    }

    pub fn has_begun(&self) -> bool {
        self.at.is_some()
    }

    /// Puts the reader at `offset` of `file`.
    pub fn open(&mut self, file: &File, offset: u64) -> Result<(), Error> {
        let checksum = FormatDescription::decode(&file.format)?.checksum;
        if checksum == Checksum::Crc32 && self.dialect.checksum.is_none() {
            let text =
                "the binlog has checksums, and the reader has not set @master_binlog_checksum";
            return Err(Error::Position(text.to_owned()));
        }
        let is_inside = offset >= file.header_end();
        let offset = if is_inside { offset } else { BinlogPosition::FIRST_OFFSET };
        // The ROTATE still has the checksum of what came before.
        self.packets.event(self.builder.artificial_rotate(Position { file: file.lsn, offset })?);
        self.builder.checksum = checksum;
        self.packets.event(self.builder.format_description(file, is_inside)?);
        self.at = Some((file.clone(), offset.max(file.header_end())));
        (self.is_copying, self.held_list) = (self.dialect.fills_gaps && !is_inside, None);
        Ok(())
    }

    /// Whether the reader expects [`Sender::previous_gtids`] after a file's header.
    pub(crate) fn takes_gtid_lists(&self) -> bool {
        self.dialect.flavor == Flavor::Mariadb && self.dialect.gtid_events
    }

    pub fn previous_gtids(&mut self, list: &MariadbGtidList, file: &File) -> Result<(), Error> {
        let event = self.builder.previous_gtids(list, file)?;
        if self.is_copying {
            self.held_list = Some(event)
        } else {
            self.packets.event(event)
        }
        Ok(())
    }

    /// Ends the current file at `end`, and opens `next`.
    pub fn rotate(&mut self, end: u64, next: &File) -> Result<(), Error> {
        let start = Position { file: next.lsn, offset: BinlogPosition::FIRST_OFFSET };
        self.held_list.take().into_iter().for_each(|list| self.packets.event(list));
        self.packets.event(self.builder.rotate(end, start, next.started()?)?);
        self.open(next, start.offset)
    }

    /// Moves the reader to `offset` of its file, over a gap or over transactions that it has. `list` is the position of
    /// a MariaDB reader by GTID.
    pub fn jump(
        &mut self,
        offset: u64,
        by_gtid: bool,
        list: Option<&MariadbGtidList>,
    ) -> Result<(), Error> {
        let Some((file, expected)) = self.at.clone().filter(|(_, expected)| *expected != offset)
        else {
            return Ok(());
        };
        let to = Position { file: file.lsn, offset };
        let is_forward = offset > expected && u32::try_from(offset).is_ok();
        match (self.dialect.flavor, is_forward, list) {
            (_, true, _) if self.is_copying && offset - expected >= self.builder.overhead() => {
                self.fill(offset - expected, &file)?
            }
            // MySQL adds lengths up, and ignores the offsets in events. A ROTATE would also start a new relay log.
            (Flavor::Mysql, true, _) if by_gtid => self.packets.event(self.builder.heartbeat(to)?),
            (Flavor::Mysql, ..) => self.packets.event(self.builder.artificial_rotate(to)?),
            (Flavor::Mariadb, true, Some(list)) => {
                self.packets.event(self.builder.gtid_list(list, offset, false)?)
            }
            // MariaDB takes a higher offset from the next event.
            (Flavor::Mariadb, true, None) => {}
            // After any ROTATE it expects a format description.
            (Flavor::Mariadb, false, _) => return self.open(&file, offset),
        }
        self.at = Some((file, offset));
        Ok(())
    }

    fn fill(&mut self, mut gap: u64, file: &File) -> Result<(), Error> {
        let smallest = self.builder.overhead();
        if let Some(list) = self.held_list.take().filter(|list| list.len() as u64 + smallest <= gap)
        {
            gap -= list.len() as u64;
            self.packets.event(list);
        }
        let whole = (gap - smallest) / FILLER_BYTES;
        if whole > 0 {
            let filler = self.builder.filler(FILLER_BYTES, file)?;
            (0..whole).for_each(|_| self.packets.event(filler.clone()));
        }
        self.packets.event(self.builder.filler(gap - whole * FILLER_BYTES, file)?);
        Ok(())
    }

    /// Sends whole events that start at the reader's offset.
    pub fn events(&mut self, all: &Bytes) -> Result<(), Error> {
        // Slices, because a `Bytes` for each event costs two atomic operations.
        let (dialect, mut rest) = (self.dialect, &all[..]);
        self.held_list = None;
        while !rest.is_empty() {
            let EventHeader { kind, flags, event_len: declared, log_pos, .. } =
                EventHeader::decode(rest)?;
            let split = rest
                .split_at_checked(declared as usize)
                .filter(|(raw, _)| raw.len() >= EventHeader::LEN);
            let (raw, after) =
                split.ok_or(binlog::Error::Length { kind, declared, actual: rest.len() })?;
            rest = after;
            match kind {
                _ if dialect.skips_marked && flags.has(SKIP_REPLICATION) => {}
                EventKind::ANNOTATE_ROWS if !dialect.annotate_rows => {}
                EventKind::MARIADB_GTID if !dialect.gtid_events => {
                    let begin = self.builder.in_place_of_gtid(&Event::new(all.slice_ref(raw))?)?;
                    begin.into_iter().for_each(|begin| self.packets.event(begin));
                }
                // Without it, a replica that reconnects inside a transaction asks for a wrong offset.
                _ if log_pos == 0 => {
                    let start = self.at.as_ref().map_or(0, |(_, offset)| *offset);
                    let end = start + (all.len() - rest.len()) as u64;
                    let event = Event::new(all.slice_ref(raw))?;
                    self.packets.event(self.builder.with_position(&event, end)?);
                }
                _ => self.packets.event_within(all, raw),
            }
        }
        self.at.iter_mut().for_each(|(_, offset)| *offset += all.len() as u64);
        Ok(())
    }

    /// The events of an empty transaction at `offset`.
    pub(crate) fn empty_transaction(
        &self,
        gtid: Option<&Gtid>,
        micros: u64,
        offset: u64,
        file: &File,
    ) -> Result<Bytes, Error> {
        let builder =
            Builder { checksum: FormatDescription::decode(&file.format)?.checksum, ..self.builder };
        Ok(builder.empty_transaction(gtid, micros, offset)?)
    }

    pub fn heartbeat(&mut self) -> Result<(), Error> {
        // The event has 32 bits for the offset. A file passes 4 GiB only with its last transaction.
        if let Some((file, offset)) =
            self.at.as_ref().filter(|(_, offset)| u32::try_from(*offset).is_ok())
        {
            self.packets
                .event(self.builder.heartbeat(Position { file: file.lsn, offset: *offset })?);
        }
        Ok(())
    }

    /// Stops a MariaDB replica whose UNTIL condition is met.
    pub(crate) fn until_reached(&mut self, list: &MariadbGtidList) -> Result<(), Error> {
        let offset = self.at.as_ref().map_or(0, |(_, offset)| *offset);
        self.packets.event(self.builder.gtid_list(list, offset, true)?);
        Ok(())
    }
}
