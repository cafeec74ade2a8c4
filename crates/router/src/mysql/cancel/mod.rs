//! KILL, and clients that disconnect while their statement runs.
//!
//! Routers do not know one another, so they meet at the servers. Each server connection holds user-level locks that
//! are named after the ids of its session (`markers`). Any router finds the connections with `IS_USED_LOCK()`
//! (`lookup`), and kills them under the account of the client that asked, so the server checks the privileges (`kill`).
//! A statement that waits inside a router runs on no connection, and is announced separately (`waiting`).
//!
//! On the other side, `activity` is what a KILL sees of a session on this router, and `victim` tells a killed
//! connection from a failed server.

mod activity;
mod control;
mod kill;
mod lookup;
mod markers;
mod victim;
mod waiting;

pub use activity::{Activity, Running};
pub use markers::{Markers, SessionIds};
pub use waiting::announce;

use std::sync::Arc;

use plimsoll_node::explain::Code;
use tokio::sync::Semaphore;

use super::error::Error;

/// Connections that ask a server at one time why another one has ended. A server that closes many at once
/// must not get as many logins.
const PROBES: usize = 4;
/// KILLs whose connections stay open afterwards, so that other routers can find their `killed` locks.
const NOTES: usize = 64;

/// What the sessions of a router share for cancelling.
pub struct Cancels {
    probes: Semaphore,
    notes: Arc<Semaphore>,
    waiting: waiting::Waiting,
}

impl Default for Cancels {
    fn default() -> Cancels {
        let (probes, notes) = (Semaphore::new(PROBES), Arc::new(Semaphore::new(NOTES)));
        Cancels { probes, notes, waiting: waiting::Waiting::default() }
    }
}

/// What a server answers to a statement that `KILL QUERY` has ended.
fn interrupted() -> Error {
    refusal(1317, "70100", "Query execution was interrupted".to_owned())
}

/// An error about a KILL, in a server's form.
fn refusal(number: u16, state: &'static str, message: String) -> Error {
    Error::Verbatim { code: Code::ROUTER_KILL, number, state, message }
}
