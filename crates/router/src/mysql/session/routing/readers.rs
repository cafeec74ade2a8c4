//! Runs the commands that do not need the source: reads, settings, and questions about the previous statement.

use plimsoll_mysql::protocol::server::answer::Expected;
use plimsoll_mysql::protocol::server::command::Command;
use plimsoll_node::cluster::ErrorClass;

use crate::fleet::{Need, READ_ATTEMPTS, Reading, Target};
use crate::level::{Level, ReadOptions};
use crate::mysql::backend::outcome::Outcome;
use crate::mysql::error::Error;
use crate::mysql::session::connections::{is_outage, is_refusal};
use crate::mysql::session::context::CommandContext;
use crate::mysql::session::exchange::Failure;
use crate::mysql::session::{Session, Stopped};
use crate::statement::cannot_write;

impl Session {
    /// Runs a read at a server that is fresh enough.
    pub async fn at_reader(
        &mut self,
        command: &mut Command,
        context: &CommandContext,
        options: &ReadOptions,
    ) -> Result<Outcome, Stopped> {
        if self.read_only.connection().is_some() {
            // A setting within a read-only transaction.
            return self.route_to_source(command, context).await;
        }
        let mut deadline = self.deadline(options);
        let fleet = self.shared.fleet.clone();
        let killable = self.interruptible();
        let required = self.reads.requirement(options, &fleet, &mut deadline);
        let Some(required) = killable.wait(required).await?? else {
            return self.route_to_source(command, context).await;
        };
        let shows_all = required.need == Need::Strong || self.reads.shows_all(options);
        let mut lost = 0;
        loop {
            let Some(reading) = killable.wait(fleet.route(&required, deadline)).await?? else {
                return self.route_to_source(command, context).await;
            };
            let target = reading.target.clone();
            let failed = |source| Error::Server { server: target.name.to_string(), source }.into();
            if let Some(hidden) = self.hidden_at(&reading, command, context).await {
                drop(reading);
                return Box::pin(self.read_views_at_source(hidden, command, context, options))
                    .await;
            }
            self.leave_former_source(&reading).await?;
            // Also at the source, until the session writes: then what is lost can be read again.
            let to_read = !reading.source || self.source_connection.is_none();
            if !to_read && fleet.is_paused(&target) {
                // A view may call a function that writes.
                return self.route_to_source(command, context).await;
            }
            if let Err(error) = self.connect(&target, to_read).await {
                if is_refusal(&error) || error.class() == ErrorClass::Fatal {
                    // It may not know the database or the account yet.
                    return self.route_to_source(command, context).await;
                }
                if is_outage(&error) {
                    reading.failed();
                    continue;
                }
                lost += 1;
                if lost < READ_ATTEMPTS { continue } else { return Err(failed(error)) }
            }
            match self.send_command(&target, command, context).await {
                Ok(outcome) => {
                    self.reads.saw(reading.seen(), shows_all);
                    self.note_outcome(&target, context, &outcome);
                    return Ok(outcome);
                }
                Err(Failure::Client) => return Err(Stopped::Gone),
                // It writes after all, or needs an object that the replica does not have yet.
                Err(Failure::Refused(_) | Failure::Unprepared(_)) => {
                    return self.route_to_source(command, context).await;
                }
                Err(Failure::NotRun(source)) => {
                    self.forget(&target);
                    lost += 1;
                    if !command.held || lost >= READ_ATTEMPTS {
                        return Err(failed(source));
                    }
                }
                Err(Failure::Lost { next, silent }) => {
                    let harmless = self.wrote_nothing(&target, command, context);
                    self.forget(&target);
                    lost += 1;
                    if silent && harmless && command.held && lost < READ_ATTEMPTS {
                        continue;
                    }
                    return Err(self.lost_at_reader(&target, next, harmless));
                }
            }
        }
    }

    /// Runs a statement that refers to the previous one on the connection where that ran.
    pub async fn at_last(
        &mut self,
        command: &mut Command,
        context: &CommandContext,
    ) -> Result<Outcome, Stopped> {
        self.restore_last().await;
        let source_target = self.source_connection.as_ref().map(|(source_target, _)| source_target);
        let last = self.last.clone().filter(|last| Some(last) != source_target);
        let Some(target) = last.filter(|last| self.is_alive(last)) else {
            return self.route_to_source(command, context).await;
        };
        match self.send_command(&target, command, context).await {
            Ok(outcome) => {
                self.note_outcome(&target, context, &outcome);
                Ok(outcome)
            }
            Err(Failure::Client) => Err(Stopped::Gone),
            Err(Failure::Refused(stop)) => Ok(self.pass_refusal(&stop)),
            Err(Failure::NotRun(source) | Failure::Unprepared(source)) => {
                self.forget(&target);
                Err(Error::Server { server: target.name.to_string(), source }.into())
            }
            Err(Failure::Lost { next, .. }) => {
                self.forget(&target);
                let next = next.ok_or(Stopped::Gone)?;
                let server = target.name.to_string();
                Err(Stopped::WithError(Error::Uncertain { server }, Some(next)))
            }
        }
    }

    /// Runs a setting on any suitable connection. It is replayed on the others when they are used.
    pub async fn at_any_server(
        &mut self,
        command: &mut Command,
        context: &CommandContext,
    ) -> Result<Outcome, Stopped> {
        if self.source_connection.is_some() || self.facts.pinned {
            return self.route_to_source(command, context).await;
        }
        // A setting reads no data. Drivers send several at login, which must not need the quorum.
        let level = (self.reads.level() == Level::Strong).then_some(Level::Session);
        let options = ReadOptions { level, ..ReadOptions::default() };
        self.at_reader(command, context, &options).await
    }

    /// The error for a read that is not repeated. `next` is as in [`Failure::Lost`].
    fn lost_at_reader(&mut self, target: &Target, next: Option<u8>, harmless: bool) -> Stopped {
        if next.is_none() {
            return Stopped::Gone;
        }
        if !harmless {
            // A read that checks whether it has written must see the write.
            self.reads.saw_at_source(self.shared.fleet.may_have_written(target));
        }
        Stopped::WithError(Error::Uncertain { server: target.name.to_string() }, next)
    }

    /// The session may not have noticed yet that its source has become the replica that it is about to read.
    async fn leave_former_source(&mut self, reading: &Reading) -> Result<(), Error> {
        let is_own_source = self
            .source_connection
            .as_ref()
            .is_some_and(|(source_target, _)| *source_target == reading.target);
        if is_own_source && !reading.source { Box::pin(self.leave_source()).await } else { Ok(()) }
    }

    /// Whether a read that was lost there has certainly changed nothing.
    fn wrote_nothing(
        &mut self,
        target: &Target,
        command: &Command,
        context: &CommandContext,
    ) -> bool {
        self.backend(target).is_some_and(|backend| backend.read_only)
            || context.expected == Expected::Prepared
            || self.sql(command, context, cannot_write) == Some(true)
    }
}
