//! The single writer: opening, appends, truncation, retention and repair.

pub(crate) mod log;
pub(crate) mod recompress;
pub(crate) mod remove;
pub(crate) mod repair;
pub(crate) mod truncate;
pub(crate) mod zero_ahead;
