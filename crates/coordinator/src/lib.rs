//! Epochs, membership and the quorum rule, kept durably; the cluster's status for people and routers.
//!
//! In: registrations, reports and requests of agents (wire), requests of operators and routers (HTTP).
//! Out: grants and views to agents; status, routes and metrics. Each decision is the [`engine`]'s, a
//! pure state machine; its state is in the [`store`] before any answer that rests on it leaves.
//! Of several coordinators on one store one leads ([`leader`]); the others know who.
//! Invariants: I6, I16, epochs and the log's format in force only grow, and no grant is given twice. No
//! commit waits for this part: without a coordinator all goes on but new epochs, promotions and changes of
//! members. Does not: count votes of a running epoch (the shipper does), or log in to servers.

mod api;
mod dashboard;
mod database_engine;
mod leader;
mod observed;
pub mod engine;
mod failover;
mod history;
mod managed;
mod recover;
mod run;
#[cfg(feature = "sim")]
pub mod simulated;
mod status;
pub mod store;

#[cfg(test)]
mod tests;

pub use api::http::{bodies, describe};
pub use database_engine::DatabaseEngine;
pub use failover::choose::{Candidate, lines as successor_lines};
pub use failover::forced::Outlook;
pub use history::HistoryEvent;
pub use managed::{SHARED_KEYS, etcd_is_installed, has_managed_store};
pub use observed::coordinators::{CoordinatorState, CoordinatorStatus};
pub use recover::recover;
pub use run::Coordinator;
pub use status::{
    ConsumerStatus, MemberStatus, ServerStatus, Status, TimestampServerStatus, TimestampStatus,
};
pub use status::{Mode, Voting};
