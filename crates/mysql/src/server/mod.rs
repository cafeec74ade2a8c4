//! SQL sessions to a MySQL or MariaDB server, and the agent's operations through them.
//!
//! A [`Session`] is opened from a [`plimsoll_node::config::ServerConfig`]. The other modules read and set the server's
//! state: its [`identity`], its binlog's bounds, semi-sync for a source, read-only for a replica, and the `plimsoll`
//! schema. `doctor` checks whether the settings are right.
//!
//! The agent writes on a server only with the session's binlog off, so it creates no transaction of its own, and never
//! waits for an ACK that nothing sends yet. Features are probed for, and only `version` decides by version numbers,
//! whose meaning differs between the flavors and over time. No session that may wait for an ACK is killed (I3).

mod connection;
mod binlog_end;
pub mod binlog_readers;
mod commit_gate;
pub mod committed;
pub mod data_directory;
mod error;
pub mod external;
pub mod flushes;
mod global_variables;
mod gtid_state;
mod identity;
mod mode;
mod native;
pub mod own_gtid;
pub mod page_cache;
pub mod read_lock;
mod release;
pub mod router_lock;
pub mod scheduled_events;
mod schema;
mod semi_sync;
mod shared_settings;
pub mod startup;
pub mod version;

pub use crate::flavor::Flavor;
pub use crate::sql::quoting::{quote, quote_bytes, quote_name};
pub use binlog_end::had_position;
pub use binlog_end::status as binlog_status;
pub use binlog_end::{binlog_end, first_binlog_file};
pub use commit_gate::CommitGate;
pub use connection::session::{Row, Session, driver_options, text};
pub use connection::session_state;
pub use connection::tunnel::Tunnel;
pub use connection::variables::Variables;
pub use error::Error;
pub use gtid_state::{executed_gtids, gtids_before, gtids_in_use, reset_binlog, set_gtid_position};
pub use identity::{ServerIdentity, identity};
pub use mode::{hold_writes, is_read_only, make_replica, set_read_only, unblock_writes};
pub use mysql_async::InfileData;
pub use native::{Native, Upstream, native, replicate, resume, stop_replicating, withdraw};
pub use release::{
    RELEASE_MARK_QUERY, RELEASE_VARIABLES, clear_release_mark, release_mark, release_signal,
    signal_release, write_release_mark,
};
pub use schema::create_schema;
pub use schema::{is_own_table, schema_objects};
pub use semi_sync::install_semi_sync;
pub use semi_sync::{SemiSync, disable_semi_sync, enable_semi_sync, leave_semi_sync, semi_sync};
pub use shared_settings::SHARED_SETTINGS;
