//! Physical replication of a PostgreSQL source through the log (I23). Not part of the public API.
//!
//! `capture` reads WAL from the primary over a `client` connection, and `scanner` finds the ends of its records.
//! `standby` serves the committed log to a hot standby. `timeline` describes the history that the log follows.
//! `session`, `facts`, `slots`, `drift` and `checks` read and set the server's state, and `directory` runs
//! PostgreSQL's programs on its data directory. `admin` serves set-up and `plimsoll doctor`.
#![doc(hidden)]

pub mod activity;
pub mod admin;
pub mod capture;
pub mod checks;
pub mod client;
pub mod directory;
pub mod drift;
mod error;
pub mod facts;
pub mod login;
pub mod protocol;
pub mod scanner;
pub mod session;
pub mod slots;
pub mod standby;
pub mod timeline;

use std::path::{Path, PathBuf};

pub use error::{Error, Kind, blocking};
pub use postgres_protocol::escape::escape_literal as literal;

/// The agent's `application_name`, and so the value of `synchronous_standby_names` at a protected source.
pub const NAME: &str = "plimsoll";
/// The slot that keeps WAL until the quorum has it.
pub const SLOT: &str = "plimsoll";
/// The slot that keeps WAL from the last checkpoint that the quorum has, which `pg_rewind` reads after a failover.
pub const REWIND_SLOT: &str = "plimsoll_rewind";
/// The temporary logical slot from which a standby makes its copies of the source's.
pub const TEMPLATE_SLOT: &str = "plimsoll_template";
/// The port in a standby's `primary_conninfo`. It is only a part of the socket's name.
pub const SOCKET_PORT: u16 = 7432;

/// The Unix socket in `directory` at which an agent listens for its standby.
pub fn socket_in(directory: &Path) -> PathBuf {
    directory.join(format!(".s.PGSQL.{SOCKET_PORT}"))
}

/// Whether a standby can use a socket in `directory`. Linux allows a path of 107 bytes, and libpq takes a comma for a
/// list of hosts.
pub fn socket_fits(directory: &Path) -> bool {
    let socket = socket_in(directory);
    socket.as_os_str().len() <= 107 && !socket.to_string_lossy().contains(',')
}
