//! Joint changes of the voters or the quorum policy: widen the fence, commit under both, then narrow (I6).

use plimsoll_node::cluster::{AckWhen, MemberName, QuorumConfig, QuorumPolicy, Shipper, Voter};
use plimsoll_node::explain::{Code, Coded};
use plimsoll_replication::quorum::rule;
use plimsoll_replication::quorum::weights::{self, Weighing};
use plimsoll_replication::report::Reply;
use wal::Timestamp;

use super::{Asker, Command, Engine, Member, Replacing, Step};

/// A change that an operator requests.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum Wanted {
    /// The member's current log replaces the one that it voted with.
    Replaced(MemberName),
    /// Adds a voter. For an existing member, updates its address and failure domain.
    Added(Member),
    Removed(MemberName),
    /// Changes the quorum policy. `None` keeps a setting.
    QuorumPolicy {
        /// Members that may be lost.
        tolerate: Option<usize>,
        /// Failure domains that must have a transaction.
        domains: Option<usize>,
        /// The members' weights.
        weights: Weighing,
    },
    /// Continues with the available members, without a joint change. The operator accepts the risk of loss.
    Degraded {
        /// COMMITs return, or did a moment ago, so there is no need to degrade.
        commits: bool,
        /// The wall clock, microseconds since 1970 UTC.
        now: i64,
    },
    /// As `Degraded`, but without the source: the server of `to` is promoted with whatever it has.
    Forced {
        to: MemberName,
        /// The new source has everything up to this timestamp.
        kept: Option<Timestamp>,
        /// The wall clock, microseconds since 1970 UTC.
        now: i64,
    },
}

pub(super) fn refused(text: impl Into<String>) -> Replacing {
    Replacing::Refused(Coded::new(Code::CHANGE_REFUSED, text))
}

impl Engine {
    /// Starts a change, or reports its progress, so a request can always be repeated. `ready`: the caught-up
    /// logs of live members.
    pub(super) fn change(&mut self, asker: Asker, wanted: Wanted, ready: &[Voter]) -> Vec<Command> {
        let before = self.state.clone();
        let outcome = match self.begin(wanted, ready) {
            Ok(generation) => Replacing::Started { generation },
            Err(other) => other,
        };
        let answer = Command::Replacing(asker, outcome);
        if self.state == before {
            return vec![answer];
        }
        vec![self.save(), answer, Command::Publish]
    }

    /// The fence durably covers the old and the new configuration before any shipper learns of the change.
    /// `Err` is the answer if no change begins.
    fn begin(&mut self, wanted: Wanted, ready: &[Voter]) -> Result<u64, Replacing> {
        // A forced promotion cannot wait for the old source to register.
        let forced = matches!(wanted, Wanted::Forced { .. });
        let unregistered = || self.unregistered_shipper().filter(|_| !forced);
        if let Some(why) = self.store_is_old().or_else(unregistered) {
            return Err(Replacing::Refused(why));
        }
        let Some(config) = self.state.config.clone() else {
            let text = "the cluster is still being set up: each member becomes a voter with the log that \
                 it registers";
            return Err(Replacing::Refused(Coded::new(Code::BOOTSTRAP, text)));
        };
        // A truncated log's promise does not count (I16). Waiting for it would block every epoch.
        let whole = |voter: &&Voter| !self.state.shortened.contains(voter);
        let here: Vec<Voter> = ready.iter().filter(whole).cloned().collect();
        if let Wanted::Degraded { commits, now } = wanted {
            return self.degrade(&here, commits, now);
        }
        if let Wanted::Forced { to, kept, now } = wanted {
            return self.force(&to, kept, &here, now);
        }
        // A member that has lost its log is missing already, so only the others are checked.
        let lost = match &wanted {
            Wanted::Replaced(member) => Some(member.clone()),
            _ => None,
        };
        let removed = match &wanted {
            Wanted::Removed(member) => Some(member.clone()),
            _ => None,
        };
        let next = self.next(&config, wanted, ready)?;
        let generation = next.generation;
        if let Some(incoming) = &self.state.incoming {
            if *incoming == next {
                return Ok(generation);
            }
            let text = format!(
                "the change to generation {} is still in progress: wait until it is committed",
                incoming.generation
            );
            return Err(Replacing::Refused(Coded::new(Code::CHANGE_UNDER_WAY, text)));
        }
        if (&next.rule, &next.voters) == (&config.rule, &config.voters) {
            return Err(Replacing::Counts { generation: config.generation });
        }
        rule::check(&next)
            .map_err(|error| Replacing::Refused(Coded::new(error.code(), error.to_string())))?;
        match lost {
            Some(member) => Self::check_without(&config, &member)?,
            None => self.check_commits(&config, &next, ready)?,
        }
        // Last, so that a refused removal changes nothing.
        removed.iter().try_for_each(|member| self.vacate(member, ready))?;
        self.state.incoming = Some(next);
        self.state.widen();
        Ok(generation)
    }

    /// The configuration that follows `config`.
    fn next(
        &mut self,
        config: &QuorumConfig,
        wanted: Wanted,
        ready: &[Voter],
    ) -> Result<QuorumConfig, Replacing> {
        let (mut k, mut least) = (config.rule.members(), config.rule.domains());
        let (mut voters, mut order) = (config.voters.clone(), weights::order(&config.rule));
        match wanted {
            Wanted::Replaced(member) => {
                let voter = self.log_of(&member)?;
                let known = voters.iter_mut().find(|known| known.member == member);
                let never =
                    || refused(format!("{member} is a new member: use `plimsoll member add`"));
                *known.ok_or_else(never)? = voter;
            }
            Wanted::Added(member) => {
                let voter = self.newcomer(member, ready)?;
                match voters.iter_mut().find(|known| known.member == voter.member) {
                    Some(known) => *known = voter,
                    None => voters.push(voter),
                }
            }
            Wanted::Removed(member) => {
                self.check_removal(&member, config.generation, ready)?;
                voters.retain(|voter| voter.member != member);
            }
            Wanted::QuorumPolicy { tolerate, domains, weights } => {
                k = tolerate.map_or(k, |tolerate| tolerate.saturating_add(1));
                least = domains.unwrap_or(least);
                order = weights.instead_of(order);
            }
            Wanted::Degraded { .. } | Wanted::Forced { .. } => {}
        }
        let mut rule = self.rule(k, least, &voters);
        if let Some(order) = order {
            rule = weights::weigh(&rule, &voters, &order)
                .map_err(|error| refused(error.to_string()))?;
        }
        Ok(QuorumConfig { generation: config.generation + 1, rule, voters })
    }

    /// A quorum policy over these voters, in their current failure domains.
    pub(super) fn rule(&self, k: usize, least: usize, voters: &[Voter]) -> QuorumPolicy {
        if least <= 1 {
            return QuorumPolicy::Any { k };
        }
        let domain_of = |voter: &Voter| {
            let member = self.state.member(&voter.member)?;
            Some((member.name.clone(), member.domain.clone()?))
        };
        QuorumPolicy::Domains { k, least, of: voters.iter().filter_map(domain_of).collect() }
    }

    /// The member's currently registered log.
    fn log_of(&self, member: &MemberName) -> Result<Voter, Replacing> {
        if self.state.member(member).is_none() {
            return Err(Replacing::Unknown);
        }
        let Some(log) = self.registered.get(member).and_then(|known| known.log) else {
            return Err(refused(format!(
                "the agent of {member} has not registered with this coordinator: start it first"
            )));
        };
        let voter = Voter { member: member.clone(), incarnation: log.incarnation };
        if self.state.shortened.contains(&voter) {
            let text = format!(
                "{member} still has its truncated log: stop its agent, remove its log directory, \
                 start it, and try again"
            );
            return Err(Replacing::Refused(Coded::new(Code::LOG_SHORTENED, text)));
        }
        Ok(voter)
    }

    /// A new member is first only listed, so that its agent can register and receive the log. As a voter it
    /// would make COMMITs wait until it has caught up.
    fn newcomer(&mut self, member: Member, ready: &[Voter]) -> Result<Voter, Replacing> {
        let name = member.name.clone();
        match self.state.member(&name) {
            Some(known) if known.has_server != member.has_server => {
                let is = if known.has_server { "with a server" } else { "as a witness" };
                return Err(refused(format!(
                    "{name} is already a member, {is}: add it with the same role, or remove it first"
                )));
            }
            Some(known) => {
                if let Some(there) = known.moved_by(&member) {
                    self.check_free(&there)?;
                    self.state.members.iter_mut().filter(|one| one.name == name).for_each(|one| {
                        one.clone_from(&there);
                    });
                }
            }
            None => {
                self.check_free(&member)?;
                self.check_new(&member)?;
                self.state.members.push(member);
            }
        }
        if self.registered.get(&name).is_none_or(|known| known.log.is_none()) {
            return Err(Replacing::Expected("its agent has not registered: start it"));
        }
        let voter = self.log_of(&name)?;
        if self.state.votes(&voter) || ready.contains(&voter) {
            return Ok(voter);
        }
        Err(Replacing::Expected("its agent must be running and its log must catch up"))
    }

    fn check_free(&self, Member { name, listen, .. }: &Member) -> Result<(), Replacing> {
        let mut others = self.state.members.iter().filter(|known| known.name != *name);
        match others.find(|known| known.listen == *listen) {
            Some(taken) => {
                Err(refused(format!("{} already uses the address {listen}", taken.name)))
            }
            None => Ok(()),
        }
    }

    fn check_new(&self, Member { name, domain, .. }: &Member) -> Result<(), Replacing> {
        let counted = self.state.newest().is_some_and(|config| config.rule.domains() > 0);
        if counted && domain.is_none() {
            return Err(refused(format!(
                "the quorum policy uses failure domains: pass --domain for {name}"
            )));
        }
        Ok(())
    }

    /// Checks that the member can be removed. One that is not a voter is removed at once.
    fn check_removal(
        &mut self,
        member: &MemberName,
        generation: u64,
        ready: &[Voter],
    ) -> Result<(), Replacing> {
        if self.state.member(member).is_none() {
            return Err(Replacing::Unknown);
        }
        let moving = self.state.succession.as_ref().filter(|known| known.step != Step::Open);
        if *member == self.state.source || moving.is_some_and(|known| known.to == *member) {
            return Err(refused(format!(
                "{member} is the source: make another server the source first, with `plimsoll switchover`"
            )));
        }
        if !self.state.counts(member) {
            self.vacate(member, ready)?;
            self.state.members.retain(|known| known.name != *member);
            return Err(Replacing::Counts { generation });
        }
        Ok(())
    }

    /// The change needs a commit under the active policy, which must be possible without the lost log.
    fn check_without(now: &QuorumConfig, member: &MemberName) -> Result<(), Replacing> {
        if rule::missing_for_commit(now, |voter| voter.member != *member).is_none() {
            return Ok(());
        }
        Err(refused(format!(
            "the active quorum policy cannot commit without the previous log of {member}: restore \
             its old data directory and start its agent"
        )))
    }

    /// A joint change needs both quorums and cannot be undone, so it begins only if both are available.
    fn check_commits(
        &self,
        now: &QuorumConfig,
        next: &QuorumConfig,
        ready: &[Voter],
    ) -> Result<(), Replacing> {
        let mut needed =
            vec![("active quorum policy", now.clone()), ("new quorum policy", next.clone())];
        if self.state.ack == AckWhen::Applied {
            let applies = |voter: &Voter| {
                self.state.member(&voter.member).is_some_and(|member| member.has_server)
            };
            let mut appliers = next.unweighted();
            appliers.voters.retain(applies);
            rule::check(&appliers).map_err(|error| {
                refused(format!("witnesses do not count toward ack = \"applied\": {error}"))
            })?;
            needed.push(("new quorum policy", appliers));
        }
        for (which, config) in needed {
            if let Some(missing) = rule::missing_for_commit(&config, |voter| ready.contains(voter))
            {
                return Err(refused(format!(
                    "under the {which}, COMMITs would wait for {missing}: start the stopped \
                     members, let them catch up, and try again"
                )));
            }
        }
        Ok(())
    }

    /// The current shipper has committed the Membership record under both configurations, and with it its
    /// EpochStart and all earlier records (I2). From here the new configuration alone is enough.
    pub(super) fn config_committed(
        &mut self,
        asker: Asker,
        shipper: Shipper,
        generation: u64,
    ) -> Vec<Command> {
        let current = self.state.granted.as_ref().is_some_and(|known| known.shipper == shipper);
        if !current {
            return self.not_granted(asker, shipper);
        }
        let mut staying = self.state.members.clone();
        staying.retain(|member| !self.state.leaves(&member.name));
        let incoming = self.state.incoming.take_if(|incoming| incoming.generation == generation);
        let Some(incoming) = incoming else {
            // The first answer may have been lost, and the next change may have begun since.
            let known = self.state.config.as_ref().map(|config| config.generation);
            let reply = if known >= Some(generation) {
                Reply::Noted
            } else {
                let reason = format!("no change to generation {generation} is in progress");
                Reply::Refused { code: Code::COORDINATOR_ANSWER, reason }
            };
            return vec![Command::Answer(asker, reply)];
        };
        if let Some(granted) = &mut self.state.granted {
            granted.complete = true;
        }
        self.state.members = staying;
        // `reached` and `shortened` keep former voters: an older copy of such a log may return and be added
        // again (I16).
        self.state.config = Some(incoming);
        self.state.narrow();
        self.restore();
        vec![self.save(), Command::Answer(asker, Reply::Noted), Command::Publish]
    }
}
