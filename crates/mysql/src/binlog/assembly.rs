//! The state machine that assembles raw events into whole transactions.

use bytes::{Bytes, BytesMut};
use wal::{BinlogPosition, Transaction};

use super::assembly_group::{EventStart, Group, Step, refuse_or_keep};
use super::event::{body_of, check_len, verify_crc};
use super::{
    Checksum, Error, EventFlags, EventHeader, EventKind, FormatDescription, GtidState, Heartbeat,
    MysqlGtidSet, Rotate,
};

/// An item of the assembled stream.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum Assembled {
    /// A whole transaction, and whether the server waits for an ACK of its end.
    Transaction(Transaction, bool),
    /// Whole events of a transaction that is larger than [`PIECE_BYTES`]. The first chunk begins with its GTID event.
    /// The transaction may still turn out to be uncommitted.
    Piece(Bytes),
    /// The last events of a chunked transaction, and whether the server waits for an ACK of its end.
    LastPiece(Transaction, bool),
    /// The layout of events changed: raw event, and where it ends.
    FormatDescription {
        /// The position after the event.
        position: BinlogPosition,
        /// The raw event.
        event: Bytes,
    },
    /// The dump is idle at this position, between transactions.
    Heartbeat {
        /// Where the next event will start.
        position: BinlogPosition,
    },
    /// The stream continues in another file.
    Rotated(BinlogPosition),
}

/// What the assembler must know before the first event.
#[derive(Debug, Clone)]
pub struct AssemblerOptions {
    /// The dump's requested start. Used only as the position of errors before the first ROTATE.
    pub start: Option<BinlogPosition>,
    /// Whether the artificial ROTATE that starts a dump has a checksum.
    pub checksum: Checksum,
    /// The server may leave out transactions (start by GTID): offsets may jump between transactions.
    pub may_skip: bool,
    /// The size limit for an event, and for a transaction that is not chunked (DDL, XA, and those that the server
    /// compressed as a whole).
    pub max_transaction_bytes: usize,
}

/// Tracks the position, the event format and the open transaction. It must not be used after an error.
///
/// Events carry only 32 bits of their offset, so offsets are computed by adding lengths, and compared with each
/// event's. A lost event is therefore [`Error::Gap`], not a silent skip (I9). MariaDB 11.4 and later write
/// `end_log_pos` 0 inside a transaction. Its last event has a position, which verifies the sum.
#[derive(Debug)]
pub struct Assembler {
    options: AssemblerOptions,
    position: BinlogPosition,
    checksum: Checksum,
    format: Option<Bytes>,
    group: Option<Group>,
    /// Events of the open transaction.
    buffer: BytesMut,
    /// See [`Assembler::capture`].
    capturing: bool,
    /// The server may still be leaving out transactions before the first one of this dump.
    seeking: bool,
    /// The current file was read from its start and has had no transaction.
    in_header: bool,
    /// The GTIDs of all earlier files, from the header of the current one.
    previous_gtids: Option<GtidState>,
}

/// No server sends a larger event: the upper limit of `max_allowed_packet`.
pub(crate) const EVENT_MAX: usize = 1 << 30;

/// A transaction that is kept whole must fit in a frame, with room to spare.
const WHOLE_MAX: usize = wal::MAX_FRAME_RAW as usize / 2;

/// A large row transaction is passed on in chunks of about this size (I14).
pub const PIECE_BYTES: usize = 1 << 20;

/// A buffer that has grown beyond this is replaced. Small transactions split from it would keep all of it allocated.
const KEEP_BUFFER_BYTES: usize = 1 << 20;

impl Assembler {
    pub fn new(options: AssemblerOptions) -> Assembler {
        Assembler {
            position: options.start.clone().unwrap_or_else(|| BinlogPosition::new("", 0)),
            checksum: options.checksum,
            format: None,
            group: None,
            buffer: BytesMut::new(),
            capturing: false,
            seeking: options.may_skip,
            in_header: false,
            previous_gtids: None,
            options,
        }
    }

    /// Reads for the log, where an error would hold every COMMIT at the source:
    /// - A transaction over `max_transaction_bytes` is chunked instead of refused. Its first piece holds
    ///   all that was buffered; see [`super::take_chunk`].
    /// - An INCIDENT is passed on in a transaction, for appliers and feeds to stop at.
    /// - The end of each file's header is reported as [`Assembled::FormatDescription`], so that the
    ///   logged position leaves files that may be purged.
    pub(crate) fn capture(&mut self) {
        self.capturing = true;
    }

    /// The GTIDs of all earlier files, once the current file's header has been read.
    pub(crate) fn previous_gtids(&self) -> Option<&GtidState> {
        self.previous_gtids.as_ref()
    }

    /// The current raw format description. `None` until the stream has sent one.
    pub fn format_description(&self) -> Option<&Bytes> {
        self.format.as_ref()
    }

    /// Whether events end with a CRC32, according to the current format description.
    pub fn checksum(&self) -> Checksum {
        self.checksum
    }

    /// Where the next event starts.
    pub fn position(&self) -> &BinlogPosition {
        &self.position
    }

    /// Takes the next raw event. `wants_ack`: the server waits for an ACK of its end.
    ///
    /// # Errors
    /// An error has the event's position and type, and ends the stream (I9).
    pub fn push(&mut self, raw: &[u8], wants_ack: bool) -> Result<Option<Assembled>, Error> {
        let header = match EventHeader::decode(raw) {
            Ok(header) => header,
            Err(error) => return Err(self.place(EventKind(0), error)),
        };
        let taken = self.take(&header, raw, wants_ack);
        taken.map_err(|error| self.place(header.kind, error))
    }

    /// Adds the position and event type to an error that lacks them.
    fn place(&self, kind: EventKind, error: Error) -> Error {
        match error {
            Error::Unsupported { .. }
            | Error::OutOfPlace { .. }
            | Error::Gap { .. }
            | Error::TransactionTooLarge { .. } => error,
            other => Error::At { position: self.position.clone(), kind, source: Box::new(other) },
        }
    }

    fn take(
        &mut self,
        header: &EventHeader,
        raw: &[u8],
        wants_ack: bool,
    ) -> Result<Option<Assembled>, Error> {
        check_len(header, raw.len())?;
        if header.kind == EventKind::FORMAT_DESCRIPTION {
            return self.format_described(header, raw);
        }
        let crc = verify_crc(header, raw, self.checksum)?;
        let body = body_of(raw, self.checksum)?;
        match header.kind {
            EventKind::ROTATE => self.rotate(header, body),
            EventKind::HEARTBEAT | EventKind::HEARTBEAT_V2 => self.heartbeat(header, body),
            _ if self.is_artificial(header) => self.control(header, body),
            EventKind::STOP
            | EventKind::PREVIOUS_GTIDS
            | EventKind::GTID_LIST
            | EventKind::BINLOG_CHECKPOINT
            | EventKind::START_ENCRYPTION => {
                self.advance(header)?;
                self.control(header, body)?;
                Ok(self.header_end(header.kind))
            }
            _ => self.change(header, raw, crc, wants_ack),
        }
    }

    /// MySQL's header ends with PREVIOUS_GTIDS, MariaDB's with a BINLOG_CHECKPOINT. A second checkpoint
    /// follows when crash recovery no longer needs the file before.
    fn header_end(&self, kind: EventKind) -> Option<Assembled> {
        let ends = matches!(kind, EventKind::PREVIOUS_GTIDS | EventKind::BINLOG_CHECKPOINT);
        let reported = ends && self.capturing && self.in_header && !self.seeking;
        let event = self.format.clone().filter(|_| reported)?;
        Some(Assembled::FormatDescription { position: self.position.clone(), event })
    }

    /// Handles a FORMAT_DESCRIPTION, which says itself whether it has a valid CRC32.
    fn format_described(
        &mut self,
        header: &EventHeader,
        raw: &[u8],
    ) -> Result<Option<Assembled>, Error> {
        let description = FormatDescription::decode(raw)?;
        // A dump that starts inside a file gets a copy of the file's first event, without a position.
        if !self.is_artificial(header) {
            self.advance(header)?;
            (self.in_header, self.previous_gtids) = (true, None);
        }
        self.checksum = description.checksum;
        let event = Bytes::copy_from_slice(raw);
        let before = self.format.replace(event.clone());
        match before {
            Some(before) if !FormatDescription::same_layout(&before, raw) => {
                let position = self.position.clone();
                Ok(Some(Assembled::FormatDescription { position, event }))
            }
            _ => Ok(None),
        }
    }

    fn rotate(&mut self, header: &EventHeader, body: &[u8]) -> Result<Option<Assembled>, Error> {
        let next = Rotate::decode(body)?.next;
        if !self.is_artificial(header) {
            self.advance(header)?;
            if self.group.is_some() {
                return Err(self.out_of_place(header.kind, "is inside a transaction"));
            }
        }
        if next == self.position {
            return Ok(None);
        }
        // A server that died while it wrote leaves half a transaction at the end of a file. It was
        // never committed: recovery rolled it back, and so does every replica.
        self.group = None;
        self.buffer.clear();
        let first = self.format.is_none();
        self.position = next;
        Ok((!first).then(|| Assembled::Rotated(self.position.clone())))
    }

    fn heartbeat(&mut self, header: &EventHeader, body: &[u8]) -> Result<Option<Assembled>, Error> {
        let heartbeat = Heartbeat::decode(header, body)?;
        if self.group.is_some() {
            return Ok(None);
        }
        if heartbeat.file.is_none_or(|file| file == self.position.file) {
            let low = heartbeat.offset_low.filter(|&low| low != 0);
            let reported_offset =
                heartbeat.offset.or(low.map(|low| lift(self.position.offset, low)));
            // After transactions that the server skipped, a heartbeat gives the new position.
            if let Some(offset) = reported_offset.filter(|&offset| offset > self.position.offset)
                && self.options.may_skip
            {
                self.position.offset = offset;
            }
        }
        Ok(Some(Assembled::Heartbeat { position: self.position.clone() }))
    }

    /// Events that change nothing: their content is only checked.
    fn control(&mut self, header: &EventHeader, body: &[u8]) -> Result<Option<Assembled>, Error> {
        match header.kind {
            EventKind::PREVIOUS_GTIDS => {
                self.previous_gtids = Some(MysqlGtidSet::decode(body)?.into());
            }
            EventKind::GTID_LIST => {
                self.previous_gtids =
                    Some(super::GtidList::decode(body)?.gtids.into_iter().collect());
            }
            // Applies only to the file: the dump sends the following events decrypted, as their CRC32s prove.
            EventKind::START_ENCRYPTION if self.checksum == Checksum::Crc32 => {}
            EventKind::START_ENCRYPTION => {
                let reason = "without binlog_checksum, Plimsoll cannot verify that the following events are \
                     decrypted";
                return Err(self.unsupported(header.kind, reason));
            }
            EventKind::STOP | EventKind::BINLOG_CHECKPOINT => {}
            _ if header.flags.has(EventFlags::IGNORABLE) => {}
            _ => {
                return Err(self.unsupported(
                    header.kind,
                    "it is an artificial event, generated by the server for this dump",
                ));
            }
        }
        Ok(None)
    }

    /// Handles an event that belongs to a transaction.
    fn change(
        &mut self,
        header: &EventHeader,
        raw: &[u8],
        crc: u32,
        wants_ack: bool,
    ) -> Result<Option<Assembled>, Error> {
        let start = self.advance(header)?;
        let body = body_of(raw, self.checksum)?;
        let place = EventStart { file: &self.position.file, offset: start };
        let incident = self.capturing && header.kind == EventKind::INCIDENT;
        let step = match &mut self.group {
            group if incident => group.get_or_insert_with(|| Group::bare(header, place)).incident(),
            None => {
                let Some(group) = Group::open(header, body, place)? else {
                    return outside(header, place);
                };
                self.group = Some(group);
                Step::More
            }
            Some(group) => {
                let limit =
                    if self.capturing { EVENT_MAX } else { self.options.max_transaction_bytes };
                group.step(header, raw, self.checksum, (place, limit as u64))?
            }
        };
        (self.in_header, self.seeking) = (false, false);
        // For a transaction that can be chunked, only the next event counts against the limit.
        let in_pieces = self.group.as_ref().is_some_and(Group::is_divisible);
        let held = if in_pieces { 0 } else { self.buffer.len() };
        if !self.capturing && held + raw.len() > self.options.max_transaction_bytes {
            let start = place.position();
            let start = self.group.take().map_or(start, |group| group.start);
            let limit = self.options.max_transaction_bytes;
            return Err(Error::TransactionTooLarge { start, limit });
        }
        self.buffer.extend_from_slice(raw);
        if let Some(group) = &mut self.group {
            group.wants_ack |= wants_ack;
            if !self.capturing && group.in_pieces && !group.is_divisible() {
                let reason = "it follows rows of its transaction that were already shipped";
                return Err(self.unsupported(header.kind, reason));
            }
        }
        match step {
            Step::More => Ok(self.piece()),
            Step::Done => Ok(self.close(crc)),
        }
    }

    /// The buffered events, if they fill a chunk.
    fn piece(&mut self) -> Option<Assembled> {
        let group = self.group.as_mut()?;
        let over_limit = self.buffer.len() > self.options.max_transaction_bytes.min(WHOLE_MAX);
        let chunked = group.is_divisible() || group.in_pieces || self.capturing && over_limit;
        if !chunked || self.buffer.len() < PIECE_BYTES {
            return None;
        }
        group.in_pieces = true;
        Some(Assembled::Piece(self.events()))
    }

    fn events(&mut self) -> Bytes {
        let events = self.buffer.split().freeze();
        // Even an empty rest keeps the whole allocation.
        if self.buffer.capacity() > KEEP_BUFFER_BYTES || events.len() > 2 * PIECE_BYTES {
            self.buffer = BytesMut::new();
        }
        events
    }

    fn close(&mut self, end_crc: u32) -> Option<Assembled> {
        let group = self.group.take()?;
        let events = self.events();
        let (wants_ack, in_pieces) = (group.wants_ack, group.in_pieces);
        let transaction = Transaction {
            class: group.class,
            start: group.start,
            end: self.position.clone(),
            gtid: group.gtid,
            commit_micros: group.commit_micros,
            end_crc,
            events,
        };
        Some(match in_pieces {
            true => Assembled::LastPiece(transaction, wants_ack),
            false => Assembled::Transaction(transaction, wants_ack),
        })
    }

    /// Whether the dump thread generated the event, so that it takes no space in the file.
    fn is_artificial(&self, header: &EventHeader) -> bool {
        if header.flags.has(EventFlags::ARTIFICIAL) {
            return true;
        }
        if header.log_pos != 0 {
            return false;
        }
        // A real event that ends at a multiple of 4 GiB has position 0, too.
        let wraps = (self.position.offset + u64::from(header.event_len)) as u32 == 0;
        match header.kind {
            EventKind::FORMAT_DESCRIPTION | EventKind::START_ENCRYPTION => true,
            EventKind::ROTATE | EventKind::GTID_LIST => !wraps,
            kind => !(wraps || self.group.is_some() || kind.begins_transaction()),
        }
    }

    /// Advances past the event, and returns its start offset.
    fn advance(&mut self, header: &EventHeader) -> Result<u64, Error> {
        let len = u64::from(header.event_len);
        let mut end = self.position.offset + len;
        if header.log_pos != 0 && end as u32 != header.log_pos {
            if !self.options.may_skip || self.group.is_some() {
                let (position, kind) = (self.position.clone(), header.kind);
                return Err(Error::Gap { position, kind, log_pos: header.log_pos, expected: end });
            }
            end = lift(end, header.log_pos);
        }
        self.position.offset = end;
        Ok(end - len)
    }

    fn out_of_place(&self, kind: EventKind, place: &'static str) -> Error {
        Error::OutOfPlace { position: self.position.clone(), kind, place }
    }

    fn unsupported(&self, kind: EventKind, reason: &'static str) -> Error {
        Error::Unsupported { position: self.position.clone(), kind, reason }
    }
}

/// Handles an event between transactions that does not start one. An unknown event that is flagged as ignorable is
/// skipped. All others are refused.
fn outside(header: &EventHeader, at: EventStart<'_>) -> Result<Option<Assembled>, Error> {
    refuse_or_keep(header, at)?;
    let (position, place) = (at.position(), "is outside a transaction");
    match header.kind.name() {
        Some(_) => Err(Error::OutOfPlace { position, kind: header.kind, place }),
        None => Ok(None),
    }
}

/// The least offset from `from` on whose low 32 bits are `low`.
fn lift(from: u64, low: u32) -> u64 {
    from + u64::from(low.wrapping_sub(from as u32))
}
