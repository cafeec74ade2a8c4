//! Decides whether COMMITs at the primary wait for the quorum, sets the server to match, and checks it (I3, I18).
//!
//! A protected primary names the agent in `synchronous_standby_names`, and has a `standby.signal`, so that it takes no
//! writes after a restart. A clean shutdown while failover is paused is the exception.

use std::convert::Infallible;
use std::time::Duration;

use plimsoll_node::explain::{Code, Coded};
use plimsoll_postgres::facts::{Facts, State};
use plimsoll_postgres::session::{RELEASE_MARK, Session};
use plimsoll_postgres::{Error, checks};
use plimsoll_replication::report::Commits;
use tokio::time::{Instant, sleep, timeout};

use crate::engine::postgres::server::Server;
use crate::engine::postgres::stored::Tail;
use crate::source::SourceParts;
use crate::state::{Mode, Topic};

/// How soon `plimsoll release`, `plimsoll protect` and a change by hand are noticed.
const POLL: Duration = Duration::from_millis(250);
/// Protection begins only if the log catches up within this, which bounds the first COMMIT's wait.
const CAUGHT_UP: Duration = Duration::from_secs(1);
/// Acknowledgements are held back at most this long, to see a COMMIT wait.
const HOLD: Duration = Duration::from_millis(200);
const FACTS_EVERY: Duration = Duration::from_secs(10);

#[derive(Clone)]
pub(super) struct Protection {
    pub parts: SourceParts,
    pub server: Server,
}

impl Protection {
    pub fn mode(&self) -> Mode {
        let parts = &self.parts;
        Mode::of(
            &parts.config.name,
            &parts.link.controls(),
            parts.shared.now().in_role.release_mark,
            parts.attachment.now(),
        )
    }

    /// Before the shutdown checkpoint is acknowledged, and so before the server can start again. During a pause it then
    /// starts as a primary: a start as a standby empties unlogged tables, and fails if a limit was lowered.
    pub fn server_shuts_down(&self) {
        if self.parts.link.controls().paused && self.server.step().is_none() {
            match self.server.directory.set_standby_signal(false) {
                Ok(()) => tracing::info!(
                    "the primary shuts down during a pause, and will start as the primary"
                ),
                Err(error) => tracing::info!(%error, "the primary will start as a standby"),
            }
        }
    }

    /// When the role ends. Without its agent, a server that was shut down during a pause could start beside a successor.
    pub fn leave_stopped_server(&self) {
        let directory = &self.server.directory;
        if self.mode() == Mode::Protect
            && self.server.tail() == Some(Tail::Unacknowledged)
            && (!directory.is_running() || directory.is_stopping())
            && directory.major().is_some()
            && !directory.is_being_restored()
            && let Err(error) = directory.set_standby_signal(true)
        {
            tracing::info!(%error, "the server will start as a primary");
        }
    }

    /// Whether a record is committed from now on. No later epoch had begun at the call then (I6). Waits without a quorum.
    pub async fn is_still_source(&self) -> bool {
        self.parts.freshness.closings.ask().await.is_ok()
    }

    /// What the server will have beyond the log, if it is replaced now.
    pub fn tail(&self) -> Tail {
        if self.parts.shared.server_may_be_ahead() {
            Tail::Unprotected
        } else {
            Tail::Unacknowledged
        }
    }

    /// Before an epoch: reads how COMMITs stand. Never makes them wait.
    pub async fn inspect(&self, session: &Session) -> Result<(), Error> {
        let (parts, shared) = (&self.parts, &self.parts.shared);
        let state = self.follow(session).await?;
        let recorded = parts.link.controls().commits_at(&parts.config.name);
        let intended =
            self.mode() != Mode::Protect || parts.log.progress().borrow().flushed.is_none();
        let behind = recorded != Commits::Protected || shared.is_asynchronous();
        shared.change(|now| {
            now.in_role.commits =
                Some(if behind { Commits::Asynchronous } else { Commits::Protected });
            now.in_role.observing =
                behind && !state.names_agent() && (intended || now.in_role.observing);
        });
        Ok(())
    }

    /// Whether an operator has set the server back during a pause. It then counts as unprotected, because an automatic
    /// failover or rewind would undo that.
    fn is_restored(&self, state: &State) -> bool {
        let alarm = || self.parts.shared.now().alarms.get(&Topic::Source).map(|alarm| alarm.code);
        self.parts.link.controls().paused
            && (state.in_recovery && self.server.directory.is_being_restored()
                || alarm() == Some(Code::WAL_DIVERGED))
    }

    /// Records what the server does now, and ends its protection in observe mode.
    async fn follow(&self, session: &Session) -> Result<State, Error> {
        let (shared, _switching) = (&self.parts.shared, self.parts.attachment.switches().await);
        let state = State::read(session).await?;
        shared.change(|now| now.in_role.release_mark.clone_from(&state.release_mark));
        let (mode, is_restored) = (self.mode(), self.is_restored(&state));
        shared.change(|now| {
            let was_bypassed = std::mem::replace(&mut now.in_role.bypassed, state.is_bypassed());
            now.in_role.writable = !state.in_recovery;
            now.passive_stream = mode != Mode::Protect && state.has_wildcard();
            if mode == Mode::Observe || !state.names_agent() || was_bypassed || is_restored {
                now.in_role.commits = Some(Commits::Asynchronous);
            }
        });
        if shared.server_may_be_ahead() {
            self.server.set_tail(Tail::Unprotected)?;
        }
        if mode == Mode::Observe && state.names_agent() && session.reload_error().await?.is_none() {
            self.server.set_synchronous(session, false).await?;
            tracing::info!("protection is off: COMMITs do not wait for the quorum");
        }
        // In a cluster that was never protected, the file is another tool's fence.
        let is_ours = !self.parts.link.controls().never_protected;
        if mode == Mode::Observe && is_ours && !state.in_recovery && self.server.step().is_none() {
            self.server.directory.set_standby_signal(false)?;
        }
        // Last, and only once the server has reloaded: `plimsoll protect off` returns when it sees this.
        let observes = mode == Mode::Observe && !state.names_agent();
        shared.change(|now| {
            now.in_role.reads_without_acks = observes;
            now.in_role.observing |= observes;
        });
        Ok(state)
    }

    /// Once the server is a primary and the agent is attached: returns when COMMITs are protected, or are not meant to be.
    pub async fn arm(&self, session: &Session) -> Result<(), Error> {
        while self.mode() == Mode::Protect && !self.try_arm(session).await? {
            sleep(POLL).await;
        }
        Ok(())
    }

    async fn caught_up(&self) -> bool {
        timeout(CAUGHT_UP, self.parts.catch_up.wait()).await.is_ok()
    }

    /// One attempt. `false` if the agent is not attached, or the log is too far behind.
    async fn try_arm(&self, session: &Session) -> Result<bool, Error> {
        let shared = &self.parts.shared;
        if !self.caught_up().await {
            return Ok(false);
        }
        {
            let _switching = self.parts.attachment.switches().await;
            let state = State::read(session).await?;
            shared.change(|now| now.in_role.release_mark.clone_from(&state.release_mark));
            if !shared.now().in_epoch.protection.attached
                || shared.now().passive_stream
                || !shared.ack_state().is_fresh()
                || self.mode() != Mode::Protect
                || !state.names_agent() && session.reload_error().await?.is_some()
            {
                return Ok(false);
            }
            if state.primary_conninfo != self.server.conninfo() {
                self.server.configure(session, &self.server.standby_settings()).await?;
            }
            self.server.directory.set_standby_signal(true)?;
            if !state.names_agent() {
                self.server.set_synchronous(session, true).await?;
            }
            if state.is_bypassed() {
                return Ok(true);
            }
        }
        self.confirm(session).await
    }

    /// Reports protection once COMMITs wait, and those from before are in the log too.
    async fn confirm(&self, session: &Session) -> Result<bool, Error> {
        let shared = &self.parts.shared;
        if shared.is_asynchronous() {
            if !self.a_commit_waits(session).await? || !self.caught_up().await {
                return Ok(false);
            }
            let _switching = self.parts.attachment.switches().await;
            if self.mode() != Mode::Protect {
                return Ok(false);
            }
            tracing::info!("protection is on: COMMITs wait for the quorum");
            shared.change(|now| {
                (now.in_role.commits, now.in_role.observing) = (Some(Commits::Protected), false);
                (now.in_epoch.protection.checked, now.in_role.cannot_start) = (false, false);
            });
        }
        self.server.set_tail(self.tail())?;
        Ok(true)
    }

    /// The setting takes effect only when the checkpointer has reloaded it, which can take as long as a checkpoint.
    async fn a_commit_waits(&self, session: &Session) -> Result<bool, Error> {
        let writer = Session::connect(self.server.config()).await?;
        let held = self.parts.acks.lock().await;
        let mut commit = Box::pin(writer.commit_synchronously());
        let seen = async {
            while !session.own_commit_waits().await? {
                sleep(Duration::from_millis(1)).await;
            }
            Ok::<_, Error>(())
        };
        let waits = tokio::select! {
            done = &mut commit => return done.map(|()| false),
            seen = timeout(HOLD, seen) => seen.ok().transpose()?.is_some(),
        };
        drop(held);
        // Without a quorum it stays, and so does every other COMMIT.
        Ok(timeout(CAUGHT_UP, commit).await.is_ok() && waits)
    }

    /// Follows the mode and checks the server, for as long as this member is the source.
    pub async fn watch(self) {
        let mut request = (self.parts.link.controls().protect_requests, None);
        loop {
            // A server that the agent refuses outright is left alone.
            drop(self.parts.shared.watch().wait_for(|now| now.in_role.commits.is_some()).await);
            let Err(error) = Box::pin(self.poll(&mut request)).await;
            tracing::debug!(%error, "cannot check the source's protection");
            self.parts.shared.protect(|protection_state| protection_state.checked = false);
            // Only this session ends the agent's others for a smart shutdown, which refuses logins.
            // So it connects as soon as the source role has, not up to a poll later.
            let (mut state, phase) = (self.parts.shared.watch(), self.parts.shared.now().phase);
            drop(timeout(POLL, state.wait_for(|now| now.phase != phase)).await);
        }
    }

    /// `request` is the last `plimsoll protect on`, and when it was seen until it is carried out.
    async fn poll(&self, request: &mut (u64, Option<Instant>)) -> Result<Infallible, Error> {
        let (shared, session) = (&self.parts.shared, Session::connect(self.server.config()).await?);
        let (mut facts, mut read) = (Facts::read(&session).await?, Instant::now());
        loop {
            let (state, controls) = (self.follow(&session).await?, self.parts.link.controls());
            if state.shuts_down && !session.has_clients().await? {
                return Err(session.end_for_shutdown().await);
            }
            if read.elapsed() > FACTS_EVERY {
                (facts, read) = (Facts::read(&session).await?, Instant::now());
            }
            let is_to_switch = state.names_agent() == (self.mode() == Mode::Observe);
            let reload_error = if is_to_switch { session.reload_error().await? } else { None };
            self.report(&facts, &state, reload_error, request.1.is_some());
            if request.0 != controls.protect_requests {
                *request = (controls.protect_requests, Some(Instant::now()));
            }
            if self.mode() == Mode::Protect
                && shared.now().serving
                && self.server.step().is_none()
                && !state.in_recovery
            {
                if !state.names_agent() && !controls.paused {
                    // It was changed by hand or by configuration management, without `plimsoll release`.
                    request.1.get_or_insert_with(Instant::now);
                }
                // A record committed after the request proves that the quorum is there now.
                let proven = request.1.is_some() && shared.ack_state().at > request.1;
                let unconfirmed =
                    state.names_agent() && !state.is_bypassed() && shared.is_asynchronous();
                if (proven || unconfirmed) && self.try_arm(&session).await? {
                    request.1 = None;
                }
            }
            if state.release_mark.is_some() && state.release_mark == controls.released {
                session.alter_system(&[(RELEASE_MARK, None)]).await?;
            }
            sleep(POLL).await;
        }
    }

    /// `requested`: a `plimsoll protect on` is not carried out yet.
    fn report(&self, facts: &Facts, state: &State, reload_error: Option<Coded>, requested: bool) {
        let shared = &self.parts.shared;
        let now = shared.now();
        // Until protection has begun, the agent's name is missing for a good reason.
        let begun = !now.in_role.observing || state.names_agent();
        let expected = self.mode() == Mode::Protect && begun && now.serving;
        let reasons = match expected {
            true if requested && !state.names_agent() => {
                let text = "synchronous_standby_names is set once a quorum has the server's WAL";
                vec![Coded::new(Code::UNPROTECTED_UNKNOWN, text)]
            }
            true => checks::unprotected(state),
            false => Vec::new(),
        };
        let reasons: Vec<Coded> = reload_error.into_iter().chain(reasons).collect();
        let texts: Vec<&str> = reasons.iter().map(|reason| &*reason.text).collect();
        shared.alarm(
            Topic::Protection,
            reasons.first().map(|first| Coded::new(first.code, texts.join(". ")).of("unprotected")),
        );
        shared.change(|now| now.in_role.shuts_down = state.shuts_down);
        let raised = now.alarms.get(&Topic::Binlog);
        let text = "the server is in a smart shutdown: it refuses logins, and waits for its clients to leave";
        let stopping = state.shuts_down.then(|| Coded::new(Code::POSTGRES_SERVER, text));
        let alarm = stopping.or_else(|| checks::retention(facts, state));
        // The figure in the text grows all the time.
        if raised.map(|raised| raised.code) != alarm.as_ref().map(|alarm| alarm.code) {
            shared.alarm(Topic::Binlog, alarm);
        }
        shared.protect(|protection_state| {
            (protection_state.checked, protection_state.reasons) = (now.serving, reasons)
        });
    }
}
