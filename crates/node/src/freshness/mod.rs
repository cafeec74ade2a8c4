//! What agents tell routers, so that a read with a fresh replica asks nobody.
//!
//! In, at an agent: what its server shows, and at the source the name and the timestamp of each
//! transaction that the quorum has. Out: messages to each router that is connected (`schemas/wire.md`,
//! "Router messages"), and a router's questions to the shipper ([`Closings`]).
//!
//! `message` has the bytes; `names` the source's newest transactions by name; `closings` those who wait
//! for a timestamp that is taken from now on; `shown` what a server shows.
//!
//! Invariants: memory is bounded, whatever routers do ([`names::KEPT`], [`closings::WAITING_MAX`]); a
//! shipper never waits for a router.
//!
//! Does not: connect (the agent's `routers` serves, the router's `fleet` asks), or choose a server.

pub mod closings;
pub mod message;
pub mod names;
pub mod shown;

pub use closings::Closings;
pub use names::{Named, Names};
pub use shown::{Shown, Shows};

/// What an agent keeps for routers, shared by its parts. Cheap to clone.
#[derive(Debug, Clone, Default)]
pub struct Freshness {
    /// What this member's server shows.
    pub shown: Shown,
    /// The newest transactions of its epoch.
    pub names: Names,
    /// Who waits for its shipper to close a timestamp.
    pub closings: Closings,
}
