//! Decides whether COMMITs at the source wait for the quorum, and switches semi-sync to match (I18).
//!
//! Semi-sync is enabled last: after the epoch has reached a quorum, the agent is attached as the
//! acknowledging replica, and the log has caught up. Disabling it needs neither an epoch nor a quorum.

use std::convert::Infallible;
use std::time::Duration;

use plimsoll_mysql::server::startup::Startup;
use plimsoll_mysql::server::{self, CommitGate, Flavor, Session, Variables};
use plimsoll_node::Error;
use plimsoll_node::cluster::causes;
use plimsoll_node::config::ServerConfig;
use plimsoll_node::explain::Coded;
use plimsoll_replication::report::Commits;
use tokio::time::{Instant, sleep, timeout};

use super::SemiSyncParts;
use crate::engine::mysql::health::quiesced::{Control, server_has_quiesced};
use crate::engine::mysql::{event_scheduler, startup};
use crate::state::{Mode, Topic};

/// How soon `plimsoll release`, `plimsoll protect` and a change by hand are noticed.
const POLL: Duration = Duration::from_millis(250);
/// Semi-sync is enabled only if the log catches up within this, which bounds the first COMMIT's wait.
const CAUGHT_UP: Duration = Duration::from_secs(1);

/// The mode, by the newest controls and the release mark as last read.
pub(crate) fn mode(parts: &SemiSyncParts) -> Mode {
    Mode::of(
        &parts.config.name,
        &parts.link.controls(),
        parts.shared.now().in_role.release_mark,
        parts.attachment.now(),
    )
}

/// Before an epoch: reads whether COMMITs wait for an ACK. Never makes them wait.
pub(crate) async fn inspect(
    parts: &SemiSyncParts,
    session: &mut Session,
) -> Result<CommitGate, Error> {
    let _switching = parts.attachment.switches().await;
    let gate = CommitGate::read(session).await?;
    read_mark(parts, session).await?;
    let recorded = parts.link.controls().commits_at(&parts.config.name);
    let mode = mode(parts);
    let behind = log_may_be_behind(mode, &gate, recorded) || parts.shared.is_asynchronous();
    let intended = mode != Mode::Protect || parts.log.progress().borrow().flushed.is_none();
    parts.shared.change(|state| {
        state.in_role.commits =
            Some(if behind { Commits::Asynchronous } else { Commits::Protected });
        state.in_role.observing = behind && !gate.holds() && (intended || state.in_role.observing);
    });
    parts.shared.ack_state().semi_sync_off = !gate.enabled();
    switch_to(parts, session, mode, &gate).await?;
    Ok(gate)
}

/// Disables semi-sync in observe mode, and tells the shipper how to connect.
async fn switch_to(
    parts: &SemiSyncParts,
    session: &mut Session,
    mode: Mode,
    gate: &CommitGate,
) -> Result<(), Error> {
    let shared = &parts.shared;
    if mode == Mode::Observe {
        shared.change(|state| {
            (state.in_role.commits, state.in_role.observing) = (Some(Commits::Asynchronous), true)
        });
        if !parts.link.controls().never_protected
            && waits_for_us(gate, shared.now().in_epoch.protection.attached)
        {
            gate.force_off(session).await?;
            tracing::info!("protection is off: COMMITs do not wait for the quorum");
        }
    }
    shared.change(|state| state.in_role.reads_without_acks = !acknowledges(mode, gate));
    Ok(())
}

/// Whether clients may have received OK for transactions that the log lacks.
fn log_may_be_behind(mode: Mode, gate: &CommitGate, recorded: Commits) -> bool {
    let before = match recorded {
        Commits::Protected => false,
        Commits::Asynchronous | Commits::ServerStopped => true,
        // A server that was shut down since comes back read-only, or without semi-sync.
        Commits::AgentStopped => gate.read_only,
    };
    before || gate.is_open() || !acknowledges(mode, gate)
}

/// Whether the agent connects as a semi-synchronous replica.
fn acknowledges(mode: Mode, gate: &CommitGate) -> bool {
    match mode {
        Mode::Protect => true,
        Mode::Observe => false,
        // COMMITs that wait already must be released by their quorum (I3).
        Mode::Migrating => gate.enabled(),
    }
}

async fn read_mark(parts: &SemiSyncParts, session: &mut Session) -> Result<(), Error> {
    let mark = server::release_mark(session).await?;
    parts.shared.change(|state| state.in_role.release_mark = mark);
    Ok(())
}

/// Once the epoch's start is committed: returns when COMMITs are protected, or are not meant to be.
pub(crate) async fn arm(parts: &SemiSyncParts, session: &mut Session) -> Result<(), Error> {
    while mode(parts) == Mode::Protect && !try_arm(parts, session).await? {
        sleep(POLL).await;
    }
    Ok(())
}

/// Holds the COMMITs of a protected source that has lost acknowledged data: they would fork its history.
pub(crate) async fn hold_diverged(
    parts: &SemiSyncParts,
    session: &mut Session,
) -> Result<(), Error> {
    let _switching = parts.attachment.switches().await;
    read_mark(parts, session).await?;
    if mode(parts) == Mode::Protect && !parts.shared.now().in_role.observing {
        server::enable_semi_sync(session).await?;
    }
    Ok(())
}

/// One attempt; `false` if the agent is not attached or the log is too far behind.
async fn try_arm(parts: &SemiSyncParts, session: &mut Session) -> Result<bool, Error> {
    if !caught_up(parts).await {
        return Ok(false);
    }
    {
        let _switching = parts.attachment.switches().await;
        read_mark(parts, session).await?;
        let ready =
            parts.shared.now().in_epoch.protection.attached && parts.shared.ack_state().is_fresh();
        if !ready || mode(parts) != Mode::Protect {
            return Ok(false);
        }
        if let Some(server) = parts.config.server().filter(|_| parts.shared.is_asynchronous()) {
            // Before protection is reported. If it fails, the watcher repeats it and raises the alarm.
            drop(startup::store(&server.connection, Startup::ReadOnly).await);
        }
        parts.shared.ack_state().semi_sync_off = false;
        server::enable_semi_sync(session).await?;
        // A release may have come in between.
        read_mark(parts, session).await?;
    }
    Ok(confirm(parts).await)
}

/// With semi-sync on: reports protection once the COMMITs from before are in the log too.
async fn confirm(parts: &SemiSyncParts) -> bool {
    let protected = caught_up(parts).await && mode(parts) == Mode::Protect;
    if protected && parts.shared.is_asynchronous() {
        tracing::info!("protection is on: COMMITs wait for the quorum");
        parts.shared.change(|state| {
            (state.in_role.commits, state.in_role.observing) = (Some(Commits::Protected), false);
            (state.in_epoch.protection.checked, state.in_role.cannot_start) = (false, false);
        });
    }
    protected
}

async fn caught_up(parts: &SemiSyncParts) -> bool {
    timeout(CAUGHT_UP, parts.catch_up.wait()).await.is_ok()
}

/// Follows changes of the mode for as long as this member is the source.
pub(crate) async fn watch(parts: SemiSyncParts, server: ServerConfig, control: Control) {
    let requests = parts.link.controls().protect_requests;
    let mut watcher = Watcher {
        parts,
        requests,
        requested: None,
        answered: None,
        startup: None,
        has_alarm: false,
    };
    loop {
        sleep(POLL).await;
        let Err(error) = watcher.poll(&server).await;
        tracing::debug!(error = causes(&error), "cannot follow the protection mode");
        // MariaDB ends dump connections at once.
        if watcher.answered.take() == Some(Flavor::Mysql)
            && server_has_quiesced(&control, &server).await
        {
            tracing::info!("the server is shutting down and commits nothing more");
            // Once the dump has ended, `port_check` decides.
            watcher
                .parts
                .shared
                .change(|state| state.in_role.gone |= state.in_epoch.protection.attached);
        }
    }
}

struct Watcher {
    parts: SemiSyncParts,
    /// The last `plimsoll protect on` that was seen.
    requests: u64,
    /// When it was seen, until it is carried out.
    requested: Option<Instant>,
    /// The flavor, if the server has answered since the last error.
    answered: Option<Flavor>,
    /// The startup setting stored in the server since the last error, and whether the source was writable then.
    startup: Option<(Startup, bool)>,
    /// The startup setting could not be stored.
    has_alarm: bool,
}

impl Watcher {
    async fn poll(&mut self, server: &ServerConfig) -> Result<Infallible, Error> {
        // A server that the agent refuses outright is left alone.
        let inspected =
            self.parts.shared.watch().wait_for(|now| now.in_role.commits.is_some()).await.is_ok();
        if !inspected {
            return Err(Error::task_failed());
        }
        let mut samples = self.parts.monitor.samples.subscribe();
        self.startup = None;
        loop {
            let (mode, gate) = self.follow(server).await?;
            if mode == Mode::Protect {
                self.protect(server, &gate).await?;
            }
            let mark = self.parts.shared.now().in_role.release_mark;
            if mark.is_some() && mark == self.parts.link.controls().released {
                server::clear_release_mark(&mut *self.parts.monitor.quick.lock(server).await?)
                    .await?;
            }
            // A sample may be older than our own last switch, so it can only spare a query.
            while timeout(POLL, samples.changed()).await.is_ok()
                && self.is_settled(&samples.borrow_and_update())
            {}
        }
    }

    /// Whether the source is protected, is meant to be, and is as the agent's state says.
    fn is_settled(&self, sample: &Variables) -> bool {
        let (parts, state, gate) = (&self.parts, self.parts.shared.now(), CommitGate::of(sample));
        let wanted = mode(parts) == Mode::Protect && state.in_role.release_mark.is_none();
        let requested =
            self.requested.is_some() || self.requests != parts.link.controls().protect_requests;
        let protected = gate.holds()
            && !state.in_role.reads_without_acks
            && state.in_role.commits == Some(Commits::Protected)
            && !parts.shared.ack_state().semi_sync_off;
        let same = state.in_role.writable != gate.read_only
            && event_scheduler::wanted(sample)
                .is_none_or(|on| state.in_role.event_scheduler == Some(on));
        let is_stored = self.startup == Some((Startup::ReadOnly, state.serving));
        wanted && !requested && protected && same && is_stored
    }

    /// Records what the server does now, and disables semi-sync in observe mode.
    async fn follow(&mut self, server: &ServerConfig) -> Result<(Mode, CommitGate), Error> {
        let (parts, shared) = (&self.parts, &self.parts.shared);
        let _switching = parts.attachment.switches().await;
        let session = &mut *parts.monitor.quick.lock(server).await?;
        let serving = shared.now().serving;
        let sample = CommitGate::sample(session).await?;
        self.answered = Some(session.flavor());
        if let Some(on) = event_scheduler::wanted(&sample).filter(|_| serving) {
            shared.change(|state| state.in_role.event_scheduler = Some(on));
        }
        let gate = CommitGate::of(&sample);
        shared.ack_state().semi_sync_off = !gate.enabled();
        shared.change(|state| state.in_role.writable = !gate.read_only);
        if gate.is_open() {
            shared.change(|state| state.in_role.commits = Some(Commits::Asynchronous));
        }
        if !gate.holds() || shared.now().in_role.release_mark.is_some() {
            read_mark(parts, session).await?;
        }
        let mode = mode(parts);
        if mode == Mode::Protect && !shared.acknowledges() {
            // MySQL serves a semi-synchronous replica only with the plugin.
            let mut installed = server::install_semi_sync(session).await;
            if installed.is_ok() && server.manage_settings {
                installed = server::flushes::switch_on(session).await;
            }
            let alarm =
                installed.as_ref().err().map(|error| Coded::new(error.code(), causes(error)));
            shared.alarm(Topic::Source, alarm);
            installed?;
        }
        // First, because `plimsoll protect` returns once the mode has switched. A failure must not keep COMMITs waiting.
        // A promotion does not wait for it, and its applier may store another value until the source is open.
        let wanted = (startup_in(parts, mode), serving);
        let mut stored = Ok(());
        if self.startup != Some(wanted) && (serving || !gate.read_only) {
            stored = startup::store(server, wanted.0).await;
            self.startup = stored.is_ok().then_some(wanted);
        }
        switch_to(parts, session, mode, &gate).await?;
        if mode == Mode::Protect {
            let why = |error| format!("cannot make the server start read-only: {}", causes(error));
            let alarm = stored.as_ref().err().map(|error| Coded::new(error.code(), why(error)));
            if alarm.is_some() || self.has_alarm {
                self.has_alarm = alarm.is_some();
                shared.alarm(Topic::Source, alarm);
            }
            stored?;
        }
        Ok((mode, gate))
    }

    /// Carries out `plimsoll protect on`. Semi-sync that was disabled by hand stays off until then.
    async fn protect(&mut self, server: &ServerConfig, gate: &CommitGate) -> Result<(), Error> {
        let parts = &self.parts;
        let requests = parts.link.controls().protect_requests;
        if std::mem::replace(&mut self.requests, requests) != requests {
            self.requested = Some(Instant::now());
        }
        if !parts.shared.now().serving {
            return Ok(());
        }
        // A record committed after the request proves that the quorum is there now.
        let proven = self.requested.is_some() && parts.shared.ack_state().at > self.requested;
        if proven && try_arm(parts, &mut *parts.monitor.quick.lock(server).await?).await? {
            self.requested = None;
        } else if gate.holds() {
            confirm(parts).await;
        }
        Ok(())
    }
}

/// How the source's server must start.
fn startup_in(parts: &SemiSyncParts, mode: Mode) -> Startup {
    let scheduler =
        parts.shared.now().in_role.event_scheduler.or(parts.link.controls().event_scheduler);
    match mode {
        Mode::Protect => Startup::ReadOnly,
        _ => Startup::AsConfigured { scheduler_was_off: scheduler == Some(false) },
    }
}

/// In observe mode, a new source must start without its agent once its promotion is reported. After a failure, the watcher
/// tries again.
pub(crate) async fn store_startup_unless_protected(parts: &SemiSyncParts, server: &ServerConfig) {
    let _switching = parts.attachment.switches().await;
    let wanted = startup_in(parts, mode(parts));
    if wanted != Startup::ReadOnly {
        drop(startup::store(server, wanted).await);
    }
}

/// Whether semi-sync is ours to disable, as opposed to the operator's own native setup.
fn waits_for_us(gate: &CommitGate, attached: bool) -> bool {
    let alone = gate.semi_sync.as_ref().is_some_and(|now| now.clients == 0);
    gate.enabled() && (attached || gate.unlimited && alone)
}

#[cfg(test)]
mod tests {
    use super::*;
    use plimsoll_mysql::server::SemiSync;

    fn gate(enabled: bool, unlimited: bool, clients: u32, read_only: bool) -> CommitGate {
        let semi_sync =
            SemiSync { enabled, active: enabled, clients, waiting: 0, passed: 0, switch: "" };
        CommitGate { semi_sync: Some(semi_sync), unlimited, read_only, returned: 0 }
    }

    #[test]
    fn observe_mode_leaves_native_semi_sync_alone() {
        assert!(waits_for_us(&gate(true, true, 0, false), false));
        assert!(waits_for_us(&gate(true, true, 1, false), true));
        assert!(!waits_for_us(&gate(true, true, 1, false), false), "a native replica acknowledges");
        assert!(!waits_for_us(&gate(true, false, 0, false), false), "the operator's own timeout");
    }

    #[test]
    fn the_log_counts_as_complete_only_if_no_commit_can_have_passed_it() {
        let (held, open) = (gate(true, true, 0, false), gate(false, true, 0, false));
        let restarted = gate(false, false, 0, true);
        for (mode, gate, recorded, behind) in [
            (Mode::Protect, &held, Commits::Protected, false),
            (Mode::Protect, &held, Commits::AgentStopped, false),
            (Mode::Protect, &restarted, Commits::Protected, false),
            (Mode::Protect, &restarted, Commits::AgentStopped, true),
            (Mode::Protect, &held, Commits::Asynchronous, true),
            (Mode::Protect, &open, Commits::Protected, true),
            (Mode::Observe, &restarted, Commits::Protected, true),
            (Mode::Migrating, &restarted, Commits::Protected, true),
        ] {
            assert_eq!(
                log_may_be_behind(mode, gate, recorded),
                behind,
                "{mode:?} {gate:?} {recorded:?}"
            );
        }
    }
}
