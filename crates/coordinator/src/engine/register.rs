//! Registration of agents. During the bootstrap it makes their logs voters.

use plimsoll_node::cluster::{MemberName, QuorumConfig, Shipper, Voter};
use plimsoll_node::explain::{Code, Coded};
use plimsoll_replication::report::{Knowledge, Registration, Reply};
use wal::{Epoch, LogPoint};

use super::{Asker, Command, Engine, refusal, refused};

impl Engine {
    pub(super) fn register(
        &mut self,
        asker: Asker,
        mut registration: Registration,
    ) -> Vec<Command> {
        let member = registration.member.clone();
        let log_reader = self.log_reader.as_ref().filter(|reader| reader.name == member);
        let Some(configured) = self.state.member(&member).or(log_reader) else {
            let text = format!(
                "{member} is not a member of this cluster: add it with `plimsoll member add {member}`"
            );
            return refused(asker, Coded::new(Code::NOT_A_MEMBER, text));
        };
        // Resolved once for status, routes, hooks and probes, which are all used on other hosts.
        if let Some(server) = &mut registration.server {
            server.host =
                plimsoll_node::cluster::reachable(&server.host, &configured.listen).to_owned();
        }
        if let Some(log) = registration.log.filter(|log| log.cluster != self.state.cluster) {
            let text = format!(
                "the log of {member} belongs to cluster {}, but this coordinator manages cluster \
                 {}: give the agent another data_dir, or restore the coordinator's own store",
                log.cluster, self.state.cluster
            );
            return refused(asker, Coded::new(Code::MEMBER_OF_OTHER_CLUSTER, text));
        }
        if let Some(why) = refusal(&self.state, &self.registered, &registration) {
            return refused(asker, why);
        }
        self.note_ahead(&registration);
        if let Some(old) = self.store_is_old() {
            // The agent tries the next coordinator, which may have the newest store. Keep its addresses for
            // the status.
            self.registered.insert(member, registration);
            let mut commands = refused(asker, old);
            commands.push(Command::Publish);
            return commands;
        }
        let mut changed = false;
        if let Some(log) = registration.log {
            let voter = Voter { member: member.clone(), incarnation: log.incarnation };
            changed |= self.note_seen(&voter);
            changed |= self.note_shortened(&voter, registration.tail);
        }
        self.registered.insert(member.clone(), registration);
        changed |= self.follow_source_engine();
        changed |= self.note_timestamps(&member);
        let mut commands = Vec::new();
        if changed {
            commands.push(self.save());
        }
        commands.push(Command::Answer(asker, Reply::Registered { cluster: self.state.cluster }));
        commands.push(Command::Publish);
        commands
    }

    /// State is stored before it is sent, so an agent can know more than the store only if that is an older
    /// copy. Continuing from it could grant an epoch twice, or fence under a superseded policy.
    fn note_ahead(&mut self, registration: &Registration) {
        let known = registration.known.and_then(|known| known.beyond(&self.state.knowledge()));
        let reported = registration.promised.max(registration.tail.map(|tail| tail.epoch));
        let reported = reported.filter(|reported| Some(*reported) > self.state.epoch());
        let known = known.or(reported.map(|epoch| format!("epoch {epoch}")));
        self.mark_store_old(&registration.member, known);
    }

    /// Marks the store as an older copy for this engine's lifetime: its answers since may depend on the old state.
    fn mark_store_old(&mut self, member: &MemberName, known: Option<String>) {
        if let Some(known) = known.filter(|_| self.ahead.is_none()) {
            self.ahead = Some(format!("{member} knows {known}"));
        }
    }

    /// An agent registers once, but may later follow a shipper that a coordinator with another store has granted.
    pub(super) fn follows(&mut self, member: &MemberName, shipper: Shipper) -> Vec<Command> {
        if self.ahead.is_some() {
            return Vec::new();
        }
        let reported = Knowledge::of_grant(self.state.cluster, Some(shipper));
        self.mark_store_old(member, reported.beyond(&self.state.knowledge()));
        if self.ahead.is_some() { vec![Command::Publish] } else { Vec::new() }
    }

    /// Nothing is promised or committed before the first configuration, so a member's latest log becomes the
    /// voter. Afterwards only a joint change adds a voter (I16).
    fn note_seen(&mut self, voter: &Voter) -> bool {
        if self.state.config.is_some() || self.state.seen.contains(voter) {
            return false;
        }
        self.state.seen.retain(|known| known.member != voter.member);
        self.state.seen.push(voter.clone());
        if self.state.unseen().is_empty() {
            let order = |voter: &Voter| {
                self.state.members.iter().position(|member| member.name == voter.member)
            };
            let mut voters = std::mem::take(&mut self.state.seen);
            voters.sort_by_key(order);
            let rule = self.state.rule.clone();
            self.state.config = Some(QuorumConfig { generation: 1, rule, voters });
        }
        true
    }

    /// A log never loses what it has committed, flushed and matched by itself (I13 truncates only above that).
    fn note_shortened(&mut self, voter: &Voter, tail: Option<LogPoint>) -> bool {
        let reached = self.state.reached.iter().find(|(known, _)| known == voter);
        let Some(&(_, reached)) = reached else {
            return false;
        };
        let whole = tail.is_some_and(|tail| tail.lsn >= reached.lsn && tail.epoch >= reached.epoch);
        !whole && self.exclude(voter)
    }

    /// Excludes the logs that the current source has found shortened. A deposed one also misses the uncommitted records
    /// that its successor has truncated (I13).
    pub(super) fn shortened(&mut self, found: &[(Epoch, Voter)]) -> Vec<Command> {
        let (current, mut changed) = (self.state.epoch(), false);
        for (_, voter) in found.iter().filter(|(epoch, _)| Some(*epoch) == current) {
            changed |= self.exclude(voter);
        }
        if changed { vec![self.save(), Command::Publish] } else { Vec::new() }
    }

    /// Returns `false` if the log was excluded already.
    fn exclude(&mut self, voter: &Voter) -> bool {
        let is_new = !self.state.shortened.contains(voter);
        if is_new {
            self.state.shortened.push(voter.clone());
        }
        is_new
    }

    /// Keeps the highest point of each voter, and saves the state if one has grown.
    pub(super) fn reached(&mut self, points: Vec<(Voter, LogPoint)>) -> Vec<Command> {
        let mut grew = false;
        for (voter, point) in points {
            if !self.state.votes(&voter) {
                continue;
            }
            match self.state.reached.iter_mut().find(|(known, _)| *known == voter) {
                Some((_, known)) if *known >= point => continue,
                Some((_, known)) => *known = point,
                None => self.state.reached.push((voter, point)),
            }
            grew = true;
        }
        if grew { vec![self.save()] } else { Vec::new() }
    }
}
