//! Accepts a limited number of connections, with HTTPS if configured, and closes idle ones.

use std::io;
use std::net::SocketAddr;
use std::pin::Pin;
use std::sync::Arc;
use std::task::{Context, Poll};
use std::time::Duration;

use rustix::process::{Resource, Rlimit, getrlimit, setrlimit};
use tokio::io::{AsyncRead, AsyncWrite, ReadBuf};
use tokio::net::{TcpListener, TcpStream};
use tokio::sync::{OwnedSemaphorePermit, Semaphore};
use tokio::time::{Instant, Sleep};
use tokio_rustls::server::TlsStream;
use tokio_rustls::{Accept, TlsAcceptor};

use super::HttpAuth;
use super::own_certificate::OwnCertificates;
use super::under_way::UnderWay;

/// Connections that are kept alive. An eighth as many more are accepted for one request each: an application's is
/// refused, and a health check's or an operator's is served.
const CONNECTIONS: usize = 4000;
/// How long such a connection may take to send its request.
const EXCESS_IDLE: Duration = Duration::from_secs(2);
/// As `LimitNOFILE` in the systemd units.
const OPEN_FILES: u64 = 65_536;
/// Connection pools open all their connections at once.
const BACKLOG: i32 = 4096;
/// A connection whose next request has not been admitted so long after the one before is closed:
/// kept-alive, stuck, or sending its request byte by byte.
const IDLE: Duration = Duration::from_secs(30);

/// The first byte that a TLS client sends.
const TLS_HANDSHAKE: u8 = 0x16;

/// A TCP listener for HTTP or HTTPS.
pub struct BoundedListener {
    listener: TcpListener,
    places: Arc<Semaphore>,
    kept_alive: Arc<Semaphore>,
    http_auth: HttpAuth,
    idle: Duration,
}

impl BoundedListener {
    /// Binds `host:port`. A connection uses HTTPS if `http_auth` has certificates when it is accepted.
    pub async fn bind(address: &str, http_auth: HttpAuth) -> io::Result<BoundedListener> {
        let listener = TcpListener::bind(address).await?;
        rustix::net::listen(&listener, BACKLOG)?;
        let limit = connection_limit();
        let [kept_alive, places] =
            [limit, limit + limit / 8].map(|count| Arc::new(Semaphore::new(count)));
        Ok(BoundedListener { listener, places, kept_alive, http_auth, idle: IDLE })
    }

    /// Closes idle connections sooner, for tests.
    #[cfg(test)]
    pub(crate) fn with_idle(self, idle: Duration) -> BoundedListener {
        BoundedListener { idle, ..self }
    }

    /// How long a request may take to arrive.
    pub(super) fn idle(&self) -> Duration {
        self.idle
    }

    /// The bound address, including the port.
    pub fn address(&self) -> io::Result<SocketAddr> {
        self.listener.local_addr()
    }
}

/// Raises the process's limit of open files, and leaves half of it to the log and the other ports.
fn connection_limit() -> usize {
    let Rlimit { current, maximum } = getrlimit(Resource::Nofile);
    let (files, wanted) =
        (current.unwrap_or(u64::MAX), maximum.unwrap_or(u64::MAX).min(OPEN_FILES));
    let is_raised = files < wanted
        && setrlimit(Resource::Nofile, Rlimit { current: Some(wanted), maximum }).is_ok();
    let files = if is_raised { wanted } else { files };
    usize::try_from(files / 2).unwrap_or(usize::MAX).min(CONNECTIONS)
}

impl axum::serve::Listener for BoundedListener {
    type Io = BoundedStream;
    type Addr = SocketAddr;

    async fn accept(&mut self) -> (BoundedStream, SocketAddr) {
        loop {
            let place = self.places.clone().acquire_owned().await;
            let place = place.expect("the semaphore is never closed");
            match self.listener.accept().await {
                Ok((stream, peer)) => {
                    // With TLS, a response takes several writes.
                    let _ = stream.set_nodelay(true);
                    let is_local = peer.ip().to_canonical().is_loopback()
                        || stream.local_addr().is_ok_and(|local| local.ip() == peer.ip());
                    let kept_alive = self.kept_alive.clone().try_acquire_owned().ok();
                    let patience = if kept_alive.is_some() { self.idle } else { EXCESS_IDLE };
                    let under_way = UnderWay::new(kept_alive.is_none());
                    under_way.set_exposed(!is_local);
                    let stream = match (self.http_auth.tls(), self.http_auth.own_certificates()) {
                        (Some(tls), _) => Stream::Knocking(TlsAcceptor::from(tls).accept(stream)),
                        (None, Some(own)) => Stream::Undecided(Some(stream), own),
                        (None, None) => Stream::Plain(stream),
                    };
                    let stream = BoundedStream {
                        stream: Box::pin(stream),
                        patience,
                        idle: Box::pin(tokio::time::sleep(patience)),
                        under_way,
                        seen: 0,
                        _places: (place, kept_alive),
                    };
                    return (stream, peer);
                }
                Err(error) => crate::descriptors::after_failed_accept(error).await,
            }
        }
    }

    fn local_addr(&self) -> io::Result<SocketAddr> {
        self.listener.local_addr()
    }
}

/// The TLS handshake happens on the connection's own task, at its first read or write: a slow peer
/// holds up nobody.
enum Stream {
    /// The first byte decides between HTTP and HTTPS.
    Undecided(Option<TcpStream>, Arc<OwnCertificates>),
    Plain(TcpStream),
    Knocking(Accept<TcpStream>),
    Secure(TlsStream<TcpStream>),
}

/// What can be read from and written to, once the handshake is done.
trait Duplex: AsyncRead + AsyncWrite + Unpin {}
impl<T: AsyncRead + AsyncWrite + Unpin> Duplex for T {}

impl Stream {
    fn poll_ready(
        &mut self,
        context: &mut Context<'_>,
        under_way: &UnderWay,
    ) -> Poll<io::Result<Pin<&mut dyn Duplex>>> {
        if let Stream::Undecided(stream, own) = self {
            let mut first = [0];
            let waiting = stream.as_ref().ok_or(io::ErrorKind::NotConnected)?;
            std::task::ready!(waiting.poll_peek(context, &mut ReadBuf::new(&mut first)))?;
            let stream = stream.take().ok_or(io::ErrorKind::NotConnected)?;
            *self = if first == [TLS_HANDSHAKE] {
                let local = stream.local_addr()?.ip().to_canonical();
                let tls = own.clone().server_config(local).map_err(io::Error::other)?;
                Stream::Knocking(TlsAcceptor::from(Arc::new(tls)).accept(stream))
            } else {
                Stream::Plain(stream)
            };
        }
        if let Stream::Knocking(accepting) = self {
            let secure = std::task::ready!(Pin::new(accepting).poll(context))?;
            *self = Stream::Secure(secure);
            under_way.set_encrypted();
        }
        Poll::Ready(match self {
            Stream::Plain(stream) => Ok(Pin::new(stream)),
            Stream::Secure(stream) => Ok(Pin::new(stream)),
            Stream::Undecided(..) | Stream::Knocking(_) => Err(io::ErrorKind::NotConnected.into()),
        })
    }
}

/// A connection that holds a slot and has an idle timeout.
pub struct BoundedStream {
    stream: Pin<Box<Stream>>,
    patience: Duration,
    idle: Pin<Box<Sleep>>,
    under_way: UnderWay,
    /// The number of requests that have reset `idle`.
    seen: usize,
    _places: (OwnedSemaphorePermit, Option<OwnedSemaphorePermit>),
}

impl BoundedStream {
    pub(super) fn under_way(&self) -> &UnderWay {
        &self.under_way
    }

    /// Runs one operation on the stream, and fails with a timeout if no request arrives for too long.
    fn watch<T>(
        &mut self,
        context: &mut Context<'_>,
        act: impl FnOnce(Pin<&mut dyn Duplex>, &mut Context<'_>) -> Poll<io::Result<T>>,
    ) -> Poll<io::Result<T>> {
        let moved = match self.stream.poll_ready(context, &self.under_way) {
            Poll::Ready(Ok(stream)) => act(stream, context),
            Poll::Ready(Err(error)) => return Poll::Ready(Err(error)),
            Poll::Pending => Poll::Pending,
        };
        if self.seen != self.under_way.begun() {
            self.seen = self.under_way.begun();
            self.idle.as_mut().reset(Instant::now() + self.patience);
        }
        if moved.is_ready() {
            return moved;
        }
        loop {
            std::task::ready!(self.idle.as_mut().poll(context));
            if !self.under_way.any() {
                return Poll::Ready(Err(io::ErrorKind::TimedOut.into()));
            }
            self.idle.as_mut().reset(Instant::now() + self.patience);
        }
    }
}

impl AsyncRead for BoundedStream {
    fn poll_read(
        mut self: Pin<&mut Self>,
        context: &mut Context<'_>,
        buffer: &mut ReadBuf<'_>,
    ) -> Poll<io::Result<()>> {
        self.watch(context, |stream, context| stream.poll_read(context, buffer))
    }
}

impl AsyncWrite for BoundedStream {
    fn poll_write(
        mut self: Pin<&mut Self>,
        context: &mut Context<'_>,
        bytes: &[u8],
    ) -> Poll<io::Result<usize>> {
        self.watch(context, |stream, context| stream.poll_write(context, bytes))
    }

    fn poll_flush(mut self: Pin<&mut Self>, context: &mut Context<'_>) -> Poll<io::Result<()>> {
        self.watch(context, |stream, context| stream.poll_flush(context))
    }

    fn poll_shutdown(mut self: Pin<&mut Self>, context: &mut Context<'_>) -> Poll<io::Result<()>> {
        self.watch(context, |stream, context| stream.poll_shutdown(context))
    }
}
