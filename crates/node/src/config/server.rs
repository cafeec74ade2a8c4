//! How to reach a MySQL or MariaDB server.

use std::path::{Path, PathBuf};

use super::Secret;

/// How far the server's certificate is trusted.
#[derive(Debug, Clone, PartialEq, Eq, Default)]
pub enum TlsMode {
    /// Plain TCP. Passwords still never cross in clear (caching_sha2's RSA, or a scramble).
    #[default]
    Disabled,
    /// The chain must hold; the name may differ (servers' self-made certificates carry none).
    VerifyCa {
        /// PEM file of the authorities.
        ca: PathBuf,
    },
    /// The chain must hold and name the host.
    VerifyFull {
        /// PEM file of the authorities.
        ca: PathBuf,
    },
}

/// A server, and whom to log in as.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct ServerConfig {
    /// Name or address.
    pub host: String,
    /// TCP port.
    pub port: u16,
    /// A port of its own for when all connections are used up by waiting COMMITs: MySQL's
    /// `admin_port`, MariaDB's `extra_port`. Tried after the main port refuses with 1040.
    pub fallback_port: Option<u16>,
    /// Account of the agent.
    pub user: String,
    /// Its password.
    pub password: Secret,
    /// Transport security.
    pub tls: TlsMode,
    /// Replaces `host` and `port` for logins.
    pub socket: Option<LocalSocket>,
    /// With [`TlsMode::Disabled`]: SQL sessions use TLS all the same, and accept any certificate.
    pub unverified_tls: bool,
}

impl Default for ServerConfig {
    fn default() -> ServerConfig {
        let (host, user, password) = (String::new(), String::new(), Secret::new(""));
        let tls = TlsMode::Disabled;
        let (fallback_port, socket, unverified_tls) = (None, None, false);
        ServerConfig { host, port: 0, fallback_port, user, password, tls, socket, unverified_tls }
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
