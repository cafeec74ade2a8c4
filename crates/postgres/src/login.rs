//! Opens every SQL session, with the settings that every session needs whatever the server, database and role have as
//! defaults. Refuses a connection pooler that would share those settings.

use std::fs;
use std::path::Path;
use std::pin::pin;
use std::sync::atomic::{AtomicBool, Ordering};
use std::time::Duration;

use plimsoll_node::cluster::causes;
use plimsoll_node::config::ServerConfig;
use plimsoll_node::server_tls;
use tokio::net::UnixStream;
use tokio::time::{Instant, sleep, timeout};
use tokio_postgres::config::{ChannelBinding, SslMode};
use tokio_postgres::error::SqlState;
use tokio_postgres::{Client, Config, NoTls, SimpleQueryMessage};
use tokio_postgres_rustls::MakeRustlsConnect;
use tokio_util::task::AbortOnDropHandle;

use crate::NAME;

/// A server whose host has been silent for this long counts as lost.
const SILENCE: Duration = Duration::from_secs(10);
/// The oldest supported `server_version_num`.
pub const OLDEST: i32 = 150_000;

/// Values are read and written as text, in these formats. Users' objects cannot hide the system's.
/// The statements share one transaction, which has begun with the default isolation level.
const SETTINGS: &str = "SET statement_timeout=0; SET transaction_isolation='read committed'; \
    SET exit_on_error=off; SET quote_all_identifiers=off; SET array_nulls=on; SET transform_null_equals=off; \
    SET search_path=pg_catalog; SET TimeZone='UTC'; SET DateStyle='ISO, YMD'; \
    SET IntervalStyle=postgres; SET extra_float_digits=3; SET bytea_output=hex; SET standard_conforming_strings=on; \
    SET client_min_messages=error; SET row_security=off; SET jit=off; \
    SET default_transaction_isolation='read committed'; SET default_transaction_read_only=off; \
    SET tcp_keepalives_idle=10; SET tcp_keepalives_interval=5; SET tcp_keepalives_count=3; \
    SELECT set_config(name,'0',false) FROM pg_settings WHERE name IN ('force_parallel_mode','debug_parallel_query','lock_timeout',\
    'transaction_timeout','idle_in_transaction_session_timeout','idle_session_timeout')";

/// Startup options at the servers of a PostgreSQL source, also for `pg_rewind` and `pg_basebackup`. They override
/// defaults that can fail the very first statement. A PostgreSQL replica gets none, because poolers refuse them.
pub(crate) const OPTIONS: &str = "-c role=none -c default_transaction_isolation=read\\ committed \
    -c statement_timeout=0 -c idle_session_timeout=0";

/// [`OPTIONS`], and those that only a superuser may set. A login trigger can fail, or write and so wait for the agent
/// that is logging in. A missing library refuses every login.
pub(crate) fn superuser_options() -> String {
    let triggers =
        if HAS_LOGIN_TRIGGERS.load(Ordering::Relaxed) { " -c event_triggers=off" } else { "" };
    format!("{OPTIONS} -c session_preload_libraries= -c local_preload_libraries={triggers}")
}

/// Older servers refuse `event_triggers`, and log that. All servers of a cluster have the same major version.
static HAS_LOGIN_TRIGGERS: AtomicBool = AtomicBool::new(false);

/// Sets the servers' major version for later logins of this process.
pub fn expect_major(major: u32) {
    HAS_LOGIN_TRIGGERS.store(major >= 17, Ordering::Relaxed);
}

/// The major version in a data directory's `PG_VERSION`.
pub(crate) fn major_of(data_directory: &Path) -> Option<u32> {
    fs::read_to_string(data_directory.join("PG_VERSION")).ok()?.trim().parse().ok()
}

/// A client, and the task that runs its connection.
pub type Connection = (Client, AbortOnDropHandle<()>);

/// Why there is no session.
#[derive(Debug, thiserror::Error)]
pub enum Failure {
    /// The server or the connection.
    #[error(transparent)]
    Driver(#[from] tokio_postgres::Error),
    /// The Unix socket.
    #[error(transparent)]
    Socket(#[from] std::io::Error),
    /// The login cannot succeed until an operator changes something.
    #[error("{0}")]
    Unfit(String),
}

/// Opens a session at the server's host and port.
pub async fn log_in(
    server: &ServerConfig,
    database: &str,
    options: Option<&str>,
) -> Result<Connection, Failure> {
    prepared(|| Box::pin(connect(server, database, options))).await
}

/// Opens a session through the Unix socket that `open` connects to.
pub(crate) async fn log_in_over(
    open: &(dyn Fn() -> std::io::Result<UnixStream> + Sync),
    server: &ServerConfig,
    database: &str,
) -> Result<Connection, Failure> {
    let login = &account(server, database, Some(OPTIONS));
    prepared(|| async move { Ok(run(login.connect_raw(open()?, NoTls).await?)) }).await
}

async fn prepared<F: Future<Output = Result<Connection, Failure>>>(
    connect: impl Fn() -> F,
) -> Result<Connection, Failure> {
    let (client, connection) = connect().await?;
    Box::pin(check_pooler(&client, connect)).await?;
    client.batch_execute(SETTINGS).await?;
    Ok((client, connection))
}

fn account(server: &ServerConfig, database: &str, options: Option<&str>) -> Config {
    let mut login = Config::new();
    login.user(&server.user).password(server.last_password().reveal());
    login.dbname(database).application_name(NAME);
    let options: Vec<&str> = server.startup_options.as_deref().into_iter().chain(options).collect();
    if !options.is_empty() {
        login.options(options.join(" "));
    }
    if server.requires_channel_binding {
        login.channel_binding(ChannelBinding::Require);
    }
    login
}

async fn connect(
    server: &ServerConfig,
    database: &str,
    options: Option<&str>,
) -> Result<Connection, Failure> {
    let mut login = account(server, database, options);
    if !server.host.starts_with('/') {
        for address in plimsoll_node::dns::resolve(&server.host).await.unwrap_or_default() {
            login.host(&server.host).hostaddr(address);
        }
    }
    if login.get_hosts().is_empty() {
        // A socket directory, or a name for which the driver reports the error.
        login.host(&server.host);
    }
    login.port(server.port);
    login.keepalives_idle(SILENCE).keepalives_interval(SILENCE / 2).keepalives_retries(3);
    let tls =
        server_tls::connector(server).await.map_err(|error| Failure::Unfit(causes(&error)))?;
    let Some(tls) = tls.filter(|_| !server.host.starts_with('/')) else {
        return Ok(run(login.ssl_mode(SslMode::Disable).connect(NoTls).await?));
    };
    login.ssl_mode(if server.requires_tls() { SslMode::Require } else { SslMode::Prefer });
    let is_hba = |error: &tokio_postgres::Error| {
        error.code() == Some(&SqlState::INVALID_AUTHORIZATION_SPECIFICATION)
    };
    match login.connect(MakeRustlsConnect::new((**tls.config()).clone())).await {
        // As for libpq, a `hostnossl` line of pg_hba.conf may admit the login.
        Err(refusal) if is_hba(&refusal) && !server.requires_tls() => {
            let plain = login.ssl_mode(SslMode::Disable).connect(NoTls).await;
            Ok(run(plain.map_err(|error| if is_hba(&error) { refusal } else { error })?))
        }
        done => Ok(run(done?)),
    }
}

fn run((client, connection): (Client, impl Future + Send + 'static)) -> Connection {
    (client, AbortOnDropHandle::new(tokio::spawn(async move { drop(connection.await) })))
}

/// Overrides defaults that can fail a query, for that query only.
const FOR_ONE_QUERY: &str = "SET LOCAL statement_timeout=0; SET LOCAL transaction_isolation='read committed'; \
    SET LOCAL search_path=pg_catalog";
/// A pooler starts its backends itself, and changes their `application_name` later, if at all.
const GOT_OUR_STARTUP_PACKET: &str = "SELECT 1 FROM pg_settings WHERE name='application_name' AND source='client' \
    AND setting='plimsoll'";
const BACKEND: &str = "SELECT pg_backend_pid()";
/// Changes nothing. Some poolers reset a backend only after a SET.
const LAST_STATEMENT: &str = "SET application_name=plimsoll /* pooler check */";
/// Other clients can hide that a backend is shared, but hardly so many times in a row.
const ROUNDS: usize = 4;
const ANSWER_TIMEOUT: Duration = Duration::from_secs(1);
const POLL: Duration = Duration::from_millis(10);

const SHARES: &str = "this address is a connection pooler in transaction or statement mode, where other clients would \
    get Plimsoll's session settings: connect to PostgreSQL's own port, or to a pool with pool_mode=session";
const KEEPS: &str = "this address is a connection pooler that does not reset a session for its next client, who would \
    get Plimsoll's settings: connect to PostgreSQL's own port, or set server_reset_query=DISCARD ALL in the pooler";

/// Refuses a connection pooler that would pass a session's settings, locks or prepared statements to other clients.
/// No pooler reports its mode, so this detects it, with statements that have no lasting effect.
///
/// Succeeds if `session` has a backend to itself, whose state ends with it. `connect` repeats its login.
async fn check_pooler<F: Future<Output = Result<Connection, Failure>>>(
    session: &Client,
    connect: impl FnOnce() -> F,
) -> Result<(), Failure> {
    if value(session, GOT_OUR_STARTUP_PACKET).await?.is_some() {
        return Ok(());
    }
    let own = value(session, BACKEND).await?;
    let (second, connection) = connect().await?;
    let Some(other) = backend_unless_queued(&second, session).await? else { return Ok(()) };
    let mut is_shared = own.as_ref() == Some(&other);
    for _ in 0..ROUNDS {
        // Twice, because a pooler may hand out two backends in turn.
        for (client, expected) in [(session, own.as_ref()), (&second, Some(&other))] {
            for _ in 0..2 {
                is_shared = is_shared || value(client, BACKEND).await?.as_ref() != expected;
            }
        }
    }
    if is_shared {
        return Err(Failure::Unfit(SHARES.to_owned()));
    }
    second.batch_execute(LAST_STATEMENT).await?;
    // Without its client, the connection sends Terminate and ends.
    drop(second);
    drop(connection.await);
    wait_for_reset(session, &other).await
}

/// `None` if the pool is full, and `session` overtakes `second` in the queue: then it keeps its backend while it is
/// idle.
async fn backend_unless_queued(
    second: &Client,
    session: &Client,
) -> Result<Option<String>, Failure> {
    let mut asked = pin!(value(second, BACKEND));
    if let Ok(answer) = timeout(ANSWER_TIMEOUT, &mut asked).await {
        return answer;
    }
    value(session, BACKEND).await?;
    timeout(ANSWER_TIMEOUT, asked).await.unwrap_or(Ok(None))
}

async fn wait_for_reset(session: &Client, backend: &str) -> Result<(), Failure> {
    let backend = postgres_protocol::escape::escape_literal(backend);
    let untouched =
        format!("SELECT 1 FROM pg_stat_activity WHERE pid={backend} AND query='{LAST_STATEMENT}'");
    let deadline = Instant::now() + 2 * ANSWER_TIMEOUT;
    while value(session, &untouched).await?.is_some() {
        if Instant::now() > deadline {
            return Err(Failure::Unfit(KEEPS.to_owned()));
        }
        sleep(POLL).await;
    }
    Ok(())
}

/// The first column of the first row. It is one transaction, and prepares no statement.
async fn value(client: &Client, query: &str) -> Result<Option<String>, Failure> {
    let messages = client.simple_query(&format!("{FOR_ONE_QUERY}; {query}")).await?;
    Ok(messages.iter().find_map(|message| match message {
        SimpleQueryMessage::Row(row) => row.try_get(0).ok()?.map(str::to_owned),
        _ => None,
    }))
}
