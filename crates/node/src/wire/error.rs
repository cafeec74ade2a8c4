//! Errors that end a connection, or prevent one.

use std::io;
use std::time::Duration;

use super::{PeerRole, Versions};
use crate::certificate;
use crate::cluster::ErrorClass;
use crate::explain::Code;

#[derive(Debug, thiserror::Error)]
pub enum Error {
    /// This process's name or cluster name is invalid.
    #[error(
        "{0:?} is not a valid peer or cluster name; use 1 to 63 letters, digits, '_', '.' or '-'"
    )]
    Name(String),
    #[error(transparent)]
    TlsFile(#[from] certificate::Error),
    /// The CA cannot be used.
    #[error("cluster TLS: cannot use the CA: {0}")]
    TlsCa(String),
    /// `[cluster] tls` was added to or removed from the configuration of a running process.
    #[error("[cluster] tls was added or removed: that needs a restart")]
    TlsSwitched,
    /// The TLS library refuses the certificate and key, or the CA.
    #[error("cluster TLS: the certificate, key and CA do not match; check [cluster] tls")]
    TlsSetup(#[source] rustls::Error),
    #[error(
        "cannot listen on {address}; check that the port is free and the address belongs to this \
         host"
    )]
    Bind {
        address: String,
        #[source]
        source: io::Error,
    },
    #[error("cannot connect to {address}")]
    Connect {
        address: String,
        #[source]
        source: io::Error,
    },
    #[error("{peer} did not finish the handshake in {deadline:?}")]
    Deadline { peer: String, deadline: Duration },
    #[error(
        "{peer}: TLS handshake failed; both sides need a version with `encryption`, or [cluster] tls with the same CA"
    )]
    TlsHandshake {
        peer: String,
        #[source]
        source: io::Error,
    },
    /// The peer closed the connection during the handshake. This is what a process sees when its credentials are
    /// refused.
    #[error(
        "{peer} closed the connection during the handshake; check its log, and that the cluster \
         name, secret and TLS settings match"
    )]
    Refused {
        peer: String,
        #[source]
        source: io::Error,
    },
    /// Not our protocol.
    #[error("{peer} does not speak Plimsoll's protocol; check the address")]
    Garbage { peer: String },
    #[error("{peer} belongs to another cluster")]
    ForeignCluster { peer: String },
    /// An identity without a secret. A valid configuration never produces one.
    #[error("the cluster's secret is missing")]
    NoSecret,
    /// The secret was not proven.
    #[error("{peer} failed authentication; check that both sides have the same cluster secret")]
    BadProof { peer: String },
    /// No common version.
    #[error(
        "{peer} supports protocol versions {theirs}, this process {ours}; a rolling upgrade starts from the last \
         release, so upgrade one release at a time, or stop every process first"
    )]
    Version {
        peer: String,
        /// Our range.
        ours: Versions,
        /// The peer's range.
        theirs: Versions,
    },
    /// The peer has another role than expected.
    #[error("{peer} is a {found}, not a {wanted}; check the address")]
    Role { peer: String, wanted: PeerRole, found: PeerRole },
    #[error("cannot get random bytes from the operating system")]
    Random,
    /// A message that exceeds the receiver's limit.
    #[error("{peer} sent a message of {bytes} bytes; the limit here is {limit}")]
    TooLarge { peer: String, bytes: usize, limit: usize },
    #[error("{peer} sent an empty message")]
    Empty { peer: String },
    /// The connection ended inside a message.
    #[error("{peer} closed the connection in the middle of a message")]
    Truncated { peer: String },
    /// The system ended the connection.
    #[error("connection to {peer} lost")]
    Lost {
        peer: String,
        #[source]
        source: io::Error,
    },
    /// The peer does not read.
    #[error("{peer} has not read any message for {deadline:?}")]
    Stuck { peer: String, deadline: Duration },
    /// An earlier send failed or was cancelled halfway, so the stream is unusable.
    #[error("an earlier message to {peer} was only partly sent")]
    Torn { peer: String },
    /// A message that does not fit the length field.
    #[error("a message of {bytes} bytes is too large to send")]
    Unsendable { bytes: usize },
    /// A body that cannot be written as, or read from, JSON.
    #[error("invalid JSON in a message of kind {kind}")]
    Json {
        kind: u8,
        #[source]
        source: serde_json::Error,
    },
}

impl Error {
    /// Most errors end only the connection, since the peer may be restarted, repaired or upgraded.
    pub fn class(&self) -> ErrorClass {
        match self {
            Error::Name(_)
            | Error::TlsFile(_)
            | Error::TlsCa(_)
            | Error::TlsSwitched
            | Error::NoSecret
            | Error::TlsSetup(_)
            | Error::Bind { .. }
            | Error::Unsendable { .. } => ErrorClass::Fatal,
            Error::Random => ErrorClass::Retry,
            _ => ErrorClass::Reconnect,
        }
    }

    pub fn code(&self) -> Code {
        match self {
            Error::Name(_) => Code::CONFIG_VALUE,
            Error::TlsFile(_) | Error::TlsCa(_) | Error::TlsSwitched | Error::TlsSetup(_) => {
                Code::TLS_FILES
            }
            Error::NoSecret => Code::CONFIG_SECRET,
            Error::Bind { .. } => Code::CANNOT_LISTEN,
            Error::Connect { .. } => Code::PEER_UNREACHABLE,
            Error::TlsHandshake { .. } => Code::TLS_HANDSHAKE,
            Error::Refused { .. } | Error::ForeignCluster { .. } | Error::BadProof { .. } => {
                Code::HANDSHAKE_REFUSED
            }
            Error::Garbage { .. }
            | Error::TooLarge { .. }
            | Error::Empty { .. }
            | Error::Unsendable { .. }
            | Error::Json { .. } => Code::NOT_OUR_PROTOCOL,
            Error::Version { .. } => Code::PEER_VERSION,
            Error::Role { .. } => Code::PEER_ROLE,
            Error::Random => Code::SYSTEM,
            Error::Deadline { .. }
            | Error::Truncated { .. }
            | Error::Lost { .. }
            | Error::Stuck { .. }
            | Error::Torn { .. } => Code::CONNECTION_LOST,
        }
    }
}
