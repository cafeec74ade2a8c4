//! The coordinator's durable state: plain data, saved before any answer that depends on it.

use plimsoll_node::cluster::{
    AckWhen, Degraded, DomainName, LogFormat, MemberName, QuorumConfig, QuorumPolicy, Shipper,
    Voter,
};
use plimsoll_node::token::GivenUp;
use plimsoll_replication::report::{Consumer, Knowledge};
use plimsoll_replication::timestamp::Succession;
use serde::{Deserialize, Serialize};
use wal::{ClusterId, Epoch, Incarnation, LogPoint};

/// The cluster as the configuration file describes it. A new cluster is created from this.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Settings {
    pub source: MemberName,
    /// The quorum policy.
    pub rule: QuorumPolicy,
    /// When a COMMIT is acknowledged.
    pub ack: AckWhen,
    pub members: Vec<Member>,
    /// N, the number of timestamp servers: odd, and no more than there are members.
    pub timestamps: usize,
    /// Several coordinators share the store, each with its own file. It is unknown which file is the newest,
    /// so none of them changes a member's address.
    pub shared: bool,
}

/// A configured member.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct Member {
    pub name: MemberName,
    /// `host:port` at which the other members reach it.
    pub listen: String,
    /// `false` for a witness.
    pub has_server: bool,
    /// Its current failure domain. A quorum policy with domains keeps its own copy.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub domain: Option<DomainName>,
}

impl Member {
    /// This member with the address and failure domain of `named`, or `None` if nothing changes. It keeps its
    /// domain if `named` has none.
    pub(super) fn moved_by(&self, named: &Member) -> Option<Member> {
        let domain = named.domain.clone().or(self.domain.clone());
        let moved = Member { listen: named.listen.clone(), domain, ..self.clone() };
        (moved != *self).then_some(moved)
    }
}

/// The last grant.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct Granted {
    pub shipper: Shipper,
    pub voter: Voter,
    /// Its EpochStart is known to be committed under all of its quorum policies.
    pub complete: bool,
}

/// Everything durable.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
#[serde(deny_unknown_fields)]
pub struct State {
    /// Generated when the store is created.
    pub cluster: ClusterId,
    /// The member whose server is the source. Only its agent is granted an epoch.
    pub source: MemberName,
    /// The quorum policy of the first configuration.
    pub rule: QuorumPolicy,
    /// When a COMMIT is acknowledged.
    pub ack: AckWhen,
    /// In the order of the configuration file that the store was created from.
    pub members: Vec<Member>,
    /// During the bootstrap: the registered members, each with the log that will vote.
    pub seen: Vec<Voter>,
    /// The active configuration. `None` until every member has registered once.
    pub config: Option<QuorumConfig>,
    /// A joint change under way: commit needs `config` and this.
    pub incoming: Option<QuorumConfig>,
    /// The last grant; its epoch is the highest ever granted.
    pub granted: Option<Granted>,
    /// What a fence must satisfy: every configuration that a shipper may have committed under since the
    /// last epoch known to be complete (I6).
    pub fence: Vec<QuorumConfig>,
    /// For each voter the highest point it reported as committed and matched (I16).
    pub reached: Vec<(Voter, LogPoint)>,
    /// Voters whose log came back shorter than that. They do not vote until they are replaced (I16).
    pub shortened: Vec<Voter>,
    /// Named consumers of the change feed.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub consumers: Vec<Consumer>,
    /// The active log format, which only grows. A store without this field has the first format.
    #[serde(default)]
    pub log_format: LogFormat,
    #[serde(default)]
    pub timestamps: Succession,
    /// The last change of source.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub succession: Option<SourceTransition>,
    /// Failures of sources, oldest first.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub falls: Vec<SourceFailure>,
    /// An operator has degraded the quorum policy, and it is not restored yet.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub degraded: Option<Degraded>,
    /// The source's COMMITs bypass the quorum, as during `attach` and `detach`. Promoting another server
    /// while it runs would make two sources.
    #[serde(rename = "loose", default, skip_serializing_if = "std::ops::Not::not")]
    pub bypasses_quorum: bool,
    /// What was, or may have been, lost in forced promotions.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub given_up: Vec<GivenUp>,
}

impl State {
    /// A cluster before its first registration.
    pub fn new(settings: &Settings, cluster: ClusterId) -> State {
        State {
            cluster,
            source: settings.source.clone(),
            rule: settings.rule.clone(),
            ack: settings.ack,
            members: settings.members.clone(),
            seen: Vec::new(),
            config: None,
            incoming: None,
            granted: None,
            fence: Vec::new(),
            reached: Vec::new(),
            shortened: Vec::new(),
            consumers: Vec::new(),
            log_format: LogFormat::CURRENT,
            timestamps: Succession::default(),
            succession: None,
            falls: Vec::new(),
            degraded: None,
            bypasses_quorum: false,
            given_up: Vec::new(),
        }
    }

    /// The configurations that a shipper commits under: none during the bootstrap, one, or the old and the new.
    pub fn commit(&self) -> Vec<QuorumConfig> {
        self.config.iter().chain(&self.incoming).cloned().collect()
    }

    /// The configuration that is active once no change is in progress.
    pub fn newest(&self) -> Option<&QuorumConfig> {
        self.incoming.as_ref().or(self.config.as_ref())
    }

    /// The last epoch granted.
    pub fn epoch(&self) -> Option<Epoch> {
        self.granted.as_ref().map(|granted| granted.shipper.epoch)
    }

    /// The parts that only grow. An agent that knows more has seen a newer store.
    pub fn knowledge(&self) -> Knowledge {
        let shipper = self.granted.as_ref().map(|granted| granted.shipper);
        let configs = self.config.iter().chain(&self.incoming);
        Knowledge::new(self.cluster, shipper, configs, &self.timestamps)
    }

    pub fn member(&self, name: &MemberName) -> Option<&Member> {
        self.members.iter().find(|member| &member.name == name)
    }

    /// Members that have never registered, in order; empty once the bootstrap is over.
    pub fn unseen(&self) -> Vec<MemberName> {
        if self.config.is_some() {
            return Vec::new();
        }
        let seen = |member: &&Member| !self.seen.iter().any(|voter| voter.member == member.name);
        self.members.iter().filter(seen).map(|member| member.name.clone()).collect()
    }

    /// Whether the policy was degraded, and nothing is known to be committed under the new one yet. Only then
    /// does `incoming` have the same policy and voters as `config`.
    pub(crate) fn is_weakening(&self) -> bool {
        let parts = |config: &QuorumConfig| (config.rule.clone(), config.voters.clone());
        self.incoming.is_some()
            && self.incoming.as_ref().map(parts) == self.config.as_ref().map(parts)
    }

    /// Whether this exact log is a voter in the active or the incoming configuration.
    pub fn votes(&self, voter: &Voter) -> bool {
        self.config.iter().chain(&self.incoming).any(|config| config.voters.contains(voter))
    }

    /// Whether any log of this member is a voter in the active or the incoming configuration.
    pub fn counts(&self, member: &MemberName) -> bool {
        self.config.iter().chain(&self.incoming).any(|config| config.counts(member))
    }

    /// Whether a degrade or a forced promotion left this member out, and it has not been added again.
    pub(crate) fn is_left_out(&self, member: &MemberName) -> bool {
        self.degraded.as_ref().is_some_and(|known| known.without.contains(member))
            && !self.counts(member)
    }

    /// The members in `here` that become voters again when `to` is promoted by force. If `to` was left out,
    /// that is all that were: no source exists to add them, and any of them may have the greatest log (I7).
    pub fn returning(&self, to: &MemberName, here: &[Voter]) -> Vec<Voter> {
        let returns = |voter: &&Voter| self.is_left_out(to) && self.is_left_out(&voter.member);
        here.iter().filter(returns).cloned().collect()
    }

    /// Whether the change in progress removes this member.
    pub fn leaves(&self, member: &MemberName) -> bool {
        let counts = |config: &QuorumConfig| config.counts(member);
        self.config.as_ref().is_some_and(counts)
            && self.incoming.as_ref().is_some_and(|incoming| !counts(incoming))
    }

    /// Adds to the fence what is not in it yet (I6: it only grows, but for [`State::narrow`]).
    pub fn widen(&mut self) {
        for config in self.commit() {
            if !self.fence.contains(&config) {
                self.fence.push(config);
            }
        }
    }

    /// After a degrade, the fence needs all remaining members: any one of them may be the only one with the
    /// last acknowledged record (I7).
    pub(crate) fn ask_all_that_are_left(&mut self) {
        let (Some(degraded), Some(config)) = (&self.degraded, &self.config) else { return };
        let (generation, voters) = (config.generation, degraded.asked.clone());
        self.fence.push(QuorumConfig { generation, rule: QuorumPolicy::Any { k: 1 }, voters });
    }

    /// The current shipper's records are committed under everything it may commit under: nothing older
    /// needs a fence of its own.
    pub fn narrow(&mut self) {
        self.fence = self.commit();
    }

    /// Makes the source the only member, without a joint change. No agent may run, and the source's `log` must have
    /// what any member had. `None` if there is no log.
    pub(crate) fn keep_only_source(&mut self, log: Option<Incarnation>) {
        self.members.retain(|member| member.name == self.source);
        self.config = self.incoming.take().or(self.config.take());
        if let Some(config) = &mut self.config {
            config.generation += 1;
            config.voters.retain(|voter| voter.member == self.source);
            for voter in &mut config.voters {
                voter.incarnation = log.unwrap_or(voter.incarnation);
            }
        }
        (self.seen, self.reached, self.shortened) = Default::default();
        self.narrow();
    }

    /// How the configuration file differs from the stored state, one sentence each.
    pub fn differences(&self, settings: &Settings) -> Vec<String> {
        let mut found = Vec::new();
        let mut differs = |what: &str, file: &dyn std::fmt::Debug, store: &dyn std::fmt::Debug| {
            found.push(format!(
                "the configuration file says {what} {file:?}, but the cluster has {store:?}: the \
                 cluster's value stays active"
            ));
        };
        // The file names the first source, so a successor is not a difference.
        if settings.source != self.source && self.succession.is_none() {
            differs("source =", &settings.source.as_str(), &self.source.as_str());
        }
        let rule = self.newest().map_or(&self.rule, |config| &config.rule);
        let (file, store) = (settings.rule.members(), rule.members());
        if file != store {
            differs("tolerate =", &file.saturating_sub(1), &store.saturating_sub(1));
        }
        let (file, store) = (settings.rule.domains().max(1), rule.domains().max(1));
        if file != store {
            differs("domains =", &file, &store);
        }
        if settings.ack != self.ack {
            differs("ack =", &settings.ack, &self.ack);
        }
        let servers = self.timestamps.in_force.as_ref().map(|now| now.servers.len());
        if let Some(servers) = servers.filter(|servers| *servers != settings.timestamps) {
            differs("timestamps =", &settings.timestamps, &servers);
        }
        for member in &settings.members {
            match self.member(&member.name) {
                None => found.push(format!(
                    "the configuration file lists {0}, which is not a member of the cluster: add \
                     it with `plimsoll member add {0}`",
                    member.name
                )),
                Some(known) if settings.shared && known.moved_by(member).is_some() => {
                    found.push(format!(
                        "the configuration file has a different address for {0} than the \
                         cluster's {1}: if it has moved, run `plimsoll member add {0} --listen \
                         {2}`",
                        member.name, known.listen, member.listen
                    ));
                }
                // The file names the first source, which a cutover makes a witness.
                Some(known) if !known.has_server && member.name == settings.source => {}
                Some(known) if known.has_server != member.has_server => found.push(format!(
                    "the configuration file changes whether {} is a witness: the cluster keeps \
                     the stored role",
                    member.name
                )),
                Some(_) if store > 1 && rule.domain(&member.name) != member.domain.as_ref() => {
                    found.push(format!(
                        "the configuration file gives {} another failure domain: the active \
                         quorum policy keeps the stored one",
                        member.name
                    ));
                }
                Some(_) => {}
            }
        }
        for known in &self.members {
            if !settings.members.iter().any(|member| member.name == known.name) {
                found.push(format!(
                    "the configuration file does not list {}, which is a member of the cluster: \
                     it remains a member",
                    known.name
                ));
            }
        }
        found
    }
}

/// A change of source.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct SourceTransition {
    /// The old source.
    pub from: MemberName,
    /// The new source.
    pub to: MemberName,
    pub step: Step,
    /// When it began: microseconds since 1970 UTC, by the coordinator's clock.
    pub at: i64,
}

/// The progress of a change of source.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
pub enum Step {
    /// In a switchover, the old source stops new writes and lets those in progress finish.
    Closing,
    /// The new source fences, fetches the log and applies it.
    Opening,
    /// The new source takes writes.
    Open,
}

/// A failure of a source.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct SourceFailure {
    pub member: MemberName,
    /// When: microseconds since 1970 UTC.
    pub at: i64,
}
