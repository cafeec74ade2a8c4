//! Keeps the router's own logins from locking an account (I30).
//!
//! The router repeats a client's login whenever the session needs another server, and a changed password would make
//! each of those fail. So where the servers count failures, such logins take turns, and one that a server has refused is
//! tried there again only when its agent shows that the password is right.

use std::collections::{HashMap, VecDeque};
use std::sync::{Arc, Mutex};
use std::time::Duration;

use plimsoll_mysql::protocol::Error;
use plimsoll_mysql::protocol::login::{Connection, LoginOptions};
use plimsoll_mysql::protocol::server::handshake::Credential;
use plimsoll_node::cluster::MemberName;
use plimsoll_node::config::ServerConfig;
use plimsoll_node::explain::Code;
use tokio::time::Instant;

use super::directory::Directory;
use crate::fleet::{Fleet, Target};
use crate::mutex::lock;
use crate::mysql::error::CHECKING_LOGIN;

const ACCESS_DENIED: u16 = 1045;
/// While no agent can tell whether a refused password is right.
const RETRY_AFTER: Duration = Duration::from_secs(60);
/// After a successful login, those of a listed user take no turns for this long.
const ACCEPTED_FOR: Duration = Duration::from_secs(1);
/// For each account and server.
const REFUSED_MAX: usize = 16;

/// By member, port and user name. Only accepted and listed names are repeated, which bounds their number.
#[derive(Default)]
pub struct Repeats(Mutex<HashMap<(MemberName, u16, String), Arc<Account>>>);

#[derive(Default)]
struct Account {
    turn: tokio::sync::Mutex<()>,
    accepted_at: Mutex<Option<Instant>>,
    refused: Mutex<VecDeque<(Credential, Instant)>>,
}

impl Repeats {
    /// Logs in for a client that is already authenticated, or for the router itself.
    pub async fn log_in(
        &self,
        directory: &Directory,
        fleet: &Fleet,
        target: &Target,
        login: &ServerConfig,
        login_options: &LoginOptions,
    ) -> Result<Connection, Error> {
        let counts_failures = directory.counts_failures(&login.user);
        if counts_failures == Some(false) {
            return Connection::connect(login, login_options).await;
        }
        let account = lock(&self.0)
            .entry((target.name.clone(), target.port, login.user.clone()))
            .or_default()
            .clone();
        // The accounts of `router.users` are not looked up. Their logins take turns only until one succeeds.
        let takes_turns = || {
            counts_failures.is_some()
                || lock(&account.accepted_at).is_none_or(|at| at.elapsed() >= ACCEPTED_FOR)
        };
        let _turn = if takes_turns() {
            let turn = account.turn.lock().await;
            takes_turns().then_some(turn)
        } else {
            None
        };
        let credential = Credential::of(login);
        let refused_at =
            lock(&account.refused).iter().find(|(one, _)| *one == credential).map(|(_, at)| *at);
        if let Some(at) = refused_at {
            let list = Box::pin(fleet.accounts(&login.user, None, Some(target)))
                .await
                .and_then(|found| found.list);
            let is_safe = list.and_then(|list| Some(list.is_safe_to_try(list.asker?, &credential)));
            if !is_safe.unwrap_or(counts_failures.is_none() || at.elapsed() >= RETRY_AFTER) {
                let message = format!(
                    "Access denied for user '{}': {} has refused this password, and another try could lock the account ({})",
                    login.user,
                    target.name,
                    Code::ROUTER_LOGIN
                );
                return Err(Error::Server {
                    during: CHECKING_LOGIN,
                    code: ACCESS_DENIED,
                    state: "28000".to_owned(),
                    message,
                });
            }
        }
        let connected = Connection::connect(login, login_options).await;
        let is_refused = matches!(connected, Err(Error::Server { code: ACCESS_DENIED, .. }));
        if is_refused || connected.is_ok() {
            *lock(&account.accepted_at) = (!is_refused).then(Instant::now);
            let mut refused = lock(&account.refused);
            refused.retain(|(one, _)| *one != credential);
            refused.extend(is_refused.then(|| (credential, Instant::now())));
            if refused.len() > REFUSED_MAX {
                refused.pop_front();
            }
        }
        connected
    }
}
