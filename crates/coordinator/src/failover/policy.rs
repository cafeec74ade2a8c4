//! The coordinator's settings for failover.

use std::time::Duration;

use plimsoll_node::config::{CoordinatorConfig, Promote, StoreConfig};

#[derive(Debug, Clone)]
pub struct Policy {
    /// `promote = "auto"`.
    pub automatic: bool,
    /// After so long without a report, the members probe the source's server.
    pub silence: Duration,
    /// How long the source's agent may be down while its server answers.
    pub agent_grace: Duration,
    /// The shortest time between two promotions.
    pub pause: Duration,
    /// Switch over from a working source to a much faster server.
    pub rebalance: bool,
    /// Replace a source whose commits take seconds.
    pub replace_slow_source: bool,
    /// `coordinator.listen`, if no other coordinator can take over.
    pub sole_coordinator: Option<String>,
}

impl Policy {
    pub fn of(config: &CoordinatorConfig) -> Policy {
        let is_sole =
            matches!(config.store, StoreConfig::Folder(_)) && config.managed_etcd.is_none();
        Policy {
            automatic: config.promote == Promote::Auto,
            silence: config.silence,
            agent_grace: config.agent_grace,
            pause: config.promote_pause,
            rebalance: config.rebalance,
            replace_slow_source: config.replace_slow_source,
            sole_coordinator: is_sole.then(|| config.listen.clone()),
        }
    }
}

#[cfg(test)]
impl Default for Policy {
    fn default() -> Policy {
        Policy {
            automatic: true,
            silence: Duration::from_millis(600),
            agent_grace: Duration::from_secs(10),
            pause: Duration::from_secs(5),
            rebalance: false,
            replace_slow_source: false,
            sole_coordinator: None,
        }
    }
}
