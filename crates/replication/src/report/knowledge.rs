//! The cluster's monotonic counters. A copy in which any of them is lower is outdated [pure].
//!
//! An agent rejects a view that is older than an earlier one, and sends its knowledge to the coordinator. A
//! coordinator whose store is older than an agent's knowledge grants nothing and sends no views.

use plimsoll_node::cluster::{QuorumConfig, Shipper};
use serde::{Deserialize, Serialize};
use wal::ClusterId;

use crate::timestamp::Succession;

/// Each field is compared separately: a restored store that has granted again has the greater epoch but the older
/// policy.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
pub struct Knowledge {
    /// Of this cluster. Nothing is compared with another one's.
    pub cluster: ClusterId,
    /// The last grant.
    pub shipper: Option<Shipper>,
    /// Generations of the active configuration and of the newest one. They are equal unless a change is in progress; 0
    /// means none yet.
    pub generations: [u64; 2],
    /// The same of the timestamp servers' configurations.
    pub timestamps: [u64; 2],
}

impl Knowledge {
    /// Nothing but the cluster, and perhaps a grant.
    pub fn of_grant(cluster: ClusterId, shipper: Option<Shipper>) -> Knowledge {
        Knowledge { cluster, shipper, generations: [0; 2], timestamps: [0; 2] }
    }

    /// `configs`: what a shipper commits under.
    pub fn new<'a>(
        cluster: ClusterId,
        shipper: Option<Shipper>,
        configs: impl IntoIterator<Item = &'a QuorumConfig>,
        timestamps: &Succession,
    ) -> Knowledge {
        let mut generations = configs.into_iter().map(|config| config.generation);
        let first = generations.next().unwrap_or(0);
        let in_force = timestamps.in_force.as_ref().map_or(0, |now| now.number);
        let newest = timestamps.change.as_ref().map_or(in_force, |change| change.number);
        let generations = [first, generations.last().unwrap_or(first)];
        Knowledge { cluster, shipper, generations, timestamps: [in_force, newest] }
    }

    /// Merges both. If they are of different clusters, returns `self`.
    #[must_use]
    pub fn and(self, other: &Knowledge) -> Knowledge {
        if self.cluster != other.cluster {
            return self;
        }
        let greater = |one: [u64; 2], two: [u64; 2]| [one[0].max(two[0]), one[1].max(two[1])];
        let epoch = |shipper: &Shipper| shipper.epoch;
        Knowledge {
            cluster: self.cluster,
            shipper: other.shipper.into_iter().chain(self.shipper).max_by_key(epoch),
            generations: greater(self.generations, other.generations),
            timestamps: greater(self.timestamps, other.timestamps),
        }
    }

    /// Describes what `self` knows and `store` lacks, if anything.
    pub fn beyond(&self, store: &Knowledge) -> Option<String> {
        if self.cluster != store.cluster {
            return None;
        }
        let newer = |one: [u64; 2], two: [u64; 2]| one[0] > two[0] || one[1] > two[1];
        match (self.shipper, store.shipper) {
            (Some(known), Some(other)) if known.epoch == other.epoch && known != other => {
                return Some(format!("another grant of epoch {}", known.epoch));
            }
            (Some(known), other) if Some(known.epoch) > other.map(|other| other.epoch) => {
                return Some(format!("epoch {}", known.epoch));
            }
            _ => {}
        }
        if newer(self.generations, store.generations) {
            return Some(format!("generation {} of the quorum configuration", self.generations[1]));
        }
        newer(self.timestamps, store.timestamps)
            .then(|| format!("configuration {} of the timestamp servers", self.timestamps[1]))
    }
}

#[cfg(test)]
mod tests {
    use wal::Epoch;

    use super::*;
    use plimsoll_node::cluster::GrantId;

    #[test]
    fn each_part_is_compared_by_itself() {
        let cluster = ClusterId::from_bytes([1; 16]);
        let shipper =
            |epoch, grant| Shipper { epoch: Epoch::new(epoch).unwrap(), grant: GrantId(grant) };
        let known = Knowledge {
            cluster,
            shipper: Some(shipper(5, 1)),
            generations: [2, 3],
            timestamps: [1, 1],
        };
        assert_eq!(known.beyond(&known), None);
        let told = |other: Knowledge| known.beyond(&other).unwrap_or_default();
        let later = Some(shipper(6, 2));
        assert_eq!(told(Knowledge { shipper: later, ..known }), "");
        for (other, lacks) in [
            (Knowledge { shipper: Some(shipper(4, 1)), ..known }, "epoch 5"),
            (Knowledge { shipper: None, ..known }, "epoch 5"),
            (Knowledge { shipper: Some(shipper(5, 2)), ..known }, "another grant of epoch 5"),
            (
                Knowledge { shipper: later, generations: [2, 2], ..known },
                "generation 3 of the quorum",
            ),
            (
                Knowledge { shipper: later, generations: [1, 3], ..known },
                "generation 3 of the quorum",
            ),
            (Knowledge { shipper: later, timestamps: [0, 1], ..known }, "configuration 1 of the"),
        ] {
            assert!(told(other).starts_with(lacks), "{other:?}");
            assert_eq!(known.beyond(&known.and(&other)), None, "together they lack nothing");
        }
        let other = Knowledge::of_grant(ClusterId::from_bytes([2; 16]), None);
        assert_eq!(told(other), "");
        assert_eq!(known.and(&other), known);
    }
}
