//! The election, and the leader's I/O: it stores the engine's decisions and carries out those of `failover`.
//!
//! `task` is the leader's event loop. `change_source` runs failovers and switchovers.

mod change_source;
pub(crate) mod election;
pub(crate) mod recorder;
pub(crate) mod task;
pub(crate) mod term;
