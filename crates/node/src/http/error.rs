//! Errors of an HTTP port or client.

use std::fmt::Display;

use crate::cluster::ErrorClass;
use crate::explain::Code;
use crate::{Error, certificate, cluster_ca, config};

pub fn tls(error: rustls::Error) -> Error {
    let text = "HTTPS: the certificate, key and CA do not match; check [http] tls";
    Error::fatal(Code::TLS_FILES, text).because(error)
}

pub(super) fn client_authority(error: rustls::server::VerifierBuilderError) -> Error {
    Error::fatal(Code::TLS_FILES, "HTTPS: cannot use the CA in client_ca").because(error)
}

pub(super) fn token(origin: impl Display) -> Error {
    let rule = "it must hold a token of printable ASCII, without spaces";
    Error::fatal(Code::HTTP_CREDENTIAL, format!("cannot read a token from {origin}; {rule}"))
}

pub(super) fn no_authority() -> Error {
    Error::fatal(
        Code::HTTP_CREDENTIAL,
        "no CA is available for HTTPS; pass --ca FILE, make the cluster secret readable, or with [http] tls \
         set its ca (or client_ca)",
    )
}

pub(super) fn no_answer(url: &str, error: ureq::Error) -> Error {
    Error::retry(Code::PEER_UNREACHABLE, format!("no answer from {url}")).because(error)
}

impl From<certificate::Error> for Error {
    fn from(error: certificate::Error) -> Error {
        Error::wrap(ErrorClass::Fatal, error.code(), error)
    }
}

impl From<config::Error> for Error {
    fn from(error: config::Error) -> Error {
        Error::wrap(ErrorClass::Fatal, error.code(), error)
    }
}

impl From<cluster_ca::Error> for Error {
    fn from(error: cluster_ca::Error) -> Error {
        match error {
            cluster_ca::Error::NoSecret => no_authority(),
            other => tls(rustls::Error::General(other.to_string())),
        }
    }
}
