//! Chooses the members that host timestamp servers, and stores that choice. The protocol for changing the set
//! is [`Succession`](plimsoll_replication::timestamp::Succession).

use std::collections::BTreeMap;

use plimsoll_node::cluster::{DomainName, MemberName, Voter};
use plimsoll_node::explain::{Code, Coded};
use plimsoll_replication::quorum::rule;
use plimsoll_replication::timestamp::{Configuration, Replaced, ServerEntry, TimestampState};
use wal::Incarnation;

use super::change;
use super::grow::FULL;
use super::{Asker, Command, Engine, Member, Replacing};

impl Engine {
    /// Processes the timestamp server state in a member's registration. Returns whether the state must be saved.
    pub(super) fn note_timestamps(&mut self, member: &MemberName) -> bool {
        if self.state.timestamps.in_force.is_none() {
            return self.appoint();
        }
        let server_state = self.registered.get(member).and_then(|known| known.timestamps);
        let news =
            server_state.is_some_and(|server_state| self.state.timestamps.observe(server_state));
        // One more host for a timestamp server may be all that a degraded cluster lacks.
        let weakened = self.state.degraded.is_some();
        self.restore();
        news || weakened && self.state.degraded.is_none()
    }

    /// Appoints the first timestamp servers, once the voters are known and enough of them can host one.
    fn appoint(&mut self) -> bool {
        if self.state.config.is_none() {
            return false;
        }
        let hosts = self.hosts();
        let enough = hosts.len() == self.timestamp_servers;
        if enough {
            self.state.timestamps.begin(hosts);
        }
        enough
    }

    /// The registered members that should host the timestamp servers.
    pub(super) fn hosts(&self) -> Vec<(MemberName, Incarnation)> {
        let mut members: Vec<&Member> = self.state.members.iter().collect();
        // A member that was left out may be lost for good.
        let stays = |name: &MemberName| self.state.counts(name) && !self.state.leaves(name);
        members.retain(|one| self.host(&one.name).is_some() && stays(&one.name));
        members.retain(|one| self.vacated.as_ref() != Some(&one.name));
        members.sort_by_key(|member| self.rank(member));
        // One from each failure domain before a second from any, so that the service survives the loss of a domain.
        let mut seen: BTreeMap<&DomainName, usize> = BTreeMap::new();
        members.sort_by_cached_key(|member| {
            let count = member.domain.as_ref().map(|domain| seen.entry(domain).or_default());
            count.map_or(0, |count| std::mem::replace(count, *count + 1))
        });
        let hosts = members.into_iter().filter_map(|member| self.host(&member.name));
        let mut hosts: Vec<_> = hosts.take(self.timestamp_servers).collect();
        // Clients ask them in this order, and the source's own agent is the nearest.
        hosts.sort_by_key(|(member, _)| *member != self.state.source);
        hosts
    }

    /// If the members in `here` have too few timestamp servers, one of them continues alone. It is unknown
    /// how far the others had come, so it begins above any possible value. The limits that members registered
    /// with are as old as their processes, and the counter has followed the clock since. So the time `at`
    /// counts as a limit too.
    pub(super) fn ensure_timestamp_quorum(&mut self, here: &[Voter], at: i64) {
        if self.has_timestamp_quorum(here) {
            return;
        }
        let source = self.state.source.clone();
        let hosts = [&source].into_iter().chain(here.iter().map(|voter| &voter.member));
        let host =
            hosts.filter(|member| is_among(member, here)).find_map(|member| self.host(member));
        let reported = self.registered.values().filter_map(|known| known.timestamps);
        if let Some(host) = host {
            let clock = TimestampState {
                instance: host.1,
                configuration: 0,
                limit: at.max(0).unsigned_abs(),
            };
            self.state.timestamps.begin_anew(host, reported.chain([clock]));
        }
    }

    /// Whether the members in `here` run enough timestamp servers, or none are appointed yet.
    pub(super) fn has_timestamp_quorum(&self, here: &[Voter]) -> bool {
        let there = |server: &&ServerEntry| {
            is_among(&server.member, here)
                && self
                    .host(&server.member)
                    .is_some_and(|(_, instance)| instance == server.instance)
        };
        let enough = |now: &Configuration| now.servers.iter().filter(there).count() >= now.needed();
        self.state.timestamps.in_force.as_ref().is_none_or(enough)
    }

    /// Restores the former number of timestamp servers, or starts to. `false` if that is not possible yet.
    pub(super) fn restore_timestamp_servers(&mut self) -> bool {
        let enough = |servers: usize| servers >= self.timestamp_servers;
        let timestamps = &self.state.timestamps;
        let now = timestamps.in_force.as_ref().is_none_or(|now| enough(now.servers.len()));
        let soon = timestamps.change.as_ref().is_some_and(|next| enough(next.servers.len()));
        if now || soon {
            return true;
        }
        let hosts = self.hosts();
        let begins = timestamps.change.is_none() && enough(hosts.len());
        if begins {
            self.state.timestamps.follow(hosts);
        }
        begins
    }

    /// Witnesses come first, because they are idle. The source comes last, so that a single server survives
    /// it. But if COMMITs need only the source, it comes first, so that timestamps add no dependency.
    fn rank(&self, member: &Member) -> u8 {
        let alone = self.state.config.as_ref().is_some_and(|config| rule::may_be_lost(config) == 0);
        match (member.name == self.state.source, member.has_server) {
            (true, _) if alone => 0,
            (true, _) => 3,
            (false, false) => 1,
            (false, true) => 2,
        }
    }

    fn host(&self, member: &MemberName) -> Option<(MemberName, Incarnation)> {
        let server_state = self.registered.get(member)?.timestamps?;
        Some((member.clone(), server_state.instance))
    }

    /// A timestamp server stops only for a stored configuration, so a higher number means that the store is
    /// an older copy. It could reuse that number for a configuration that those servers have not stopped for
    /// (I10).
    fn lacks_configuration(&self) -> Option<String> {
        let reported = self.registered.values().filter_map(|known| known.timestamps);
        let reported = reported.map(|server_state| server_state.configuration).max()?;
        let timestamps = &self.state.timestamps;
        let in_force = timestamps.in_force.as_ref()?.number;
        let known = timestamps.change.as_ref().map_or(in_force, |change| change.number);
        (reported > known).then(|| {
            format!(
                "a member knows timestamp server configuration {reported}, but this coordinator's \
                 store has only {known}: the store is an older copy; restore the newest one"
            )
        })
    }

    /// Succeeds once `member`, which is to be removed, runs no timestamp server. That server moves to another member.
    /// Without one, a cluster that can grow again goes back to a single server.
    pub(super) fn vacate(&mut self, member: &MemberName, ready: &[Voter]) -> Result<(), Replacing> {
        const MOVING: Replacing = Replacing::Expected("its timestamp server is being moved");
        let timestamps = &self.state.timestamps;
        if !timestamps.needs(member) {
            self.vacated.take_if(|vacated| vacated == member);
            return Ok(());
        }
        if timestamps.change.is_some() {
            return Err(MOVING);
        }
        if let Some(text) = self.lacks_configuration() {
            return Err(Replacing::Refused(Coded::new(Code::STORE_OLD, text)));
        }
        let stays = |one: &&Member| {
            one.name != *member && self.state.counts(&one.name) && !self.state.leaves(&one.name)
        };
        let mut others: Vec<&Member> = self.state.members.iter().filter(stays).collect();
        let may_shrink = self.grows && others.len() < FULL;
        let in_domain = |one: &Member| {
            let shares =
                |other: &&Member| other.domain == one.domain && timestamps.needs(&other.name);
            self.state.members.iter().filter(stays).filter(shares).count()
        };
        others.retain(|one| is_among(&one.name, ready));
        others.sort_by_key(|one| (timestamps.needs(&one.name), in_domain(one), self.rank(one)));
        let best = others.iter().find_map(|one| self.host(&one.name));
        match best.filter(|_| self.has_timestamp_quorum(ready)) {
            Some((with, instance)) if !timestamps.needs(&with) => {
                self.state.timestamps.replace(member, &with, instance);
            }
            Some(only) if may_shrink => {
                self.state.timestamps.follow([only]);
                self.vacated = Some(member.clone());
            }
            _ => {
                return Err(change::refused(format!(
                    "{member} runs an active timestamp server, which no other member can take now: \
                     start the stopped members, or add a member first"
                )));
            }
        }
        Err(MOVING)
    }

    /// Starts to replace the timestamp server of `member` with that of `with`.
    pub(super) fn replace_timestamps(
        &mut self,
        asker: Asker,
        member: &MemberName,
        with: &MemberName,
    ) -> Vec<Command> {
        let answer = |replacing| vec![Command::Replacing(asker, replacing)];
        let refused = |text: String| {
            answer(Replacing::Refused(Coded::new(Code::TIMESTAMP_REPLACE_REFUSED, text)))
        };
        if self.state.member(member).is_none() || self.state.member(with).is_none() {
            return answer(Replacing::Unknown);
        }
        if self.state.leaves(with) {
            return refused(format!("{with} is being removed: name another member"));
        }
        let Some((_, instance)) = self.host(with) else {
            return refused(format!(
                "the agent of {with} has not registered with this coordinator: start it first"
            ));
        };
        let lacks = self.lacks_configuration().map(|text| Coded::new(Code::STORE_OLD, text));
        if let Some(why) = self.store_is_old().or(lacks).or_else(|| self.unregistered_shipper()) {
            return answer(Replacing::Refused(why));
        }
        let under_way = self.state.timestamps.change.is_some();
        match self.state.timestamps.replace(member, with, instance) {
            Replaced::Begun(generation) if under_way => answer(Replacing::Started { generation }),
            Replaced::Begun(generation) => vec![
                self.save(),
                Command::Replacing(asker, Replacing::Started { generation }),
                Command::Publish,
            ],
            Replaced::Serves(generation) => answer(Replacing::Counts { generation }),
            Replaced::None => refused(
                "there are no timestamp servers yet: the cluster is still being set up".to_owned(),
            ),
            Replaced::HostsNone => {
                refused(format!("{member} does not run a timestamp server for this cluster"))
            }
            Replaced::HostsAnother => refused(format!(
                "{with} already runs a timestamp server: name a member that does not"
            )),
            Replaced::Busy(number) => {
                let text = format!(
                    "the change to timestamp server configuration {number} is still in progress"
                );
                answer(Replacing::Refused(Coded::new(Code::TIMESTAMPS_CHANGE, text)))
            }
            Replaced::Only => refused(format!(
                "{member} runs the only timestamp server, so no other member knows the last \
                 timestamp issued: restore its newest timestamp.state"
            )),
        }
    }
}

fn is_among(member: &MemberName, here: &[Voter]) -> bool {
    here.iter().any(|voter| voter.member == *member)
}
