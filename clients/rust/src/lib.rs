//! Read-your-writes across Plimsoll routers, for tower services that use mysql_async.
//!
//! [`TimestampLayer`] puts a [`Timestamp`] into each request's extensions. A [`Connection`] reads
//! after that timestamp, and advances it with each commit.

#![warn(missing_docs)]

mod layer;
mod mysql;
mod options;
mod timestamp;
mod tokens;

pub use layer::{TimestampLayer, TimestampService};
pub use mysql::{Connection, Output};
pub use options::Options;
pub use timestamp::{HEADER, Timestamp};
