//! Options of `plimsoll router`.

use std::path::PathBuf;
use std::time::Duration;

use super::choices::DefaultLevel;
use super::connection::tls_mode;
use super::error::{Fault, Problem, at};
use super::files::Files;
use super::raw::RawRouter;
use super::router_user::{RouterUser, user};
use super::units::{DurationText, in_range};
use super::{ClusterConfig, HttpAccess, QueryConfig, TlsMode, address, http, query};

/// A router: where applications connect.
#[derive(Debug, Clone)]
pub struct RouterConfig {
    /// Shared by all processes of the cluster.
    pub cluster: ClusterConfig,
    /// `cluster.encryption`
    pub encryption: super::Encryption,
    /// `host:port` of the MySQL protocol.
    pub listen: String,
    /// The further addresses in `router.listen`.
    pub also_listen: Vec<String>,
    /// The member whose agent is in the same file, and so on the same host.
    pub member: Option<crate::cluster::MemberName>,
    /// `host:port` of each coordinator.
    pub coordinators: Vec<String>,
    /// Sessions at a time. Default: 1000.
    pub connections: usize,
    /// A session that sends no command for this long is closed. `Duration::MAX` for "never". Default: 8 h.
    pub idle: Duration,
    /// How long a statement waits for a server that may serve it. Default: 10 s.
    pub max_wait: Duration,
    /// TLS for applications. Default: none.
    pub tls: Option<RouterTls>,
    /// TLS towards the servers.
    pub server_tls: TlsMode,
    /// Where the router saves the coordinators' addresses. Default: none.
    pub data_dir: Option<std::path::PathBuf>,
    /// Names that are not in `users` are the servers' accounts.
    pub server_accounts: bool,
    /// A server account is chosen by the client's address.
    pub match_client_address: bool,
    /// Their names differ. At least one, unless `server_accounts` is set.
    pub users: Vec<RouterUser>,
    /// SQL over HTTP. Default: none.
    pub query: Option<QueryConfig>,
    /// `host:port` for health, status and metrics, and its authentication. Default: none.
    pub http: Option<(String, HttpAccess)>,
    /// The level of reads that specify none. Default: `Strong`.
    pub consistency: DefaultLevel,
    /// Without `tls`, a self-signed certificate is offered. Default: true.
    pub self_signed_tls: bool,
    /// Read-only transactions run on replicas. Default: true.
    pub transactions_on_replicas: bool,
}

impl RouterConfig {
    /// The default level of a user, by its name at the router.
    pub fn consistency_of(&self, user: &str) -> DefaultLevel {
        let user = self.users.iter().find(|known| known.name == user);
        user.and_then(|user| user.consistency).unwrap_or(self.consistency)
    }
}

/// PEM files for TLS with clients.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct RouterTls {
    /// The chain that clients see.
    pub cert: PathBuf,
    /// Its private key.
    pub key: PathBuf,
}

/// A value beyond a machine's file descriptors is probably a typo.
const CONNECTIONS: (usize, usize) = (1, 100_000);
const IDLE: (DurationText, DurationText) =
    (DurationText(Duration::from_secs(1)), DurationText(Duration::from_secs(365 * 86_400)));
const MAX_WAIT: (DurationText, DurationText) =
    (DurationText(Duration::from_millis(1)), DurationText(Duration::from_secs(3600)));

pub(super) fn validate(
    raw: RawRouter,
    (cluster, encryption): (ClusterConfig, super::Encryption),
    access: Option<HttpAccess>,
    files: &Files,
) -> Result<RouterConfig, Fault> {
    let listener = |address: String| {
        at("router.http", address::check(&address))?;
        http::required(access.clone(), "router.http", &address).map(|access| (address, access))
    };
    let http = raw.http.map(listener).transpose()?;
    let mut addresses = raw.listen.split(',').map(|address| address.trim().to_owned());
    let (listen, also_listen) = (addresses.next().unwrap_or_default(), Vec::from_iter(addresses));
    at("router.listen", address::check(&listen).and(address::check_list(&also_listen)))?;
    at("router.coordinators", address::check_list(&raw.coordinators))?;
    if raw.coordinators.is_empty() {
        return at("router.coordinators", Err(Problem::Empty("list the coordinators")));
    }
    at("router.connections", in_range(raw.connections, CONNECTIONS))?;
    let idle = at("router.idle", raw.idle.within(IDLE))?;
    at("router.max_wait", in_range(raw.max_wait, MAX_WAIT))?;
    let tls = raw.tls.map(|tls| RouterTls { cert: files.path(tls.cert), key: files.path(tls.key) });
    let server_tls =
        at("router.server_tls_ca", tls_mode(raw.server_tls, raw.server_tls_ca, files))?;
    let mut users: Vec<RouterUser> = Vec::new();
    for raw in raw.users {
        let user = user(raw, files)?;
        if users.iter().any(|known| known.name == user.name) {
            return at("router.users", Err(Problem::Twice(user.name)));
        }
        users.push(user);
    }
    if users.is_empty() && !raw.server_accounts {
        return at(
            "router.users",
            Err(Problem::Empty(
                "list the accounts that may log in to the router, or set server_accounts = true",
            )),
        );
    }
    let consistency = raw.consistency.unwrap_or(DefaultLevel::Strong);
    let shared =
        query::Shared { users: &users, tls: &server_tls, max_wait: raw.max_wait.0, consistency };
    let query = raw.query.map(|raw| query::validate(raw, shared, access)).transpose()?;
    Ok(RouterConfig {
        cluster,
        encryption,
        listen,
        also_listen,
        member: None,
        coordinators: raw.coordinators,
        connections: raw.connections,
        idle: idle.map_or(Duration::MAX, |idle| idle.0),
        max_wait: raw.max_wait.0,
        tls,
        server_tls,
        data_dir: raw.data_dir.map(|path| files.path(path)),
        server_accounts: raw.server_accounts,
        match_client_address: raw.match_client_address && raw.server_accounts,
        users,
        query,
        http,
        consistency,
        self_signed_tls: raw.self_signed_tls.unwrap_or(true),
        transactions_on_replicas: raw.transactions_on_replicas.unwrap_or(true),
    })
}

#[cfg(test)]
mod tests {
    use std::path::Path;

    use super::*;
    use crate::config::Config;

    fn parse(keys: &str, user_keys: &str) -> Result<RouterConfig, String> {
        let text = format!(
            "[cluster]\nname = 'c'\nsecret_env = 'S'\n[http]\ntoken_env = 'S'\n\
             [router]\nlisten = 'h:1'\ncoordinators = ['h:2']\n{keys}\n\
             users = [{{ name = 'a', password_env = 'S'{user_keys} }}]"
        );
        let env = |_: &str| Some("0123456789abcdef".to_owned());
        let parsed = Config::parse(&text, Path::new("p.toml"), &env);
        parsed.and_then(Config::into_router).map_err(|error| error.to_string())
    }

    #[test]
    fn levels_and_the_http_port_are_read() {
        let keys = "consistency = 'strong'\nhttp = 'h:3'";
        let options = parse(keys, ", consistency = 'bounded=2s'").unwrap();
        assert_eq!(options.consistency, DefaultLevel::Strong);
        assert_eq!(options.consistency_of("a"), DefaultLevel::Bounded(Duration::from_secs(2)));
        assert_eq!(options.http.unwrap().0, "h:3");
    }

    #[test]
    fn bad_values_are_refused_with_the_fix() {
        for (keys, user_keys, expected) in [
            ("consistency = 'token'", "", "write \"session\""),
            ("", ", consistency = 'bounded=soon'", "invalid duration"),
            ("http = 'h'", "", "write host:port"),
            ("http = 'h:1'", "", "is also router.listen"),
        ] {
            let error = parse(keys, user_keys).unwrap_err();
            assert!(error.contains(expected), "{error}");
        }
    }
}
