//! Decides what is committed. [pure]
//!
//! In: the quorum policies that the coordinator granted, and the positions that members report as flushed and applied.
//! Out: `commit_lsn`, and the LSN up to which the source's COMMITs may be acknowledged.
//!
//! Enforces I2 (only a record of the current epoch is counted) and the arithmetic of I6 (every commit quorum
//! intersects every fence). The same code runs in the coordinator and in the shipper, so that a commit never waits for
//! the coordinator.
//!
//! Does not send, wait or store anything.

pub mod explain;
pub mod read_index;
pub mod rule;
mod tracker;
pub mod weights;

pub use tracker::{Reported, Tracker};
