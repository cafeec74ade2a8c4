//! The change feed: an endless stream of committed changes in LSN order, from a given position.
//!
//! In: this member's log, its visible LSN (I4), the archive of purged records, the start position. Out: chunks of
//! lines (`schemas/change.md`), through a bounded channel.
//!
//! `records` reads the log, `committed` makes transactions of it, and `encoder` writes their lines to an `out`. `reading`
//! is the loop around them that waits for new records.
//!
//! Any member can serve any consumer: all have the same log, and the coordinator stores a named consumer's offset.
//! So the offset survives the loss of any agent, needs no election of its own,
//! and gives one retention bound for all logs (`View::lowest_needed`). In return, opening a feed and acknowledging
//! need a coordinator. An open feed continues without one.
//!
//! Exactly once: a feed starts after the last acknowledged transaction, and sends each transaction once, whole and in
//! order. Changes that a consumer received but did not acknowledge are sent again after a crash, with the same `lsn`
//! and `index`.
//!
//! Invariants: nothing above the visible LSN is sent (I4), so nothing that a new epoch could truncate; memory is
//! bounded by a record and a few chunks.
//!
//! Does not: store offsets, serve HTTP, or retain the log (retention does, by `View::lowest_needed`).

pub mod binlog_start;
mod cascades;
mod catch_up;
mod children;
mod column_list;
mod committed;
pub mod comparison;
mod cursor;
mod ddl_warnings;
mod declared;
mod definitions;
mod described;
mod encoder;
mod error;
mod exposure;
mod feeds;
pub mod foreign_keys;
mod generated;
mod hash;
mod labels;
mod line;
mod literals;
mod masks;
mod monitor;
mod out;
mod past;
mod numbered;
mod pattern;
mod pieces;
mod reach;
mod reading;
mod records;
pub mod search;
mod select;
mod shape;
mod shaping;
pub mod snapshot;
pub mod sql;
pub mod topics;
pub mod undo;
mod unmatched;
mod warning;
mod xa;
pub mod xa_branches;

pub use column_list::ColumnList;
pub use committed::{Committed, Step};
pub use definitions::{
    Answer, Ask, Checker, Comparison, Definitions, HIDDEN_OBJECTS, Question, Tracked,
    add_known_labels, await_definitions, is_partial, missing_generated, redefined_in_backlog,
    to_records,
};
pub use encoder::{Content, Encoder};
pub use error::Error;
pub use exposure::Columns;
pub use feeds::{Feed, Feeds};
pub use hash::HashKey;
pub use line::Language;
pub use masks::{Mask, Masks, filters_text};
pub use out::Out;
pub use past::{Older, Past};
pub use pattern::matches;
pub use reading::Marks;
pub use select::{Tables, original_names};
pub use shape::Shape;
pub use unmatched::Filters;
pub use warning::Warning;
pub use xa::Unfinished;
pub(crate) use xa::dialect_at;
