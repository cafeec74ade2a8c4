//! `postgres://USER:PASSWORD@HOST:PORT/DATABASE?NAME=VALUE`, as libpq completes it.

use std::os::unix::fs::PermissionsExt;
use std::path::{Path, PathBuf};

use plimsoll_node::config::{Secret, ServerConfig};

use super::Parts;
use super::libpq::{Environment, Parameters};
use crate::setup::password::Fallbacks;
use crate::terminal::output::note;

const FORM: &str = "write postgres://USER@HOST:PORT/DATABASE or postgres://USER@localhost?host=SOCKET_DIRECTORY, and \
    percent-encode special characters";
/// Where the packages put the socket. PostgreSQL's own default, /tmp, is open to every user, so it must be named.
const SOCKET_DIRECTORY: &str = "/var/run/postgresql";

/// A database, and a role's login there.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(crate) struct PostgresUrl {
    /// With the URL's password, if it has one. The host may be a socket's directory, and an IPv6 host has no brackets.
    pub login: Box<ServerConfig>,
    pub database: String,
    password_file: Option<PathBuf>,
}

impl PostgresUrl {
    /// Whether `text` has one of PostgreSQL's schemes.
    pub fn is_meant(text: &str) -> bool {
        let scheme = text.trim_start().split_once(':').map(|(scheme, _)| scheme.to_lowercase());
        matches!(scheme.as_deref(), Some("postgres" | "postgresql"))
    }

    /// For a PostgreSQL replica. As for libpq, the default database has the role's name.
    pub fn parse(text: &str) -> Result<PostgresUrl, String> {
        PostgresUrl::resolve(text, ("plimsoll", None), &variable)
    }

    fn resolve(
        text: &str,
        (user, database): (&str, Option<&str>),
        environment: Environment<'_>,
    ) -> Result<PostgresUrl, String> {
        if !PostgresUrl::is_meant(text) {
            return Err(format!("the URL must start with postgres://; {FORM}"));
        }
        let all = Parameters::resolve(Parts::parse(text, FORM)?, environment)?;
        let (user, tls) = (all.get("user").unwrap_or(user), all.tls()?);
        let login = ServerConfig {
            host: all.host(&tls)?.unwrap_or("localhost").to_owned(),
            port: all.port()?,
            user: user.to_owned(),
            password: Secret::new(all.get("password").unwrap_or_default()),
            tls,
            client_certificate: all.client_certificate(),
            requires_channel_binding: all.requires_channel_binding()?,
            startup_options: all.get("options").map(str::to_owned),
            ..ServerConfig::default()
        };
        Ok(PostgresUrl {
            login: Box::new(login),
            database: all.get("dbname").or(database).unwrap_or(user).to_owned(),
            password_file: all.file("passfile", ".pgpass"),
        })
    }

    /// Where libpq finds the password.
    pub fn passwords(&self) -> Fallbacks<'_> {
        let ServerConfig { host, port, user, password, .. } = &*self.login;
        let host = if host == SOCKET_DIRECTORY { "localhost" } else { host };
        let stock = move || {
            let named = variable("PGPASSWORD").filter(|password| !password.is_empty());
            named.map(Secret::new).or_else(|| {
                let login = [host, &port.to_string(), &self.database, user];
                pgpass_password(self.password_file.as_ref()?, login)
            })
        };
        let in_url = Some(password).filter(|password| !password.reveal().is_empty());
        Fallbacks { in_url, stock: Box::new(stock) }
    }
}

fn variable(name: &str) -> Option<String> {
    std::env::var(name).ok()
}

/// A superuser's login at a server on this host.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(crate) struct AdminUrl(pub PostgresUrl);

/// Where to try an [`AdminUrl`].
pub(crate) enum HostOrSocket {
    Socket(PathBuf),
    Tcp,
}

impl AdminUrl {
    pub fn parse(text: &str) -> Result<AdminUrl, String> {
        PostgresUrl::resolve(text, ("postgres", Some("postgres")), &variable).map(AdminUrl)
    }

    /// In the order to try them. `localhost` stands for the default socket too, where peer authentication works.
    pub fn places(&self) -> Vec<HostOrSocket> {
        let ServerConfig { host, port, .. } = &*self.0.login;
        let socket = |directory: &str| PathBuf::from(directory).join(format!(".s.PGSQL.{port}"));
        if host.starts_with('/') {
            return vec![HostOrSocket::Socket(socket(host))];
        }
        let named = variable("PGHOST").filter(|host| host.starts_with('/'));
        let default = Some(socket(named.as_deref().unwrap_or(SOCKET_DIRECTORY)));
        let default =
            default.filter(|path| host.eq_ignore_ascii_case("localhost") && path.exists());
        default.map(HostOrSocket::Socket).into_iter().chain([HostOrSocket::Tcp]).collect()
    }
}

/// The password of the first line for this host, port, database and user.
///
/// `file` is libpq's password file, whose lines are `HOST:PORT:DATABASE:USER:PASSWORD`.
fn pgpass_password(file: &Path, login: [&str; 4]) -> Option<Secret> {
    let metadata = file.metadata().ok().filter(std::fs::Metadata::is_file)?;
    if metadata.permissions().mode() & 0o077 != 0 {
        note(format!(
            "warning: {} is ignored, because others can access it; chmod 600 it",
            file.display()
        ));
        return None;
    }
    let text = std::fs::read(file).ok()?;
    let mut lines = text.split(|byte| *byte == b'\n').filter_map(|line| str::from_utf8(line).ok());
    lines.find_map(|line| password_in(line.trim_end_matches('\r'), login)).map(Secret::new)
}

fn password_in(line: &str, login: [&str; 4]) -> Option<String> {
    let mut rest = Some(line).filter(|line| !line.starts_with('#'))?;
    for wanted in login {
        let (value, after) = pgpass_field(rest);
        rest = after.filter(|_| rest.starts_with("*:") || value == wanted)?;
    }
    Some(pgpass_field(rest).0)
}

/// The text up to a colon, and what follows that. A backslash escapes the next character.
fn pgpass_field(text: &str) -> (String, Option<&str>) {
    let (mut value, mut characters) = (String::new(), text.chars());
    while let Some(character) = characters.next() {
        match character {
            ':' => return (value, Some(characters.as_str())),
            '\\' => value.push(characters.next().unwrap_or('\\')),
            other => value.push(other),
        }
    }
    (value, None)
}

#[cfg(test)]
mod tests {
    use super::*;

    fn resolve(text: &str, variables: &[(&str, &str)]) -> Result<PostgresUrl, String> {
        let environment = |name: &str| {
            variables.iter().find(|(one, _)| *one == name).map(|(_, value)| (*value).to_owned())
        };
        PostgresUrl::resolve(text, ("postgres", None), &environment)
    }

    #[test]
    fn the_environment_fills_only_what_the_url_leaves_out() {
        let all = [("PGHOST", "h"), ("PGPORT", "9"), ("PGUSER", "u"), ("PGDATABASE", "d")];
        for (text, variables, expected) in [
            ("postgres://", &all[..], "u h 9 d"),
            ("postgres://dba@db:1/app", &all, "dba db 1 app"),
            ("postgresql:///app", &[], "postgres localhost 5432 app"),
            ("postgres://dba@:5433", &[], "dba localhost 5433 dba"),
            ("postgres://a@localhost/?host=/run/pg&port=1&user=b", &all, "b /run/pg 1 d"),
            ("postgres://dba@%2Frun%2Fpg:2/a%20b", &[], "dba /run/pg 2 a b"),
            ("PostgreSQL://a%40b@[::1]/app?connect_timeout=5", &[], "a@b ::1 5432 app"),
        ] {
            let PostgresUrl { login, database, .. } = resolve(text, variables).unwrap();
            assert_eq!(
                format!("{} {} {} {database}", login.user, login.host, login.port),
                expected
            );
        }
    }

    #[test]
    fn errors_name_the_cause_and_never_the_password() {
        for (text, variables, expected) in [
            ("postgres://u:hunter2@db:0/app", &[][..], "1 to 65535"),
            ("postgres://u@db?port=hunter2", &[], "1 to 65535"),
            ("postgres://u@db?hunter2=1", &[], "not one of libpq's"),
            ("postgres://u:hunter2@a:1,b:2/app", &[], "only one host"),
            ("postgres://u@db?sslmode=verify-ca", &[], "needs sslrootcert"),
            (
                "postgres://u@db?sslmode=require&sslrootcert=system",
                &[],
                "needs sslmode=verify-full",
            ),
            ("postgres://u@db", &[("PGSSLMODE", "on")], "PGSSLMODE must be"),
            ("postgres://u@db", &[("PGSSLCRL", "a.crl")], "PGSSLCRL is not supported"),
            ("postgres://u@db", &[("PGGSSENCMODE", "require")], "not supported"),
            ("redis://u:hunter2@db", &[], "must start with"),
        ] {
            let error = resolve(text, variables).unwrap_err();
            assert!(error.contains(expected) && !error.contains("hunter2"), "{text}: {error}");
        }
    }
}
