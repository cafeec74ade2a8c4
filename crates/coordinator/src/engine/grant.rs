//! Grants epochs, and records their completion.

use plimsoll_node::cluster::{Grant, GrantId, MemberAddress, Shipper, Voter};
use plimsoll_node::explain::{Code, Coded};
use plimsoll_replication::quorum::rule;
use plimsoll_replication::report::{Reply, VoterStatus};
use wal::{Epoch, LogPoint, Lsn};

use super::view::voter_status;
use super::{Asker, Command, Engine, Granted, refused};

/// A point that no log reaches. A grant lists it for a voter whose log was truncated, because that voter's
/// promises may be lost. So even a shipper with an old view never counts it again, however far it catches up.
fn unreachable_point() -> Option<LogPoint> {
    Some(LogPoint { epoch: Epoch::new(u32::MAX)?, lsn: Lsn::new(u64::MAX)? })
}

fn waits_for(who: &str) -> Coded {
    let text = format!(
        "waiting for {who} to register, so that this coordinator can check that its store is up to date"
    );
    Coded::new(Code::EPOCH_WAITS, text)
}

impl Engine {
    /// Every granted request gets a new epoch, even a repeated one: the agent may have lost what it did with
    /// the first.
    pub(super) fn grant(&mut self, asker: Asker, voter: Voter, fresh: GrantId) -> Vec<Command> {
        if let Some(reason) = self.why_not(&voter) {
            return refused(asker, reason);
        }
        let next = self.state.epoch().map_or(Some(Epoch::FIRST), Epoch::next);
        let Some(epoch) = next else {
            return refused(asker, Coded::new(Code::DEFECT, "all 2^32 - 1 epochs are used up"));
        };
        let shipper = Shipper { epoch, grant: fresh };
        // The source may have been chosen after it registered.
        self.follow_source_engine();
        self.state.widen();
        self.state.granted = Some(Granted { shipper, voter, complete: false });
        let reply = Reply::Granted(self.describe(shipper));
        vec![self.save(), Command::Answer(asker, reply), Command::Publish]
    }

    fn why_not(&self, voter: &Voter) -> Option<Coded> {
        let member = &voter.member;
        let unseen = self.state.unseen();
        if !unseen.is_empty() {
            let names: Vec<&str> = unseen.iter().map(|name| name.as_str()).collect();
            let text = format!(
                "the cluster is being set up: waiting for the first registration of {}",
                names.join(", ")
            );
            return Some(Coded::new(Code::BOOTSTRAP, text));
        }
        if let Some(old) = self.store_is_old() {
            return Some(old);
        }
        if *member != self.state.source {
            let text = format!("the source is {}, not {member}", self.state.source);
            return Some(Coded::new(Code::NOT_THE_SOURCE, text));
        }
        let registered = self.registered.get(member).and_then(|known| known.log);
        if registered.map(|log| log.incarnation) != Some(voter.incarnation) {
            let text = format!("{member} has not registered with this log directory");
            return Some(Coded::new(Code::COORDINATOR_ANSWER, text));
        }
        if let VoterStatus::Excluded { code, reason } =
            voter_status(&self.state, &self.registered, member)
        {
            return Some(Coded::new(code, format!("{member} is not a voter: {reason}")));
        }
        self.unregistered_fence()
    }

    /// If this store is an older copy, some member of each fence knows what was committed since. So a grant
    /// waits until a fence quorum has registered. The shipper needs their promises anyway (I6).
    fn unregistered_fence(&self) -> Option<Coded> {
        let is_registered = |voter: &Voter| {
            let log = self.registered.get(&voter.member).and_then(|known| known.log);
            log.is_some_and(|log| log.incarnation == voter.incarnation)
                && !self.state.shortened.contains(voter)
        };
        let mut configs = self.state.fence.iter().chain(&self.state.config);
        let missing = configs.find_map(|config| rule::missing_for_fence(config, is_registered))?;
        Some(waits_for(&missing.to_string()))
    }

    /// The last shipper knows every configuration that was used. Until it has registered, the next generation
    /// number may already be taken.
    pub(super) fn unregistered_shipper(&self) -> Option<Coded> {
        let member = &self.state.granted.as_ref()?.voter.member;
        (!self.registered.contains_key(member)).then(|| waits_for(member.as_str()))
    }

    /// The refusal of a store that is an older copy. It could issue an epoch or a generation number twice.
    pub(crate) fn store_is_old(&self) -> Option<Coded> {
        let ahead = self.ahead.as_ref()?;
        let text = format!(
            "{ahead}, which this coordinator's store lacks: the store is an older copy, so the \
             coordinator makes no decisions. Restore its newest store, or rebuild it with \
             `plimsoll coordinator recover`"
        );
        Some(Coded::new(Code::STORE_OLD, text))
    }

    /// Answers a shipper that is not the last one granted. Only a newer grant fences it, and an older copy of
    /// the store has none.
    pub(super) fn not_granted(&self, asker: Asker, shipper: Shipper) -> Vec<Command> {
        if Some(shipper.epoch) < self.state.epoch() {
            return vec![Command::Answer(asker, Reply::Fenced)];
        }
        let text =
            format!("this coordinator's store does not know this grant of epoch {}", shipper.epoch);
        refused(asker, Coded::new(Code::STORE_OLD, text))
    }

    fn describe(&self, shipper: Shipper) -> Grant {
        let state = &self.state;
        let address = |member: &super::Member| MemberAddress {
            member: member.name.clone(),
            listen: member.listen.clone(),
            has_server: member.has_server,
        };
        let mut reached = state.reached.clone();
        reached.retain(|(voter, _)| !state.shortened.contains(voter));
        let never = |voter: &Voter| Some((voter.clone(), unreachable_point()?));
        reached.extend(state.shortened.iter().filter_map(never));
        Grant {
            shipper,
            commit: state.commit(),
            fence: state.fence.clone(),
            members: state.members.iter().map(address).collect(),
            ack: state.ack,
            reached,
        }
    }

    /// Narrows the fence. The EpochStart is committed under all of the shipper's policies, so each of those
    /// quorums has whatever an earlier shipper committed.
    pub(super) fn epoch_complete(&mut self, asker: Asker, shipper: Shipper) -> Vec<Command> {
        let Some(granted) = self.state.granted.as_mut().filter(|known| known.shipper == shipper)
        else {
            return self.not_granted(asker, shipper);
        };
        if granted.complete {
            return vec![Command::Answer(asker, Reply::Noted)];
        }
        granted.complete = true;
        // The EpochStart may be committed under a policy that was given up since. Only the new policy's
        // Membership record proves that the remaining members have everything.
        if !self.state.is_weakening() {
            self.state.narrow();
        }
        vec![self.save(), Command::Answer(asker, Reply::Noted), Command::Publish]
    }
}
