//! Segment files: reads their headers and checked frames.
//!
//! A sealed segment never changes (`disk/map.rs` depends on that). `format/link.rs` checks the order of frames.

mod header;
mod source;

pub(crate) use header::{Before, MAGIC, Rewritten, SegmentHeader};
pub(crate) use source::{Segment, Source};
