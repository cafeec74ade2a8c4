//! The state of a connection that the listener and the request handlers share.

use std::sync::Arc;
use std::sync::atomic::{AtomicBool, AtomicUsize, Ordering};

/// Tracks a connection's requests in progress. While there is one, the connection is not idle.
#[derive(Debug, Clone)]
pub(super) struct UnderWay(Arc<Requests>);

#[derive(Debug, Default)]
struct Requests {
    begun: AtomicUsize,
    under_way: AtomicUsize,
    /// The connection is unencrypted, and from another host.
    exposed: AtomicBool,
    encrypted: AtomicBool,
    /// The connection is past the port's limit.
    excess: bool,
}

impl UnderWay {
    pub fn new(excess: bool) -> UnderWay {
        UnderWay(Arc::new(Requests { excess, ..Requests::default() }))
    }

    pub fn set_exposed(&self, exposed: bool) {
        self.0.exposed.store(exposed, Ordering::Relaxed);
    }

    pub fn set_encrypted(&self) {
        self.set_exposed(false);
        self.0.encrypted.store(true, Ordering::Relaxed);
    }

    pub fn is_exposed(&self) -> bool {
        self.0.exposed.load(Ordering::Relaxed)
    }

    pub fn is_excess(&self) -> bool {
        self.0.excess
    }

    pub fn any(&self) -> bool {
        self.0.under_way.load(Ordering::Relaxed) > 0
    }

    /// The number of requests admitted so far.
    pub fn begun(&self) -> usize {
        self.0.begun.load(Ordering::Relaxed)
    }

    pub fn one(&self) -> Busy {
        self.0.begun.fetch_add(1, Ordering::Relaxed);
        self.0.under_way.fetch_add(1, Ordering::Relaxed);
        Busy(self.clone())
    }
}

/// A request that is being answered. A handler whose body goes on after its answer has begun keeps
/// the one that is in the request's extensions for as long.
#[derive(Debug)]
pub struct Busy(UnderWay);

impl Busy {
    /// Whether the request came over TLS.
    pub fn is_encrypted(&self) -> bool {
        self.0.0.encrypted.load(Ordering::Relaxed)
    }
}

impl Drop for Busy {
    fn drop(&mut self) {
        self.0.0.under_way.fetch_sub(1, Ordering::Relaxed);
    }
}
