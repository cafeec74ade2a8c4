//! Decides where a command runs, and runs it there.

mod admission;
pub(super) mod read_only;
mod readers;
pub(super) mod reads;
mod replication;
mod send;
mod source;
mod views;
