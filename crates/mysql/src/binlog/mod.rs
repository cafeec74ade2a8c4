//! Decodes binlog events, and assembles them into transactions. Pure.
//!
//! From raw events (header, body, checksum) it decodes headers, control events, GTID sets, table maps and rows. The
//! [`Assembler`] yields whole transactions, with their events unchanged. `tail` does the networking, and `changes`
//! turns cells into typed values.
//!
//! Any input may be hostile. It causes errors but never a panic, and no allocation depends only on a length from the
//! wire. An event that is not understood stops the stream with its position, type code and name (I9). It is never
//! skipped with a warning.

mod assembly;
mod assembly_group;
pub mod commit;
mod chunk;
mod compressed;
pub mod context_events;
mod control;
mod digits;
mod error;
mod event;
mod format_description;
pub mod gap;
mod gtid_event;
pub mod gtid_set;
mod inverse;
mod kind;
pub(crate) mod number;
mod payload;
mod query;
mod query_role;
pub mod reader;
mod rebuild;
mod rows;
mod status_vars;
mod table_map;
mod xid;
#[cfg(test)]
pub(crate) mod tests;

pub(crate) use assembly::EVENT_MAX;
pub use assembly::{Assembled, Assembler, AssemblerOptions, PIECE_BYTES};
pub(crate) use chunk::take_chunk;
pub use chunk::{Opening, first_gtid};
pub use compressed::{expand_compressed, is_compressed};
pub(crate) use control::GtidList;
pub use control::{Heartbeat, Rotate, XaPrepare, Xid};
pub(crate) use digits::Digits;
pub use error::Error;
pub use event::build as build_event;
pub use event::{Checksum, Event, EventFlags, EventHeader, Events, begins_transaction, events};
pub use format_description::FormatDescription;
pub use gtid_event::{MariadbGtidEvent, MysqlGtidEvent};
pub use gtid_set::GtidState;
pub use gtid_set::{BadGtidSet, GtidSet, MariadbGtidList, MysqlGtidSet};
pub use inverse::inverse;
pub(crate) use inverse::inverse_of_row;
pub use kind::EventKind;
pub use payload::expand_payload;
pub(crate) use payload::{Payload, build_payload};
pub use query::QueryEvent;
pub use query_role::QueryRole;
pub(crate) use rebuild::statement_end;
pub use rebuild::with_rows;
pub(crate) use rows::decimal_len;
pub use rows::{Cell, Image, RowsEvent};
pub use status_vars::{QueryCharset, StatusVars};
pub(crate) use table_map::TableMetadata;
pub use table_map::{ColumnType, TableMap};
pub use xid::{xid_of_statement, xid_text};
