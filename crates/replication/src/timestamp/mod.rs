//! The timestamp service: unique times, ordered by real time, from N = 2M - 1 servers that never talk
//! to each other ("Timestamp as a Service, not an Oracle", PVLDB 17(5)).
//!
//! A server answers ticks with runs of timestamps, never above its durable limit. A client's `take(count)` returns a
//! [`RunOfTimestamps`]: the M-th smallest of the servers' answers, certified on its last value. That means that
//! N - M + 1 servers are known to be at or above it, if necessary after a second round that raises them. The coordinator
//! lists the servers in a numbered [`Configuration`]. Agents host them on their member port.
//!
//! Invariant: I10. It depends on these steps, and the simulation detects the omission of each: certifying; making the
//! limit durable before issuing any timestamp below it; restarting above that limit; and changing servers by first
//! stopping M of the old ones and then starting above them ([`Succession`]). The decisions are in `server_core`,
//! `client_core` and `configuration` [pure]; the other modules add sockets, disk, clocks and retries.
//!
//! A shipper stamps from `clock`, inside a range that `reservation` keeps ahead of it. The coordinator chooses who hosts a server.

mod client;
mod client_core;
mod clock;
mod configuration;
mod error;
mod link;
pub mod message;
mod reservation;
mod run;
mod server;
mod server_core;
mod state;

#[cfg(test)]
mod sim;
#[cfg(test)]
mod tests;

pub use client::TimestampClient;
pub(crate) use configuration::ServerLocation;
pub use configuration::{
    Change, Configuration, Replaced, Roster, ServerEntry, Succession, TimestampState,
};
pub(crate) use error::SilentServer;
pub use error::{Backwards, Unavailable};
pub use message::Refusal;
pub use reservation::Reservation;
pub use run::RunOfTimestamps;
pub use server::Server;
pub use server::WallClock;

/// The maximum number of timestamps in one run.
pub(crate) const RUN_COUNT_MAX: u32 = 1 << 16;

/// Unit tests and the simulation reserve few timestamps at a time, so that they often run out.
/// Decided at run time: the binary that the server tests start also has the `sim` feature.
fn uses_small_ranges() -> bool {
    #[cfg(feature = "sim")]
    if plimsoll_node::simulation::is_running() {
        return true;
    }
    cfg!(test)
}
