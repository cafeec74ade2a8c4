//! The router's MySQL protocol proxy. Applications log in as at a server, and each command is routed to a suitable
//! server.
//!
//! Clients of either flavor can connect. Answers are relayed packet by packet as they arrive. The router parses only
//! enough to find the end of an answer and the session's status.
//!
//! A client passes `listener` -> `login` -> `session`, which routes each command to a `backend`. `shared` holds what
//! outlives a session. The packets are defined in `plimsoll_mysql::protocol::server`.
//!
//! Invariants: a session's memory is bounded, whatever passes through it; a slow side applies backpressure to the
//! other; an unknown command is an error, never OK; no commit is acknowledged before the quorum has confirmed it; a
//! command that may have run is never sent again, unless it certainly only read.
//!
//! `statement` classifies SQL, and `fleet` tracks freshness. Answers are not changed, except to remove session
//! tracking that the client did not ask for.

mod accounts;
mod activity;
mod attributes;
mod backend;
pub mod builtin;
mod catalog;
mod error;
pub mod fuzzing;
mod greeting;
mod listener;
pub mod login;
pub mod prepared;
mod registry;
mod release_probe;
mod session;
mod shared;

pub use error::Error;
pub(crate) use listener::Listener;
pub use registry::Sessions;
