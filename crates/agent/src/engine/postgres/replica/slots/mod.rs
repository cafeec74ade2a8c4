//! Keeps copies of the source's logical slots on a standby, and finds slots that a former primary has left (I23).
//!
//! `plan` decides and `sync` acts, with a `template` slot from which copies are made. `import` copies older slots while the
//! server is stopped. `missing` says what a promotion would lose.

pub(super) mod import;
pub(crate) mod missing;
mod plan;
pub(crate) mod sync;
mod template;
