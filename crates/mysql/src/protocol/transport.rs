//! The byte streams that a connection runs over: TCP, a Unix socket or TLS.

use std::io;
use std::net::IpAddr;
use std::time::Duration;

use rustix::net::sockopt;
use tokio::io::{AsyncRead, AsyncWrite};
use tokio::net::{TcpSocket, TcpStream, UnixStream};
use tokio_rustls::client::TlsStream;

/// TCP keep-alive probes start after this much silence.
const SILENT: Duration = Duration::from_secs(10);
/// An unresponsive connection counts as lost after this. It is longer than a server's lock wait, during which the
/// server reads no more of a LOAD DATA file.
const LOST_AFTER: Duration = Duration::from_secs(60);

/// A byte stream, plain or TLS.
pub trait Stream: AsyncRead + AsyncWrite + Unpin + Send + Sync + 'static {
    /// Both directions, each for one task.
    fn halves(self: Box<Self>) -> (ReadHalf, WriteHalf) {
        let (reader, writer) = tokio::io::split(self);
        (Box::new(reader), Box::new(writer))
    }

    /// The socket under a TLS connection to a server.
    fn socket(&mut self) -> Option<&mut dyn Stream> {
        None
    }
}

pub type ReadHalf = Box<dyn AsyncRead + Unpin + Send + Sync>;
pub type WriteHalf = Box<dyn AsyncWrite + Unpin + Send + Sync>;

impl Stream for TcpStream {
    fn halves(self: Box<Self>) -> (ReadHalf, WriteHalf) {
        let (reader, writer) = self.into_split();
        (Box::new(reader), Box::new(writer))
    }
}

impl Stream for UnixStream {
    fn halves(self: Box<Self>) -> (ReadHalf, WriteHalf) {
        let (reader, writer) = self.into_split();
        (Box::new(reader), Box::new(writer))
    }
}

#[cfg(feature = "sim")]
impl Stream for turmoil::net::TcpStream {
    fn halves(self: Box<Self>) -> (ReadHalf, WriteHalf) {
        let (reader, writer) = self.into_split();
        (Box::new(reader), Box::new(writer))
    }
}

impl Stream for TlsStream<Box<dyn Stream>> {
    fn socket(&mut self) -> Option<&mut dyn Stream> {
        Some(&mut **self.get_mut().0)
    }
}

impl Stream for tokio_rustls::server::TlsStream<Box<dyn Stream>> {}

pub(super) async fn connect(host: &str, port: u16) -> io::Result<Box<dyn Stream>> {
    #[cfg(feature = "sim")]
    if turmoil::in_simulation() {
        return Ok(Box::new(turmoil::net::TcpStream::connect((host, port)).await?));
    }
    prepared(plimsoll_node::dns::connect_to(host, port).await?)
}

/// Connects to the host's first address of the same family as `from`.
pub(super) async fn connect_from(
    from: IpAddr,
    host: &str,
    port: u16,
) -> io::Result<Box<dyn Stream>> {
    let addresses = plimsoll_node::dns::resolve(host).await?;
    let to = addresses.into_iter().find(|to| to.is_ipv4() == from.is_ipv4());
    let socket = if from.is_ipv4() { TcpSocket::new_v4() } else { TcpSocket::new_v6() }?;
    socket.bind((from, 0).into())?;
    prepared(socket.connect((to.ok_or(io::ErrorKind::AddrNotAvailable)?, port).into()).await?)
}

fn prepared(stream: TcpStream) -> io::Result<Box<dyn Stream>> {
    // A semi-sync ACK is one small write that COMMITs wait for; so is a client's command.
    stream.set_nodelay(true)?;
    notice_loss(&stream)?;
    Ok(Box::new(stream))
}

/// Has the kernel detect a vanished host, whether or not data is being sent.
fn notice_loss(stream: &TcpStream) -> io::Result<()> {
    keep_alive(stream)?;
    Ok(sockopt::set_tcp_user_timeout(stream, LOST_AFTER.as_millis() as u32)?)
}

/// Has the system close an idle connection whose other host has vanished.
pub fn keep_alive(stream: &TcpStream) -> io::Result<()> {
    sockopt::set_socket_keepalive(stream, true)?;
    sockopt::set_tcp_keepidle(stream, SILENT)?;
    Ok(sockopt::set_tcp_keepintvl(stream, SILENT)?)
}

/// A placeholder for a stream that is being upgraded to TLS.
impl Stream for tokio::io::Empty {}

/// What a login runs over. `caching_sha2_password` expects the password itself over TLS and over a Unix
/// socket, and an RSA-encrypted one over plain TCP.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum Transport {
    Tcp,
    Tls,
    Socket,
}
