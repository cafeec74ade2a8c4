//! Whether this process can still open connections, and what its listeners do if not.

use std::os::unix::net::UnixDatagram;
use std::sync::{Mutex, PoisonError};
use std::time::{Duration, Instant};

use crate::explain::Code;

/// A failover needs a few new connections.
const SPARE: usize = 8;
const ACCEPT_PAUSE: Duration = Duration::from_millis(100);
const LOG_EVERY: Duration = Duration::from_secs(10);

/// Opens and closes some sockets.
pub fn are_available() -> bool {
    [(); SPARE].map(|()| UnixDatagram::unbound()).iter().all(Result::is_ok)
}

/// Pauses a listener. All listeners of a process share one log line, so that they do not fill the disk.
pub async fn after_failed_accept(error: std::io::Error) {
    static LOGGED: Mutex<Option<Instant>> = Mutex::new(None);
    {
        let mut logged = LOGGED.lock().unwrap_or_else(PoisonError::into_inner);
        if logged.is_none_or(|at| at.elapsed() >= LOG_EVERY) {
            *logged = Some(Instant::now());
            tracing::warn!(code = %Code::ACCEPT_FAILED, %error, "cannot accept a connection for now");
        }
    }
    tokio::time::sleep(ACCEPT_PAUSE).await;
}
