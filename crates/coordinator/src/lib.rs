//! Stores epochs, membership and the quorum policy, and serves the cluster's status.
//!
//! Agents send registrations, reports and requests over the wire protocol, and get grants and views.
//! Operators and routers get status, routes and metrics over HTTP. The [`engine`], a pure state machine,
//! makes each decision, and its state is in the [`store`] before any answer that depends on it. Of several
//! coordinators on one store, one leads ([`leader`]) and the others redirect to it.
//!
//! Invariants: I6, I16, epochs and the active log format only grow, and no grant is given twice. No commit
//! waits for a coordinator: without one, only new epochs, promotions and membership changes stop. It does not
//! count the votes of a running epoch (the shipper does), and does not log in to servers.
//!
//! A failover starts at `Core::watch` in `leader::change_source`. It calls `Failover::check`, which detects the failure and
//! picks the successor, and `Engine::succeed` stores the new source. That member's agent sees the new view, asks for
//! an epoch (`Engine::grant`), and fences the old source. `Engine::opened` records that the new source is writable.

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
pub use failover::choose::{Candidate, lines as successor_lines};
pub use failover::forced::Outlook;
pub use history::HistoryEvent;
pub use managed::{SHARED_KEYS, etcd_is_installed, has_managed_store};
pub use observed::coordinators::CoordinatorState;
pub use recover::recover;
pub use run::Coordinator;
pub use status::{
    ConsumerStatus, MemberStatus, ServerStatus, Status, TimestampServerStatus, TimestampStatus,
};
pub use status::{Mode, Voting};
