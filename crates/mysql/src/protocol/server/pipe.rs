//! One side of a session: its socket, with a receive and a send buffer.

use std::io;
use std::pin::pin;
use std::task::{Context, Poll, Waker};
use std::time::Duration;

use bytes::{Buf, BytesMut};
use tokio::io::{AsyncReadExt, AsyncWriteExt};
use tokio::time::timeout;
use tokio_rustls::TlsAcceptor;

use super::compressed::{Compressed, Compression};
use crate::protocol::packets::{HEAD, frame};
use crate::protocol::transport::Stream;

/// The first read; most commands and answers are shorter.
const FIRST_BYTES: usize = 8 << 10;
/// The largest read. Larger ones save no noticeable number of system calls.
const READ_BYTES: usize = 256 << 10;
/// Writes are buffered up to this size, so that a small response is sent at once.
const COALESCE_BYTES: usize = 16 << 10;
/// The timeout for a read within a packet, and for a write: the servers' own `net_read_timeout` and
/// `net_write_timeout`, with a margin.
const STALL_TIMEOUT: Duration = Duration::from_secs(90);

/// A frame's header.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct Head {
    /// The payload's length.
    pub len: usize,
    pub sequence: u8,
}

/// A buffered connection to a client or a server.
pub struct Pipe {
    stream: Box<dyn Stream>,
    received: BytesMut,
    /// To be sent before anything else.
    waiting: BytesMut,
    secure: bool,
    half_closed: bool,
    /// A read has failed for another reason than a clean close.
    broken: bool,
    /// The size of the next read. It doubles when a read fills the buffer.
    room: usize,
}

impl Pipe {
    pub fn new(stream: Box<dyn Stream>) -> Pipe {
        let (received, waiting) = (BytesMut::new(), BytesMut::new());
        Pipe {
            stream,
            received,
            waiting,
            secure: false,
            half_closed: false,
            broken: false,
            room: FIRST_BYTES,
        }
    }

    /// Whether the connection uses TLS.
    pub fn is_secure(&self) -> bool {
        self.secure
    }

    /// The received bytes that have not been consumed.
    pub fn received(&self) -> &[u8] {
        &self.received
    }

    /// The head of the frame that starts at `at` in [`Pipe::received`], once it is there.
    pub fn head(&self, at: usize) -> Option<Head> {
        let head = self.received.get(at..at + HEAD)?;
        let len = usize::from(head[0]) | usize::from(head[1]) << 8 | usize::from(head[2]) << 16;
        Some(Head { len, sequence: head[3] })
    }

    /// For changes to a packet that is passed on in place.
    pub(crate) fn received_mut(&mut self) -> &mut [u8] {
        &mut self.received
    }

    /// Consumes the first `len` received bytes.
    pub fn take(&mut self, len: usize) -> BytesMut {
        self.received.split_to(len)
    }

    /// Receives more, however long it takes.
    ///
    /// # Errors
    /// The connection is gone; `UnexpectedEof` if it was closed.
    pub async fn more(&mut self) -> io::Result<()> {
        // This also reclaims the space of consumed bytes.
        self.received.reserve(self.room);
        let free = self.received.capacity() - self.received.len();
        let read = self.stream.read_buf(&mut self.received).await;
        self.broken |=
            read.as_ref().is_err_and(|error| error.kind() != io::ErrorKind::UnexpectedEof);
        match read? {
            0 => Err(io::ErrorKind::UnexpectedEof.into()),
            read => {
                if read == free {
                    self.room = (self.room * 2).min(READ_BYTES);
                }
                Ok(())
            }
        }
    }

    /// Waits until something has been received, however long it takes.
    pub async fn wait(&mut self) -> io::Result<()> {
        if self.received.is_empty() { self.more().await } else { Ok(()) }
    }

    /// Receives until `len` bytes are buffered, within a packet that has begun.
    ///
    /// # Errors
    /// As [`Pipe::more`]; `TimedOut` if the rest does not arrive.
    pub async fn until(&mut self, len: usize) -> io::Result<()> {
        while self.received.len() < len {
            within(self.more()).await?;
        }
        Ok(())
    }

    /// To be sent with the next [`Pipe::flush`], or before.
    pub fn put(&mut self, bytes: &[u8]) {
        self.waiting.extend_from_slice(bytes);
    }

    /// [`Pipe::put`] of a packet.
    pub fn put_packet(&mut self, sequence: u8, payload: &[u8]) {
        // Our own packets are small, or arrived as one frame.
        let framed = frame(&mut self.waiting, sequence, payload);
        debug_assert!(framed.is_ok());
    }

    /// Sends the buffered bytes. Fails if the connection is lost, or the peer has stopped reading.
    pub async fn flush(&mut self) -> io::Result<()> {
        if !self.waiting.is_empty() {
            within(self.stream.write_all(&self.waiting)).await?;
            self.waiting.clear();
        }
        within(self.stream.flush()).await
    }

    /// Sends the first `len` bytes that `from` has received, or buffers them if they are few. They are consumed even
    /// if this fails, so the next reader of `from` continues after them.
    pub async fn pass(&mut self, from: &mut Pipe, len: usize) -> io::Result<()> {
        let passed = self.send(&from.received[..len]).await;
        from.received.advance(len);
        passed
    }

    async fn send(&mut self, bytes: &[u8]) -> io::Result<()> {
        if self.waiting.len() + bytes.len() <= COALESCE_BYTES {
            self.put(bytes);
            return Ok(());
        }
        self.flush().await?;
        within(self.stream.write_all(bytes)).await
    }

    /// Frees the memory that a large exchange has used.
    pub fn rest(&mut self) {
        if self.room > FIRST_BYTES && self.received.is_empty() {
            (self.received, self.room) = (BytesMut::new(), FIRST_BYTES);
        }
        if self.waiting.is_empty() && self.waiting.capacity() > 2 * COALESCE_BYTES {
            self.waiting = BytesMut::new();
        }
    }

    /// Receives exactly one packet of up to `limit` bytes, and nothing after it, because TLS may follow. `None` if the
    /// packet is longer.
    pub async fn one(&mut self, limit: usize) -> io::Result<Option<(u8, BytesMut)>> {
        self.exactly(HEAD).await?;
        let Some(head) = self.head(0).filter(|head| head.len <= limit) else {
            return Ok(None);
        };
        self.exactly(HEAD + head.len).await?;
        let mut packet = self.take(HEAD + head.len);
        Ok(Some((head.sequence, packet.split_off(HEAD))))
    }

    async fn exactly(&mut self, len: usize) -> io::Result<()> {
        while self.received.len() < len {
            let missing = (len - self.received.len()) as u64;
            let read =
                async { (&mut self.stream).take(missing).read_buf(&mut self.received).await };
            if within(read).await? == 0 {
                return Err(io::ErrorKind::UnexpectedEof.into());
            }
        }
        Ok(())
    }

    /// The same connection with TLS around it from here on.
    pub async fn secure(&mut self, acceptor: &TlsAcceptor) -> io::Result<()> {
        let plain = std::mem::replace(&mut self.stream, Box::new(tokio::io::empty()));
        self.stream = Box::new(acceptor.accept(plain).await?);
        self.secure = true;
        Ok(())
    }

    /// The same connection with the compressed protocol from here on, if the client has chosen one. Flush it first.
    pub fn compress(&mut self, compression: Option<Compression>) {
        if let Some(compression) = compression {
            let plain = std::mem::replace(&mut self.stream, Box::new(tokio::io::empty()));
            self.stream = Box::new(Compressed::new(plain, compression, self.received.split()));
        }
    }

    /// The packet that the other side sent before it broke the connection.
    pub async fn last_packet(&mut self) -> Option<BytesMut> {
        self.one(FIRST_BYTES).await.ok().flatten().map(|(_, packet)| packet)
    }

    /// The socket, for use without buffers. What was received and not used is dropped.
    pub fn into_stream(self) -> Box<dyn Stream> {
        self.stream
    }

    /// Closes the connection. From now on it reads as closed by the other side.
    pub fn close(&mut self) {
        *self = Pipe::new(Box::new(tokio::io::empty()));
    }

    /// Whether the peer has sent data or disconnected, while nothing was expected from it.
    pub fn has_unexpected_input(&mut self) -> bool {
        // No waker is needed: the next read sets its own.
        self.poll_disturbed(&mut Context::from_waker(Waker::noop())).is_ready()
    }

    /// Ready when [`Pipe::has_unexpected_input`].
    pub fn poll_disturbed(&mut self, context: &mut Context<'_>) -> Poll<()> {
        if !self.received.is_empty() {
            return Poll::Ready(());
        }
        self.received.reserve(1);
        pin!(self.stream.read_buf(&mut self.received)).poll(context).map(drop)
    }

    /// Ends the sending direction. The other side's answers still arrive.
    pub async fn half_close(&mut self) {
        self.half_closed = true;
        // A server would read TLS's close_notify as another command, and consider the client still connected.
        let closed = match self.stream.socket() {
            Some(socket) => socket.shutdown().await,
            None => self.stream.shutdown().await,
        };
        // A broken connection shows at the next read.
        drop(closed);
    }

    /// The connection was reset or has timed out, as when the network drops it.
    pub fn is_broken(&self) -> bool {
        self.broken
    }

    /// Whether [`Pipe::half_close`] was called.
    pub fn is_half_closed(&self) -> bool {
        self.half_closed
    }
}

async fn within<T>(moving: impl Future<Output = io::Result<T>>) -> io::Result<T> {
    timeout(STALL_TIMEOUT, moving).await.unwrap_or_else(|_| Err(io::ErrorKind::TimedOut.into()))
}
