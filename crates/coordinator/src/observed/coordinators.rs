//! The state of each host's coordinator, with `coordinator.managed_etcd`.

use plimsoll_node::cluster::MemberName;
use schemars::JsonSchema;
use serde::{Deserialize, Serialize};

/// The coordinator on a member's host.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
pub struct CoordinatorStatus {
    /// The member.
    pub member: MemberName,
    /// Where agents and routers reach the coordinator.
    pub listen: String,
    /// Its `coordinator.http`; `null` while it is down.
    #[serde(default)]
    pub http: Option<String>,
    /// What it does.
    pub state: CoordinatorState,
}

/// What a coordinator does.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(rename_all = "snake_case")]
pub enum CoordinatorState {
    /// It makes the decisions.
    Leader,
    /// It has a copy of the store, and can lead.
    Standby,
    /// Its etcd node is catching up, or does not run.
    Starting,
    /// It gets an etcd node when one is needed.
    Spare,
    /// Its host lacks the etcd program.
    NoEtcd,
    /// It does not answer.
    Down,
}

impl CoordinatorState {
    /// Whether it leads, or could take over.
    pub fn can_lead(self) -> bool {
        matches!(self, CoordinatorState::Leader | CoordinatorState::Standby)
    }
}
