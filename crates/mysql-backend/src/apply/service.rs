//! Runs the applier: one session after another, until it is stopped or fails permanently.

use std::sync::Arc;
use std::sync::atomic::AtomicU64;
use std::time::Duration;

use plimsoll_mysql::server::{self, Session};
use plimsoll_node::cluster::ErrorClass;
use plimsoll_node::explain::Coded;
use plimsoll_node::freshness::Visibility;
use plimsoll_replication::report::Applying;
use tokio::sync::watch;
use tokio_util::sync::CancellationToken;
use wal::{LogReader, Lsn, Timestamp};

use super::Error;
use super::execute::worker::{ApplierOptions, Parts};
use super::read::feed::Seen;
use super::session::ReadySession;
use super::skip::{self, Stop};
use crate::apply::views::Views;
use crate::power_loss::PowerWatch;

/// First pause before a new session; doubles up to [`PAUSE_MAX`], and half of it is random, so that
/// replicas of one source do not come back in step.
const PAUSE: Duration = Duration::from_millis(50);
const PAUSE_MAX: Duration = Duration::from_secs(5);
/// For the login that tells whether the server is still up.
const LOGIN_TIMEOUT: Duration = Duration::from_secs(5);

/// How far a replica's server is.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Applied {
    /// The last record applied: durable at the server up to the last transaction, in memory beyond
    /// (control records). `None`: nothing yet, or not known yet.
    pub lsn: Option<Lsn>,
    /// The timestamp up to which reads here are complete: that of `lsn`, or a later one while a large transaction is
    /// being applied.
    pub timestamp: Option<Timestamp>,
    pub state: ApplierState,
    /// Changes with each login, because the server may have been replaced or restored. `timestamp` only grows while
    /// this stays the same.
    pub life: u64,
}

impl Applied {
    /// Before anything is known.
    pub fn unknown() -> Applied {
        Applied { lsn: None, timestamp: None, state: ApplierState::Running, life: 0 }
    }
}

#[derive(Debug, Clone, PartialEq, Eq)]
pub enum ApplierState {
    Running,
    /// The server is unreachable or blocked. The applier retries.
    Retrying(Coded),
    /// An operator must act, as the error says.
    Stopped(Coded),
}

/// How [`Applier::run`] ended.
#[derive(Debug)]
pub enum Exit {
    Stopped,
    /// A permanent error, which is also published in [`Applied`].
    Failed(Error),
}

/// The applier of one replica.
pub struct Applier {
    parts: Parts,
    applied: watch::Sender<Applied>,
}

impl Applier {
    /// Visible records may be applied: they are committed, and flushed and matched here (I4, I15). Records that are
    /// only written may be executed, and are committed once visible. `applied` is updated after each step. `shown` is
    /// updated before a step, with the position that the step may make visible.
    pub fn new(
        options: ApplierOptions,
        reader: LogReader,
        Seen { visible, written }: Seen,
        applied: watch::Sender<Applied>,
        shown: Visibility,
    ) -> Applier {
        let (applying, busy_micros, uninterrupted, power) = Default::default();
        Applier {
            parts: Parts {
                options,
                reader,
                visible,
                written,
                shown,
                views: Views::default(),
                applying,
                busy_micros,
                uninterrupted,
                power,
            },
            applied,
        }
    }

    /// Keeps `applying` up to date, for estimates of the remaining time.
    pub fn reporting_to(mut self, applying: watch::Sender<Applying>) -> Applier {
        self.parts.applying = applying;
        self
    }

    /// Adds to `micros` the time that it works at its limit.
    pub fn counting_busy_time(mut self, micros: Arc<AtomicU64>) -> Applier {
        self.parts.busy_micros = micros;
        self
    }

    /// Tells `views` of the DDL that it applies.
    pub fn noting_ddl_in(mut self, views: Views) -> Applier {
        self.parts.views = views;
        self
    }

    /// Makes it exit at a server that `power` does not trust.
    pub fn checked_by(mut self, power: PowerWatch) -> Applier {
        self.parts.power = Some(power);
        self
    }

    /// Applies until `cancel`. A statement that is under way is then abandoned; the server ends it,
    /// whole or not at all, and the next start finds out which (I8).
    pub async fn run(self, cancel: CancellationToken) -> Exit {
        let mut pause = PAUSE;
        // Records up to this one are applied singly, because the server refused them as a batch.
        let mut singly = None;
        let mut packet_bytes = 0;
        loop {
            let before = self.applied.borrow().lsn;
            let done = tokio::select! {
                done = self.session(singly, packet_bytes, &cancel) => done,
                () = self.parts.stopped(&cancel) => return Exit::Stopped,
            };
            let mut error = match done {
                Ok(()) => return Exit::Stopped,
                Err(error) => error,
            };
            if let Some(bytes) = super::execute::large_packets::needed(&error, packet_bytes) {
                tracing::info!(bytes, "the applier reconnects with a larger max_allowed_packet");
                packet_bytes = bytes;
                continue;
            }
            if matches!(error, Error::FormerSource { .. })
                || self.parts.power.as_ref().is_some_and(|power| power.explains(&error))
            {
                // The agent decides whether the server may replicate again.
                return Exit::Failed(error);
            }
            if error.class() == ErrorClass::Fatal {
                match cancel.run_until_cancelled(Box::pin(self.server_is_away())).await {
                    Some(away) => error = away.unwrap_or(error),
                    None => return Exit::Stopped,
                }
            }
            if error.class() == ErrorClass::Fatal {
                let Parts { options, reader, .. } = &self.parts;
                let settling = Box::pin(skip::settle(&mut error, &options.server, reader));
                if cancel.run_until_cancelled(settling).await.is_none() {
                    return Exit::Stopped;
                }
                tracing::error!(code = %error.code(), %error, member = %self.parts.options.member,
                    "the applier has stopped");
                self.set_state(ApplierState::Stopped(Stop::of(&error).alarm(&options.member)));
                return Exit::Failed(error);
            }
            if let Error::Joined { to, .. } = error {
                singly = Some(to);
            }
            self.held_up(&error);
            if self.applied.borrow().lsn != before {
                pause = PAUSE;
            }
            let jitter = pause.mul_f64(rand::random_range(0.5..1.0));
            tokio::select! {
                () = tokio::time::sleep(jitter) => {}
                () = cancel.cancelled() => return Exit::Stopped,
            }
            pause = (pause * 2).min(PAUSE_MAX);
        }
    }

    /// A server that shuts down closes its port, and then fails running statements with errors such as 1105, "Unknown
    /// error". So an error stops the applier only if the server still takes a login. A real one comes again.
    async fn server_is_away(&self) -> Option<Error> {
        match Session::open(&self.parts.options.server, LOGIN_TIMEOUT).await {
            Ok(session) => session.close().await,
            Err(away @ (server::Error::Connect { .. } | server::Error::Lost { .. })) => {
                return Some(away.into());
            }
            Err(_) => {}
        }
        None
    }

    async fn session(
        &self,
        singly: Option<Lsn>,
        packet_bytes: usize,
        cancel: &CancellationToken,
    ) -> Result<(), Error> {
        let ready = ReadySession::of(&self.parts, packet_bytes).await?;
        let at = ready.applied;
        if self.applied.borrow().state != ApplierState::Running {
            tracing::info!(member = %self.parts.options.member, "the applier has resumed");
        }
        if let Some((_, timestamp)) = at {
            self.parts.shown.may_show(timestamp);
        }
        // Replaces the earlier position, because a restored server may have gone back.
        self.applied.send_replace(Applied {
            lsn: at.map(|(lsn, _)| lsn),
            timestamp: at.map(|(_, timestamp)| timestamp),
            state: ApplierState::Running,
            life: rand::random_range(1..=u64::MAX),
        });
        self.parts.applying.send_replace(Applying { applied: at.map(|(lsn, _)| lsn), long: None });
        skip::check_intent(ready.intent.as_ref(), &self.parts.reader).await?;
        let reached = |lsn: Option<Lsn>, timestamp| {
            self.applied.send_if_modified(|applied| {
                let ahead = applied.timestamp < Some(timestamp);
                if ahead {
                    (applied.lsn, applied.timestamp) = (applied.lsn.max(lsn), Some(timestamp));
                }
                ahead
            });
        };
        ready.work(&self.parts, singly, &reached, cancel).await
    }

    /// Publishes why the applier is retrying. A repeated error is logged once.
    fn held_up(&self, error: &Error) {
        let member = &self.parts.options.member;
        let code = error.code();
        let now = ApplierState::Retrying(Coded::new(code, error.to_string()));
        match self.applied.borrow().state == now {
            true => tracing::debug!(%code, %error, %member, "the applier is still blocked"),
            false => tracing::warn!(%code, %error, %member, "the applier is blocked"),
        }
        self.set_state(now);
    }

    fn set_state(&self, state: ApplierState) {
        self.applied.send_modify(|applied| applied.state = state);
    }
}
