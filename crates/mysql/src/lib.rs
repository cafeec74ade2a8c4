//! MySQL and MariaDB as seen by a client: the binlog format, the client protocol, SQL sessions, the
//! replication client, and decoded row changes.
//!
//! Shared by the agent and the router. Programs should depend on the `plimsoll` crate, which re-exports the public API.

#[doc(hidden)]
pub mod access;
pub mod binlog;
#[doc(hidden)]
pub mod sql;
#[doc(hidden)]
pub use sql::lexer;
pub mod protocol;
#[doc(hidden)]
pub mod mysql_5_7;
pub mod provider;
#[doc(hidden)]
pub mod reach;
pub mod server;
pub mod tail;
pub mod changes;
#[doc(hidden)]
pub mod fuzzing;
