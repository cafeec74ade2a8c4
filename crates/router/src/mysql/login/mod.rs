//! Authenticates a client, as a server of the cluster would.
//!
//! The passwords of `router.users` come from the configuration, so a proof is checked at once, as a server does with
//! an account in its cache. Under TLS, a wrong proof is followed by a request for the password. Other names go to
//! `server_account`.

mod server_account;

use std::io;
use std::net::IpAddr;

use mysql_common::constants::StatusFlags;
use plimsoll_mysql::binlog::reader::Reader;
use plimsoll_mysql::protocol::login::LoginOptions;
use plimsoll_mysql::protocol::server::compressed::Compression;
use plimsoll_mysql::protocol::server::handshake::{
    AuthExchange, Failure, Hello, NATIVE, NONCE, Offer, SHA2, greet, usual_plugin,
};
use plimsoll_mysql::protocol::server::pipe::Pipe;
use plimsoll_node::explain::Code;

use super::accounts::users::User;
use super::error::Error;
use super::greeting::ServerProfile;
use super::shared::Shared;

/// Why a login failed.
#[derive(Debug)]
pub enum Refused {
    /// The connection is gone.
    Gone(io::Error),
    /// Send this error to the client, with this sequence number.
    WithError(u8, Error),
}

impl From<Failure> for Refused {
    fn from(failure: Failure) -> Refused {
        match failure {
            Failure::Gone(error) => Refused::Gone(error),
            Failure::Invalid(sequence, what) => {
                Refused::WithError(sequence, Error::Handshake { what })
            }
        }
    }
}

/// An authenticated client, and the options for its server connections.
#[derive(Debug, Clone)]
pub struct Authenticated {
    pub user: User,
    pub login_options: LoginOptions,
    /// The sequence number of the last packet. The OK has the next.
    pub sequence: u8,
    /// The scramble of this connection.
    pub nonce: [u8; NONCE],
    /// The message of the OK packet.
    pub message: String,
    /// The compression that starts after the OK.
    pub compression: Option<Compression>,
}

pub(super) struct LoginAttempt<'a> {
    pub profile: &'a ServerProfile,
    pub shared: &'a Shared,
    pub id: u32,
    pub from: IpAddr,
}

impl LoginAttempt<'_> {
    /// Sends the greeting and authenticates the client. The caller sends the OK.
    pub async fn admit(
        &self,
        pipe: &mut Pipe,
        status: StatusFlags,
    ) -> Result<Authenticated, Refused> {
        let (server, tls) = (&self.profile.greeting, self.shared.tls.as_ref());
        let (hello, mut auth) = greet(pipe, Offer { server, id: self.id, status, tls }).await?;
        let Hello { user, plugin, proof, manner: login_options, compression } = hello;
        let user = self.check(&mut auth, &user, plugin.as_deref(), proof).await?;
        Ok(Authenticated { compression, ..self.authenticated(user, login_options, &auth) })
    }

    /// Authenticates a `COM_CHANGE_USER`, given its payload after the command byte. A new proof is always requested,
    /// with the login's `nonce`: MariaDB's client library uses no other.
    pub async fn change(
        &self,
        pipe: &mut Pipe,
        payload: &[u8],
        before: &LoginOptions,
        nonce: [u8; NONCE],
    ) -> Result<Authenticated, Refused> {
        let request = read_change(payload).map_err(|error| refuse(0, error))?;
        let plugin = usual_plugin(&self.profile.greeting).to_vec();
        let mut auth = AuthExchange { pipe, sequence: 0, plugin, nonce };
        let user = self.check(&mut auth, request.user, request.plugin, None).await?;
        let login_options = LoginOptions {
            collation: request.collation.unwrap_or(before.collation),
            database: (!request.database.is_empty()).then(|| request.database.to_vec()),
            ..before.clone()
        };
        Ok(self.authenticated(user, login_options, &auth))
    }

    fn authenticated(
        &self,
        user: User,
        login_options: LoginOptions,
        auth: &AuthExchange<'_>,
    ) -> Authenticated {
        let message = auth.certificate_proof(self.shared.tls.as_ref(), &user.credential());
        Authenticated {
            user,
            login_options,
            sequence: auth.sequence,
            nonce: auth.nonce,
            message,
            compression: None,
        }
    }

    /// `proof` is one that was made for the greeting's plugin.
    async fn check(
        &self,
        auth: &mut AuthExchange<'_>,
        name: &[u8],
        named: Option<&[u8]>,
        proof: Option<Vec<u8>>,
    ) -> Result<User, Refused> {
        let user = self.shared.connector.users.find(name);
        if user.is_none()
            && self.shared.config.server_accounts
            && let Ok(name) = std::str::from_utf8(name)
        {
            return Box::pin(self.check_server_account(auth, name, proof)).await;
        }
        let proof = match proof {
            Some(proof) => proof,
            None => {
                if let Some(known) = named.filter(|named| [SHA2, NATIVE].contains(named)) {
                    auth.plugin = known.to_vec();
                }
                auth.switch().await?
            }
        };
        // An unknown name takes the same path as a wrong password.
        let password = user.map(|user| user.password.reveal().as_bytes());
        if auth.holds(&proof, password).await?
            && let Some(user) = user
        {
            return self.check_tls(auth, user).await;
        }
        Err(refuse(auth.sequence, self.denied(&String::from_utf8_lossy(name), !proof.is_empty())))
    }

    /// For one of `router.users`. Any other failure at the servers is left to the session's first command.
    async fn check_tls(&self, auth: &AuthExchange<'_>, user: &User) -> Result<User, Refused> {
        let user = if auth.is_secure() { user.clone() } else { user.without_tls() };
        if user.lacks_tls()
            && self.shared.config.server_tls.is_required()
            && let Err(error) = Box::pin(self.verify(user.clone())).await
            && error.code() == Code::ROUTER_LOGIN
        {
            return Err(refuse(auth.sequence, error));
        }
        Ok(user)
    }

    fn denied(&self, user: &str, password: bool) -> Error {
        Error::Denied { user: user.to_owned(), host: self.from.to_string(), password }
    }
}

fn refuse(after: u8, error: Error) -> Refused {
    Refused::WithError(after.wrapping_add(1), error)
}

/// Parses a `COM_CHANGE_USER` after its command byte.
pub fn read_change(payload: &[u8]) -> Result<Change<'_>, Error> {
    Change::read(payload).map_err(|_| Error::Malformed { what: "COM_CHANGE_USER" })
}

/// A `COM_CHANGE_USER` request.
pub struct Change<'a> {
    user: &'a [u8],
    database: &'a [u8],
    collation: Option<u8>,
    plugin: Option<&'a [u8]>,
}

impl<'a> Change<'a> {
    fn read(payload: &'a [u8]) -> Result<Change<'a>, plimsoll_mysql::binlog::Error> {
        let mut reader = Reader::new(payload, "COM_CHANGE_USER");
        let user = reader.until_nul()?;
        let proof = usize::from(reader.u8()?);
        reader.take(proof)?;
        let database = reader.until_nul()?;
        // The rest is left out by old clients.
        let collation = reader.u16().ok().and_then(|id| u8::try_from(id).ok());
        let plugin = reader.until_nul().ok();
        Ok(Change { user, database, collation, plugin })
    }
}
