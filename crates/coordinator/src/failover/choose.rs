//! Ranks the candidates for promotion, with reasons.
//!
//! A member is eligible if it is a voter (I16), its server applies without an error, and that server could be
//! a source. Any eligible member is safe, because the successor always adopts the greatest log (I7). Findings
//! against its data exclude a replica. One that a lock blocks, or whose server seems not to work, ranks last.
//!
//! Among those that would be writable soon, logical slots and `agent.promotion` come next. Then the time
//! until writable: the backlog at the measured apply rate ([`plimsoll_replication::performance`]), and the
//! server's response time. Then fewer recent failures as source, lower COMMIT latency, and the name.
//!
//! If no member is eligible, a former source that is waiting to rejoin is considered too. It can rejoin only
//! with the help of a source, and it can be that source itself.

use std::cmp::Ordering;

use plimsoll_node::cluster::MemberName;
use plimsoll_node::config::Promotion;
use plimsoll_node::explain::Code;
use plimsoll_replication::report::{MemberRole, VoterStatus};
use schemars::JsonSchema;
use serde::{Deserialize, Serialize};
use tokio::time::Instant;

use super::duration::time_to_apply;
use crate::engine::{Member, SourceFailure};
use crate::observed::delays::{Delays, millis};
use crate::observed::reports::{Entry, Reports};
use crate::observed::snapshot::Snapshot;

const NEVER_PROMOTED: &str = "a PostgreSQL replica is never promoted";

/// The longest that writes wait for a member that is preferred, or has more logical slots.
const PREFERENCE_SECONDS: f64 = 30.0;
/// An ordinary record that takes this long suggests a server or a disk that hangs.
const HANGS_AFTER_MS: u64 = 15_000;
/// The half-life of the penalty for a failure as source.
const HALF_LIFE_SECONDS: f64 = 3600.0;
/// Estimates are compared in steps: half of this counts as zero, and each step is 50% larger than the last.
const NOISE_SECONDS: f64 = 0.1;
const NOISE_MICROS: f64 = 200.0;
const STEP: f64 = 1.5;
/// About how many sequential queries a successor's agent sends before its server is writable.
const QUESTIONS: f64 = 40.0;

/// A failover candidate.
#[derive(Debug, Clone, PartialEq, Serialize, Deserialize, JsonSchema)]
pub struct Candidate {
    /// Its name.
    pub member: MemberName,
    /// Why it cannot be promoted now.
    pub why_not: Option<String>,
    /// Committed records that its server has not applied.
    pub backlog: u64,
    /// The estimated time until it is writable.
    pub seconds: f64,
    /// Why that may take longer.
    #[serde(default)]
    pub doubt: Option<String>,
    /// How often it failed as the source. Older failures count less.
    pub falls: f64,
    /// The estimated COMMIT latency with this source, in microseconds.
    #[serde(default)]
    pub commit_us: Option<u64>,
}

impl Candidate {
    /// The sort key: lower is better, and each element breaks the ties of the one before.
    fn merits(&self, reports: &Reports) -> [f64; 9] {
        let report = reports.member(&self.member).map(|entry| &entry.report);
        let slots =
            report.map_or(0, |report| u32::try_from(report.slot_copies).unwrap_or(u32::MAX));
        #[expect(clippy::cast_precision_loss, reason = "an estimate")]
        let commit = self.commit_us.map_or(f64::MAX, |micros| micros as f64);
        [
            f64::from(u8::from(self.why_not.is_some())),
            f64::from(u8::from(problem(&self.member, reports).is_some())),
            f64::from(u8::from(lock(&self.member, reports).is_some())),
            if self.seconds > PREFERENCE_SECONDS {
                steps(self.seconds, NOISE_SECONDS)
            } else {
                0.0
            },
            -f64::from(slots),
            f64::from(u8::from(!is_preferred(&self.member, reports))),
            steps(self.seconds, NOISE_SECONDS),
            (self.falls * 10.0).round(),
            steps(commit, NOISE_MICROS),
        ]
    }
}

/// The lock that keeps the member's server from taking writes.
pub(super) fn lock<'a>(member: &MemberName, reports: &'a Reports) -> Option<&'a String> {
    reports.member(member)?.report.locked.as_ref()
}

/// Why the member's server would probably take no writes after a promotion. It is still tried if no other is left.
pub(crate) fn problem(member: &MemberName, reports: &Reports) -> Option<String> {
    let report = &reports.member(member)?.report;
    let (busy, is_explained) =
        (report.performance.busy_ms, report.locked.is_some() || report.applying.long.is_some());
    let hangs = (busy >= HANGS_AFTER_MS && !is_explained)
        .then(|| format!("one record has been applying for {} s", busy / 1000));
    report.rehearsal.own_problem.clone().or(hangs)
}

/// Whether a move from a working `source` keeps the operator's preference, and the logical slots.
pub(super) fn gives_up_nothing(
    source: &MemberName,
    target: &MemberName,
    reports: &Reports,
) -> bool {
    let report = reports.member(target).map(|entry| &entry.report);
    let mut alarms = report.iter().flat_map(|report| &report.alarms);
    (is_preferred(target, reports) || !is_preferred(source, reports))
        && problem(target, reports).is_none()
        && !alarms.any(|alarm| alarm.code == Code::SLOT_FAILOVER)
}

fn is_preferred(member: &MemberName, reports: &Reports) -> bool {
    reports.member(member).is_some_and(|entry| entry.report.promotion == Promotion::Preferred)
}

fn steps(value: f64, noise: f64) -> f64 {
    (1.0 + value / noise).log(STEP).floor()
}

/// All members but the source, the best first.
pub fn rank(snapshot: &Snapshot, reports: &Reports, now: Instant, wall: i64) -> Vec<Candidate> {
    let candidates = |former: bool| -> Vec<Candidate> {
        let others = snapshot.state.members.iter().filter(|one| one.name != snapshot.state.source);
        let why_not = |member: &Member| why_not(member, snapshot, reports, now, former);
        let commit = |member: &Member| Delays::new(snapshot, reports, now).commit_at(&member.name);
        let candidate = |one| Candidate {
            why_not: why_not(one),
            commit_us: commit(one).filter(|_| one.has_server),
            ..candidate(one, snapshot, reports, now, wall)
        };
        others.map(candidate).collect()
    };
    let mut all = candidates(false);
    if all.iter().all(|one| one.why_not.is_some()) {
        all = candidates(true);
    }
    all.sort_by(|one, other| {
        let (ours, theirs) = (one.merits(reports), other.merits(reports));
        let merits = ours.iter().zip(&theirs).map(|(one, other)| one.total_cmp(other));
        merits.fold(Ordering::Equal, Ordering::then).then(one.member.cmp(&other.member))
    });
    all
}

/// A ranking as text, one line per member.
pub fn lines(ranking: &[Candidate]) -> Vec<String> {
    let line = |(index, one): (usize, &Candidate)| match &one.why_not {
        Some(why) => format!("not {}: {why}", one.member),
        None => {
            let fell = match one.falls {
                falls if falls < 0.05 => String::new(),
                falls => format!(", {falls:.1} recent failures as source"),
            };
            let doubt = one.doubt.iter().map(|doubt| format!(" ({doubt})")).collect::<String>();
            let commit = match one.commit_us {
                Some(micros) => format!(", commit latency about {:.1} ms", millis(micros)),
                None => String::new(),
            };
            format!(
                "{}. {}: {} records to apply, about {:.1} s{doubt}{fell}{commit}",
                index + 1,
                one.member,
                one.backlog,
                one.seconds
            )
        }
    };
    ranking.iter().enumerate().map(line).collect()
}

/// Estimates a member's backlog, its time until writable, and its recent failures.
fn candidate(
    member: &Member,
    snapshot: &Snapshot,
    reports: &Reports,
    now: Instant,
    wall: i64,
) -> Candidate {
    let report = reports.member(&member.name).map(|entry| &entry.report);
    let applied = report.and_then(|report| report.applied).map(|mark| mark.lsn);
    let backlog = reports.backlog(applied);
    let (seconds, doubt) = match reports.member(&member.name) {
        // The timing of reports must not decide the ranking.
        Some(entry) if backlog > 0 && !reports.keeps_up(applied, now) => {
            time_to_apply(reports, entry, applied)
        }
        _ => (0.0, None),
    };
    let doubt = lock(&member.name, reports).cloned().or(problem(&member.name, reports)).or(doubt);
    let answer = report.and_then(|report| report.performance.answer_us).unwrap_or(0);
    let seconds = seconds + QUESTIONS * millis(answer) / 1000.0;
    let falls = falls(&snapshot.state.falls, &member.name, wall);
    let member = member.name.clone();
    Candidate { member, why_not: None, backlog, seconds, doubt, falls, commit_us: None }
}

pub(super) fn why_not(
    member: &Member,
    snapshot: &Snapshot,
    reports: &Reports,
    now: Instant,
    former: bool,
) -> Option<String> {
    if let Some(old) = &snapshot.old {
        return Some(old.text.clone());
    }
    if reports.member(&member.name).is_some_and(Entry::is_postgres_replica) {
        return Some(NEVER_PROMOTED.to_owned());
    }
    if !member.has_server {
        return Some("a witness has no server".to_owned());
    }
    match snapshot.view.member(&member.name).map(|view| &view.standing) {
        Some(VoterStatus::Counts) => {}
        Some(VoterStatus::Excluded { reason, .. }) => return Some(reason.clone()),
        Some(VoterStatus::Joining) => return Some("it is still joining the cluster".to_owned()),
        Some(VoterStatus::Unknown) | None => return Some("it has never registered".to_owned()),
    }
    not_ready(&member.name, reports, now, former)
        .or_else(|| other_results(&member.name, &snapshot.state.source, reports))
}

/// Why an application would get other values from `member` than from `source`.
fn other_results(member: &MemberName, source: &MemberName, reports: &Reports) -> Option<String> {
    let rehearsal = |name| reports.member(name).map(|entry| &entry.report.rehearsal);
    let [name, own, theirs] = rehearsal(member)?.changed_result(rehearsal(source)?)?;
    Some(format!(
        "its server would give other results: {name} is '{own:.200}', but '{theirs:.200}' at the source; \
         give both servers the same setting"
    ))
}

/// Why a member's own reports rule out its promotion, whether or not it is a voter.
pub(super) fn not_ready(
    member: &MemberName,
    reports: &Reports,
    now: Instant,
    former: bool,
) -> Option<String> {
    let entry = reports.member(member).filter(|entry| entry.live(now));
    let Some(report) = entry.map(|entry| &entry.report) else {
        return Some("its agent is not reporting".to_owned());
    };
    if entry.is_some_and(Entry::is_postgres_replica) {
        return Some(NEVER_PROMOTED.to_owned());
    }
    if report.promotion == Promotion::Never {
        return Some("its configuration has agent.promotion = \"never\"".to_owned());
    }
    if let Some(finding) = report.findings.first() {
        return Some(format!("{} ({})", finding.text, finding.code));
    }
    if report.alarms.iter().any(|alarm| alarm.code == Code::DISK_FULL) {
        return Some("its log disk is full, so it cannot start an epoch".to_owned());
    }
    let ready = report.serving || former && report.former;
    if report.role != MemberRole::Replica || !ready {
        return Some(format!("its server is not replicating: {}", report.state));
    }
    if let Some(refusal) = report.rehearsal.own_refusal.as_ref() {
        return Some(format!("a new session of its agent fails at its server: {refusal}"));
    }
    report.unfit.as_ref().map(|unfit| unfit.text.clone())
}

fn falls(falls: &[SourceFailure], member: &MemberName, wall: i64) -> f64 {
    let of_it = falls.iter().filter(|fall| fall.member == *member);
    #[expect(clippy::cast_precision_loss, reason = "an estimate")]
    let worth = |fall: &SourceFailure| {
        let seconds = wall.saturating_sub(fall.at).max(0) as f64 / 1e6;
        (-seconds / HALF_LIFE_SECONDS).exp2()
    };
    of_it.map(worth).sum()
}
