//! Records, while this member is the source, whether only our ACK releases COMMITs at its server.
//!
//! A crash erases the server's own counters, so the record must be on the agent's disk beforehand. It is
//! written only when the answer changes.
//!
//! An agent cannot record its own death. For that the server has a `dead_mans_switch`. If its row is missing
//! after a crash, server and agent died together.

use std::time::Duration;

use plimsoll_mysql::server::committed::Committed;
use plimsoll_mysql::server::{self, CommitGate, Session, Variables};
use plimsoll_node::Error;
use plimsoll_node::cluster::causes;
use plimsoll_node::config::ServerConfig;
use plimsoll_node::explain::Code;
use plimsoll_node::poll;
use plimsoll_replication::report::MemberRole;
use tokio::time::{Instant, sleep};
use tokio_util::sync::CancellationToken;

use super::RejoinParts;
use super::dead_mans_switch::Switch;
use super::evidence::Evidence;
use crate::engine::mysql::monitor::skip_slow_log;
use crate::state::AgentState;

pub(crate) const PERIOD: Duration = Duration::from_millis(200);
/// After this long without a sample the watch has lapsed. It is the smallest `wait_timeout`.
const LAPSE: Duration = Duration::from_secs(1);
/// A COMMIT that waits through this many periods is stalled. Stalled COMMITs get cancelled or freed by
/// hand, which could happen between the last sample and a crash.
const STALLED: u32 = 2;
const UNWATCHED: &str = "the server ran on while its agent was not watching";

fn takes_writes(state: &AgentState) -> bool {
    state.role == MemberRole::Source && (state.in_epoch.protection.attached || state.serving)
}

/// Watches whenever this member is the source, until `stop`.
pub(crate) async fn run(parts: RejoinParts, stop: CancellationToken) {
    let Some(server) = parts.config.server() else { return };
    // The fallback port has few connections, and ACKs depend on them.
    let server = ServerConfig { fallback_port: None, ..server.connection.clone() };
    let mut state = parts.shared.watch();
    loop {
        let begins = async { state.wait_for(takes_writes).await.is_ok() };
        if stop.is_cancelled() || stop.run_until_cancelled(begins).await != Some(true) {
            return;
        }
        let mut pause = PERIOD;
        if let Err(error) = Box::pin(watch(&parts, &server, &stop)).await {
            tracing::debug!(error = causes(&error), "the commit watch has ended");
            pause = LAPSE;
        }
        stop.run_until_cancelled(sleep(pause)).await;
    }
}

/// One watch, until a session is lost or the server no longer takes writes as the source.
async fn watch(
    parts: &RejoinParts,
    server: &ServerConfig,
    stop: &CancellationToken,
) -> Result<(), Error> {
    if parts.shared.now().in_role.observing {
        return Evidence::Missing("the cluster was in observe mode".into()).store(parts).await;
    }
    // Not the monitor's session: the server must see this one fall silent when the evidence cannot be stored.
    let sampler = Session::open(server, LAPSE).await;
    // The record of a server that is down stays valid.
    if !sampler.as_ref().is_err_and(is_down) {
        Evidence::Missing(UNWATCHED.into()).store(parts).await?;
    }
    let mut sampler = sampler?;
    skip_slow_log(&mut sampler).await?;
    let (switch, waiting) = Box::pin(Switch::arm(&mut sampler, server)).await?;
    sampler.execute(format!("SET SESSION wait_timeout={}", LAPSE.as_secs())).await?;
    let tripped = switch.wait(waiting);
    let (mut state, mut sampled) = (parts.shared.watch(), Instant::now());
    // A server that still answers, if only with an error, has not crashed.
    let may_have_crashed = tokio::select! {
        biased;
        ended = tripped => ended.is_err_and(|error| is_down(&error)),
        ended = sample(parts, &mut sampler, &switch, &mut sampled) => {
            ended.is_err_and(|error| error.cause().is_some_and(is_down))
        }
        () = async { drop(state.wait_for(|now| !takes_writes(now) || now.in_role.observing).await) } => true,
        () = stop.cancelled() => false,
    };
    let ended =
        may_have_crashed && Session::open(server, LAPSE).await.is_err_and(|error| is_down(&error));
    if ended && sampled.elapsed() >= LAPSE {
        // Too late to have seen it: the dead man's switch decides.
        return Ok(());
    }
    let last = match Evidence::load(&parts.config.data_dir) {
        Evidence::Watching { baseline, .. } if ended => Evidence::ServerEnded { baseline },
        _ => Evidence::Missing(UNWATCHED.into()),
    };
    last.store_if(parts, |stored| matches!(stored, Evidence::Watching { .. })).await
}

fn is_down(error: &server::Error) -> bool {
    match error {
        server::Error::Connect { source, .. } => matches!(**source, mysql_async::Error::Io(_)),
        other => matches!(other, server::Error::Lost { .. }),
    }
}

/// Keeps the evidence current; returns only with an error.
async fn sample(
    parts: &RejoinParts,
    session: &mut Session,
    switch: &Switch,
    sampled: &mut Instant,
) -> Result<(), Error> {
    let (mut history, mut stored) = (History::default(), Some(UNWATCHED));
    loop {
        let asked = Instant::now();
        let status = CommitGate::poll(session).await?;
        let doubt = history.doubt(Sample::of(&status, &parts.shared.now()));
        parts.monitor.samples.send_replace(status);
        if doubt != stored {
            let evidence = match doubt {
                Some(why) => Evidence::Missing(why.into()),
                None => {
                    Evidence::Watching { baseline: Committed::read(session).await?, id: switch.id }
                }
            };
            evidence.store(parts).await?;
            stored = doubt;
        }
        *sampled = asked;
        switch.advance(session).await?;
        poll::pause(PERIOD).await;
    }
}

/// The server's semi-sync status at one moment.
#[derive(Debug, Clone, Copy, Default)]
pub(crate) struct Sample {
    /// Semi-sync is on, and the guard has found no setting that weakens it.
    pub waits: bool,
    pub attached: bool,
    pub replicas: u64,
    pub waiting: u64,
    pub acknowledged: u64,
    pub unacknowledged: u64,
    pub switched_off: u64,
}

impl Sample {
    fn of(status: &Variables, state: &AgentState) -> Sample {
        let get = |name: &str| {
            let spelled = |role| status.get(&format!("rpl_semi_sync_{role}_{name}"));
            spelled("source").or_else(|| spelled("master"))
        };
        let count = |name| get(name).and_then(|text| text.parse().ok()).unwrap_or(0);
        // The samples tell these more exactly than the guard.
        let sampled = [Code::UNPROTECTED_UNKNOWN, Code::UNPROTECTED_PASSED];
        let sound =
            state.in_epoch.protection.reasons.iter().all(|reason| sampled.contains(&reason.code));
        Sample {
            waits: sound && get("status") == Some("ON"),
            attached: state.in_epoch.protection.attached,
            replicas: count("clients"),
            waiting: count("wait_sessions"),
            acknowledged: count("yes_tx"),
            unacknowledged: count("no_tx"),
            switched_off: count("no_times"),
        }
    }
}

#[derive(Default)]
pub(crate) struct History {
    last: Option<Sample>,
    stalled: u32,
}

impl History {
    /// Why a COMMIT may return without our ACK around the time of this sample.
    pub fn doubt(&mut self, now: Sample) -> Option<&'static str> {
        let last = self.last.replace(now).unwrap_or(Sample { waiting: 0, ..now });
        let stands = now.waiting > 0 && last.waiting > 0 && now.acknowledged == last.acknowledged;
        self.stalled = if stands { self.stalled.saturating_add(1) } else { 0 };
        if !now.waits || now.switched_off != last.switched_off {
            Some("the source was unprotected")
        } else if now.replicas > u64::from(now.attached) {
            Some("another semi-sync replica could acknowledge its COMMITs")
        } else if now.unacknowledged != last.unacknowledged {
            Some("the server released COMMITs without an acknowledgement")
        } else if self.stalled >= STALLED {
            Some("COMMITs had stalled, and a KILL or a shutdown may have released them")
        } else {
            None
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn every_way_past_our_ack_raises_doubt() {
        let busy =
            Sample { waits: true, attached: true, replicas: 1, waiting: 1, ..Sample::default() };
        let next = Sample { acknowledged: 9, ..busy };
        let doubts = |third: Sample| {
            let mut history = History::default();
            [busy, busy, third].map(|sample| history.doubt(sample).is_some())
        };
        assert_eq!(doubts(next), [false; 3]);
        assert_eq!(doubts(Sample { waiting: 0, ..busy }), [false; 3]);
        for third in [
            busy,
            Sample { waits: false, ..next },
            Sample { switched_off: 1, ..next },
            Sample { unacknowledged: 1, ..next },
            Sample { replicas: 2, ..next },
            Sample { attached: false, ..next },
        ] {
            assert_eq!(doubts(third), [false, false, true], "{third:?}");
        }
    }
}
