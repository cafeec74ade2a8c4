//! What the agent and the coordinator tell each other, in every role.
//!
//! In: views of the cluster, cached on disk, and the list of timestamp servers. Out: this member's
//! registration, status, replication position and performance figures.

pub(crate) mod performance;
pub(crate) mod position;
pub(crate) mod timestamp_roster;
pub(crate) mod view_cache;
