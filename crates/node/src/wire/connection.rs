//! Opens and accepts connections.

use std::io;
use std::net::SocketAddr;
use std::os::fd::AsFd;
use std::sync::Arc;
use std::sync::atomic::AtomicBool;
use std::time::Duration;

use rustls::pki_types::ServerName;
use tokio::io::{AsyncRead, AsyncWrite, AsyncWriteExt};
use tokio::net::{TcpListener, TcpSocket, TcpStream};
use tokio::runtime::Handle;
use tokio::sync::{OwnedSemaphorePermit, Semaphore};
use tokio_rustls::{TlsAcceptor, TlsConnector, TlsStream};

use super::handshake::{self, Negotiated};
use super::identity::Keys;
use super::tls;
use super::{
    Error, HANDSHAKE_DEADLINE, Identity, Peer, PeerRole, Receiver, Sender, UNAUTHENTICATED_MAX,
};
use crate::config::Secret;

/// Connections that the kernel holds until they are accepted.
const BACKLOG: u32 = 1024;
/// Label of the key material that ties the proofs to a TLS session (RFC 5705).
const BINDING_LABEL: &[u8] = b"EXPORTER-plimsoll-wire-1";

type Reader = Box<dyn AsyncRead + Send + Sync + Unpin>;
type Writer = Box<dyn AsyncWrite + Send + Sync + Unpin>;

/// A peer that has proven the cluster's secret.
pub struct Connection {
    peer: Peer,
    stream: Stream,
}

enum Stream {
    /// The flag is set when this process turns encryption on.
    Plain(TcpStream, Arc<AtomicBool>),
    Tls(Box<TlsStream<TcpStream>>),
    #[cfg(feature = "sim")]
    Simulated(turmoil::net::TcpStream),
}

impl std::fmt::Debug for Connection {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        f.debug_struct("Connection").field("peer", &self.peer).finish_non_exhaustive()
    }
}

impl Connection {
    pub fn peer(&self) -> &Peer {
        &self.peer
    }

    /// Splits the connection into halves for two tasks. It ends when both are dropped. The peer sees the end as soon
    /// as the sender is dropped.
    pub fn split(self) -> (Sender, Receiver) {
        let address = self.peer.address.to_string();
        let mut ends_when = None;
        let (reader, writer): (Reader, Writer) = match self.stream {
            Stream::Plain(stream, encrypts) => {
                ends_when = Some(encrypts);
                let (reader, writer) = stream.into_split();
                (Box::new(reader), Box::new(writer))
            }
            Stream::Tls(stream) => {
                let (reader, writer) = tls::split(*stream);
                (Box::new(reader), Box::new(writer))
            }
            #[cfg(feature = "sim")]
            Stream::Simulated(stream) => {
                let (reader, writer) = stream.into_split();
                (Box::new(reader), Box::new(writer))
            }
        };
        (
            Sender::new(writer, address.clone()).ending_when(ends_when),
            Receiver::new(reader, address),
        )
    }

    /// Shuts down cleanly: the peer sees the end of the stream and no error, also with TLS.
    pub async fn close(self) {
        // It may have ended by itself.
        let _ = match self.stream {
            Stream::Plain(mut stream, _) => stream.shutdown().await,
            Stream::Tls(mut stream) => stream.shutdown().await,
            #[cfg(feature = "sim")]
            Stream::Simulated(mut stream) => stream.shutdown().await,
        };
    }

    /// Makes incoming data wake `runtime`'s thread and no other. Returns the runtime to serve it on.
    pub fn hand_to(mut self, runtime: &Handle) -> Result<(Connection, Handle), Error> {
        let socket = match &mut self.stream {
            Stream::Plain(socket, _) => socket,
            Stream::Tls(stream) => stream.get_mut().0,
            #[cfg(feature = "sim")]
            Stream::Simulated(_) => return Ok((self, Handle::current())),
        };
        // A TLS stream only lends its socket, so a duplicate takes its place.
        let _there = runtime.enter();
        let moved =
            socket.as_fd().try_clone_to_owned().and_then(|fd| TcpStream::from_std(fd.into()));
        *socket =
            moved.map_err(|source| Error::Lost { peer: self.peer.address.to_string(), source })?;
        Ok((self, runtime.clone()))
    }

    fn new(negotiated: Negotiated, address: SocketAddr, stream: Stream) -> Connection {
        let (hello, version) = negotiated;
        let peer = Peer { role: hello.role, name: hello.name, version, address };
        Connection { peer, stream }
    }
}

/// Connects to `address` (`host:port`) and goes through the handshake, all within `deadline`.
/// `wanted` is the role expected there.
pub async fn connect(
    address: &str,
    me: &Identity,
    wanted: PeerRole,
    deadline: Duration,
) -> Result<Connection, Error> {
    let connecting = Box::pin(connect_now(address, me, wanted));
    let late = |_| Error::Deadline { peer: address.to_owned(), deadline };
    tokio::time::timeout(deadline, connecting).await.map_err(late)?
}

/// During a secret rotation, a peer may know only one of our secrets. If it refuses one, the next is tried on a new
/// connection.
async fn connect_now(address: &str, me: &Identity, wanted: PeerRole) -> Result<Connection, Error> {
    let keys = me.keys();
    let mut refused = None;
    for secret in &keys.secrets {
        match connect_with(address, me, (&keys, secret), wanted).await {
            Err(Error::Refused { peer, source }) => {
                refused.get_or_insert(Error::Refused { peer, source });
            }
            other => return other,
        }
    }
    Err(refused.unwrap_or(Error::NoSecret))
}

async fn connect_with(
    address: &str,
    me: &Identity,
    (keys, secret): (&Keys, &Secret),
    wanted: PeerRole,
) -> Result<Connection, Error> {
    let failed = |source| Error::Connect { address: address.to_owned(), source };
    #[cfg(feature = "sim")]
    if turmoil::in_simulation() {
        let mut stream = turmoil::net::TcpStream::connect(address).await.map_err(failed)?;
        let remote = stream.peer_addr().map_err(failed)?;
        let negotiated =
            handshake::connect(&mut stream, me, secret, wanted, address, Vec::new()).await?;
        return Ok(Connection::new(
            finished(negotiated, address)?,
            remote,
            Stream::Simulated(stream),
        ));
    }
    let mut stream = crate::dns::connect(address).await.map_err(failed)?;
    stream.set_nodelay(true).map_err(failed)?;
    let remote = stream.peer_addr().map_err(failed)?;
    if keys.tls.is_none()
        && let Some(negotiated) =
            handshake::connect(&mut stream, me, secret, wanted, address, Vec::new()).await?
    {
        return Ok(Connection::new(negotiated, remote, Stream::Plain(stream, me.encrypts.clone())));
    }
    let tls = keys.tls.as_ref().map_or_else(|| keys.own_tls(), Ok)?;
    let refused = |source| Error::TlsHandshake { peer: address.to_owned(), source };
    let connector = TlsConnector::from(tls.client.clone());
    let name = ServerName::IpAddress(remote.ip().into());
    let mut stream = connector.connect(name, stream).await.map_err(refused)?;
    let binding = stream.get_ref().1.export_keying_material(vec![0; 32], BINDING_LABEL, None);
    let binding = binding.map_err(Error::TlsSetup)?;
    let negotiated = handshake::connect(&mut stream, me, secret, wanted, address, binding).await?;
    Ok(Connection::new(
        finished(negotiated, address)?,
        remote,
        Stream::Tls(Box::new(stream.into())),
    ))
}

/// For a handshake in which TLS cannot start.
fn finished(negotiated: Option<Negotiated>, peer: &str) -> Result<Negotiated, Error> {
    negotiated.ok_or_else(|| Error::Garbage { peer: peer.to_owned() })
}

/// A port that peers connect to.
#[derive(Debug)]
pub struct Listener {
    socket: Socket,
    address: SocketAddr,
    me: Identity,
    handshake_slots: Arc<Semaphore>,
}

#[derive(Debug)]
enum Socket {
    System(TcpListener),
    #[cfg(feature = "sim")]
    Simulated(Simulated),
}

#[derive(Debug)]
enum Accepted {
    System(TcpStream),
    #[cfg(feature = "sim")]
    Simulated(turmoil::net::TcpStream),
}

#[cfg(feature = "sim")]
struct Simulated(turmoil::net::TcpListener);

#[cfg(feature = "sim")]
impl std::fmt::Debug for Simulated {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        f.write_str("a simulated listener")
    }
}

impl Socket {
    async fn listen(address: &str) -> io::Result<(Socket, SocketAddr)> {
        #[cfg(feature = "sim")]
        if turmoil::in_simulation() {
            // A simulated host has one address, and is known by its name.
            let port = crate::address::port(address).unwrap_or_default();
            let socket = turmoil::net::TcpListener::bind(format!("0.0.0.0:{port}")).await?;
            let address = socket.local_addr()?;
            return Ok((Socket::Simulated(Simulated(socket)), address));
        }
        let socket = listen(address).await?;
        let address = socket.local_addr()?;
        Ok((Socket::System(socket), address))
    }

    async fn accept(&self) -> io::Result<(Accepted, SocketAddr)> {
        match self {
            Socket::System(socket) => {
                socket.accept().await.map(|(stream, from)| (Accepted::System(stream), from))
            }
            #[cfg(feature = "sim")]
            Socket::Simulated(Simulated(socket)) => {
                socket.accept().await.map(|(stream, from)| (Accepted::Simulated(stream), from))
            }
        }
    }
}

impl Listener {
    /// Listens on `address` (`host:port`).
    pub async fn bind(address: &str, me: Identity) -> Result<Listener, Error> {
        let failed = |source| Error::Bind { address: address.to_owned(), source };
        let (socket, address) = Socket::listen(address).await.map_err(failed)?;
        Ok(Listener {
            socket,
            address,
            me,
            handshake_slots: Arc::new(Semaphore::new(UNAUTHENTICATED_MAX)),
        })
    }

    pub fn local_addr(&self) -> SocketAddr {
        self.address
    }

    /// The next TCP connection. Await [`Incoming::handshake`] in a separate task, so that a slow peer does not block
    /// others. Waits while [`UNAUTHENTICATED_MAX`] handshakes are in progress. Cancel-safe. Errors of the system call
    /// are retried, so this never fails.
    pub async fn accept(&self) -> Result<Incoming, Error> {
        let permit = self.handshake_slots.clone().acquire_owned().await;
        let permit = permit.expect("the semaphore is never closed");
        loop {
            match self.socket.accept().await {
                Ok((stream, address)) => {
                    return Ok(Incoming { stream, address, me: self.me.clone(), permit });
                }
                Err(error) => crate::descriptors::after_failed_accept(error).await,
            }
        }
    }
}

/// Accepted connections inherit TCP keep-alive, so the kernel eventually detects an idle peer whose host has vanished,
/// and its slot is freed.
async fn listen(address: &str) -> io::Result<TcpListener> {
    let mut failure = io::ErrorKind::AddrNotAvailable.into();
    for address in tokio::net::lookup_host(address).await? {
        let socket = match address {
            SocketAddr::V4(_) => TcpSocket::new_v4()?,
            SocketAddr::V6(_) => TcpSocket::new_v6()?,
        };
        socket.set_reuseaddr(true)?;
        socket.set_keepalive(true)?;
        match socket.bind(address).and_then(|()| socket.listen(BACKLOG)) {
            Ok(listener) => return Ok(listener),
            Err(error) => failure = error,
        }
    }
    Err(failure)
}

/// A TCP connection that has not authenticated yet.
#[derive(Debug)]
pub struct Incoming {
    stream: Accepted,
    address: SocketAddr,
    me: Identity,
    permit: OwnedSemaphorePermit,
}

impl Incoming {
    /// The remote address.
    pub fn address(&self) -> SocketAddr {
        self.address
    }

    /// Authenticates the peer within [`HANDSHAKE_DEADLINE`]. On failure the connection is closed. A peer without the
    /// secret has been sent nothing.
    pub async fn handshake(self) -> Result<Connection, Error> {
        self.handshake_within(HANDSHAKE_DEADLINE).await
    }

    pub(super) async fn handshake_within(self, deadline: Duration) -> Result<Connection, Error> {
        let Incoming { stream, address, me, permit } = self;
        let late = |_| Error::Deadline { peer: address.to_string(), deadline };
        let accepting = Box::pin(accept_now(stream, address, &me));
        let accepted = tokio::time::timeout(deadline, accepting).await.map_err(late)?;
        drop(permit);
        accepted
    }
}

async fn accept_now(
    accepted: Accepted,
    address: SocketAddr,
    me: &Identity,
) -> Result<Connection, Error> {
    let peer = address.to_string();
    let lost = |source| Error::Lost { peer: peer.clone(), source };
    let keys = me.keys();
    #[cfg_attr(
        not(feature = "sim"),
        expect(clippy::infallible_destructuring_match, reason = "tests have another kind")
    )]
    let mut stream = match accepted {
        Accepted::System(stream) => stream,
        #[cfg(feature = "sim")]
        Accepted::Simulated(mut stream) => {
            let negotiated =
                handshake::accept(&mut stream, me, &keys.secrets, &peer, Vec::new()).await?;
            return Ok(Connection::new(
                finished(negotiated, &peer)?,
                address,
                Stream::Simulated(stream),
            ));
        }
    };
    stream.set_nodelay(true).map_err(lost)?;
    if keys.tls.is_none()
        && let Some(negotiated) =
            handshake::accept(&mut stream, me, &keys.secrets, &peer, Vec::new()).await?
    {
        return Ok(Connection::new(
            negotiated,
            address,
            Stream::Plain(stream, me.encrypts.clone()),
        ));
    }
    let tls = keys.tls.as_ref().map_or_else(|| keys.own_tls(), Ok)?;
    let refused = |source| Error::TlsHandshake { peer: peer.clone(), source };
    let mut stream = TlsAcceptor::from(tls.server.clone()).accept(stream).await.map_err(refused)?;
    let binding = stream.get_ref().1.export_keying_material(vec![0; 32], BINDING_LABEL, None);
    let binding = binding.map_err(Error::TlsSetup)?;
    let negotiated = handshake::accept(&mut stream, me, &keys.secrets, &peer, binding).await?;
    Ok(Connection::new(finished(negotiated, &peer)?, address, Stream::Tls(Box::new(stream.into()))))
}
