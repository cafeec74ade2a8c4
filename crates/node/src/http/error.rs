//! What keeps an HTTP port or a client from being made, or a request from being answered.

use crate::certificate;
use crate::cluster::ErrorClass;
use crate::cluster_ca;
use crate::explain::Code;

/// An HTTP port or client that cannot be, or an answer that did not come.
#[derive(Debug, thiserror::Error)]
pub enum Error {
    /// A PEM file.
    #[error(transparent)]
    File(#[from] certificate::Error),
    /// Certificate and key, or the authority, are refused by the TLS library.
    #[error("HTTPS: the certificate, key and CA do not match; check [http] tls")]
    Tls(#[source] rustls::Error),
    /// The clients' authority cannot be used.
    #[error("HTTPS: cannot use the CA in client_ca")]
    ClientAuthority(#[source] rustls::server::VerifierBuilderError),
    /// HTTPS was switched on or off in the file of a running process.
    #[error("[http] tls was added or removed: that needs a restart")]
    TlsSwitched,
    /// Randomness for the comparison of tokens.
    #[error("cannot get random bytes from the operating system")]
    Random,
    /// A token for the command line.
    #[error(
        "cannot read a token from {0}; it must hold a token of printable ASCII, without spaces"
    )]
    Token(String),
    /// A verb that is to use HTTPS knows no authority.
    #[error(
        "no CA is available for HTTPS; pass --ca FILE, make the cluster secret readable, or with [http] tls \
         set its ca (or client_ca)"
    )]
    NoAuthority,
    /// One of a pair.
    #[error("--cert and --key must be given together")]
    HalfCertificate,
    /// `--config` names a file that cannot be used.
    #[error(transparent)]
    Config(#[from] crate::config::Error),
    /// No answer.
    #[error("no answer from {url}")]
    Request {
        /// What was asked.
        url: String,
        /// The library's words.
        #[source]
        source: Box<ureq::Error>,
    },
}

impl From<cluster_ca::Error> for Error {
    fn from(error: cluster_ca::Error) -> Error {
        match error {
            cluster_ca::Error::NoSecret => Error::NoAuthority,
            other => Error::Tls(rustls::Error::General(other.to_string())),
        }
    }
}

impl Error {
    /// Its page.
    pub fn code(&self) -> Code {
        match self {
            Error::File(error) => error.code(),
            Error::Tls(_) | Error::ClientAuthority(_) | Error::TlsSwitched => Code::TLS_FILES,
            Error::Random => Code::SYSTEM,
            Error::Token(_) | Error::NoAuthority | Error::HalfCertificate => Code::HTTP_CREDENTIAL,
            Error::Config(error) => error.code(),
            Error::Request { .. } => Code::PEER_UNREACHABLE,
        }
    }

    /// What is configured wrongly does not repair itself; a peer may come back.
    pub fn class(&self) -> ErrorClass {
        match self {
            Error::Request { .. } => ErrorClass::Retry,
            _ => ErrorClass::Fatal,
        }
    }
}
