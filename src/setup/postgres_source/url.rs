//! The URL of a superuser's login at a PostgreSQL server on this host. [pure]

use std::path::PathBuf;

use plimsoll_node::config::TlsMode;

use crate::setup::mysql::url::{decode, host_of, without_password};
use crate::setup::postgres_replica::url::{PostgresUrl, tls};

const FORM: &str = "write postgres://USER@HOST:PORT/DATABASE or postgres://USER@localhost?host=SOCKET_DIRECTORY, and \
    percent-encode special characters";

/// A role, and where to log in with it.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(crate) struct AdminUrl {
    pub user: String,
    pub endpoint: Endpoint,
    /// `None`: the default.
    pub port: Option<u16>,
    pub database: String,
    pub tls: TlsMode,
}

#[derive(Debug, Clone, PartialEq, Eq)]
pub(crate) enum Endpoint {
    /// `localhost`, or no host: the default socket, and then TCP.
    Local,
    /// The socket's directory.
    Socket(PathBuf),
    /// An IPv6 host has no brackets.
    Tcp(String),
}

impl AdminUrl {
    /// An error never quotes `text`, which may hold a password.
    pub fn parse(text: &str) -> Result<AdminUrl, String> {
        if !PostgresUrl::is_meant(text) || !text.contains("://") {
            return Err(format!("the URL must start with postgres://; {FORM}"));
        }
        let mut url = without_password(&with_host(text), FORM)?;
        let (mut host, mut port, mut for_tls) = (host_of(&url)?, url.port(), Vec::new());
        for parameter in url.query().unwrap_or_default().split('&').filter(|one| !one.is_empty()) {
            match parameter.split_once('=') {
                Some(("host", value)) if host == "localhost" && !value.is_empty() => {
                    host = decode(value)?
                }
                Some(("port", value)) if port.is_none() => port = Some(value.parse().unwrap_or(0)),
                Some(("sslmode" | "sslrootcert" | "password", _)) => {
                    for_tls.push(parameter.to_owned())
                }
                _ => {
                    let only = "the URL's only parameters are host, port, sslmode and sslrootcert, each once";
                    return Err(format!("{only}; {FORM}"));
                }
            }
        }
        url.set_query(Some(&for_tls.join("&")));
        let path = url.path().strip_prefix('/').unwrap_or_default();
        if path.contains('/') || url.fragment().is_some() {
            return Err(format!("the URL can name only one database; {FORM}"));
        }
        if port == Some(0) {
            return Err("the URL's port must be 1 to 65535".to_owned());
        }
        let endpoint = match host {
            host if host.eq_ignore_ascii_case("localhost") => Endpoint::Local,
            host if host.starts_with('/') => Endpoint::Socket(host.into()),
            host => Endpoint::Tcp(host),
        };
        let or_postgres = |part: &str| decode(if part.is_empty() { "postgres" } else { part });
        let (user, database) = (or_postgres(url.username())?, or_postgres(path)?);
        Ok(AdminUrl { user, endpoint, port, database, tls: tls(&url)? })
    }
}

/// libpq allows a user or a port without a host, and the URL standard does not.
fn with_host(text: &str) -> String {
    let Some((scheme, rest)) = text.split_once("://") else { return text.to_owned() };
    let authority = rest.split(['/', '?', '#']).next().unwrap_or_default();
    let (login, place) = rest.split_at(authority.rfind('@').map_or(0, |at| at + 1));
    let is_missing = place.is_empty() || place.starts_with([':', '/', '?']);
    format!("{scheme}://{login}{}{place}", if is_missing { "localhost" } else { "" })
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_forms_of_libpq_are_read() {
        let socket = || Endpoint::Socket("/run/pg".into());
        for (text, user, endpoint, port, database) in [
            ("postgres://localhost", "postgres", Endpoint::Local, None, "postgres"),
            ("postgresql:///app", "postgres", Endpoint::Local, None, "app"),
            ("postgres://dba@:5433/app", "dba", Endpoint::Local, Some(5433), "app"),
            ("postgres://dba@/?host=/run/pg&port=1", "dba", socket(), Some(1), "postgres"),
            ("postgres://dba@%2Frun%2Fpg:2/a%20b", "dba", socket(), Some(2), "a b"),
            ("postgres://a%40b@[::1]", "a@b", Endpoint::Tcp("::1".into()), None, "postgres"),
        ] {
            let (user, database, tls) = (user.into(), database.into(), TlsMode::Disabled);
            assert_eq!(AdminUrl::parse(text), Ok(AdminUrl { user, endpoint, port, database, tls }));
        }
    }

    #[test]
    fn errors_name_the_cause_and_never_the_password() {
        for (text, expected) in [
            ("postgres://u:hunter2@/app", "--password-file"),
            ("postgres://u@db?password=hunter2", "--password-file"),
            ("postgres://u@db?host=/run", "only parameters"),
            ("postgres://u@db?port=hunter2", "1 to 65535"),
            ("postgres://u@db/a/b", "one database"),
            ("postgres://u@db?sslmode=require", "only if it can check"),
            ("redis://u:hunter2@db", "must start with"),
        ] {
            let error = AdminUrl::parse(text).unwrap_err();
            assert!(error.contains(expected) && !error.contains("hunter2"), "{text}: {error}");
        }
    }
}
