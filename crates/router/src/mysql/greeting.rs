//! The server identity that the router presents to clients, taken from a server's greeting.

use std::time::Duration;

use mysql_common::collations::{Collation, CollationId};
use mysql_common::constants::StatusFlags;
use plimsoll_mysql::protocol;
use plimsoll_mysql::protocol::login::{Connection, Greeting, LoginOptions};
use plimsoll_mysql::protocol::server::ok::Status;
use plimsoll_mysql::server::Flavor;
use plimsoll_node::cluster::causes;
use plimsoll_node::explain::Code;
use tokio::time::{Instant, timeout};

use super::accounts::users::User;
use super::backend::open::Connector;
use super::backend::{Backend, ConnectionNumber};
use super::catalog::Catalogs;
use super::error::Error;
use crate::fleet::{Need, Seen, Target};
use crate::statement::{Facts, is_local};

/// A server's greeting, as the router repeats it.
#[derive(Debug)]
pub struct ServerProfile {
    pub greeting: Greeting,
    /// A new session's `sql_mode`.
    sql_mode: String,
    pub status: Status,
    /// One of `router.users` who can log in there.
    user: Option<User>,
}

/// A client's login waits for this lookup.
const LEARN_WITHIN: Duration = Duration::from_secs(5);

/// Reads the greeting of the source, or of any server if there is no source.
///
/// # Errors
/// No server answers, or accepts any of the router's users.
pub async fn learn(
    connector: &Connector,
    source: Option<Target>,
    server_accounts: bool,
) -> Result<(Target, ServerProfile), Error> {
    let deadline = Instant::now() + LEARN_WITHIN;
    let target = match source {
        Some(source) => source,
        None => connector.fleet.reader(Need::Any, &Seen::default(), deadline).await?.target.clone(),
    };
    let login_options = LoginOptions::default();
    let mut failed = None;
    for user in connector.users.listed() {
        match Backend::open(connector, &target, user, &login_options, ConnectionNumber(0)).await {
            Ok((backend, outcome)) => {
                let mode = outcome.variables.into_iter().find(|(name, _)| name == "sql_mode");
                let sql_mode = mode.map(|(_, value)| value).unwrap_or_default();
                let status = outcome.status.unwrap_or(Status::FRESH).lasting();
                return Ok((
                    target,
                    ServerProfile {
                        greeting: backend.greeting,
                        sql_mode,
                        status,
                        user: Some(user.clone()),
                    },
                ));
            }
            Err(error) => {
                tracing::warn!(
                    code = %Code::ROUTER_SERVER,
                    server = %target.name,
                    user = user.server_user,
                    error = causes(&error),
                    "a router user cannot log in to a server"
                );
                failed = Some(error);
            }
        }
    }
    let late = protocol::Error::Closed { during: "logging in" };
    let greeting = match failed {
        Some(error) if !server_accounts => Err(error),
        _ => timeout(LEARN_WITHIN, Connection::greeting_of(&target.host, target.port))
            .await
            .unwrap_or(Err(late)),
    };
    let greeting =
        greeting.map_err(|source| Error::Server { server: target.name.to_string(), source })?;
    // A session gets its `sql_mode` with its account's defaults.
    let status = Status(greeting.status).lasting();
    Ok((target, ServerProfile { greeting, sql_mode: String::new(), status, user: None }))
}

impl ServerProfile {
    /// The source's global settings, for a greeting. Drivers set autocommit only if this differs from what they want.
    pub async fn greeting_status(&self, connector: &Connector, catalogs: &Catalogs) -> StatusFlags {
        let defaults = match self.user.clone().or_else(|| connector.users.last_accepted()) {
            Some(user) => catalogs.of(&user).defaults(connector, &user, Duration::ZERO).await,
            None => None,
        };
        let Some(defaults) = defaults else {
            return StatusFlags::from_bits_truncate(self.status.0);
        };
        let global = |name| defaults.global.get(name).unwrap_or_default();
        let mut status = StatusFlags::empty();
        status.set(
            StatusFlags::SERVER_STATUS_AUTOCOMMIT,
            !["0", "OFF"].contains(&global("autocommit")),
        );
        let no_escapes = global("sql_mode").contains("NO_BACKSLASH_ESCAPES");
        status.set(StatusFlags::SERVER_STATUS_NO_BACKSLASH_ESCAPES, no_escapes);
        status
    }

    /// The facts needed to parse a new session's SQL.
    pub fn facts(&self, login_options: &LoginOptions) -> Facts {
        let mut facts = Facts::new(if self.is_mariadb() { Flavor::Mariadb } else { Flavor::Mysql });
        facts.note_variable("sql_mode", &self.sql_mode);
        facts.autocommit = self.status.autocommit();
        let collation = Collation::resolve(CollationId::from(u16::from(login_options.collation)));
        facts.note_variable("character_set_client", collation.charset());
        facts.local_database = login_options.database.as_deref().is_some_and(is_local);
        facts
    }

    pub fn is_mariadb(&self) -> bool {
        self.greeting.is_mariadb()
    }
}
