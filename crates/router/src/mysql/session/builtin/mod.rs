//! Commands that the router answers itself: `SHOW PLIMSOLL …`, `SET plimsoll_…`, KILL, reset and change of user.

mod prepared;

use std::pin::Pin;
use std::time::Duration;

use bytes::BytesMut;
use mysql_common::constants::CapabilityFlags;
use plimsoll_mysql::protocol::server::answer::Expected;
use plimsoll_mysql::protocol::server::command::Command;
use plimsoll_mysql::protocol::server::ok::Status;
use plimsoll_mysql::protocol::server::table::{self, Protocol};
use tokio::time::Instant;

use super::client::Guard;
use super::context::CommandContext;
use super::{Session, Stopped};
use crate::level::{BadReadOptions, ReadOptions};
use crate::mysql::backend::query;
use crate::mysql::builtin::{Assignments, KillMode, Request};
use crate::mysql::catalog::CACHED_FOR;
use crate::mysql::error::Error;
use crate::mysql::login::{LoginAttempt, Refused};
use crate::mysql::prepared::parameters::Value;
use crate::statement::{Facts, Own};

/// Middleware asks before a read, whose own wait must not be doubled.
const GLOBAL_TOKEN_WITHIN: Duration = Duration::from_secs(1);

/// The columns of a request's result.
pub fn columns(request: &Request) -> &'static [&'static str] {
    match request {
        Request::Timestamp | Request::GlobalTimestamp => &["plimsoll_timestamp"],
        Request::Status => &["Variable_name", "Value"],
        Request::Set(_) | Request::Kill(..) | Request::KillAtSource(_) => &[],
    }
}

impl Session {
    /// Answers a statement that only `classify` has recognized, such as one after a lone `;`.
    pub(super) async fn answer(&mut self, command: &mut Command, own: Own) -> Result<(), Stopped> {
        let request = match own {
            Own::Set(options) => {
                self.reads.set(&options, &self.shared.fleet)?;
                self.send_ok(command);
                return Ok(());
            }
            Own::Kill { query, id } => {
                return self.kill(command, id.into(), KillMode { query, soft: false }).await;
            }
            Own::Timestamp => Request::Timestamp,
            Own::Status => Request::Status,
        };
        Box::pin(self.answer_request(command, request, &[], Protocol::Text)).await
    }

    pub(super) async fn answer_request(
        &mut self,
        command: &mut Command,
        request: Request,
        parameters: &[Value],
        protocol: Protocol,
    ) -> Result<(), Stopped> {
        let rows = match &request {
            Request::Timestamp => vec![vec![self.token().await?]],
            Request::GlobalTimestamp => vec![vec![self.global_token().await?]],
            Request::Status => self.status_rows().await,
            Request::Set(set) => return self.set_own(command, set, parameters).await,
            Request::Kill(mode, id) => {
                let id = id.bind(parameters).ok_or(Error::ReadOptions(BadReadOptions::Kill))?;
                return self.kill_expression(command, &id, *mode).await;
            }
            Request::KillAtSource(sql) => {
                let sql = sql.bind(parameters).ok_or(Error::ReadOptions(BadReadOptions::Kill))?;
                return self.run_at_source(&sql).await;
            }
        };
        let login_options = &self.client.login_options;
        let packets = table::table(columns(&request), &rows, protocol, self.status, login_options);
        self.send_packets(command, &packets);
        Ok(())
    }

    /// As at a server, a SET that fails changes none of its variables.
    async fn set_own(
        &mut self,
        command: &Command,
        set: &Assignments,
        parameters: &[Value],
    ) -> Result<(), Stopped> {
        let options = set.bind(parameters).map_err(Error::ReadOptions)?;
        if let Some(text) = &options.after {
            self.shared.fleet.entry(text)?;
        }
        self.reads.limit_given(&self.shared.fleet).await;
        let Some(sql) = &set.for_server else {
            self.reads.set(&options, &self.shared.fleet)?;
            self.send_ok(command);
            return Ok(());
        };
        let mut rest = Command::of(&query(sql, self.client.has_attributes()));
        self.client.failed = false;
        self.query_boxed(&mut rest).await?;
        if !self.client.failed {
            // The client has its OK, and the token was checked above.
            drop(self.reads.set(&options, &self.shared.fleet));
        }
        Ok(())
    }

    /// The named type ends the recursion through [`Session::answer`].
    fn query_boxed<'a>(
        &'a mut self,
        command: &'a mut Command,
    ) -> Pin<Box<dyn Future<Output = Result<(), Stopped>> + Send + 'a>> {
        Box::pin(self.query(command))
    }

    /// Runs a statement without a result set in the place of the client's.
    pub(super) async fn run_at_source(&mut self, sql: &[u8]) -> Result<(), Stopped> {
        let mut command = Command::of(&query(sql, self.client.has_attributes()));
        Box::pin(self.route_to_source(&mut command, &CommandContext::new(Expected::Results)))
            .await
            .map(drop)
    }

    /// While a released source's writes cannot reach the log, no token will come.
    fn token_deadline(&self) -> Instant {
        if self.shared.fleet.log_is_stalled() {
            Instant::now()
        } else {
            self.deadline(&ReadOptions::default())
        }
    }

    async fn global_token(&mut self) -> Result<String, Error> {
        let (fleet, deadline) = (self.shared.fleet.clone(), self.token_deadline());
        let deadline = deadline.min(Instant::now() + GLOBAL_TOKEN_WITHIN);
        let token = self.interruptible().wait(fleet.latest(deadline)).await??;
        Ok(token.map(|token| token.to_string()).unwrap_or_default())
    }

    async fn token(&mut self) -> Result<String, Error> {
        let (fleet, deadline) = (self.shared.fleet.clone(), self.token_deadline());
        self.reads.limit_given(&fleet).await;
        let token = self.interruptible().wait(self.reads.token(&fleet, deadline)).await??;
        Ok(token.map(|token| token.to_string()).unwrap_or_default())
    }

    /// The rows of `SHOW PLIMSOLL STATUS`.
    async fn status_rows(&mut self) -> Vec<Vec<String>> {
        let source = match self.shared.fleet.source() {
            Ok(target) => target.name.to_string(),
            Err(error) => error.to_string(),
        };
        let at = |target: &crate::fleet::Target| target.name.to_string();
        let connected: Vec<String> = self.backends.iter().map(|b| at(&b.target)).collect();
        let token = self.token().await.unwrap_or_else(|error| error.to_string());
        let rows = [
            ("router_version", env!("CARGO_PKG_VERSION").to_owned()),
            ("connection_id", self.client.id.to_string()),
            ("user", self.client.user.name.clone()),
            ("consistency", self.reads.level().to_string()),
            ("timestamp", token),
            ("source", source),
            ("last_statement_at", self.last.as_ref().map(at).unwrap_or_default()),
            ("connected_to", connected.join(", ")),
            ("reads_at_source_only", if self.facts.pinned { "YES" } else { "NO" }.to_owned()),
        ];
        rows.map(|(name, value)| vec![name.to_owned(), value]).to_vec()
    }

    pub(super) fn send_packets(&mut self, command: &Command, packets: &[BytesMut]) {
        let mut sequence = command.sequence;
        for packet in packets {
            sequence = sequence.wrapping_add(1);
            self.client.pipe.put_packet(sequence, packet);
        }
    }

    /// `COM_PROCESS_KILL`. The id follows the command byte.
    pub(super) async fn process_kill(&mut self, command: &mut Command) -> Result<(), Stopped> {
        let id = command.payload().get(1..5).and_then(|id| <[u8; 4]>::try_from(id).ok());
        let id = id.ok_or(Error::Malformed { what: "COM_PROCESS_KILL" })?;
        self.kill(command, u32::from_le_bytes(id).into(), KillMode::default()).await
    }

    /// `COM_RESET_CONNECTION`: a pool hands the connection on.
    pub(super) async fn reset(&mut self, command: &Command) -> Result<(), Stopped> {
        let status = self.shared.profile().await?.status;
        self.state.reset();
        self.reset_session_state(status);
        self.take_defaults(CACHED_FOR).await;
        let mut kept = Vec::new();
        for mut backend in std::mem::take(&mut self.backends) {
            let markers =
                Some((self.client.ids.markers_for(&backend), self.client.user.name.as_str()));
            let reset = backend.reset_and_mark(markers, self.client.has_attributes()).await;
            if let Ok(mut outcome) = reset
                && self.apply_defaults(&mut backend, &mut outcome).await.is_ok()
            {
                self.note_variables(&outcome);
                kept.push(backend);
            }
        }
        self.backends = kept;
        self.reads.limit_given(&self.shared.fleet).await;
        self.send_ok(command);
        Ok(())
    }

    fn reset_session_state(&mut self, status: Status) {
        self.status = status;
        (self.source_connection, self.last) = (None, None);
        self.held.clear();
        self.last_insert_id = None;
        let facts = Facts::new(self.facts.flavor);
        let (sql_mode, charset) = (self.facts.sql_mode, self.facts.charset);
        let (local_database, autocommit) = (self.facts.local_database, status.autocommit());
        self.facts = Facts { sql_mode, charset, local_database, autocommit, ..facts };
        self.statements.clear();
        self.next_at_source = false;
        self.read_only.reset();
        self.reads.reset(self.shared.default_level(&self.client.user.name));
        self.client.reset_wants();
        self.client.guard = Guard::default();
    }

    /// `COM_CHANGE_USER`: a new login on an existing connection.
    pub(super) async fn change_user(&mut self, command: &mut Command) -> Result<(), Stopped> {
        let shared = self.shared.clone();
        let profile = shared.profile().await?;
        let attempt = LoginAttempt {
            profile: &profile,
            shared: &shared,
            id: self.client.id,
            from: self.client.from,
        };
        let payload = command.payload().get(1..).unwrap_or_default().to_vec();
        let (before, nonce) = (self.client.login_options.clone(), self.client.nonce);
        let mut authenticated =
            match attempt.change(&mut self.client.pipe, &payload, &before, nonce).await {
                Ok(authenticated) => authenticated,
                Err(Refused::Gone(_)) => return Err(Stopped::Gone),
                Err(Refused::WithError(sequence, error)) => {
                    return Err(Stopped::WithError(error, Some(sequence)));
                }
            };
        let sequence = authenticated.sequence.wrapping_add(1);
        let message = authenticated.message.clone();
        self.backends.clear();
        self.state.change_user(authenticated.login_options.database.clone());
        if profile.is_mariadb() {
            // MariaDB adds IGNORE_SPACE to sql_mode only at the first login.
            authenticated.login_options.capabilities.remove(CapabilityFlags::CLIENT_IGNORE_SPACE);
        }
        self.client.change(authenticated);
        shared.sessions.is(self.client.id, &self.client.user.name);
        self.reset_session_state(profile.status);
        self.reads.limit_given(&shared.fleet).await;
        self.facts = profile.facts(&self.client.login_options);
        self.take_defaults(Duration::ZERO).await;
        let packet = table::logged_in(self.status, &message, &self.client.login_options);
        self.client.pipe.put_packet(sequence, &packet);
        Ok(())
    }
}
