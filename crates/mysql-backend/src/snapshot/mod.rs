//! Reads a consistent snapshot of a server that keeps taking writes.
//!
//! [`Snapshot`] gives the [`Catalog`], and each table's rows in [`Batch`]es. It holds a table's metadata lock for one
//! statement, and ends that statement if another session waits (`watchdog`).
//!
//! Only InnoDB rows are versioned. Definitions, accounts and non-transactional tables are read as they are now, so
//! they belong to the snapshot only if the log shows no change to them since: that is [`Later`]. The agent opens the
//! snapshot at a known LSN and makes these checks. Small non-transactional tables can be [`held`] instead.

mod accounts;
mod catalog;
mod checks;
mod definition;
mod digest;
mod error;
pub mod held;
pub(crate) mod kept_locks;
pub(crate) mod labels;
mod later;
mod offsets;
pub(crate) mod outline;
mod packed;
mod parents;
mod prepared;
mod privileges;
pub(crate) mod programs;
mod reader;
mod table;
mod watchdog;
mod writers;
mod zone;

pub(crate) use crate::apply::ddl::own_schema::SYSTEM_DATABASES;
pub(crate) use accounts::{GrantTable, grant_tables};
pub use catalog::{Catalog, Database};
pub use definition::{Blob, Contents};
pub use digest::Digest;
pub use error::Error;
pub use later::Later;
pub use offsets::Offsets;
pub use packed::PackedRows;
pub use parents::check_parents;
pub(crate) use plimsoll_mysql::sql::quoted;
pub use prepared::prepared_at;
pub(crate) use privileges::{hides_in, may_select};
pub use privileges::{hides_objects, unreadable_views};
pub use programs::Program;
pub(crate) use programs::ProgramKind;
pub use reader::{Batch, Scan, Snapshot, receiver_gone};
pub use table::{Checks, Column, Storage, Table};
pub use writers::has_writer;
pub(crate) use zone::Zone;
