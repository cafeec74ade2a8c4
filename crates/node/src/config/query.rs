//! Options of the router's HTTP: `[router.query]`.

use std::time::Duration;

use super::error::{Fault, Problem, at};
use super::raw::RawQuery;
use super::units::{DurationText, in_range};
use super::{DefaultLevel, HttpAccess, RouterUser, Secret, ServerConfig, TlsMode, address, http};

/// SQL over HTTP.
#[derive(Debug, Clone)]
pub struct QueryConfig {
    /// `host:port`.
    pub http: String,
    /// Authentication for that port.
    pub access: HttpAccess,
    /// The servers' account that all requests run as.
    pub user: String,
    /// Its password.
    pub password: Secret,
    /// TLS towards the servers.
    pub tls: TlsMode,
    /// The default database. Default: none.
    pub database: Option<String>,
    /// Read connections per server, and as many write connections to the source. Transactions hold at most half of
    /// them. Default: 32.
    pub connections: usize,
    /// `router.max_wait`: how long to wait for the source, or for a server that is fresh enough.
    pub max_wait: Duration,
    /// The server aborts a read after this long. Zero means no limit, as on the server. Default: 60 s.
    pub max_statement: Duration,
    /// A transaction without a request for so long is rolled back. Default: 30 s.
    pub transaction_idle: Duration,
    /// How long the answer of a write with an Idempotency-Key is kept. Default: 24 h.
    pub keep_answers: Duration,
    /// The level of requests that specify none: the user's default.
    pub consistency: DefaultLevel,
}

impl QueryConfig {
    /// A server, with the account of the requests.
    pub fn server(&self, host: String, port: u16) -> ServerConfig {
        let (user, password, tls) = (self.user.clone(), self.password.clone(), self.tls.clone());
        ServerConfig { host, port, user, password, tls, ..Default::default() }
    }
}

/// Half of them, rounded up, are for transactions.
const CONNECTIONS: (usize, usize) = (2, 10_000);
const MAX_STATEMENT: (DurationText, DurationText) =
    (DurationText(Duration::from_millis(1)), DurationText(Duration::from_secs(7 * 86_400)));
const TRANSACTION_IDLE: (DurationText, DurationText) =
    (DurationText(Duration::from_secs(1)), DurationText(Duration::from_secs(3600)));
/// Retries come within minutes, so a month is ample.
const KEEP_ANSWERS: (DurationText, DurationText) =
    (DurationText(Duration::from_secs(60)), DurationText(Duration::from_secs(31 * 86_400)));

/// The `[router]` settings that apply to both of its ports.
pub(super) struct Shared<'a> {
    /// At least one.
    pub users: &'a [RouterUser],
    /// Towards the servers.
    pub tls: &'a TlsMode,
    /// How long to wait for a suitable server.
    pub max_wait: Duration,
    /// The level of users that have none of their own.
    pub consistency: DefaultLevel,
}

pub(super) fn validate(
    raw: RawQuery,
    shared: Shared<'_>,
    access: Option<HttpAccess>,
) -> Result<QueryConfig, Fault> {
    at("router.query.http", address::check(&raw.http))?;
    let access = http::required(access, "router.query.http", &raw.http)?;
    at("router.query.connections", in_range(raw.connections, CONNECTIONS))?;
    let max_statement = at("router.query.max_statement", raw.max_statement.within(MAX_STATEMENT))?;
    at("router.query.transaction_idle", in_range(raw.transaction_idle, TRANSACTION_IDLE))?;
    at("router.query.keep_answers", in_range(raw.keep_answers, KEEP_ANSWERS))?;
    let mut users = shared.users.iter();
    let user = match &raw.user {
        None => users.next(),
        Some(name) => users.find(|user| user.name == *name),
    };
    let unknown = Problem::Empty("name one of router.users");
    let user = at("router.query.user", user.ok_or(unknown))?;
    Ok(QueryConfig {
        http: raw.http,
        access,
        user: user.server_user.clone(),
        password: user.server_password.clone(),
        tls: shared.tls.clone(),
        database: raw.database,
        connections: raw.connections,
        max_wait: shared.max_wait,
        max_statement: max_statement.map_or(Duration::ZERO, |limit| limit.0),
        transaction_idle: raw.transaction_idle.0,
        keep_answers: raw.keep_answers.0,
        consistency: user.consistency.unwrap_or(shared.consistency),
    })
}
