//! Carries the SQL driver's connections when they may use TLS.
//!
//! The driver can neither use TLS only where it is offered, nor take our certificate verifier. So it connects to a
//! Unix socket in this process, without a password. Each such connection is logged in at the server by
//! [`Connection`], with the capabilities that the driver has asked for, and is then copied byte for byte.

use std::io::{self, ErrorKind};
use std::sync::{Arc, Mutex, PoisonError};
use std::time::Duration;

use mysql_async::{DriverError, OptsBuilder, ServerError};
use plimsoll_node::cluster::causes;
use plimsoll_node::config::ServerConfig;
use tokio::io::{AsyncRead, AsyncReadExt, AsyncWrite, AsyncWriteExt};
use tokio::net::{UnixListener, UnixStream};
use tokio::task::JoinSet;
use tokio_util::task::{AbortOnDropHandle, TaskTracker};

use crate::protocol::Error;
use crate::protocol::login::{Connection, LoginOptions};
use crate::protocol::server::handshake::read_login;
use crate::protocol::transport::Stream;

const BUFFER_BYTES: usize = 64 << 10;
/// After `accept` has failed, as it does without a free file descriptor.
const PAUSE: Duration = Duration::from_millis(100);
/// For the last bytes of a closed connection.
const LINGER: Duration = Duration::from_millis(200);

/// A tunnel to one server. Dropping it ends the logins in progress, and leaves open connections alone.
#[derive(Debug)]
pub struct Tunnel {
    /// In the abstract namespace, so there is no file.
    name: String,
    shared: Arc<Shared>,
    _listener: AbortOnDropHandle<()>,
}

#[derive(Debug)]
struct Shared {
    server: ServerConfig,
    port: u16,
    /// Of the last login, if it has failed other than by the server's refusal.
    failure: Mutex<Option<Error>>,
    copies: TaskTracker,
}

impl Tunnel {
    /// Opens the local socket. It does not connect to the server yet.
    pub fn open(server: &ServerConfig, port: u16) -> io::Result<Tunnel> {
        let name = format!("\0plimsoll-{:032x}", rand::random::<u128>());
        let listener = UnixListener::bind(&name)?;
        let (server, (failure, copies)) = (server.clone(), Default::default());
        let shared = Arc::new(Shared { server, port, failure, copies });
        let task = tokio::spawn(listen(listener, Arc::clone(&shared)));
        Ok(Tunnel { name, shared, _listener: AbortOnDropHandle::new(task) })
    }

    /// Makes the driver connect through it.
    pub fn route(&self, options: OptsBuilder) -> OptsBuilder {
        options.socket(Some(&self.name)).pass(None::<String>)
    }

    /// The cause of a failed login, of which the driver has seen only that its connection was closed.
    pub fn explain(&self, error: mysql_async::Error) -> mysql_async::Error {
        if matches!(error, mysql_async::Error::Server(_)) {
            return error;
        }
        match self.shared.failure.lock().unwrap_or_else(PoisonError::into_inner).take() {
            None => error,
            Some(Error::Unreachable { source, .. } | Error::Io { source, .. }) => source.into(),
            Some(Error::Closed { .. }) => io::Error::from(ErrorKind::UnexpectedEof).into(),
            Some(Error::Plugin { plugin: name } | Error::ClearPassword { plugin: name }) => {
                DriverError::UnknownAuthPlugin { name }.into()
            }
            Some(Error::Server { code, state, message, .. }) => {
                mysql_async::Error::Server(ServerError { code, state, message })
            }
            Some(Error::Tls { source, .. }) if source.kind() != ErrorKind::InvalidData => {
                source.into()
            }
            Some(other) => io::Error::new(ErrorKind::InvalidData, causes(&other)).into(),
        }
    }

    /// Lets the `COM_QUIT` of a closed connection reach the server, which otherwise logs an aborted connection.
    pub(super) async fn drain(self) {
        self.shared.copies.close();
        let _ = tokio::time::timeout(LINGER, self.shared.copies.wait()).await;
    }
}

async fn listen(listener: UnixListener, shared: Arc<Shared>) {
    let mut logins = JoinSet::new();
    loop {
        match listener.accept().await {
            // Any process of this host can connect, and would be logged in.
            Ok((driver, _)) if is_this_process(&driver) => {
                logins.spawn(Box::pin(serve(driver, Arc::clone(&shared))));
            }
            Ok(_) => {}
            Err(_) => tokio::time::sleep(PAUSE).await,
        }
        while logins.try_join_next().is_some() {}
    }
}

fn is_this_process(peer: &UnixStream) -> bool {
    peer.peer_cred().is_ok_and(|peer| peer.pid() == i32::try_from(std::process::id()).ok())
}

async fn serve(mut driver: UnixStream, shared: Arc<Shared>) {
    let outcome = log_in(&mut driver, &shared).await;
    let mut failure = shared.failure.lock().unwrap_or_else(PoisonError::into_inner);
    *failure = outcome.map(|server| drop(shared.copies.spawn(carry(driver, server)))).err();
}

async fn log_in(driver: &mut UnixStream, shared: &Shared) -> Result<Box<dyn Stream>, Error> {
    let Shared { server, port, .. } = shared;
    let greeted = unless_gone(driver, Connection::greeted(server, *port)).await?;
    let (mut connection, greeting) = greeted;
    send(driver, 0, &greeting).await?;
    let packet = receive(driver).await.map_err(broken)?;
    let login = read_login(&packet).ok_or(Error::Malformed { what: "the driver's login" })?;
    let manner = LoginOptions {
        capabilities: login.capabilities(),
        mariadb_capabilities: login.mariadb_ext_capabilities(),
        collation: login.collation(),
        database: login.db_name().map(<[u8]>::to_vec),
        attributes: None,
    };
    let outcome = unless_gone(driver, connection.answer_greeting(server, *port, &manner)).await;
    let answer = match &outcome {
        Ok(()) => [&[0, 0, 0][..], &connection.greeting.status.to_le_bytes(), &[0, 0]].concat(),
        Err(Error::Server { code, state, message, .. }) => {
            let text = format!("#{state:0<5}{message}");
            [&[0xff][..], &code.to_le_bytes(), text.as_bytes()].concat()
        }
        Err(_) => return outcome.map(|()| connection.stream),
    };
    send(driver, 2, &answer).await?;
    outcome.map(|()| connection.stream)
}

/// Gives `work` up when the driver does. The driver sends nothing meanwhile.
async fn unless_gone<T>(
    driver: &mut UnixStream,
    work: impl Future<Output = Result<T, Error>>,
) -> Result<T, Error> {
    tokio::select! {
        done = work => done,
        _ = driver.read_u8() => Err(Error::Closed { during: "logging in" }),
    }
}

fn broken(source: io::Error) -> Error {
    Error::Io { during: "logging in", source }
}

async fn send(driver: &mut UnixStream, sequence: u8, payload: &[u8]) -> Result<(), Error> {
    let mut bytes = bytes::BytesMut::new();
    crate::protocol::packets::frame(&mut bytes, sequence, payload)?;
    driver.write_all(&bytes).await.map_err(broken)
}

async fn receive(driver: &mut UnixStream) -> io::Result<Vec<u8>> {
    let (length, mut packet) = (driver.read_u32_le().await? & 0xff_ffff, Vec::new());
    driver.take(length.into()).read_to_end(&mut packet).await?;
    Ok(packet)
}

/// When either side ends, so does the other. The driver sees any failure as a closed connection.
async fn carry(driver: UnixStream, server: Box<dyn Stream>) {
    let ((from_driver, to_driver), (from_server, to_server)) =
        (driver.into_split(), server.halves());
    tokio::select! {
        _ = copy(from_driver, to_server) => {}
        _ = copy(from_server, to_driver) => {}
    }
}

async fn copy(mut from: impl AsyncRead + Unpin, mut to: impl AsyncWrite + Unpin) -> io::Result<()> {
    let mut buffer = Vec::with_capacity(BUFFER_BYTES);
    while from.read_buf(&mut buffer).await? > 0 {
        to.write_all(&buffer).await?;
        to.flush().await?;
        buffer.clear();
    }
    to.shutdown().await
}
