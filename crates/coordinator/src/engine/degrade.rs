//! Degrades the quorum policy to the available members. Only an operator may decide this.
//!
//! It is the one exception to a joint change (I6): the old policy cannot commit, so nothing can be committed
//! under both. Its fence is given up too. Records that only the missing members have are lost, but none that
//! an available member has: until a record is committed under the new policy, a new epoch needs promises from
//! all of them. The new policy goes through the log like any other. The alarm stays until a policy is as
//! strict as the old one.

use plimsoll_node::cluster::{AckWhen, Degraded, MemberName, QuorumConfig, Voter};
use plimsoll_node::token::GivenUp;
use plimsoll_replication::quorum::rule;
use wal::Timestamp;

use super::change::refused;
use super::{Engine, Replacing, State, Step};

impl Engine {
    /// Promotes `to` although the active policy cannot be fenced. It adopts the greatest log in `here` (I7
    /// among those members alone).
    pub(super) fn force(
        &mut self,
        to: &MemberName,
        kept: Option<Timestamp>,
        here: &[Voter],
        at: i64,
    ) -> Result<u64, Replacing> {
        let before = self.state.clone();
        for config in self.state.config.iter_mut().chain(&mut self.state.incoming) {
            // Never active in this form: `weaken` derives the next configuration from it.
            config.voters.extend(before.returning(to, here));
        }
        self.force_from(&before, to, kept, here, at).inspect_err(|_| self.state = before)
    }

    fn force_from(
        &mut self,
        before: &State,
        to: &MemberName,
        kept: Option<Timestamp>,
        here: &[Voter],
        at: i64,
    ) -> Result<u64, Replacing> {
        // `to` may already be the chosen source, and be waiting for promises that never come.
        let opening = self.is_opening();
        let named = opening && *to == before.source;
        if let Some(why) = self.why_not_source(to).filter(|_| !named) {
            return Err(refused(why));
        }
        let there = |voter: &Voter| here.contains(voter);
        if !opening && here.iter().any(|voter| voter.member == before.source) {
            return Err(refused(format!(
                "the source {} is still running: keep it with `plimsoll quorum degrade`, or stop \
                 its agent and server first",
                before.source
            )));
        }
        let fenced = |config| rule::missing_for_fence(config, there).is_none();
        let commits = |config| rule::missing_for_commit(config, there).is_none();
        if before.fence.iter().chain(&before.config).all(fenced)
            && before.commit().iter().all(commits)
            && self.has_timestamp_quorum(here)
        {
            let asked = before.degraded.as_ref().and(before.newest()).filter(|_| named);
            return Err(match asked {
                Some(now) => Replacing::Counts { generation: now.generation },
                None => refused(
                    "enough members are available to fail over without data loss: use `plimsoll \
                     switchover`",
                ),
            });
        }
        let epoch = before.epoch();
        self.state.given_up.extend(epoch.map(|epoch| GivenUp { epoch, after: kept }));
        if !named {
            self.succeed(to.clone(), at);
        }
        self.weaken(here, at)
    }

    /// Whether a promotion is in progress, so the source may still lack records.
    fn is_opening(&self) -> bool {
        self.state.succession.as_ref().is_some_and(|known| known.step == Step::Opening)
    }

    /// The source continues with the members in `here`. It has everything that was acknowledged. `commits`:
    /// COMMITs return, or did a moment ago.
    pub(super) fn degrade(
        &mut self,
        here: &[Voter],
        commits: bool,
        at: i64,
    ) -> Result<u64, Replacing> {
        if self.is_opening() {
            let source = &self.state.source;
            return Err(refused(format!(
                "{source} is being promoted and may lack records that other members have: \
                 `plimsoll promote --force --to {source}` shows what would be lost"
            )));
        }
        let state = &self.state;
        if !self.waits_for_others(here) {
            return match (&state.degraded, state.newest()) {
                (_, Some(now)) if state.is_weakening() => Ok(now.generation),
                (Some(_), Some(now)) => Err(Replacing::Counts { generation: now.generation }),
                _ => Err(refused(ENOUGH)),
            };
        }
        if commits {
            return Err(Replacing::Expected(STAND_STILL));
        }
        self.weaken(here, at)
    }

    /// Whether a commit, the start of an epoch or the timestamp service needs a member that is not in `here`.
    fn waits_for_others(&self, here: &[Voter]) -> bool {
        let state = &self.state;
        let there = |voter: &Voter| here.contains(voter);
        let begins = state.granted.as_ref().is_none_or(|granted| !granted.complete);
        let fences = |config| rule::missing_for_fence(config, there).is_none();
        let commits = |config| rule::missing_for_commit(config, there).is_none();
        !state.commit().iter().all(commits)
            || begins && !state.fence.iter().all(fences)
            || !self.has_timestamp_quorum(here)
    }

    /// Replaces the active policy and its fence with one that the members in `here` can satisfy.
    fn weaken(&mut self, here: &[Voter], at: i64) -> Result<u64, Replacing> {
        let Some(now) = self.state.newest().cloned() else { return Err(refused(SET_UP)) };
        let next = self.strongest(&now, here)?;
        let before = self.state.degraded.take();
        let gone = now.voters.iter().filter(|voter| !next.voters.contains(voter));
        let gone = gone.map(|voter| voter.member.clone());
        let (members, domains, mut without) = before
            .map_or_else(Default::default, |known| (known.members, known.domains, known.without));
        without.retain(|member| !now.counts(member));
        without.extend(gone);
        let (members, domains) = (members.max(now.rule.members()), domains.max(now.rule.domains()));
        let state = &self.state;
        // Includes a member that is being removed: it may have the last acknowledged record.
        let known = state.fence.iter().chain(&state.config).chain(&state.incoming);
        let mut asked: Vec<Voter> =
            known.flat_map(|config| config.voters.iter().cloned()).collect();
        asked.sort();
        asked.dedup();
        asked.retain(|voter| here.contains(voter));
        self.state.degraded = Some(Degraded { at, members, domains, without, asked });
        // Repeat the configuration as a change, so that the shipper picks it up and writes it to the log.
        let generation = next.generation + 1;
        self.state.incoming = Some(QuorumConfig { generation, ..next.clone() });
        self.state.config = Some(next.clone());
        self.state.narrow();
        self.state.ask_all_that_are_left();
        // Cancel a switchover that has not handed over: its members may be left out now.
        self.state.succession.take_if(|known| known.step == Step::Closing);
        self.ensure_timestamp_quorum(here, at);
        Ok(generation)
    }

    /// The strictest successor of `now` that needs only the members in `here`.
    fn strongest(&self, now: &QuorumConfig, here: &[Voter]) -> Result<QuorumConfig, Replacing> {
        let state = &self.state;
        let mut voters = now.voters.clone();
        voters.retain(|voter| here.contains(voter));
        if !voters.iter().any(|voter| voter.member == state.source) {
            return Err(refused(format!(
                "the source {} is unavailable or is not a voter: start its agent first; if it \
                 cannot be recovered, promote another server with `plimsoll promote --force`",
                state.source
            )));
        }
        let applies = |voter: &&Voter| {
            state.ack == AckWhen::Flushed
                || state.member(&voter.member).is_some_and(|one| one.has_server)
        };
        let k = now.rule.members().min(voters.iter().filter(applies).count());
        let of = |least: usize| {
            let rule = self.rule(k, least, &voters);
            QuorumConfig { generation: now.generation + 1, rule, voters: voters.clone() }
        };
        let next = (0..=now.rule.domains()).rev().map(of).find(|next| rule::check(next).is_ok());
        next.ok_or_else(|| refused("the available members cannot form a quorum under any policy"))
    }

    /// Ends the degraded state once the active policy is as strict as the former one, and there are as many
    /// timestamp servers as before.
    pub(super) fn restore(&mut self) {
        let (Some(degraded), Some(config)) = (&self.state.degraded, &self.state.config) else {
            return;
        };
        if degraded.is_undone_by(&config.rule) && self.restore_timestamp_servers() {
            self.state.degraded = None;
        }
    }
}

const SET_UP: &str =
    "the cluster is still being set up: each member becomes a voter with the log that it registers";
const STAND_STILL: &str = "COMMITs are returning, or were a moment ago, so the source can reach members that this \
     coordinator cannot: repair that connection, or wait until COMMITs have been blocked for \
     several seconds";
const ENOUGH: &str = "the available members can commit under the active quorum policy, so there is no need to \
     degrade it: change it with `plimsoll quorum set` or `plimsoll member remove`";
