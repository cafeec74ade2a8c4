//! Cluster-wide switches and failover facts. Stored by the coordinator and sent with each view.

use std::collections::{BTreeMap, BTreeSet};

use plimsoll_node::cluster::MemberName;
use serde::{Deserialize, Serialize};

use super::{Commits, View};

/// Who flushes at COMMIT.
#[derive(
    Debug, Clone, Copy, Default, PartialEq, Eq, Serialize, Deserialize, schemars::JsonSchema,
)]
#[serde(rename_all = "snake_case")]
pub enum Durability {
    /// Each server, and the quorum.
    #[default]
    Local,
    /// Only the quorum has to.
    Quorum,
}

/// The `controls` object of a view and of the coordinator's store.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default)]
pub struct Controls {
    /// Observe mode: COMMITs do not wait for the quorum, and there is no automatic failover.
    pub observe: bool,
    /// The cluster has been in observe mode since it was created, so any semi-sync is the operator's own.
    pub never_protected: bool,
    /// The source is external (I31). The cluster then observes.
    #[serde(skip_serializing_if = "std::ops::Not::not")]
    pub external: bool,
    /// It has been, so the log may have rows without column names.
    #[serde(skip_serializing_if = "std::ops::Not::not")]
    pub was_external: bool,
    /// Counts `plimsoll protect on`. Each one enables semi-sync again if it was disabled by hand.
    pub protect_requests: u64,
    /// `plimsoll pause`: no automatic failover.
    pub paused: bool,
    /// `plimsoll durability`.
    pub durability: Durability,
    /// `plimsoll timestamp max-clock-skew`.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub max_clock_skew: Option<std::time::Duration>,
    /// The members whose servers may relax their flushes now.
    #[serde(skip_serializing_if = "BTreeSet::is_empty")]
    pub relaxed: BTreeSet<MemberName>,
    /// The member that is being promoted, if that takes a while and no other could take writes in its place.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub only_choice: Option<MemberName>,
    /// The last mark of `plimsoll release` that put the cluster into observe mode.
    pub released: Option<String>,
    /// The source, if its clients may have heard OK for transactions that the log lacks.
    pub unprotected: Option<(MemberName, Commits)>,
    /// The last source that has run without its binlog, and the epoch (I19).
    #[serde(skip_serializing_if = "Option::is_none")]
    pub binlog_gap: Option<(MemberName, u32)>,
    /// `host:port` of each member's server, so that it can be probed while its agent is down.
    pub servers: BTreeMap<MemberName, String>,
    /// Members declared lost with `coordinator recover --lost` that have not registered since.
    pub lost: BTreeSet<MemberName>,
    /// Whether the source runs the event scheduler, as last reported.
    pub event_scheduler: Option<bool>,
    /// `coordinator.listen` on each member's host, with `coordinator.managed_etcd`.
    #[serde(skip_serializing_if = "BTreeMap::is_empty")]
    pub coordinators: BTreeMap<MemberName, String>,
    /// At an agent: the source named by the view that these controls came with.
    #[serde(skip)]
    pub source: Option<MemberName>,
}

impl Controls {
    /// What is on record about the COMMITs at `source`.
    pub fn commits_at(&self, source: &MemberName) -> Commits {
        match &self.unprotected {
            Some((member, commits)) if member == source => *commits,
            _ => Commits::Protected,
        }
    }
}

/// The body of a view message.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct ViewMessage {
    #[serde(flatten)]
    pub view: View,
    #[serde(default)]
    pub controls: Controls,
    /// To an agent: how many reports have arrived on this connection.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub reports: Option<u64>,
    /// The command line connects as a router to learn this.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub coordinator_http: Option<String>,
    /// To a router: always true. One of 0.3.0 sends its ports only then.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub lists_routers: bool,
    /// To a router: clients can commit at the source.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub source_works: bool,
}

impl ViewMessage {
    /// For an agent.
    pub fn new(view: View, controls: Controls) -> ViewMessage {
        ViewMessage {
            view,
            controls,
            reports: None,
            coordinator_http: None,
            lists_routers: false,
            source_works: false,
        }
    }

    /// Also sets [`Controls::source`].
    pub fn decode(message: &plimsoll_node::wire::Message) -> Result<ViewMessage, String> {
        let mut body: ViewMessage = message.json().map_err(|error| error.to_string())?;
        body.controls.source = Some(body.view.source.clone());
        Ok(body)
    }
}
