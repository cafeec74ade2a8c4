//! A session's commands about prepared statements.

use bytes::{Bytes, BytesMut};
use plimsoll_mysql::protocol;
use plimsoll_mysql::protocol::server::answer::Expected;
use plimsoll_mysql::protocol::server::command::{
    Command, STMT_BULK_EXECUTE, STMT_EXECUTE, STMT_PREPARE, STMT_RESET, Side,
};
use plimsoll_mysql::server::Flavor;

use super::client::Client;
use super::context::{CommandContext, Effect};
use super::exchange::Failure;
use super::state::State;
use super::{Session, Stopped};
use crate::fleet::Target;
use crate::level::ReadOptions;
use crate::mysql::backend::{Backend, ConnectionNumber};
use crate::mysql::error::Error;
use crate::mysql::prepared::statements::{STATEMENTS_MAX, Statement, Statements, id_of, rename};
use crate::statement::{Destination, Trace, Why, is_local};

const WRONG_ARGUMENTS: u16 = 1210;

impl Session {
    /// `COM_STMT_PREPARE`. The statement is prepared where it would run.
    pub(super) async fn prepare(&mut self, command: &mut Command) -> Result<(), Stopped> {
        // Drivers send EXECUTE of -1 without waiting: if this fails, that must run nothing.
        self.statements.forget_latest();
        self.statements.room_for(command.first_frame_len())?;
        command.hold_rest(&mut self.client.pipe).await.map_err(|_| Stopped::Gone)?;
        if !command.held {
            return Err(Error::Statements { limit: STATEMENTS_MAX }.into());
        }
        let sql = Bytes::copy_from_slice(command.payload().get(1..).unwrap_or_default());
        let verdict = self.judge(&sql, ReadOptions::default())?;
        let context = CommandContext::new(Expected::Prepared);
        let done = self.in_read_only_transaction(
            command,
            &context,
            &verdict.destination,
            &verdict.options,
        );
        let outcome = match (done.await?, verdict.destination) {
            (Some(outcome), _) => outcome,
            (_, Destination::Read) => self.at_reader(command, &context, &verdict.options).await?,
            (_, Destination::Last) => self.at_last(command, &context).await?,
            (_, Destination::Own(_)) => return Err(Error::NotPrepared.into()),
            _ => self.route_to_source(command, &context).await?,
        };
        if let (Some((id, parameters)), Some(number)) = (outcome.prepared, self.last_number()) {
            self.statements.add_in(self.state.parse_context(), sql, parameters, (number, id));
        }
        if self.facts.flavor == Flavor::Mysql {
            // Only MariaDB knows the id -1.
            self.statements.forget_latest();
        }
        Ok(())
    }

    pub(super) async fn execute(&mut self, command: &mut Command) -> Result<(), Stopped> {
        let id = id_of(command.payload()).unwrap_or_default();
        let executed = self.run_statement(command).await;
        if executed.is_err()
            && let Ok(statement) = self.statements.get(id, "")
        {
            statement.has_cursor = false;
        }
        executed
    }

    async fn run_statement(&mut self, command: &mut Command) -> Result<(), Stopped> {
        let attributes = self.client.has_attributes();
        let execution = self.statements.execution(command.payload(), attributes)?;
        let id = id_of(command.payload())
            .map_err(|_| Error::Malformed { what: "statement execution" })?;
        let statement = self.statements.get(id, "mysqld_stmt_execute")?;
        statement.keep_ids(|number| self.backends.iter().any(|backend| backend.number == number));
        let (sql, sent_ahead) = (statement.sql.clone(), statement.has_long_data);
        let local = statement.context.database.as_deref().is_some_and(is_local);
        let only_at = statement.at.filter(|_| sent_ahead);
        let from_attributes = statement.read_options(command.payload(), &execution, command.held);
        statement.has_long_data = false;
        let verdict = self.judge_free(&sql, from_attributes?).await?;
        let has_cursor = execution.has_cursor;
        let (statement, execution) = (Some(id), Some(execution));
        let context = CommandContext {
            statement,
            execution,
            only_at,
            ..CommandContext::new(Expected::Results)
        };
        let context = context.with_destination(&verdict.destination);
        let done = self.in_read_only_transaction(
            command,
            &context,
            &verdict.destination,
            &verdict.options,
        );
        if done.await?.is_some() {
            return Ok(());
        }
        // A cursor is read later, and long data is on the source connection.
        let bound = has_cursor || sent_ahead || !command.held;
        match verdict.destination {
            Destination::Read if !bound && !local => {
                self.at_reader(command, &context, &verdict.options).await?;
            }
            Destination::Last if !sent_ahead && command.held => {
                let outcome = self.at_last(command, &context).await?;
                self.note_cursor(&context, &outcome);
            }
            destination => {
                let changes = self.changes_of_execution(command, &context, &destination)?;
                self.wait_fresh_at_source(&context, &verdict.options).await?;
                let outcome = self.route_to_source(command, &context).await?;
                self.record(changes, &outcome).await;
                if sent_ahead && outcome.failed == Some(WRONG_ARGUMENTS) {
                    // The server repeats its refusal of long data until the statement is reset.
                    self.statements.get(id, "")?.has_long_data = true;
                }
            }
        }
        Ok(())
    }

    /// `COM_STMT_BULK_EXECUTE`, of MariaDB: many rows of parameters.
    pub(super) async fn bulk_execute(&mut self, command: &mut Command) -> Result<(), Stopped> {
        let id = self.known(command, "mysqld_stmt_bulk_execute")?;
        self.statements.note_bulk(id, command.payload());
        let (statement, trace) = (Some(id), Trace::Unknown);
        let context = CommandContext {
            statement,
            trace,
            effect: Effect::Writes,
            ..CommandContext::new(Expected::Results)
        };
        let destination = Destination::Source { why: Why::Write, trace };
        let changes = self.changes_of_execution(command, &context, &destination)?;
        let outcome = self.route_to_source(command, &context).await?;
        self.record(changes, &outcome).await;
        Ok(())
    }

    /// `COM_STMT_SEND_LONG_DATA`, which has no answer. A failure is reported at the execution.
    pub(super) async fn long_data(&mut self, command: &mut Command) -> Result<(), Stopped> {
        if let Ok(id) = self.known(command, "") {
            let sent = match self.send_ahead(command, id).await {
                Err(Stopped::Gone) => return Err(Stopped::Gone),
                sent => sent.is_ok_and(|sent| sent),
            };
            self.statements.get(id, "")?.sent_ahead(sent);
        }
        command.pass_rest(&mut self.client.pipe, None).await.map_err(|_| Stopped::Gone)
    }

    /// Returns whether the data has reached the connection that has the statement's other long data.
    async fn send_ahead(&mut self, command: &mut Command, id: u32) -> Result<bool, Stopped> {
        let Some(target) = self.connect_source_silently().await? else { return Ok(false) };
        let statement = self.statements.get(id, "")?;
        let only_at = statement.at.filter(|_| statement.has_long_data);
        let context = CommandContext { only_at, ..CommandContext::new(Expected::One) };
        let server = self.backends.iter_mut().find(|backend| backend.target == target);
        let server = server.ok_or(Stopped::Gone)?;
        let session = (&self.state, &self.client);
        let prepared =
            of_statement(server, &mut self.statements, session, id, command, &context).await;
        if let Err(Failure::NotRun(_)) = prepared {
            self.forget(&target);
            return Ok(false);
        }
        let Ok(mut own) = prepared else { return Ok(false) };
        server.pipe.put(&own.bytes);
        let passed = own.pass_rest(&mut self.client.pipe, Some(&mut server.pipe)).await;
        command.resume_after(&own);
        match passed {
            Ok(()) => Ok(server.pipe.flush().await.is_ok()),
            Err(Side::Client) => Err(Stopped::Gone),
            Err(Side::Server(_)) => Ok(false),
        }
    }

    /// `COM_STMT_FETCH`, on the connection that has the cursor.
    pub(super) async fn fetch(&mut self, command: &mut Command) -> Result<(), Stopped> {
        self.require_cursor(command)?;
        let id = self.known(command, "mysqld_stmt_fetch")?;
        let only_at = self.statements.get(id, "mysqld_stmt_fetch")?.at;
        let context =
            CommandContext { statement: Some(id), only_at, ..CommandContext::new(Expected::Rows) };
        if Box::pin(self.at_cursor(command, &context, false)).await? {
            return Ok(());
        }
        self.route_to_source(command, &context).await.map(drop)
    }

    /// `COM_STMT_RESET`: discards the cursor and long data on the connection that has them.
    pub(super) async fn reset_statement(&mut self, command: &mut Command) -> Result<(), Stopped> {
        let id = self.known(command, "mysqld_stmt_reset")?;
        let statement = self.statements.get(id, "mysqld_stmt_reset")?;
        (statement.has_long_data, statement.has_cursor) = (false, false);
        let at = statement.at;
        let there = self.backends.iter().find(|backend| Some(backend.number) == at);
        if there.is_some_and(|there| {
            self.source_connection
                .as_ref()
                .is_some_and(|(source_target, _)| there.target == *source_target)
        }) {
            let context =
                CommandContext { statement: Some(id), ..CommandContext::new(Expected::One) };
            return self.route_to_source(command, &context).await.map(drop);
        }
        let context = CommandContext {
            statement: Some(id),
            only_at: at,
            ..CommandContext::new(Expected::One)
        };
        if self.read_only.has_cursor(id)
            && Box::pin(self.at_cursor(command, &context, true)).await?
        {
            return Ok(());
        }
        self.send_ok(command);
        Ok(())
    }

    /// `COM_STMT_CLOSE`, which has no answer. It is sent to each server with that server's next command.
    pub(super) fn close_statement(&mut self, command: &Command) {
        let Ok(id) = id_of(command.payload()) else { return };
        for (number, there) in self.statements.close(id) {
            let mut close = command.payload().to_vec();
            rename(&mut close, there);
            if let Some(backend) = self.backends.iter_mut().find(|b| b.number == number) {
                backend.pipe.put(&Command::of(&close).bytes);
            }
        }
    }

    /// A statement without a cursor may have run on any connection, so the router itself gives the server's error.
    fn require_cursor(&mut self, command: &Command) -> Result<(), Error> {
        let id = self.known(command, "mysqld_stmt_fetch")?;
        if self.statements.get(id, "mysqld_stmt_fetch")?.has_cursor {
            return Ok(());
        }
        let source = statement_error(1421, format!("The statement ({id}) has no open cursor"));
        Err(Error::Server { server: String::new(), source })
    }

    /// Does for a command that fails before it runs what a server does regardless. The client sends parameter
    /// types only once, and long data lasts for one execution.
    pub(super) fn skip_statement_command(&mut self, command: &Command) {
        let (payload, attributes) = (command.payload(), self.client.has_attributes());
        let id = id_of(payload).unwrap_or_default();
        match payload.first().copied() {
            Some(STMT_PREPARE) => return self.statements.forget_latest(),
            Some(STMT_BULK_EXECUTE) => return self.statements.note_bulk(id, payload),
            Some(STMT_EXECUTE) => drop(self.statements.execution(payload, attributes)),
            Some(STMT_RESET) => {}
            _ => return,
        }
        if let Ok(statement) = self.statements.get(id, "") {
            (statement.has_long_data, statement.has_cursor) = (false, false);
        }
    }

    /// Checks that the statement exists, and returns its id with -1 resolved.
    fn known(&mut self, command: &Command, name: &'static str) -> Result<u32, Error> {
        let id = id_of(command.payload()).map_err(|_| Error::Malformed { what: "statement id" })?;
        self.statements.get(id, name)?;
        Ok(self.statements.meant(id))
    }

    fn last_number(&self) -> Option<ConnectionNumber> {
        let last: Option<&Target> = self.last.as_ref();
        self.backends.iter().find(|backend| Some(&backend.target) == last).map(|b| b.number)
    }
}

/// Rewrites a command with the server's own id for the statement. Prepares the statement there first if needed.
pub(super) async fn of_statement(
    server: &mut Backend,
    statements: &mut Statements,
    session: (&State, &Client),
    id: u32,
    command: &mut Command,
    context: &CommandContext,
) -> Result<Command, Failure> {
    let gone = || Failure::Unprepared(unknown_statement());
    let statement = statements.get(id, "").map_err(|_| gone())?;
    if context.only_at.is_some_and(|number| number != server.number) {
        return Err(gone());
    }
    let moved = statement.at != Some(server.number);
    let there = match statement.id_at(server.number) {
        Some(there) => there,
        None => {
            let there = prepare_again(server, statement, session).await?;
            statement.prepared(server.number, there);
            there
        }
    };
    statement.at = Some(server.number);
    let payload = match &context.execution {
        Some(execution) => statement.execute(command.payload(), execution, there),
        None => {
            let mut payload = match command.payload() {
                bulk @ [STMT_BULK_EXECUTE, ..] if moved => statement.bulk_with_types(bulk),
                other => BytesMut::from(other),
            };
            rename(&mut payload, there);
            payload
        }
    };
    Ok(command.with(&payload))
}

/// Prepares a statement on another connection, in its original parse context. Returns its id there.
async fn prepare_again(
    server: &mut Backend,
    statement: &Statement,
    (state, client): (&State, &Client),
) -> Result<u32, Failure> {
    let keeps_login = !state.was_reset() || server.greeting.is_mariadb();
    let collation = keeps_login.then_some(client.login_options.collation);
    let mut now = state.parse_context();
    now.database.take_if(|_| server.lacks_database);
    let switch = statement.context.switch(&now, collation, client.has_attributes());
    let switch = switch.ok_or_else(|| Failure::Unprepared(unknown_statement()))?;
    let prepared = match server.run(&switch.before).await {
        Ok(_) => server.prepare(&[&[STMT_PREPARE], &statement.sql[..]].concat()).await,
        Err(error) => Err(error),
    };
    let prepared = match prepared {
        Ok(id) => Ok(id),
        Err(refused @ protocol::Error::Server { .. }) => Err(Failure::Unprepared(refused)),
        Err(lost) => return Err(Failure::NotRun(lost)),
    };
    // A connection that cannot be switched back is closed.
    server.run(&switch.after).await.map_err(Failure::NotRun)?;
    prepared
}

/// The error that a server gives for an unknown statement.
fn unknown_statement() -> protocol::Error {
    let message = "the prepared statement's cursor or long data was lost with its server connection, after a \
         change of source or a packet over max_allowed_packet; prepare it again";
    statement_error(1243, message.to_owned())
}

fn statement_error(code: u16, message: String) -> protocol::Error {
    let during = "looking for a prepared statement";
    protocol::Error::Server { during, code, state: "HY000".to_owned(), message }
}
