//! Opens a session's server connections, and brings them up to date with its state.

use std::time::Duration;

use plimsoll_mysql::protocol;
use plimsoll_mysql::protocol::server::command::INIT_DB;
use plimsoll_node::cluster::ErrorClass;
use tokio::time::{Instant, sleep, timeout};

use super::{Session, Stopped};
use crate::fleet::{Need, Seen, Target};
use crate::level::ReadOptions;
use crate::mysql::backend::open::LOGIN_WITHIN;
use crate::mysql::backend::{Backend, ConnectionNumber, query};
use crate::mysql::error::Error;
use crate::rejection::Rejection;
use crate::statement::Transaction;

/// While the source could serve the client instead.
const REPLICA_LOGIN_WITHIN: Duration = Duration::from_secs(3);

/// Between attempts to reach a server that should be up.
pub(super) const PAUSE: Duration = Duration::from_millis(20);

impl Session {
    /// Connects to any server: a replica, or the source if the replica refuses, since it may only be lagging.
    pub(super) async fn connect_any(&mut self) -> Result<(), Stopped> {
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
    pub(super) async fn connect_source_silently(&mut self) -> Result<Option<Target>, Stopped> {
        self.join_source().await?;
        let deadline = self.deadline(&ReadOptions::default());
        if self.needed_source().is_some() && self.reuse_source(deadline).await?.is_none() {
            return Ok(None);
        }
        self.connect_source(deadline).await.map(Some)
    }

    /// Connects to the source, or stays there.
    pub(super) async fn connect_source(&mut self, deadline: Instant) -> Result<Target, Stopped> {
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

    pub(super) fn backend(&mut self, target: &Target) -> Option<&mut Backend> {
        self.backends.iter_mut().find(|backend| backend.target == *target)
    }

    pub(super) fn is_alive(&mut self, target: &Target) -> bool {
        self.backend(target).is_some_and(|backend| !backend.pipe.has_unexpected_input())
    }

    pub(super) fn forget(&mut self, target: &Target) {
        self.backends.retain(|backend| backend.target != *target);
    }

    /// Ensures a connection to this server that has the session's current state. It is read-only if `to_read`.
    pub(super) async fn connect(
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
            let mut login_options = self.client.login_options.clone();
            login_options.database = self.state.login_database().map(<[u8]>::to_vec);
            let (user, shared) = (&self.client.user, &self.shared);
            let number = ConnectionNumber(self.opened);
            let login =
                Box::pin(Backend::open(&shared.connector, target, user, &login_options, number));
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
                login_options.database = None;
                opened = Box::pin(Backend::open(
                    &shared.connector,
                    target,
                    user,
                    &login_options,
                    number,
                ))
                .await;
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
pub(super) fn is_refusal(error: &protocol::Error) -> bool {
    matches!(error, protocol::Error::Server { .. } | protocol::Error::Malformed { .. })
}

/// Whether the server is down for everyone. Only a new connection that fails before it has used anything of the
/// session shows that. Any later failure may be caused by the session, and must not affect other sessions.
pub(super) fn is_outage(error: &protocol::Error) -> bool {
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
