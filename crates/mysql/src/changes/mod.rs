//! Decodes a transaction's raw events into changes with column names and typed values. Pure.
//!
//! Each [`Change`] is a row's before and after image, or a statement. [`line`] writes its form for consumers
//! (`schemas/change.md`, `schemas/change.schema.json`). Rows that the transaction rolled back are left out.
//!
//! Malformed input causes an error, never a panic. An event that is not understood is an error, and is never skipped
//! (I9). Besides the raw events, one row is in memory at a time. No value is rounded: numbers that JSON cannot hold
//! become text, and bytes that are not text in a known character set become base64.
//!
//! Column names, signedness, character sets and the labels of ENUM and SET come from the table maps, depending on
//! `binlog_row_metadata`. [`Detail`] says how much they had.

mod charset_tables;
pub mod credentials;
mod declared;
pub mod defined;
mod error;
pub mod json;
mod label;
mod legacy_charset;
pub mod line;
mod outline;
mod query_event;
mod savepoint;
pub mod selected;
mod sql_type;
pub mod statement;
pub(crate) mod statement_text;
mod table;
mod table_metadata;
mod temporal;
#[cfg(test)]
mod tests;
mod text;
mod transaction;
mod value;

pub use crate::charset::charset_of_collation;
pub use declared::DeclaredColumns;
pub use error::Error;
pub use json::{DECIMAL, Difference, Json};
pub use label::Label;
pub use legacy_charset::decode_legacy;
pub use line::{Envelope, Numbered, numbered};
pub use savepoint::may_set_savepoint;
pub use statement_text::THREAD_SPECIFIC;
pub use table::{Column, Detail, Dialect, Table};
pub use temporal::{clock, day};
pub use text::Text;
pub use transaction::{Change, Changes, Operation, Row, RowChange, Surveyed, TableCache, xid};
pub use value::Value;

/// A compressed event may not expand beyond the size that the source could have held.
const EXPANDED_MAX: u64 = 1 << 30;
