//! A session that depends on its source connection: keeps that alive, and reports its loss.
//!
//! A server sees every command of its client. The source connection misses those that replicas or the router
//! answer, so it gets a packet in their place, and is checked before each of them.

use std::pin::Pin;
use std::time::Duration;

use plimsoll_mysql::protocol::server::command::{
    CHANGE_USER, PING, RESET_CONNECTION, STMT_CLOSE, STMT_SEND_LONG_DATA,
};
use tokio::time::{Instant, sleep};

use super::Session;
use crate::fleet::Target;
use crate::mysql::backend::outcome::Outcome;
use crate::mysql::backend::{Backend, ConnectionNumber};
use crate::mysql::error::Error;
use crate::statement::Transaction;
use crate::statement::changes::Resource;

/// Limits keep-alive packets for a busy client. `wait_timeout` can expire this much earlier than at a server.
const KEEP_ALIVE_GAP: Duration = Duration::from_millis(20);
/// While a statement runs elsewhere. The shortest `wait_timeout` is 1 s.
const KEEP_ALIVE_EVERY: Duration = Duration::from_millis(250);

impl Session {
    /// A transaction is open on the source connection, or `SET TRANSACTION` has prepared one.
    fn has_source_transaction(&self) -> bool {
        let open = self.facts.transaction != Transaction::None;
        open && !self.read_only.is_only_at_replica() || self.next_at_source
    }

    /// Whether the client has to be told if the source connection is lost.
    fn depends_on_source(&self) -> bool {
        self.has_source_transaction() || self.held.binds()
    }

    /// The source connection, if it has or may have state of the session.
    pub(super) fn needed_source(&self) -> Option<ConnectionNumber> {
        let (_, number) = self.source_connection.as_ref()?;
        (self.depends_on_source() || self.held.ran_stored_code()).then_some(*number)
    }

    /// The source connection, unless it is closed.
    pub(super) fn source_backend(&mut self) -> Option<&mut Backend> {
        let (_, number) = self.source_connection.as_ref()?;
        let backend = self.backends.iter_mut().find(|backend| backend.number == *number)?;
        (!backend.pipe.has_unexpected_input()).then_some(backend)
    }

    /// Whether another server has become the source. A transaction ends where it began, unless the session relies
    /// on a named lock: others can take that on the new source.
    fn source_has_moved(&self) -> bool {
        let stays = self.facts.transaction != Transaction::None && !self.held.has_named_locks();
        let moved =
            |source_target| self.shared.fleet.source().is_ok_and(|source| source != source_target);
        !stays
            && self.source_connection.clone().is_some_and(|(source_target, _)| moved(source_target))
    }

    /// Before every command.
    ///
    /// # Errors
    /// The session has lost a transaction or other state with its source connection.
    pub(super) async fn check_source(&mut self, command: u8) -> Result<(), Error> {
        // They discard the state, or have no answer.
        let exempt = [RESET_CONNECTION, CHANGE_USER, STMT_CLOSE].contains(&command);
        if exempt || self.needed_source().is_none() {
            return Ok(());
        }
        if command != PING && !self.source_has_moved() && self.source_backend().is_some() {
            return Ok(());
        }
        Box::pin(self.check_source_closely(command)).await
    }

    async fn check_source_closely(&mut self, command: u8) -> Result<(), Error> {
        if self.source_has_moved() {
            self.inspect_former_source().await;
        } else if command == PING {
            self.ping_source().await;
        }
        let intact = !self.source_has_moved() && self.source_backend().is_some();
        if intact || command == STMT_SEND_LONG_DATA {
            return Ok(());
        }
        if command == PING
            && self.has_source_transaction()
            && !self.held.binds()
            && let Some((source_target, _)) = self.source_connection.clone()
        {
            // The application may never see the result of a ping, so its next statement fails as well.
            self.forget(&source_target);
            return Err(Error::RolledBack { server: source_target.name.to_string() });
        }
        self.leave_source().await
    }

    async fn ping_source(&mut self) {
        let shared = self.shared.clone();
        let Some(backend) = self.source_backend() else { return };
        let (target, mut outcome) = (backend.target.clone(), Outcome::default());
        let answered = tokio::select! {
            answer = backend.ask_what_changed(&mut outcome) => answer.is_ok(),
            () = shared.fleet.replaced(&target) => false,
        };
        self.source_used = Instant::now();
        if !answered {
            self.forget(&target);
        }
    }

    /// Gives up the source connection, which is closed or no longer at the source.
    ///
    /// # Errors
    /// The session has lost a transaction or other state with it.
    pub(super) async fn leave_source(&mut self) -> Result<(), Error> {
        self.inspect_former_source().await;
        let rolled_back = self.has_source_transaction();
        let Some((source_target, _)) = self.source_connection.take() else { return Ok(()) };
        self.forget(&source_target);
        // The server could not be asked. A direct client would have lost its connection too.
        if self.held.ran_stored_code() {
            self.held.hold(Resource::RoutineLocks);
        }
        self.held.forget_stored_code();
        if rolled_back {
            self.next_at_source = false;
            self.end_transaction();
        }
        let server = source_target.name.to_string();
        match self.held.describe() {
            Some(what) => Err(Error::StateLost { server, what }),
            None if rolled_back => Err(Error::RolledBack { server }),
            None => Ok(()),
        }
    }

    /// After every command.
    pub(super) async fn keep_source_alive(&mut self) {
        if self.needed_source().is_none() || self.source_used.elapsed() < KEEP_ALIVE_GAP {
            return;
        }
        self.source_used = Instant::now();
        if let Some(backend) = self.source_backend() {
            Box::pin(backend.keep_alive()).await;
        }
    }
}

/// The connection to `target`, and connection `source` if that is another one.
pub(super) fn pick<'a>(
    backends: &'a mut [Backend],
    target: &Target,
    source: Option<ConnectionNumber>,
) -> (Option<&'a mut Backend>, Option<&'a mut Backend>) {
    let (mut server, mut idle) = (None, None);
    for backend in backends {
        if backend.target == *target {
            server = Some(backend);
        } else if Some(backend.number) == source {
            idle = Some(backend);
        }
    }
    (server, idle)
}

/// Awaits a statement that runs on another server while the source connection is idle.
pub(super) async fn keeping_alive<T>(
    idle: Option<&mut Backend>,
    mut running: Pin<&mut impl Future<Output = T>>,
) -> T {
    let Some(idle) = idle else { return running.await };
    loop {
        tokio::select! {
            done = running.as_mut() => return done,
            () = sleep(KEEP_ALIVE_EVERY) => Box::pin(idle.keep_alive()).await,
        }
    }
}
