//! Failure detection and the change of source. Pure: observations and the time in, decisions out.
//!
//! [`detect`] finds the cause of a failure. [`analysis`] then names the successor, as ranked by [`choose`], or the
//! obstacles. A protected source that is replaced too early is fenced and loses nothing; [`veto`] keeps any other from
//! being replaced. `leader::change_source` executes each [`Act`]. The successor's steps begin in the agent's
//! `source::role`, and are described in docs/internals/protocol.md.

pub mod analysis;
pub mod cause;
pub mod choose;
mod cut_off;
mod detect;
pub(super) mod durability;
pub(super) mod duration;
pub mod forced;
pub mod obstacle;
pub mod policy;
mod rebalance;
pub(super) mod veto;

use std::time::Duration;

use plimsoll_node::cluster::{MemberName, Shipper};
use plimsoll_node::explain::{Code, Coded};
use plimsoll_replication::report::{MemberRole, ServerFault};
use tokio::time::Instant;

use self::analysis::{Action, Analysis, Question, analyze};
use self::cause::Cause;
use self::cut_off::CutOff;
pub use self::detect::REGISTERS_WITHIN;
use self::detect::{Seen, Verdict};
use self::policy::Policy;
use self::rebalance::Rebalance;
use crate::engine::Step;
use crate::observed::cluster::Observed;
use crate::observed::delays::Delays;
use crate::observed::reports::Reports;
use crate::observed::snapshot::Snapshot;

/// A successor that has its quorum, and makes no progress for this long, is given up for another.
const STALLED_FOR: Duration = Duration::from_secs(15);

#[derive(Debug, Clone, PartialEq)]
pub enum Act {
    /// Every member, and the coordinator itself, must probe this server's port. `None` ends the probes.
    Doubt(Option<String>),
    /// Makes the server of `to` the source.
    Promote {
        to: MemberName,
        /// Why the old source is replaced.
        why: String,
        /// The same without the source's name, for the event history.
        cause: String,
        /// All members, the best first, each with its reason.
        ranking: Vec<String>,
    },
    /// Raises the alarm for a failed source that is not replaced. `None` clears it.
    Alarm(Option<Coded>),
    /// The successor takes writes.
    Opened(Shipper),
    /// The source works, but must hand over to a better one.
    Move { to: MemberName, why: String },
}

/// The failure detector's state. It is not stored, and is rebuilt within a second.
#[derive(Debug)]
pub struct Failover {
    policy: Policy,
    /// No report can be older than this.
    began: Instant,
    /// A coordinator led until just before, so the cluster is not starting up.
    pub took_over: bool,
    doubted: Option<(String, Instant)>,
    last_alarm: Option<Coded>,
    rebalance: Rebalance,
    cut_off: CutOff,
    /// The source's last `promotion_steps`, and when that changed, or it last waited for its quorum or to hand over.
    progress: (u64, Instant),
}

impl Failover {
    pub fn new(policy: Policy, now: Instant) -> Failover {
        let rebalance = Rebalance::default();
        Failover {
            policy,
            began: now,
            took_over: false,
            doubted: None,
            last_alarm: None,
            rebalance,
            cut_off: CutOff::default(),
            progress: (0, now),
        }
    }

    /// Checks the source, and returns the actions to take.
    pub fn check(&mut self, observed: Observed<'_>) -> Vec<Act> {
        let Observed { snapshot, reports, now, .. } = observed;
        let mut acts = Vec::new();
        acts.extend(opened(snapshot, reports).map(Act::Opened));
        if let Some(entry) = reports.member(&snapshot.state.source) {
            let steps = entry.report.promotion_steps.unwrap_or_default();
            let waits = !entry.report.waiting_for.is_empty();
            // A switchover's time counts from its request, and so includes the catching up.
            let is_closing =
                snapshot.state.succession.as_ref().is_some_and(|known| known.step == Step::Closing);
            if waits || is_closing || steps != self.progress.0 {
                self.progress = (steps, now);
            }
        }
        self.cut_off.check(observed);
        // Before the first commit there is nothing to take over. An older copy of the store may name the
        // wrong source.
        let begun = snapshot.registered.values().any(|known| known.tail.is_some());
        let nothing = !begun && snapshot.state.reached.is_empty() && reports.commit().is_none();
        let nothing = nothing || snapshot.old.is_some();
        let verdict = match nothing {
            true => Verdict::Well,
            false => detect::detect(&self.seen(observed), &self.policy),
        };
        self.doubt(verdict != Verdict::Well, observed, &mut acts);
        let is_slow =
            observed.source_health().is_some_and(|health| health.fault == ServerFault::Slow);
        let failover_alarm = match verdict {
            Verdict::Dead(cause) => self.replace(cause, observed, &mut acts),
            Verdict::Well if self.policy.replace_slow_source && is_slow => {
                // It has not failed, so an obstacle raises no further alarm.
                self.replace(Cause::Slow, observed, &mut acts);
                None
            }
            Verdict::Well | Verdict::Doubted => None,
        };
        if failover_alarm != self.last_alarm {
            self.last_alarm.clone_from(&failover_alarm);
            acts.push(Act::Alarm(failover_alarm));
        }
        let manual =
            !self.policy.automatic || snapshot.controls.paused || snapshot.controls.observe;
        let settled = snapshot.state.succession.as_ref().is_none_or(|last| last.step == Step::Open);
        if !manual && verdict == Verdict::Well && !nothing && settled && acts.is_empty() {
            acts.extend(self.planned_move(observed));
        }
        acts
    }

    /// A switchover that the coordinator itself starts: away from a host that shuts down, or to a faster server.
    fn planned_move(&mut self, observed: Observed<'_>) -> Option<Act> {
        let Observed { snapshot, reports, now, wall } = observed;
        let is_stopping = observed.source_report().is_some_and(|source| source.host_stopping);
        if !is_stopping && !self.policy.rebalance {
            return None;
        }
        let question = Question::Switchover { to: None, failed: None };
        let Analysis { action, mut ranking } = analyze(observed, &self.policy, question);
        if is_stopping {
            let Action::SwitchOver(to) = action else { return None };
            return Some(Act::Move { to, why: "the source's host is shutting down".to_owned() });
        }
        ranking.retain(|one| choose::gives_up_nothing(observed.source(), &one.member, reports));
        let delays = Delays::new(snapshot, reports, now);
        let (to, why) = self.rebalance.check(snapshot, &delays, &ranking, (now, wall))?;
        Some(Act::Move { to, why })
    }

    /// Decides on an operator's switchover.
    pub fn switchover(&self, observed: Observed<'_>, to: Option<&MemberName>) -> Action {
        // A source that does not report to this leader cannot be asked to hand over, even if it commits.
        let seen = self.seen(observed);
        let is_sick = seen.fault != ServerFault::None
            || observed.source_health().is_some_and(|health| health.login_fails);
        let failed = match detect::detect(&Seen { still: seen.silence, ..seen }, &self.policy) {
            Verdict::Dead(cause) => Some(cause),
            // It would not become read-only in time. A fence loses nothing if its COMMITs wait for the quorum.
            Verdict::Well if is_sick && observed.source_is_protected() => Some(Cause::CannotCommit),
            Verdict::Well | Verdict::Doubted => None,
        };
        analyze(observed, &self.policy, Question::Switchover { to, failed }).action
    }

    /// Whether every running agent has had the time to find this coordinator.
    pub(crate) fn agents_had_time_to_register(&self, now: Instant) -> bool {
        now.duration_since(self.began) >= REGISTERS_WITHIN
    }

    /// Collects the detector's input from the members' reports and probes.
    fn seen(&self, observed: Observed<'_>) -> Seen {
        let Observed { snapshot, reports, now, wall } = observed;
        let source = &snapshot.state.source;
        let entry = reports.member(source);
        let last_report = entry.and_then(|entry| entry.reported_at).unwrap_or(self.began);
        let silence = now.duration_since(last_report);
        let connected = entry.is_some_and(|entry| entry.connected);
        // Probes of an earlier source do not count.
        let doubted =
            self.doubted.as_ref().filter(|(doubted, _)| Some(doubted) == observed.source_address());
        let asked = doubted.map(|(_, since)| now.duration_since(*since));
        let opening =
            snapshot.state.succession.as_ref().filter(|known| known.step == Step::Opening);
        // The promotion's start may be by another coordinator's clock, and without a leader it could get no epoch.
        let stalled = now.duration_since(self.progress.1);
        let stalled =
            opening.map(|known| Duration::from_micros(wall.abs_diff(known.at)).min(stalled));
        let connected_report = entry.map(|entry| &entry.report).filter(|_| connected);
        let was_up = entry.is_some() || reports.lost_hosts.contains(source);
        let still = now.duration_since(reports.grew().unwrap_or(self.began));
        Seen {
            gone: connected_report
                .is_some_and(|report| report.role == MemberRole::Source && report.gone),
            fault: connected_report
                .and_then(|report| report.health.as_ref())
                .map_or(ServerFault::None, |health| health.fault),
            // A closed connection counts as silence at once.
            silence: if connected { silence } else { silence.max(self.policy.silence) },
            still,
            cut_off: self.cut_off.is_confirmed(still, &self.policy, now),
            // A host that starts together with this coordinator gets the time to register.
            reached: asked
                .filter(|_| was_up || self.took_over || self.agents_had_time_to_register(now))
                .and_then(|asked| reports.reached_by(source, asked, now)),
            cannot_start: observed
                .source_report()
                .is_some_and(|now| now.cannot_start || snapshot.has_lost_log(source)),
            stuck: stalled.is_some_and(|stalled| stalled > STALLED_FOR)
                && connected_report
                    .is_some_and(|report| !report.serving && report.waiting_for.is_empty()),
        }
    }

    fn doubt(&mut self, doubted: bool, observed: Observed<'_>, acts: &mut Vec<Act>) {
        let address = observed.source_address().filter(|_| doubted).cloned();
        if self.doubted.as_ref().map(|(address, _)| address) != address.as_ref() {
            self.doubted = address.clone().map(|address| (address, observed.now));
            acts.push(Act::Doubt(address));
        }
    }

    /// Promotes a successor, or returns the alarm that says why not.
    fn replace(&self, cause: Cause, observed: Observed<'_>, acts: &mut Vec<Act>) -> Option<Coded> {
        if observed.snapshot.controls.external {
            let text = format!(
                "the external source cannot be read: {cause}. Its agent keeps trying, and its own alarms say \
                 if more is needed"
            );
            return Some(Coded::new(Code::EXTERNAL_SOURCE, text));
        }
        let (source, analysis) =
            (observed.source(), analyze(observed, &self.policy, Question::Failed(cause)));
        if let Action::Promote(to) = &analysis.action {
            acts.push(Act::Promote {
                to: to.clone(),
                why: format!("the source {source} is considered failed: {cause}"),
                cause: cause.to_string(),
                ranking: choose::lines(&analysis.ranking),
            });
        }
        obstacle::alarm(analysis.obstacles(), source, cause)
    }
}

/// The successor's shipper, when its server takes writes.
fn opened(snapshot: &Snapshot, reports: &Reports) -> Option<Shipper> {
    let state = &snapshot.state;
    state.succession.as_ref().filter(|known| known.step == Step::Opening)?;
    let shipper = state.granted.as_ref().map(|granted| granted.shipper)?;
    let report = &reports.member(&state.source)?.report;
    let open = report.role == MemberRole::Source && report.serving;
    (open && report.shipper == Some(shipper)).then_some(shipper)
}

#[cfg(test)]
mod tests;
