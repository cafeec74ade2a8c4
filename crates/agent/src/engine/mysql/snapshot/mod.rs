//! Reads a snapshot of this member's server at a known LSN, as the source or as a replica (I21).
//!
//! `position` opens the snapshot, for every purpose. `open` then reads the catalog. `copy` reads the rows, and checks
//! in the log that no DDL or non-transactional write came between (also `unlogged`). `donor` sends both to a member
//! that is being seeded, or to a PostgreSQL replica, which may also ask for an `answer`. `verify` keeps the snapshots
//! of `plimsoll verify` at one LSN, under a `lease`.

mod answer;
pub(crate) mod copy;
pub(crate) mod donor;
pub(crate) mod lease;
pub(crate) mod open;
pub(crate) mod position;
mod unlogged;
pub(crate) mod verify;

use std::sync::Arc;

use plimsoll_node::config::AgentConfig;
use plimsoll_replication::log::LogHandle;

use self::lease::Verifications;
use super::eligibility::handle::Eligibility;
use crate::replica::pause::Hold;
use crate::state::{AppliedWatch, CatchUp, Shared};

/// The handles that this folder uses.
#[derive(Clone)]
pub(crate) struct SnapshotParts {
    pub config: Arc<AgentConfig>,
    pub log: LogHandle,
    pub shared: Shared,
    pub applied: AppliedWatch,
    pub catch_up: CatchUp,
    pub hold: Hold,
    pub verifications: Verifications,
    pub eligibility: Eligibility,
    pub busy_tables: super::busy_tables::BusyTables,
}
