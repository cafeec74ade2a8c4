//! The state that agents push to routers, so that a read on a fresh replica needs no extra round trip.
//!
//! An agent records what is visible on its server. The source's agent also records the GTID and timestamp of each
//! transaction. Both go to each connected router (`schemas/wire.md`, "Router messages"). Routers' requests reach the
//! shipper through [`Closings`].
//!
//! `message` has the encoding, `names` the source's latest GTIDs, `closings` the requests for a closed timestamp, and
//! `visibility` the server's visible timestamps. The connections are in the agent's `routers` and the router's `fleet`.
//!
//! Memory is bounded whatever routers do ([`names::KEPT`], [`closings::WAITING_MAX`]), and a shipper never waits for a
//! router.

pub mod closings;
pub mod message;
pub mod names;
pub mod visibility;

pub(crate) use closings::Closings;
pub use names::{Named, Names};
pub use visibility::{Visibility, VisiblePoint};

/// What an agent keeps for routers, shared by its parts. Cheap to clone.
#[derive(Debug, Clone, Default)]
pub struct Freshness {
    /// What is visible on this member's server.
    pub visibility: Visibility,
    /// The newest transactions of its epoch.
    pub names: Names,
    /// Requests for the shipper to close a timestamp.
    pub closings: Closings,
}
