//! Logs in to a server, on behalf of a client or for the router's own queries.

use std::time::Duration;

use mysql_common::constants::CapabilityFlags;
use plimsoll_mysql::protocol::Error;
use plimsoll_mysql::protocol::login::{Connection, LoginOptions};
use plimsoll_node::config::{RouterConfig, ServerConfig, TlsMode};
use plimsoll_node::explain::Code;
use tokio::time::timeout;

use super::outcome::Outcome;
use super::{Backend, ConnectionNumber, query};
use crate::fleet::{Fleet, Target};
use crate::mysql::accounts::directory::Directory;
use crate::mysql::accounts::repeats::Repeats;
use crate::mysql::accounts::users::{User, Users};
use crate::mysql::error::{CHECKING_LOGIN, LOGIN_OUTDATED};
use crate::tls_requirement::{self, TlsRequired};

/// A server whose login takes longer counts as unavailable.
pub const LOGIN_WITHIN: Duration = Duration::from_secs(10);

/// What all logins to the servers share.
pub struct Connector {
    pub fleet: Fleet,
    pub users: Users,
    pub directory: Directory,
    repeats: Repeats,
    server_tls: TlsMode,
}

impl Connector {
    pub fn new(config: &RouterConfig, fleet: Fleet) -> Connector {
        let (users, server_tls) = (Users::new(&config.users), config.server_tls.clone());
        let (directory, repeats) = Default::default();
        Connector { fleet, users, directory, repeats, server_tls }
    }
}

/// A login on behalf of a client.
pub struct Login<'a> {
    pub target: &'a Target,
    pub user: &'a User,
    pub login_options: &'a LoginOptions,
    /// Queries have attributes.
    pub attributes: bool,
    /// It is not the client's own attempt, so it must not lock the account.
    pub is_repeated: bool,
}

/// At which step a [`Login`] has failed.
pub enum Refusal {
    Login(Error),
    /// The comparison of the account's TLS requirement with the client's connection.
    Check(Error),
}

impl From<Refusal> for Error {
    fn from((Refusal::Login(error) | Refusal::Check(error)): Refusal) -> Error {
        error
    }
}

impl Backend {
    /// Opens another connection as `user` and sets its session up. The outcome has the variables that the server
    /// reported.
    pub async fn open(
        connector: &Connector,
        target: &Target,
        user: &User,
        login_options: &LoginOptions,
        number: ConnectionNumber,
    ) -> Result<(Backend, Outcome), Error> {
        let tls = &connector.server_tls;
        let mut login_options = login_options.clone();
        login_options.capabilities.remove(CapabilityFlags::CLIENT_SSL);
        login_options.capabilities.insert(CapabilityFlags::CLIENT_SESSION_TRACK);
        let opening = async {
            let attributes =
                login_options.capabilities.contains(CapabilityFlags::CLIENT_QUERY_ATTRIBUTES);
            let login = Login {
                target,
                user,
                login_options: &login_options,
                attributes,
                is_repeated: true,
            };
            let mut backend = match Backend::log_in(connector, login, user.at(target, tls)).await {
                Err(Refusal::Login(Error::Server { code: 1045, .. }))
                    if user.is_server_account() =>
                {
                    let why = "the password or the account has changed since this session began; connect again";
                    return Err(denied(user, LOGIN_OUTDATED, (1045, "28000"), why));
                }
                connected => connected?,
            };
            backend.number = number;
            if let Some(admission) = user.admission()
                && !admission.allows(&backend.account(attributes).await?)
            {
                backend.close().await;
                let why = format!(
                    "{} chooses another account for the router than at the login",
                    target.name
                );
                return Err(denied(user, LOGIN_OUTDATED, (1045, "28000"), &why));
            }
            let outcome = backend.begin(&backend.first(false, attributes), attributes).await?;
            backend.tracks = !outcome.variables.is_empty();
            Ok((backend, outcome))
        };
        match timeout(LOGIN_WITHIN, Box::pin(opening)).await {
            Ok(opened) => opened,
            Err(_) => Err(Error::Closed { during: "logging in" }),
        }
    }

    /// Passes a client's own attempt to log in on to a server, and returns the `user@host` that it chooses.
    pub async fn account_of(
        connector: &Connector,
        target: &Target,
        user: &User,
    ) -> Result<Vec<u8>, Error> {
        let (login_options, tls) = (LoginOptions::default(), &connector.server_tls);
        let is_repeated = !user.is_server_account();
        let login =
            Login { target, user, login_options: &login_options, attributes: false, is_repeated };
        let mut backend = Backend::log_in(connector, login, user.at(target, tls)).await?;
        let account = backend.account(false).await?;
        backend.close().await;
        Ok(account)
    }

    async fn account(&mut self, attributes: bool) -> Result<Vec<u8>, Error> {
        let rows = self.select("SELECT CAST(CURRENT_USER() AS BINARY) LIMIT 1", attributes).await?;
        Ok(rows.value().unwrap_or_default().to_vec())
    }

    /// Logs in on behalf of a client, who gets in only if the server would accept its own use of TLS.
    pub async fn log_in(
        connector: &Connector,
        Login { target, user, login_options, attributes, is_repeated }: Login<'_>,
        mut server: ServerConfig,
    ) -> Result<Backend, Refusal> {
        let Connector { repeats, directory, fleet, .. } = connector;
        loop {
            let connection = match is_repeated {
                true => {
                    Box::pin(repeats.log_in(directory, fleet, target, &server, login_options)).await
                }
                false => Box::pin(Connection::connect(&server, login_options)).await,
            };
            let connection = connection.map_err(Refusal::Login)?;
            let gains_tls = connection.is_encrypted && user.lacks_tls();
            let mut backend = Backend::new(target, connection, login_options);
            if !gains_tls {
                return Ok(backend);
            }
            match backend.tls_requirement(attributes).await {
                Ok(Ok(())) => return Ok(backend),
                // The server judges a login without TLS by itself.
                Ok(Err(TlsRequired::Unknown)) | Err(Error::Server { .. })
                    if !server.tls.is_required() =>
                {
                    backend.close().await;
                    (server.tls, server.pinned_certificate) = (TlsMode::Disabled, None);
                }
                Ok(Err(why)) => {
                    let by_server = why == TlsRequired::ByServer;
                    let number = if by_server { (3159, "HY000") } else { (1045, "28000") };
                    let why = format!("{why}; connect with TLS");
                    backend.close().await;
                    return Err(Refusal::Check(denied(user, CHECKING_LOGIN, number, &why)));
                }
                Err(error) => return Err(Refusal::Check(error)),
            }
        }
    }

    async fn tls_requirement(
        &mut self,
        attributes: bool,
    ) -> Result<Result<(), TlsRequired>, Error> {
        self.send(tls_requirement::QUERIES.map(|sql| query(sql.as_bytes(), attributes)).iter())
            .await?;
        let (setting, account) = (self.rows().await?, self.rows().await?);
        Ok(tls_requirement::check(setting.value(), account.value()))
    }
}

fn denied(user: &User, during: &'static str, (code, state): (u16, &str), why: &str) -> Error {
    let message = format!("Access denied for user '{}': {why} ({})", user.name, Code::ROUTER_LOGIN);
    Error::Server { during, code, state: state.to_owned(), message }
}
