//! Logs in, with the settings that every session needs whatever the server, database and role have as defaults.

use std::sync::atomic::{AtomicBool, Ordering};
use std::time::Duration;

use plimsoll_node::config::ServerConfig;
use tokio_postgres::config::SslMode;
use tokio_postgres::{Client, Config, NoTls};
use tokio_postgres_rustls::MakeRustlsConnect;
use tokio_util::task::AbortOnDropHandle;

/// A server whose host has answered nothing for so long is gone.
const SILENCE: Duration = Duration::from_secs(10);
/// The oldest supported `server_version_num`.
pub const OLDEST: i32 = 150_000;

/// Values are read and written as text, in these formats. Users' objects cannot hide the system's.
/// The statements share one transaction, which has begun with the default isolation level.
pub const SETTINGS: &str = "SET statement_timeout=0; SET transaction_isolation='read committed'; \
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

/// [`OPTIONS`], and those that only a superuser may set. A login trigger can fail, or write and so wait for the agent that
/// is logging in. A missing library refuses every login.
pub(crate) fn superuser_options() -> String {
    let triggers =
        if HAS_LOGIN_TRIGGERS.load(Ordering::Relaxed) { " -c event_triggers=off" } else { "" };
    format!("{OPTIONS} -c session_preload_libraries= -c local_preload_libraries={triggers}")
}

/// Older servers refuse `event_triggers`, and log that. All servers of a cluster have the same major version.
static HAS_LOGIN_TRIGGERS: AtomicBool = AtomicBool::new(false);

/// Tells later logins of this process the version of the servers.
pub fn expect_major(major: u32) {
    HAS_LOGIN_TRIGGERS.store(major >= 17, Ordering::Relaxed);
}

/// Returns the client, and the task that runs its connection.
pub async fn log_in(
    server: &ServerConfig,
    database: &str,
    options: Option<&str>,
    tls: Option<&rustls::ClientConfig>,
) -> Result<(Client, AbortOnDropHandle<()>), tokio_postgres::Error> {
    let mut login = Config::new();
    if !server.host.starts_with('/') {
        for address in plimsoll_node::dns::resolve(&server.host).await.unwrap_or_default() {
            login.host(&server.host).hostaddr(address);
        }
    }
    if login.get_hosts().is_empty() {
        // A socket directory, or a name for which the driver reports the error.
        login.host(&server.host);
    }
    login.port(server.port).dbname(database);
    login.user(&server.user).password(server.password.reveal()).application_name("plimsoll");
    if let Some(options) = options {
        login.options(options);
    }
    login.keepalives_idle(SILENCE).keepalives_interval(SILENCE / 2).keepalives_retries(3);
    let (client, connection) = match tls {
        Some(tls) => {
            let tls = MakeRustlsConnect::new(tls.clone());
            let (client, connection) = login.ssl_mode(SslMode::Require).connect(tls).await?;
            (client, tokio::spawn(async move { drop(connection.await) }))
        }
        None => {
            let (client, connection) = login.ssl_mode(SslMode::Disable).connect(NoTls).await?;
            (client, tokio::spawn(async move { drop(connection.await) }))
        }
    };
    Ok((client, AbortOnDropHandle::new(connection)))
}
