//! What the coordinator must never forget: plain data, written before any answer that rests on it.

use plimsoll_node::cluster::{
    AckWhen, Degraded, DomainName, LogFormat, MemberName, QuorumConfig, QuorumPolicy, Shipper,
    Voter,
};
use plimsoll_node::token::GivenUp;
use plimsoll_replication::report::{Consumer, Knowledge};
use plimsoll_replication::timestamp::Succession;
use serde::{Deserialize, Serialize};
use wal::{ClusterId, Epoch, LogPoint};

use super::{Accession, Fall};

/// The cluster as it is first made, and as the configuration file has it now.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Settings {
    /// Whose server takes writes.
    pub source: MemberName,
    /// What makes a record committed.
    pub rule: QuorumPolicy,
    /// What releases COMMIT.
    pub ack: AckWhen,
    /// Everybody.
    pub members: Vec<Member>,
    /// N, the number of timestamp servers: odd, and no more than there are members.
    pub timestamps: usize,
    /// Several coordinators share the store, each with a file of its own. Which of the files is the newest nobody knows,
    /// so none moves a member.
    pub shared: bool,
}

/// A configured member.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct Member {
    /// Its name.
    pub name: MemberName,
    /// `host:port` at which the other members reach it.
    pub listen: String,
    /// `false` for a witness.
    pub has_server: bool,
    /// With whom it may be lost, as the file says now. A rule that counts domains has its own record.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub domain: Option<DomainName>,
}

impl Member {
    /// As it is once it stands where `named` says; `None`: it does already. A domain that is not named stays.
    pub(super) fn moved_by(&self, named: &Member) -> Option<Member> {
        let domain = named.domain.clone().or(self.domain.clone());
        let moved = Member { listen: named.listen.clone(), domain, ..self.clone() };
        (moved != *self).then_some(moved)
    }
}

/// The last grant.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct Granted {
    /// The epoch and the grant's id.
    pub shipper: Shipper,
    /// To whom.
    pub voter: Voter,
    /// Its EpochStart is known to be committed under all of its rules.
    pub complete: bool,
}

/// Everything durable.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
#[serde(deny_unknown_fields)]
pub struct State {
    /// Made with the store.
    pub cluster: ClusterId,
    /// Whose server is the source; only its agent is granted an epoch.
    pub source: MemberName,
    /// The rule of the first configuration.
    pub rule: QuorumPolicy,
    /// What releases COMMIT.
    pub ack: AckWhen,
    /// Everybody, in the order of the file that the store was made from.
    pub members: Vec<Member>,
    /// During the bootstrap: who has registered, with the log that is to count.
    pub seen: Vec<Voter>,
    /// The configuration in force; `None` until every member has registered once.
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
    /// Voters whose log came back shorter than that. They count for nothing until replaced (I16).
    pub shortened: Vec<Voter>,
    /// Named consumers of the change feed. A store without any is one that an older version reads.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub consumers: Vec<Consumer>,
    /// The log's format in force. It only grows; a store made before there was a second one has the
    /// first.
    #[serde(default)]
    pub log_format: LogFormat,
    /// The timestamp servers.
    #[serde(default)]
    pub timestamps: Succession,
    /// The last change of source. A store without any is one that an older version reads.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub succession: Option<Accession>,
    /// Servers that died as source, the oldest first.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub falls: Vec<Fall>,
    /// The rule was weakened by hand, and has not been made good since.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub degraded: Option<Degraded>,
    /// COMMITs at the source wait for nobody, as the verbs to and from native replication have it: whoever follows it
    /// while it lives makes two sources.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub loose: bool,
    /// What was lost, or may have been, when a source was made by force.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub given_up: Vec<GivenUp>,
}

impl State {
    /// A cluster that nobody has registered with yet.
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
            loose: false,
            given_up: Vec::new(),
        }
    }

    /// What a shipper commits under: nothing before the bootstrap, one, or old and new.
    pub fn commit(&self) -> Vec<QuorumConfig> {
        self.config.iter().chain(&self.incoming).cloned().collect()
    }

    /// The configuration that will be in force when no change is under way.
    pub fn newest(&self) -> Option<&QuorumConfig> {
        self.incoming.as_ref().or(self.config.as_ref())
    }

    /// The last epoch granted.
    pub fn epoch(&self) -> Option<Epoch> {
        self.granted.as_ref().map(|granted| granted.shipper.epoch)
    }

    /// What of it only grows: an agent that knows more has heard of a newer store.
    pub fn knowledge(&self) -> Knowledge {
        let shipper = self.granted.as_ref().map(|granted| granted.shipper);
        let configs = self.config.iter().chain(&self.incoming);
        Knowledge::new(self.cluster, shipper, configs, &self.timestamps)
    }

    /// The configured member of that name.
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

    /// A rule was given up by hand, and nothing is known to be committed under the one in its place yet. Every other
    /// change is to something else.
    pub fn is_weakening(&self) -> bool {
        let parts = |config: &QuorumConfig| (config.rule.clone(), config.voters.clone());
        self.incoming.is_some()
            && self.incoming.as_ref().map(parts) == self.config.as_ref().map(parts)
    }

    /// Whether this very log counts in a configuration of now, or of the change under way.
    pub fn votes(&self, voter: &Voter) -> bool {
        self.config.iter().chain(&self.incoming).any(|config| config.voters.contains(voter))
    }

    /// Whether a log of this member counts now, or in the change under way.
    pub fn counts(&self, member: &MemberName) -> bool {
        self.config.iter().chain(&self.incoming).any(|config| config.counts(member))
    }

    /// Whether the cluster was made to go on without this member, and has not counted it in since.
    pub fn is_left_out(&self, member: &MemberName) -> bool {
        self.degraded.as_ref().is_some_and(|known| known.without.contains(member))
            && !self.counts(member)
    }

    /// Who of those that are `here` counts again when `to` is made the source by force. Where `to` was left out, all that
    /// were: no source is there to count them in, and any of them may have the greatest log (I7).
    pub fn returning(&self, to: &MemberName, here: &[Voter]) -> Vec<Voter> {
        let returns = |voter: &&Voter| self.is_left_out(to) && self.is_left_out(&voter.member);
        here.iter().filter(returns).cloned().collect()
    }

    /// Whether the change under way has the cluster go on without this member.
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

    /// After a rule was given up: any of them may be the only one that has what was acknowledged last under it (I7).
    pub fn ask_all_that_are_left(&mut self) {
        let (Some(degraded), Some(config)) = (&self.degraded, &self.config) else { return };
        let (generation, voters) = (config.generation, degraded.asked.clone());
        self.fence.push(QuorumConfig { generation, rule: QuorumPolicy::Any { k: 1 }, voters });
    }

    /// The current shipper's records are committed under everything it may commit under: nothing older
    /// needs a fence of its own.
    pub fn narrow(&mut self) {
        self.fence = self.commit();
    }

    /// How the configuration file differs from what is in force, one sentence each.
    pub fn differences(&self, settings: &Settings) -> Vec<String> {
        let mut found = Vec::new();
        let mut differs = |what: &str, file: &dyn std::fmt::Debug, store: &dyn std::fmt::Debug| {
            found.push(format!(
                "the configuration file says {what} {file:?}, but the cluster has {store:?}: the \
                 cluster's value stays active"
            ));
        };
        // The file names the first one; a successor is no difference.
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
