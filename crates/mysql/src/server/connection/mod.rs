//! A SQL session, its state after the login, and what it may send to an external source.

pub mod external;
pub(super) mod row_stream;
pub(super) mod session;
pub mod session_state;
pub mod tunnel;
