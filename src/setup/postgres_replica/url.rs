//! The URL of a PostgreSQL database: `postgres://USER@HOST:PORT/DATABASE`, as libpq writes it. [pure]

use std::path::PathBuf;

use plimsoll_node::config::TlsMode;
use url::Url;

use crate::setup::mysql::url::{NO_PASSWORD, decode, host_of, without_password};

const FORM: &str =
    "write postgres://USER@HOST:PORT/DATABASE, and percent-encode special characters";

/// A database, and the role that the agent logs in with.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(crate) struct PostgresUrl {
    pub user: String,
    /// An IPv6 host has no brackets.
    pub host: String,
    pub port: u16,
    pub database: String,
    pub tls: TlsMode,
}

impl PostgresUrl {
    /// Whether `text` has one of PostgreSQL's schemes.
    pub fn is_meant(text: &str) -> bool {
        let scheme = text.trim_start().split_once(':').map(|(scheme, _)| scheme.to_lowercase());
        matches!(scheme.as_deref(), Some("postgres" | "postgresql"))
    }

    /// An error never quotes `text`, which may hold a password.
    pub fn parse(text: &str) -> Result<PostgresUrl, String> {
        let url = without_password(text, FORM)?;
        let (host, path) = (host_of(&url)?, url.path().strip_prefix('/').unwrap_or_default());
        if host.starts_with('/') {
            return Err(format!(
                "the agent connects to PostgreSQL by TCP, not by a socket; {FORM}"
            ));
        }
        if path.is_empty() || path.contains('/') || url.fragment().is_some() {
            return Err(format!("the URL must name one database; {FORM}"));
        }
        if url.port() == Some(0) {
            return Err("the URL's port must be 1 to 65535".to_owned());
        }
        let user = if url.username().is_empty() { "plimsoll" } else { url.username() };
        let (user, database) = (decode(user)?, decode(path)?);
        Ok(PostgresUrl { user, host, port: url.port().unwrap_or(5432), database, tls: tls(&url)? })
    }
}

pub(crate) fn tls(url: &Url) -> Result<TlsMode, String> {
    let (mut mode, mut ca) = (None, None);
    for parameter in url.query().unwrap_or_default().split('&').filter(|one| !one.is_empty()) {
        match parameter.split_once('=') {
            Some(("sslmode", name)) if mode.is_none() => mode = Some(name),
            Some(("sslrootcert", path)) if ca.is_none() && !path.is_empty() => {
                ca = Some(PathBuf::from(decode(path)?));
            }
            Some(("password", _)) => return Err(NO_PASSWORD.to_owned()),
            _ => return Err("the URL's only parameters are one sslmode and one sslrootcert".into()),
        }
    }
    let why = match (mode, ca) {
        (None | Some("disable"), None) => return Ok(TlsMode::Disabled),
        (Some("verify-ca"), Some(ca)) => return Ok(TlsMode::VerifyCa { ca }),
        (Some("verify-full"), Some(ca)) => return Ok(TlsMode::VerifyFull { ca }),
        (Some("verify-ca" | "verify-full"), None) => "this sslmode needs the CA's certificate",
        _ => "the agent uses TLS only if it can check the server's certificate",
    };
    Err(format!(
        "{why}: write ?sslmode=verify-full&sslrootcert=FILE, or verify-ca to accept any host name"
    ))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn every_part_is_read() {
        let expected = PostgresUrl {
            user: "a@b".to_owned(),
            host: "::1".to_owned(),
            port: 6432,
            database: "my app".to_owned(),
            tls: TlsMode::VerifyCa { ca: "/a+b.pem".into() },
        };
        let text = "PostgreSQL://a%40b@[::1]:6432/my%20app?sslrootcert=/a+b.pem&sslmode=verify-ca";
        assert!(PostgresUrl::is_meant(text) && !PostgresUrl::is_meant("mysql://postgres@db"));
        assert_eq!(PostgresUrl::parse(text), Ok(expected));
        let PostgresUrl { user, port, tls, .. } = PostgresUrl::parse("postgres://db/app").unwrap();
        assert_eq!((user.as_str(), port, tls), ("plimsoll", 5432, TlsMode::Disabled));
    }

    #[test]
    fn errors_name_the_cause_and_never_the_password() {
        for (text, expected) in [
            ("postgres://u:hunter2@db/app", "--password-file"),
            ("postgres://u@db/app?password=hunter2", "--password-file"),
            ("postgres://u@db", "one database"),
            ("postgres://u@db/a/b", "one database"),
            ("postgres://u@db:0/app", "1 to 65535"),
            ("postgres://u@%2Frun/app", "not by a socket"),
            ("postgres://u@db/app?sslmode=require", "only if it can check"),
            ("postgres://u@db/app?sslrootcert=ca.pem", "only if it can check"),
            ("postgres://u@db/app?sslmode=verify-full", "needs the CA"),
            ("postgres://u@db/app?options=hunter2", "only parameters"),
        ] {
            let error = PostgresUrl::parse(text).unwrap_err();
            assert!(error.contains(expected) && !error.contains("hunter2"), "{text}: {error}");
        }
    }
}
