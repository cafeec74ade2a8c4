//! etcd's membership API, for an etcd that the coordinators run themselves.

use serde::de::IgnoredAny;
use serde::{Deserialize, Serialize};
use serde_json::{Value, json};

use super::{Error, EtcdStore};

/// A node, as etcd lists it.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default)]
pub(crate) struct EtcdMember {
    #[serde(rename = "ID")]
    pub id: String,
    /// Empty until the node has started.
    pub name: String,
    #[serde(rename = "peerURLs")]
    pub urls: Vec<String>,
    #[serde(rename = "isLearner")]
    pub learner: bool,
}

#[derive(Deserialize)]
struct Members {
    members: Vec<EtcdMember>,
}

#[derive(Deserialize)]
struct NodeStatus {
    /// Absent during an election.
    leader: Option<String>,
}

impl EtcdStore {
    /// Succeeds if the node is a voter and has a quorum.
    pub(crate) async fn check_quorum(&self) -> Result<(), Error> {
        self.read("reach a quorum", &self.keys.leader).await.map(drop)
    }

    /// Ordered by id.
    pub(crate) async fn members(&self) -> Result<Vec<EtcdMember>, Error> {
        let asked = self.gateway.ask("list its nodes", "/cluster/member/list", json!({}));
        let Members { mut members } = asked.await?;
        members.sort_by(|one, other| one.id.cmp(&other.id));
        Ok(members)
    }

    /// Those of `nodes` to which the node that this store asks has a working connection.
    pub(crate) async fn connected(&self, mut nodes: Vec<EtcdMember>) -> Vec<EtcdMember> {
        let metrics = self.gateway.metrics().await.unwrap_or_default();
        let peers =
            || metrics.lines().filter(|line| line.starts_with("etcd_network_active_peers{"));
        nodes.retain(|node| {
            let active = node.id.parse::<u64>().map(|id| format!("Remote=\"{id:x}\"}} 1"));
            active.is_ok_and(|end| peers().any(|line| line.ends_with(&end)))
        });
        nodes
    }

    pub(crate) async fn add_learner(&self, url: &str) -> Result<(), Error> {
        let body = json!({"peerURLs": [url], "isLearner": true});
        self.order("add a node", "/cluster/member/add", body).await
    }

    /// etcd refuses this until the learner has caught up.
    pub(crate) async fn promote(&self, id: &str) -> Result<(), Error> {
        self.order("promote a learner", "/cluster/member/promote", json!({"ID": id})).await
    }

    pub(crate) async fn remove(&self, id: &str) -> Result<(), Error> {
        self.order("remove a node", "/cluster/member/remove", json!({"ID": id})).await
    }

    /// Makes the node `to` etcd's leader, if the node `own`, which this store asks, is that now.
    pub(crate) async fn pass_leadership(&self, own: &str, to: &str) -> Result<(), Error> {
        let doing = "move its leadership";
        let status: NodeStatus = self.gateway.ask(doing, "/maintenance/status", json!({})).await?;
        if status.leader.as_deref() != Some(own) {
            return Ok(());
        }
        self.order(doing, "/maintenance/transfer-leadership", json!({"targetID": to})).await
    }

    async fn order(
        &self,
        doing: &'static str,
        path: &'static str,
        body: Value,
    ) -> Result<(), Error> {
        self.gateway.ask::<IgnoredAny>(doing, path, body).await.map(drop)
    }
}
