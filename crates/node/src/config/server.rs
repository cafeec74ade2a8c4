//! How to reach a MySQL or MariaDB server.

use std::path::{Path, PathBuf};

use super::{PasswordFile, Secret};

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
