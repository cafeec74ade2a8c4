//! Does `member replace` and `timestamp replace` for a member with `agent.auto_repair` that has lost its state (I29).

use plimsoll_node::cluster::{MemberName, Voter};
use plimsoll_replication::quorum::rule::missing_for_commit;

use super::{Asker, Command, Engine, Wanted};

impl Engine {
    /// Starts the next replacement, if one is due. `ready`: the logs that have caught up.
    pub(crate) fn readmit(
        &mut self,
        ready: &[Voter],
        auto_repairs: impl Fn(&MemberName) -> bool,
    ) -> Vec<Command> {
        let is_sound =
            |voter: &Voter| ready.contains(voter) && !self.state.shortened.contains(voter);
        // A change cannot be taken back, so none begins that the others could not commit.
        if self.settled_config().is_none_or(|config| missing_for_commit(config, is_sound).is_some())
        {
            return Vec::new();
        }
        let state = &self.state;
        let mut candidates = ready.iter().filter(|one| is_sound(one) && auto_repairs(&one.member));
        let has_lost_timestamps = |one: &&Voter| {
            let now = self.registered.get(&one.member).and_then(|known| known.timestamps);
            let mut servers = state.timestamps.in_force.iter().flat_map(|all| &all.servers);
            servers.any(|server| {
                server.member == one.member
                    && now.is_some_and(|now| now.instance != server.instance)
            })
        };
        if let Some(new) =
            candidates.clone().find(|one| state.counts(&one.member) && !state.votes(one))
        {
            return self.try_change(Wanted::Replaced(new.member.clone()), ready);
        }
        match candidates.find(has_lost_timestamps).filter(|_| self.has_timestamp_quorum(ready)) {
            Some(Voter { member, .. }) => {
                super::if_saved(self.replace_timestamps(Asker(0), member, member))
            }
            None => Vec::new(),
        }
    }
}
