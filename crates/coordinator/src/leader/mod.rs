//! The election, and the leader's I/O: it stores the engine's decisions and carries out those of `failover`.
//!
//! `task` is the leader's event loop. `recovery` runs failovers and switchovers; `crate::recover` rebuilds the store.

pub(crate) mod election;
pub(crate) mod recorder;
mod recovery;
pub(crate) mod task;
pub(crate) mod term;
