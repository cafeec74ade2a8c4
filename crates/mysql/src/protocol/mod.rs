//! The client/server protocol of both flavors, shared by several components.
//!
//! A logged-in [`Connection`] sends commands, and receives whole packets of bounded size. The replication client
//! (`tail`) and the router's backends are built on it. Outside `server`, this module does not parse results,
//! reconnect, or send more than 16 MiB in one packet.
//!
//! No password is sent in clear text, except inside TLS or over a Unix socket. No allocation depends only on a
//! received length.

mod error;
pub mod login;
pub mod packets;
pub mod server;
pub mod transport;

pub use error::Error;
pub(crate) use error::LOGIN_REFUSED;
