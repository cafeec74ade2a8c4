//! The client's side of a session.

use std::net::IpAddr;
use std::sync::Arc;

use mysql_common::constants::CapabilityFlags;
use plimsoll_mysql::protocol::login::LoginOptions;
use plimsoll_mysql::protocol::server::handshake::NONCE;
use plimsoll_mysql::protocol::server::ok::Wants;
use plimsoll_mysql::protocol::server::pipe::Pipe;
use tokio::time::Instant;

use crate::fleet::{Fleet, Target};
use crate::mysql::accounts::users::User;
use crate::mysql::activity::{Activity, Running};
use crate::mysql::backend::Backend;
use crate::mysql::backend::markers::Markers;
use crate::mysql::backend::outcome::Outcome;
use crate::mysql::backend::tracking::EXTRA;
use crate::mysql::login::Authenticated;
use crate::mysql::registry::SessionSlot;

/// A session's client.
pub struct Client {
    pub pipe: Pipe,
    /// The session id that the client got in the greeting.
    pub id: u32,
    pub from: IpAddr,
    pub user: User,
    /// The options for its server connections.
    pub login_options: LoginOptions,
    /// The scramble of its login.
    pub nonce: [u8; NONCE],
    pub wants: Wants,
    /// The variables that the servers report only for the router, beyond those in `wants`.
    pub hidden: Vec<&'static str>,
    pub guard: Guard,
    pub fleet: Fleet,
    /// The last command that was given to a server ended with an error.
    pub failed: bool,
    pub activity: Arc<Activity>,
    /// The ids by which it can be killed.
    pub ids: SessionIds,
}

/// Limits the wait for a token. The write is already committed by then.
const TOKEN_WITHIN: std::time::Duration = std::time::Duration::from_secs(2);

impl Client {
    pub fn new(
        pipe: Pipe,
        slot: &SessionSlot<'_>,
        from: IpAddr,
        authenticated: Authenticated,
        fleet: Fleet,
    ) -> Client {
        let Authenticated { user, login_options, nonce, .. } = authenticated;
        let (id, wants) = (slot.id, Wants::default());
        let (activity, ids) = (slot.activity.clone(), SessionIds::new(id));
        let mut client = Client {
            pipe,
            id,
            from,
            user,
            login_options,
            nonce,
            wants,
            hidden: Vec::new(),
            guard: Guard::default(),
            fleet,
            failed: false,
            activity,
            ids,
        };
        client.reset_wants();
        client
    }

    /// Another user, on the same connection.
    pub fn change(&mut self, authenticated: Authenticated) {
        (self.user, self.login_options) = (authenticated.user, authenticated.login_options);
        self.reset_wants();
    }

    /// Restores the defaults: the client gets only what servers report unasked.
    pub(crate) fn reset_wants(&mut self) {
        let changes =
            self.login_options.capabilities.contains(CapabilityFlags::CLIENT_SESSION_TRACK);
        self.wants = Wants { changes, charset: true, database: true, ..Wants::default() };
        self.hidden = EXTRA.into();
    }

    /// An OK takes the place of EOFs.
    pub fn deprecates_eof(&self) -> bool {
        self.login_options.capabilities.contains(CapabilityFlags::CLIENT_DEPRECATE_EOF)
    }

    /// Query attributes precede its SQL.
    pub fn has_attributes(&self) -> bool {
        self.login_options.capabilities.contains(CapabilityFlags::CLIENT_QUERY_ATTRIBUTES)
    }

    /// The token of the commit that has just returned at `target`, if the client tracks it.
    pub async fn token_of(&self, outcome: &Outcome, target: &Target) -> Option<String> {
        let gtid = outcome.gtid.as_ref().filter(|_| self.wants.changes && self.wants.timestamp)?;
        if self.fleet.log_is_stalled() {
            return None;
        }
        let token = self.fleet.written(gtid, target, Instant::now() + TOKEN_WITHIN).await;
        // The next read that needs the token retries the lookup.
        token.ok().map(|token| token.to_string())
    }
}

/// The ids that a session is known by.
#[derive(Debug)]
pub struct SessionIds {
    /// The greeting's.
    id: u32,
    pub source: Option<Running>,
    pub learned: Option<u32>,
}

impl SessionIds {
    /// For a session that has no connection yet.
    pub fn new(id: u32) -> SessionIds {
        SessionIds { id, source: None, learned: None }
    }

    /// The locks that one of the session's connections is to hold.
    pub fn markers_for(&self, backend: &Backend) -> Markers {
        let thread = backend.greeting.session;
        let is_source = |(at, id): &Running| *id == thread && *at == backend.target;
        let source_thread = self.source.as_ref().is_some_and(is_source).then_some(thread);
        Markers { id: Some(self.id), source_thread, learned: self.learned }
    }
}

/// What the replication guard remembers of a session.
#[derive(Debug, Default)]
pub struct Guard {
    /// See `Edits::InDump`.
    pub in_dump: bool,
    /// The current command calls a procedure that could not be checked.
    pub unchecked: bool,
    /// See `Findings::changes_server`.
    pub changes_server: bool,
    /// `sql_log_bin` was switched off by a command that then failed.
    pub bypassed: bool,
    /// Stored code has failed on MariaDB, which then never reports the variables that it has set.
    pub unreported: bool,
}

impl Guard {
    /// Whether the variables that the server has reported show that writes may have bypassed the binary log.
    /// It reports only the last value, and a procedure may have switched it on again.
    pub fn is_bypassed(&self, reported: &[(String, String)]) -> bool {
        reported
            .iter()
            .any(|(name, value)| name == "sql_log_bin" && (value != "ON" || self.unchecked))
    }
}
