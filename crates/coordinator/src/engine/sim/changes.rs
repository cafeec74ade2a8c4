//! Operator requests during a run, and which disks may be lost.

use super::*;

impl World {
    /// Requests a change, and claims that all members have caught up: safety must not depend on that.
    pub(super) fn ask(&mut self, wanted: Wanted) {
        let ready = (0..MEMBERS).map(|index| self.voter(index)).collect();
        self.handle(Event::AsksChange { asker: Asker(0), wanted, ready });
    }

    /// Adds or removes a member, or changes the policy to one that survives a lost disk.
    pub(super) fn change(&mut self, index: usize) {
        let rule = |tolerate, domains, weights| Wanted::QuorumPolicy { tolerate, domains, weights };
        let wanted = match self.below(6) {
            0 => Wanted::Removed(name(index)),
            1 => rule(Some(1 + self.below(2)), None, Weighing::Stays),
            2 => rule(None, Some(1 + self.below(2)), Weighing::Stays),
            3 => rule(None, None, Weighing::By((0..MEMBERS).map(|i| name(i ^ index)).collect())),
            4 => rule(None, None, Weighing::Equal),
            _ => Wanted::Added(member(index)),
        };
        self.ask(wanted);
        // The member may have just been added.
        self.register(index);
        if self.bug == Bug::AtOnce && self.engine.state.incoming.is_some() {
            self.engine.state.config = self.engine.state.incoming.take();
            self.engine.state.narrow();
            self.stored = Some(self.engine.state.clone());
        }
    }

    /// Only one log may be lost at a time, and only if the others can commit its replacement.
    pub(super) fn may_lose(&self, index: usize) -> bool {
        // An older store does not say what the others must have.
        if self.engine.store_is_old().is_some() {
            return false;
        }
        let State { config: Some(config), incoming: None, .. } = self.engine.state() else {
            return false;
        };
        let is_there = |voter: &Voter| (0..MEMBERS).any(|one| self.voter(one) == *voter);
        let others = |voter: &Voter| is_there(voter) && voter.member != name(index);
        config.voters.iter().all(is_there) && rule::missing_for_commit(config, others).is_none()
    }
}
