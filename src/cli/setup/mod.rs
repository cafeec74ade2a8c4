//! `plimsoll init`, `join`, `leave`, `cutover` and `coordinator enable`. Their steps are in `crate::setup`.

pub(crate) mod cutover;
pub(crate) mod enable_coordinator;
pub(crate) mod init;
pub(crate) mod join;
pub(crate) mod leave;
