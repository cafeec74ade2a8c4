//! The timestamp service: unique times, ordered by real time, from N = 2M - 1 servers that never talk
//! to each other ("Timestamp as a Service, not an Oracle", PVLDB 17(5)).
//!
//! Server side, in: ticks. Out: runs of timestamps, never one above the durable limit. Client side, in:
//! `take(count)`. Out: a [`RunOfTimestamps`], the M-th smallest of the servers' answers, certified on
//! its last value: N - M + 1 servers are known to stand at or above it, if need be after a second round
//! that raises them. Who the servers are is a numbered [`Configuration`] of the coordinator; agents host
//! them, at their member port.
//!
//! Invariants: I10. The parts that it stands on, each found by the simulation if left out: the certify
//! step; the limit durable before any timestamp below it is issued; a restart above that limit; a change
//! of servers that first stops M of the old ones and then begins above them ([`Succession`]). Decisions
//! are in `server_core`, `client_core` and `configuration` [pure]; sockets, disk, clocks and retries
//! around them.
//!
//! A shipper stamps from `clock`, inside a range that `reservation` keeps ahead of it. The coordinator chooses who hosts a server.

mod client;
mod client_core;
mod clock;
mod configuration;
mod error;
mod link;
pub mod message;
mod panel;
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
pub use configuration::{
    Change, Configuration, Place, Replaced, Roster, Seat, Succession, TimestampState,
};
pub use error::{Backwards, SilentServer, Unavailable};
pub use message::Refusal;
pub use reservation::Reservation;
pub use run::RunOfTimestamps;
pub use server::Server;
pub use server::WallClock;

/// Timestamps of one run at most.
pub const RUN_COUNT_MAX: u32 = 1 << 16;

/// Unit tests and the simulation reserve few timestamps at a time, so that they often run out.
/// Decided at run time: the binary that the server tests start also has the `sim` feature.
fn uses_small_ranges() -> bool {
    #[cfg(feature = "sim")]
    if plimsoll_node::simulation::is_running() {
        return true;
    }
    cfg!(test)
}
