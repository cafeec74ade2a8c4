//! What an agent does with a MySQL or MariaDB server: checks its settings, applies the log to it,
//! compares it with the source, and turns the log into a change feed.
//!
//! Programs should depend on the `plimsoll` crate, which re-exports the public API.

pub mod doctor;
pub mod apply;
#[doc(hidden)]
pub mod time_zones;
pub mod verify;
pub mod feed;
#[doc(hidden)]
pub mod gtids;
#[doc(hidden)]
pub mod port_files;
#[doc(hidden)]
pub mod power_loss;
#[doc(hidden)]
pub mod restore;
#[doc(hidden)]
pub mod schema;
#[doc(hidden)]
pub mod seed;
#[doc(hidden)]
pub mod snapshot;
#[doc(hidden)]
pub mod views;
#[doc(hidden)]
pub mod xa_branches;
