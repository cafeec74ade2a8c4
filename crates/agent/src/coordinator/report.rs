//! Sends this member's status to the coordinator.

use std::time::Duration;

use plimsoll_node::config::Spool;
use plimsoll_node::explain::{Code, Coded};
use plimsoll_node::poll;
use plimsoll_replication::report::{Applying, Commits, LongTransaction, Mark, MemberRole, Report};
use tokio::time::{Instant, sleep_until};
use tokio_util::sync::CancellationToken;
use wal::Lsn;

use super::CoordinatorParts;
use crate::state::{AgentState, FRESH_FOR, Topic};

/// Changes of the agent's state within this time are reported together.
const STATE_PAUSE: Duration = Duration::from_millis(20);
/// The same for the log's progress, which changes with every commit. The coordinator measures lag in these steps.
const PROGRESS_PAUSE: Duration = Duration::from_millis(50);
/// For what changes with time alone.
const PERIOD: Duration = Duration::from_millis(200);

/// Reports to the coordinator whenever something has changed, but not more often than it needs.
pub(crate) async fn tell_coordinator(parts: CoordinatorParts, stop: CancellationToken) {
    let mut state = parts.shared.watch();
    let mut progress = parts.log.progress();
    let mut applied = parts.applied.watch();
    let (mut state_due, mut progress_due) = (Instant::now(), Instant::now());
    loop {
        update_report(&parts);
        let state_changed = async {
            sleep_until(state_due).await;
            state.changed().await
        };
        let progressed = async {
            sleep_until(progress_due).await;
            tokio::select! {
                changed = progress.changed() => changed,
                Ok(()) = applied.changed() => Ok(()),
            }
        };
        tokio::select! {
            () = stop.cancelled() => return,
            Ok(()) = state_changed => state_due = Instant::now() + STATE_PAUSE,
            Ok(()) = progressed => progress_due = Instant::now() + PROGRESS_PAUSE,
            () = poll::pause(PERIOD) => {}
        }
    }
}

/// Adds the slow DDL that follows to the time of what is being applied.
fn with_queued(applying: Applying, queued: &[(Lsn, u64)]) -> Applying {
    let Some(applied) = applying.applied else { return applying };
    let counted = applying.long.map_or(applied, |long| long.last);
    let more: u64 = queued.iter().filter(|(lsn, _)| *lsn > counted).map(|(_, ms)| ms).sum();
    if more == 0 {
        return applying;
    }
    let next = LongTransaction { first: applied.next(), last: applied.next(), total_ms: 0 };
    let long = applying.long.unwrap_or(next);
    let long = LongTransaction { total_ms: long.total_ms.saturating_add(more), ..long };
    Applying { long: Some(long), ..applying }
}

fn alarms(parts: &CoordinatorParts, state: &AgentState, is_disk_full: bool) -> Vec<Coded> {
    let mut alarms: Vec<Coded> = state.alarms.values().cloned().collect();
    if is_disk_full {
        let text = "the log's disk is full: free some space, and the agent resumes automatically";
        let text = parts.config.spool.as_ref().map_or_else(|| text.to_owned(), Spool::does_not_fit);
        alarms.push(Coded::new(Code::DISK_FULL, text));
    }
    alarms.extend(parts.process_credentials.warnings());
    let is_promoting = state.role == MemberRole::Source && !state.serving;
    alarms.extend(state.slow_promotion.clone().filter(|_| is_promoting));
    alarms
}

/// Other tasks set the remaining fields.
fn update_report(parts: &CoordinatorParts) {
    let state = parts.shared.now();
    let progress = parts.log.progress().borrow().clone();
    let applied = parts.applied.now();
    let mark = |(lsn, timestamp)| Mark { lsn, timestamp: Some(timestamp) };
    let commit = match parts.shared.ack_state().released {
        Some(released) => Some(mark((released.lsn, released.timestamp))),
        None => progress.visible.map(|lsn| Mark { lsn, timestamp: None }),
    };
    let matched = progress.visible.and_then(|lsn| parts.log.reader().point_at(lsn).ok().flatten());
    let alarms = alarms(parts, &state, progress.no_room);
    let (protection, reasons) = state.protection().unzip();
    let follows = state.role == MemberRole::Replica;
    let applying = *parts.shared.applying.borrow();
    let applying = with_queued(applying, &parts.shared.queued_ddl.borrow());
    let reached = applied.filter(|_| follows).map(|(lsn, _)| lsn).or(applying.applied);
    let performance = parts.measured.figures(&progress, reached);
    let writable = state.role == MemberRole::Source && state.serving;
    let log_stalled =
        writable && parts.shared.ack_state().at.is_some_and(|at| at.elapsed() >= FRESH_FOR);
    let totals = (state.role == MemberRole::Source).then(|| parts.shared.ack_state().totals);
    let promotion_steps = Some(*parts.shared.promotion_steps.borrow());
    let (serving, hold) =
        (state.serves_reads(), parts.hold.by_operator().filter(|_| state.serving));
    let filters = state.alarms.get(&Topic::Filters).filter(|_| follows).cloned();
    let updated = |before: Report| Report {
        role: state.role,
        shipper: progress.promised,
        written: progress.written,
        flushed: progress.flushed,
        applied: applied.map(mark),
        commit,
        matched_committed: matched,
        serving,
        waiting_for: state.in_epoch.waiting_for,
        shortened: state.in_epoch.shortened.into_iter().collect(),
        state: hold.unwrap_or(state.phase.as_str()).to_owned(),
        alarms,
        protection,
        reasons: reasons.unwrap_or_default(),
        gone: state.in_role.gone || state.in_epoch.stuck,
        unfit: state.in_role.unfit.or(filters),
        reaches: state.reaches_source,
        former: state.in_role.is_former_source,
        performance,
        totals,
        promotion: parts.config.promotion,
        external: parts.config.is_external(),
        auto_repair: parts.config.auto_repair,
        applying,
        promotion_steps,
        findings: state.eligibility.reasons,
        locked: state.locked,
        seeding: state.seeding,
        postgres: state.postgres,
        log_stalled,
        dump_lost: writable && !state.in_epoch.protection.attached,
        commits: state.in_role.bypassed.then_some(Commits::Asynchronous).or(state.in_role.commits),
        health: state.in_epoch.health.filter(|_| writable && !state.in_role.gone),
        cannot_start: state.in_role.cannot_start,
        event_scheduler: state.in_role.event_scheduler,
        released: state.in_role.release_mark,
        ..before
    };
    parts.link.update(|report| *report = updated(std::mem::take(report)));
}
