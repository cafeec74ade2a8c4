//! From the log to items, ahead of the server, on a thread of its own.
//!
//! Reading, decompressing and base64 run while the server executes what came before.

use std::mem::take;
use std::sync::Arc;

use bytes::Bytes;
use plimsoll_mysql::binlog::{FormatDescription, Opening};
use tokio::sync::{mpsc, watch};
use tokio_util::sync::CancellationToken;
use wal::{
    BinlogPosition, Body, Cursor, Epoch, Gtid, LogReader, Lsn, Record, Transaction,
    TransactionClass,
};

use super::ahead::{self, Ahead};
use crate::apply::error::RecordLocation;
use crate::apply::plan::changes::{Changes, changes};
use crate::apply::plan::packet::PacketLimit;
use crate::apply::plan::pieces::Run;
use crate::apply::plan::schedule::{Item, Kind, Mark};
use crate::apply::plan::work::{Apply, Origin, Work, is_plain};
use crate::apply::{Error, Format};

/// The items of all visible frames are sent together, so that they share a server transaction, up to this size. They
/// may expand to far more.
const PORTION_BYTES: usize = 1 << 20;
/// With this many items, a portion ends at the end of a frame. Heartbeats have no size.
const PORTION_ITEMS: usize = 256;
/// The size that a control record counts for in a batch.
const CONTROL_BYTES: usize = 0;

/// Items in order, or the error that ended them.
pub type Fed = ahead::Fed<Item<Work>>;

/// How records become items.
#[derive(Debug, Clone, Copy)]
pub struct FeedOptions {
    /// The server's limit.
    pub limit: PacketLimit,
    /// Each transaction keeps its GTID, so it needs its own server transaction.
    pub single: bool,
}

/// How far a log goes.
pub struct Seen {
    /// What may be applied.
    pub visible: watch::Receiver<Option<Lsn>>,
    /// What is written, and may still be replaced.
    pub written: watch::Receiver<Option<Lsn>>,
}

/// The largest frame that is read twice for early execution.
const EARLY_BYTES: u32 = 64 << 10;

/// Starts the thread, which sends items from `from` up to `visible` as that rises. It ends when the receiver is
/// dropped, on `cancel`, or after sending an error. While idle, it also sends the items of the next written frame for
/// early execution. Those may never be committed.
pub fn start(
    reader: LogReader,
    from: Lsn,
    format: Format,
    options: FeedOptions,
    Seen { visible, written }: Seen,
    cancel: CancellationToken,
) -> (Fed, mpsc::Receiver<Vec<Item<Work>>>) {
    let (sender, receiver) = ahead::queue();
    // Capacity 1: items that are not taken at once are no longer early.
    let (early, comes_early) = mpsc::channel(1);
    let runtime = tokio::runtime::Handle::current();
    tokio::task::spawn_blocking(move || {
        let (run, early_cursor, early_lsn) = (None, None, None);
        let mut feed = Feed {
            reader,
            next: from,
            format,
            options,
            visible,
            run,
            written,
            early,
            early_cursor,
            early_lsn,
        };
        let mut unsent = Unsent::default();
        if let Err(error) = feed.run(&mut unsent, &sender, &runtime, &cancel) {
            // The items before the error are valid, and are sent first.
            unsent.send(&sender);
            sender.fail(error);
        }
    });
    (receiver, comes_early)
}

/// The portion that is being read.
#[derive(Default)]
struct Unsent {
    items: Vec<Item<Work>>,
    bytes: usize,
}

impl Unsent {
    /// `false` if the receiver is gone.
    fn send(&mut self, sender: &Ahead<Item<Work>>) -> bool {
        self.items.is_empty() || sender.send(take(&mut self.items), take(&mut self.bytes))
    }
}

struct Feed {
    reader: LogReader,
    next: Lsn,
    format: Format,
    options: FeedOptions,
    visible: watch::Receiver<Option<Lsn>>,
    /// A large transaction whose end has not come.
    run: Option<Run>,
    written: watch::Receiver<Option<Lsn>>,
    early: mpsc::Sender<Vec<Item<Work>>>,
    /// Reads what is written and not visible.
    early_cursor: Option<Cursor>,
    /// The last record that `early_cursor` has read.
    early_lsn: Option<Lsn>,
}

impl Feed {
    fn run(
        &mut self,
        unsent: &mut Unsent,
        sender: &Ahead<Item<Work>>,
        runtime: &tokio::runtime::Handle,
        cancel: &CancellationToken,
    ) -> Result<(), Error> {
        if !runtime.block_on(self.rise(sender, cancel)) {
            return Ok(());
        }
        let mut cursor = self.reader.cursor(self.next)?;
        loop {
            let visible = *self.visible.borrow_and_update();
            let ready = visible.filter(|&visible| visible >= self.next);
            let frame = match ready {
                Some(visible) => cursor.next_frame(visible)?,
                None => None,
            };
            let Some(frame) = frame else {
                if !unsent.send(sender) {
                    return Ok(());
                }
                self.look_ahead();
                if !runtime.block_on(self.change(sender, cancel)) {
                    return Ok(());
                }
                continue;
            };
            let (next, epoch) = (self.next, frame.header().epoch);
            // The first frame may begin before what is needed.
            for record in frame.records()?.into_iter().filter(|record| record.lsn >= next) {
                self.next = record.lsn.next();
                let item = self.item(record, epoch)?;
                unsent.bytes += item.bytes;
                unsent.items.push(item);
                if unsent.bytes >= PORTION_BYTES && !unsent.send(sender) {
                    return Ok(());
                }
            }
            if unsent.items.len() >= PORTION_ITEMS && !unsent.send(sender) {
                return Ok(());
            }
        }
    }

    /// Waits until the first record is visible. `false` if cancelled, or if the receiver is gone.
    async fn rise(&mut self, sender: &Ahead<Item<Work>>, cancel: &CancellationToken) -> bool {
        let next = self.next;
        tokio::select! {
            done = self.visible.wait_for(|visible| visible.is_some_and(|lsn| lsn >= next)) => {
                done.is_ok()
            }
            () = cancel.cancelled() => false,
            () = sender.closed() => false,
        }
    }

    async fn change(&mut self, sender: &Ahead<Item<Work>>, cancel: &CancellationToken) -> bool {
        tokio::select! {
            done = self.visible.changed() => done.is_ok(),
            Ok(()) = self.written.changed() => true,
            () = cancel.cancelled() => false,
            () = sender.closed() => false,
        }
    }

    /// Sends the items of the next frame, if it is written and all of them can be executed early. Errors are ignored,
    /// because they recur when the frame is visible.
    fn look_ahead(&mut self) {
        let written = *self.written.borrow_and_update();
        let Some(written) =
            written.filter(|&lsn| lsn >= self.next && self.early_lsn < Some(self.next))
        else {
            return;
        };
        if self.run.is_some() || self.options.single || self.early.capacity() == 0 {
            return;
        }
        let worth = |items: &Vec<Item<Work>>| items.iter().any(|item| item.kind == Kind::Share);
        if let Some(items) = self.read_early(written).filter(worth) {
            // A worker that is gone, or busy, needs none.
            let _ = self.early.try_send(items);
        }
    }

    fn read_early(&mut self, written: Lsn) -> Option<Vec<Item<Work>>> {
        let mut cursor = match self.early_cursor.take() {
            Some(cursor) if cursor.last().map(|last| last.lsn.next()) == Some(self.next) => cursor,
            _ => self.reader.cursor(self.next).ok()?,
        };
        let frame = cursor.next_frame(written).ok()??;
        self.early_cursor = Some(cursor);
        self.early_lsn = Some(frame.header().last_lsn());
        if frame.header().raw_len > EARLY_BYTES {
            return None;
        }
        let (next, epoch) = (self.next, frame.header().epoch);
        let records = frame.records().ok()?.into_iter().filter(|record| record.lsn >= next);
        let (mut items, mut bytes) = (Vec::new(), 0);
        for record in records {
            if bytes > PORTION_BYTES
                || !matches!(record.body, Body::Transaction(_) | Body::Heartbeat { .. })
            {
                return None;
            }
            let item = self.item(record, epoch).ok().filter(is_plain)?;
            bytes += item.bytes;
            items.push(item);
        }
        Some(items)
    }

    fn item(&mut self, record: Record, epoch: Epoch) -> Result<Item<Work>, Error> {
        let mark = Mark { lsn: record.lsn, timestamp: record.timestamp, epoch };
        let (event, control) = match record.body {
            Body::Transaction(transaction) => return self.transaction(mark, &transaction),
            Body::Chunk(events) => return self.piece(mark, &events),
            Body::ChunkEnd(transaction) => return self.last_piece(mark, &transaction),
            Body::EpochStart(start) => {
                self.run = None;
                (start.format_description, Kind::Start)
            }
            Body::FormatDescription { event, .. } => (event, Kind::Control),
            Body::Heartbeat { .. } | Body::Membership(_) => {
                return Ok(Item {
                    mark,
                    kind: Kind::Control,
                    bytes: CONTROL_BYTES,
                    work: Work::Control,
                });
            }
        };
        let same = event == self.format.event;
        self.format = Format::new(mark.lsn, event)?;
        let (kind, work) = match same {
            // The session already has this format. Only its LSN is new.
            true => (control, Work::Control),
            false => (Kind::Barrier, Work::Format(self.format.clone())),
        };
        Ok(Item { mark, kind, bytes: CONTROL_BYTES, work })
    }

    fn transaction(&mut self, mark: Mark, transaction: &Transaction) -> Result<Item<Work>, Error> {
        // An unfinished chunked transaction before this one was never committed.
        self.run = None;
        let mut place = place_of(mark, transaction.gtid.clone(), Some(transaction.start.clone()));
        let changes = changes(transaction, &self.format, self.options.limit);
        let mut changes = changes.map_err(|error| error.at(&place))?;
        if transaction.class == TransactionClass::XaPrepare {
            // Only noted now; its XA COMMIT reads them again.
            changes.parts.clear();
        }
        place.tables = changes.tables.iter().map(|table| table.display()).collect();
        let kind = match transaction.class {
            TransactionClass::Ddl | TransactionClass::CreateSelect => Kind::Barrier,
            // Reads what an earlier one has parked.
            TransactionClass::XaCommit => Kind::Single,
            // With `single`, these share a batch but not a server transaction (`pipeline`).
            TransactionClass::Rows => Kind::Share,
            _ if self.options.single => Kind::Single,
            _ => Kind::Share,
        };
        Ok(item_of(mark, kind, transaction, changes, place))
    }

    /// A chunk has no source position. Only the transaction's last record has one.
    fn piece(&mut self, mark: Mark, events: &Bytes) -> Result<Item<Work>, Error> {
        let begun = Run::begun_by(mark.lsn, events, &self.format)?;
        let begins = begun.is_some();
        self.run = begun.or(self.run.take());
        let run = self.run.as_mut().ok_or_else(|| without_beginning(mark))?;
        let mut place = place_of(mark, run.gtid.clone(), None);
        let mut changes =
            run.piece(events, self.options.limit).map_err(|error| error.at(&place))?;
        if let Some(deferred) = &mut run.deferred {
            deferred.note(changes);
            changes = deferred.clone();
        }
        place.tables = changes.tables.iter().map(|table| table.display()).collect();
        let origin = Origin { gtid: run.gtid.clone(), end: BinlogPosition::new("", 0) };
        let (class, bytes) = (TransactionClass::Rows, changes.len());
        let work = Work::Apply(Box::new(Apply { class, changes, origin, place }));
        Ok(Item { mark, kind: Kind::Piece { begins }, bytes, work })
    }

    fn last_piece(&mut self, mark: Mark, transaction: &Transaction) -> Result<Item<Work>, Error> {
        let mut run = self.run.take().ok_or_else(|| without_beginning(mark))?;
        let deferred = run.deferred.take();
        let mut place = place_of(mark, transaction.gtid.clone(), Some(transaction.start.clone()));
        let changes = run.last(&transaction.events, self.options.limit);
        let mut changes = changes.map_err(|error| error.at(&place))?;
        if let Some(mut deferred) = deferred {
            deferred.note(changes);
            changes = deferred;
        }
        place.tables = changes.tables.iter().map(|table| table.display()).collect();
        Ok(item_of(mark, Kind::LastPiece, transaction, changes, place))
    }
}

fn item_of(
    mark: Mark,
    kind: Kind,
    transaction: &Transaction,
    changes: Changes,
    place: RecordLocation,
) -> Item<Work> {
    let origin = Origin { gtid: transaction.gtid.clone(), end: transaction.end.clone() };
    let (class, bytes) = (transaction.class, changes.len());
    let apply = Box::new(Apply { class, changes, origin, place });
    Item { mark, kind, bytes, work: Work::Apply(apply) }
}

fn place_of(mark: Mark, gtid: Option<Gtid>, position: Option<BinlogPosition>) -> RecordLocation {
    let Mark { lsn, timestamp, .. } = mark;
    RecordLocation { lsn, timestamp, gtid, position, tables: Vec::new() }
}

fn without_beginning(mark: Mark) -> Error {
    let what =
        format!("LSN {}: a transaction chunk whose first chunk is not in this log", mark.lsn);
    Error::NotApplicable { what }
}

/// Reads one prepared XA transaction again, for its XA COMMIT. `lsn` is its record or first chunk.
///
/// # Errors
/// [`Error::UnknownXa`] if the record is no such transaction; [`Error::Log`].
pub fn parked(
    reader: &LogReader,
    lsn: Lsn,
    xid: &str,
    limit: PacketLimit,
) -> Result<(Format, Arc<Changes>), Error> {
    let (format_lsn, event) = reader.format_at(lsn)?;
    let format = Format::new(format_lsn, event)?;
    let frame = reader.cursor(lsn)?.next_frame(lsn)?;
    let records = frame.map(|frame| frame.records()).transpose()?.unwrap_or_default();
    let record = records.into_iter().find(|record| record.lsn == lsn);
    match record.map(|record| record.body) {
        Some(Body::Transaction(transaction))
            if transaction.class == TransactionClass::XaPrepare =>
        {
            let changes = changes(&transaction, &format, limit)?;
            Ok((format, Arc::new(changes)))
        }
        Some(Body::Chunk(events))
            if Opening::of(&events, format.checksum)? == Opening::Xa(xid.to_owned()) =>
        {
            Ok((format, Arc::new(Changes::in_log(lsn))))
        }
        _ => Err(Error::UnknownXa { xid: xid.to_owned() }),
    }
}

impl Format {
    /// From a raw format description and its record.
    pub fn new(lsn: Lsn, event: Bytes) -> Result<Format, Error> {
        let checksum = FormatDescription::decode(&event)?.checksum;
        Ok(Format { lsn, event, checksum })
    }
}

#[cfg(test)]
mod tests {
    use plimsoll_mysql::binlog::Checksum;
    use wal::{ClusterId, FrameBuilder, Incarnation, Log, LogOptions, Timestamp};

    use super::*;

    #[tokio::test]
    async fn frames_that_become_visible_together_reach_the_applier_together() {
        let folder = tempfile::tempdir().unwrap();
        let (cluster, life) = (ClusterId::from_bytes([1; 16]), Incarnation::from_bytes([2; 16]));
        let options = LogOptions { segment_bytes: 1 << 20 };
        let mut log = Log::create(&folder.path().join("log"), cluster, life, options).unwrap();
        for number in 1..=300 {
            let (closed, mut frame) = (Timestamp::new(number, 0).unwrap(), FrameBuilder::new());
            frame.push(closed, &Body::Heartbeat { closed }).unwrap();
            let frame = frame.seal(Epoch::FIRST, Lsn::new(number).unwrap(), log.chain()).unwrap();
            log.append(&frame).unwrap();
        }
        let (commit, visible) = watch::channel(Lsn::new(5));
        let seen = Seen { written: visible.clone(), visible };
        let format = Format { lsn: Lsn::FIRST, event: Bytes::new(), checksum: Checksum::None };
        let options = FeedOptions { limit: PacketLimit::new(1 << 20), single: false };
        let (mut fed, _early) =
            start(log.reader(), Lsn::FIRST, format, options, seen, CancellationToken::new());
        let mut next = async || fed.recv().await.unwrap().unwrap().items.len();
        assert_eq!(next().await, 5);
        commit.send_replace(Lsn::new(300));
        assert_eq!([next().await, next().await], [PORTION_ITEMS, 295 - PORTION_ITEMS]);
    }
}
