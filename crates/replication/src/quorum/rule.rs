//! Evaluates a quorum policy. Pure, and shared by the shipper and the coordinator.
//!
//! Only the commit quorum is configured: a fence is any set of promises that leaves no commit quorum among the other
//! voters. So every commit quorum intersects every fence (I6); the tests enumerate this for all policies up to seven
//! voters. During a joint change both the old and the new policy must hold, which the `_all` functions check.

use std::cmp::Reverse;
use std::collections::{BTreeMap, BTreeSet};

use plimsoll_node::cluster::{
    DomainName, ErrorClass, MemberName, QuorumConfig, QuorumPolicy, Voter,
};
use plimsoll_node::explain::Code;
use wal::Lsn;

/// A quorum policy that cannot work.
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
pub enum Error {
    /// The policy requires no flush at all, or more flushes than there are voters.
    #[error(
        "{k} of {voters} members is not a valid quorum: set tolerate to a value from 0 to {most}"
    )]
    Impossible {
        k: usize,
        voters: usize,
        /// The greatest `tolerate` that works.
        most: usize,
    },
    /// One name counted twice.
    #[error("member {0} is listed twice among the voters")]
    Twice(MemberName),
    /// A voter's failure domain is unknown.
    #[error(
        "{0} has no failure domain, which the quorum policy requires: set `domain` in coordinator.members"
    )]
    NoDomain(MemberName),
    /// The voters span fewer failure domains than the policy requires.
    #[error("the members are in {there} failure domains, but the quorum policy requires {least}")]
    TooFewDomains {
        least: usize,
        /// The number of domains that the voters span.
        there: usize,
    },
    /// All voters together have too little weight to commit.
    #[error(
        "these members hold {there} of the total weight {all}, but a COMMIT needs more than half: \
         recompute the weights with `plimsoll quorum set --weighted`"
    )]
    TooLight {
        /// The voters' weight.
        there: u64,
        /// The total weight in the policy.
        all: u64,
    },
}

impl Error {
    /// A person has to change the configuration.
    pub fn class(&self) -> ErrorClass {
        ErrorClass::Fatal
    }

    pub fn code(&self) -> Code {
        match self {
            Error::Impossible { .. }
            | Error::Twice(_)
            | Error::NoDomain(_)
            | Error::TooFewDomains { .. }
            | Error::TooLight { .. } => Code::CONFIG_QUORUM,
        }
    }
}

/// Rejects a policy that could never commit, or would commit without any flush.
pub fn check(config: &QuorumConfig) -> Result<(), Error> {
    let QuorumConfig { rule, voters, .. } = config;
    let mut names = BTreeSet::new();
    if let Some(twice) = voters.iter().find(|voter| !names.insert(&voter.member)) {
        return Err(Error::Twice(twice.member.clone()));
    }
    let (k, voters) = (rule.members(), voters.len());
    if k == 0 || k > voters {
        return Err(Error::Impossible { k, voters, most: voters.saturating_sub(1) });
    }
    let there: u64 = names.iter().map(|member| rule.weight(member)).sum();
    if !rule.outweighs(there) {
        let all = rule.weights().into_iter().flat_map(|weights| weights.values());
        return Err(Error::TooLight { there, all: all.copied().map(u64::from).sum() });
    }
    let least = rule.domains();
    if least == 0 {
        return Ok(());
    }
    if let Some(nowhere) = names.into_iter().find(|member| rule.domain(member).is_none()) {
        return Err(Error::NoDomain(nowhere.clone()));
    }
    let there = by_domain(config, |_| true).len();
    if least > there { Err(Error::TooFewDomains { least, there }) } else { Ok(()) }
}

/// How many of these voters, taken in this order, form a quorum. `None` if all of them together do not.
fn enough<'a>(rule: &QuorumPolicy, voters: impl IntoIterator<Item = &'a Voter>) -> Option<usize> {
    let mut domains: Vec<&DomainName> = Vec::new();
    let mut voters = voters.into_iter();
    let (mut taken, mut weight) = (0, 0);
    while taken < rule.members() || domains.len() < rule.domains() || !rule.outweighs(weight) {
        let member = &voters.next()?.member;
        let domain = rule.domain(member);
        taken += 1;
        weight += rule.weight(member);
        domains.extend(domain.filter(|domain| !domains.contains(domain)));
    }
    Some(taken)
}

/// The greatest LSN that satisfies the policy, if any.
///
/// `flushed` gives the position up to which a voter's log is fsynced *and matched* with this shipper (I15), or `None`
/// if the voter has nothing, is unreachable, or is excluded (I16). The caller must check that the result is a record
/// of the current epoch (I2).
pub fn committed(config: &QuorumConfig, flushed: impl Fn(&Voter) -> Option<Lsn>) -> Option<Lsn> {
    first_quorum(config, |voter| flushed(voter).map(Reverse)).map(|Reverse(lsn)| lsn)
}

/// Whether the voters selected by `there` form a commit quorum.
pub fn commits(config: &QuorumConfig, there: impl Fn(&Voter) -> bool) -> bool {
    first_quorum(config, |voter| there(voter).then_some(())).is_some()
}

/// The earliest point at which a quorum is present, given the point from which each voter is present, if ever.
pub fn first_quorum<T: Ord + Copy>(
    config: &QuorumConfig,
    from: impl Fn(&Voter) -> Option<T>,
) -> Option<T> {
    let points = config.voters.iter().filter_map(|voter| Some((from(voter)?, voter)));
    let mut points: Vec<(T, &Voter)> = points.collect();
    points.sort_unstable_by_key(|(point, _)| *point);
    let last = enough(&config.rule, points.iter().map(|(_, voter)| *voter))?.checked_sub(1)?;
    points.get(last).map(|(point, _)| *point)
}

/// As [`committed`], where every one of `configs` must hold; `None` for an empty list.
pub fn committed_all(
    configs: &[QuorumConfig],
    flushed: impl Fn(&Voter) -> Option<Lsn>,
) -> Option<Lsn> {
    let mut lowest = None;
    for config in configs {
        let here = committed(config, &flushed)?;
        lowest = Some(lowest.map_or(here, |lowest: Lsn| lowest.min(here)));
    }
    lowest
}

/// Whether these promises form a fence: the voters that have not promised are not a commit quorum of `config`. At
/// least one promise is required, because the new epoch needs a log to start from.
pub fn fenced(config: &QuorumConfig, promised: &BTreeSet<Voter>) -> bool {
    let (there, others): (Vec<&Voter>, Vec<&Voter>) =
        config.voters.iter().partition(|voter| promised.contains(voter));
    !there.is_empty() && enough(&config.rule, others).is_none()
}

/// As [`fenced`], under every one of `configs`; `false` for an empty list.
pub fn fenced_all(configs: &[QuorumConfig], promised: &BTreeSet<Voter>) -> bool {
    !configs.is_empty() && configs.iter().all(|config| fenced(config, promised))
}

/// The number of arbitrary voters whose logs may be lost for good without losing an acknowledged record. They are not
/// a commit quorum, so the other voters form a fence.
pub fn may_be_lost(config: &QuorumConfig) -> usize {
    missing_for_commit(config, |_| false).map_or(0, |missing| missing.more.saturating_sub(1))
}

/// The number of arbitrary voters that may be down while a commit quorum remains. One more may form a fence.
pub fn may_be_away(config: &QuorumConfig) -> usize {
    missing_for_fence(config, |_| false).map_or(0, |missing| missing.more.saturating_sub(1))
}

/// The voters that `of` picks, by domain.
fn by_domain(
    config: &QuorumConfig,
    of: impl Fn(&Voter) -> bool,
) -> BTreeMap<&DomainName, Vec<&Voter>> {
    let mut domains: BTreeMap<&DomainName, Vec<&Voter>> = BTreeMap::new();
    for voter in config.voters.iter().filter(|voter| of(voter)) {
        if let Some(domain) = config.rule.domain(&voter.member) {
            domains.entry(domain).or_default().push(voter);
        }
    }
    domains
}

/// The smallest set of voters whose removal leaves only `kept` domains. `None` if there are no more than that.
fn fewest_to_empty<'a>(
    domains: BTreeMap<&DomainName, Vec<&'a Voter>>,
    kept: usize,
) -> Option<Vec<&'a Voter>> {
    let emptied = domains.len().checked_sub(kept).filter(|emptied| *emptied > 0)?;
    let mut domains: Vec<Vec<&Voter>> = domains.into_values().collect();
    domains.sort_by_key(Vec::len);
    Some(domains.into_iter().take(emptied).flatten().collect())
}

/// The voters that a quorum is waiting for.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Missing {
    /// How many more of `of` are needed.
    pub more: usize,
    /// The absent voters, in the order of the configuration.
    pub of: Vec<Voter>,
    /// How many new domains they must add; 0 if any of them will do.
    pub domains: usize,
}

impl std::fmt::Display for Missing {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        if self.more < self.of.len() {
            write!(f, "{} of ", self.more)?;
        }
        for (index, voter) in self.of.iter().enumerate() {
            let comma = if index == 0 { "" } else { ", " };
            write!(f, "{comma}{}", voter.member)?;
        }
        if self.more > self.of.len() {
            write!(f, " (and {} more than there are)", self.more - self.of.len())?;
        }
        if self.domains > 0 {
            let s = if self.domains == 1 { "" } else { "s" };
            write!(f, " (in {} more failure domain{s})", self.domains)?;
        }
        Ok(())
    }
}

/// The voters that a commit waits for, if only those selected by `there` have flushed. `None` if it need not wait.
pub fn missing_for_commit(
    config: &QuorumConfig,
    there: impl Fn(&Voter) -> bool,
) -> Option<Missing> {
    let rule = &config.rule;
    if rule.weights().is_some() {
        return missing_weight(config, there);
    }
    let mut of: Vec<Voter> = config.voters.iter().filter(|voter| !there(voter)).cloned().collect();
    let known = by_domain(config, &there);
    let members = rule.members().saturating_sub(config.voters.len() - of.len());
    let mut domains = rule.domains().saturating_sub(known.len());
    let more = members.max(domains);
    let elsewhere = |voter: &Voter| {
        rule.domain(&voter.member).is_some_and(|domain| !known.contains_key(domain))
    };
    if domains == more && of.iter().any(elsewhere) {
        // Each of them must add a new domain.
        of.retain(elsewhere);
    }
    if more == 1 {
        domains = 0;
    }
    (more > 0).then_some(Missing { more, of, domains })
}

/// [`missing_for_commit`] for a weighted policy. If one more voter is enough, lists every voter that would do.
/// Otherwise lists the shortest way: voters that add a required domain, then the others, heaviest first.
fn missing_weight(config: &QuorumConfig, there: impl Fn(&Voter) -> bool) -> Option<Missing> {
    let rule = &config.rule;
    let (there, mut others): (Vec<&Voter>, Vec<&Voter>) =
        config.voters.iter().partition(|voter| there(voter));
    let commits = |more: &[&Voter]| enough(rule, there.iter().chain(more).copied());
    if commits(&[]).is_some() {
        return None;
    }
    let alone: Vec<&Voter> =
        others.iter().copied().filter(|voter| commits(&[*voter]).is_some()).collect();
    if !alone.is_empty() {
        return Some(Missing { more: 1, of: alone.into_iter().cloned().collect(), domains: 0 });
    }
    others.sort_by_key(|voter| Reverse(rule.weight(&voter.member)));
    let mut known: BTreeSet<&DomainName> =
        there.iter().filter_map(|voter| rule.domain(&voter.member)).collect();
    let (mut way, rest): (Vec<&Voter>, Vec<&Voter>) = others.into_iter().partition(|voter| {
        let domain = rule.domain(&voter.member);
        known.len() < rule.domains() && domain.is_some_and(|domain| known.insert(domain))
    });
    way.extend(rest);
    let more = commits(&way).map_or(way.len() + 1, |taken| taken - there.len());
    way.truncate(more);
    Some(Missing { more, of: way.into_iter().cloned().collect(), domains: 0 })
}

/// The voters that a fence waits for, if only those selected by `there` have promised. `None` if it need not wait. Of
/// several ways to complete the fence, returns the shortest.
pub fn missing_for_fence(config: &QuorumConfig, there: impl Fn(&Voter) -> bool) -> Option<Missing> {
    let rule = &config.rule;
    let others: Vec<&Voter> = config.voters.iter().filter(|voter| !there(voter)).collect();
    if others.len() < config.voters.len() && enough(rule, others.iter().copied()).is_none() {
        return None;
    }
    let more = (others.len() + 1).saturating_sub(rule.members()).max(1);
    let kept = rule.domains().checked_sub(1);
    let left = by_domain(config, |voter| !there(voter));
    let whole = kept.and_then(|kept| fewest_to_empty(left, kept));
    let ways = whole.into_iter().chain(heaviest(rule, &others)).filter(|way| way.len() < more);
    let shortest = ways.min_by_key(Vec::len);
    let (more, of) = shortest.map_or((more, others), |way| (way.len(), way));
    Some(Missing { more, of: of.into_iter().cloned().collect(), domains: 0 })
}

/// The smallest set of `voters` without whom the others do not hold more than half of the weight.
fn heaviest<'a>(rule: &QuorumPolicy, voters: &[&'a Voter]) -> Option<Vec<&'a Voter>> {
    rule.weights()?;
    let mut voters = voters.to_vec();
    voters.sort_by_key(|voter| Reverse(rule.weight(&voter.member)));
    let mut left: u64 = voters.iter().map(|voter| rule.weight(&voter.member)).sum();
    let still = |voter: &&Voter| {
        let needed = rule.outweighs(left);
        left -= rule.weight(&voter.member);
        needed
    };
    let way: Vec<&Voter> = voters.into_iter().take_while(still).collect();
    (!way.is_empty()).then_some(way)
}

/// The policy in words: `2 of s1, s2, s3 flushed (1 may be lost, 1 may be down)`.
pub fn in_words(config: &QuorumConfig) -> String {
    let name = |voter: &Voter| match config.rule.weights() {
        Some(_) => format!("{} ({})", voter.member, config.rule.weight(&voter.member)),
        None => voter.member.to_string(),
    };
    let names: Vec<String> = config.voters.iter().map(name).collect();
    let half = config.rule.weights().map_or("", |_| " with more than half of the weight");
    let domains = match config.rule.domains() {
        0 => String::new(),
        least => {
            let names = by_domain(config, |_| true).into_keys().map(DomainName::as_str);
            format!(", in {least} of the domains {}", names.collect::<Vec<_>>().join(", "))
        }
    };
    format!(
        "{} of {} flushed{half}{domains} ({} may be lost, {} may be down)",
        config.rule.members(),
        names.join(", "),
        may_be_lost(config),
        may_be_away(config)
    )
}

#[cfg(test)]
mod tests;
