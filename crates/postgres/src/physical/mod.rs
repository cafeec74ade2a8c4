//! Physical replication of a PostgreSQL source through the log (I23).
//!
//! `capture` reads WAL from the primary over a `client` connection, and `scanner` finds the ends of its records.
//! `standby` serves the committed log to a hot standby. `timeline` describes the history that the log follows.
//! `session`, `facts` and `checks` read and set the server's state, and `directory` runs PostgreSQL's programs on its
//! data directory. `admin` serves set-up and `plimsoll doctor`.

pub mod admin;
pub mod capture;
pub mod checks;
pub mod client;
pub mod directory;
mod error;
pub mod facts;
pub mod protocol;
pub mod scanner;
pub mod session;
pub mod standby;
pub mod timeline;

pub use error::{Error, Kind};
pub use postgres_protocol::escape::escape_literal as literal;

/// The agent's `application_name`, and so the value of `synchronous_standby_names` at a protected source.
pub const NAME: &str = "plimsoll";
/// The slot that keeps WAL until the quorum has it.
pub const SLOT: &str = "plimsoll";
/// The slot that keeps WAL from the last checkpoint that the quorum has, which `pg_rewind` reads after a failover.
pub const REWIND_SLOT: &str = "plimsoll_rewind";
/// The `family` with which a member registers its server.
pub const FAMILY: &str = "postgresql";
