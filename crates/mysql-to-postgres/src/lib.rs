//! Applies the log of a MySQL or MariaDB source to PostgreSQL (I22). Not part of the public API.
//!
//! `layout` decides the PostgreSQL table for each of the source's tracked definitions. `convert` turns
//! values into that table's types. `apply` copies tables and applies transactions, and `store` keeps the definitions and
//! the checkpoint in the same database. `doctor`, `verify` and `detach` serve the commands of those names.
#![doc(hidden)]

pub mod advice;
pub mod apply;
pub mod connect;
pub mod convert;
pub mod detach;
pub mod doctor;
mod error;
pub mod layout;
pub mod member;
pub mod store;
pub mod verify;

pub use error::Error;
use plimsoll_mysql_backend::schema;
