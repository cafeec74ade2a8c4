//! A read that has found its server.

use tokio::time::Instant;

use super::Fleet;
use super::server::{Seen, Sight, Target};
use super::topology::Found;

/// Held while the read runs: others are sent elsewhere meanwhile, and what it takes is remembered.
#[derive(Debug)]
pub struct Reading {
    /// Where to read. It shows what the read must see, now and for as long as it runs.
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

    /// To be called once the read's rows have come: what the session has seen with it. Costs nothing.
    pub fn seen(&self) -> Seen {
        let (server, life) = (self.found.server.clone(), self.found.life);
        Seen(Some(Sight { server, life, at: Instant::now() }))
    }

    /// The server could not be connected to, has broken off, or hangs: it is left alone for some seconds.
    /// Ask the fleet for another.
    pub fn failed(self) {
        self.fleet.avoid(&self.found.server);
    }
}

impl Drop for Reading {
    fn drop(&mut self) {
        self.found.server.end(self.began.elapsed());
    }
}
