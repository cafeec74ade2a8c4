//! A SQL session, its state after the login, and what it may send to an external source.

mod admission;
pub(super) mod session;
pub mod session_state;
pub mod tunnel;
pub(super) mod variables;
