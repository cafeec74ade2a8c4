//! The timestamp servers, as status shows them.

use plimsoll_replication::timestamp::ServerEntry;
use schemars::JsonSchema;
use serde::{Deserialize, Serialize};
use tokio::time::Instant;

use crate::observed::reports::Reports;
use crate::observed::snapshot::Snapshot;

/// The state of the timestamp service.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
pub struct TimestampStatus {
    /// Number of the active configuration; `null` until every member has registered once.
    pub configuration: Option<u64>,
    /// Number of the next configuration; `null` while no change is in progress.
    pub next: Option<u64>,
    /// Members whose timestamp servers have yet to stop serving the old configuration.
    pub waiting_for: Vec<String>,
    /// How many of the servers must answer.
    pub needed: usize,
    /// The active timestamp servers.
    pub servers: Vec<TimestampServerStatus>,
}

/// One timestamp server.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
pub struct TimestampServerStatus {
    /// The member whose agent hosts it.
    pub member: String,
    /// The server's id.
    pub id: u8,
    /// `serves`, `away` (its agent is not connected), or `lost` (it has lost its state).
    pub state: String,
}

pub(super) fn status(snapshot: &Snapshot, reports: &Reports, now: Instant) -> TimestampStatus {
    let succession = &snapshot.state.timestamps;
    let Some(in_force) = &succession.in_force else { return TimestampStatus::default() };
    let state = |server: &ServerEntry| {
        let live = reports.member(&server.member).is_some_and(|entry| entry.live(now));
        match snapshot.has_lost_state(server) {
            true => "lost",
            false if live => "serves",
            false => "away",
        }
    };
    let to_status = |server: &ServerEntry| TimestampServerStatus {
        member: server.member.to_string(),
        id: server.id,
        state: state(server).to_owned(),
    };
    let made_way = |server: &&ServerEntry| {
        let change = succession.change.as_ref();
        change.is_none_or(|change| {
            change.made_way.iter().any(|known| known.instance == server.instance)
        })
    };
    let waits = in_force
        .servers
        .iter()
        .filter(|server| !made_way(server) && !snapshot.has_lost_state(server));
    TimestampStatus {
        configuration: Some(in_force.number),
        next: succession.change.as_ref().map(|change| change.number),
        waiting_for: waits.map(|server| server.member.to_string()).collect(),
        needed: in_force.needed(),
        servers: in_force.servers.iter().map(to_status).collect(),
    }
}
