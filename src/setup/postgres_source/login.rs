//! The administrator's login at the PostgreSQL server that a URL names.

use std::os::unix::fs::MetadataExt;
use std::os::unix::net::UnixStream;
use std::path::{Path, PathBuf};

use plimsoll_node::config::{PostgresServerConfig, ServerConfig};
use plimsoll_postgres::session::Session;
use plimsoll_postgres::{Error, Kind};

use crate::setup::host::address::local_ip;
use crate::setup::password::{GivenPassword, PROMPTS, ask_password};
use crate::setup::server_refused;
use crate::setup::url::{AdminUrl, HostOrSocket};
use crate::terminal::escape::clean;
use crate::terminal::output::note;

/// A login that the server has accepted.
pub(crate) struct Login {
    server: ServerConfig,
    /// In place of the host and port.
    socket: Option<PathBuf>,
}

impl Login {
    /// Tries the socket, if there is one, and then TCP. Asks for the password if necessary.
    pub async fn find(
        url: &AdminUrl,
        password_file: Option<&Path>,
    ) -> anyhow::Result<(Login, Session)> {
        if is_remote(url) {
            return Err(server_refused(format!(
                "{:?} is not an address of this host: the agent runs beside its server, so run the command on \
                 the server's host. Managed services such as RDS, Cloud SQL and Azure Database are not supported",
                url.0.login.host
            ))
            .into());
        }
        let given = GivenPassword::of(password_file);
        let (password, prompts) = given.read(url.0.passwords())?;
        let mut server = ServerConfig { password, ..(*url.0.login).clone() };
        let places = url.places();
        let mut asked = 0;
        loop {
            let mut errors = Vec::new();
            for place in &places {
                let socket = match place {
                    HostOrSocket::Socket(path) => Some(path.clone()),
                    HostOrSocket::Tcp => None,
                };
                let login = Login { server: server.clone(), socket };
                match login.open(&url.0.database).await {
                    Ok(session) => return Ok((login, session)),
                    Err(error) => errors.push(error),
                }
            }
            let texts: Vec<&str> = errors.iter().map(|error| &*error.text).collect();
            let text = clean(&texts.join("; "));
            if errors.iter().all(|error| error.kind != Kind::Login) {
                return Err(server_refused(text).into());
            }
            if !prompts || asked == PROMPTS {
                return Err(server_refused(format!(
                    "{text}. {}. Peer authentication needs sudo, and a URL with localhost or the socket's directory",
                    given.hint(prompts)
                ))
                .into());
            }
            if asked > 0 {
                note(text);
            }
            server.password = ask_password(&server.user)?;
            asked += 1;
        }
    }

    /// The agent's own login.
    pub fn of_agent(server: &ServerConfig) -> Login {
        Login { server: server.clone(), socket: None }
    }

    /// Opens a session in `database`.
    pub async fn open(&self, database: &str) -> Result<Session, Error> {
        let Some(path) = &self.socket else {
            return Box::pin(Session::connect_exactly(&self.server, database)).await;
        };
        let open = || {
            let socket = connect(path, &self.server.user)?;
            socket.set_nonblocking(true)?;
            tokio::net::UnixStream::from_std(socket)
        };
        let session = Session::connect_over(&open, &self.server, database);
        let action = format!("connect to PostgreSQL at {}", path.display());
        Box::pin(session).await.map_err(|error| error.during(action))
    }
}

fn is_remote(url: &AdminUrl) -> bool {
    let host = &url.0.login.host;
    !host.starts_with('/') && !host.eq_ignore_ascii_case("localhost") && local_ip(host).is_none()
}

/// Root connects as the server's system user, as `sudo -u postgres psql` does, which peer authentication accepts.
#[allow(unsafe_code)]
fn connect(path: &Path, role: &str) -> std::io::Result<UnixStream> {
    if !rustix::process::geteuid().is_root() || role == "root" {
        return UnixStream::connect(path);
    }
    let switch = |user: u32| {
        // SAFETY: takes a plain number. The real user ID stays root's, so the way back is open.
        if unsafe { libc::seteuid(user) } == 0 {
            Ok(())
        } else {
            Err(std::io::Error::last_os_error())
        }
    };
    switch(path.metadata()?.uid())?;
    let socket = UnixStream::connect(path);
    switch(0)?;
    socket.or_else(|_| UnixStream::connect(path))
}

/// Whether `url` names the server of an existing configuration. One host has one server at a port.
pub(crate) fn is_same_server(url: &AdminUrl, own: &PostgresServerConfig) -> bool {
    !is_remote(url) && url.0.login.port == own.connection.port
}
