//! Runs a session's commands at the source, and handles lost connections.
//!
//! A command that certainly did not run is retried, unless state was lost with the connection. One that may have run
//! gets an error that says so, unless it certainly wrote nothing: it ran in a read-only session, or its text shows
//! that (`admission`).

use plimsoll_mysql::protocol::server::command::Command;
use plimsoll_mysql::server::Flavor;
use tokio::time::{Instant, sleep};

use crate::fleet::{READ_ATTEMPTS, Target};
use crate::level::ReadOptions;
use crate::mysql::backend::outcome::Outcome;
use crate::mysql::error::Error;
use crate::mysql::session::connections::PAUSE;
use crate::mysql::session::context::CommandContext;
use crate::mysql::session::exchange::Failure;
use crate::mysql::session::{Session, Stopped};
use crate::rejection::Rejection;
use crate::statement::{Impact, Trace, Transaction, is_refused_whole, stays_in_transaction};

impl Session {
    /// Runs at the source.
    pub async fn route_to_source(
        &mut self,
        command: &mut Command,
        context: &CommandContext,
    ) -> Result<Outcome, Stopped> {
        self.join_source().await?;
        let (mut deadline, mut lost) = (self.deadline(&ReadOptions::default()), 0);
        loop {
            self.release_permit();
            let target = self.connect_source(deadline).await?;
            let bound = self.facts.transaction != Transaction::None;
            if !self.admit(&target, command, context, deadline).await? {
                if bound {
                    return Err(self.abandon_transaction(&target).await);
                }
                continue;
            }
            let server = target.name.to_string();
            match self.send_command(&target, command, context).await {
                Ok(outcome) => {
                    return Ok(self.answered_at_source(&target, context, outcome).await);
                }
                Err(Failure::Client) => return Err(Stopped::Gone),
                Err(Failure::Refused(stop)) => {
                    // The server has just stopped being the source, or has become read-only for a successor that is
                    // not known yet. The statement belongs to the next source.
                    let elsewhere = self.shared.fleet.source().is_ok_and(|now| now != target);
                    let read_only = Rejection::of_packet(&stop) == Some(Rejection::ReadOnlyServer);
                    let next = elsewhere || read_only;
                    let again = !bound && command.held && next && Instant::now() < deadline;
                    // A bulk execution may have committed some of its rows.
                    let once = context.statement.is_none() || context.execution.is_some();
                    if again && once && self.sql(command, context, is_refused_whole) != Some(false)
                    {
                        if !elsewhere {
                            sleep(PAUSE).await;
                        }
                        continue;
                    }
                    // Unlike a procedure, a bulk execution commits nothing within a transaction.
                    if bound && read_only && (context.trace != Trace::Unknown || !once) {
                        return Err(self.abandon_transaction(&target).await);
                    }
                    let outcome = self.pass_refusal(&stop);
                    return Ok(self.answered_at_source(&target, context, outcome).await);
                }
                Err(Failure::Unprepared(source)) => {
                    return Err(Error::Server { server, source }.into());
                }
                Err(Failure::NotRun(source)) => {
                    // The next attempt to connect reports any state that was lost with the connection.
                    self.forget(&target);
                    if !command.held || Instant::now() >= deadline {
                        return Err(Error::Server { server, source }.into());
                    }
                }
                Err(Failure::Lost { next, silent }) => {
                    // The next attempt to connect reports any other lost state.
                    self.forget(&target);
                    lost += 1;
                    if !(silent && lost < READ_ATTEMPTS && self.is_repeatable(command, context)) {
                        return Err(self.lost_at_source(&target, command, context, next));
                    }
                    deadline = self.deadline(&ReadOptions::default());
                }
            }
        }
    }

    /// The transaction can never commit on this former source. It ends with its connection.
    async fn abandon_transaction(&mut self, target: &Target) -> Stopped {
        Box::pin(self.inspect_former_source()).await;
        self.forget(target);
        self.end_transaction();
        Error::RolledBack { server: target.name.to_string() }.into()
    }

    /// The error for a command that may have run. `next` is as in [`Failure::Lost`].
    fn lost_at_source(
        &mut self,
        target: &Target,
        command: &Command,
        context: &CommandContext,
        next: Option<u8>,
    ) -> Stopped {
        let open = self.facts.transaction != Transaction::None || !self.facts.autocommit;
        let undone = open
            && command.held
            && (self.sql(command, context, stays_in_transaction) == Some(true)
                || self.impact(command, context) == Impact::default());
        self.end_transaction();
        let server = target.name.to_string();
        if next.is_none() {
            return Stopped::Gone;
        }
        if undone {
            return Stopped::WithError(Error::RolledBack { server }, next);
        }
        // A read that checks whether it has run must see it.
        self.reads.saw_at_source(self.shared.fleet.may_have_written(target));
        Stopped::WithError(Error::Uncertain { server }, next)
    }

    /// Records the source's answer. After an error, asks the source for the session's status.
    async fn answered_at_source(
        &mut self,
        target: &Target,
        context: &CommandContext,
        mut outcome: Outcome,
    ) -> Outcome {
        // A deadlock ends the transaction, a duplicate key does not. A CALL may have begun one, and so has any
        // statement without autocommit.
        let open = context.trace >= Trace::Unknown
            || self.facts.transaction != Transaction::None
            || !self.facts.autocommit;
        if outcome.failed.is_some() && open {
            self.ask_what_changed(target, &mut outcome).await;
            self.client.guard.unreported |=
                context.trace >= Trace::Unknown && self.facts.flavor == Flavor::Mariadb;
        }
        self.reads.saw_at_source(self.shared.fleet.saw(target));
        self.client.guard.bypassed |= self.client.guard.is_bypassed(&outcome.variables);
        self.note_outcome(target, context, &outcome);
        outcome
    }
}
