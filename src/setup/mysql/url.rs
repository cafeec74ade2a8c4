//! The URL of a server: `mysql://USER@HOST:PORT`, or `mysql://USER@localhost?socket=PATH`. [pure]

use std::path::PathBuf;

use percent_encoding::percent_decode_str;
use url::{Host, Url};

/// Far more than a user, a host and a socket path take.
const BYTES_MAX: usize = 2048;

const FORM: &str = "write mysql://USER@HOST:PORT or mysql://USER@localhost?socket=PATH, and \
    percent-encode special characters";
pub(crate) const NO_PASSWORD: &str = "a password in the URL would show in the process list and the shell's \
    history; leave it out to be prompted, or use --password-file or PLIMSOLL_PASSWORD";

/// An account and where to log in with it.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(crate) struct ServerUrl {
    pub user: String,
    pub endpoint: Endpoint,
}

#[derive(Debug, Clone, PartialEq, Eq)]
pub(crate) enum Endpoint {
    /// `localhost` without a port: the default socket if there is one, as for the `mysql` client.
    Local,
    Socket(PathBuf),
    /// An IPv6 host has no brackets.
    Tcp(String, u16),
}

impl ServerUrl {
    /// An error never quotes `text`, which may hold a password.
    pub fn parse(text: &str) -> Result<ServerUrl, String> {
        let url = without_password(text, FORM)?;
        if url.scheme().starts_with("postgres") {
            return Err("this command needs a MySQL or MariaDB server, not PostgreSQL".to_owned());
        }
        if !["mysql", "mariadb"].contains(&url.scheme()) || !url.has_authority() {
            return Err(format!("the URL must start with mysql:// or mariadb://; {FORM}"));
        }
        if !["", "/"].contains(&url.path()) || url.fragment().is_some() {
            return Err(format!("the URL must not name a database: all are replicated; {FORM}"));
        }
        let user = if url.username().is_empty() { "root" } else { url.username() };
        Ok(ServerUrl { user: decode(user)?, endpoint: endpoint(&url)? })
    }
}

/// Parses a URL of any scheme. `form` says how to write it.
pub(crate) fn without_password(text: &str, form: &str) -> Result<Url, String> {
    if text.len() > BYTES_MAX {
        return Err(format!("the URL is longer than {BYTES_MAX} bytes"));
    }
    // Checked on the text: a password with a `/`, `?` or `#` is not parsed as one.
    let login = text.split_once("://").and_then(|(_, rest)| rest.rsplit_once('@'));
    if login.is_some_and(|(login, _)| login.contains(':')) {
        return Err(NO_PASSWORD.to_owned());
    }
    let url = Url::parse(text).map_err(|error| format!("invalid URL ({error}); {form}"))?;
    if url.password().is_some() { Err(NO_PASSWORD.to_owned()) } else { Ok(url) }
}

pub(crate) fn host_of(url: &Url) -> Result<String, String> {
    Ok(match url.host() {
        None => "localhost".to_owned(),
        Some(Host::Domain(name)) => decode(name)?,
        Some(Host::Ipv4(address)) => address.to_string(),
        Some(Host::Ipv6(address)) => address.to_string(),
    })
}

fn endpoint(url: &Url) -> Result<Endpoint, String> {
    let host = host_of(url)?;
    let is_localhost = host.eq_ignore_ascii_case("localhost");
    match (socket_parameter(url)?, url.port()) {
        (Some(path), None) if is_localhost => Ok(Endpoint::Socket(path.into())),
        (Some(_), _) => Err(format!("the URL has a socket, and also a host or port; {FORM}")),
        (None, None) if is_localhost => Ok(Endpoint::Local),
        (None, None) if host.starts_with('/') => Ok(Endpoint::Socket(host.into())),
        (None, Some(0)) => Err("the URL's port must be 1 to 65535".to_owned()),
        (None, port) => Ok(Endpoint::Tcp(host, port.unwrap_or(3306))),
    }
}

fn socket_parameter(url: &Url) -> Result<Option<String>, String> {
    let mut socket = None;
    for parameter in url.query().unwrap_or_default().split('&').filter(|one| !one.is_empty()) {
        match parameter.split_once('=') {
            Some(("socket" | "unix_socket", path)) if socket.is_none() && !path.is_empty() => {
                socket = Some(decode(path)?);
            }
            Some(("password", _)) => return Err(NO_PASSWORD.to_owned()),
            _ => return Err(format!("the URL's only parameter is one socket=PATH; {FORM}")),
        }
    }
    Ok(socket)
}

pub(crate) fn decode(text: &str) -> Result<String, String> {
    match percent_decode_str(text).decode_utf8() {
        Ok(text) if !text.contains(char::is_control) => Ok(text.into_owned()),
        _ => Err("the URL encodes a control character, or bytes that are not UTF-8".to_owned()),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn every_form_is_read() {
        let tcp = |host: &str, port| Endpoint::Tcp(host.to_owned(), port);
        let socket = |path: &str| Endpoint::Socket(path.into());
        for (text, user, endpoint) in [
            ("mysql://root@localhost", "root", Endpoint::Local),
            ("mariadb://localhost/", "root", Endpoint::Local),
            ("mysql://dba@localhost:3307", "dba", tcp("localhost", 3307)),
            ("MySQL://a%40b%3Ac@10.0.0.1", "a@b:c", tcp("10.0.0.1", 3306)),
            ("mysql://dba@[::1]:3307", "dba", tcp("::1", 3307)),
            ("mysql://dba@localhost?socket=/run/a+b%20c.sock", "dba", socket("/run/a+b c.sock")),
            ("mysql://dba@%2Frun%2FMy.sock", "dba", socket("/run/My.sock")),
            ("mysql:///?socket=/run/my.sock", "root", socket("/run/my.sock")),
        ] {
            assert_eq!(ServerUrl::parse(text), Ok(ServerUrl { user: user.into(), endpoint }));
        }
    }

    #[test]
    fn errors_name_the_cause_and_never_the_password() {
        for (text, expected) in [
            ("mysql://root:hunter2@localhost", "--password-file"),
            ("mysql://root:1/hunter2#@localhost", "--password-file"),
            ("mysql://root@localhost?password=hunter2", "--password-file"),
            ("root:hunter2@localhost", "must start with"),
            ("redis://localhost", "must start with"),
            ("postgres://localhost/app", "not PostgreSQL"),
            ("db1", "invalid URL"),
            ("mysql://localhost:70000", "invalid port"),
            ("mysql://localhost:0", "1 to 65535"),
            ("mysql://localhost/shop", "must not name a database"),
            ("mysql://localhost?ssl=true", "only parameter"),
            ("mysql://db1?socket=/a", "also a host"),
            ("mysql://a%0Ab@localhost", "control character"),
        ] {
            let error = ServerUrl::parse(text).unwrap_err();
            assert!(error.contains(expected) && !error.contains("hunter2"), "{text}: {error}");
        }
    }
}
