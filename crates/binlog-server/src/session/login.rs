//! Logs a reader in with its account on the local server, which checks the password, locks and expiry.
//! `access` judges the reader's own address and TLS.

use std::io;
use std::net::IpAddr;
use std::sync::PoisonError;
use std::time::Duration;

use mysql_common::constants::{CapabilityFlags, StatusFlags};
use plimsoll_mysql::access::{self, Accounts, Admission, Client, Reason, Refusal};
use plimsoll_mysql::protocol;
use plimsoll_mysql::protocol::login::{Connection, Greeting, LoginOptions};
use plimsoll_mysql::protocol::server::handshake::{
    AuthExchange, Credential, Failure, Hello, Offer, greet,
};
use plimsoll_mysql::protocol::server::pipe::Pipe;
use plimsoll_mysql::protocol::server::table;
use plimsoll_mysql::server::{Session, text};
use plimsoll_node::config::{Secret, ServerConfig, TlsMode};
use tokio::net::UdpSocket;
use tokio::time::timeout;

use super::backend::Backend;
use crate::connections::{Login, Slot};
use crate::error::Error;
use crate::server::BinlogServer;

/// As the servers' own `connect_timeout`.
const LOGIN_WITHIN: Duration = Duration::from_secs(10);
/// The server's error does not say which check failed.
const HINT: &str = ". Check the password and the account's REQUIRE options";

/// Returns the session at the local server, and the client's handshake response. `None` if the client was refused.
pub async fn log_in(
    server: &BinlogServer,
    slot: &Slot,
    client: &mut Pipe,
) -> io::Result<Option<(Backend, Hello)>> {
    let logged_in = timeout(LOGIN_WITHIN, Box::pin(exchange(server, slot, client))).await??;
    client.flush().await?;
    client.compress(logged_in.as_ref().and_then(|(_, hello)| hello.compression));
    Ok(logged_in)
}

async fn exchange(
    server: &BinlogServer,
    slot: &Slot,
    client: &mut Pipe,
) -> io::Result<Option<(Backend, Hello)>> {
    let greeting = match greeting(server).await {
        Ok(greeting) => greeting,
        Err(error) => {
            client.put_packet(0, &error.first_packet());
            return Ok(None);
        }
    };
    let status = StatusFlags::from_bits_truncate(greeting.status);
    let offer = Offer { server: &greeting, id: slot.id, status, tls: Some(&server.tls) };
    let (sequence, logged_in) = match greet(client, offer).await {
        Ok((hello, mut trial)) => {
            let logged_in =
                authenticate(server, slot, (&hello, &mut trial), greeting.is_mariadb()).await;
            (trial.sequence.wrapping_add(1), logged_in.map(|found| (found, hello)))
        }
        Err(refused @ Failure::Invalid(sequence, _)) => (sequence, Err(refused.into())),
        Err(Failure::Gone(error)) => return Err(error),
    };
    match logged_in {
        Ok(((backend, message), hello)) => {
            client.put_packet(sequence, &table::logged_in(backend.status, &message, &hello.manner));
            let user = String::from_utf8_lossy(&hello.user).into_owned();
            slot.logged_in(Login { user, server_connection: backend.id });
            Ok(Some((backend, hello)))
        }
        Err(error) => {
            tracing::info!(address = %slot.address, %error, "a binlog reader's login was rejected");
            client.put_packet(sequence, &error.packet());
            Ok(None)
        }
    }
}

/// The greeting is cached, so that a port scan or a health check costs the server no connection.
async fn greeting(server: &BinlogServer) -> Result<Greeting, Error> {
    let known = || server.greeting.lock().unwrap_or_else(PoisonError::into_inner);
    if let Some(greeting) = known().clone() {
        return Ok(greeting);
    }
    let _turn = server.lookups.acquire().await;
    let manner = LoginOptions::default();
    let connection = Connection::connect(&server.agent, &manner).await?;
    let greeting = connection.greeting.clone();
    Backend::new(connection, &manner).close().await;
    Ok(known().insert(greeting).clone())
}

/// Also returns the message for the OK packet.
async fn authenticate(
    server: &BinlogServer,
    slot: &Slot,
    (hello, trial): (&Hello, &mut AuthExchange<'_>),
    is_mariadb: bool,
) -> Result<(Backend, String), Error> {
    let (name, address) = (String::from_utf8_lossy(&hello.user), slot.address.ip().to_canonical());
    let denied = |why: &str| Error::Denied(format!("user '{name:.128}'@'{address}'{why}"));
    let own = own_addresses(&server.agent, slot.local).await.map_err(|error| {
        Error::Unavailable(format!("cannot find the address of this member's server: {error}"))
    })?;
    let addresses = [&[address], &own[..]].concat();
    let accounts = accounts(server, &name, &addresses).await?;
    let is_native = accounts.takes_native(&addresses, is_mariadb);
    let proof = trial.proof(is_native, hello.proof.clone()).await?;
    let credential = match proof[..] {
        [] | [0] => Some(Credential::Password(Secret::new(""))),
        _ if is_native => trial.after_native(&proof, &accounts, &server.rsa_key).await?,
        _ => trial.password(&server.rsa_key).await?,
    };
    let credential = credential.ok_or_else(|| denied(""))?;
    let client = Client { address, is_secure: trial.is_secure(), credential: &credential };
    let (from, admission) = choose(&accounts, &client, &own).map_err(|refusal| {
        tracing::info!(%address, user = ?name, reason = %refusal.reason, "a binlog reader's account does not admit it");
        Error::Refused { number: refusal.number(is_mariadb), message: refusal.message(&name, &client) }
    })?;
    let mut manner = hello.manner.clone();
    manner.capabilities.remove(CapabilityFlags::CLIENT_SSL);
    let mut login = login_as(&server.agent, &name, &credential, trial.is_secure());
    login.bind_address = (own.first() != Some(&from)).then_some(from);
    let connection = match Connection::connect(&login, &manner).await {
        Err(protocol::Error::Server { code: 1045 | 1698, .. }) => return Err(denied(HINT)),
        connected => connected?,
    };
    *server.greeting.lock().unwrap_or_else(PoisonError::into_inner) =
        Some(connection.greeting.clone());
    let mut backend = Backend::new(connection, &manner);
    let row = backend.rows("SELECT CAST(CURRENT_USER() AS BINARY) LIMIT 1").await?.pop();
    if !admission.allows(text(&row.unwrap_or_default(), 0).as_bytes()) {
        backend.close().await;
        return Err(denied(
            ": the server has chosen another account for the agent than for your address",
        ));
    }
    Ok((backend, trial.certificate_proof(Some(&server.tls), &credential)))
}

/// The addresses from which the agent can log in, the usual one first. A server on this host can also be reached from
/// the address that the reader has reached us at, which an account for the reader's network admits.
async fn own_addresses(agent: &ServerConfig, reached_at: IpAddr) -> io::Result<Vec<IpAddr>> {
    let all = plimsoll_node::dns::resolve(&agent.host).await?;
    let server =
        all.iter().find(|one| one.is_ipv4()).or(all.first()).ok_or(io::ErrorKind::NotFound)?;
    // Connecting sends nothing, but chooses the local address.
    let route = UdpSocket::bind(if server.is_ipv4() { "0.0.0.0:0" } else { "[::]:0" }).await?;
    route.connect((*server, agent.port)).await?;
    let is_other = server.is_loopback()
        && !reached_at.is_loopback()
        && server.is_ipv4() == reached_at.is_ipv4();
    let other = is_other.then_some(reached_at);
    Ok(std::iter::once(route.local_addr()?.ip()).chain(other).collect())
}

/// The address to log in from. One that has the reader's very account is preferred. [pure]
fn choose(
    accounts: &Accounts,
    client: &Client<'_>,
    own: &[IpAddr],
) -> Result<(IpAddr, Admission), Refusal> {
    let decide = |from: &IpAddr| {
        Some(accounts.list.as_ref()?.admit(client, *from).map(|found| (*from, found)))
    };
    let preference = |decision: &Result<(IpAddr, Admission), Refusal>| match decision {
        Ok((_, admission)) => u8::from(admission.is_substitute),
        Err(refusal) => 2 + u8::from(matches!(refusal.reason, Reason::NoOwnAccount { .. })),
    };
    let best = own.iter().filter_map(decide).min_by_key(preference);
    best.unwrap_or(Err(Refusal { reason: Reason::NoAccount, may_disclose: false }))
}

async fn accounts(
    server: &BinlogServer,
    name: &str,
    addresses: &[IpAddr],
) -> Result<Accounts, Error> {
    let _turn = server.lookups.acquire().await;
    let mut session = Session::open(&server.agent, LOGIN_WITHIN).await?;
    let accounts = access::read(&mut session, name, addresses, &[]).await?;
    session.close().await;
    Ok(accounts)
}

/// Never through the Unix socket, which some accounts need no password for. TLS is used only if the reader does, so that
/// `REQUIRE SSL` keeps its meaning, or if it is required for an external source.
fn login_as(
    agent: &ServerConfig,
    name: &str,
    credential: &Credential,
    is_secure: bool,
) -> ServerConfig {
    let (password, password_sha1) = match credential {
        Credential::Password(password) => (password.clone(), None),
        Credential::Sha1(sha1) => (Secret::new(""), Some(*sha1)),
    };
    ServerConfig {
        host: agent.host.clone(),
        port: agent.port,
        user: name.to_owned(),
        password,
        password_sha1,
        tls: match &agent.tls {
            mode if is_secure => mode.at_least_preferred(),
            mode if agent.external && mode.is_required() => mode.clone(),
            _ => TlsMode::Disabled,
        },
        ..ServerConfig::default()
    }
}

impl From<Failure> for Error {
    fn from(failure: Failure) -> Error {
        match failure {
            Failure::Gone(error) => Error::Closed(error),
            Failure::Invalid(_, what) => Error::Handshake(what),
        }
    }
}
