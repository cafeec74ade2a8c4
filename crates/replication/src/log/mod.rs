//! A member's local copy of the log, owned by one thread.
//!
//! In: appends of whole frames and requests for promises, from this agent's shipper or from the
//! network. Out: [`Progress`] (written, flushed, matched, visible), and readers.
//!
//! The thread owns the log and the promise, and handles requests in order: it writes all queued frames, fsyncs once,
//! and publishes its progress. So a group of frames shares one fsync, and no report can overtake a promise (I5).
//! Enforces I4, I5, I13 (truncation in a new epoch) and I15, as [`Gate`] decides.
//!
//! Does not know the quorum, the network or the source; does not decide what is committed.

mod append;
pub mod commit_mark;
pub mod commit_point;
mod error;
mod gate;
mod handle;
pub mod history;
pub mod promise;
pub mod reserve;
mod service;

#[cfg(feature = "sim")]
#[allow(clippy::unwrap_used)]
pub mod fixtures;
#[cfg(test)]
mod tests;

pub use error::Error;
pub use gate::{Gate, Refusal};
pub use handle::{Append, LogHandle, LogState, Progress};
pub use promise::PromiseFile;
pub use service::LogService;
