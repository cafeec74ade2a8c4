//! The administrator's session on the server that a URL names.

use std::path::{Path, PathBuf};
use std::time::Duration;

use plimsoll_node::config::{Secret, ServerConfig};

use crate::server::{self, Session, text};
use crate::setup::host::address::local_ip;
use crate::setup::password::{Fallbacks, GivenPassword, PROMPTS, ask_password};
use crate::setup::server_refused;
use crate::setup::url::{Endpoint, ServerUrl};
use crate::terminal::escape::clean;
use crate::terminal::output::note;

/// For a login or a statement. Listing the tables of a large server takes time.
pub(crate) const TIMEOUT: Duration = Duration::from_secs(60);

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

    /// `config` has the URL's password, or none.
    pub async fn log_in_at(
        mut config: ServerConfig,
        password_file: Option<&Path>,
    ) -> anyhow::Result<Admin> {
        let given = GivenPassword::of(password_file);
        let in_url = Some(&config.password).filter(|password| !password.reveal().is_empty());
        let stock = Box::new(|| std::env::var("MYSQL_PWD").ok().map(Secret::new));
        let (password, prompts) = given.read(Fallbacks { in_url, stock })?;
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

/// How to reach the URL's server, which must be on this host.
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
        password: url.password.clone().unwrap_or_else(|| Secret::new("")),
        tls: url.tls.clone(),
        client_certificate: url.client_certificate.clone(),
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
