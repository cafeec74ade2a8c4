//! The administrator's session on the server that a URL names.

use std::io::IsTerminal;
use std::path::{Path, PathBuf};
use std::time::Duration;

use anyhow::Context;
use plimsoll_node::config::{Secret, ServerConfig, TlsMode};

use super::url::{Endpoint, ServerUrl};
use crate::server::{self, Session, text};
use crate::setup::host::address::local_ip;
use crate::setup::host::files::cannot;
use crate::setup::server_refused;
use crate::terminal::escape::clean;
use crate::terminal::output::note;

/// For a login or a statement. Listing the tables of a large server takes time.
pub(crate) const TIMEOUT: Duration = Duration::from_secs(60);

/// How often the password is asked for.
pub(crate) const PROMPTS: u32 = 3;

/// Where Debian's and Red Hat's packages put the socket.
const SOCKETS: [&str; 2] = ["/run/mysqld/mysqld.sock", "/var/lib/mysql/mysql.sock"];

pub(crate) struct Admin {
    pub session: Session,
    pub config: ServerConfig,
}

impl Admin {
    pub async fn log_in(url: &ServerUrl, password_file: Option<&Path>) -> anyhow::Result<Admin> {
        Admin::log_in_at(connection(url)?, password_file).await
    }

    /// `config` has no password yet.
    pub async fn log_in_at(
        mut config: ServerConfig,
        password_file: Option<&Path>,
    ) -> anyhow::Result<Admin> {
        let given = GivenPassword::of(password_file);
        let (password, prompts) = given.read()?;
        config.password = password;
        let mut login = Session::open(&config, TIMEOUT).await;
        for attempt in 0..if prompts { PROMPTS } else { 0 } {
            let Err(server::Error::Login { message, .. }) = &login else { break };
            if attempt > 0 {
                note(clean(message));
            }
            let typed = ask_password(&config.user)?;
            config.password = typed;
            login = Session::open(&config, TIMEOUT).await;
        }
        let socket = ". An account with socket authentication needs sudo, and a URL without a port";
        let hint = given.hint(prompts) + if config.external { "" } else { socket };
        match login {
            Ok(session) => Ok(Admin { session, config }),
            Err(server::Error::Login { message, .. }) => {
                Err(server_refused(format!("the server refused the login: {message}. {hint}"))
                    .into())
            }
            Err(error) => Err(error.into()),
        }
    }
}

/// Where the user can give a password without a prompt.
pub(crate) struct GivenPassword<'a> {
    pub file: Option<&'a Path>,
    /// The option that names the file.
    pub flag: &'static str,
    pub variable: &'static str,
}

impl GivenPassword<'_> {
    /// `--password-file`, or else `PLIMSOLL_PASSWORD`.
    pub fn of(file: Option<&Path>) -> GivenPassword<'_> {
        GivenPassword { file, flag: "--password-file", variable: "PLIMSOLL_PASSWORD" }
    }

    /// The password to try first, and whether to prompt for another if it is refused.
    pub fn read(&self) -> anyhow::Result<(Secret, bool)> {
        let given = match self.file {
            Some(file) => {
                Some(Secret::from_password_file(file).with_context(|| cannot("read", file))?)
            }
            None => std::env::var(self.variable).ok().map(Secret::new),
        };
        let prompts = given.is_none() && std::io::stdin().is_terminal();
        Ok((given.unwrap_or(Secret::new("")), prompts))
    }

    /// What to do about a refused password.
    pub fn hint(&self, prompted: bool) -> String {
        match prompted {
            true => "Check the user name and the password".to_owned(),
            false => format!(
                "Give the right password on a terminal, with {} or in {}",
                self.flag, self.variable
            ),
        }
    }
}

pub(crate) fn ask_password(user: &str) -> anyhow::Result<Secret> {
    let typed = rpassword::prompt_password(format!("Password of {user}: "));
    Ok(Secret::new(typed.context("cannot read the password")?))
}

/// How to reach the URL's server, which must be on this host. The password is empty.
fn connection(url: &ServerUrl) -> anyhow::Result<ServerConfig> {
    match &url.endpoint {
        Endpoint::Tcp(host, _) if local_ip(host).is_none() => Err(server_refused(format!(
            "{host:?} is not an address of this host: the agent runs beside its server, so run the \
             command on the server's host. To only read a source from here, use `plimsoll init --external`"
        ))
        .into()),
        _ => any_host(url),
    }
}

/// The same for a server on any host.
pub(crate) fn any_host(url: &ServerUrl) -> anyhow::Result<ServerConfig> {
    let (host, port, socket) = match &url.endpoint {
        Endpoint::Local => ("127.0.0.1", 3306, default_socket()),
        Endpoint::Socket(path) => ("127.0.0.1", 3306, Some(std::path::absolute(path)?)),
        Endpoint::Tcp(host, port) => (host.as_str(), *port, None),
    };
    let mut config = ServerConfig {
        host: host.to_owned(),
        port,
        user: url.user.clone(),
        password: Secret::new(""),
        tls: TlsMode::Disabled,
        ..Default::default()
    };
    if let Some(socket) = socket {
        config.set_socket(socket);
    }
    Ok(config)
}

fn default_socket() -> Option<PathBuf> {
    let named = std::env::var_os("MYSQL_UNIX_PORT").filter(|path| !path.is_empty());
    named.map(PathBuf::from).or_else(|| SOCKETS.iter().map(PathBuf::from).find(|one| one.exists()))
}

/// Whether `url` names the server of an existing configuration. Needs no administrator's password.
pub(crate) async fn is_same_server(url: &ServerUrl, agent: &ServerConfig) -> anyhow::Result<bool> {
    let named = connection(url)?;
    let Some(socket) = named.socket() else { return Ok(named.port == agent.port) };
    let mut session = Session::open(agent, TIMEOUT).await?;
    let row = session.row("SELECT @@datadir, @@socket").await?;
    session.close().await;
    let own = Path::new(&text(&row, 0)).join(text(&row, 1)).canonicalize();
    Ok(own.is_ok_and(|own| socket.canonicalize().is_ok_and(|named| named == own)))
}
