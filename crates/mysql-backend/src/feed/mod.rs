//! The change feed: committed changes in LSN order, from a place on, for ever.
//!
//! In: this member's log, what of it is visible (I4), the archive of what it has let go, where to begin. Out: chunks of lines
//! (`schemas/change.md`), through a bounded channel.
//!
//! Any member serves any consumer: all have the same log, and a named consumer's place is kept at the
//! coordinator (`coordinator/engine/consumer.rs`), not here. So it survives every agent, needs no
//! election of its own, and says with one value what all logs must keep (`View::lowest_needed`).
//! The price is that opening a feed and acknowledging need a coordinator; a feed that is open goes on
//! without.
//!
//! Exactly once: a feed begins right behind what was acknowledged, transactions are whole, in order,
//! each once. What a consumer got and did not acknowledge comes again after a crash; its `lsn` and
//! `index` are the same then.
//!
//! Invariants: nothing above what is visible (I4), so nothing that an adoption could cut; memory is
//! bounded by a record, a line and a few chunks; a feed whose reader takes nothing ends.
//!
//! Does not: keep places, speak HTTP, or hold the log (that is retention's, by `View::lowest_needed`).

mod cascades;
mod committed;
mod ddl_warnings;
mod definitions;
mod error;
mod excluded;
mod line;
mod monitor;
mod past;
mod numbered;
mod pattern;
mod pieces;
mod reading;
mod select;
mod shape;
pub mod snapshot;
pub mod sql;
mod unmatched;
mod warning;
mod xa;

pub use committed::{Committed, Step};
pub use definitions::{Answer, Ask, Definitions, Question, Tracked};
pub use error::Error;
pub use excluded::ExcludedColumns;
pub use past::{Older, Past};
pub use pattern::matches;
pub use pieces::chunked_changes;
pub use pieces::{ChunkBuffer, pieces};
pub use reading::Marks;
pub use reading::{Feed, Feeds, Language};
pub use select::{BadTables, Tables};
pub use shape::Shape;
pub use unmatched::Filters;
pub use warning::Warning;
pub use xa::Unfinished;
pub(crate) use xa::dialect_at;
