//! What can end a connection, or keep it from being made.

use std::io;
use std::time::Duration;

use super::{PeerRole, Versions};
use crate::certificate;
use crate::cluster::ErrorClass;
use crate::explain::Code;

/// A connection that was not made, or is over.
#[derive(Debug, thiserror::Error)]
pub enum Error {
    /// The own identity cannot be sent.
    #[error(
        "{0:?} is not a valid peer or cluster name; use 1 to 63 letters, digits, '_', '.' or '-'"
    )]
    Name(String),
    /// A PEM file.
    #[error(transparent)]
    TlsFile(#[from] certificate::Error),
    /// The authority cannot be used.
    #[error("cluster TLS: cannot use the CA: {0}")]
    TlsAuthority(String),
    /// Certificates were added to or removed from the file of a running process.
    #[error("[cluster] tls was added or removed: that needs a restart")]
    TlsSwitched,
    /// Certificate and key, or the authority, are refused by the TLS library.
    #[error("cluster TLS: the certificate, key and CA do not match; check [cluster] tls")]
    TlsSetup(#[source] rustls::Error),
    /// The port cannot be listened on.
    #[error(
        "cannot listen on {address}; check that the port is free and the address belongs to this \
         host"
    )]
    Bind {
        /// `host:port`.
        address: String,
        /// What the system said.
        #[source]
        source: io::Error,
    },
    /// Nobody there.
    #[error("cannot connect to {address}")]
    Connect {
        /// `host:port`.
        address: String,
        /// What the system said.
        #[source]
        source: io::Error,
    },
    /// Too slow.
    #[error("{peer} did not finish the handshake in {deadline:?}")]
    Deadline {
        /// Address.
        peer: String,
        /// What it was given.
        deadline: Duration,
    },
    /// The TLS handshake failed.
    #[error(
        "{peer}: TLS handshake failed; both sides need a version with `encryption`, or [cluster] tls with the same CA"
    )]
    TlsHandshake {
        /// Address.
        peer: String,
        /// The library's words.
        #[source]
        source: io::Error,
    },
    /// The handshake broke off. What a peer sees that does not belong here.
    #[error(
        "{peer} closed the connection during the handshake; check its log, and that the cluster \
         name, secret and TLS settings match"
    )]
    Refused {
        /// Address.
        peer: String,
        /// What the system said.
        #[source]
        source: io::Error,
    },
    /// Not our protocol.
    #[error("{peer} does not speak Plimsoll's protocol; check the address")]
    Garbage {
        /// Address.
        peer: String,
    },
    /// Another cluster.
    #[error("{peer} belongs to another cluster")]
    ForeignCluster {
        /// Address.
        peer: String,
    },
    /// An identity without a secret; no configuration gives one.
    #[error("the cluster's secret is missing")]
    NoSecret,
    /// The secret was not proven.
    #[error("{peer} failed authentication; check that both sides have the same cluster secret")]
    BadProof {
        /// Address.
        peer: String,
    },
    /// No common version.
    #[error(
        "{peer} supports protocol versions {theirs}, this process {ours}; a rolling upgrade starts from the last \
         release, so upgrade one release at a time, or stop every process first"
    )]
    Version {
        /// Address.
        peer: String,
        /// Our range.
        ours: Versions,
        /// The peer's range.
        theirs: Versions,
    },
    /// Another role than asked for.
    #[error("{peer} is a {found}, not a {wanted}; check the address")]
    Role {
        /// Address.
        peer: String,
        /// Asked for.
        wanted: PeerRole,
        /// Met.
        found: PeerRole,
    },
    /// Randomness for the nonce.
    #[error("cannot get random bytes from the operating system")]
    Random,
    /// A message longer than this side takes.
    #[error("{peer} sent a message of {bytes} bytes; the limit here is {limit}")]
    TooLarge {
        /// Address.
        peer: String,
        /// As announced.
        bytes: usize,
        /// As allowed.
        limit: usize,
    },
    /// A message of length zero.
    #[error("{peer} sent an empty message")]
    Empty {
        /// Address.
        peer: String,
    },
    /// The connection ended inside a message.
    #[error("{peer} closed the connection in the middle of a message")]
    Truncated {
        /// Address.
        peer: String,
    },
    /// The system ended the connection.
    #[error("connection to {peer} lost")]
    Lost {
        /// Address.
        peer: String,
        /// What the system said.
        #[source]
        source: io::Error,
    },
    /// The peer does not read.
    #[error("{peer} has not read any message for {deadline:?}")]
    Stuck {
        /// Address.
        peer: String,
        /// What it was given.
        deadline: Duration,
    },
    /// An earlier send failed or was cancelled half-way: nothing sensible can follow on this stream.
    #[error("an earlier message to {peer} was only partly sent")]
    Torn {
        /// Address.
        peer: String,
    },
    /// A message that does not fit the length field.
    #[error("a message of {bytes} bytes is too large to send")]
    Unsendable {
        /// Its length.
        bytes: usize,
    },
    /// A body that cannot be written as, or read from, JSON.
    #[error("invalid JSON in a message of kind {kind}")]
    Json {
        /// The message's kind.
        kind: u8,
        /// The library's words.
        #[source]
        source: serde_json::Error,
    },
}

impl Error {
    /// Most end the connection only: the peer may be restarted, repaired or upgraded.
    pub fn class(&self) -> ErrorClass {
        match self {
            Error::Name(_)
            | Error::TlsFile(_)
            | Error::TlsAuthority(_)
            | Error::TlsSwitched
            | Error::NoSecret
            | Error::TlsSetup(_)
            | Error::Bind { .. }
            | Error::Unsendable { .. } => ErrorClass::Fatal,
            Error::Random => ErrorClass::Retry,
            _ => ErrorClass::Reconnect,
        }
    }

    /// Its page.
    pub fn code(&self) -> Code {
        match self {
            Error::Name(_) => Code::CONFIG_VALUE,
            Error::TlsFile(_)
            | Error::TlsAuthority(_)
            | Error::TlsSwitched
            | Error::TlsSetup(_) => Code::TLS_FILES,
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
