//! One epoch at the source: transactions are stamped, appended to the log and sent to the other members.

mod connection;
mod context;
mod membership;
pub(crate) mod run;
mod senders;
mod ship;
#[cfg(feature = "sim")]
pub(crate) mod simulation;
mod start;
mod timestamps;
