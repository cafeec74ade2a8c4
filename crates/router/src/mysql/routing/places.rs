//! Runs a session's commands at the source, at a server that is fresh enough for a read, or where the last one ran,
//! and handles lost connections.
//!
//! A command that certainly did not run is retried, unless state was lost with the connection. One that may have run
//! gets an error that says so, unless it certainly wrote nothing: it ran in a read-only session, or its text shows
//! that (`admission`).

use std::pin::pin;
use std::time::Duration;

use plimsoll_mysql::protocol;
use plimsoll_mysql::protocol::server::answer::Expected;
use plimsoll_mysql::protocol::server::command::{Command, INIT_DB};
use plimsoll_mysql::server::Flavor;
use plimsoll_node::cluster::ErrorClass;
use tokio::time::{Instant, sleep, timeout};

use super::commits::Effect;
use super::exchange::{Exchange, Failure, Outcome};
use crate::fleet::{Need, READ_ATTEMPTS, Seen, Target};
use crate::level::{Level, ReadOptions};
use crate::mysql::backend::{Backend, ConnectionNumber, LOGIN_WITHIN};
use crate::mysql::error::Error;
use crate::mysql::prepared::of_statement;
use crate::mysql::prepared::statements::Execution;
use crate::mysql::session::source_connection::{keeping_alive, pick};
use crate::mysql::session::state::query;
use crate::mysql::session::{Session, Stopped};
use crate::rejection::Rejection;
use crate::statement::{
    Destination, Impact, Trace, Transaction, is_refused_whole, stays_in_transaction,
};

/// Between attempts to reach a server that should be up.
const PAUSE: Duration = Duration::from_millis(20);

/// While the source could serve the client instead.
const REPLICA_LOGIN_WITHIN: Duration = Duration::from_secs(3);

/// What routing needs to know about a command.
#[derive(Debug, Clone, Copy)]
pub struct CommandContext {
    pub expected: Expected,
    /// A prepared statement's id, as the client knows it: each server has its own.
    pub statement: Option<u32>,
    /// Set if the statement is being executed.
    pub execution: Option<Execution>,
    /// The only connection that has its cursor or long data.
    pub only_at: Option<ConnectionNumber>,
    /// The session state that it may leave at the source.
    pub trace: Trace,
    /// It may wait for its COMMIT, which a source that was replaced never answers.
    pub may_write: bool,
    pub effect: Effect,
}

impl CommandContext {
    /// For a command without a prepared statement or classified SQL.
    pub fn new(expected: Expected) -> CommandContext {
        let (statement, execution, only_at) = (None, None, None);
        CommandContext {
            expected,
            statement,
            execution,
            only_at,
            trace: Trace::None,
            may_write: true,
            effect: Effect::None,
        }
    }

    /// Adds the classification of its SQL.
    pub fn judged(self, place: &Destination) -> CommandContext {
        let effect = Effect::of(place);
        match place {
            Destination::Source { why, trace } => {
                CommandContext { trace: *trace, may_write: why.may_write(), effect, ..self }
            }
            _ => CommandContext { effect, ..self },
        }
    }
}

impl Session {
    /// Runs at the source.
    pub(in crate::mysql) async fn route_to_source(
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
        self.absorb(target, context, &outcome);
        outcome
    }

    /// Connects to any server: a replica, or the source if the replica refuses, since it may only be lagging.
    pub(in crate::mysql) async fn connect_any(&mut self) -> Result<(), Stopped> {
        let deadline = self.deadline(&ReadOptions::default());
        let reading = self.shared.fleet.reader(Need::Any, &Seen::default(), deadline).await?;
        match self.connect(&reading.target, !reading.source).await {
            Ok(_) => return Ok(()),
            Err(error) if !reading.source && is_outage(&error) => reading.failed(),
            Err(_) => {}
        }
        self.connect_source(deadline).await.map(drop)
    }

    /// The current source connection's server, if the session can stay there.
    async fn reuse_source(&mut self, deadline: Instant) -> Result<Option<Target>, Error> {
        let Some((source_target, number)) = self.source_connection.clone() else { return Ok(None) };
        let alive = self.is_alive(&source_target)
            && self.backend(&source_target).is_some_and(|backend| backend.number == number);
        // A transaction ends where it began, even if the source has changed.
        let bound = self.facts.transaction != Transaction::None;
        let stays = bound || self.source_by(deadline).await? == source_target;
        Ok((alive && stays && self.catch_up(&source_target, false).await.is_ok())
            .then_some(source_target))
    }

    /// Connects to the source for a command without an answer. `None` if that would lose state, which could not be
    /// reported.
    pub(in crate::mysql) async fn connect_source_silently(
        &mut self,
    ) -> Result<Option<Target>, Stopped> {
        self.join_source().await?;
        let deadline = self.deadline(&ReadOptions::default());
        if self.needed_source().is_some() && self.reuse_source(deadline).await?.is_none() {
            return Ok(None);
        }
        self.connect_source(deadline).await.map(Some)
    }

    /// Connects to the source, or stays there.
    pub(in crate::mysql) async fn connect_source(
        &mut self,
        deadline: Instant,
    ) -> Result<Target, Stopped> {
        if let Some(source_target) = self.reuse_source(deadline).await? {
            return Ok(source_target);
        }
        Box::pin(self.leave_source()).await?;
        loop {
            let target = self.source_by(deadline).await?;
            let shared = self.shared.clone();
            let connected = tokio::select! {
                connected = self.connect(&target, false) => connected,
                // A lost machine does not even refuse the connection.
                () = shared.fleet.replaced(&target) => {
                    self.forget(&target);
                    continue;
                }
            };
            let source = match connected {
                Ok(number) => {
                    self.source_connection = Some((target.clone(), number));
                    self.carry_insert_id(&target).await?;
                    return Ok(target);
                }
                Err(source) => source,
            };
            let settled = is_refusal(&source) || source.class() == ErrorClass::Fatal;
            if settled || Instant::now() >= deadline {
                return Err(Error::Server { server: target.name.to_string(), source }.into());
            }
            sleep(PAUSE).await;
        }
    }

    /// Records that the transaction has ended with its connection.
    pub(in crate::mysql) fn end_transaction(&mut self) {
        self.facts.transaction = Transaction::None;
        self.status = self.status.rolled_back();
    }

    /// `LAST_INSERT_ID()` outlives the connection on which it was made.
    async fn carry_insert_id(&mut self, target: &Target) -> Result<(), Stopped> {
        let attributes = self.client.has_attributes();
        let (Some(id), Some(backend)) = (self.last_insert_id, self.backend(target)) else {
            return Ok(());
        };
        let command = query(format!("SET last_insert_id={id}").as_bytes(), attributes);
        let set = backend.run(&[command]).await;
        let server = target.name.to_string();
        set.map(drop).map_err(|source| Error::Server { server, source }.into())
    }

    /// Runs a statement that refers to the previous one on the connection where that ran.
    pub(in crate::mysql) async fn at_last(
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
                self.absorb(&target, context, &outcome);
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
    pub(in crate::mysql) async fn anywhere(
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

    pub(in crate::mysql) fn pass_refusal(
        &mut self,
        stop: &plimsoll_mysql::protocol::server::relay::Stop,
    ) -> Outcome {
        self.client.pipe.put_packet(stop.sequence, &stop.packet);
        Outcome { failed: Some(stop.error_number()), ..Outcome::default() }
    }

    /// Notes what an answer says about the session.
    pub(in crate::mysql) fn absorb(
        &mut self,
        target: &Target,
        context: &CommandContext,
        outcome: &Outcome,
    ) {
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
    pub(in crate::mysql) fn note_variables(&mut self, outcome: &Outcome) {
        for (name, value) in &outcome.variables {
            self.facts.note_variable(name, value);
            self.state.reported(name, value);
        }
    }

    /// The part of [`Session::send_command`] that talks to the server.
    pub(in crate::mysql) async fn exchange(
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

    pub(in crate::mysql) fn backend(&mut self, target: &Target) -> Option<&mut Backend> {
        self.backends.iter_mut().find(|backend| backend.target == *target)
    }

    fn is_alive(&mut self, target: &Target) -> bool {
        self.backend(target).is_some_and(|backend| !backend.pipe.has_unexpected_input())
    }

    pub(in crate::mysql) fn forget(&mut self, target: &Target) {
        self.backends.retain(|backend| backend.target != *target);
    }

    /// Ensures a connection to this server that has the session's current state. It is read-only if `to_read`.
    pub(in crate::mysql) async fn connect(
        &mut self,
        target: &Target,
        to_read: bool,
    ) -> Result<ConnectionNumber, protocol::Error> {
        if to_read && self.state.refused_defaults.contains(&target.name) {
            return Err(protocol::Error::Malformed {
                what: "the source's defaults for this replica",
            });
        }
        if !self.is_alive(target) {
            self.forget(target);
            self.opened += 1;
            let mut manner = self.client.manner.clone();
            manner.database = self.state.login_database().map(<[u8]>::to_vec);
            let (user, shared) = (&self.client.user, &self.shared);
            let number = ConnectionNumber(self.opened);
            let login = Box::pin(Backend::open(shared, target, user, &manner, number));
            let fleet = &self.shared.fleet;
            let mut opened = if fleet.source().is_ok_and(|source| source != *target) {
                let late = protocol::Error::Closed { during: "logging in" };
                timeout(REPLICA_LOGIN_WITHIN, login).await.unwrap_or(Err(late))
            } else {
                fleet.watch_login(login).await
            };
            // A replica may only be behind. At a server a session outlives its default database.
            let dropped = !to_read
                && self.state.database_existed()
                && opened.as_ref().is_err_and(is_unknown_database);
            if dropped {
                manner.database = None;
                opened = Box::pin(Backend::open(shared, target, user, &manner, number)).await;
            }
            let (mut backend, mut outcome) = opened?;
            backend.lacks_database = dropped;
            self.state.saw_database();
            if self.state.was_reset() {
                let reset = timeout(LOGIN_WITHIN, backend.reset(self.client.has_attributes()));
                outcome =
                    reset.await.map_err(|_| protocol::Error::Closed { during: "logging in" })??;
            }
            Box::pin(self.apply_defaults(&mut backend, &mut outcome)).await?;
            self.note_variables(&outcome);
            self.backends.push(backend);
        }
        self.catch_up(target, to_read).await
    }

    /// Replays on a connection what the session has set elsewhere meanwhile.
    async fn catch_up(
        &mut self,
        target: &Target,
        to_read: bool,
    ) -> Result<ConnectionNumber, protocol::Error> {
        let (attributes, version) = (self.client.has_attributes(), self.state.version());
        let gone = protocol::Error::Closed { during: "connecting" };
        let found = self.backends.iter_mut().find(|backend| backend.target == *target);
        let backend = found.ok_or(gone)?;
        let number = backend.number;
        let mut commands = Vec::new();
        if backend.read_only && !to_read {
            // The client's own access mode is replayed after this.
            commands.push(query(b"SET SESSION TRANSACTION READ WRITE", attributes));
            backend.repeated = 0;
        }
        commands.extend(self.state.since(backend.repeated, attributes));
        if backend.lacks_database
            && let Some(name) = self.state.database()
        {
            // It may have been created again. Any other failure recurs with the next command.
            let select = [[&[INIT_DB], name].concat()];
            backend.lacks_database = Box::pin(backend.run(&select)).await.is_err();
            commands.retain(|command| *command != select[0]);
        }
        if to_read && !(backend.read_only && commands.is_empty()) {
            commands.push(query(b"SET SESSION TRANSACTION READ ONLY", attributes));
        }
        (backend.repeated, backend.read_only) = (version, to_read);
        if !commands.is_empty() {
            let outcome = backend.run(&commands).await.inspect_err(|_| self.forget(target))?;
            // A new connection has reported its initial values before, so take the replayed ones.
            self.note_variables(&outcome);
        }
        Ok(number)
    }
}

/// The server has answered: another try would end the same way.
pub(in crate::mysql) fn is_refusal(error: &protocol::Error) -> bool {
    matches!(error, protocol::Error::Server { .. } | protocol::Error::Malformed { .. })
}

/// Whether the server is down for everyone. Only a new connection that fails before it has used anything of the
/// session shows that. Any later failure may be caused by the session, and must not affect other sessions.
pub(in crate::mysql) fn is_outage(error: &protocol::Error) -> bool {
    use protocol::Error::{Closed, Io, Tls, Unreachable};
    match error {
        Unreachable { .. } | Tls { .. } => true,
        Closed { during } | Io { during, .. } => *during == "logging in",
        _ => false,
    }
}

fn is_unknown_database(error: &protocol::Error) -> bool {
    let protocol::Error::Server { code, message, .. } = error else { return false };
    Rejection::of(*code, message.as_bytes()) == Some(Rejection::UnknownDatabase)
}
