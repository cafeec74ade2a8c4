//! Segment files: reads their headers and checked frames.
//!
//! A sealed segment never changes (`disk/map.rs` depends on that). `format/link.rs` checks the order of frames.

mod header;
mod source;

pub(crate) use header::{
    Before, FIRST_VERSION, LAST_VERSION, MAGIC, REWRITTEN_VERSION, Rewritten, SegmentHeader,
    WAL_VERSION,
};
pub(crate) use source::Source;
