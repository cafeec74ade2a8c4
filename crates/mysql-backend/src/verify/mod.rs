//! Proves that a replica's rows equal the source's, at one record of the log.
//!
//! In: a session at each server whose snapshot shows exactly the transactions up to one record.
//! Out: what exists ([`Catalog`]), digests of key ranges ([`Chunk`]), and, where two digests differ,
//! the first differing rows ([`Difference`]).
//!
//! The server computes each digest from the stored bytes, whatever the collation: 'a' and 'A', a trailing space, NULL
//! and '', and the last bit of a FLOAT all make a difference. A digest is the row count and the sum of 64 bits of
//! each row's SHA-256: order does not matter, duplicates do. Two different ranges look equal by accident in one of
//! 1.8e19 cases.
//!
//! Invariants: every session is READ ONLY; a table whose definition changed after the snapshot gives an error, never
//! a digest; a row that cannot be digested is an error, never left out.
//!
//! `table_sql` makes SQL of columns and of key ranges, `select` whole statements; `catalog` and
//! `reading` run them; `compare` and `locate` decide; `message` has the messages between the subcommand and the agents.
//! Does not: open snapshots, pause an applier, keep a lease (agent), iterate over tables and report (cli).

mod across_versions;
mod catalog;
mod compare;
mod error;
mod locate;
mod message;
mod reading;
mod select;

pub use crate::table_sql::column::Column;
pub use crate::table_sql::key::{DisplayRange, Key, Range, display_key};
pub use across_versions::fuzz_definition;
pub use compare::{ObjectDifference, Presence, compare, unseen};
pub use error::{Changed, no_position, unexpected};
pub use locate::{Difference, Reader, RowDifference, locate};
pub use message::{
    Ask, Catalog, Chunk, Held, Nothing, Object, ObjectKind, Refusal, Request, RowPrint, Rows,
    Snapshot, Table, TableName,
};
pub use reading::{Reading, settle};
