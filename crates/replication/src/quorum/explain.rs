//! Explains which failures a quorum policy survives and what it costs, for operators and scripts. [pure]

use std::collections::BTreeMap;
use std::fmt;

use plimsoll_node::cluster::{AckWhen, DomainName, MemberName, QuorumConfig, Voter};
use schemars::JsonSchema;
use serde::{Deserialize, Serialize};

use super::{rule, weights};

/// A member, as far as it matters here.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Party {
    pub name: MemberName,
    /// `false` for a witness.
    pub has_server: bool,
    /// With whom it may be lost.
    pub domain: Option<DomainName>,
}

/// The facts besides the policy that a COMMIT depends on.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Setting {
    /// The member whose server is writable.
    pub source: MemberName,
    /// When a COMMIT is acknowledged.
    pub ack: AckWhen,
    pub members: Vec<Party>,
    /// The members that run a timestamp server. A majority of them must answer.
    pub timestamps: Vec<MemberName>,
    /// Voters whose logs are already lost, and whose members now have new ones.
    pub gone: Vec<Voter>,
    /// Whether failover is automatic.
    pub automatic: bool,
}

/// The active quorum policy.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[schemars(rename = "QuorumExplanation")]
pub struct Explanation {
    /// The policy as `plimsoll status` shows it; both policies during a change.
    pub rule: String,
    /// Which members a COMMIT waits for.
    pub waits_for: String,
    /// Any this many logs can be lost without losing an acknowledged write.
    pub may_be_lost: usize,
    /// Writes continue with any this many members down, except the source.
    pub may_be_away: usize,
    /// Writes continue with any this many members down, including the source.
    pub may_fail: usize,
    /// The effect of losing each member, and each failure domain.
    pub losses: Vec<Loss>,
    /// Weaknesses of this policy.
    pub warnings: Vec<String>,
}

/// The effect of losing one member or failure domain.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
pub struct Loss {
    /// The member, or the failure domain with its members.
    pub lost: String,
    /// The effect on writes.
    pub writes: Writes,
    /// The members that blocked writes wait for.
    pub waits_for: Option<String>,
    /// The next source will have every acknowledged write.
    pub keeps_acknowledged: bool,
    /// A database server remains. Otherwise, restore one from a backup.
    pub keeps_server: bool,
}

/// The effect of a failure on writes.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(rename_all = "snake_case")]
pub enum Writes {
    /// Writes continue.
    GoOn,
    /// Writes continue after a failover.
    GoOnElsewhere,
    /// Writes block until the members return.
    Wait,
}

/// What commits need now: `configs` is one, or old and new during a joint change.
pub fn explain(configs: &[QuorumConfig], setting: &Setting) -> Explanation {
    let words: Vec<String> = configs.iter().map(rule::in_words).collect();
    let least = |of: &dyn Fn(&QuorumConfig) -> usize| configs.iter().map(of).min().unwrap_or(0);
    let gone = setting.gone.len();
    let may_be_lost = least(&rule::may_be_lost).saturating_sub(gone);
    let may_be_away = least(&|config| setting.may_be_away(config));
    let servers = setting.members.iter().filter(|member| member.has_server).count();
    let successors = if setting.automatic { servers.saturating_sub(1) } else { 0 };
    let mut explanation = Explanation {
        rule: words.join(", and "),
        waits_for: waits_for(configs, setting),
        may_be_lost,
        may_be_away,
        may_fail: may_be_lost.min(may_be_away).min(successors),
        losses: losses(configs, setting),
        warnings: Vec::new(),
    };
    explanation.warnings = warnings(&explanation, &setting.gone);
    explanation.warnings.extend(configs.iter().rev().find_map(|config| price(config, setting)));
    explanation
}

impl Setting {
    fn applies(&self, voter: &Voter) -> bool {
        self.members.iter().any(|member| member.name == voter.member && member.has_server)
    }

    fn may_be_away(&self, config: &QuorumConfig) -> usize {
        let timestamps = self.timestamps.len().saturating_sub(1) / 2;
        let mut spare = rule::may_be_away(config).saturating_sub(self.gone.len());
        if !self.timestamps.is_empty() {
            spare = spare.min(timestamps);
        }
        if self.ack == AckWhen::Applied {
            let mut appliers = config.unweighted();
            appliers.voters.retain(|voter| self.applies(voter));
            spare = spare.min(rule::may_be_away(&appliers));
        }
        spare
    }

    /// Whether this voter's log survives the loss of `lost`.
    fn is_left(&self, voter: &Voter, lost: &[&MemberName]) -> bool {
        !lost.contains(&&voter.member) && !self.gone.contains(voter)
    }

    /// The members that writes wait for while `lost` are down. `None` if writes continue.
    fn missing(&self, configs: &[QuorumConfig], lost: &[&MemberName]) -> Option<String> {
        let there = |voter: &Voter| self.is_left(voter, lost);
        let applied = |voter: &Voter| there(voter) && self.applies(voter);
        for config in configs {
            let mut missing = rule::missing_for_commit(config, there);
            if lost.contains(&&self.source) {
                missing = missing.or_else(|| rule::missing_for_fence(config, there));
            }
            if self.ack == AckWhen::Applied {
                let appliers = config.unweighted();
                missing = missing.or_else(|| rule::missing_for_commit(&appliers, applied));
            }
            if let Some(missing) = missing {
                return Some(missing.to_string());
            }
        }
        let silent: Vec<&str> = self
            .timestamps
            .iter()
            .filter(|name| lost.contains(name))
            .map(MemberName::as_str)
            .collect();
        if silent.len() * 2 > self.timestamps.len() {
            return Some(format!("the timestamp servers of {}", silent.join(", ")));
        }
        if !self.has_server(lost) {
            return Some(format!("the server of {}", self.source));
        }
        let by_hand = !self.automatic && lost.contains(&&self.source);
        by_hand.then(|| "`plimsoll switchover`".to_owned())
    }

    fn has_server(&self, lost: &[&MemberName]) -> bool {
        self.members.iter().any(|one| one.has_server && !lost.contains(&&one.name))
    }

    fn loss(&self, configs: &[QuorumConfig], called: String, lost: &[&MemberName]) -> Loss {
        let waits_for = self.missing(configs, lost);
        let there = |voter: &Voter| self.is_left(voter, lost);
        let writes = match (&waits_for, lost.contains(&&self.source)) {
            (Some(_), _) => Writes::Wait,
            (None, true) => Writes::GoOnElsewhere,
            (None, false) => Writes::GoOn,
        };
        // The surviving voters intersect every commit quorum exactly when they form a fence (I6).
        let fenced = |config| rule::missing_for_fence(config, there).is_none();
        let keeps_acknowledged = configs.iter().all(fenced);
        let keeps_server = self.has_server(lost);
        Loss { lost: called, writes, waits_for, keeps_acknowledged, keeps_server }
    }
}

fn waits_for(configs: &[QuorumConfig], setting: &Setting) -> String {
    let others = configs.iter().map(rule::may_be_lost).max().unwrap_or(0);
    let applied = match setting.ack {
        AckWhen::Flushed => "",
        AckWhen::Applied => {
            ", and until the same number of members have applied it (witnesses do not apply)"
        }
    };
    let always = |member: &&MemberName| {
        let there = |voter: &Voter| voter.member != **member;
        configs.iter().any(|config| rule::missing_for_commit(config, there).is_some())
    };
    let names = setting.members.iter().map(|member| &member.name);
    let always = names.filter(|name| **name != setting.source).filter(always);
    let always: Vec<&str> = always.map(MemberName::as_str).collect();
    let elsewhere = match configs.iter().map(|config| config.rule.domains()).max() {
        None | Some(0) => String::new(),
        Some(least) => format!(", so that {least} failure domains have it"),
    };
    let mut text = match others {
        0 => "A COMMIT waits for one log, usually the source's own".to_owned(),
        1 => {
            format!("A COMMIT waits for the source's own log and the fastest other one{elsewhere}")
        }
        _ => format!(
            "A COMMIT waits for the source's own log and the fastest {others} others{elsewhere}"
        ),
    };
    if configs.iter().any(|config| config.rule.weights().is_some()) {
        text.push_str(
            ", and then until the members that have it hold more than half of the weight",
        );
    }
    text.push_str(applied);
    if !always.is_empty() {
        text.push_str(&format!("; it always needs {}", always.join(", ")));
    }
    text + "."
}

fn losses(configs: &[QuorumConfig], setting: &Setting) -> Vec<Loss> {
    let votes = |member: &&Party| {
        configs.iter().any(|config| config.voters.iter().any(|voter| voter.member == member.name))
    };
    let mut losses = Vec::new();
    let mut domains: BTreeMap<&DomainName, Vec<&MemberName>> = BTreeMap::new();
    for Party { name, domain, .. } in setting.members.iter().filter(votes) {
        let source = if *name == setting.source { " (the source)" } else { "" };
        losses.push(setting.loss(configs, format!("{name}{source}"), &[name]));
        if let Some(domain) = domain {
            domains.entry(domain).or_default().push(name);
        }
    }
    // The purpose of weights: failover works while other members are down, if those are light.
    let weighed = configs.iter().all(|config| config.rule.weights().is_some());
    let second = setting.members.iter().filter(votes).filter(|one| one.name != setting.source);
    for Party { name, .. } in second.filter(|_| weighed) {
        let (source, called) = (&setting.source, format!("{} and {name}", setting.source));
        losses.push(setting.loss(configs, called, &[source, name]));
    }
    for (domain, members) in domains {
        let names: Vec<&str> = members.iter().map(|name| name.as_str()).collect();
        let called = format!("{domain}: {}", names.join(", "));
        losses.push(setting.loss(configs, called, &members));
    }
    losses
}

fn warnings(explained: &Explanation, gone: &[Voter]) -> Vec<String> {
    let lost = |voter: &Voter| {
        format!(
            "the log of voter {0} is lost, which reduces fault tolerance: run `plimsoll member \
             replace {0}` to make its new log a voter",
            voter.member
        )
    };
    let mut warnings: Vec<String> = gone.iter().map(lost).collect();
    if explained.may_be_lost == 0 && gone.is_empty() {
        let text = "this quorum policy tolerates no disk loss: a COMMIT returns when a single disk has \
             it, and is lost with that disk. Set `tolerate = 1` to require a second copy";
        warnings.push(text.to_owned());
    }
    if explained.may_be_away == 0 {
        let text = "there is a single point of failure: the table shows which outage blocks every \
             COMMIT. Add a member there (a witness is enough); otherwise a disk that is \
             permanently lost there cannot be replaced";
        warnings.push(text.to_owned());
    }
    warnings
}

/// The availability that the weights cost, in exchange for a smaller fence.
fn price(config: &QuorumConfig, setting: &Setting) -> Option<String> {
    let away = weights::price(config, &setting.source)?.join(", ");
    Some(format!(
        "with these weights, writes block at {} while {away} are down; with equal weights they \
         would continue",
        setting.source
    ))
}

/// `1 of them is`, `3 of them are`.
fn of_them(count: usize, one: &str, more: &str) -> String {
    format!("{count} of them {}", if count == 1 { one } else { more })
}

impl Explanation {
    /// What holds whoever it befalls.
    fn promises(&self) -> String {
        let mut text = String::new();
        if self.may_be_lost > 0 {
            let lose = of_them(self.may_be_lost, "loses its disk", "lose their disks");
            text = format!("No acknowledged write is lost when any {lose} permanently.\n");
        }
        let away = of_them(self.may_be_away, "is down", "are down");
        if self.may_fail > 0 && self.may_fail == self.may_be_away {
            text += &format!("Writes continue while any {away}, including the source.\n");
        } else if self.may_be_away > 0 {
            text += &format!("Writes continue while any {away}, other than the source. ");
            text += &match self.may_fail {
                0 => "While the source is down, writes may block.\n".to_owned(),
                most => format!("If the source is one of them, the limit is {most} in total.\n"),
            };
        }
        text
    }
}

impl fmt::Display for Explanation {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{}\n\n{}\n{}", self.rule, self.waits_for, self.promises())?;
        for warning in &self.warnings {
            writeln!(f, "WARNING: {warning}.")?;
        }
        let rows = self.losses.iter().map(|loss| {
            let writes = match (loss.writes, &loss.waits_for) {
                (Writes::GoOn, _) => "continue".to_owned(),
                (Writes::GoOnElsewhere, _) => "continue after failover".to_owned(),
                (Writes::Wait, missing) => {
                    format!("wait for {}", missing.as_deref().unwrap_or("them"))
                }
            };
            let kept = match (loss.keeps_acknowledged, loss.keeps_server) {
                (true, true) => "all kept",
                (true, false) => "kept in the logs only; restore a server from a backup",
                (false, _) => "MAY BE LOST",
            };
            [loss.lost.clone(), writes, kept.to_owned()]
        });
        let head = ["IF THIS IS LOST", "WRITES", "ACKNOWLEDGED WRITES"].map(str::to_owned);
        let rows: Vec<[String; 3]> = std::iter::once(head).chain(rows).collect();
        let width = |column: usize| rows.iter().map(|row| row[column].len()).max().unwrap_or(0);
        let (first, second) = (width(0), width(1));
        writeln!(f)?;
        for [lost, writes, kept] in &rows {
            writeln!(f, "{lost:<first$}  {writes:<second$}  {kept}")?;
        }
        Ok(())
    }
}

#[cfg(test)]
mod tests;
