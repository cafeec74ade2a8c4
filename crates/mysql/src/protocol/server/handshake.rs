//! The server's side of the connection phase, for the router and for an agent's binlog port: the greeting, TLS, and
//! obtaining a credential with which the login can be repeated at a real server.

use bytes::BytesMut;
use mysql_common::constants::{CapabilityFlags, MariadbCapabilities, StatusFlags};
use mysql_common::io::ParseBuf;
use mysql_common::packets::{AuthSwitchRequest, HandshakePacket, HandshakeResponse};
use mysql_common::proto::MySerialize;
use plimsoll_node::config::{PasswordSha1, Secret, ServerConfig};
use rand::RngExt;

use super::compressed::Compression;
use super::pipe::Pipe;
use super::rsa_key::LazyRsaKey;
use super::tls::Tls;
use crate::protocol::login::{Greeting, LoginOptions, native_mask, sha1};

/// Connection attributes may be long. Nothing else in a login is.
const LOGIN_PACKET_MAX: usize = 64 << 10;
/// An SSL request is a response that ends before the user's name.
const SSL_REQUEST: usize = 32;
pub(crate) const ASK_IN_FULL: u8 = 4;
const PUBLIC_KEY_REQUEST: [u8; 1] = [2];
const NEEDED: CapabilityFlags =
    CapabilityFlags::CLIENT_PROTOCOL_41.union(CapabilityFlags::CLIENT_SECURE_CONNECTION);

pub const NONCE: usize = 20;
/// What MySQL's clients expect of a server.
pub const SHA2: &[u8] = b"caching_sha2_password";
/// What MariaDB's clients expect.
pub const NATIVE: &[u8] = b"mysql_native_password";

/// The capabilities that a client may request. Those that only change the packet format are left to the server.
/// Expired passwords, multi-factor authentication and results without metadata are not supported.
const RELAYED: CapabilityFlags = CapabilityFlags::CLIENT_LONG_PASSWORD
    .union(CapabilityFlags::CLIENT_FOUND_ROWS)
    .union(CapabilityFlags::CLIENT_LONG_FLAG)
    .union(CapabilityFlags::CLIENT_CONNECT_WITH_DB)
    .union(CapabilityFlags::CLIENT_NO_SCHEMA)
    .union(CapabilityFlags::CLIENT_ODBC)
    .union(CapabilityFlags::CLIENT_LOCAL_FILES)
    .union(CapabilityFlags::CLIENT_IGNORE_SPACE)
    .union(CapabilityFlags::CLIENT_PROTOCOL_41)
    .union(CapabilityFlags::CLIENT_INTERACTIVE)
    .union(CapabilityFlags::CLIENT_IGNORE_SIGPIPE)
    .union(CapabilityFlags::CLIENT_TRANSACTIONS)
    .union(CapabilityFlags::CLIENT_SECURE_CONNECTION)
    .union(CapabilityFlags::CLIENT_MULTI_STATEMENTS)
    .union(CapabilityFlags::CLIENT_MULTI_RESULTS)
    .union(CapabilityFlags::CLIENT_PS_MULTI_RESULTS)
    .union(CapabilityFlags::CLIENT_PLUGIN_AUTH)
    .union(CapabilityFlags::CLIENT_CONNECT_ATTRS)
    .union(CapabilityFlags::CLIENT_PLUGIN_AUTH_LENENC_CLIENT_DATA)
    .union(CapabilityFlags::CLIENT_SESSION_TRACK)
    .union(CapabilityFlags::CLIENT_DEPRECATE_EOF)
    .union(CapabilityFlags::CLIENT_QUERY_ATTRIBUTES);

/// The same for MariaDB's extended capabilities. Metadata caching is excluded, because a client's cached metadata may
/// come from another server.
const RELAYED_MARIADB: MariadbCapabilities =
    MariadbCapabilities::MARIADB_CLIENT_STMT_BULK_OPERATIONS
        .union(MariadbCapabilities::MARIADB_CLIENT_EXTENDED_METADATA);

/// The credential that a client has presented for an account on the servers.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum Credential {
    Password(Secret),
    Sha1(PasswordSha1),
}

impl Credential {
    /// That of a login at a server.
    pub fn of(login: &ServerConfig) -> Credential {
        login
            .password_sha1
            .map_or_else(|| Credential::Password(login.password.clone()), Credential::Sha1)
    }
}

/// Why a login has ended before any account was checked.
#[derive(Debug, thiserror::Error)]
pub enum Failure {
    #[error(transparent)]
    Gone(#[from] std::io::Error),
    /// An error to send to the client, in a packet with this sequence number.
    #[error("{1}")]
    Invalid(u8, &'static str),
}

fn invalid(after: u8, what: &'static str) -> Failure {
    Failure::Invalid(after.wrapping_add(1), what)
}

/// The content of our greeting.
pub struct Offer<'a> {
    /// The greeting of the server that will run the session's SQL.
    pub server: &'a Greeting,
    /// The connection id.
    pub id: u32,
    pub status: StatusFlags,
    pub tls: Option<&'a Tls>,
}

/// A client's answer to the greeting.
pub struct Hello {
    pub user: Vec<u8>,
    /// The authentication plugin that it names.
    pub plugin: Option<Vec<u8>>,
    /// Present if it was made for the greeting's plugin.
    pub proof: Option<Vec<u8>>,
    pub manner: LoginOptions,
    /// It begins after the login's OK, and is not passed on to a server.
    pub compression: Option<Compression>,
}

/// Sends the greeting, starts TLS if the client asks for it, and reads the client's answer.
pub async fn greet<'a>(
    pipe: &'a mut Pipe,
    offer: Offer<'_>,
) -> Result<(Hello, AuthExchange<'a>), Failure> {
    let (nonce, plugin) = (nonce(), usual_plugin(offer.server));
    let mut offered = offer.server.capabilities & (RELAYED | Compression::FLAGS);
    offered.set(CapabilityFlags::CLIENT_SSL, offer.tls.is_some());
    let mariadb = offer.server.mariadb_capabilities & RELAYED_MARIADB;
    let (start, end) = nonce.split_first_chunk::<8>().expect("a nonce is longer");
    let greeting = HandshakePacket::new(
        10,
        offer.server.version_as_sent().as_bytes(),
        offer.id,
        *start,
        Some([end, &[0]].concat()),
        offered,
        offer.server.collation,
        offer.status,
        Some(plugin),
    );
    let mut payload = Vec::new();
    greeting.with_mariadb_ext_capabilities(mariadb).serialize(&mut payload);
    pipe.put_packet(0, &payload);
    pipe.flush().await?;
    let (mut sequence, mut packet) = login_packet(pipe).await?;
    if packet.len() == SSL_REQUEST && flags(&packet).contains(CapabilityFlags::CLIENT_SSL) {
        let Some(tls) = offer.tls else {
            let what = "the client requested TLS, which is not configured on the router";
            return Err(invalid(sequence, what));
        };
        pipe.secure(&tls.acceptor).await?;
        (sequence, packet) = login_packet(pipe).await?;
    }
    let response = read_login(&packet).ok_or(invalid(sequence, "invalid login packet"))?;
    let capabilities = response.capabilities() & offered;
    if !capabilities.contains(NEEDED) {
        let what = "the client uses a protocol older than MySQL 4.1";
        return Err(invalid(sequence, what));
    }
    let compression = Compression::of(capabilities);
    if compression.is_none() && response.capabilities().contains(CapabilityFlags::CLIENT_COMPRESS) {
        return Err(invalid(
            sequence,
            "the client requested compression, which the server does not offer",
        ));
    }
    let named = response.auth_plugin().map(|plugin| plugin.as_bytes().to_vec());
    let hello = Hello {
        user: response.user().to_vec(),
        proof: (named.as_deref().unwrap_or(NATIVE) == plugin)
            .then(|| response.scramble_buf().to_vec()),
        plugin: named,
        compression,
        manner: LoginOptions {
            capabilities: capabilities - Compression::FLAGS,
            mariadb_capabilities: response.mariadb_ext_capabilities() & mariadb,
            collation: response.collation(),
            database: response.db_name().filter(|name| !name.is_empty()).map(<[u8]>::to_vec),
            attributes: response.connect_attributes(),
        },
    };
    Ok((hello, AuthExchange { pipe, sequence, plugin: plugin.to_vec(), nonce }))
}

async fn login_packet(pipe: &mut Pipe) -> Result<(u8, BytesMut), Failure> {
    let what = "the login packet exceeds the limit of 64 KiB";
    pipe.one(LOGIN_PACKET_MAX).await?.ok_or_else(|| invalid(1, what))
}

/// Parses a client's answer to the greeting.
pub fn read_login(packet: &[u8]) -> Option<HandshakeResponse<'_>> {
    ParseBuf(packet).parse(()).ok()
}

/// Of a response or an SSL request.
fn flags(packet: &[u8]) -> CapabilityFlags {
    let bits = packet.first_chunk::<4>().map_or(0, |bytes| u32::from_le_bytes(*bytes));
    CapabilityFlags::from_bits_truncate(bits)
}

/// Printable, because some clients read it as a string.
pub fn nonce() -> [u8; NONCE] {
    let mut random = rand::rng();
    std::array::from_fn(|_| random.random_range(b'%'..=b'~'))
}

/// The plugin that this flavor's clients expect.
pub fn usual_plugin(server: &Greeting) -> &'static [u8] {
    if server.is_mariadb() { NATIVE } else { SHA2 }
}

/// The authentication exchange.
pub struct AuthExchange<'a> {
    pub pipe: &'a mut Pipe,
    /// The sequence number of the last packet in either direction.
    pub sequence: u8,
    pub plugin: Vec<u8>,
    pub nonce: [u8; NONCE],
}

impl AuthExchange<'_> {
    pub fn is_secure(&self) -> bool {
        self.pipe.is_secure()
    }

    /// A proof by `mysql_native_password` or else `caching_sha2_password`. `first` is that of the [`Hello`].
    pub async fn proof(
        &mut self,
        native: bool,
        first: Option<Vec<u8>>,
    ) -> Result<Vec<u8>, Failure> {
        let plugin = if native { NATIVE } else { SHA2 };
        if let Some(proof) = first.filter(|_| self.plugin == plugin) {
            return Ok(proof);
        }
        self.plugin = plugin.to_vec();
        self.switch().await
    }

    /// Asks for a proof by [`AuthExchange::plugin`].
    pub async fn switch(&mut self) -> Result<Vec<u8>, Failure> {
        let data = [&self.nonce[..], &[0]].concat();
        let mut payload = Vec::new();
        AuthSwitchRequest::new(&self.plugin[..], data).serialize(&mut payload);
        self.ask(&payload).await
    }

    pub async fn ask(&mut self, payload: &[u8]) -> Result<Vec<u8>, Failure> {
        self.pipe.put_packet(self.sequence.wrapping_add(1), payload);
        self.pipe.flush().await?;
        let answer = self.pipe.one(LOGIN_PACKET_MAX).await?;
        let (sequence, packet) =
            answer.ok_or_else(|| invalid(self.sequence, "no authentication response"))?;
        self.sequence = sequence;
        Ok(packet.to_vec())
    }

    /// Asks for the password itself, under TLS or RSA. `None` if the answer cannot be decrypted, or is not UTF-8.
    pub async fn password(&mut self, rsa_key: &LazyRsaKey) -> Result<Option<Credential>, Failure> {
        let mut answer = self.ask(&[1, ASK_IN_FULL]).await?;
        if !self.is_secure() {
            let Some(key) = rsa_key.get().await else { return Ok(None) };
            if answer == PUBLIC_KEY_REQUEST {
                answer = self.ask(&[&[1], key.public_pem.as_bytes()].concat()).await?;
            }
            let Some(masked) = key.decrypt(answer).await else { return Ok(None) };
            let mask = self.nonce.iter().cycle();
            answer = masked.iter().zip(mask).map(|(byte, mask)| byte ^ mask).collect();
        }
        let password = std::str::from_utf8(answer.strip_suffix(&[0]).unwrap_or(&answer));
        Ok(password.ok().map(|password| Credential::Password(Secret::new(password))))
    }

    /// The message of the OK packet, with which MariaDB's clients verify a self-signed certificate. Empty for others.
    pub fn certificate_proof(&self, tls: Option<&Tls>, credential: &Credential) -> String {
        let password = match credential {
            Credential::Password(text) if text.reveal().is_empty() => None,
            Credential::Password(text) => Some(PasswordSha1(sha1(text.reveal().as_bytes()))),
            Credential::Sha1(known) => Some(*known),
        };
        let tls = tls.filter(|_| self.is_secure() && self.plugin == NATIVE);
        tls.zip(password)
            .map(|(tls, password)| tls.proof(password, &self.nonce))
            .unwrap_or_default()
    }
}

/// The password's SHA-1, if `proof` was made with the password whose `stored` hash this is.
pub fn recover(proof: &[u8], nonce: &[u8], stored: &[u8; 20]) -> Option<PasswordSha1> {
    let found = native_mask(proof.try_into().ok()?, nonce, stored);
    (sha1(&found) == *stored).then_some(PasswordSha1(found))
}
