//! TLS towards a server.

use plimsoll_node::config::TlsMode;
use plimsoll_node::server_tls::{self, BadCaFile};
use tokio_rustls::TlsConnector;

use super::Error;

/// How to speak TLS as `mode` says; `None` for not at all.
///
/// # Errors
/// [`Error::CertificateFile`].
pub fn connector(mode: &TlsMode) -> Result<Option<TlsConnector>, Error> {
    server_tls::connector(mode)
        .map_err(|BadCaFile { path, source }| Error::CertificateFile { path, source })
}

/// Accepts only the `pinned` certificate of `host`, or without one any.
pub fn connector_without_ca(host: &str, pinned: Option<[u8; 32]>) -> Result<TlsConnector, Error> {
    server_tls::pinned_connector(pinned)
        .map_err(|error| Error::Tls { host: host.to_owned(), source: std::io::Error::other(error) })
}
