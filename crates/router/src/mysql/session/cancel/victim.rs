//! How a session learns that it was killed at a server, or that its client has gone.

use std::future::poll_fn;
use std::io;
use std::task::Poll;
use std::time::Duration;

use plimsoll_mysql::protocol::server::command::Command;
use tokio::time::timeout;

use super::control::Control;
use super::interrupted;
use crate::fleet::Target;
use crate::mysql::activity::Running;
use crate::mysql::backend::markers;
use crate::mysql::backend::outcome::Outcome;
use crate::mysql::session::Session;
use crate::mysql::session::client::Client;
use crate::mysql::session::context::CommandContext;
use crate::mysql::session::exchange::Failure;

/// A server that has not answered by then counts as failed.
const PROBE_WITHIN: Duration = Duration::from_secs(10);
/// As often as MariaDB checks, during a lock wait, that the client is still connected.
const CLIENT_CHECKED_AFTER: Duration = Duration::from_secs(1);

/// Why a server connection has ended.
#[derive(PartialEq, Eq)]
enum Cause {
    /// The server is down, has restarted, or is no longer in use.
    Failure,
    /// The server works, and has closed this one connection.
    Closed,
    /// A router has killed the session.
    Killed,
}

impl Client {
    /// Records where a command is about to run. `Some` is the outcome of one that must not run any more: it was
    /// killed, or its client has left while it waited in the router.
    fn starts(
        &mut self,
        command: &Command,
        context: &CommandContext,
        running: Running,
    ) -> Option<Outcome> {
        let cancelled = self.activity.runs(Some(running));
        let waited = self.activity.began().is_some_and(|at| at.elapsed() >= CLIENT_CHECKED_AFTER);
        let gone = waited && self.pipe.has_unexpected_input() && self.pipe.received().is_empty();
        // The rest of a long command is still to be read, and the server must consume long data that it has.
        if !(command.held && context.only_at.is_none() && (cancelled || gone)) {
            return None;
        }
        self.activity.runs(None);
        self.failed = true;
        self.pipe.put_packet(command.sequence.wrapping_add(1), &interrupted().packet());
        Some(Outcome { failed: Some(1317), ..Outcome::default() })
    }
}

impl Session {
    /// Sends a command to a server that the session is connected to, where a KILL can find it.
    pub async fn send_command(
        &mut self,
        target: &Target,
        command: &mut Command,
        context: &CommandContext,
    ) -> Result<Outcome, Failure> {
        let unmarked = self.mark(target, command, context).await.map_err(Failure::NotRun)?;
        let thread = self.backend(target).map_or(0, |backend| backend.greeting.session);
        if let Some(outcome) = self.client.starts(command, context, (target.clone(), thread)) {
            return Ok(outcome);
        }
        let outcome = self.exchange(target, command, context).await;
        self.client.activity.runs(None);
        self.client.failed = !outcome.as_ref().is_ok_and(|outcome| outcome.failed.is_none());
        match (&outcome, unmarked) {
            (&Err(Failure::Lost { next, silent }), _) => {
                return Err(Box::pin(self.after_loss((target.clone(), thread), next, silent)).await);
            }
            // The next command finds a broken connection. After an error it is also the one to mark it.
            (Ok(_), Some(verb)) if !self.client.failed => drop(self.mark_again(target, verb).await),
            _ => {}
        }
        outcome
    }

    /// Makes sure that a command whose connection was killed is not repeated.
    async fn after_loss(&mut self, running: Running, next: Option<u8>, silent: bool) -> Failure {
        let Some(backend) = self.backend(&running.0) else { return Failure::Lost { next, silent } };
        if backend.pipe.is_half_closed() {
            return Failure::Client;
        }
        // KILL closes a connection cleanly.
        let orderly = !backend.pipe.is_broken();
        let cause = if backend.pipe.has_unexpected_input() {
            self.cause(&running).await
        } else {
            Cause::Failure
        };
        if cause == Cause::Killed {
            return Failure::Client;
        }
        let killed = cause == Cause::Closed && orderly || self.client.activity.is_cancelled();
        Failure::Lost { next, silent: silent && !killed }
    }

    /// Waits for the client's next command.
    ///
    /// # Errors
    /// `UnexpectedEof` if the client has closed the connection, or another router has killed the session.
    pub async fn receive_command(&mut self) -> io::Result<()> {
        let mut idle = self.idle_timer();
        loop {
            let backends = &mut self.backends;
            let closed = poll_fn(|context| {
                let at =
                    backends.iter_mut().position(|b| b.pipe.poll_disturbed(context).is_ready());
                at.map_or(Poll::Pending, Poll::Ready)
            });
            let at = tokio::select! {
                biased;
                at = closed => at,
                more = self.client.pipe.more() => return more,
                () = idle.elapsed() => {
                    Box::pin(self.release_replicas(&mut idle)).await;
                    continue;
                }
            };
            // The next command finds it gone, and reports what was lost with it.
            let backend = self.backends.remove(at);
            self.forget_ended_thread();
            let ended = (backend.target, backend.greeting.session);
            if Box::pin(self.cause(&ended)).await == Cause::Killed {
                return Err(io::ErrorKind::UnexpectedEof.into());
            }
        }
    }

    /// Asks the server on a new connection.
    async fn cause(&self, (target, thread): &Running) -> Cause {
        let fleet = &self.shared.fleet;
        let usable = fleet.targets().iter().any(|(known, usable)| *usable && known == target);
        if !usable && !fleet.source().is_ok_and(|source| source == *target) {
            return Cause::Failure;
        }
        let probe = async {
            let _turn = self.shared.cancels.probes.acquire().await.ok()?;
            let mut control =
                Control::open(&self.shared.connector, target, &self.client.user).await.ok()?;
            let note = control.holders(&[markers::killed(*thread)]).await.ok()?;
            let restarted = control.id() <= *thread;
            control.close().await;
            let noted = note.first().is_some_and(Option::is_some);
            (!restarted).then_some(if noted { Cause::Killed } else { Cause::Closed })
        };
        timeout(PROBE_WITHIN, probe).await.ok().flatten().unwrap_or(Cause::Failure)
    }
}
