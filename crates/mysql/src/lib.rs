//! MySQL and MariaDB as seen by a client: the binlog format, the client protocol, SQL sessions, the
//! replication client, and decoded row changes.
//!
//! Shared by the agent and the router. Programs should depend on the `plimsoll` crate, which re-exports the public API.

pub mod access;
pub mod binlog;
mod charset;
mod flavor;
pub mod sql;
pub use sql::lexer;
pub mod protocol;
pub mod mysql_5_7;
pub mod provider;
pub mod reach;
pub mod server;
pub mod tail;
pub mod changes;
pub mod capture_filter;
pub mod fuzzing;
