//! What a router reports to the coordinator.

use serde::{Deserialize, Serialize};

/// A router to the leader, once a view has `lists_routers`: [`RouterPorts`].
pub const ROUTER_PORTS: u8 = 71;

/// Where a router listens, as in its configuration, and whether it works.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default)]
pub struct RouterPorts {
    /// `router.listen`.
    pub listen: Option<String>,
    /// `router.http`.
    pub http: Option<String>,
    /// The member on its host.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub member: Option<plimsoll_node::cluster::MemberName>,
    /// Why a new client cannot write through it.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub problem: Option<String>,
    /// It answers every view, and clears this before it stops. So its silence is a failure.
    pub in_service: bool,
}
