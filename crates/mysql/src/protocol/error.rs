//! Errors in connecting to a server, logging in, or running a command.

use std::io;
use std::path::PathBuf;

use plimsoll_node::cluster::ErrorClass;
use plimsoll_node::explain::Code;

/// Access denied; the account's plugin is unknown; the account is locked; the password expired.
pub(crate) const LOGIN_REFUSED: [u16; 5] = [1045, 1524, 1698, 3118, 1862];

#[derive(Debug, thiserror::Error)]
pub enum Error {
    /// No TCP connection.
    #[error("{address}: cannot connect")]
    Unreachable {
        /// `host:port`.
        address: String,
        #[source]
        source: io::Error,
    },
    #[error("the server closed the connection while {during}")]
    Closed {
        /// The operation in progress.
        during: &'static str,
    },
    #[error("the connection broke while {during}")]
    Io {
        /// The operation in progress.
        during: &'static str,
        #[source]
        source: io::Error,
    },
    /// A file of certificates cannot be used.
    #[error("{path}: no usable certificate", path = .path.display())]
    CertificateFile {
        path: PathBuf,
        #[source]
        source: Box<dyn std::error::Error + Send + Sync>,
    },
    /// TLS is required, and the server does not offer it.
    #[error("the server offers no TLS; set up its certificates, or do not require TLS")]
    NoTls,
    /// The TLS handshake failed, which includes a rejected certificate.
    #[error("TLS handshake with {host} failed")]
    Tls {
        /// Name that was to be verified.
        host: String,
        #[source]
        source: io::Error,
    },
    /// The account's authentication plugin is not supported.
    #[error(
        "authentication plugin {plugin:?} is not supported (known: caching_sha2_password, mysql_native_password, ed25519, sha256_password)"
    )]
    Plugin { plugin: String },
    /// The plugin would send the password in clear.
    #[error(
        "authentication plugin {plugin:?} would send the password in clear text; use another \
         plugin for this account"
    )]
    ClearPassword { plugin: String },
    /// A step of the authentication failed at our side.
    #[error("authentication failed")]
    Authentication {
        #[source]
        source: mysql_common::auth::plugins::Error,
    },
    /// The server refused.
    #[error("the server returned error {code} ({state}) while {during}: {message}")]
    Server {
        /// The operation in progress.
        during: &'static str,
        code: u16,
        /// SQLSTATE; empty before the login.
        state: String,
        message: String,
    },
    /// A malformed packet.
    #[error("protocol error: malformed packet in {what}")]
    Malformed {
        /// Which packet.
        what: &'static str,
    },
    /// A packet that exceeds the limit.
    #[error("received a packet of more than {limit} bytes")]
    PacketTooLarge { limit: usize },
}

const ER_CON_COUNT: u16 = 1040;
/// Errors that an operator must fix: a wrong password, a missing privilege, or an account that is locked or must use
/// TLS.
const ER_ACCESS_DENIED: [u16; 10] = [1044, 1045, 1130, 1142, 1227, 1251, 1396, 1698, 3118, 3159];

impl Error {
    /// All connections are in use: the fallback port is worth a try.
    pub(crate) fn is_full(&self) -> bool {
        matches!(self, Error::Server { code: ER_CON_COUNT, .. })
    }

    /// The server does not accept this user and password.
    pub fn is_refused_login(&self) -> bool {
        matches!(self, Error::Server { code, .. } if LOGIN_REFUSED.contains(code))
    }

    /// `Reconnect` if a new connection may succeed.
    pub fn class(&self) -> ErrorClass {
        match self {
            Error::Server { code, .. } if ER_ACCESS_DENIED.contains(code) => ErrorClass::Fatal,
            Error::CertificateFile { .. }
            | Error::NoTls
            | Error::Plugin { .. }
            | Error::ClearPassword { .. }
            | Error::Authentication { .. }
            | Error::PacketTooLarge { .. } => ErrorClass::Fatal,
            // A certificate that does not verify will not do so next time.
            Error::Tls { source, .. } if source.kind() == io::ErrorKind::InvalidData => {
                ErrorClass::Fatal
            }
            Error::Tls { .. }
            | Error::Server { .. }
            | Error::Unreachable { .. }
            | Error::Closed { .. }
            | Error::Io { .. }
            | Error::Malformed { .. } => ErrorClass::Reconnect,
        }
    }

    pub fn code(&self) -> Code {
        match self {
            Error::Unreachable { .. } => Code::SERVER_UNREACHABLE,
            Error::Closed { .. } | Error::Io { .. } => Code::SERVER_LOST,
            Error::CertificateFile { .. } | Error::NoTls | Error::Tls { .. } => Code::SERVER_TLS,
            Error::Plugin { .. } | Error::ClearPassword { .. } | Error::Authentication { .. } => {
                Code::SERVER_AUTHENTICATION
            }
            Error::Server { code, .. } if *code == ER_CON_COUNT => Code::SERVER_FULL,
            Error::Server { code, .. } if ER_ACCESS_DENIED.contains(code) => Code::SERVER_LOGIN,
            Error::Server { .. } => Code::SERVER_REFUSES,
            Error::Malformed { .. } => Code::SERVER_PROTOCOL,
            Error::PacketTooLarge { .. } => Code::EVENT_TOO_LARGE,
        }
    }
}
