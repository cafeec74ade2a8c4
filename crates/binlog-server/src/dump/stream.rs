//! Turns committed records into one reader's events: whole transactions, each once (I26).

use bytes::Bytes;
use plimsoll_mysql::binlog::{
    EventHeader, EventKind, FormatDescription, MariadbGtidList, QueryEvent, QueryRole,
    begins_transaction, events, gap,
};
use plimsoll_mysql_backend::apply::REPEATED_XA_THREAD;
use plimsoll_mysql_backend::gtids::record::ExecutedSet;
use wal::{BinlogPosition, Body, LogPoint, Lsn, Record, Timestamp, Transaction, TransactionClass};

use super::known::Known;
use super::request::Dialect;
use super::sender::Sender;
use super::start::Start;
use crate::binlog::{File, History, Mark, Position, Records, file_name, gtids};
use crate::connections::Progress;
use crate::error::Error;

/// A batch has this much, and at most one record more. A reader holds two (I14).
const BATCH_BYTES: usize = 256 << 10;
/// While it skips, a dump pauses after this much of the log, for heartbeats and to notice that its reader has gone.
const READ_BYTES: u64 = 8 << 20;
/// The size of a ROTATE event with a checksum, which ends each file.
const ROTATE_BYTES: u64 = 60;

/// A record that a reader does not need again.
pub type Passed = (LogPoint, Timestamp);

pub struct Stream {
    history: History,
    records: Records,
    pub sender: Sender,
    /// The reader's `server_id`, if it is a replica.
    pub replica_id: Option<u32>,
    /// After the last transaction that was sent or skipped.
    mark: Mark,
    /// The position that the reader asked for, until it is reached.
    wanted: Option<Position>,
    known: Option<Known>,
    /// MariaDB: the state at the start of the current file, if a reader by position gets that start.
    previous_gtids: Option<MariadbGtidList>,
    /// The first chunk of a transaction whose end has not been read.
    first_chunk: Option<Lsn>,
    /// While the chunks of a committed transaction are read again, to be sent: the offset of the next one.
    resending: Option<u64>,
    pub passed: Option<Passed>,
    /// The last record before the reader's own position.
    pub resumed_after: Option<Passed>,
    /// The sender has been given a transaction.
    pub has_sent: bool,
    /// A reader by GTID has come to a gap. The next GTID set shows whether it needs anything from there.
    is_at_gap: bool,
}

impl Stream {
    pub fn new(history: History, start: Start, dialect: Dialect, server_id: u32) -> Stream {
        Stream {
            history,
            records: Records::from(start.next),
            sender: Sender::new(dialect, server_id),
            replica_id: None,
            mark: start.mark,
            wanted: start.position,
            known: start.known,
            previous_gtids: None,
            first_chunk: None,
            resending: None,
            passed: None,
            resumed_after: None,
            has_sent: false,
            is_at_gap: false,
        }
    }

    /// Call it at the start of the dump and of each file. Blocks.
    pub(crate) fn find_previous_gtids(&mut self, visible: Lsn) -> Result<(), Error> {
        let header = Position { file: self.mark.file.lsn, offset: self.mark.file.header_end() };
        let gets_header =
            self.mark.end.is_none() && self.wanted.is_none_or(|wanted| wanted < header);
        self.previous_gtids = None;
        if gets_header && self.known.is_none() && self.sender.takes_gtid_lists() {
            let state = gtids::before(&mut self.history, header.file.next(), visible)?;
            self.previous_gtids = state.map(|state| state.domains());
        }
        Ok(())
    }

    fn send_previous_gtids(&mut self) -> Result<(), Error> {
        let list = self.known.as_ref().and_then(Known::list).or(self.previous_gtids.as_ref());
        match list.filter(|_| self.sender.takes_gtid_lists()) {
            Some(list) => self.sender.previous_gtids(list, &self.mark.file),
            None => Ok(()),
        }
    }

    pub fn progress(&self) -> Progress {
        let next = self.first_chunk.unwrap_or(self.records.next_lsn());
        Progress { position: self.mark.position(), through: next.previous() }
    }

    pub(crate) fn records_behind(&self, visible: Lsn) -> u64 {
        visible.next().get().saturating_sub(self.records.next_lsn().get())
    }

    /// Whether the reader's UNTIL condition is met.
    pub fn is_done(&self) -> bool {
        self.resending.is_none() && self.known.as_ref().is_some_and(Known::is_done)
    }

    /// Adds a batch to the sender's packets. Unless it `may_block`, it stops where it would have to open a segment, use
    /// the archive or start a file. Returns whether it has read any record.
    pub fn fill(&mut self, visible: Lsn, may_block: bool) -> Result<bool, Error> {
        let (limit, mut has_read) = (self.records.bytes_read + READ_BYTES, false);
        if may_block {
            self.sender.packets.reserve(BATCH_BYTES);
        }
        while self.sender.packets.bytes < BATCH_BYTES
            && self.records.bytes_read < limit
            && self.records_behind(visible) > 0
            && !self.is_done()
            && (may_block || self.records.has_next_at_hand(visible))
            && let Some(record) = self.records.next(&mut self.history, visible)?
        {
            let point = LogPoint { epoch: self.records.epoch, lsn: record.lsn };
            self.record(&record, visible)?;
            if self.first_chunk.is_none() {
                self.passed = Some((point, record.timestamp));
            }
            has_read = true;
        }
        Ok(has_read)
    }

    /// Tells the reader where it is, once nothing more is to be sent for now.
    pub fn settle(&mut self) -> Result<(), Error> {
        if let Some(wanted) = self.wanted.filter(|wanted| wanted.file != self.mark.file.lsn) {
            return Err(no_such_file(wanted));
        }
        self.move_to(self.mark.position().offset)?;
        match self.known.as_ref().filter(|known| known.is_done()).and_then(Known::list) {
            Some(list) => self.sender.until_reached(list),
            None => Ok(()),
        }
    }

    /// Reads up to the reader's position, and returns the [`Mark::lsn`] before it.
    pub fn seek(mut self, visible: Lsn) -> Result<(History, Lsn), Error> {
        let mut before = self.mark.lsn;
        while !self.sender.has_begun()
            && let Some(record) = self.records.next(&mut self.history, visible)?
        {
            before = self.mark.lsn;
            self.record(&record, visible)?;
        }
        if !self.sender.has_begun() {
            self.settle()?;
            before = self.mark.lsn;
        }
        Ok((self.history, before))
    }

    fn record(&mut self, record: &Record, visible: Lsn) -> Result<(), Error> {
        match (&record.body, self.resending) {
            (Body::Chunk(events), Some(offset)) => {
                self.resending = Some(offset + events.len() as u64);
                self.send(offset, events)?;
            }
            (Body::ChunkEnd(last), Some(offset)) => {
                self.send(offset, &last.events)?;
                self.pass(record.lsn, last);
            }
            // The first reading has dealt with the records between the chunks.
            (_, Some(_)) => {}
            (Body::Chunk(events), None) => {
                if begins_transaction(events)? {
                    self.first_chunk = Some(record.lsn);
                }
            }
            (Body::Transaction(one) | Body::ChunkEnd(one), None) => {
                self.transaction(record, one)?
            }
            (Body::EpochStart(start), None) => {
                self.first_chunk = None;
                self.start_file(record, &start.format_description, visible)?;
            }
            (Body::FormatDescription { event, .. }, None) => {
                self.start_file(record, event, visible)?
            }
            (Body::Membership(_), None) => self.executed_set(record)?,
            (Body::Heartbeat { .. }, None) => {}
        }
        Ok(())
    }

    fn transaction(&mut self, record: &Record, one: &Transaction) -> Result<(), Error> {
        if gap::is_marker(one) {
            self.check_gap(one.start.offset)?;
            self.pass(record.lsn, one);
            return Ok(());
        }
        if self.is_at_gap {
            return Err(gap_error());
        }
        if !self.is_needed(one)? {
            self.pass(record.lsn, one);
            return Ok(());
        }
        self.check_origin(one)?;
        let start = one.start.offset;
        if is_repeated_prepare(one, &self.mark.file)? {
            let micros = u64::try_from(one.commit_micros).unwrap_or(0);
            let empty =
                self.sender.empty_transaction(one.gtid.as_ref(), micros, start, &self.mark.file)?;
            self.send(start, &empty)?;
        } else if matches!(record.body, Body::ChunkEnd(_)) {
            // Only now is the transaction known to be committed.
            self.records.rewind(self.first_chunk.ok_or_else(Error::purged)?);
            self.resending = Some(start);
            return Ok(());
        } else {
            self.send(start, &one.events)?;
        }
        self.pass(record.lsn, one);
        Ok(())
    }

    /// Only a reader that has got its data after the gap goes on. One that has followed the log into this file is at
    /// the end of its header, also when it reconnects.
    fn check_gap(&mut self, offset: u64) -> Result<(), Error> {
        let file = &self.mark.file;
        let first = Position { file: file.lsn, offset: offset.max(file.header_end() + 1) };
        if self.wanted.is_some_and(|wanted| wanted >= first) {
            return Ok(());
        }
        self.is_at_gap = true;
        if self.known.is_some() && !self.has_sent { Ok(()) } else { Err(gap_error()) }
    }

    /// A replica silently discards events that have its own `server_id`. It guards against that by comparing its id
    /// with its source's, but this binlog has the events of every member that has been the source.
    fn check_origin(&self, one: &Transaction) -> Result<(), Error> {
        match self.replica_id {
            Some(id) if EventHeader::decode(&one.events)?.server_id == id => {
                Err(Error::Position(format!(
                    "the replica would discard the next transaction, which was written by a server with the same \
                 server_id, {id}; give the replica a server_id that no member has or had"
                )))
            }
            _ => Ok(()),
        }
    }

    fn is_needed(&mut self, one: &Transaction) -> Result<bool, Error> {
        let file = self.mark.file.lsn;
        if self.known.is_none() && self.mark.end.is_some_and(|end| one.start.offset < end) {
            let text = format!(
                "an older release wrote {}, and its positions repeat; read by GTID",
                file_name(file)
            );
            return Err(Error::Position(text));
        }
        if self.wanted.is_some_and(|wanted| Position { file, offset: one.end.offset } <= wanted) {
            return Ok(false);
        }
        self.known.as_mut().map_or(Ok(true), |known| known.needs(one.gtid.as_ref()))
    }

    fn pass(&mut self, lsn: Lsn, one: &Transaction) {
        (self.mark.lsn, self.mark.end) = (lsn, Some(one.end.offset));
        (self.first_chunk, self.resending) = (None, None);
        self.known.iter_mut().zip(&one.gtid).for_each(|(known, gtid)| known.passed(gtid));
    }

    /// Sends events that start at `offset`, without those before the reader's position.
    fn send(&mut self, mut offset: u64, all: &Bytes) -> Result<(), Error> {
        let mut all = all.clone();
        while let Some(wanted) = self.wanted.filter(|wanted| offset < wanted.offset) {
            let Some(event) = events(&all).next().transpose()? else { return Ok(()) };
            (offset, all) = (offset + event.raw.len() as u64, all.slice(event.raw.len()..));
            if offset > wanted.offset {
                return Err(Error::Position(format!("{wanted} is not the start of an event")));
            }
        }
        self.move_to(offset)?;
        self.has_sent = true;
        self.sender.events(&all)
    }

    /// Begins the dump if it has not begun, and puts the reader at `offset` of the current file.
    fn move_to(&mut self, offset: u64) -> Result<(), Error> {
        if !self.sender.has_begun() {
            let asked =
                self.wanted.take().map_or(BinlogPosition::FIRST_OFFSET, |wanted| wanted.offset);
            self.sender.open(&self.mark.file, asked.min(offset))?;
            self.send_previous_gtids()?;
            self.resumed_after = self.passed;
        }
        self.sender.jump(offset, self.known.is_some(), self.known.as_ref().and_then(Known::list))
    }

    fn start_file(&mut self, record: &Record, format: &Bytes, visible: Lsn) -> Result<(), Error> {
        let (next, end) = (
            File {
                lsn: record.lsn,
                format: Bytes::copy_from_slice(format),
                stamped: Some(record.timestamp),
            },
            self.mark.position(),
        );
        if let Some(wanted) = self.wanted.filter(|wanted| wanted.file < next.lsn) {
            if wanted.file != end.file {
                return Err(no_such_file(wanted));
            }
            if wanted.offset > end.offset + ROTATE_BYTES {
                return Err(Error::Position(format!(
                    "{wanted} is after the end of its file at {}. If a forced promotion gave it up, rebuild the reader",
                    end.offset
                )));
            }
            self.move_to(end.offset)?;
        }
        self.mark = Mark::start_of(next);
        self.find_previous_gtids(visible)?;
        if self.sender.has_begun() {
            self.sender.rotate(end.offset, &self.mark.file)?;
            self.send_previous_gtids()?;
        }
        Ok(())
    }

    fn executed_set(&mut self, record: &Record) -> Result<(), Error> {
        let known = self.known.as_mut().filter(|_| self.wanted.is_none());
        let Some((known, set)) =
            known.and_then(|known| Some((known, ExecutedSet::of(&record.body)?)))
        else {
            return Ok(());
        };
        let missing = known.missing(&set.gtids);
        let missing = missing.map_err(|error| if self.is_at_gap { gap_error() } else { error })?;
        let offset = self.mark.position().offset;
        if std::mem::take(&mut self.is_at_gap) && !missing.is_empty() {
            return Err(gap_error());
        }
        let mut all = Vec::new();
        for gtid in &missing {
            if known.needs(Some(gtid))? {
                let (micros, at) = (record.timestamp.counter(), offset + all.len() as u64);
                all.extend_from_slice(&self.sender.empty_transaction(
                    Some(gtid),
                    micros,
                    at,
                    &self.mark.file,
                )?);
            }
        }
        if !all.is_empty() {
            self.send(offset, &all.into())?;
            // They take no space in the file.
            self.move_to(offset)?;
        }
        self.known.iter_mut().for_each(|known| missing.iter().for_each(|gtid| known.passed(gtid)));
        Ok(())
    }
}

fn gap_error() -> Error {
    let text = "the log lacks transactions of the source here (PLM243); rebuild the reader from a new dump";
    Error::Position(text.to_owned())
}

fn no_such_file(wanted: Position) -> Error {
    let name = file_name(wanted.file);
    Error::Position(format!(
        "there is no file {name}. If a forced promotion gave it up, rebuild the reader"
    ))
}

/// Whether a promotion has prepared this XA transaction a second time. A replica would stop at it with error 1440.
fn is_repeated_prepare(one: &Transaction, file: &File) -> Result<bool, Error> {
    if one.class != TransactionClass::XaPrepare {
        return Ok(false);
    }
    let checksum = FormatDescription::decode(&file.format)?.checksum;
    let source = EventHeader::decode(&file.format)?.server_id;
    for event in events(&one.events) {
        let event = event?;
        if event.header.kind == EventKind::QUERY && event.header.server_id == source {
            let query = QueryEvent::decode(event.body(checksum)?)?;
            if query.role() == QueryRole::XaEnd {
                return Ok(query.thread_id == REPEATED_XA_THREAD);
            }
        }
    }
    Ok(false)
}
