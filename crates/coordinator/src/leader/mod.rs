//! The election, and the leader's I/O: it stores the engine's decisions and carries out those of `failover`.

pub(crate) mod election;
pub(crate) mod recorder;
mod recovery;
pub(crate) mod task;
pub(crate) mod term;
