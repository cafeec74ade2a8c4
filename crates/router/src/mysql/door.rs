//! The front door: a client's login, as a server of the cluster would take it.
//!
//! The passwords of `router.users` come from the configuration, so a proof is checked at once, as a server does with
//! an account in its cache. Under TLS, a wrong proof is followed by a request for the password. Other names go to
//! `server_account`.

mod server_account;

use std::io;
use std::net::IpAddr;

use bytes::BytesMut;
use mysql_common::auth::plugins::caching_sha2_password::scramble_sha256;
use mysql_common::auth::plugins::mysql_native_password::scramble_native;
use mysql_common::constants::{CapabilityFlags, StatusFlags};
use mysql_common::io::ParseBuf;
use mysql_common::packets::{AuthSwitchRequest, HandshakePacket, HandshakeResponse};
use mysql_common::proto::MySerialize;
use plimsoll_mysql::binlog::reader::Reader;
use plimsoll_mysql::protocol::login::{Manner, sha1};
use plimsoll_node::config::PasswordSha1;
use rand::RngExt;
use ring::{digest, hmac};

use super::Shared;
use super::error::Error;
use super::face::{Face, NATIVE, SHA2};
use super::pipe::Pipe;
use super::users::{Credential, User};

/// A client's program may say much of itself, and nothing else here is long.
const LOGIN_PACKET_MAX: usize = 64 << 10;
pub const NONCE: usize = 20;
/// An SSL request is a response that ends before the user's name.
const SSL_REQUEST: usize = 32;
const ASK_IN_FULL: u8 = 4;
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
        let nonce = nonce();
        let mut offered = self.face.capabilities();
        offered.set(CapabilityFlags::CLIENT_SSL, self.shared.tls.is_some());
        pipe.put_packet(0, &self.greeting(&nonce, offered, status));
        pipe.flush().await?;
        let (mut sequence, mut packet) = self.packet(pipe).await?;
        if packet.len() == SSL_REQUEST && flags(&packet).contains(CapabilityFlags::CLIENT_SSL) {
            let Some(tls) = &self.shared.tls else {
                let what = "the client requested TLS, which is not configured on the router";
                return Err(told(sequence, Error::Handshake { what }));
            };
            pipe.secure(&tls.acceptor).await?;
            (sequence, packet) = self.packet(pipe).await?;
        }
        let response = read_login(&packet).map_err(|error| told(sequence, error))?;
        let capabilities = response.capabilities() & offered;
        if !capabilities.contains(NEEDED) {
            let what = "the client uses a protocol older than MySQL 4.1";
            return Err(told(sequence, Error::Handshake { what }));
        }
        let mut trial = Trial { pipe, sequence, plugin: self.face.plugin().to_vec(), nonce };
        let named = response.auth_plugin().map(|plugin| plugin.as_bytes().to_vec());
        let proof = (named.as_deref().unwrap_or(NATIVE) == trial.plugin)
            .then(|| response.scramble_buf().to_vec());
        let user = self.check(&mut trial, response.user(), named.as_deref(), proof).await?;
        let manner = Manner {
            capabilities,
            mariadb_capabilities: response.mariadb_ext_capabilities()
                & self.face.mariadb_capabilities(),
            collation: response.collation(),
            database: response.db_name().filter(|name| !name.is_empty()).map(<[u8]>::to_vec),
            attributes: response.connect_attributes(),
        };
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
        let plugin = self.face.plugin().to_vec();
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
        let password = match user.credential() {
            Credential::Password(text) if text.reveal().is_empty() => None,
            Credential::Password(text) => Some(PasswordSha1(sha1(text.reveal().as_bytes()))),
            Credential::Sha1(known) => Some(known),
        };
        let tls =
            self.shared.tls.as_ref().filter(|_| trial.pipe.is_secure() && trial.plugin == NATIVE);
        let proof = tls.zip(password).map(|(tls, password)| tls.proof(password, &trial.nonce));
        let message = proof.unwrap_or_default();
        Guest { user, manner, sequence: trial.sequence, nonce: trial.nonce, message }
    }

    async fn packet(&self, pipe: &mut Pipe) -> Result<(u8, BytesMut), Refused> {
        let packet = pipe.one(LOGIN_PACKET_MAX).await?;
        packet.ok_or_else(|| {
            told(1, Error::Handshake { what: "the login packet exceeds the limit of 64 KiB" })
        })
    }

    fn greeting(
        &self,
        nonce: &[u8; NONCE],
        offered: CapabilityFlags,
        status: StatusFlags,
    ) -> Vec<u8> {
        let (start, end) = nonce.split_first_chunk::<8>().expect("a nonce is longer");
        let greeting = HandshakePacket::new(
            10,
            self.face.version().as_bytes(),
            self.id,
            *start,
            Some([end, &[0]].concat()),
            offered,
            self.face.collation(),
            status,
            Some(self.face.plugin()),
        );
        let greeting = greeting.with_mariadb_ext_capabilities(self.face.mariadb_capabilities());
        let mut payload = Vec::new();
        greeting.serialize(&mut payload);
        payload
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
            return Ok(user.clone());
        }
        Err(told(trial.sequence, self.denied(&String::from_utf8_lossy(name), !proof.is_empty())))
    }

    fn denied(&self, user: &str, password: bool) -> Error {
        Error::Denied { user: user.to_owned(), host: self.from.to_string(), password }
    }
}

/// What a session cannot do without.
const NEEDED: CapabilityFlags =
    CapabilityFlags::CLIENT_PROTOCOL_41.union(CapabilityFlags::CLIENT_SECURE_CONNECTION);

fn told(after: u8, error: Error) -> Refused {
    Refused::Told(after.wrapping_add(1), error)
}

/// Of a response or an SSL request.
fn flags(packet: &[u8]) -> CapabilityFlags {
    let bits = packet.first_chunk::<4>().map_or(0, |bytes| u32::from_le_bytes(*bytes));
    CapabilityFlags::from_bits_truncate(bits)
}

/// Printable, so that no client takes it for a text that ends early.
fn nonce() -> [u8; NONCE] {
    let mut random = rand::rng();
    std::array::from_fn(|_| random.random_range(b'%'..=b'~'))
}

/// The exchange of proofs.
struct Trial<'a> {
    pipe: &'a mut Pipe,
    /// Of the last packet, whoever sent it.
    sequence: u8,
    plugin: Vec<u8>,
    nonce: [u8; NONCE],
}

impl Trial<'_> {
    /// Asks for a proof by [`Trial::plugin`].
    async fn switch(&mut self) -> Result<Vec<u8>, Refused> {
        let data = [&self.nonce[..], &[0]].concat();
        let mut payload = Vec::new();
        AuthSwitchRequest::new(&self.plugin[..], data).serialize(&mut payload);
        self.ask(&payload).await
    }

    async fn ask(&mut self, payload: &[u8]) -> Result<Vec<u8>, Refused> {
        self.pipe.put_packet(self.sequence.wrapping_add(1), payload);
        self.pipe.flush().await?;
        let answer = self.pipe.one(LOGIN_PACKET_MAX).await?;
        let (sequence, packet) = answer.ok_or_else(|| {
            told(self.sequence, Error::Handshake { what: "no authentication response" })
        })?;
        self.sequence = sequence;
        Ok(packet.to_vec())
    }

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

/// A client's answer to the greeting.
///
/// # Errors
/// It is none.
pub fn read_login(packet: &[u8]) -> Result<HandshakeResponse<'_>, Error> {
    ParseBuf(packet).parse(()).map_err(|_| Error::Handshake { what: "invalid login packet" })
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
