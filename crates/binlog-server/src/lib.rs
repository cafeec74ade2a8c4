//! Serves a member's committed log as a binlog, to native replicas and CDC tools (I26).
//!
//! - `binlog` presents the log and the archive as files, positions and GTID sets.
//! - `listener` accepts connections, which share the state in `server`.
//! - `session` logs a client in, and forwards its SQL to the local server. It corrects what that server says about binlogs.
//! - `dump` finds a reader's position, and sends events from there.
//!
//! Nothing here is part of the public API.
#![doc(hidden)]

mod binlog;
mod connections;
mod dump;
mod error;
pub mod fuzzing;
mod listener;
mod member;
mod server;
mod session;

pub use dump::consumer_name;
pub use member::{LogEnd, Member, ReplicaStatus, Role};
pub use server::BinlogServer;
