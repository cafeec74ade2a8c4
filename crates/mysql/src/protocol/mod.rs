//! The protocol between clients and servers of both flavors, as far as more than one part speaks it.
//!
//! In: a socket, and whom to log in as. Out: a logged-in [`Connection`] on which commands are given and
//! packets come back, whole and bounded. The replication client (`tail`) and the router's backends are
//! built on it.
//!
//! Invariants: no password crosses in clear but inside TLS or a Unix socket; nothing is allocated that a length in
//! received bytes decides alone.
//!
//! Outside `server`, does not: understand results, reconnect, or send more than 16 MiB in one packet.

mod error;
pub mod login;
pub mod packets;
pub mod server;
pub mod transport;

pub use error::Error;
