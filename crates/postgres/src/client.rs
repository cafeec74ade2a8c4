//! A replication connection to a server. tokio-postgres has no replication mode.

use std::time::Duration;

use bytes::{Buf, Bytes, BytesMut};
use plimsoll_node::address;
use plimsoll_node::cluster::causes;
use plimsoll_node::config::{ServerConfig, TlsMode};
use plimsoll_node::server_tls;
use postgres_protocol::authentication::md5_hash;
use postgres_protocol::authentication::sasl::{ChannelBinding, SCRAM_SHA_256, ScramSha256};
use postgres_protocol::message::frontend;
use rustls::pki_types::ServerName;
use tokio::io::{AsyncRead, AsyncReadExt, AsyncWrite, AsyncWriteExt};
use tokio::net::TcpStream;
use wal::postgres::lsn_text;

use super::error::{Error, Kind, within};
use super::login::{OPTIONS, superuser_options};
use super::protocol::{data_row, error_response, take_message};
use super::timeline::{System, Timeline, parse_history};
use super::{NAME, SLOT};

const REPLY_TIMEOUT: Duration = Duration::from_secs(5);
/// Free space in the buffer before each read: two of the server's largest usual messages.
const READ_BYTES: usize = 256 << 10;

/// The receiving half of a connection.
pub struct Reader {
    half: Box<dyn AsyncRead + Send + Sync + Unpin>,
    buffer: BytesMut,
}

/// The sending half.
pub type Writer = Box<dyn AsyncWrite + Send + Sync + Unpin>;

impl Reader {
    pub fn new(half: impl AsyncRead + Send + Sync + Unpin + 'static) -> Reader {
        Reader { half: Box::new(half), buffer: BytesMut::new() }
    }

    /// The next buffered message. An ErrorResponse becomes an error, and notices are skipped.
    pub fn buffered(&mut self) -> Result<Option<(u8, Bytes)>, Error> {
        loop {
            match take_message(&mut self.buffer)? {
                Some((b'E', body)) => return Err(error_response(&body)),
                Some((b'N' | b'S' | b'K', _)) => {}
                other => return Ok(other),
            }
        }
    }

    /// Reads more. Cancel-safe.
    pub async fn fill(&mut self) -> Result<(), Error> {
        if self.buffer.capacity() - self.buffer.len() < READ_BYTES / 2 {
            self.buffer.reserve(READ_BYTES);
        }
        match self.half.read_buf(&mut self.buffer).await? {
            0 => Err(Error::new(Kind::Server, "the replication connection was closed")),
            _ => Ok(()),
        }
    }

    /// The next message. Cancel-safe.
    pub async fn next(&mut self) -> Result<(u8, Bytes), Error> {
        loop {
            match self.buffered()? {
                Some(message) => return Ok(message),
                None => self.fill().await?,
            }
        }
    }
}

/// Returns whether the server agrees.
async fn request_tls(stream: &mut TcpStream) -> std::io::Result<bool> {
    let mut request = BytesMut::new();
    frontend::ssl_request(&mut request);
    stream.write_all(&request).await?;
    Ok(stream.read_u8().await? == b'S')
}

/// A connection in replication mode, before it streams.
pub struct Client {
    reader: Reader,
    writer: Writer,
}

impl Client {
    pub async fn connect(server: &ServerConfig) -> Result<Client, Error> {
        Client::connect_with(server, &[("replication", "true"), ("options", OPTIONS)]).await
    }

    /// Logs in as a superuser for logical replication. Such a connection also takes SQL.
    pub async fn connect_to_database(
        server: &ServerConfig,
        database: &str,
    ) -> Result<Client, Error> {
        let options = superuser_options();
        Client::connect_with(
            server,
            &[("replication", "database"), ("database", database), ("options", &options)],
        )
        .await
    }

    async fn connect_with(server: &ServerConfig, mode: &[(&str, &str)]) -> Result<Client, Error> {
        let attempt = |server: ServerConfig| async move {
            let (mut client, is_encrypted) = Client::open(&server).await?;
            match client.log_in(&server, mode).await {
                // As for libpq, a `hostnossl` line of pg_hba.conf may admit the login.
                Err(error)
                    if error.kind == Kind::Login && is_encrypted && !server.requires_tls() =>
                {
                    let server = ServerConfig { tls: TlsMode::Disabled, ..server };
                    let (mut client, _) = Client::open(&server).await?;
                    client.log_in(&server, mode).await.map(|()| client).map_err(|_| error)
                }
                done => done.map(|()| client),
            }
        };
        let login = Box::pin(server.log_in(|error: &Error| error.kind == Kind::Login, attempt));
        let address = address::join(&server.host, server.port);
        let action = format!("open a replication connection to {address}");
        within(REPLY_TIMEOUT, login).await.map_err(|error| error.during(action))
    }

    /// Whether the postmaster starts a process for a new connection in time. Unlike a login, that waits for no lock.
    pub async fn is_answered(server: &ServerConfig) -> bool {
        let ask = async {
            let mut stream = plimsoll_node::dns::connect_to(&server.host, server.port).await?;
            Ok(request_tls(&mut stream).await?)
        };
        within(REPLY_TIMEOUT, ask).await.is_ok()
    }

    /// Also returns whether the connection uses TLS.
    async fn open(server: &ServerConfig) -> Result<(Client, bool), Error> {
        let tls = server_tls::connector(server).await;
        let tls = tls.map_err(|error| Error::new(Kind::Unfit, causes(&error)))?;
        let mut stream = plimsoll_node::dns::connect_to(&server.host, server.port).await?;
        stream.set_nodelay(true)?;
        let is_offered = tls.is_some() && request_tls(&mut stream).await?;
        let Some(tls) = tls.filter(|_| is_offered) else {
            if server.requires_tls() {
                return Err(Error::new(Kind::Login, "the server does not offer TLS"));
            }
            let (reader, writer) = stream.into_split();
            return Ok((Client { reader: Reader::new(reader), writer: Box::new(writer) }, false));
        };
        let name = ServerName::try_from(server.host.clone())
            .map_err(|error| Error::new(Kind::Unfit, error.to_string()))?;
        let (reader, writer) = tokio::io::split(tls.connect(name, stream).await?);
        Ok((Client { reader: Reader::new(reader), writer: Box::new(writer) }, true))
    }

    async fn send(
        &mut self,
        write: impl FnOnce(&mut BytesMut) -> std::io::Result<()>,
    ) -> Result<(), Error> {
        let mut message = BytesMut::new();
        write(&mut message)?;
        self.writer.write_all(&message).await?;
        Ok(self.writer.flush().await?)
    }

    async fn log_in(&mut self, server: &ServerConfig, mode: &[(&str, &str)]) -> Result<(), Error> {
        // A user's timeout could be shorter than the interval of the agent's reports.
        let common =
            [("user", &*server.user), ("application_name", NAME), ("wal_sender_timeout", "60s")];
        let settings = [&common[..], mode].concat();
        self.send(|out| frontend::startup_message(settings, out)).await?;
        let password = server.password.reveal().as_bytes();
        let mut scram: Option<ScramSha256> = None;
        loop {
            let (tag, mut body) = self.reader.next().await?;
            match (tag, body.try_get_u32().ok(), &mut scram) {
                (b'Z', _, None) => return Ok(()),
                (b'R', Some(0), None) => {}
                (b'R', Some(3), None) => {
                    self.send(|out| frontend::password_message(password, out)).await?
                }
                (b'R', Some(5), None) => {
                    let salt = body.first_chunk().ok_or_else(|| Error::protocol("no salt"))?;
                    let hash = md5_hash(server.user.as_bytes(), password, *salt);
                    self.send(|out| frontend::password_message(hash.as_bytes(), out)).await?;
                }
                (b'R', Some(10), None) => {
                    let scram =
                        scram.insert(ScramSha256::new(password, ChannelBinding::unsupported()));
                    self.send(|out| {
                        frontend::sasl_initial_response(SCRAM_SHA_256, scram.message(), out)
                    })
                    .await?;
                }
                (b'R', Some(11), Some(scram)) => {
                    scram.update(&body)?;
                    self.send(|out| frontend::sasl_response(scram.message(), out)).await?;
                }
                (b'R', Some(12), Some(started)) => {
                    started.finish(&body)?;
                    scram = None;
                }
                _ => {
                    let why = "its authentication method is not supported; use scram-sha-256 in pg_hba.conf";
                    return Err(Error::new(Kind::Login, why));
                }
            }
        }
    }

    /// Runs a command, however long it takes, and returns its last row.
    pub async fn run(&mut self, command: &str) -> Result<Vec<Bytes>, Error> {
        self.send(|out| frontend::query(command, out)).await?;
        let mut row = Vec::new();
        loop {
            match self.reader.next().await? {
                (b'D', body) => row = data_row(body)?,
                (b'Z', _) => return Ok(row),
                _ => {}
            }
        }
    }

    /// Has `server` verify its page checksums, as it does for `pg_basebackup`, and send no data.
    pub async fn verify_checksums(server: &ServerConfig) -> Result<(), Error> {
        /// After its checkpoint, the server reports progress each second.
        const PROGRESS_TIMEOUT: Duration = Duration::from_secs(600);
        let command = "BASE_BACKUP (TARGET 'blackhole', CHECKPOINT 'fast', WAIT false)";
        // Under the agent's usual name, this connection would count as the agent's stream.
        let mode =
            [("replication", "true"), ("options", OPTIONS), ("application_name", "plimsoll_seed")];
        let mut client = Client::connect_with(server, &mode).await?;
        client.send(|out| frontend::query(command, out)).await?;
        while within(PROGRESS_TIMEOUT, client.reader.next()).await?.0 != b'Z' {}
        client.close().await;
        Ok(())
    }

    /// Runs a command that returns one row, and returns its first two columns.
    async fn row(&mut self, command: &str) -> Result<(Bytes, Bytes), Error> {
        let mut row = within(REPLY_TIMEOUT, self.run(command)).await?.into_iter();
        row.next()
            .zip(row.next())
            .ok_or_else(|| Error::protocol(format!("{command} returned no row")))
    }

    /// The timeline that the server writes or replays.
    pub async fn timeline(&mut self, system: &System) -> Result<Timeline, Error> {
        let (system_id, number) = self.row("IDENTIFY_SYSTEM").await?;
        system.admit(&System {
            system_id: String::from_utf8_lossy(&system_id).into_owned(),
            ..system.clone()
        })?;
        let number = str::from_utf8(&number).ok().and_then(|number| number.parse().ok());
        let number: u32 = number.ok_or_else(|| Error::protocol("an invalid timeline number"))?;
        let ancestors = match number {
            1 => Vec::new(),
            _ => parse_history(&self.row(&format!("TIMELINE_HISTORY {number}")).await?.1)?,
        };
        Timeline { system: system.clone(), number, ancestors, writers: Default::default() }
            .checked()
    }

    /// Starts to stream, from the slot if `with_slot`. The location is no acknowledgement.
    pub async fn stream(
        mut self,
        timeline: u32,
        start: u64,
        with_slot: bool,
    ) -> Result<(Reader, Writer), Error> {
        let slot = if with_slot { format!("SLOT {SLOT} ") } else { String::new() };
        let command =
            format!("START_REPLICATION {slot}PHYSICAL {} TIMELINE {timeline}", lsn_text(start));
        self.send(|out| frontend::query(&command, out)).await?;
        match within(REPLY_TIMEOUT, self.reader.next()).await? {
            (b'W', _) => Ok((self.reader, self.writer)),
            _ => Err(timeline_ended()),
        }
    }

    /// Sends Terminate, so that the server logs no lost connection.
    pub async fn close(mut self) {
        // The connection ends either way.
        let _ = self.writer.write_all(b"X\0\0\0\x04").await;
    }
}

pub(super) fn timeline_ended() -> Error {
    Error::new(Kind::TimelineEnded, "the server has ended the WAL stream")
}
