//! `mysql://USER:PASSWORD@HOST:PORT/DATABASE?NAME=VALUE`, whose parameters are options of the `mysql` client.

use std::path::PathBuf;

use plimsoll_mysql_backend::feed::matches;
use plimsoll_node::config::{ClientCertificate, Secret, TlsMode};
use plimsoll_node::server_tls::system_roots;

use super::Parts;

const FORM: &str = "write mysql://USER@HOST:PORT or mysql://USER@localhost?socket=PATH, and \
    percent-encode special characters";
const PARAMETERS: &str = "the URL's only parameters are socket, password, ssl-mode, ssl-ca, ssl-cert, ssl-key, ssl and \
    ssl-verify-server-cert";

/// An account, and where and how to log in with it.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(crate) struct ServerUrl {
    pub user: String,
    pub password: Option<Secret>,
    pub endpoint: Endpoint,
    pub tls: TlsMode,
    pub client_certificate: Option<ClientCertificate>,
}

#[derive(Debug, Clone, PartialEq, Eq)]
pub(crate) enum Endpoint {
    /// `localhost` without a port: the default socket if there is one, as for the `mysql` client.
    Local,
    Socket(PathBuf),
    /// An IPv6 host has no brackets.
    Tcp(String, u16),
}

/// The URL of an external source, which may name a database.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(crate) struct ExternalUrl {
    pub server: ServerUrl,
    pub database: Option<String>,
}

impl ServerUrl {
    pub fn parse(text: &str) -> Result<ServerUrl, String> {
        match ExternalUrl::parse(text)? {
            ExternalUrl { server, database: None } => Ok(server),
            _ => Err(format!("the URL must not name a database: all are replicated; {FORM}")),
        }
    }
}

impl ExternalUrl {
    pub fn parse(text: &str) -> Result<ExternalUrl, String> {
        if super::PostgresUrl::is_meant(text) {
            return Err("this command needs a MySQL or MariaDB server, not PostgreSQL".to_owned());
        }
        let parts = Parts::parse(text, FORM)?;
        if !["mysql", "mariadb"].contains(&&*parts.scheme) {
            return Err(format!("the URL must start with mysql:// or mariadb://; {FORM}"));
        }
        if parts.database.as_ref().is_some_and(|name| name.contains(['/', '.', ',', '*'])) {
            return Err("the URL's database name cannot have one of / . , * (leave it out, and select tables instead)".into());
        }
        let options = Options::of(parts.parameters)?;
        let server = ServerUrl {
            user: parts.user.unwrap_or_else(|| "root".to_owned()),
            tls: options.tls()?,
            client_certificate: options.client_certificate()?,
            password: options.password.map(Secret::new).or(parts.password),
            endpoint: endpoint(parts.host, parts.port, options.socket)?,
        };
        Ok(ExternalUrl { server, database: parts.database })
    }

    /// The pattern for all tables of the URL's database.
    pub fn tables(&self) -> Option<String> {
        self.database.as_ref().map(|name| format!("{name}.*"))
    }

    /// Narrows lists of `DATABASE.TABLE` to the URL's database. An entry that names it stays as it is, so that it still
    /// equals the stored filter of an earlier run. Returns whether an entry has changed.
    pub fn bound<'a>(
        &self,
        lists: impl IntoIterator<Item = &'a mut String>,
    ) -> Result<bool, String> {
        // It has no `*`, `.` or `,`, so it stands for itself in an entry.
        let Some(database) = &self.database else { return Ok(false) };
        let narrowed = |entry: &str| match entry.split_once('.') {
            Some((pattern, table)) if matches(pattern, database) => {
                Ok(format!("{database}.{table}"))
            }
            _ => Err(format!(
                "the table filter {entry} matches nothing in the URL's database, {database}. Correct it, or leave \
                 the database out of the URL. To resume an earlier run with that URL, pass its --state-dir"
            )),
        };
        let mut has_changed = false;
        for list in lists {
            let entries: Result<Vec<String>, String> = list.split(',').map(narrowed).collect();
            has_changed |= std::mem::replace(list, entries?.join(",")) != *list;
        }
        Ok(has_changed)
    }
}

fn endpoint(
    host: Option<String>,
    port: Option<u16>,
    socket: Option<String>,
) -> Result<Endpoint, String> {
    let host = host.unwrap_or_else(|| "localhost".to_owned());
    let is_localhost = host.eq_ignore_ascii_case("localhost");
    match (socket, port) {
        (Some(path), None) if is_localhost => Ok(Endpoint::Socket(path.into())),
        (Some(_), _) => Err(format!("the URL has a socket, and also a host or port; {FORM}")),
        (None, None) if is_localhost => Ok(Endpoint::Local),
        (None, None) if host.starts_with('/') => Ok(Endpoint::Socket(host.into())),
        (None, port) => Ok(Endpoint::Tcp(host, port.unwrap_or(3306))),
    }
}

#[derive(Default)]
struct Options {
    socket: Option<String>,
    password: Option<String>,
    mode: Option<String>,
    ca: Option<String>,
    cert: Option<String>,
    key: Option<String>,
    ssl: Option<String>,
    verify: Option<String>,
}

impl Options {
    /// Drivers spell `ssl-mode` also `ssl_mode` and `sslMode`. As on a command line, the last value counts.
    fn of(parameters: Vec<(String, String)>) -> Result<Options, String> {
        let mut all = Options::default();
        for (name, value) in parameters {
            let option = match &*name.to_lowercase().replace(['-', '_'], "") {
                "socket" | "unixsocket" => &mut all.socket,
                "password" => &mut all.password,
                "sslmode" => &mut all.mode,
                "sslca" => &mut all.ca,
                "sslcert" => &mut all.cert,
                "sslkey" => &mut all.key,
                "ssl" => &mut all.ssl,
                "sslverifyservercert" => &mut all.verify,
                _ => return Err(PARAMETERS.to_owned()),
            };
            *option = Some(value).filter(|value| !value.is_empty());
        }
        Ok(all)
    }

    fn tls(&self) -> Result<TlsMode, String> {
        let ca = self.ca.as_ref().map(PathBuf::from);
        let implied = match (switch(self.ssl.as_deref())?, switch(self.verify.as_deref())?) {
            (_, Some(true)) => "VERIFY_IDENTITY",
            (Some(false), _) => "DISABLED",
            (_, None) if ca.is_some() => "VERIFY_CA",
            (Some(true), _) => "REQUIRED",
            (None, _) => "PREFERRED",
        };
        if self.mode.is_some() && (self.ssl.is_some() || self.verify.is_some()) {
            return Err("ssl-mode replaces ssl and ssl-verify-server-cert: leave those out".into());
        }
        match &*self.mode.as_deref().unwrap_or(implied).to_uppercase().replace('-', "_") {
            "DISABLED" => Ok(TlsMode::Disabled),
            "PREFERRED" => Ok(TlsMode::Preferred),
            "REQUIRED" => Ok(TlsMode::Required),
            "VERIFY_CA" => ca.map(|ca| TlsMode::VerifyCa { ca }).ok_or_else(|| {
                "VERIFY_CA needs ssl-ca=FILE; for a certificate of a public CA, write VERIFY_IDENTITY".into()
            }),
            "VERIFY_IDENTITY" => Ok(TlsMode::VerifyFull { ca: ca.unwrap_or_else(system_roots) }),
            _ => Err("ssl-mode must be DISABLED, PREFERRED, REQUIRED, VERIFY_CA or VERIFY_IDENTITY".into()),
        }
    }

    fn client_certificate(&self) -> Result<Option<ClientCertificate>, String> {
        match (&self.cert, &self.key) {
            (None, None) => Ok(None),
            (None, Some(_)) => Err("ssl-key needs ssl-cert=FILE".to_owned()),
            (Some(cert), key) => {
                let key = key.as_ref().unwrap_or(cert).into();
                Ok(Some(ClientCertificate { cert: cert.into(), key }))
            }
        }
    }
}

fn switch(value: Option<&str>) -> Result<Option<bool>, String> {
    match value.map(str::to_lowercase).as_deref() {
        None => Ok(None),
        Some("1" | "true" | "on") => Ok(Some(true)),
        Some("0" | "false" | "off") => Ok(Some(false)),
        Some(_) => Err("ssl and ssl-verify-server-cert must be true or false".to_owned()),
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
            ("mysql://localhost?socket=/run/a@b.sock", "root", socket("/run/a@b.sock")),
            ("mysql://dba@%2Frun%2FMy.sock", "dba", socket("/run/My.sock")),
            ("mysql:///?socket=/run/my.sock", "root", socket("/run/my.sock")),
        ] {
            let url = ServerUrl::parse(text).unwrap();
            assert_eq!((&*url.user, url.endpoint, url.tls), (user, endpoint, TlsMode::Preferred));
        }
        let url = ExternalUrl::parse("mysql://r:a%40b@db/my%20shop").unwrap();
        assert_eq!(url.server.password, Some(Secret::new("a@b")));
        assert_eq!(url.database.as_deref(), Some("my shop"));
    }

    #[test]
    fn the_database_bounds_the_filters() {
        let bound = |url: &str, list: &str| {
            let mut list = list.to_owned();
            ExternalUrl::parse(url).unwrap().bound([&mut list]).ok().map(|_| list)
        };
        for (list, expected) in [
            ("*.orders,sh*.a.b,shop.*", Some("shop.orders,shop.a.b,shop.*")),
            ("shop.t,other.t", None),
            ("Shop.t", None),
            ("shop_*.t", None),
        ] {
            assert_eq!(bound("mysql://db/shop", list).as_deref(), expected, "{list}");
            assert_eq!(bound("mysql://db", list).as_deref(), Some(list));
        }
    }

    #[test]
    fn the_spellings_of_mariadb_and_of_drivers_are_read() {
        for (query, tls) in [
            ("sslMode=required", TlsMode::Required),
            ("ssl=true", TlsMode::Required),
            ("ssl=0", TlsMode::Disabled),
            ("ssl_ca=a+b", TlsMode::VerifyCa { ca: "a+b".into() }),
            ("ssl-verify-server-cert=1&ssl-ca=a", TlsMode::VerifyFull { ca: "a".into() }),
            ("ssl-mode=VERIFY_IDENTITY", TlsMode::VerifyFull { ca: system_roots() }),
        ] {
            assert_eq!(ServerUrl::parse(&format!("mysql://db?{query}")).unwrap().tls, tls);
        }
    }

    #[test]
    fn errors_name_the_cause_and_never_the_password() {
        for (text, expected) in [
            ("mysql://root:1/hunter2#@localhost", "%2F"),
            ("root:hunter2@localhost", "must start with"),
            ("redis://localhost", "must start with"),
            ("postgres://localhost/app", "not PostgreSQL"),
            ("db1", "invalid URL"),
            ("mysql://localhost:70000", "invalid port"),
            ("mysql://localhost:0", "1 to 65535"),
            ("mysql://localhost/shop", "must not name a database"),
            ("mysql://r@db/a*", "select tables"),
            ("mysql://r@db?pwd=hunter2", "only parameters"),
            ("mysql://r:hunter2@db?ssl-mode=VERIFY_CA", "ssl-ca=FILE"),
            ("mysql://r@db?ssl-mode=hunter2", "must be DISABLED"),
            ("mysql://db1?socket=/a", "also a host"),
            ("mysql://a%0Ab@localhost", "control character"),
        ] {
            let error = ServerUrl::parse(text).unwrap_err();
            assert!(error.contains(expected) && !error.contains("hunter2"), "{text}: {error}");
        }
    }
}
