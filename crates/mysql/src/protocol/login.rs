//! Connection and login.

use std::collections::HashMap;
use std::io;

use bytes::BytesMut;
use mysql_common::auth::plugins::{AuthProc, ChallengeResponsePlugin, Context};
use mysql_common::constants::{CapabilityFlags, MariadbCapabilities};
use mysql_common::packets::{AuthPlugin, HandshakeResponse};
use mysql_common::proto::MySerialize;
use plimsoll_node::address;
use plimsoll_node::config::{PasswordSha1, ServerConfig, TlsMode};
use plimsoll_node::server_tls::{self, BadFile};
use ring::digest::{SHA1_FOR_LEGACY_USE_ONLY, digest};
use rustls::pki_types::ServerName;
use tokio::io::{AsyncReadExt, AsyncWriteExt};
use tokio::net::UnixStream;

use super::Error;
use super::packets::{PacketBuffer, frame, refused};
use super::transport::{Stream, Transport, connect, connect_from};
use crate::binlog::reader::Reader;

/// Nothing before the dump is larger.
const LOGIN_PACKET_BYTES: usize = 1 << 20;
/// The maximum packet size that we announce. The server's own limit applies.
const MAX_PACKET: u32 = 1 << 30;
const COLLATION_UTF8MB4: u8 = 45;
/// The collation's offset in the handshake response, after the capabilities and the maximum packet size.
const COLLATION_AT: usize = 8;
const SSL_REQUEST_BYTES: usize = 32;
/// Rounds of an authentication: a switch, a key and an answer, for each of an account's methods.
const MAX_ROUNDS: usize = 32;
const ER_ACCESS_DENIED: u16 = 1045;
const NATIVE: &[u8] = b"mysql_native_password";
const PLUGINS: [&[u8]; 4] =
    [b"caching_sha2_password", NATIVE, b"client_ed25519", b"sha256_password"];

pub fn sha1(bytes: &[u8]) -> [u8; 20] {
    let mut hash = [0; 20];
    hash.copy_from_slice(digest(&SHA1_FOR_LEGACY_USE_ONLY, bytes).as_ref());
    hash
}

/// For `mysql_native_password`: turns a password's SHA-1 into the proof, and back. `stored` is that SHA-1's SHA-1.
pub(crate) fn native_mask(bytes: &[u8; 20], nonce: &[u8], stored: &[u8; 20]) -> [u8; 20] {
    let mask = sha1(&[nonce, stored].concat());
    std::array::from_fn(|index| bytes[index] ^ mask[index])
}

/// Likely causes of a refused login that the server cannot name, to append to its message.
pub(crate) fn refusal_notes(server: &ServerConfig, port: u16) -> String {
    let mut notes = String::new();
    if let Some(stray) = server.password.stray_character() {
        notes += &format!("; the configured password {stray}, which counts as part of it");
    }
    if server.socket_for(port).is_some() {
        notes += "; a login through the socket needs an account for 'localhost' or '%', without \
                  REQUIRE SSL";
    } else if server.external && server.tls == TlsMode::Disabled {
        notes += "; TLS is disabled, so an account with REQUIRE SSL is refused too";
    }
    notes
}

/// The session options that are chosen at login.
#[derive(Debug, Clone)]
pub struct LoginOptions {
    /// Beyond what the login itself needs.
    pub capabilities: CapabilityFlags,
    /// MariaDB's extended capabilities. It reads them only if `CLIENT_LONG_PASSWORD` is not set.
    pub mariadb_capabilities: MariadbCapabilities,
    pub collation: u8,
    pub database: Option<Vec<u8>>,
    /// Connection attributes, which describe the client program.
    pub attributes: Option<HashMap<String, String>>,
}

impl Default for LoginOptions {
    fn default() -> LoginOptions {
        LoginOptions {
            capabilities: CapabilityFlags::CLIENT_LONG_PASSWORD
                | CapabilityFlags::CLIENT_LONG_FLAG
                | CapabilityFlags::CLIENT_TRANSACTIONS,
            mariadb_capabilities: MariadbCapabilities::empty(),
            collation: COLLATION_UTF8MB4,
            database: None,
            attributes: None,
        }
    }
}

/// A connection with one exchange at a time.
pub struct Connection {
    pub stream: Box<dyn Stream>,
    pub packets: PacketBuffer,
    pub greeting: Greeting,
    /// It uses TLS.
    pub is_encrypted: bool,
    doing: &'static str,
}

impl Connection {
    /// Connects and logs in. Tries the fallback port if the main port has no connection left.
    pub async fn connect(
        server: &ServerConfig,
        manner: &LoginOptions,
    ) -> Result<Connection, Error> {
        let attempt = |server: ServerConfig| async move {
            match (Self::open_at(&server, manner, server.port).await, server.fallback_port) {
                (Err(error), Some(port)) if error.is_full() => {
                    Self::open_at(&server, manner, port).await
                }
                (result, _) => result,
            }
        };
        server.log_in(Error::is_refused_login, attempt).await
    }

    /// Reads a server's greeting without logging in. The server counts that as an aborted connection.
    pub async fn greeting_of(host: &str, port: u16) -> Result<Greeting, Error> {
        let unreachable =
            |source| Error::Unreachable { address: address::join(host, port), source };
        let stream = connect(host, port).await.map_err(unreachable)?;
        Greeting::decode(&Connection::new(stream).answer().await?)
    }

    fn new(stream: Box<dyn Stream>) -> Connection {
        Connection {
            stream,
            packets: PacketBuffer::new(LOGIN_PACKET_BYTES),
            greeting: Greeting::default(),
            is_encrypted: false,
            doing: "logging in",
        }
    }

    async fn open_at(
        server: &ServerConfig,
        manner: &LoginOptions,
        port: u16,
    ) -> Result<Connection, Error> {
        let (mut connection, _) = Self::greeted(server, port).await?;
        let mut done = connection.answer_greeting(server, port, manner).await;
        if let Err(Error::Server { code: ER_ACCESS_DENIED, message, .. }) = &mut done {
            message.push_str(&refusal_notes(server, port));
        }
        done.map(|()| connection)
    }

    /// The first half of a login: connects, and reads the greeting. Also returns its packet.
    pub(crate) async fn greeted(
        server: &ServerConfig,
        port: u16,
    ) -> Result<(Connection, BytesMut), Error> {
        let socket = server.socket_for(port);
        let stream: Box<dyn Stream> = match socket {
            Some(path) => Box::new(UnixStream::connect(path).await.map_err(|source| {
                Error::Unreachable { address: path.display().to_string(), source }
            })?),
            None => match server.bind_address {
                Some(from) => Box::pin(connect_from(from, &server.host, port)).await,
                None => connect(&server.host, port).await,
            }
            .map_err(|source| Error::Unreachable {
                address: address::join(&server.host, port),
                source,
            })?,
        };
        let mut connection = Connection::new(stream);
        let packet = connection.read_greeting().await?;
        Ok((connection, packet))
    }

    /// The second half.
    pub(crate) async fn answer_greeting(
        &mut self,
        server: &ServerConfig,
        port: u16,
        manner: &LoginOptions,
    ) -> Result<(), Error> {
        let transport = server.socket_for(port).map_or(Transport::Tcp, |_| Transport::Socket);
        self.login(transport, server, manner).await
    }

    async fn read_greeting(&mut self) -> Result<BytesMut, Error> {
        let packet = self.answer().await?;
        self.greeting = Greeting::decode(&packet)?;
        Ok(packet)
    }

    /// Logs in on a stream that is connected already.
    pub(crate) async fn over(
        stream: Box<dyn Stream>,
        transport: Transport,
        server: &ServerConfig,
        manner: &LoginOptions,
    ) -> Result<Connection, Error> {
        let mut connection = Connection::new(stream);
        connection.read_greeting().await?;
        connection.login(transport, server, manner).await?;
        Ok(connection)
    }

    /// The next packet, even an error packet.
    pub async fn packet(&mut self) -> Result<BytesMut, Error> {
        loop {
            if let Some(packet) = self.packets.next()? {
                return Ok(packet);
            }
            match self.stream.read_buf(self.packets.room()).await {
                Ok(0) => return Err(Error::Closed { during: self.doing }),
                Ok(_) => {}
                Err(source) => {
                    return Err(Error::Io { during: self.doing, source });
                }
            }
        }
    }

    /// The next packet; an error packet is an error.
    pub async fn answer(&mut self) -> Result<BytesMut, Error> {
        let packet = self.packet().await?;
        match refused(&packet, self.doing) {
            Some(error) => Err(error),
            None => Ok(packet),
        }
    }

    /// Sends a command, which starts a new exchange. `doing` describes it in errors.
    pub async fn command(&mut self, doing: &'static str, payload: &[u8]) -> Result<(), Error> {
        self.doing = doing;
        self.packets.sequence = 0;
        self.send(payload).await
    }

    /// The answer must be OK.
    pub async fn expect_ok(&mut self) -> Result<(), Error> {
        match self.answer().await?.first() {
            Some(0) => Ok(()),
            _ => Err(Error::Malformed { what: self.doing }),
        }
    }

    async fn send(&mut self, payload: &[u8]) -> Result<(), Error> {
        let mut bytes = BytesMut::new();
        frame(&mut bytes, self.packets.sequence, payload)?;
        let sent = async {
            self.stream.write_all(&bytes).await?;
            self.stream.flush().await
        };
        sent.await.map_err(|source| Error::Io { during: self.doing, source })
    }

    async fn login(
        &mut self,
        transport: Transport,
        server: &ServerConfig,
        manner: &LoginOptions,
    ) -> Result<(), Error> {
        let greeting = &self.greeting;
        let plugin = if server.password_sha1.is_some() { NATIVE } else { &greeting.plugin };
        let (plugin, nonce) = (plugin.to_vec(), greeting.nonce.clone());
        let mut capabilities = CapabilityFlags::CLIENT_PROTOCOL_41
            | CapabilityFlags::CLIENT_SECURE_CONNECTION
            | CapabilityFlags::CLIENT_PLUGIN_AUTH
            | manner.capabilities;
        // As in the servers' own clients and the SQL driver, a Unix socket is not encrypted.
        let offers_tls = greeting.capabilities.contains(CapabilityFlags::CLIENT_SSL);
        let connector = match transport {
            Transport::Socket => None,
            _ if offers_tls => Box::pin(server_tls::connector(server))
                .await
                .map_err(|BadFile { path, source }| Error::CertificateFile { path, source })?,
            _ if server.requires_tls() => return Err(Error::NoTls),
            _ => None,
        };
        self.is_encrypted = connector.is_some();
        capabilities.set(CapabilityFlags::CLIENT_SSL, connector.is_some());
        let transport = if connector.is_some() { Transport::Tls } else { transport };
        let mut authentication = Authentication::start(plugin, nonce, server, transport)?;
        let proof = authentication.first_answer()?;
        let response = HandshakeResponse::new(
            Some(proof),
            (8, 0, 0),
            Some(server.user.as_bytes()),
            manner.database.as_deref(),
            Some(AuthPlugin::from_bytes(&authentication.plugin)),
            capabilities,
            manner.attributes.clone(),
            MAX_PACKET,
        )
        .with_mariadb_ext_capabilities(manner.mariadb_capabilities);
        let mut payload = Vec::new();
        response.serialize(&mut payload);
        // mysql_common takes no collation.
        payload[COLLATION_AT] = manner.collation;
        if let Some(connector) = connector {
            self.upgrade(&connector, &payload[..SSL_REQUEST_BYTES], &server.host).await?;
        }
        self.send(&payload).await?;
        self.authenticate(authentication, server, transport).await
    }

    /// `request` must be how the handshake response begins. Servers take the capabilities from it, and MySQL refuses
    /// another collation later.
    async fn upgrade(
        &mut self,
        connector: &tokio_rustls::TlsConnector,
        request: &[u8],
        host: &str,
    ) -> Result<(), Error> {
        let fail = |source| Error::Tls { host: host.to_owned(), source };
        self.send(request).await?;
        self.packets.sequence = self.packets.sequence.wrapping_add(1);
        let name = ServerName::try_from(host.to_owned())
            .map_err(|error| fail(io::Error::new(io::ErrorKind::InvalidInput, error)))?;
        let plain = std::mem::replace(&mut self.stream, Box::new(tokio::io::empty()));
        self.stream = Box::new(connector.connect(name, plain).await.map_err(fail)?);
        Ok(())
    }

    async fn authenticate(
        &mut self,
        mut authentication: Authentication<'_>,
        server: &ServerConfig,
        transport: Transport,
    ) -> Result<(), Error> {
        for _ in 0..MAX_ROUNDS {
            let packet = self.answer().await?;
            match packet.split_first() {
                Some((0, _)) => return Ok(()),
                Some((0xfe, rest)) => {
                    let (plugin, nonce) = switch(rest)?;
                    authentication = Authentication::start(plugin, nonce, server, transport)?;
                    let answer = authentication.first_answer()?;
                    self.send(&answer).await?;
                }
                Some((1, challenge)) => {
                    if let Some(answer) = authentication.answer(challenge)? {
                        self.send(&answer).await?;
                    }
                }
                _ => return Err(Error::Malformed { what: "logging in" }),
            }
        }
        Err(Error::Malformed { what: "logging in" })
    }
}

/// A request to use another plugin: its name, then its challenge, which may end with a NUL.
pub fn switch(rest: &[u8]) -> Result<(Vec<u8>, Vec<u8>), Error> {
    let broken = |_| Error::Malformed { what: "the request for another authentication plugin" };
    let mut reader = Reader::new(rest, "plugin");
    let plugin = reader.until_nul().map_err(broken)?.to_vec();
    let mut nonce = reader.rest();
    if plugin != b"client_ed25519"
        && let Some((0, head)) = nonce.split_last()
    {
        nonce = head;
    }
    Ok((plugin, nonce.to_vec()))
}

/// The server's first packet.
#[derive(Debug, Clone)]
pub struct Greeting {
    /// As sent. MariaDB prefixes its own version with a MySQL version, for old clients.
    version: String,
    /// The connection id.
    pub session: u32,
    pub capabilities: CapabilityFlags,
    pub mariadb_capabilities: MariadbCapabilities,
    pub collation: u8,
    /// The status flags of a new session.
    pub status: u16,
    plugin: Vec<u8>,
    nonce: Vec<u8>,
}

const NONCE: usize = 20;

impl Default for Greeting {
    fn default() -> Greeting {
        Greeting {
            version: String::new(),
            session: 0,
            capabilities: CapabilityFlags::empty(),
            mariadb_capabilities: MariadbCapabilities::empty(),
            collation: 0,
            status: 0,
            plugin: Vec::new(),
            nonce: Vec::new(),
        }
    }
}

impl Greeting {
    pub fn decode(packet: &[u8]) -> Result<Greeting, Error> {
        let broken = |_| Error::Malformed { what: "the server's greeting" };
        Self::read(packet).map_err(broken)
    }

    fn read(packet: &[u8]) -> Result<Greeting, crate::binlog::Error> {
        let mut reader = Reader::new(packet, "greeting");
        if reader.u8()? != 10 {
            return Err(reader.malformed());
        }
        let version = String::from_utf8_lossy(reader.until_nul()?).into_owned();
        let session = reader.u32()?;
        let mut nonce = reader.take(8)?.to_vec();
        reader.u8()?;
        let low = u32::from(reader.u16()?);
        let collation = reader.u8()?;
        let status = reader.u16()?;
        let high = u32::from(reader.u16()?);
        let nonce_len = usize::from(reader.u8()?);
        reader.take(6)?;
        let mariadb = reader.u32()?;
        nonce.extend_from_slice(reader.take(nonce_len.saturating_sub(8).max(13))?);
        nonce.truncate(NONCE);
        let plugin = reader.until_nul().unwrap_or(reader.rest()).to_vec();
        let capabilities = CapabilityFlags::from_bits_truncate(high << 16 | low);
        let mariadb = match capabilities.contains(CapabilityFlags::CLIENT_LONG_PASSWORD) {
            true => 0,
            false => mariadb,
        };
        let mariadb_capabilities = MariadbCapabilities::from_bits_truncate(mariadb);
        Ok(Greeting {
            version,
            session,
            capabilities,
            mariadb_capabilities,
            collation,
            status,
            plugin,
            nonce,
        })
    }

    /// The server's own version.
    pub fn version(&self) -> &str {
        self.version.strip_prefix("5.5.5-").unwrap_or(&self.version)
    }

    /// With MariaDB's prefix, if there is one.
    pub(crate) fn version_as_sent(&self) -> &str {
        &self.version
    }

    pub fn is_mariadb(&self) -> bool {
        self.version.contains("MariaDB")
    }
}

/// One run of an authentication plugin.
struct Authentication<'a> {
    plugin: Vec<u8>,
    nonce: Vec<u8>,
    password: &'a [u8],
    sha1: Option<PasswordSha1>,
    transport: Transport,
    procedure: AuthProc,
}

impl<'a> Authentication<'a> {
    fn start(
        plugin: Vec<u8>,
        nonce: Vec<u8>,
        server: &'a ServerConfig,
        transport: Transport,
    ) -> Result<Authentication<'a>, Error> {
        let name = String::from_utf8_lossy(&plugin).into_owned();
        if plugin == b"mysql_clear_password" || plugin == b"mysql_old_password" {
            return Err(Error::ClearPassword { plugin: name });
        }
        if !PLUGINS.contains(&plugin.as_slice()) {
            return Err(Error::Plugin { plugin: name });
        }
        let procedure = AuthProc::init(&AuthPlugin::from_bytes(&plugin))
            .map_err(|_| Error::Plugin { plugin: name })?;
        // For another plugin, a SHA-1 serves as a wrong password. The server would count an aborted login against this
        // host (`max_connect_errors`), and MariaDB asks for any installed plugin if it has no such account.
        let password = match &server.password_sha1 {
            Some(PasswordSha1(once)) => &once[..],
            None => server.password.reveal().as_bytes(),
        };
        let sha1 = server.password_sha1.filter(|_| plugin == NATIVE);
        Ok(Authentication { plugin, nonce, password, sha1, transport, procedure })
    }

    fn first_answer(&mut self) -> Result<Vec<u8>, Error> {
        if let Some(PasswordSha1(once)) = self.sha1 {
            return Ok(native_mask(&once, &self.nonce, &sha1(&once)).to_vec());
        }
        let nonce = self.nonce.clone();
        Ok(self.answer(&nonce)?.unwrap_or_default())
    }

    fn answer(&mut self, challenge: &[u8]) -> Result<Option<Vec<u8>>, Error> {
        let session =
            Session { nonce: &self.nonce, password: self.password, transport: self.transport };
        let response = self.procedure.run(session, challenge);
        let response = response.map_err(|source| Error::Authentication { source })?;
        Ok(response.data().map(<[u8]>::to_vec))
    }
}

/// What a plugin may know of the connection.
struct Session<'a> {
    nonce: &'a [u8],
    password: &'a [u8],
    transport: Transport,
}

impl Context for Session<'_> {
    fn pass(&self) -> &[u8] {
        self.password
    }

    fn is_ipc_transport(&self) -> bool {
        self.transport == Transport::Socket
    }

    fn is_tls_transport(&self) -> bool {
        self.transport == Transport::Tls
    }

    fn scramble(&self) -> &[u8] {
        self.nonce
    }

    fn server_key_pem(&self) -> Option<&[u8]> {
        None
    }
}
