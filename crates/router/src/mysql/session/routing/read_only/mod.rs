//! Read-only transactions on replicas.
//!
//! Reads, savepoints and COMMIT run on the replica. Any other statement needs the source (`source`):
//!
//! - One that does not use the snapshot runs there in a second read-only transaction, which ends with the first. So
//!   the server decides about errors, status flags and implicit commits.
//! - For one that uses the snapshot, the whole transaction moves to the source, if that changes nothing that it can see.

mod begin;
mod cursors;
mod source;

use plimsoll_mysql::protocol::server::answer::Expected;
use plimsoll_mysql::protocol::server::command::Command;
use plimsoll_mysql::server::Flavor;
use wal::Timestamp;

use crate::fleet::Target;
use crate::level::ReadOptions;
use crate::mysql::backend::ConnectionNumber;
use crate::mysql::backend::outcome::Outcome;
use crate::mysql::error::Error;
use crate::mysql::session::context::CommandContext;
use crate::mysql::session::exchange::Failure;
use crate::mysql::session::{Session, Stopped};
use crate::statement::read_only::{Characteristics, Isolation, Usage, usage};
use crate::statement::{Destination, Trace, Transaction, is_local};

/// A transaction with more savepoint statements cannot move any more.
const SAVEPOINT_BYTES_MAX: usize = 64 << 10;

/// What a session knows about its read-only transactions.
#[derive(Debug, Default)]
pub struct ReadOnly {
    open: Option<Open>,
    /// From the `SET TRANSACTION` statements that came directly before.
    next: Option<Characteristics>,
    /// A transaction has failed because it needed the source, so later ones begin there.
    avoids_replicas: bool,
    /// The current command, if it succeeds at the source, begins another transaction there.
    replaced: bool,
    /// Autocommit was off before the current command.
    was_manual: bool,
    /// The statements that have opened a cursor on a replica.
    cursors: Vec<u32>,
}

/// A transaction on a replica.
#[derive(Debug)]
struct Open {
    replica: Target,
    connection: ConnectionNumber,
    /// The hint of the statement that began it.
    options: ReadOptions,
    /// From `SET TRANSACTION`.
    isolation: Option<Isolation>,
    /// Whether all its reads use one snapshot, once that is known.
    repeatable: Option<bool>,
    has_snapshot: bool,
    /// The snapshot has everything up to here. `None` if the source cannot be shown to have the same.
    snapshot_from: Option<Timestamp>,
    /// It began `WITH CONSISTENT SNAPSHOT` on MariaDB, which then writes savepoints to its binlog.
    logs_savepoints: bool,
    /// To be replayed if it moves. `None` if they are not all known.
    savepoints: Option<Vec<Vec<u8>>>,
    /// The source connection has a transaction beside it.
    at_source_too: bool,
}

impl ReadOnly {
    /// `COM_RESET_CONNECTION` or `COM_CHANGE_USER`.
    pub fn reset(&mut self) {
        *self = ReadOnly { avoids_replicas: self.avoids_replicas, ..ReadOnly::default() };
    }

    /// The connection of the open transaction, if that is on a replica.
    pub fn connection(&self) -> Option<ConnectionNumber> {
        self.open.as_ref().map(|open| open.connection)
    }

    /// Whether the statement has opened a cursor on a replica.
    pub fn has_cursor(&self, statement: u32) -> bool {
        self.cursors.contains(&statement)
    }

    /// Whether the open transaction survives the loss of the source connection.
    pub(crate) fn is_only_at_replica(&self) -> bool {
        self.open.as_ref().is_some_and(|open| !open.at_source_too)
    }
}

impl Open {
    /// Whether a savepoint statement runs on the replica. One that is logged there would be an errant transaction.
    fn takes_savepoints(&mut self) -> bool {
        self.savepoints.take_if(|_| self.logs_savepoints);
        !self.logs_savepoints
    }

    fn note_savepoint(&mut self, sql: Vec<u8>) {
        let bytes = |all: &Vec<Vec<u8>>| all.iter().map(Vec::len).sum::<usize>() + sql.len();
        self.savepoints.take_if(|all| bytes(all) > SAVEPOINT_BYTES_MAX);
        if let Some(all) = &mut self.savepoints {
            all.push(sql);
        }
    }

    /// `AND CHAIN` has begun another transaction with the same characteristics.
    fn chain(&mut self) {
        (self.has_snapshot, self.snapshot_from, self.savepoints) = (false, None, Some(Vec::new()));
        self.logs_savepoints = false;
    }
}

impl Session {
    /// Runs a statement on a replica if it begins or continues a read-only transaction there. `None`: it is routed as
    /// usual.
    pub async fn in_read_only_transaction(
        &mut self,
        command: &mut Command,
        context: &CommandContext,
        destination: &Destination,
        options: &ReadOptions,
    ) -> Result<Option<Outcome>, Stopped> {
        let may_begin = matches!(destination, Destination::Begin { .. })
            || context.trace == Trace::Next
            || !self.facts.autocommit
                && self.facts.transaction == Transaction::None
                && (self.next_at_source || self.session_characteristics().read_only == Some(true));
        if self.read_only.open.is_none() && !may_begin {
            self.read_only.next = None;
            return Ok(None);
        }
        Box::pin(self.route_read_only(command, context, options)).await
    }

    async fn route_read_only(
        &mut self,
        command: &mut Command,
        context: &CommandContext,
        options: &ReadOptions,
    ) -> Result<Option<Outcome>, Stopped> {
        let (usage, savepoint) = self.usage(command, context);
        self.read_only.was_manual = !self.facts.autocommit;
        if usage != Usage::Last && self.facts.transaction == Transaction::None {
            self.end_read_only(true).await;
        }
        let prepares = context.expected == Expected::Prepared;
        let Some(open) = &self.read_only.open else {
            return match prepares {
                true => Ok(None),
                false => self.begin_read_only(command, context, usage, options).await,
            };
        };
        let options = options.clone().or(open.options.clone());
        let replica = open.replica.clone();
        let at_replica = match usage {
            Usage::Read { .. } if !self.may_read_at_replica(usage, &options).await? => false,
            Usage::Read { .. } => match self.hidden_by_views(&replica, command, context).await {
                Some(hidden) => !self.move_or_fail(hidden.usage(), &options).await?,
                None => true,
            },
            _ if prepares => false,
            Usage::Last | Usage::Next(_) | Usage::Independent => false,
            Usage::Begin(_) | Usage::LockTables => {
                self.read_only.replaced = true;
                false
            }
            Usage::End => true,
            Usage::Savepoint => self.read_only.open.as_mut().is_some_and(Open::takes_savepoints),
            Usage::Portable { .. } | Usage::SourceOnly => {
                !self.move_or_fail(usage, &options).await?
            }
        };
        if !at_replica {
            return Ok(None);
        }
        let outcome = match self.at_replica(command, context, usage, &options).await? {
            Ok(outcome) => outcome,
            Err(next) => return self.replica_lost(usage, &options, next).await.map(|()| None),
        };
        match &mut self.read_only.open {
            Some(open) if outcome.failed.is_none() && usage == Usage::End => {
                open.chain();
                self.end_at_source().await;
                if self.facts.transaction == Transaction::None {
                    self.read_only.open = None;
                }
            }
            Some(open) if outcome.failed.is_none() && usage == Usage::Savepoint => {
                open.note_savepoint(savepoint);
            }
            _ => {}
        }
        Ok(Some(outcome))
    }

    /// Classifies the command for a read-only transaction. Also returns its text if it is a savepoint statement.
    fn usage(&mut self, command: &Command, context: &CommandContext) -> (Usage, Vec<u8>) {
        let (payload, mut facts) =
            (command.payload().get(1..).unwrap_or_default(), self.facts.clone());
        let statement = context.statement.and_then(|id| self.statements.get(id, "").ok());
        let prepared = statement.map(|statement| {
            facts.local_database = statement.context.database.as_deref().is_some_and(is_local);
            statement.sql.clone()
        });
        let sql = match &prepared {
            Some(sql) => Some(&sql[..]),
            None if context.expected == Expected::Prepared => Some(payload),
            None => self.attributes(payload).ok().map(|(_, sql)| sql),
        };
        let Some(sql) = sql.filter(|_| command.held) else {
            return (Usage::SourceOnly, Vec::new());
        };
        match usage(sql, &facts) {
            // Its long data is at the source.
            Usage::Read { .. }
            | Usage::Portable { .. }
            | Usage::Begin(_)
            | Usage::End
            | Usage::Savepoint
                if context.only_at.is_some() =>
            {
                (Usage::SourceOnly, Vec::new())
            }
            Usage::Savepoint => (Usage::Savepoint, sql.to_vec()),
            usage => (usage, Vec::new()),
        }
    }

    fn session_characteristics(&self) -> Characteristics {
        Characteristics::of_session(self.state.settings(), &self.facts)
    }

    /// Whether session state keeps plain reads on the source.
    async fn is_pinned(&mut self) -> bool {
        if self.facts.pinned && !self.held.certainly_pins_reads() {
            self.inspect(|_| true).await;
            self.facts.pinned = self.held.pins_reads();
        }
        self.facts.pinned
    }

    /// Whether a plain read stays on the replica. One that takes a new snapshot must be as fresh as any other read.
    async fn may_read_at_replica(
        &mut self,
        usage: Usage,
        options: &ReadOptions,
    ) -> Result<bool, Stopped> {
        let pinned = self.is_pinned().await;
        if usage == (Usage::Read { tables: false }) {
            return Ok(!pinned);
        }
        if pinned {
            return self.move_or_fail(Usage::SourceOnly, options).await.map(|moved| !moved);
        }
        let Some(open) = &self.read_only.open else { return Ok(false) };
        if open.has_snapshot && open.repeatable == Some(true) {
            return Ok(true);
        }
        let (replica, fleet) = (open.replica.clone(), self.shared.fleet.clone());
        let mut deadline = self.deadline(options);
        let required = self.reads.requirement(options, &fleet, &mut deadline).await?;
        for wait in [false, true] {
            if let Some(required) = &required
                && fleet.is_fresh(&replica, required, wait).await
            {
                return Ok(true);
            }
            if self.keeps_snapshot().await {
                return Ok(true);
            }
        }
        self.move_or_fail(Usage::SourceOnly, options).await.map(|moved| !moved)
    }

    /// Whether the next read uses a snapshot that was taken before. The replica is asked for the isolation level if the
    /// client has set none.
    async fn keeps_snapshot(&mut self) -> bool {
        const READ_COMMITTED: &str = "SHOW SESSION VARIABLES WHERE Variable_name IN \
            ('tx_isolation', 'transaction_isolation') AND Value LIKE 'READ%'";
        let attributes = self.client.has_attributes();
        let Some(open) = self.read_only.open.as_mut().filter(|open| open.has_snapshot) else {
            return false;
        };
        if open.repeatable.is_none()
            && let Some(backend) = self.backends.iter_mut().find(|b| b.number == open.connection)
        {
            let rows = backend.select(READ_COMMITTED, attributes).await;
            open.repeatable = rows.ok().map(|found| found.rows.is_empty());
        }
        open.repeatable != Some(false)
    }

    /// Runs the command in the transaction. The inner `Err` is a lost connection, with the sequence number for an
    /// error if part of the answer was sent.
    async fn at_replica(
        &mut self,
        command: &mut Command,
        context: &CommandContext,
        usage: Usage,
        options: &ReadOptions,
    ) -> Result<Result<Outcome, Option<u8>>, Stopped> {
        let Some(open) = &self.read_only.open else { return Ok(Err(None)) };
        let (replica, number) = (open.replica.clone(), open.connection);
        let backend = self.backend(&replica).filter(|backend| backend.number == number);
        if backend.is_none_or(|backend| backend.pipe.has_unexpected_input())
            || self.connect(&replica, true).await.ok() != Some(number)
        {
            return Ok(Err(None));
        }
        let applied = self.shared.fleet.applied_at(&replica);
        let mut outcome = match self.send_command(&replica, command, context).await {
            Ok(outcome) => outcome,
            Err(Failure::Refused(stop)) => self.pass_refusal(&stop),
            Err(Failure::Unprepared(source)) => {
                return Err(Error::Server { server: replica.name.to_string(), source }.into());
            }
            Err(Failure::NotRun(_) | Failure::Lost { silent: true, .. }) => return Ok(Err(None)),
            Err(Failure::Lost { next: Some(next), .. }) => return Ok(Err(Some(next))),
            Err(Failure::Client | Failure::Lost { .. }) => return Err(Stopped::Gone),
        };
        if outcome.failed.is_some() {
            self.ask_what_changed(&replica, &mut outcome).await;
        }
        let reads = match usage {
            Usage::Read { tables } => tables && context.expected != Expected::Prepared,
            Usage::Begin(begin) => begin.snapshot,
            _ => matches!(usage, Usage::Portable { .. }),
        };
        if reads {
            self.reads.saw(self.shared.fleet.saw(&replica), self.reads.shows_all(options));
            if let Some(open) = self.read_only.open.as_mut().filter(|open| !open.has_snapshot) {
                (open.has_snapshot, open.snapshot_from) = (true, applied);
                open.logs_savepoints =
                    matches!(usage, Usage::Begin(_)) && self.facts.flavor == Flavor::Mariadb;
            }
        }
        if context.trace >= Trace::Unknown && context.expected != Expected::Prepared {
            self.held.leave_variables(replica.name.to_string());
        }
        self.note_cursor(context, &outcome);
        self.note_outcome(&replica, context, &outcome);
        Ok(Ok(outcome))
    }

    /// The transaction goes on at the source unless it has lost its snapshot, or its client a part of an answer.
    async fn replica_lost(
        &mut self,
        usage: Usage,
        options: &ReadOptions,
        next: Option<u8>,
    ) -> Result<(), Stopped> {
        let Some(open) = &mut self.read_only.open else { return Ok(()) };
        if usage == Usage::End {
            open.chain();
        }
        let needs_snapshot = open.has_snapshot && open.repeatable != Some(false);
        let movable = !needs_snapshot && open.savepoints.is_some() && next.is_none();
        let replica = open.replica.clone();
        self.forget(&replica);
        if movable {
            return self.move_to_source(options).await;
        }
        self.end_transaction();
        self.end_read_only(true).await;
        Err(Stopped::WithError(Error::RolledBack { server: replica.name.to_string() }, next))
    }

    /// After every command: a transaction that the source has ended, by an implicit commit for example, must release
    /// its metadata locks on the replica.
    pub async fn settle_read_only(&mut self) {
        let at_source_too = self.read_only.open.as_ref().is_some_and(|open| open.at_source_too);
        let replaced = std::mem::take(&mut self.read_only.replaced) && !self.client.failed;
        if at_source_too && (replaced || self.facts.transaction == Transaction::None) {
            // `SET autocommit=1` commits, but a server keeps READ ONLY for one more statement, which may now be routed
            // elsewhere. A ROLLBACK clears it.
            let lingers = !replaced && self.read_only.was_manual && self.facts.autocommit;
            Box::pin(self.end_read_only(lingers)).await;
        }
    }
}
