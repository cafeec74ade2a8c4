//! Builds the cluster's status from what the leader observes. Pure.

use plimsoll_node::cluster::LogFormat;
use plimsoll_node::config::duration_text;
use plimsoll_node::cut::Cut;
use plimsoll_node::explain::Code;
use plimsoll_node::token::Token;
use plimsoll_node::wall_clock::Time;
use plimsoll_replication::quorum::rule;
use plimsoll_replication::report::Consumer;

use crate::engine::Step;
use crate::failover::choose;
use crate::failover::policy::Policy;
use crate::observed::cluster::Observed;

mod findings;
pub(crate) mod health;
mod member;
pub(crate) mod metrics;
mod protection;
mod risks;
pub(crate) mod routing;
pub(crate) mod throttle;
pub(crate) mod slow_failover;
mod timestamps;
mod types;

pub use timestamps::{TimestampServerStatus, TimestampStatus};
pub use types::{
    ConsumerStatus, MemberStatus, Mode, RouterStatus, ServerStatus, SourceChange, Status, Voting,
};

pub fn status(name: &str, observed: Observed<'_>, policy: &Policy) -> Status {
    let Observed { snapshot, reports, now, .. } = observed;
    let (state, controls) = (&snapshot.state, &snapshot.controls);
    let commit = reports.commit();
    let members = members(observed);
    let consumers: Vec<ConsumerStatus> =
        state.consumers.iter().map(|known| consumer(known, observed)).collect();
    let mut found = findings::find(observed, &members);
    let is_silent =
        |known: &Consumer| observed.wall - known.since > findings::CONSUMER_SILENT_MICROS;
    let silent = state.consumers.iter().zip(&consumers).filter(|(known, _)| is_silent(known));
    found.consumers(silent.map(|(_, status)| status));
    let timestamps = timestamps::status(snapshot, reports, now);
    found.timestamps(&timestamps);
    found.alarms.extend(reports.coordinator_alarms.iter().cloned());
    let configs = state.commit();
    let words: Vec<String> = configs.iter().map(rule::in_words).collect();
    let (protection, reasons) = protection::of(observed);
    Status {
        cluster: state.cluster.to_string(),
        name: name.to_owned(),
        healthy: found.healthy,
        protection,
        reasons,
        epoch: state.epoch().map(wal::Epoch::get),
        shipper: state.granted.as_ref().map(|granted| granted.voter.member.to_string()),
        complete: state.granted.as_ref().is_some_and(|granted| granted.complete),
        source: state.source.to_string(),
        handing_over: snapshot.view.handover.is_some(),
        source_change: source_change(observed),
        failed_without_loss: !state.bypasses_quorum
            && reports.failover_alarm().is_some_and(|alarm| alarm.code == Code::NO_SUCCESSOR),
        rule: words.join(", and "),
        generation: state.config.as_ref().map(|config| config.generation),
        joining_generation: state.incoming.as_ref().map(|config| config.generation),
        ack: state.ack,
        log_format: state.log_format,
        log_format_available: Some(LogFormat::CURRENT).filter(|newest| *newest > state.log_format),
        commit_lsn: commit.map(|mark| mark.lsn.get()),
        commit_timestamp: commit.and_then(|mark| mark.timestamp).map(wal::Timestamp::bits),
        waiting_for: found.waiting_for,
        alarms: found.alarms,
        certificates: Vec::new(),
        members,
        consumers,
        timestamps,
        mode: if controls.observe { Mode::Observe } else { Mode::Protect },
        paused: controls.paused,
        external: controls.external,
        durability: controls.durability,
        max_clock_skew: controls.max_clock_skew.map(duration_text),
        automatic_failover: Some(policy.automatic && !controls.observe && !controls.paused),
        switchover_refused: reports
            .member(&state.source)
            .and_then(|entry| entry.report.switchover_refused.clone()),
        commit_timestamp_text: commit.and_then(|mark| Some(mark.timestamp?.to_string())),
        coordinators: reports.coordinators.clone(),
        routers: routers(observed, true),
        missing_routers: routers(observed, false),
        risks: risks::risks(observed, policy),
    }
}

/// The members alone, for requests that need no alarms or predictions.
pub(crate) fn members(observed: Observed<'_>) -> Vec<MemberStatus> {
    let Observed { snapshot, reports, now, wall } = observed;
    let ranking = choose::rank(snapshot, reports, now, wall);
    snapshot.state.members.iter().map(|member| member::status(member, observed, &ranking)).collect()
}

fn source_change(observed: Observed<'_>) -> Option<SourceChange> {
    let state = &observed.snapshot.state;
    let change = state.succession.as_ref().filter(|change| change.step != Step::Open)?;
    Some(SourceChange {
        from: change.from.to_string(),
        to: change.to.to_string(),
        failover: state.falls.last().is_some_and(|fall| fall.at == change.at),
        seconds: observed.wall.saturating_sub(change.at).max(0) as f64 / 1e6,
    })
}

fn routers(observed: Observed<'_>, connected: bool) -> Vec<RouterStatus> {
    let all = observed.reports.routers.all().filter(|(_, router)| router.connected == connected);
    Vec::from_iter(all.map(|(peer, router)| RouterStatus {
        peer: peer.to_string(),
        listen: router.ports.listen.clone(),
        http: router.ports.http.clone(),
        problem: router.problem(observed.now).map(str::to_owned),
    }))
}

/// Timestamps follow the clock, so unlike the history of commits this outlasts a coordinator. `None` without one.
fn delivery_lag(known: &Consumer, observed: Observed<'_>) -> Option<f64> {
    let micros = |timestamp| Some(Cut(timestamp).time()?.micros());
    let position = known.token.as_deref().and_then(|token| token.split('.').next());
    let token = position.and_then(|text| Token::parse(text, observed.snapshot.state.cluster).ok());
    let delivered = micros(token.map(|token| token.timestamp).max(known.delivered)?)?;
    let commit = observed.reports.commit().and_then(|mark| micros(mark.timestamp?));
    Some((commit.unwrap_or(observed.wall) - delivered).max(0) as f64 / 1e6)
}

fn consumer(known: &Consumer, observed: Observed<'_>) -> ConsumerStatus {
    let Observed { reports, now, .. } = observed;
    let lag_seconds = reports.lag(known.acknowledged, now).as_secs_f64();
    let acknowledged = known.acknowledged.map_or(0, wal::Lsn::get);
    let lag = reports.commit().map(|mark| mark.lsn.get().saturating_sub(acknowledged));
    ConsumerStatus {
        name: known.name.to_string(),
        acknowledged_lsn: known.acknowledged.map(wal::Lsn::get),
        token: known.token.clone(),
        since: Time::from_micros(known.since).to_string(),
        lag_records: lag,
        lag_seconds,
        delivery_lag_seconds: delivery_lag(known, observed).unwrap_or(lag_seconds),
    }
}

#[cfg(test)]
mod tests;
