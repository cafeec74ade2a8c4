//! What an agent does with a MySQL or MariaDB server: checks its settings, applies the log to it,
//! compares it with the source, and turns the log into a change feed.

pub mod doctor;
pub mod apply;
mod catalog;
pub mod time_zones;
pub mod verify;
pub mod feed;
pub mod gtids;
mod missing_table;
pub mod port_files;
pub mod power_loss;
pub mod restore;
pub mod schema;
pub mod seed;
pub mod snapshot;
pub mod snapshot_position;
mod table_sql;

pub use apply::views;
pub use feed::xa_branches;
