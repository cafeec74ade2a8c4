//! Predicts what a forced promotion would lose. Pure.

use std::collections::BTreeSet;

use plimsoll_node::cluster::{MemberName, Voter};
use schemars::JsonSchema;
use serde::{Deserialize, Serialize};
use tokio::time::Instant;
use wal::{Lsn, Timestamp};

use super::choose;
use crate::engine::Step;
use crate::observed::reports::Reports;
use crate::observed::snapshot::Snapshot;

/// The outcome that a forced promotion would have.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[schemars(rename = "PromotionPlan")]
pub struct Outlook {
    /// The new source.
    pub to: MemberName,
    /// Everything up to this timestamp is kept.
    pub kept: Option<Timestamp>,
    /// What is or may be lost.
    pub lost: Vec<String>,
    /// The members whose logs this plan is based on.
    #[serde(default)]
    pub here: Vec<MemberName>,
}

/// The member that is already being promoted and waits for promises, or else `to`, or else the best candidate.
fn successor(
    snapshot: &Snapshot,
    reports: &Reports,
    to: Option<MemberName>,
    now: Instant,
    wall: i64,
) -> Result<MemberName, String> {
    let state = &snapshot.state;
    let opening = state.succession.as_ref().is_some_and(|known| known.step == Step::Opening);
    if opening && to.as_ref().is_none_or(|to| *to == state.source) {
        return Ok(state.source.clone());
    }
    let ranking = choose::rank(snapshot, reports, now, wall);
    let chosen = match &to {
        Some(to) => ranking.iter().find(|one| one.member == *to),
        None => ranking.first(),
    };
    let chosen =
        chosen.ok_or_else(|| format!("no member other than {} has that name", state.source))?;
    let why_not = match to.filter(|to| state.is_left_out(to)) {
        Some(to) => choose::not_ready(&to, reports, now, false),
        None => chosen.why_not.clone(),
    };
    let source_runs = reports.member(&state.source).is_some_and(|entry| entry.live(now));
    match why_not {
        Some(why) if source_runs => Err(format!(
            "{} cannot be promoted now: {why}. The source is {}, and its agent runs: if only the quorum is \
             missing, use `plimsoll quorum degrade`",
            chosen.member, state.source
        )),
        Some(why) => Err(format!("{} cannot be promoted now: {why}", chosen.member)),
        None => Ok(chosen.member.clone()),
    }
}

/// Plans a forced promotion of `to`, or of the best candidate. The error says why even that is impossible.
pub fn outlook(
    snapshot: &Snapshot,
    reports: &Reports,
    to: Option<MemberName>,
    now: Instant,
    wall: i64,
) -> Result<Outlook, String> {
    let state = &snapshot.state;
    let to = successor(snapshot, reports, to, now, wall)?;
    let here = reports.here(now);
    let returning = state.returning(&to, &here);
    // Includes members that are being removed.
    let configs = state.fence.iter().chain(&state.config).chain(&state.incoming);
    let voters: BTreeSet<&Voter> =
        configs.flat_map(|config| &config.voters).chain(&returning).collect();
    let (there, away): (Vec<&Voter>, Vec<&Voter>) =
        voters.into_iter().partition(|voter| here.contains(voter));
    let names = |voters: &[&Voter]| {
        voters.iter().map(|voter| voter.member.as_str()).collect::<Vec<_>>().join(", ")
    };
    let mut lost = vec![compared(snapshot, reports, &there, &names(&there))];
    if !away.is_empty() {
        lost.push(format!(
            "Any transaction acknowledged by only {} since their last report to this coordinator \
             is also lost. If {} is still running, stop its server and agent first: it may keep \
             acknowledging transactions that this cluster will never have.",
            names(&away),
            state.source
        ));
    }
    let applied = reports.member(&to).and_then(|entry| entry.report.applied);
    let here = there.iter().map(|voter| voter.member.clone()).collect();
    Ok(Outlook { to, kept: applied.and_then(|mark| mark.timestamp), lost, here })
}

/// Compares the known commits with the logs of the members in `there`. A record of a later epoch comes after
/// all those of an earlier one, whatever their LSNs (I7).
fn compared(snapshot: &Snapshot, reports: &Reports, there: &[&Voter], names: &str) -> String {
    let flushed = |voter: &&Voter| reports.member(&voter.member)?.report.flushed;
    let kept = there.iter().filter_map(flushed).max();
    let reached = snapshot.state.reached.iter().map(|(_, point)| *point).max();
    if let Some(reached) =
        reached.filter(|reached| Some(reached.epoch) > kept.map(|kept| kept.epoch))
    {
        return format!(
            "Epoch {}, in which LSN {} was committed, is not in the logs of {names}: everything \
             written in that epoch is lost.",
            reached.epoch, reached.lsn
        );
    }
    let kept = kept.map_or(0, |point| point.lsn.get());
    let committed = reports.commit().map(|mark| mark.lsn).max(reached.map(|point| point.lsn));
    let committed = committed.map_or(0, Lsn::get);
    match committed.saturating_sub(kept) {
        0 => format!(
            "Every record known to be committed, up to LSN {committed}, is in the logs of {names}."
        ),
        _ => format!(
            "The committed records from LSN {} to {committed} are not in the logs of {names}: \
             they are lost.",
            kept + 1
        ),
    }
}
