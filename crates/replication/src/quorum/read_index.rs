//! When the last shipped transaction covers everything committed, as with Raft's read index (I11). [pure]
//!
//! It does unless a newer epoch exists. That would need a fence, which intersects every commit quorum (I6). So it is
//! enough that a commit quorum still keeps its promise to the shipper. The index and each promise must be read after the
//! strong read began, in any order.
//!
//! `plimsoll promote --force` needs no fence. So a majority of the members must keep it too.

use plimsoll_node::cluster::{MemberName, QuorumConfig, Shipper, Voter};
use serde::{Deserialize, Serialize};
use wal::Timestamp;

use super::rule;

/// A shipper's read index, not yet confirmed by a quorum.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct ReadIndex {
    /// The bits of the last shipped transaction's timestamp.
    pub timestamp: u64,
    pub shipper: Shipper,
    pub configs: Vec<QuorumConfig>,
    /// Members that may have lost a part of their log, and with it a promise (I16).
    pub excluded: Vec<MemberName>,
}

/// An agent's answer to a router: `schemas/wire.md`, kind 109.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct Vote {
    /// The number of the request.
    pub number: u64,
    pub voter: Voter,
    pub promised: Option<Shipper>,
    /// From a source that can give one.
    pub index: Option<ReadIndex>,
}

impl ReadIndex {
    /// The timestamp, if enough members have said that they keep their promise.
    pub fn confirmed_by(&self, keeps_promise: impl Fn(&Voter) -> bool) -> Option<Timestamp> {
        let counts = |voter: &Voter| keeps_promise(voter) && !self.excluded.contains(&voter.member);
        let is_quorum = |config: &QuorumConfig| {
            let count = config.voters.iter().filter(|voter| counts(voter)).count();
            rule::commits(config, counts) && 2 * count > config.voters.len()
        };
        let is_confirmed = !self.configs.is_empty() && self.configs.iter().all(is_quorum);
        Timestamp::from_bits(self.timestamp).filter(|_| is_confirmed)
    }

    /// The same, for the answers to one round of a router's questions.
    pub fn confirmed_in(votes: &[Vote]) -> Option<Timestamp> {
        votes.iter().filter_map(|vote| vote.index.as_ref()).find_map(|index| {
            let keeps = |vote: &Vote| vote.promised == Some(index.shipper);
            index.confirmed_by(|voter| votes.iter().any(|vote| vote.voter == *voter && keeps(vote)))
        })
    }
}

#[cfg(test)]
mod tests {
    use plimsoll_node::cluster::{GrantId, QuorumPolicy};
    use wal::{Epoch, Incarnation};

    use super::*;

    fn voter(name: u8, life: u8) -> Voter {
        let member = MemberName::new(format!("s{name}")).unwrap();
        Voter { member, incarnation: Incarnation::from_bytes([life; 16]) }
    }

    #[test]
    fn only_voters_that_keep_this_promise_confirm() {
        let shipper = |epoch| Shipper { epoch: Epoch::new(epoch).unwrap(), grant: GrantId(1) };
        for (k, other, epoch, is_confirmed) in [
            (2, voter(2, 1), 1, true),
            (3, voter(2, 1), 1, false),
            (2, voter(2, 1), 2, false),
            // The source alone is a commit quorum, but no majority.
            (1, voter(2, 1), 2, false),
            // A wiped log, and an excluded member.
            (2, voter(2, 9), 1, false),
            (2, voter(3, 1), 1, false),
        ] {
            let voters = [1, 2, 3].map(|name| voter(name, 1)).into();
            let configs =
                vec![QuorumConfig { generation: 1, rule: QuorumPolicy::Any { k }, voters }];
            let index = ReadIndex {
                timestamp: 7,
                shipper: shipper(1),
                configs,
                excluded: vec![voter(3, 1).member],
            };
            let votes = [
                Vote { number: 1, voter: other, promised: Some(shipper(epoch)), index: None },
                Vote {
                    number: 1,
                    voter: voter(1, 1),
                    promised: Some(shipper(1)),
                    index: Some(index),
                },
            ];
            assert_eq!(ReadIndex::confirmed_in(&votes).is_some(), is_confirmed, "{votes:?}");
        }
    }
}
