//! The source role: binlog in, log and ACKs out.
//!
//! `role` starts one epoch after another, `epoch` stamps and ships transactions, and `acknowledge` sends
//! the ACK once a quorum has them. A promoted replica first applies its backlog (`drain`).
//! `enable_writes` makes the server writable, and `switchover` hands it to a successor.

pub(crate) mod acknowledge;
pub(crate) mod catch_up;
pub(crate) mod drain;
pub(crate) mod enable_writes;
pub(crate) mod epoch;
pub(crate) mod retry;
pub(crate) mod role;
pub(crate) mod shutdown;
pub(crate) mod switchover;
pub(crate) mod switchover_target;
pub(crate) mod visibility;
