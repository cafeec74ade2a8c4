//! The client's side of a session.

use std::net::IpAddr;
use std::sync::Arc;

use mysql_common::constants::CapabilityFlags;
use plimsoll_mysql::protocol::login::LoginOptions;
use plimsoll_mysql::protocol::server::handshake::NONCE;
use plimsoll_mysql::protocol::server::ok::Wants;
use plimsoll_mysql::protocol::server::pipe::Pipe;
use tokio::time::Instant;

use super::registry::SessionSlot;
use super::tracking::EXTRA;
use crate::fleet::{Fleet, Target};
use crate::mysql::cancel::{Activity, SessionIds};
use crate::mysql::login::Authenticated;
use crate::mysql::login::users::User;
use crate::mysql::routing::exchange::Outcome;
use crate::mysql::routing::replication::Guard;

/// A session's client.
pub struct Client {
    pub pipe: Pipe,
    /// The session id that the client got in the greeting.
    pub id: u32,
    pub from: IpAddr,
    pub user: User,
    /// The options for its server connections.
    pub manner: LoginOptions,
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
        let Authenticated { user, manner, nonce, .. } = authenticated;
        let (id, wants) = (slot.id, Wants::default());
        let (activity, ids) = (slot.activity.clone(), SessionIds::new(id));
        let mut client = Client {
            pipe,
            id,
            from,
            user,
            manner,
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
        (self.user, self.manner) = (authenticated.user, authenticated.manner);
        self.reset_wants();
    }

    /// Restores the defaults: the client gets only what servers report unasked.
    pub(crate) fn reset_wants(&mut self) {
        let changes = self.manner.capabilities.contains(CapabilityFlags::CLIENT_SESSION_TRACK);
        self.wants = Wants { changes, charset: true, database: true, ..Wants::default() };
        self.hidden = EXTRA.into();
    }

    /// An OK takes the place of EOFs.
    pub fn deprecates_eof(&self) -> bool {
        self.manner.capabilities.contains(CapabilityFlags::CLIENT_DEPRECATE_EOF)
    }

    /// Query attributes precede its SQL.
    pub fn has_attributes(&self) -> bool {
        self.manner.capabilities.contains(CapabilityFlags::CLIENT_QUERY_ATTRIBUTES)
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
