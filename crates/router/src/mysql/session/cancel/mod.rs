//! KILL, and clients that disconnect while their statement runs.
//!
//! Routers do not know one another, so they meet at the servers. Each server connection holds user-level locks that
//! are named after the ids of its session (`marking`). Any router finds the connections with `IS_USED_LOCK()`
//! (`lookup`), and kills them under the account of the client that asked, so the server checks the privileges (`kill`).
//! A statement that waits inside a router runs on no connection, and is announced separately (`waiting`).
//!
//! On the other side, `activity` is what a KILL sees of a session on this router, and `victim` tells a killed
//! connection from a failed server.

mod control;
mod kill;
mod lookup;
mod marking;
mod victim;
mod waiting;

pub use waiting::announce;

use plimsoll_node::explain::Code;

use crate::mysql::error::Error;

/// What a server answers to a statement that `KILL QUERY` has ended.
fn interrupted() -> Error {
    refusal(1317, "70100", "Query execution was interrupted".to_owned())
}

/// An error about a KILL, in a server's form.
fn refusal(number: u16, state: &'static str, message: String) -> Error {
    Error::Verbatim { code: Code::ROUTER_KILL, number, state, message }
}
