//! Decides where a command runs, and runs it there.

pub(super) mod places;
pub(super) mod admission;
pub(super) mod readers;
pub(super) mod reads;
pub(super) mod read_only;
pub(super) mod replication;
pub(super) mod release_probe;
pub(super) mod exchange;
pub(super) mod commits;
pub(super) mod attributes;
mod views;
