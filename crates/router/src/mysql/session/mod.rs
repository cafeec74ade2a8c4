//! One client's session: reads each command and routes it.
//!
//! `routing` chooses the server, and `exchange` relays the answer. `builtin`, `prepared`, `cancel` and `hand_over` handle
//! the commands that cannot simply be relayed.

mod builtin;
pub(super) mod cancel;
pub(super) mod client;
mod connections;
mod context;
mod defaults;
mod exchange;
pub(super) mod hand_over;
pub(super) mod held;
mod idle;
mod inspect;
mod prepared;
pub(super) mod process_list;
mod record;
mod routing;
mod source_connection;
mod state;

use std::io;
use std::sync::Arc;
use std::time::Duration;

use plimsoll_mysql::protocol::server::answer::Expected;
use plimsoll_mysql::protocol::server::command::{self, Command};
use plimsoll_mysql::protocol::server::ok::Status;
use plimsoll_mysql::protocol::server::{attributes, table};
use tokio::time::{Instant, timeout};

use self::client::Client;
use self::context::CommandContext;
use self::held::Held;
use self::idle::Released;
use self::routing::read_only::ReadOnly;
use self::routing::reads::Reads;
use self::state::State;
use super::attributes::read_options;
use super::backend::{Backend, ConnectionNumber};
use super::error::Error;
use super::prepared::statements::Statements;
use super::shared::Shared;
use crate::fleet::{Admission, Need, Target, Unserved};
use crate::level::ReadOptions;
use crate::statement::{Destination, Facts, Trace, Transaction, Verdict, Why, classify, is_local};
use crate::unreplicated;

/// Why a command is not carried out.
#[derive(Debug)]
pub enum Stopped {
    /// The client is gone, or can no longer be sent an error.
    Gone,
    /// Send this error to the client, with this sequence number; by default that of the answer's first packet.
    WithError(Error, Option<u8>),
}

impl From<Error> for Stopped {
    fn from(error: Error) -> Stopped {
        Stopped::WithError(error, None)
    }
}

impl From<Unserved> for Stopped {
    fn from(error: Unserved) -> Stopped {
        Stopped::WithError(error.into(), None)
    }
}

pub struct Session {
    shared: Arc<Shared>,
    pub client: Client,
    /// One at each server at most.
    backends: Vec<Backend>,
    /// How many connections the session has opened.
    opened: u32,
    /// The source connection, which takes the session's writes and has the state that cannot be replayed.
    source_connection: Option<(Target, ConnectionNumber)>,
    /// Where the last statement ran.
    last: Option<Target>,
    state: State,
    statements: Statements,
    reads: Reads,
    read_only: ReadOnly,
    released: Option<Released>,
    facts: Facts,
    pub status: Status,
    /// The state that only the source connection has.
    held: Held,
    admission: Admission,
    /// When the source connection last got a command.
    source_used: Instant,
    /// After `SET TRANSACTION`, statements go to the source until a transaction has used it.
    next_at_source: bool,
    last_insert_id: Option<u64>,
}

impl Session {
    /// For an authenticated client.
    pub fn new(shared: Arc<Shared>, client: Client, facts: Facts, status: Status) -> Session {
        let state = State::new(client.login_options.database.clone());
        let reads = Reads::new(shared.default_level(&client.user.name));
        Session {
            shared,
            client,
            backends: Vec::new(),
            opened: 0,
            source_connection: None,
            last: None,
            state,
            statements: Statements::default(),
            reads,
            read_only: ReadOnly::default(),
            released: None,
            facts,
            status,
            held: Held::default(),
            admission: Admission::default(),
            source_used: Instant::now(),
            next_at_source: false,
            last_insert_id: None,
        }
    }

    /// Takes the source's defaults, at most `age` old. If the login names a database, connects to a server to check
    /// that it exists.
    pub async fn begin(&mut self, age: Duration) -> Result<(), Error> {
        self.take_defaults(age).await;
        if self.state.database().is_none() {
            return Ok(());
        }
        match self.connect_any().await {
            Ok(()) => Ok(()),
            Err(Stopped::WithError(error, _)) => Err(error),
            Err(Stopped::Gone) => Err(Error::Killed),
        }
    }

    /// Runs commands until the client disconnects.
    pub async fn run(mut self) -> io::Result<()> {
        loop {
            let idle =
                self.shared.config.idle.min(self.state.wait_timeout.unwrap_or(Duration::MAX));
            self.client.pipe.rest();
            for backend in &mut self.backends {
                backend.pipe.rest();
            }
            if self.client.pipe.received().is_empty() {
                match timeout(idle, self.receive_command()).await {
                    Ok(Ok(())) => {}
                    Ok(Err(error)) if error.kind() == io::ErrorKind::UnexpectedEof => return Ok(()),
                    Ok(Err(error)) => return Err(error),
                    Err(_) => return self.refuse(0, &Error::Idle { after: idle }).await,
                }
            }
            let mut command = Command::take(&mut self.client.pipe).await?;
            if command.payload().first() == Some(&command::QUIT) {
                return Ok(());
            }
            if self.is_for_binlog_server(&command) {
                return Box::pin(self.hand_over(command)).await;
            }
            self.client.activity.begin();
            let done = Box::pin(self.dispatch(&mut command)).await;
            self.release_permit();
            if std::mem::take(&mut self.client.guard.changes_server) {
                self.shared.catalogs.invalidate();
            }
            match done {
                Ok(()) => self.client.pipe.flush().await?,
                Err(Stopped::Gone) => return Ok(()),
                Err(Stopped::WithError(error, sequence)) => {
                    let error = self.as_for_a_replica(&command, error);
                    if command.pass_rest(&mut self.client.pipe, None).await.is_err() {
                        return Ok(());
                    }
                    let sequence = sequence.unwrap_or(command.sequence.wrapping_add(1));
                    self.refuse(sequence, &error).await?;
                    if error.ends_session() {
                        return Ok(());
                    }
                    if matches!(error, Error::Unserved(Unserved::NoneFresh { .. })) {
                        self.reads.limit_given(&self.shared.fleet).await;
                    }
                }
            }
            if self.client.guard.bypassed {
                unreplicated::report();
                return Ok(());
            }
            self.settle_read_only().await;
            self.keep_source_alive().await;
        }
    }

    async fn refuse(&mut self, sequence: u8, error: &Error) -> io::Result<()> {
        self.client.pipe.put_packet(sequence, &error.packet());
        self.client.pipe.flush().await
    }

    async fn dispatch(&mut self, command: &mut Command) -> Result<(), Stopped> {
        let number =
            *command.payload().first().ok_or(Error::Malformed { what: "empty command" })?;
        if let Err(error) = self.check_source(number).await {
            self.skip_statement_command(command);
            return Err(error.into());
        }
        if let Err(stopped) = self.guard_replication(command).await {
            self.skip_statement_command(command);
            return Err(stopped);
        }
        if let Some(request) = self.own_request(command) {
            return Box::pin(self.run_own(command, request)).await;
        }
        match number {
            command::QUERY => self.query(command).await,
            command::PING => {
                let snapshot = self.read_only.connection();
                if let Some(replica) =
                    self.backends.iter_mut().find(|one| Some(one.number) == snapshot)
                {
                    Box::pin(replica.keep_alive()).await;
                }
                self.send_ok(command);
                Ok(())
            }
            command::INIT_DB => self.init_db(command).await,
            command::SET_OPTION => self.set_option(command).await,
            command::STMT_PREPARE => self.prepare(command).await,
            command::STMT_EXECUTE => self.execute(command).await,
            command::STMT_BULK_EXECUTE => self.bulk_execute(command).await,
            command::STMT_SEND_LONG_DATA => self.long_data(command).await,
            command::STMT_FETCH => self.fetch(command).await,
            command::STMT_RESET => self.reset_statement(command).await,
            command::STMT_CLOSE => {
                self.close_statement(command);
                Ok(())
            }
            command::RESET_CONNECTION => self.reset(command).await,
            command::CHANGE_USER => self.change_user(command).await,
            command::PROCESS_KILL => self.process_kill(command).await,
            command::REGISTER_SLAVE | command::BINLOG_DUMP | command::BINLOG_DUMP_GTID => {
                let name = "binlog readers, because no agent has an open [agent.binlog] port";
                Err(Error::Command { command: number, name }.into())
            }
            command::FIELD_LIST => self.pass(command, Expected::Columns).await,
            command::PROCESS_INFO => self.pass(command, Expected::Results).await,
            command::REFRESH | command::STATISTICS | command::DEBUG => {
                self.pass(command, Expected::One).await
            }
            command => {
                let known = command::NOT_RELAYED.iter().find(|(number, _)| *number == command);
                Err(Error::Command { command, name: known.map_or("it", |(_, name)| name) }.into())
            }
        }
    }

    /// Relays a command that only the source can answer, and that changes nothing in the session.
    async fn pass(&mut self, command: &mut Command, expected: Expected) -> Result<(), Stopped> {
        self.route_to_source(command, &CommandContext::new(expected)).await.map(drop)
    }

    /// Classifies SQL, and merges its hint with the options from query attributes.
    fn judge(&self, sql: &[u8], from_attributes: ReadOptions) -> Result<Verdict, Error> {
        let mut verdict = classify(sql, &self.facts)?;
        verdict.options = verdict.options.or(from_attributes);
        if let Some(token) = &verdict.options.after {
            // A write waits for no token, but the token must still be valid for this cluster.
            self.shared.fleet.entry(token)?;
        }
        // A transaction stays on the source connection, even if it only reads.
        let bound = self.next_at_source || self.facts.transaction != Transaction::None;
        if bound && verdict.destination == Destination::Read {
            verdict.destination = Destination::Source { why: Why::Transaction, trace: Trace::None };
        }
        Ok(verdict)
    }

    async fn query(&mut self, command: &mut Command) -> Result<(), Stopped> {
        let Verdict { destination, options } = if command.held {
            let sql = command.payload().get(1..).unwrap_or_default();
            let (from_attributes, sql) = self.attributes(sql)?;
            self.judge_free(sql, from_attributes).await?
        } else {
            // The command is too long to parse, so the server has to report any state that it leaves.
            let destination = Destination::Source { why: Why::Unclear, trace: Trace::Unknown };
            Verdict { destination, options: ReadOptions::default() }
        };
        let context = CommandContext::new(Expected::Results).with_destination(&destination);
        if self.in_read_only_transaction(command, &context, &destination, &options).await?.is_some()
        {
            return Ok(());
        }
        match destination {
            Destination::Read => drop(self.at_reader(command, &context, &options).await?),
            Destination::Last => drop(self.at_last(command, &context).await?),
            Destination::Source { .. } | Destination::Begin { .. } | Destination::End => {
                let changes = self.changes_of_query(command, &destination)?;
                self.wait_fresh_at_source(&context, &options).await?;
                let outcome = self.route_to_source(command, &context).await?;
                self.record(changes, &outcome).await;
            }
            Destination::Settings(_) => Box::pin(self.set(command, destination)).await?,
            Destination::Use(name) => self.use_database(command, &context, &name).await?,
            Destination::Own(own) => self.answer(command, own).await?,
        }
        Ok(())
    }

    /// Waits until the source is fresh enough for a read that runs there. A read in a transaction does not wait.
    async fn wait_fresh_at_source(
        &mut self,
        context: &CommandContext,
        options: &ReadOptions,
    ) -> Result<(), Stopped> {
        if context.may_write || self.facts.transaction != Transaction::None {
            return Ok(());
        }
        let fleet = &self.shared.fleet;
        match self.reads.need_at_source(options, fleet)? {
            Need::Any => Ok(()),
            need => {
                let shown = fleet.wait_at_source(need, self.deadline(options));
                Ok(self.interruptible().wait(shown).await??)
            }
        }
    }

    /// Splits a query into the read options of its attributes, and its SQL.
    fn attributes<'a>(&self, payload: &'a [u8]) -> Result<(ReadOptions, &'a [u8]), Error> {
        if !self.client.has_attributes() {
            return Ok((ReadOptions::default(), payload));
        }
        let split = attributes::split(payload);
        let (all, sql) = split.map_err(|_| Error::Malformed { what: "query attributes" })?;
        Ok((read_options(all)?, sql))
    }

    /// Applies `is` to the SQL of a command, if it has any.
    fn sql<T>(
        &mut self,
        command: &Command,
        context: &CommandContext,
        is: impl FnOnce(&[u8], &Facts) -> T,
    ) -> Option<T> {
        if let Some(id) = context.statement {
            return self.statements.get(id, "").ok().map(|known| is(&known.sql, &self.facts));
        }
        let (_, payload) =
            command.payload().split_first().filter(|(first, _)| **first == command::QUERY)?;
        self.attributes(payload).ok().map(|(_, sql)| is(sql, &self.facts))
    }

    async fn init_db(&mut self, command: &mut Command) -> Result<(), Stopped> {
        let name = command.payload().get(1..).unwrap_or_default().to_vec();
        self.use_database(command, &CommandContext::new(Expected::One), &name).await
    }

    async fn use_database(
        &mut self,
        command: &mut Command,
        context: &CommandContext,
        name: &[u8],
    ) -> Result<(), Stopped> {
        let outcome = self.at_any_server(command, context).await?;
        // Usually session tracking has already reported it.
        if outcome.failed.is_none() && self.state.database() != Some(name) {
            self.set_database(name);
        }
        Ok(())
    }

    fn set_database(&mut self, name: &[u8]) {
        self.state.set_database(name);
        self.facts.local_database = is_local(name);
        self.repeated_at_last();
    }

    async fn set_option(&mut self, command: &mut Command) -> Result<(), Stopped> {
        let option = command.payload().get(1..3).and_then(|option| option.try_into().ok());
        let option: [u8; 2] = option.ok_or(Error::Malformed { what: "COM_SET_OPTION" })?;
        if self.at_any_server(command, &CommandContext::new(Expected::One)).await?.failed.is_none()
        {
            self.state.set_option(option);
            if let Some(backend) = self.last_backend() {
                backend.counts.sets += 1;
            }
            self.repeated_at_last();
        }
        Ok(())
    }

    /// The connection where the last statement ran has the newest setting, since it was made there.
    fn repeated_at_last(&mut self) {
        let version = self.state.version();
        if let Some(backend) = self.last_backend() {
            // The setting may have changed the access mode. So a read-only connection replays it, followed by READ
            // ONLY.
            backend.repeated = version.saturating_sub(u64::from(backend.read_only));
        }
    }

    /// The connection where the last statement ran, if it is still there.
    fn last_backend(&mut self) -> Option<&mut Backend> {
        let last = self.last.as_ref()?;
        self.backends.iter_mut().find(|backend| backend.target == *last)
    }

    /// An OK of the router's own.
    fn send_ok(&mut self, command: &Command) {
        let mut packet = bytes::BytesMut::new();
        table::ok(&mut packet, 0, self.status);
        self.client.pipe.put_packet(command.sequence.wrapping_add(1), &packet);
    }

    /// When a statement that begins now gives up waiting for a server.
    fn deadline(&self, options: &ReadOptions) -> Instant {
        let max_wait: Duration =
            self.reads.max_wait(options).unwrap_or(self.shared.config.max_wait);
        Instant::now() + max_wait
    }
}
