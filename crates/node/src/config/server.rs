//! How to reach a database server and log in. The password can change while the agent runs.

use std::path::{Path, PathBuf};
use std::sync::{Arc, Mutex, MutexGuard, PoisonError};

use super::Secret;
use super::files::read_secret;

/// Whether to use TLS, and how far the server's certificate is trusted.
#[derive(Debug, Clone, PartialEq, Eq, Default)]
pub enum TlsMode {
    /// [`TlsMode::Preferred`] for a server on another host, and [`TlsMode::Disabled`] on this one.
    #[default]
    Auto,
    /// Plain TCP. Passwords still never cross in clear (caching_sha2's RSA, or a scramble).
    Disabled,
    /// TLS if the server offers it, with any certificate.
    Preferred,
    /// TLS, with any certificate.
    Required,
    /// Verifies the certificate chain, but not the host name, which servers' self-generated certificates lack.
    VerifyCa {
        /// PEM file of the CAs.
        ca: PathBuf,
    },
    /// Verifies the certificate chain and the host name.
    VerifyFull {
        /// PEM file of the CAs.
        ca: PathBuf,
    },
}

impl TlsMode {
    /// Whether a server without TLS is refused.
    pub fn is_required(&self) -> bool {
        *self == TlsMode::Required || self.ca().is_some()
    }

    /// The CA file, if the certificate is verified.
    pub fn ca(&self) -> Option<&Path> {
        match self {
            TlsMode::VerifyCa { ca } | TlsMode::VerifyFull { ca } => Some(ca),
            _ => None,
        }
    }

    /// This mode, but with TLS wherever it is offered.
    #[must_use]
    pub fn at_least_preferred(&self) -> TlsMode {
        if self.is_required() { self.clone() } else { TlsMode::Preferred }
    }
}

/// The PEM files with which a login proves itself to a server that asks for a certificate.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct ClientCertificate {
    /// The certificate, and any intermediates.
    pub cert: PathBuf,
    /// Its private key.
    pub key: PathBuf,
}

/// A server's address, and the account to log in with.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct ServerConfig {
    /// Name or address.
    pub host: String,
    pub port: u16,
    /// A separate port for when waiting COMMITs hold all connections: MySQL's `admin_port`, MariaDB's `extra_port`.
    /// Tried after the main port refuses with 1040.
    pub fallback_port: Option<u16>,
    /// Account of the agent.
    pub user: String,
    pub password: Secret,
    pub tls: TlsMode,
    /// Replaces `host` and `port` for logins.
    pub socket: Option<LocalSocket>,
    /// `tls_cert` and `tls_key`.
    pub client_certificate: Option<ClientCertificate>,
    /// For PostgreSQL: the login must be SCRAM with channel binding.
    pub requires_channel_binding: bool,
    /// For PostgreSQL: libpq's `options`.
    pub startup_options: Option<String>,
    /// Replaces `tls`: logins use TLS, and accept only the certificate with this SHA-256.
    pub pinned_certificate: Option<[u8; 32]>,
    /// Where `password` came from, if it can change while the process runs.
    pub password_file: Option<PasswordFile>,
    /// Replaces `password` for a `mysql_native_password` login of the router.
    pub password_sha1: Option<PasswordSha1>,
    /// The local address to connect from, for a binlog port's login at the server on its host.
    pub bind_address: Option<std::net::IpAddr>,
    /// `agent.server.external`: sessions only read (I31).
    pub external: bool,
    /// `agent.server.database`: the only one that is wanted from an external source.
    pub database: Option<String>,
    /// `agent.server.manage_settings`
    pub manage_settings: bool,
    /// `agent.server.option_file`
    pub option_file: Option<PathBuf>,
}

impl Default for ServerConfig {
    fn default() -> ServerConfig {
        ServerConfig {
            host: String::new(),
            port: 0,
            fallback_port: None,
            user: String::new(),
            password: Secret::new(""),
            tls: TlsMode::Auto,
            socket: None,
            client_certificate: None,
            requires_channel_binding: false,
            startup_options: None,
            pinned_certificate: None,
            password_file: None,
            password_sha1: None,
            bind_address: None,
            external: false,
            database: None,
            manage_settings: false,
            option_file: None,
        }
    }
}

/// The SHA-1 of a password, which is all that `mysql_native_password` needs.
#[derive(Clone, Copy, PartialEq, Eq)]
pub struct PasswordSha1(pub [u8; 20]);

impl std::fmt::Debug for PasswordSha1 {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        f.write_str("<secret>")
    }
}

/// A Unix socket, and the TCP address of the same server.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct LocalSocket {
    path: PathBuf,
    host: String,
    port: u16,
}

impl ServerConfig {
    /// Whether a login over TCP fails at a server without TLS.
    pub fn requires_tls(&self) -> bool {
        self.tls.is_required() || self.pinned_certificate.is_some()
    }

    /// Makes logins use the Unix socket at `path` in place of `host` and `port`.
    pub fn set_socket(&mut self, path: PathBuf) {
        self.socket = Some(LocalSocket { path, host: self.host.clone(), port: self.port });
    }

    /// The Unix socket to log in through, if any.
    pub fn socket(&self) -> Option<&Path> {
        self.socket_for(self.port)
    }

    /// The Unix socket that replaces `port`. There is none for `fallback_port`, nor in a copy of this
    /// configuration that was given another server's address.
    pub fn socket_for(&self, port: u16) -> Option<&Path> {
        let socket = self.socket.as_ref()?;
        (socket.host == self.host && socket.port == port).then_some(&*socket.path)
    }
}

/// The file that a password came from. During a rotation it has the new password, and the old one on the next line.
#[derive(Debug, Clone)]
pub struct PasswordFile {
    path: PathBuf,
    /// A copy of the configuration with another password is for another account.
    loaded: Secret,
    /// The password of the last successful login. Clones share it.
    accepted: Arc<Mutex<Secret>>,
}

impl PartialEq for PasswordFile {
    fn eq(&self, other: &PasswordFile) -> bool {
        self.path == other.path
    }
}

impl Eq for PasswordFile {}

impl PasswordFile {
    fn accepted(&self) -> MutexGuard<'_, Secret> {
        self.accepted.lock().unwrap_or_else(PoisonError::into_inner)
    }
}

/// The passwords in a file's text, in the order to try them. A password may itself contain a line break.
fn passwords(text: &str) -> Vec<Secret> {
    let lines: Vec<Secret> =
        text.lines().filter(|line| !line.is_empty()).map(Secret::new).collect();
    let whole = [Secret::new(text)];
    if lines.len() > 1 { [&lines[..], &whole].concat() } else { whole.into() }
}

impl ServerConfig {
    /// With `password` read from the file at `path`, if there is one.
    pub(super) fn with_password_file(self, path: Option<PathBuf>) -> ServerConfig {
        let Some(path) = path else { return self };
        let password = passwords(self.password.reveal()).swap_remove(0);
        let accepted = Arc::new(Mutex::new(password.clone()));
        let file = PasswordFile { path, loaded: password.clone(), accepted };
        ServerConfig { password, password_file: Some(file), ..self }
    }

    fn own_file(&self) -> Option<&PasswordFile> {
        self.password_file.as_ref().filter(|file| file.loaded == self.password)
    }

    /// The password of the last successful login, for a login that cannot be repeated.
    pub fn last_password(&self) -> Secret {
        self.own_file().map_or_else(|| self.password.clone(), |file| file.accepted().clone())
    }

    /// Runs `attempt` with that password. If the server refuses it, tries the others that the file has now.
    ///
    /// # Errors
    /// The first refusal, or the first other error.
    pub async fn log_in<T, E, F: Future<Output = Result<T, E>>>(
        &self,
        is_refusal: fn(&E) -> bool,
        attempt: impl Fn(ServerConfig) -> F,
    ) -> Result<T, E> {
        let with = |password| ServerConfig { password, password_file: None, ..self.clone() };
        let first = self.last_password();
        let (refusal, file) = match (Box::pin(attempt(with(first.clone()))).await, self.own_file())
        {
            (Err(error), Some(file)) if is_refusal(&error) => (error, file),
            (done, _) => return done,
        };
        let Ok(text) = read_secret(file.path.clone()) else { return Err(refusal) };
        for password in passwords(&text).into_iter().filter(|password| *password != first) {
            match Box::pin(attempt(with(password.clone()))).await {
                Err(error) if is_refusal(&error) => {}
                done => return done.inspect(|_| *file.accepted() = password),
            }
        }
        Err(refusal)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    /// The passwords that were tried at a server that accepts `right`.
    async fn tried(config: &ServerConfig, right: &str) -> Vec<String> {
        let all = Mutex::new(Vec::new());
        let attempt = |login: ServerConfig| {
            all.lock().unwrap().push(login.password.reveal().to_owned());
            std::future::ready(if login.password.reveal() == right { Ok(()) } else { Err(()) })
        };
        let done = config.log_in(|()| true, attempt).await;
        let all = all.into_inner().unwrap();
        assert_eq!(done.is_ok(), all.last().is_some_and(|last| last == right));
        all
    }

    #[tokio::test]
    async fn a_refused_login_tries_what_the_file_has_now() {
        let file = tempfile::NamedTempFile::new().unwrap();
        let config = ServerConfig { password: Secret::new("old"), ..ServerConfig::default() }
            .with_password_file(Some(file.path().into()));
        std::fs::write(&file, "new\nold\n").unwrap();
        assert_eq!(tried(&config, "old").await, ["old"]);
        assert_eq!(tried(&config.clone(), "new").await, ["old", "new"]);
        assert_eq!(tried(&config, "new").await, ["new"]);
        assert_eq!(tried(&config, "new\nold").await, ["new", "old", "new\nold"]);
        let other_account = ServerConfig { password: Secret::new("other"), ..config };
        assert_eq!(tried(&other_account, "new").await, ["other"]);
    }
}
