//! When a COMMIT returns, and the timestamps and tokens that it gets.

pub mod blocked_logins;
pub mod clocks;
pub mod dead_mans_switch;
pub mod members;
pub mod placeholder;
pub mod protection;
pub mod shutdown;
pub mod tokens;
pub mod waits;
