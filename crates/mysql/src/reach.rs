//! Whether a doubted source's server is there, seen from here.

use std::time::Duration;

use plimsoll_node::config::{Secret, ServerConfig, TlsMode};
use tokio::net::TcpStream;
use tokio::time::timeout;

use crate::protocol::login::{Connection, Manner};

/// How long a try of a doubted server's port takes at most (`View::doubted`).
pub const REACH_WITHIN: Duration = Duration::from_millis(200);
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
    let Ok(Ok(stream)) = timeout(REACH_WITHIN, TcpStream::connect(address)).await else {
        return false;
    };
    finish_handshake(stream);
    true
}

/// Ends a port probe with a complete login attempt, in the background. A dropped handshake counts towards
/// `max_connect_errors`, after which the server blocks every client of this host; a refused login does not.
#[doc(hidden)]
pub fn finish_handshake(stream: TcpStream) {
    let nobody = ServerConfig {
        host: String::new(),
        port: 0,
        fallback_port: None,
        user: PROBE_USER.to_owned(),
        password: Secret::new(""),
        tls: TlsMode::Disabled,
    };
    tokio::spawn(timeout(HANDSHAKE, async move {
        // "Access denied" is the expected outcome.
        let _ = Connection::over(Box::new(stream), &nobody, &Manner::default()).await;
    }));
}

/// The pause before the next probe of a server that has been doubted for `doubted`.
#[doc(hidden)]
pub fn probe_pause(doubted: Duration) -> Duration {
    (doubted / 10).clamp(REACH_WITHIN * 2, HANDSHAKE)
}
