//! Records what a command has done to its session: settings to replay, and state that stays on the source.

use plimsoll_mysql::protocol::server::answer::Expected;
use plimsoll_mysql::protocol::server::command::Command;
use plimsoll_mysql::server::Flavor;

use super::context::CommandContext;
use super::exchange::PACKET_TOO_LARGE;
use super::held::{Ended, Question};
use super::state::compute;
use super::{Session, Stopped};
use crate::mysql::backend::outcome::Outcome;
use crate::mysql::backend::{query, tracking};
use crate::mysql::error::Error;
use crate::mysql::prepared::parameters::Value;
use crate::statement::changes::{
    Change, Changes, Context, Resource, StoredCode, changes, may_create_state,
};
use crate::statement::{Destination, Setting, Transaction};

impl Session {
    fn needs_reading(&self, sql: &[u8], destination: &Destination) -> bool {
        !self.held.is_empty()
            || self.next_at_source
            || may_create_state(sql, destination, &self.facts)
    }

    /// The effects of a `COM_QUERY`. Must be read before it runs, because it may change how SQL is parsed.
    pub(super) fn changes_of_query(
        &self,
        command: &Command,
        destination: &Destination,
    ) -> Result<Option<Changes>, Error> {
        if !command.held {
            return Ok(Some(Changes::of(StoredCode::Unreadable)));
        }
        let (_, sql) = self.attributes(command.payload().get(1..).unwrap_or_default())?;
        let context =
            Context { facts: &self.facts, database: self.state.database(), parameters: &[] };
        Ok(self.needs_reading(sql, destination).then(|| changes(sql, &context)))
    }

    /// The same for a prepared statement.
    pub(super) fn changes_of_execution(
        &mut self,
        command: &Command,
        context: &CommandContext,
        destination: &Destination,
    ) -> Result<Option<Changes>, Error> {
        let id = context.statement.unwrap_or_default();
        let sql = self.statements.get(id, "mysqld_stmt_execute")?.sql.clone();
        if !self.needs_reading(&sql, destination) {
            return Ok(None);
        }
        let (attributes, mut facts) = (self.client.has_attributes(), self.facts.clone());
        let statement = self.statements.get(id, "mysqld_stmt_execute")?;
        if let Some(mode) = &statement.context.sql_mode {
            facts.note_variable("sql_mode", mode);
        }
        // Long data is not in the packet.
        let execution = context.execution.filter(|_| command.held && context.only_at.is_none());
        let values = execution.map(|one| statement.values(command.payload(), &one, attributes));
        let values = values.unwrap_or_default();
        let parameters: Vec<Option<&[u8]>> = values.iter().map(text).collect();
        let database = statement.context.database.as_deref();
        Ok(Some(changes(&sql, &Context { facts: &facts, database, parameters: &parameters })))
    }

    /// Runs a SET of session variables. Constants need no source connection.
    pub(super) async fn set(
        &mut self,
        command: &mut Command,
        destination: Destination,
    ) -> Result<(), Stopped> {
        let Destination::Settings(settings) = &destination else { return Ok(()) };
        let changes = self.changes_of_query(command, &destination)?.unwrap_or_default();
        let constant = |change: &Change| matches!(change, Change::Set(one) if !one.computed);
        let at_any_server = changes.list.iter().all(constant) && self.state.has_room_for(settings);
        // The server does not know the router's names in session_track_system_variables.
        let (mut settings, mut wants) = (settings.clone(), self.client.wants);
        let mariadb = self.facts.flavor == Flavor::Mariadb;
        let mut own = tracking::adjust(&mut settings, &mut wants, mariadb).then(|| {
            let all: Vec<&[u8]> = settings.iter().map(|setting| setting.sql.as_slice()).collect();
            let sql = [b"SET ", all.join(&b", "[..]).as_slice()].concat();
            Command::of(&query(&sql, self.client.has_attributes()))
        });
        let (command, context) =
            (own.as_mut().unwrap_or(command), CommandContext::new(Expected::Results));
        let outcome = match at_any_server {
            true => self.at_any_server(command, &context).await?,
            false => self.route_to_source(command, &context).await?,
        };
        self.record(Some(changes), &outcome).await;
        Ok(())
    }

    /// Records the effects of the command that has just run.
    pub(super) async fn record(&mut self, changes: Option<Changes>, outcome: &Outcome) {
        // The server closes the connection on such a packet, and has not run it.
        let too_large = outcome.failed == Some(PACKET_TOO_LARGE) && self.source_backend().is_none();
        if let Some(changes) = changes.filter(|_| !too_large) {
            Box::pin(self.record_changes(changes, outcome)).await;
        }
    }

    async fn record_changes(&mut self, changes: Changes, outcome: &Outcome) {
        let succeeded = outcome.failed.is_none();
        if succeeded && let Some(backend) = self.last_backend() {
            backend.counts += changes.counts;
        }
        self.note_next_transaction(&changes, succeeded);
        let Changes { tracking, ends_with_rows, .. } = changes;
        let runs_code = changes.list.iter().any(|change| matches!(change, Change::Runs(_)));
        let tracking = tracking && (succeeded || changes.statements > 1 || runs_code);
        let settles = |change: &Change| matches!(change, Change::Set(_) | Change::ReleaseLock(_));
        let settles = changes.list.iter().any(settles);
        let ended = Ended { failed: outcome.failed, leaves_state: outcome.leaves_state };
        let applied = self.held.apply(changes, ended);
        let unsure = self.held.questions().any(|question| *question == Question::StoredCode);
        if let Some(backend) = self.last_backend() {
            backend.counts.tables += applied.dropped_tables;
            backend.tracking_unsure |= unsure;
        }
        if let Some(role) = applied.role {
            self.state.set_role(role);
            self.repeated_at_last();
        }
        self.keep_settings(applied.settings);
        if succeeded && !tracking {
            self.take_reported_mode(outcome);
        }
        // Ask now, while the source is there. A query would hide the statement's warnings and row count.
        let is_urgent = |one: &Question| matches!(one, Question::Setting(_) | Question::Lock(_));
        let quiet = succeeded && !outcome.has_diagnostics;
        if (tracking || settles && quiet) && self.held.questions().any(is_urgent) {
            self.inspect(is_urgent).await;
            if !ends_with_rows && let Some(source) = self.last.clone() {
                // A ping sets ROW_COUNT() to 0 again.
                self.ask_what_changed(&source, &mut Outcome::default()).await;
            }
        }
        if tracking {
            self.restore_tracking().await;
        }
        self.facts.pinned = self.held.pins_reads();
    }

    /// `SET TRANSACTION` lasts until a transaction begins, which a statement without tables does not do.
    fn note_next_transaction(&mut self, changes: &Changes, succeeded: bool) {
        for change in &changes.list {
            match change {
                Change::NextTransaction => {
                    self.next_at_source |= succeeded || changes.statements > 1
                }
                Change::Transaction => self.next_at_source &= !succeeded,
                _ => {}
            }
        }
        self.next_at_source &= self.facts.transaction == Transaction::None;
    }

    /// Keeps settings that the connection of the last statement has already.
    fn keep_settings(&mut self, settings: Vec<Setting>) {
        if self.replay_later(settings) {
            self.repeated_at_last();
        }
    }

    /// Keeps settings for the session's other connections. `false` if there are none, or no room.
    pub(super) fn replay_later(&mut self, mut settings: Vec<Setting>) -> bool {
        let mariadb = self.facts.flavor == Flavor::Mariadb;
        if let Some(hidden) = tracking::hidden(&settings) {
            self.client.hidden = hidden;
        }
        tracking::adjust(&mut settings, &mut self.client.wants, mariadb);
        if settings.is_empty() {
            return false;
        }
        if !self.state.has_room_for(&settings) {
            self.held.hold(Resource::Unknown);
            return false;
        }
        self.state.set(settings);
        true
    }

    /// The server reports every new `sql_mode`, so a computed one needs no query.
    fn take_reported_mode(&mut self, outcome: &Outcome) {
        let name = "sql_mode".to_owned();
        let question = Question::Setting(name.clone());
        let mut mode = [Setting { name, sql: Vec::new(), computed: true }];
        if self.held.questions().any(|one| *one == question)
            && compute(&mut mode, &outcome.variables)
        {
            self.held.answered(&question);
            self.keep_settings(mode.into());
        }
    }

    /// The statement may have stopped the server from reporting what the router needs.
    async fn restore_tracking(&mut self) {
        let attributes = self.client.has_attributes();
        let in_transaction = self.facts.transaction != Transaction::None;
        let own = self.state.settings().filter(|one| one.name.starts_with("session_track"));
        let own = own.filter(|one| !(in_transaction && one.name == "session_track_gtids"));
        let sets = own.map(|one| query(&[b"SET ", &one.sql[..]].concat(), attributes)).collect();
        let Some(backend) = self.last_backend() else { return };
        let target = backend.target.clone();
        match backend.track_with(sets, in_transaction, attributes).await {
            Ok(outcome) => self.note_variables(&outcome),
            // The next command finds it gone, and says what is lost.
            Err(_) => self.forget(&target),
        }
    }
}

fn text(value: &Value) -> Option<&[u8]> {
    if let Value::Text(text) = value { Some(text) } else { None }
}
