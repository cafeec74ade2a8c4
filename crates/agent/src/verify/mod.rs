//! The agent's side of `plimsoll verify`: snapshots of the source and the replicas at the same LSN.

pub(crate) mod snapshot;
