//! Probes from this host whether a suspected source's server is reachable.

use std::io::{self, ErrorKind};
use std::time::Duration;

use plimsoll_node::config::{Secret, ServerConfig, TlsMode};
use plimsoll_node::dns;
use tokio::net::{TcpStream, UnixStream};
use tokio::time::timeout;

use crate::protocol::login::{Connection, LoginOptions};
use crate::protocol::transport::{Stream, Transport};

/// The timeout of one probe of a suspected server's port (`View::doubted`).
pub(crate) const REACH_WITHIN: Duration = Duration::from_millis(200);
/// The name that port probes show in the server's log. No such account is needed.
const PROBE_USER: &str = "plimsoll_port_probe";
/// The servers' default `connect_timeout`.
const HANDSHAKE: Duration = Duration::from_secs(10);

/// Whether `address` takes a connection within [`REACH_WITHIN`].
pub async fn reachable(address: &str) -> bool {
    #[cfg(feature = "sim")]
    if turmoil::in_simulation() {
        let tried = timeout(REACH_WITHIN, turmoil::net::TcpStream::connect(address)).await;
        return matches!(tried, Ok(Ok(_)));
    }
    let Ok(Ok(stream)) = timeout(REACH_WITHIN, dns::connect(address)).await else {
        return false;
    };
    finish_handshake(stream);
    true
}

/// As [`reachable`], for a server that is not MySQL and needs no handshake.
pub async fn port_is_open(address: &str) -> bool {
    matches!(timeout(REACH_WITHIN, dns::connect(address)).await, Ok(Ok(_)))
}

/// The errors with which a server greets a host that it has blocked, or that has no account.
pub const HOST_REFUSED: [u16; 2] = [1129, 1130];

/// Fails if the network or the server keeps this host's clients out. A server that is full or slow does not.
pub async fn accepts_this_host(host: &str, port: u16, within: Duration) -> io::Result<()> {
    #[cfg(feature = "sim")]
    if turmoil::in_simulation() {
        return timeout(within, turmoil::net::TcpStream::connect((host, port))).await?.map(drop);
    }
    let stream = timeout(within, dns::connect_to(host, port)).await??;
    let mut packet = [0; 7];
    drop(timeout(within, stream.peek(&mut packet)).await);
    finish_handshake(stream);
    let [.., kind, low, high] = packet;
    match u16::from_le_bytes([low, high]) {
        code if kind == 0xff && HOST_REFUSED.contains(&code) => {
            Err(io::Error::other(format!("the server refuses this host with error {code}")))
        }
        _ => Ok(()),
    }
}

/// A connection to the agent's own server, made only to see whether the server is running.
pub enum LocalProbe {
    /// To `host` and `port`.
    Tcp(TcpStream),
    /// To `socket`.
    Socket(UnixStream),
}

impl LocalProbe {
    /// Connects the way logins do. The caller sets the deadline.
    ///
    /// # Errors
    /// `ConnectionRefused` means that the server is down, and `WouldBlock` that it does not accept the
    /// connections queued on its socket.
    pub async fn connect(server: &ServerConfig) -> io::Result<LocalProbe> {
        let tcp = dns::connect_to(&server.host, server.port);
        let Some(path) = server.socket() else { return tcp.await.map(LocalProbe::Tcp) };
        match UnixStream::connect(path).await {
            Err(error)
                if matches!(error.kind(), ErrorKind::NotFound | ErrorKind::ConnectionRefused) => {}
            other => return other.map(LocalProbe::Socket),
        }
        // A wrong path or a deleted socket file must not make a running source count as dead. Only a
        // greeting proves that it runs: a port forwarder accepts connections for a dead server too.
        match timeout(REACH_WITHIN, tcp).await {
            Ok(Ok(stream)) if stream.peek(&mut [0]).await.is_ok_and(|bytes| bytes > 0) => {
                Ok(LocalProbe::Tcp(stream))
            }
            _ => Err(ErrorKind::ConnectionRefused.into()),
        }
    }

    /// Waits until the server sends its greeting or closes the connection.
    pub async fn greeting(&self) -> io::Result<()> {
        match self {
            LocalProbe::Tcp(stream) => stream.peek(&mut [0]).await.map(drop),
            LocalProbe::Socket(stream) => stream.readable().await,
        }
    }

    /// Ends the probe as [`finish_handshake`] does.
    pub fn finish(self) {
        match self {
            LocalProbe::Tcp(stream) => finish_handshake(stream),
            LocalProbe::Socket(stream) => attempt_login(Box::new(stream), Transport::Socket),
        }
    }
}

/// Ends a port probe with a complete login attempt, in the background. A dropped handshake counts towards
/// `max_connect_errors`, after which the server blocks every client of this host; a refused login does not.
pub(crate) fn finish_handshake(stream: TcpStream) {
    attempt_login(Box::new(stream), Transport::Tcp);
}

fn attempt_login(stream: Box<dyn Stream>, transport: Transport) {
    let nobody = ServerConfig {
        host: String::new(),
        port: 0,
        user: PROBE_USER.to_owned(),
        password: Secret::new(""),
        tls: TlsMode::Disabled,
        ..Default::default()
    };
    tokio::spawn(timeout(HANDSHAKE, async move {
        // "Access denied" is the expected outcome.
        let _ = Connection::over(stream, transport, &nobody, &LoginOptions::default()).await;
    }));
}

/// The pause before the next probe of a server that has been suspected for `doubted`.
pub fn probe_pause(doubted: Duration) -> Duration {
    (doubted / 10).clamp(REACH_WITHIN * 2, HANDSHAKE)
}
