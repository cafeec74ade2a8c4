//! Sends a session's command on one of its connections, and records what the answer says about the session.

use std::pin::pin;

use plimsoll_mysql::protocol;
use plimsoll_mysql::protocol::server::command::Command;
use tokio::time::Instant;

use crate::fleet::Target;
use crate::mysql::backend::outcome::Outcome;
use crate::mysql::session::Session;
use crate::mysql::session::context::CommandContext;
use crate::mysql::session::exchange::{Exchange, Failure};
use crate::mysql::session::prepared::of_statement;
use crate::mysql::session::source_connection::{keeping_alive, pick};
use crate::statement::{Trace, Transaction};

impl Session {
    /// The part of [`Session::send_command`] that talks to the server.
    pub async fn exchange(
        &mut self,
        target: &Target,
        command: &mut Command,
        context: &CommandContext,
    ) -> Result<Outcome, Failure> {
        let needed = self.needed_source();
        let at_source = self
            .source_connection
            .as_ref()
            .is_some_and(|(source_target, _)| source_target == target);
        // SET @id = next_id() may write, too.
        let waits = context.may_write
            || context.trace != Trace::None
            || at_source && needed.is_none() && self.impact(command, context).is_repeatable();
        let login_ids = if at_source { self.login_ids(target, command, context) } else { None };
        let (server, idle_source) = pick(&mut self.backends, target, needed);
        let Some(server) = server else {
            let source = protocol::Error::Closed { during: "connecting" };
            return Err(Failure::NotRun(source));
        };
        let (client, new_id) = (&mut self.client, self.statements.next_id());
        let source = (at_source && waits).then_some((&self.shared.fleet, target));
        let mut own = match context.statement {
            Some(id) => {
                let session = (&self.state, &*client);
                Some(
                    of_statement(server, &mut self.statements, session, id, command, context)
                        .await?,
                )
            }
            None => None,
        };
        let effect = at_source.then_some(context.effect);
        let in_transaction = self.facts.transaction != Transaction::None;
        let exchange = Exchange {
            committed_before: effect.and_then(|_| client.fleet.committed_up_to()),
            client,
            server,
            expected: context.expected,
            new_id,
            source,
            effect,
            in_transaction,
            login_ids,
        };
        let outcome = {
            let running = pin!(exchange.run(own.as_mut().unwrap_or(command)));
            keeping_alive(idle_source, running).await
        };
        if at_source && needed.is_some() {
            self.source_used = Instant::now();
        }
        if let Some(own) = own {
            command.resume_after(&own);
        }
        outcome
    }

    pub fn pass_refusal(
        &mut self,
        stop: &plimsoll_mysql::protocol::server::relay::Stop,
    ) -> Outcome {
        self.client.pipe.put_packet(stop.sequence, &stop.packet);
        Outcome { failed: Some(stop.error_number()), ..Outcome::default() }
    }

    /// Notes what an answer says about the session.
    pub fn note_outcome(&mut self, target: &Target, context: &CommandContext, outcome: &Outcome) {
        self.last = Some(target.clone());
        if let Some(status) = outcome.status {
            self.status = status.lasting();
            self.facts.autocommit = status.autocommit();
            self.facts.transaction = match () {
                () if status.in_read_only_transaction() => Transaction::ReadOnly,
                () if status.in_transaction() => Transaction::ReadWrite,
                () => Transaction::None,
            };
        }
        self.note_variables(outcome);
        match outcome.database.as_deref() {
            Some([]) if self.state.database().is_some() => {
                self.state.leave_database();
                self.facts.local_database = false;
                self.backends.retain(|backend| backend.target == *target);
            }
            Some(name) if !name.is_empty() && self.state.database() != Some(name) => {
                self.set_database(name);
            }
            _ => {}
        }
        match &outcome.gtid {
            // A CALL may have read after its last write.
            Some(gtid) if outcome.gtid_before_end || context.trace >= Trace::Unknown => {
                self.reads.wrote(gtid.clone(), target.clone());
            }
            Some(gtid) => self.reads.wrote_last(gtid.clone(), target.clone()),
            None => {}
        }
        self.last_insert_id = outcome.last_insert_id.or(self.last_insert_id);
    }

    /// Records reported variables that affect how the session's SQL is parsed.
    pub fn note_variables(&mut self, outcome: &Outcome) {
        for (name, value) in &outcome.variables {
            self.facts.note_variable(name, value);
            self.state.reported(name, value);
        }
    }

    /// Records that the transaction has ended with its connection.
    pub fn end_transaction(&mut self) {
        self.facts.transaction = Transaction::None;
        self.status = self.status.rolled_back();
    }
}
