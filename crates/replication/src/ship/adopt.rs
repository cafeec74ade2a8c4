//! Chooses the log that a new epoch starts from. [pure]
//!
//! Enforces I7 (the greatest (epoch, LSN) among a fence quorum), and the shipper's part of I6 (the fence satisfies
//! every quorum policy granted since the last complete epoch) and I16 (which members may vote).

use std::collections::{BTreeMap, BTreeSet};

use plimsoll_node::cluster::{Grant, MemberName, Voter};
use plimsoll_node::explain::Code;
use wal::LogPoint;

use super::message::MemberLog;
use crate::log::history;
use crate::quorum::rule;

/// Why a member is not a voter, so that its promise is ignored (I16).
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
pub enum NotCounted {
    /// No quorum config of the grant names this log directory.
    #[error(
        "{member} is not a voter, because its log directory is not the registered one: run \
         `plimsoll member replace {member}`"
    )]
    OtherIncarnation { member: MemberName },
    /// The log does not hold what this member once reported.
    #[error(
        "{member} is not a voter, because its log is shorter than it once reported (was its disk \
         restored?): give it a new log directory and run `plimsoll member replace {member}`"
    )]
    Shortened {
        member: MemberName,
        /// The position that the member once reported.
        reached: LogPoint,
    },
}

impl NotCounted {
    pub fn code(&self) -> Code {
        match self {
            NotCounted::OtherIncarnation { .. } => Code::LOG_NEW,
            NotCounted::Shortened { .. } => Code::LOG_SHORTENED,
        }
    }
}

/// Checks that this member may vote with its current log.
pub fn counts(grant: &Grant, member_log: &MemberLog) -> Result<(), NotCounted> {
    let member = &member_log.voter.member;
    let configs = grant.fence.iter().chain(&grant.commit);
    if !configs.flat_map(|config| &config.voters).any(|voter| *voter == member_log.voter) {
        return Err(NotCounted::OtherIncarnation { member: member.clone() });
    }
    for (voter, reached) in &grant.reached {
        if *voter == member_log.voter && !history::holds(&member_log.epochs, *reached) {
            return Err(NotCounted::Shortened { member: member.clone(), reached: *reached });
        }
    }
    Ok(())
}

/// The promises for one grant, from members whose log can be fetched now.
#[derive(Debug, Default)]
pub struct Fence {
    promised: BTreeMap<Voter, MemberLog>,
}

impl Fence {
    pub fn promised(&mut self, member_log: MemberLog) {
        self.promised.insert(member_log.voter.clone(), member_log);
    }

    /// Removes an unreachable member from the quorum. Its promise still holds, but its log cannot be fetched, so
    /// counting it could lead to adopting the second-best log (I7).
    pub fn lost(&mut self, member: &MemberName) {
        self.promised.retain(|voter, _| voter.member != *member);
    }

    /// The log to adopt, once the promises satisfy the fence rule of every config in the grant (I6).
    pub fn choose(&self, grant: &Grant) -> Option<&MemberLog> {
        let voters: BTreeSet<Voter> = self.promised.keys().cloned().collect();
        let complete = grant.fence.is_empty() || rule::fenced_all(&grant.fence, &voters);
        complete.then(|| self.promised.values().max_by_key(|member_log| member_log.tail)).flatten()
    }

    pub fn has(&self, member: &MemberName) -> bool {
        self.promised.keys().any(|voter| voter.member == *member)
    }

    /// Voters of the fence that have not promised.
    pub fn missing(&self, grant: &Grant) -> BTreeSet<MemberName> {
        let voters = grant.fence.iter().flat_map(|config| &config.voters);
        voters
            .filter(|voter| !self.promised.contains_key(voter))
            .map(|voter| voter.member.clone())
            .collect()
    }
}

#[cfg(test)]
mod tests {
    use wal::{Epoch, Incarnation, Lsn};

    use super::*;
    use plimsoll_node::cluster::{AckWhen, GrantId, QuorumConfig, QuorumPolicy, Shipper};

    fn voter(number: u8) -> Voter {
        let member = MemberName::new(format!("s{number}")).unwrap();
        Voter { member, incarnation: Incarnation::from_bytes([number; 16]) }
    }

    fn point(epoch: u32, lsn: u64) -> LogPoint {
        LogPoint { epoch: Epoch::new(epoch).unwrap(), lsn: Lsn::new(lsn).unwrap() }
    }

    fn member_log(number: u8, epochs: &[(u32, u64)]) -> MemberLog {
        let epochs: Vec<LogPoint> = epochs.iter().map(|&(e, l)| point(e, l)).collect();
        MemberLog { voter: voter(number), tail: epochs.last().copied(), epochs }
    }

    fn any(k: usize, voters: &[u8]) -> QuorumConfig {
        let voters = voters.iter().map(|&number| voter(number)).collect();
        QuorumConfig { generation: 1, rule: QuorumPolicy::Any { k }, voters }
    }

    fn grant(fence: Vec<QuorumConfig>) -> Grant {
        Grant {
            shipper: Shipper { epoch: Epoch::new(9).unwrap(), grant: GrantId(1) },
            commit: vec![fence[0].clone()],
            fence,
            members: vec![],
            ack: AckWhen::Flushed,
            reached: vec![(voter(2), point(1, 5))],
        }
    }

    #[test]
    fn the_epoch_decides_before_the_length() {
        let grant = grant(vec![any(2, &[1, 2, 3])]);
        let mut fence = Fence::default();
        fence.promised(member_log(1, &[(1, 900)]));
        assert_eq!(fence.choose(&grant), None, "a fence of any(2) of 3 is two promises");
        fence.promised(member_log(2, &[(1, 5), (2, 6)]));
        assert_eq!(fence.choose(&grant).unwrap().voter, voter(2));
    }

    #[test]
    fn a_lost_member_takes_its_promise_out_of_the_quorum() {
        let grant = grant(vec![any(2, &[1, 2, 3])]);
        let mut fence = Fence::default();
        fence.promised(member_log(1, &[(1, 4)]));
        fence.promised(member_log(2, &[(1, 9)]));
        fence.lost(&voter(2).member);
        assert_eq!(fence.choose(&grant), None, "never the second best");
        fence.promised(member_log(3, &[(1, 7)]));
        assert_eq!(fence.choose(&grant).unwrap().voter, voter(3));
    }

    /// A fence that satisfies only the newest policy can miss a commit made under the previous one.
    #[test]
    fn the_fence_satisfies_every_rule_since_the_last_complete_epoch() {
        let grant = grant(vec![any(3, &[1, 2, 3]), any(2, &[1, 2, 3])]);
        let mut fence = Fence::default();
        fence.promised(member_log(3, &[(1, 4)]));
        assert_eq!(fence.choose(&grant), None);
        fence.promised(member_log(1, &[(1, 5)]));
        assert_eq!(fence.choose(&grant).unwrap().voter, voter(1));
    }

    #[test]
    fn a_new_or_shortened_log_does_not_vote() {
        let grant = grant(vec![any(2, &[1, 2, 3])]);
        assert_eq!(counts(&grant, &member_log(2, &[(1, 5), (2, 8)])), Ok(()));
        let shortened = counts(&grant, &member_log(2, &[(1, 4)]));
        assert!(matches!(shortened, Err(NotCounted::Shortened { .. })));
        let other = counts(&grant, &member_log(2, &[(2, 8)]));
        assert!(matches!(other, Err(NotCounted::Shortened { .. })), "5 is another record there");
        let mut fresh = member_log(3, &[]);
        fresh.voter.incarnation = Incarnation::from_bytes([7; 16]);
        assert!(matches!(counts(&grant, &fresh), Err(NotCounted::OtherIncarnation { .. })));
    }
}
