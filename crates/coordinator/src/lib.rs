//! Epochs, membership and the quorum rule, kept durably; the cluster's status for people and routers.
//!
//! In: registrations, reports and requests of agents (wire), requests of operators and routers (HTTP).
//! Out: grants and views to agents; status, routes and metrics. Each decision is the [`engine`]'s, a
//! pure state machine; its state is in the [`store`] before any answer that rests on it leaves.
//! Of several coordinators on one store one leads ([`seat`]); the others know who.
//! Invariants: I6, I16, epochs and the log's format in force only grow, and no grant is given twice. No
//! commit waits for this part: without a coordinator all goes on but new epochs, promotions and changes of
//! members. Does not: count votes of a running epoch (the shipper does), or log in to servers.

mod activity;
mod agents;
mod board;
mod core;
mod dashboard;
mod delays;
pub mod engine;
mod failover;
mod history;
mod http;
mod managed;
mod metrics;
mod picture;
mod recover;
mod routing;
mod run;
mod seat;
#[cfg(feature = "sim")]
#[doc(hidden)]
pub mod simulated;
mod status;
pub mod store;
mod throttle;
mod watching;

#[cfg(test)]
mod tests;

pub use failover::choose::{Candidate, lines as successor_lines};
pub use failover::forced::Outlook;
#[doc(hidden)]
pub use history::HistoryEvent;
#[doc(hidden)]
pub use http::openapi::describe;
#[doc(hidden)]
pub use managed::{
    CoordinatorState, CoordinatorStatus, SHARED_KEYS, etcd_is_installed, has_managed_store,
};
pub use recover::recover;
#[doc(hidden)]
pub use routing::DatabaseEngine;
pub use run::Coordinator;
pub use status::{
    ConsumerStatus, MemberStatus, ServerStatus, Status, TimestampServerStatus, TimestampStatus,
};
#[doc(hidden)]
pub use status::{Extras, MemberExtras, Mode};
