//! Applies the log of a MySQL or MariaDB source to PostgreSQL. Not part of the public API.
#![doc(hidden)]

pub mod schema;
