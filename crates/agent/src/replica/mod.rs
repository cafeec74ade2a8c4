//! The replica role: applies the committed log to the local server, and checks that it could be promoted.

pub(crate) mod blocked;
pub(crate) mod pause;
pub(crate) mod promotion_check;
pub(crate) mod role;
