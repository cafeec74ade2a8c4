//! The replica role: runs the applier and reports its state.

use std::collections::BTreeSet;
use std::sync::Arc;
use std::time::Duration;

use plimsoll_mysql::server::Session;
use plimsoll_mysql_backend::apply::skip::Stop;
use plimsoll_mysql_backend::apply::{self, Applied, ApplierState, Exit};
use plimsoll_mysql_backend::power_loss;
use plimsoll_node::Error;
use plimsoll_node::backoff::Backoff;
use plimsoll_node::cluster::{ErrorClass, causes};
use plimsoll_node::config::{AgentServer, ServerConfig};
use plimsoll_node::explain::{Code, Coded};
use plimsoll_node::freshness::VisiblePoint;
use plimsoll_replication::report::phase::APPLIER_STOPPED;
use plimsoll_replication::report::{Durability, MemberRole};
use tokio::time::Instant;
use tokio_util::sync::CancellationToken;

use super::{blocked, left_readers, load, promotion_check, repair};
use crate::engine::mysql::eligibility::handle::Event;
use crate::engine::mysql::event_scheduler;
use crate::engine::mysql::parts::MysqlParts;
use crate::engine::mysql::rejoin::demote::{Rejoined, or_still_open, rejoin};
use crate::engine::mysql::rejoin::fence::fence;
use crate::engine::mysql::rejoin::source_marker::SourceMarker;
use crate::engine::mysql::seed::supervise;
use crate::engine::mysql::session::CONNECT;
use crate::state::Topic;

/// Pauses between attempts to let a former source follow.
const PAUSE_MIN: Duration = Duration::from_millis(50);
const PAUSE_MAX: Duration = Duration::from_secs(2);
/// Between attempts to reach a former source's server.
const RETRY: Duration = Duration::from_millis(250);
/// The remedy for a hanging server. A clean shutdown can answer OK to waiting COMMITs.
const RESTART: &str = "stop the server with SIGKILL and start it again";

/// Applies visible records until `stop`. After an error the applier stays stopped, with an alarm, until an operator
/// retries, skips or adopts, or until a repair. The log keeps receiving records.
pub(crate) async fn run(
    parts: MysqlParts,
    server: AgentServer,
    stop: CancellationToken,
) -> Result<(), Error> {
    parts.shared.phase(MemberRole::Replica, "following");
    // They end with this role's thread.
    tokio::spawn(stop_at_former_source(parts.clone(), server.connection.clone()));
    tokio::spawn(promotion_check::check_periodically(parts.clone(), server.connection.clone()));
    tokio::spawn(load::watch(parts.clone()));
    tokio::spawn(blocked::watch(parts.clone(), server.connection.clone()));
    let mut stopped_readers = BTreeSet::new();
    while !stop.is_cancelled() {
        if parts.seed_requests.pending().is_some() {
            parts.applier.stop().await;
            stop.run_until_cancelled(Box::pin(supervise::run(&parts.seed(), &server))).await;
        }
        let cancellation = stop.child_token();
        let mut restarts = false;
        let until_copy_is_due = async {
            let _ends_following = cancellation.clone().drop_guard();
            Ok(tokio::select! {
                () = cancellation.cancelled() => None,
                // A seed was requested, by an operator or by `repair::run`. The next iteration runs it.
                () = parts.seed_requests.other_than(None) => None,
                finding = repair::lasting_finding(&parts) => Some(finding),
                () = left_readers::due(&parts, &server, &mut stopped_readers) => {
                    restarts = true;
                    None
                }
            })
        };
        let ((), finding) =
            tokio::try_join!(Box::pin(follow(&parts, &server, &cancellation)), until_copy_is_due)?;
        if restarts || finding.is_some() {
            parts.applier.stop().await;
        }
        if let Some(finding) = finding {
            stop.run_until_cancelled(repair::of_finding(&parts, &server, finding)).await;
        }
    }
    Ok(())
}

/// Runs one applier after another until `stop`, which leaves the last one running.
async fn follow(
    parts: &MysqlParts,
    server: &AgentServer,
    stop: &CancellationToken,
) -> Result<(), Error> {
    let mut stopped_after = None;
    while !stop.is_cancelled() {
        let began = Instant::now();
        let follows = stop.run_until_cancelled(Box::pin(follows_again(parts, server))).await;
        // A failed rejoin leaves its code in this alarm, and a repair starts from that.
        let mut stopped = parts.shared.now().alarms.remove(&Topic::Applier).map(Stop::from);
        if follows == Some(true) {
            // From here on a local write is errant, and one made while the agent was down is known.
            stop.run_until_cancelled(parts.eligibility.notify(Event::Check)).await;
            let Some(applier) =
                stop.run_until_cancelled(parts.applier.take_over(parts, server)).await
            else {
                break;
            };
            let (own, mut reported) = (parts.clone(), None);
            let exit = applier
                .report(Box::new(move |applied| report_applied(&own, applied, &mut reported)), stop)
                .await?;
            if matches!(exit, Exit::Failed(apply::Error::FormerSource { .. }))
                || matches!(&exit, Exit::Failed(error) if parts.power.explains(error))
            {
                // The server was unreachable when `follows_again` checked it, so check again.
                continue;
            }
            let Exit::Failed(error) = exit else {
                // Somebody else needs the server for a moment, or this is the end: it cannot be the source now.
                parts.shared.change(|state| state.serving = false);
                stop.run_until_cancelled(parts.attachment.keeps_off(false)).await;
                continue;
            };
            if parts.link.controls().durability == Durability::Quorum
                && parts.power.distrust_if_torn(&error)
            {
                continue;
            }
            stopped = Some(Stop::of(&error));
        }
        let applied = Some(parts.applied.now());
        let is_repeated = std::mem::replace(&mut stopped_after, applied) == applied;
        let wasted = if is_repeated { began.elapsed() } else { Duration::ZERO };
        let cause = stopped.as_ref().map(|stop| stop.error.code);
        parts.applier_stop.send_replace(stopped.map(Arc::new));
        tokio::select! {
            biased;
            () = stop.cancelled() => {}
            () = parts.restart_applier.notified() => tracing::info!("restarting the applier"),
            () = Box::pin(repair::run(parts, server, cause, wasted)) => {}
        }
        parts.applier_stop.send_replace(None);
    }
    Ok(())
}

/// If the server was the source before, waits until it may be applied to; `false` if it may not. Waiting for a server
/// that is down is left to the applier.
async fn follows_again(parts: &MysqlParts, server: &AgentServer) -> bool {
    let mut pause = Backoff::new(PAUSE_MIN, PAUSE_MAX);
    let (mut hook, mut unfenced) = (server.on_fenced.clone(), None);
    loop {
        let rejoined = match rejoin(&parts.rejoin, server, parts.log.visible()).await {
            Err(error) => Err(or_still_open(&parts.rejoin, server, error).await),
            done => done,
        };
        let error = match rejoined {
            Err(error)
                if error.is::<plimsoll_mysql::server::Error>()
                    && error.code() == Code::SERVER_SILENT =>
            {
                let text = format!("{}. If it stays so, {RESTART}", causes(&error));
                parts.shared.phase(MemberRole::Replica, "waiting for its server");
                parts.shared.alarm(Topic::Applier, Some(Coded::new(error.code(), text)));
                continue;
            }
            Ok(Rejoined::LostPower { may_have_more }) => {
                seed_after_power_loss(parts, may_have_more);
                return false;
            }
            Err(error) if !error.is::<plimsoll_mysql::server::Error>() => error,
            _ => {
                parts.shared.alarm(Topic::Applier, None);
                return true;
            }
        };
        let (code, mut text) = (error.code(), causes(&error));
        if let Some(why) = unfenced.take().filter(|_| code == Code::FORMER_OPEN) {
            text = format!("{text}. The agent has not fenced it: {why}");
        }
        parts.shared.phase(MemberRole::Replica, "waiting to follow again");
        parts.shared.alarm(Topic::Applier, Some(Coded::new(code, text)));
        if error.class() == ErrorClass::Fatal {
            return false;
        }
        if code == Code::FORMER_OPEN {
            unfenced = Box::pin(fence(&parts.rejoin, server, &mut hook)).await.err();
        }
        pause.wait().await;
    }
}

fn seed_after_power_loss(parts: &MysqlParts, may_have_more: bool) {
    let run = parts.power.lost_run().filter(|_| !may_have_more);
    if run.is_some_and(|run| matches!(parts.seed_requests.after_power_loss(run), Ok(true))) {
        tracing::warn!(code = %Code::POWER_LOSS, "seeding the server after a power loss");
        return;
    }
    let first = match may_have_more {
        true => {
            "It may have writes that the cluster lacks, after `plimsoll release` or `promote --force`. Save those, then run"
        }
        false => "Run",
    };
    let failed = parts.seed_requests.last_error();
    let failed =
        failed.map(|last| format!(". The last rebuild: {}", last.text)).unwrap_or_default();
    let (cause, name) = (power_loss::CAUSE, &parts.config.name);
    let text = format!("{cause}. {first} `plimsoll member rebuild {name}`{failed}");
    parts.shared.phase(MemberRole::Replica, "waiting to be seeded");
    parts.shared.alarm(Topic::Applier, Some(Coded::new(Code::POWER_LOSS, text)));
}

/// Reports the applier's position and state. The state rarely changes, so it is reported only if it differs from
/// `reported`.
fn report_applied(
    parts: &MysqlParts,
    applied: &Applied,
    reported: &mut Option<(ApplierState, bool)>,
) {
    parts.applied.set(applied.lsn.zip(applied.timestamp));
    parts.freshness.visibility.set(VisiblePoint { life: applied.life, up_to: applied.timestamp });
    let serving = applied.state == ApplierState::Running && applied.lsn.is_some();
    if reported.as_ref().is_some_and(|reported| *reported == (applied.state.clone(), serving)) {
        return;
    }
    *reported = Some((applied.state.clone(), serving));
    let (phase, alarm) = match &applied.state {
        ApplierState::Running => ("following", None),
        ApplierState::Retrying(why) => (
            "waiting for its server",
            Some(why.of("the server does not accept writes from the applier")),
        ),
        ApplierState::Stopped(why) => (APPLIER_STOPPED, Some(why.of("the applier has stopped"))),
    };
    if alarm.as_ref().is_some_and(|alarm| alarm.code == Code::LOG_DAMAGED) {
        parts.shared.damage_met();
    }
    parts.shared.phase(MemberRole::Replica, phase);
    parts.shared.alarm(Topic::Applier, alarm);
    parts.shared.change(|state| state.serving = serving);
}

/// Stops a former source's scheduler as soon as its server answers, even if it cannot rejoin yet.
async fn stop_at_former_source(parts: MysqlParts, server: ServerConfig) {
    while matches!(SourceMarker::load(&parts.config.data_dir), Ok(Some(_))) {
        if let Ok(mut session) = Session::open(&server, CONNECT).await {
            return event_scheduler::switch(&mut session, false).await;
        }
        tokio::time::sleep(RETRY).await;
    }
}
