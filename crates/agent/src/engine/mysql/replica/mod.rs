//! A MySQL or MariaDB server as a replica.
//!
//! `role` runs the applier, and calls `repair` when the applier stops with an error or the server lacks tables.
//! `promotion_check`, `readiness` and `blocked` check whether the server could take over as the source.

mod blocked;
mod left_readers;
mod load;
mod promotion_check;
pub(crate) mod readiness;
mod repair;
pub(crate) mod role;
