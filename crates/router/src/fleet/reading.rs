//! A read that has found its server.

use tokio::time::Instant;

use super::Fleet;
use super::server::{PastRead, Seen};
use super::target::Target;
use super::topology::Found;

/// Held while the read runs. It counts towards the server's load, and its duration is recorded.
#[derive(Debug)]
pub struct Reading {
    /// The server to read from. It stays fresh enough for as long as the read runs.
    pub target: Target,
    /// Whether that is the source: no replica was there, or none was fresh in time.
    pub source: bool,
    found: Found,
    began: Instant,
    fleet: Fleet,
}

impl Reading {
    pub(super) fn new(found: Found, fleet: Fleet) -> Reading {
        found.server.begin();
        let (target, source) = (found.target.clone(), found.source);
        Reading { target, source, found, began: Instant::now(), fleet }
    }

    /// What the session has seen with this read. Call it after the rows have arrived. Sends no request.
    pub fn seen(&self) -> Seen {
        let (server, life) = (self.found.server.clone(), self.found.life);
        Seen(Some(PastRead { server, life, at: Instant::now() }))
    }

    /// Reports that the server is unreachable, has disconnected or hangs. It is avoided for some seconds. Ask the
    /// fleet for another.
    pub fn failed(self) {
        self.fleet.avoid(&self.found.server);
    }
}

impl Drop for Reading {
    fn drop(&mut self) {
        self.found.server.end(self.began.elapsed());
    }
}
