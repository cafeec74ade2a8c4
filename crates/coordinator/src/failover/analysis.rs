//! Decides whether the source is replaced, and by which member. Failover, switchover, `risks` and
//! `--if-source-died` all use this.

use std::time::Duration;

use plimsoll_node::cluster::{MemberName, Voter};
use plimsoll_replication::quorum::rule;

use super::cause::Cause;
use super::choose::{self, Candidate};
use super::obstacle::Obstacle;
use super::policy::Policy;
use super::veto::Evidence;
use crate::engine::Step;
use crate::observed::cluster::Observed;
use crate::observed::delays::Delays;

/// A shorter promotion is not delayed by storing [`only_choice`].
const USUAL_PROMOTION: Duration = Duration::from_secs(1);
/// In [`Candidate::falls`]: one failure as source within the last hour.
const FAILED_RECENTLY: f64 = 0.5;
/// About three recent failures.
const FAILED_REPEATEDLY: f64 = 2.5;
/// How much faster a slow source's successor must be expected to commit.
const FASTER: u64 = 10;
/// A replica whose own disk is slow lags by more. One that keeps up learns an idle source's commit point a
/// second late.
const LAG_MAX: Duration = Duration::from_secs(2);

#[derive(Debug, Clone, Copy)]
pub enum Question<'a> {
    /// The source has failed. Is it replaced automatically?
    Failed(Cause),
    /// Would it be, if it failed now?
    Supposed(Cause),
    /// Can the role move on request, to this member or else to the best? `failed` if the source cannot hand it over.
    Switchover { to: Option<&'a MemberName>, failed: Option<Cause> },
}

#[derive(Debug, Clone, PartialEq, Eq)]
pub enum Action {
    /// The source stays. There is at least one obstacle, and the first is the one to resolve first.
    Stay(Vec<Obstacle>),
    /// This member starts an epoch, which fences the source.
    Promote(MemberName),
    /// The source stops its writes, and hands over to this member.
    SwitchOver(MemberName),
}

#[derive(Debug, Clone, PartialEq)]
pub struct Analysis {
    pub action: Action,
    /// All other members, the best first.
    pub ranking: Vec<Candidate>,
}

impl Analysis {
    pub fn obstacles(&self) -> &[Obstacle] {
        match &self.action {
            Action::Stay(obstacles) => obstacles,
            Action::Promote(_) | Action::SwitchOver(_) => &[],
        }
    }
}

pub fn analyze(observed: Observed<'_>, policy: &Policy, question: Question<'_>) -> Analysis {
    let Observed { snapshot, reports, now, wall } = observed;
    let mut ranking = choose::rank(snapshot, reports, now, wall);
    for candidate in ranking.iter_mut().filter(|one| one.why_not.is_none()) {
        candidate.why_not = match question {
            Question::Failed(cause @ (Cause::CannotCommit | Cause::CutOff | Cause::Slow)) => {
                why_cut_off(observed, &candidate.member, None)
                    .or_else(|| would_be_no_better(observed, cause, candidate).map(str::to_owned))
            }
            Question::Switchover { failed: Some(Cause::CutOff), .. } => {
                why_cut_off(observed, &candidate.member, None)
            }
            _ => None,
        };
    }
    ranking.sort_by_key(|one| one.why_not.is_some());
    let (mut obstacles, target) = match question {
        Question::Failed(cause) => (
            against_failover(observed, policy, cause, &Evidence::of(observed)),
            successor(observed, policy, &ranking),
        ),
        Question::Supposed(cause) => (
            against_failover(observed, policy, cause, &Evidence::after(observed, cause)),
            successor(observed, policy, &ranking),
        ),
        Question::Switchover { to, failed } => (
            Vec::from_iter(failed.and_then(|_| Evidence::of(observed).still_commits(observed))),
            requested(observed, to, &ranking),
        ),
    };
    obstacles.extend(target.clone().err());
    if matches!(question, Question::Supposed(Cause::HostLost))
        && coordinators_need_source(observed, policy)
    {
        obstacles.push(Obstacle::NoCoordinator);
    }
    let loses_agent = matches!(question, Question::Supposed(Cause::HostLost | Cause::AgentDown));
    let lost = loses_agent.then(|| observed.source());
    for obstacle in against_new_epoch(observed, |member| Some(member) == lost) {
        for candidate in &mut ranking {
            candidate.why_not.get_or_insert_with(|| obstacle.refusal(observed.source()).text);
        }
        obstacles.push(obstacle);
    }
    if let (Question::Supposed(_), Ok(to), []) = (question, &target, &obstacles[..]) {
        let why = choose::problem(to, reports).or_else(|| why_cut_off(observed, to, lost));
        obstacles.extend(why.map(|why| {
            Obstacle::UnfitTarget(format!("{to} would be tried, but may take no writes: {why}"))
        }));
    }
    // It only delays a failover, so a prediction leaves it out.
    if matches!(question, Question::Failed(_)) && was_just_promoted(observed, policy) {
        obstacles.push(Obstacle::RecentPromotion(policy.pause));
    }
    let action = match (target.ok().filter(|_| obstacles.is_empty()), question) {
        (None, _) => Action::Stay(obstacles),
        (Some(to), Question::Switchover { failed: None, .. }) => Action::SwitchOver(to),
        (Some(to), _) => Action::Promote(to),
    };
    Analysis { action, ranking }
}

/// The member that is being promoted, if giving it up would lead to no replica without a lock.
pub fn only_choice(observed: Observed<'_>) -> Option<MemberName> {
    let Observed { snapshot, reports, now, wall } = observed;
    let promotion = snapshot.state.succession.as_ref().filter(|last| last.step == Step::Opening)?;
    let is_free = |one: &Candidate| {
        one.why_not.is_none()
            && choose::lock(&one.member, reports).is_none()
            && choose::problem(&one.member, reports).is_none()
    };
    let takes_long = Duration::from_micros(wall.abs_diff(promotion.at)) >= USUAL_PROMOTION;
    (takes_long && !choose::rank(snapshot, reports, now, wall).iter().any(is_free))
        .then(|| promotion.to.clone())
}

/// Why the role does not move from a server that still runs to this candidate. Keeps it from going back and forth (I28).
fn would_be_no_better(
    observed: Observed<'_>,
    cause: Cause,
    candidate: &Candidate,
) -> Option<&'static str> {
    let (health, reports, member) = (observed.source_health(), observed.reports, &candidate.member);
    let is_new_problem = cause == Cause::CutOff
        || cause == Cause::CannotCommit && health.is_some_and(|health| health.has_worked);
    if candidate.falls >= if is_new_problem { FAILED_REPEATEDLY } else { FAILED_RECENTLY } {
        return Some(
            "it has recently failed as the source too, so the cause may follow the role; `plimsoll switchover` promotes it anyway",
        );
    }
    if choose::problem(member, reports).is_some() {
        return Some("its own server seems not to work; `plimsoll switchover` promotes it anyway");
    }
    let applied = observed.live(member).and_then(|entry| Some(entry.report.applied?.lsn));
    let slow_us = health.map_or(0, |health| health.slow_commit_ms.saturating_mul(1000));
    let is_faster = reports.lag(applied, observed.now) <= LAG_MAX
        && Delays::new(observed.snapshot, reports, observed.now)
            .commit_beside(member)
            .is_some_and(|expected| expected < slow_us / FASTER)
        && choose::lock(member, reports).is_none();
    (cause == Cause::Slow && !is_faster).then_some("it is not known to be much faster")
}

/// The settings and the evidence that rule out an automatic failover.
fn against_failover(
    observed: Observed<'_>,
    policy: &Policy,
    cause: Cause,
    evidence: &Evidence,
) -> Vec<Obstacle> {
    let snapshot = observed.snapshot;
    // A switchover that is under way goes on without the source.
    let unrequested = snapshot.view.handover.is_none();
    let found = [
        (snapshot.state.bypasses_quorum && cause != Cause::ServerDown)
            .then_some(Obstacle::Migration),
        evidence.still_commits(observed),
        (snapshot.controls.paused && unrequested).then_some(Obstacle::Paused),
        evidence.doubt(observed, cause).map(Obstacle::LogMayLack),
        (!policy.automatic && unrequested).then_some(Obstacle::Manual),
    ];
    found.into_iter().flatten().collect()
}

/// The target of a switchover that is under way, or else the best candidate.
fn successor(
    observed: Observed<'_>,
    policy: &Policy,
    ranking: &[Candidate],
) -> Result<MemberName, Obstacle> {
    let (snapshot, mut eligible) =
        (observed.snapshot, ranking.iter().filter(|one| one.why_not.is_none()));
    let target = snapshot.view.handover.as_ref();
    let may_choose = target.is_none() || policy.automatic && !snapshot.controls.paused;
    let chosen = eligible.clone().find(|one| Some(&one.member) == target);
    match chosen.or(eligible.next().filter(|_| may_choose)) {
        Some(chosen) => Ok(chosen.member.clone()),
        None => Err(Obstacle::NoCandidate(choose::lines(ranking).join("; "))),
    }
}

fn requested(
    observed: Observed<'_>,
    to: Option<&MemberName>,
    ranking: &[Candidate],
) -> Result<MemberName, Obstacle> {
    let found = ranking.iter().find(|one| to.is_none_or(|to| *to == one.member));
    Err(Obstacle::UnfitTarget(match (found, to) {
        (Some(Candidate { member, why_not: None, .. }), _) => return Ok(member.clone()),
        (Some(Candidate { member, why_not: Some(why), .. }), _) => {
            format!("{member} cannot be promoted now: {why}")
        }
        (None, Some(to)) if to == observed.source() => format!("{to} is the source"),
        (None, Some(to)) => format!("{to} is not a member of this cluster"),
        (None, None) => "there is no other member to promote".to_owned(),
    }))
}

/// What a new epoch would wait for, if each member that `is_lost` were down too: a fence (I6), and then what every commit needs.
fn against_new_epoch(
    observed: Observed<'_>,
    is_lost: impl Fn(&MemberName) -> bool,
) -> Vec<Obstacle> {
    let state = &observed.snapshot.state;
    let is_up = |voter: &Voter| !is_lost(&voter.member) && observed.can_vote(voter);
    let mut found = against_commits(observed, &is_lost);
    let mut fences = state.fence.iter().chain(&state.config);
    if let Some(missing) = fences.find_map(|config| rule::missing_for_fence(config, is_up)) {
        found.retain(|obstacle| !matches!(obstacle, Obstacle::NoQuorum(_)));
        found.insert(0, Obstacle::NoQuorum(missing.to_string()));
    }
    found
}

/// Names the members that `member` cannot connect to, if it would be a working source with them, and is none without.
/// `lost` counts as down.
pub(super) fn why_cut_off(
    observed: Observed<'_>,
    member: &MemberName,
    lost: Option<&MemberName>,
) -> Option<String> {
    let unreachable = &observed.live(member)?.report.unreachable;
    let granted = observed.snapshot.state.granted.as_ref();
    let needs_no_fence = member == observed.source()
        && granted.is_some_and(|granted| granted.complete && granted.voter.member == *member);
    let works_without = |missing: &[MemberName]| {
        let is_lost = |one: &MemberName| Some(one) == lost || missing.contains(one);
        match needs_no_fence {
            true => against_commits(observed, is_lost).is_empty(),
            false => against_new_epoch(observed, is_lost).is_empty(),
        }
    };
    (!unreachable.is_empty() && works_without(&[]) && !works_without(unreachable)).then(|| {
        let names: Vec<&str> = unreachable.iter().map(MemberName::as_str).collect();
        format!("it cannot connect to {}", names.join(", "))
    })
}

/// What commits would wait for, if each member that `is_lost` were down too.
pub fn against_commits(
    observed: Observed<'_>,
    is_lost: impl Fn(&MemberName) -> bool,
) -> Vec<Obstacle> {
    let (snapshot, state) = (observed.snapshot, &observed.snapshot.state);
    let is_up = |voter: &Voter| !is_lost(&voter.member) && observed.can_vote(voter);
    let mut policies = state.config.iter().chain(&state.incoming);
    let missing = policies.find_map(|config| rule::missing_for_commit(config, is_up));
    // During a change, the servers that a new epoch will use are not settled.
    let timestamps =
        state.timestamps.in_force.as_ref().filter(|_| state.timestamps.change.is_none());
    let too_few = timestamps.is_some_and(|all| {
        let serving = all.servers.iter().filter(|server| {
            !is_lost(&server.member)
                && observed.live(&server.member).is_some()
                && !snapshot.has_lost_state(server)
        });
        serving.count() < all.needed()
    });
    let quorum = missing.map(|missing| Obstacle::NoQuorum(missing.to_string()));
    quorum.into_iter().chain(too_few.then_some(Obstacle::NoTimestamps)).collect()
}

/// Whether no coordinator could lead without the source's host.
fn coordinators_need_source(observed: Observed<'_>, policy: &Policy) -> bool {
    let source = observed.source();
    let working = observed.reports.coordinators.iter().filter(|one| one.state.can_lead());
    let able = working.clone().filter(|one| !observed.reports.unable_to_lead.contains(&one.member));
    let mut leaders = able.map(|one| one.member.as_str());
    let unattended = observed.reports.unattended_nodes.iter().map(String::as_str);
    let nodes: Vec<&str> = working.map(|one| one.member.as_str()).chain(unattended).collect();
    let its_host = observed.snapshot.state.member(source).and_then(|member| host(&member.listen));
    its_host.is_some() && policy.sole_coordinator.as_deref().and_then(host) == its_host
        || nodes.contains(&source.as_str())
            && (nodes.len() < 3 || leaders.all(|one| one == source.as_str()))
}

/// `None` for loopback: a cluster on one machine is a trial.
fn host(address: &str) -> Option<&str> {
    let (host, _) = plimsoll_node::address::split(address)?;
    (!plimsoll_node::address::is_loopback(host)).then_some(host)
}

/// A source that fails before it is writable has taken no write, and is replaced at once.
fn was_just_promoted(observed: Observed<'_>, policy: &Policy) -> bool {
    let state = &observed.snapshot.state;
    // The clock may have been set back since.
    let age = state.falls.last().map(|last| Duration::from_micros(observed.wall.abs_diff(last.at)));
    state.succession.as_ref().is_none_or(|last| last.step == Step::Open)
        && age.is_some_and(|age| age < policy.pause)
}
