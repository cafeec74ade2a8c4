//! The running dump.

use std::pin::pin;
use std::task::{Context, Poll, Waker};

use bytes::{Bytes, BytesMut};
use tokio::io::AsyncReadExt;
use tokio::time::{Instant, timeout, timeout_at};
use wal::BinlogPosition;

use super::ack::SEMI_SYNC_MARK;
use super::session;
use super::{AckSender, Error, StartAt, TailOptions};
use crate::binlog::{
    Assembled, Assembler, AssemblerOptions, Checksum, EVENT_MAX, GtidState, take_chunk,
};
use crate::protocol;
use crate::protocol::login::{Connection, LoginOptions};
use crate::protocol::packets::{PacketBuffer, refused};
use crate::protocol::transport::ReadHalf;

/// An item of the stream; see [`Assembled`].
pub type Tailed = Assembled;

const DURING: &str = "sending its binlog";
/// How far a packet may exceed the transaction size limit. An event is either part of a transaction, or small.
const PACKET_MARGIN: usize = 1 << 20;
/// Each event is preceded by an OK byte and, with semi-sync, by a marker and this flag.
const WANTS_ACK: u8 = 1;

/// A source's binlog as a stream of transactions.
pub struct Tail {
    reader: ReadHalf,
    packets: PacketBuffer,
    assembler: Assembler,
    options: TailOptions,
    version: String,
    last_received: Instant,
    /// Events of the open transaction that are still to be handed out in chunks.
    unchunked: Bytes,
}

impl std::fmt::Debug for Tail {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        f.debug_struct("Tail")
            .field("version", &self.version)
            .field("position", self.assembler.position())
            .finish_non_exhaustive()
    }
}

impl Tail {
    /// Connects, logs in, and asks for the binlog. When it returns, the server has accepted the start:
    /// its first (artificial) ROTATE and the format description have come.
    ///
    /// # Errors
    /// [`Error`]; [`Error::refusal`] tells why a start was not accepted. A position inside an event is
    /// found by the server only afterwards, so that the refusal may come from [`Tail::next`].
    pub async fn open(options: TailOptions) -> Result<(Tail, AckSender), Error> {
        Tail::open_at(options, None).await
    }

    /// As [`Tail::open`], but only at the server with this `server_id`. Another's refusal of the start would mislead.
    pub async fn open_at(
        options: TailOptions,
        server_id: Option<u32>,
    ) -> Result<(Tail, AckSender), Error> {
        let login = async {
            let mut connection =
                Box::pin(Connection::connect(&options.server, &LoginOptions::default())).await?;
            if let Some(id) = server_id {
                Box::pin(session::expect_server(&mut connection, id)).await?;
            }
            Box::pin(session::start_dump(&mut connection, &options)).await?;
            Ok::<_, Error>(connection)
        };
        let what = "connecting and logging in";
        let connection = match timeout(options.connect, login).await {
            Ok(result) => result?,
            Err(_) => {
                return Err(Error::Deadline { what, after: options.connect });
            }
        };
        let start = match &options.start {
            StartAt::Position(position) => Some(position.clone()),
            StartAt::Gtid(_) => None,
        };
        let assembler = Assembler::new(AssemblerOptions {
            may_skip: start.is_none(),
            start,
            // A client that requests CRC32 gets the first ROTATE with one, even if the files have none.
            checksum: Checksum::Crc32,
            max_transaction_bytes: options.max_transaction_bytes,
        });
        let Connection { stream, mut packets, greeting, .. } = connection;
        let version = greeting.version().to_owned();
        packets.set_limit(options.max_transaction_bytes.saturating_add(PACKET_MARGIN));
        let (reader, writer) = stream.halves();
        let last_received = Instant::now();
        let mut tail = Tail {
            reader,
            packets,
            assembler,
            options,
            version,
            last_received,
            unchunked: Bytes::new(),
        };
        let what = "the server's search for the start of the dump";
        let after = tail.options.find_start;
        match timeout(after, tail.until_format_description()).await {
            Ok(result) => result?,
            Err(_) => return Err(Error::Deadline { what, after }),
        }
        Ok((tail, AckSender::new(writer)))
    }

    async fn until_format_description(&mut self) -> Result<(), Error> {
        while self.assembler.format_description().is_none() {
            match self.packets.next()? {
                // Before the format description there are only control events.
                Some(packet) => drop(self.event(&packet)?),
                None => {
                    let read = self.reader.read_buf(self.packets.room()).await;
                    self.check_read(read)?;
                }
            }
        }
        Ok(())
    }

    /// Reads for the log from here on; see [`Assembler::capture`].
    pub fn capture(&mut self) {
        self.assembler.capture();
        self.packets.set_limit(EVENT_MAX + PACKET_MARGIN);
    }

    /// Discards events up to `position`; `false` if no event ends there.
    pub async fn skip_to(&mut self, position: &BinlogPosition) -> Result<bool, Error> {
        self.skip_until(|assembler| assembler.position() >= position).await?;
        Ok(self.position() == position)
    }

    /// Reads the header of the file at whose start the dump began: the GTIDs of all earlier files.
    pub async fn previous_gtids(&mut self) -> Result<Option<GtidState>, Error> {
        self.skip_until(|assembler| assembler.previous_gtids().is_some()).await?;
        Ok(self.assembler.previous_gtids().cloned())
    }

    /// Discards events until `done`, or to the end of the file.
    async fn skip_until(&mut self, done: impl Fn(&Assembler) -> bool) -> Result<(), Error> {
        while !done(&self.assembler) {
            let Some(packet) = self.packets.next()? else {
                self.read().await?;
                continue;
            };
            if let Some(Tailed::Heartbeat { .. } | Tailed::Rotated(_)) = self.event(&packet)? {
                break;
            }
        }
        Ok(())
    }

    /// The server's version, as in its greeting.
    pub fn server_version(&self) -> &str {
        &self.version
    }

    /// The current raw FORMAT_DESCRIPTION event.
    pub fn format_description(&self) -> &Bytes {
        self.assembler.format_description().expect("connect returns only when it has come")
    }

    /// Where the next event starts.
    pub fn position(&self) -> &BinlogPosition {
        self.assembler.position()
    }

    /// Returns the next item. Cancel-safe: nothing that was received is lost.
    ///
    /// # Errors
    /// The tail is unusable after any error. [`Error::Silent`] if not even a heartbeat arrived.
    pub async fn next(&mut self) -> Result<Tailed, Error> {
        loop {
            if let Some(tailed) = self.take_buffered()? {
                return Ok(tailed);
            }
            self.read().await?;
        }
    }

    async fn read(&mut self) -> Result<(), Error> {
        // The socket is polled before the timer, so that data that arrived between calls prevents a timeout.
        let deadline = self.last_received + self.options.silence;
        let read = self.reader.read_buf(self.packets.room());
        match timeout_at(deadline, read).await {
            Ok(read) => self.check_read(read),
            Err(_) => Err(Error::Silent { after: self.options.silence }),
        }
    }

    /// Returns an item that has already arrived, without waiting, so that queued transactions can be batched. `None`
    /// if the runtime knows of no complete one: it checks the socket only between polls of tasks.
    ///
    /// # Errors
    /// As [`Tail::next`], but for [`Error::Silent`].
    pub fn try_next(&mut self) -> Result<Option<Tailed>, Error> {
        loop {
            if let Some(tailed) = self.take_buffered()? {
                return Ok(Some(tailed));
            }
            if !self.read_ready()? {
                return Ok(None);
            }
        }
    }

    fn take_buffered(&mut self) -> Result<Option<Tailed>, Error> {
        while self.unchunked.is_empty() {
            let Some(packet) = self.packets.next()? else { return Ok(None) };
            match self.event(&packet)? {
                Some(Tailed::Piece(events)) => self.unchunked = events,
                Some(tailed) => return Ok(Some(tailed)),
                None => {}
            }
        }
        Ok(Some(Tailed::Piece(take_chunk(&mut self.unchunked)?)))
    }

    /// Reads the bytes available on the socket. A no-op waker suffices, because `next` registers its own.
    fn read_ready(&mut self) -> Result<bool, Error> {
        let mut context = Context::from_waker(Waker::noop());
        let read = pin!(self.reader.read_buf(self.packets.room()));
        let read = match read.poll(&mut context) {
            Poll::Pending => return Ok(false),
            Poll::Ready(read) => read,
        };
        self.check_read(read).map(|()| true)
    }

    fn check_read(&mut self, read: std::io::Result<usize>) -> Result<(), Error> {
        match read {
            Ok(0) => Err(protocol::Error::Closed { during: DURING }.into()),
            Ok(_) => {
                self.last_received = Instant::now();
                Ok(())
            }
            Err(source) => Err(protocol::Error::Io { during: DURING, source }.into()),
        }
    }

    fn event(&mut self, packet: &BytesMut) -> Result<Option<Tailed>, Error> {
        if let Some(error) = refused(packet, DURING) {
            return Err(error.into());
        }
        let (raw, wants_ack) = dumped(packet, self.options.semi_sync)?;
        Ok(self.assembler.push(raw, wants_ack)?)
    }
}

/// The event in a packet of the dump, and whether the server waits for an ACK of its end.
pub fn dumped(packet: &[u8], semi_sync: bool) -> Result<(&[u8], bool), Error> {
    let raw = match packet.split_first() {
        Some((0, raw)) => raw,
        Some((0xfe, rest)) if rest.len() < 8 => return Err(Error::DumpEnded),
        _ => return Err(protocol::Error::Malformed { what: "a packet of the dump" }.into()),
    };
    if !semi_sync {
        return Ok((raw, false));
    }
    match raw {
        [SEMI_SYNC_MARK, flags, raw @ ..] if flags & !WANTS_ACK == 0 => {
            Ok((raw, flags & WANTS_ACK != 0))
        }
        _ => Err(Error::SemiSyncOff),
    }
}
