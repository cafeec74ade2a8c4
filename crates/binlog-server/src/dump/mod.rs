//! One reader's dump. `request` is what it asks for, and `start` finds where that is. `stream` reads records from there
//! and skips what is `known` to the reader. `sender` adds `events` of its own, and frames all as `packets`.

mod consumer;
mod events;
mod known;
pub mod listing;
mod packets;
pub mod request;
mod sender;
mod start;
mod stream;

use std::io;
use std::sync::Arc;
use std::time::Duration;

use bytes::Bytes;
use plimsoll_mysql::protocol::transport::{self, ReadHalf, WriteHalf};
use plimsoll_mysql::server::Flavor;
use plimsoll_node::explain::Code;
use tokio::io::AsyncWriteExt;
use tokio::task::spawn_blocking;
use tokio::time::{Instant, sleep, sleep_until, timeout};
use wal::Lsn;

use self::consumer::Consumer;
pub use self::consumer::consumer_name;
use self::packets::Packets;
use self::request::{Dialect, Request};
use self::stream::Stream;
use crate::binlog::{History, Position};
use crate::connections::Slot;
use crate::error::Error;
use crate::server::BinlogServer;

/// A reader that is fewer records behind reads them on the port's own thread. They are in the page cache.
const NEAR_END: u64 = 512;
/// How long a reader waits for this member's log to reach its position.
const CATCH_UP: Duration = Duration::from_secs(10);
const CATCH_UP_POLL: Duration = Duration::from_millis(50);
/// How long a dump that does not follow waits for the source's latest commits.
const LATEST: Duration = Duration::from_secs(2);
/// A heartbeat says that the source has nothing newer, so it needs a commit that is no older than this.
const CURRENT_FOR: Duration = Duration::from_secs(3);
/// After this long without a commit, a reader that has everything is told to reconnect. That covers a switchover.
const CUT_OFF_AFTER: Duration = Duration::from_secs(10);
const SILENCE_POLL: Duration = Duration::from_millis(500);
/// The write timeout applies to each part of this size.
const WRITE_BYTES: usize = 256 << 10;
/// How long a reader may leave its last packet unread.
const FAREWELL: Duration = Duration::from_secs(1);
const EOF: &[u8] = &[0xfe, 0, 0, 2, 0];

/// Serves `request`, and closes the connection.
pub async fn run(
    server: &Arc<BinlogServer>,
    slot: &Slot,
    client: Box<dyn transport::Stream>,
    request: Request,
) -> io::Result<()> {
    slot.starts_dump(request.server_id);
    let (from_reader, to_reader) = client.halves();
    let packets = Packets::new(request.dialect.semi_sync);
    let output = Output {
        to_reader,
        timeout: request.write_timeout,
        is_writing: false,
        has_written: false,
        written_at: Instant::now(),
    };
    let mut dump = Dump { server, slot, request, output, packets };
    let ended = tokio::select! {
        ended = dump.send_all() => ended,
        closed = until_closed(from_reader) => return closed,
        () = slot.replaced.cancelled() => Err(Error::Position(
            "another reader with the same server_id has connected; give each reader its own".to_owned(),
        )),
    };
    let (server_id, address) = (dump.request.server_id, slot.address);
    match &ended {
        Ok(()) | Err(Error::Closed(_)) => {}
        Err(error @ Error::Unavailable(_)) => {
            tracing::warn!(code = %Code::BINLOG_SERVER, server_id, %address, %error, "cannot serve a binlog reader");
        }
        Err(error) => {
            tracing::warn!(code = %Code::READER_POSITION, server_id, %address, %error, "refused a binlog reader's position");
        }
    }
    if dump.output.is_writing {
        // The reader has half a packet.
        return Ok(());
    }
    dump.packets
        .last(&ended.map_or_else(|error| error.packet().freeze(), |()| Bytes::from_static(EOF)));
    if slot.replaced.is_cancelled() {
        dump.output.timeout = FAREWELL;
    }
    dump.output.write(dump.packets.take()).await?;
    timeout(FAREWELL, dump.output.to_reader.shutdown()).await?
}

/// Discards what a reader sends during its dump.
async fn until_closed(mut from_reader: ReadHalf) -> io::Result<()> {
    tokio::io::copy(&mut from_reader, &mut tokio::io::sink()).await.map(drop)
}

struct Dump<'a> {
    server: &'a Arc<BinlogServer>,
    slot: &'a Slot,
    request: Request,
    output: Output,
    /// Lent to the stream for each batch, so that an error packet can follow whatever was sent.
    packets: Packets,
}

struct Output {
    to_reader: WriteHalf,
    timeout: Duration,
    is_writing: bool,
    has_written: bool,
    written_at: Instant,
}

impl Output {
    async fn write(&mut self, parts: Vec<Bytes>) -> io::Result<()> {
        if parts.is_empty() {
            return Ok(());
        }
        (self.is_writing, self.has_written) = (true, true);
        for part in parts {
            for piece in part.chunks(WRITE_BYTES) {
                timeout(self.timeout, self.to_reader.write_all(piece)).await??;
            }
        }
        timeout(self.timeout, self.to_reader.flush()).await??;
        (self.is_writing, self.written_at) = (false, Instant::now());
        Ok(())
    }
}

impl Dump<'_> {
    async fn send_all(&mut self) -> Result<(), Error> {
        let mut visible = self.server.log.visible();
        if !self.request.follows
            && let Some(source) = self.server.member.source_log().await
        {
            drop(timeout(LATEST, visible.wait_for(|now| *now >= Some(source.committed))).await);
        }
        let mut stream = self.open().await?;
        let (mut consumer, mut end) =
            (Consumer::new(self.request.server_id), self.server.visible()?);
        loop {
            if self.request.follows {
                end = visible.borrow_and_update().unwrap_or(end);
            }
            let is_due = self.next_heartbeat().is_some_and(|at| at <= Instant::now())
                && self.server.member.silence() <= CURRENT_FOR;
            if is_due {
                self.output.written_at = Instant::now();
            }
            // In a backlog, a batch is written while the next is read.
            let writing = self.output.write(self.packets.take());
            let ((), filled) = tokio::try_join!(biased; writing, async { Ok(fill(&mut self.packets, stream, end, is_due).await) })?;
            stream = filled?;
            self.slot.advanced(stream.progress());
            let is_behind = stream.records_behind(end) > 0 && !stream.is_done();
            if !is_behind && self.request.follows && !stream.is_done() {
                self.check_contact(&stream)?;
            }
            if !is_behind {
                self.output.write(self.packets.take()).await?;
            }
            consumer.sent(self.server, &stream);
            if is_behind {
                tokio::task::yield_now().await;
            } else if stream.is_done() || !self.request.follows {
                return Ok(());
            } else {
                let poll = Instant::now() + SILENCE_POLL;
                let is_current = self.server.member.silence() <= CURRENT_FOR;
                let wake =
                    self.next_heartbeat().filter(|_| is_current).map_or(poll, |at| at.min(poll));
                tokio::select! {
                    changed = visible.changed() => changed.map_err(|_| Error::Unavailable("the agent is stopping".to_owned()))?,
                    () = sleep_until(wake) => {}
                }
            }
        }
    }

    /// For a reader that has been sent all of this member's log.
    fn check_contact(&mut self, stream: &Stream) -> Result<(), Error> {
        if self.server.member.silence() < CUT_OFF_AFTER {
            return Ok(());
        }
        if !self.output.has_written && !stream.has_sent {
            // A replica that gets any event reconnects without a pause, and looks connected.
            self.packets = Packets::new(self.request.dialect.semi_sync);
        }
        let text = "this member has heard of no commit for 10 s, so the source may have newer transactions; retry, or \
                    use another member";
        Err(Error::Unavailable(text.to_owned()))
    }

    fn next_heartbeat(&self) -> Option<Instant> {
        self.output.written_at.checked_add(self.request.heartbeat?)
    }

    /// A position that is not in this member's log is refused only once the log is known to be current: a record that the
    /// source wrote after the request has been committed.
    async fn open(&self) -> Result<Box<Stream>, Error> {
        let (deadline, mut source_had) = (Instant::now() + CATCH_UP, None);
        loop {
            let (request, mut history) = (self.request.clone(), self.server.history());
            let (visible, server_id) = (self.server.visible()?, self.server.server_id());
            let opened = spawn_blocking(move || {
                let start = start::locate(&mut history, &request, visible)?;
                let mut stream = Box::new(Stream::new(history, start, request.dialect, server_id));
                stream.replica_id = request.is_replica.then_some(request.server_id);
                stream.find_previous_gtids(visible).map(|()| stream)
            });
            match opened.await? {
                Err(Error::Ahead(_)) if source_had.is_none_or(|written| visible <= written) => {}
                opened => return opened,
            }
            if Instant::now() >= deadline {
                let text = "this member's log has not reached the reader's position; retry, or use another member";
                return Err(Error::Unavailable(text.to_owned()));
            }
            if source_had.is_none() {
                source_had = self.server.member.source_log().await.map(|source| source.written);
            }
            sleep(CATCH_UP_POLL).await;
        }
    }
}

/// Adds the next batch to `packets`, or else a heartbeat if one `is_due`.
async fn fill(
    packets: &mut Packets,
    mut stream: Box<Stream>,
    end: Lsn,
    is_due: bool,
) -> Result<Box<Stream>, Error> {
    let behind = stream.records_behind(end);
    stream.sender.packets = packets.lend();
    let mut filled = if behind < NEAR_END { stream.fill(end, false) } else { Ok(false) };
    if behind > 0 && matches!(filled, Ok(false)) {
        let reading = spawn_blocking(move || (stream.fill(end, true), stream));
        (filled, stream) = reading.await?;
    }
    let mut filled = filled.map(drop);
    if filled.is_ok() && (stream.records_behind(end) == 0 || stream.is_done()) {
        filled = stream.settle();
    }
    if filled.is_ok() && is_due && stream.sender.packets.bytes == 0 {
        filled = stream.sender.heartbeat();
    }
    std::mem::swap(packets, &mut stream.sender.packets);
    filled.map(|()| stream)
}

/// The last transaction before `position`, or the record that starts its file. Blocks.
pub fn record_before(
    mut history: History,
    position: Position,
    visible: Lsn,
) -> Result<(History, Lsn), Error> {
    let start = start::by_position(&mut history, position, visible)?;
    Stream::new(history, start, Dialect::plain(Flavor::Mysql), 0).seek(visible)
}
