//! The front door: a client's login, as a server of the cluster would take it.
//!
//! The passwords of `router.users` come from the configuration, so a proof is checked at once, as a server does with
//! an account in its cache. Under TLS, a wrong proof is followed by a request for the password. Other names go to
//! `server_account`.

pub mod handshake;
mod server_account;

use std::io;
use std::net::IpAddr;

use mysql_common::auth::plugins::caching_sha2_password::scramble_sha256;
use mysql_common::auth::plugins::mysql_native_password::scramble_native;
use mysql_common::constants::StatusFlags;
use plimsoll_mysql::binlog::reader::Reader;
use plimsoll_mysql::protocol::login::Manner;
use plimsoll_node::explain::Code;
use ring::{digest, hmac};

pub use self::handshake::read_login;
use self::handshake::{ASK_IN_FULL, Hello, Offer, Trial, greet, nonce, usual_plugin};
use super::Shared;
use super::error::Error;
use super::face::{Face, NATIVE, SHA2};
use super::pipe::Pipe;
pub use super::users::Credential;
use super::users::User;

pub const NONCE: usize = 20;
const PROVEN: u8 = 3;

/// Why nobody came in.
#[derive(Debug)]
pub enum Refused {
    /// The connection is gone.
    Gone(io::Error),
    /// It is told, with this sequence number.
    Told(u8, Error),
}

impl From<io::Error> for Refused {
    fn from(error: io::Error) -> Refused {
        Refused::Gone(error)
    }
}

/// Who came in, and how its session is to be at the servers.
#[derive(Debug, Clone)]
pub struct Guest {
    pub user: User,
    pub manner: Manner,
    /// Of the last packet; the OK is the next.
    pub sequence: u8,
    /// The scramble of this connection.
    pub nonce: [u8; NONCE],
    /// The message of the OK packet.
    pub message: String,
}

/// One login.
pub(super) struct Door<'a> {
    pub face: &'a Face,
    pub shared: &'a Shared,
    /// Of the session.
    pub id: u32,
    pub from: IpAddr,
}

impl Door<'_> {
    /// Greets, and checks who it is. The OK is the caller's to give.
    ///
    /// # Errors
    /// [`Refused`].
    pub async fn admit(&self, pipe: &mut Pipe, status: StatusFlags) -> Result<Guest, Refused> {
        let (server, tls) = (&self.face.greeting, self.shared.tls.as_ref());
        let (hello, mut trial) = greet(pipe, Offer { server, id: self.id, status, tls }).await?;
        let Hello { user, plugin, proof, manner } = hello;
        let user = self.check(&mut trial, &user, plugin.as_deref(), proof).await?;
        Ok(self.guest(user, manner, &trial))
    }

    /// Lets somebody else in on a connection that is there: `COM_CHANGE_USER`, whose payload follows the
    /// command. Its proof is always asked for anew, with the login's `nonce`: MariaDB's client library uses no other.
    ///
    /// # Errors
    /// [`Refused`].
    pub async fn change(
        &self,
        pipe: &mut Pipe,
        payload: &[u8],
        before: &Manner,
        nonce: [u8; NONCE],
    ) -> Result<Guest, Refused> {
        let request = read_change(payload).map_err(|error| told(0, error))?;
        let plugin = usual_plugin(&self.face.greeting).to_vec();
        let mut trial = Trial { pipe, sequence: 0, plugin, nonce };
        let user = self.check(&mut trial, request.user, request.plugin, None).await?;
        let manner = Manner {
            collation: request.collation.unwrap_or(before.collation),
            database: (!request.database.is_empty()).then(|| request.database.to_vec()),
            ..before.clone()
        };
        Ok(self.guest(user, manner, &trial))
    }

    fn guest(&self, user: User, manner: Manner, trial: &Trial<'_>) -> Guest {
        let message = trial.certificate_proof(self.shared.tls.as_ref(), &user.credential());
        Guest { user, manner, sequence: trial.sequence, nonce: trial.nonce, message }
    }

    /// `proof` is one that was made for the greeting's plugin.
    async fn check(
        &self,
        trial: &mut Trial<'_>,
        name: &[u8],
        named: Option<&[u8]>,
        proof: Option<Vec<u8>>,
    ) -> Result<User, Refused> {
        let user = self.shared.users.find(name);
        if user.is_none()
            && self.shared.config.server_accounts
            && let Ok(name) = std::str::from_utf8(name)
        {
            return Box::pin(self.check_server_account(trial, name, proof)).await;
        }
        let proof = match proof {
            Some(proof) => proof,
            None => {
                if let Some(known) = named.filter(|named| [SHA2, NATIVE].contains(named)) {
                    trial.plugin = known.to_vec();
                }
                trial.switch().await?
            }
        };
        // A name that does not exist goes the same way as a wrong password.
        let password = user.map(|user| user.password.reveal().as_bytes());
        if trial.holds(&proof, password).await?
            && let Some(user) = user
        {
            return self.check_tls(trial, user).await;
        }
        Err(told(trial.sequence, self.denied(&String::from_utf8_lossy(name), !proof.is_empty())))
    }

    /// For one of `router.users`. Any other failure at the servers is left to the session's first command.
    async fn check_tls(&self, trial: &Trial<'_>, user: &User) -> Result<User, Refused> {
        let user = if trial.is_secure() { user.clone() } else { user.without_tls() };
        if user.gains_tls(&self.shared.config.server_tls)
            && let Err(error) = Box::pin(self.verify(user.clone())).await
            && error.code() == Code::ROUTER_LOGIN
        {
            return Err(told(trial.sequence, error));
        }
        Ok(user)
    }

    fn denied(&self, user: &str, password: bool) -> Error {
        Error::Denied { user: user.to_owned(), host: self.from.to_string(), password }
    }
}

fn told(after: u8, error: Error) -> Refused {
    Refused::Told(after.wrapping_add(1), error)
}

impl Trial<'_> {
    async fn holds(&mut self, proof: &[u8], password: Option<&[u8]>) -> Result<bool, Refused> {
        // Somebody must be compared with, or the time would tell which names there are.
        let against = password.unwrap_or(b"nobody");
        if self.plugin == NATIVE {
            let expected = scramble_native(&self.nonce, against);
            let holds = self.same(proof, expected.as_ref().map(<[u8; 20]>::as_slice));
            return Ok(holds && password.is_some());
        }
        // Nobody has the proof of a random password.
        if self.holds_sha2(proof, password.unwrap_or(&nonce())) {
            return Ok(true);
        }
        if proof.is_empty() {
            return Ok(false);
        }
        if !self.pipe.is_secure() {
            // Its client takes an OK for the answer, and would not read one behind `PROVEN`.
            let holds = self.same(proof, Some(&nonce_first(&self.nonce, against)));
            return Ok(holds && password.is_some());
        }
        let clear = self.ask(&[1, ASK_IN_FULL]).await?;
        let clear = clear.strip_suffix(&[0]).unwrap_or(&clear);
        Ok(self.same(clear, Some(against)) && password.is_some())
    }

    /// The fast path of `caching_sha2_password`, whose success the client is told of.
    fn holds_sha2(&mut self, proof: &[u8], password: &[u8]) -> bool {
        let expected = scramble_sha256(&self.nonce, password);
        let holds = self.same(proof, expected.as_ref().map(<[u8; 32]>::as_slice));
        if holds && !proof.is_empty() {
            self.sequence = self.sequence.wrapping_add(1);
            self.pipe.put_packet(self.sequence, &[1, PROVEN]);
        }
        holds
    }

    /// Compares HMACs, in constant time whatever the lengths are. Nothing proves the empty password.
    fn same(&self, proof: &[u8], expected: Option<&[u8]>) -> bool {
        let key = hmac::Key::new(hmac::HMAC_SHA256, &self.nonce);
        let tag = hmac::sign(&key, expected.unwrap_or_default());
        hmac::verify(&key, proof, tag.as_ref()).is_ok()
    }
}

/// The proof of `caching_sha2_password` as sqlx makes it (0.8): it hashes the nonce before the password's
/// hash, not behind it. A server does not know that, and asks for the password under its RSA key; but nobody
/// can make this one either who does not know the password.
fn nonce_first(nonce: &[u8], password: &[u8]) -> Vec<u8> {
    let hash = |parts: &[&[u8]]| digest::digest(&digest::SHA256, &parts.concat());
    let once = hash(&[password]);
    let twice = hash(&[once.as_ref()]);
    let mask = hash(&[nonce, twice.as_ref()]);
    once.as_ref().iter().zip(mask.as_ref()).map(|(once, mask)| once ^ mask).collect()
}

/// `COM_CHANGE_USER` behind its first byte.
///
/// # Errors
/// It is none.
pub fn read_change(payload: &[u8]) -> Result<Change<'_>, Error> {
    Change::read(payload).map_err(|_| Error::Malformed { what: "COM_CHANGE_USER" })
}

/// A wish to be somebody else.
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
