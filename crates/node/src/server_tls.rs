//! TLS to a database server of any engine: whether to use it, and how the certificate is verified.

use std::net::{IpAddr, UdpSocket};
use std::path::{Path, PathBuf};
use std::sync::Arc;

use rustls::client::WebPkiServerVerifier;
use rustls::pki_types::CertificateDer;
use rustls::pki_types::pem::PemObject;
use rustls::sign::{CertifiedKey, SingleCertAndKey};
use rustls::{ClientConfig, RootCertStore};
use tokio_rustls::TlsConnector;

pub use crate::certificate::system_roots;
use crate::certificate::{self, read_pem};
use crate::config::{ClientCertificate, ServerConfig, TlsMode};
use crate::verifier::Verifier;

type BoxError = Box<dyn std::error::Error + Send + Sync>;

/// A file of certificates cannot be used.
#[derive(Debug, thiserror::Error)]
#[error("{}: no usable certificate", .path.display())]
pub struct BadFile {
    pub path: PathBuf,
    pub source: BoxError,
}

/// Resolves [`TlsMode::Auto`] for `host`. Other modes are returned unchanged.
pub async fn mode_at(mode: &TlsMode, host: &str) -> TlsMode {
    if *mode != TlsMode::Auto {
        return mode.clone();
    }
    #[cfg(feature = "sim")]
    if turmoil::in_simulation() {
        return TlsMode::Disabled;
    }
    let is_here = host.starts_with('/')
        || crate::dns::resolve(host).await.is_ok_and(|all| all.into_iter().all(is_this_host));
    if is_here { TlsMode::Disabled } else { TlsMode::Preferred }
}

/// Asks for the route, and sends nothing. Binding to `address` would prove nothing with `ip_nonlocal_bind`.
fn is_this_host(address: IpAddr) -> bool {
    let from = || {
        let socket = UdpSocket::bind(if address.is_ipv4() { "0.0.0.0:0" } else { "[::]:0" })?;
        socket.connect((address, 1))?;
        socket.local_addr()
    };
    address.is_loopback() || address.is_unspecified() || from().is_ok_and(|it| it.ip() == address)
}

/// The TLS connector for `server`, or `None` for no TLS. If the server offers none, [`ServerConfig::requires_tls`]
/// decides.
pub async fn connector(server: &ServerConfig) -> Result<Option<TlsConnector>, BadFile> {
    let bad = |path: &Path, source| BadFile { path: path.to_owned(), source };
    let verifier = match (server.pinned_certificate, mode_at(&server.tls, &server.host).await) {
        (Some(pinned), _) => Verifier::Pinned(pinned),
        (_, TlsMode::Disabled) => return Ok(None),
        (_, TlsMode::VerifyCa { ca }) => trusting(&ca, false).map_err(|why| bad(&ca, why))?,
        (_, TlsMode::VerifyFull { ca }) => trusting(&ca, true).map_err(|why| bad(&ca, why))?,
        _ if server.requires_channel_binding => Verifier::AnyOwned,
        _ => Verifier::Any,
    };
    let mut config = config(verifier);
    if let Some(own) = &server.client_certificate {
        let own = identity(own).map_err(|why| bad(&own.cert, why))?;
        config.client_auth_cert_resolver = Arc::new(SingleCertAndKey::from(own));
    }
    Ok(Some(TlsConnector::from(Arc::new(config))))
}

/// Accepts only the certificate with this SHA-256.
pub fn pinned_connector(pinned: [u8; 32]) -> TlsConnector {
    TlsConnector::from(Arc::new(config(Verifier::Pinned(pinned))))
}

fn config(verifier: Verifier) -> ClientConfig {
    let builder = ClientConfig::builder_with_provider(crate::crypto::provider());
    let builder = builder.with_safe_default_protocol_versions().expect("ring has both versions");
    builder.dangerous().with_custom_certificate_verifier(Arc::new(verifier)).with_no_client_auth()
}

fn trusting(file: &Path, checks_name: bool) -> Result<Verifier, BoxError> {
    let roots = CertificateDer::pem_slice_iter(&read_pem(file)?).collect::<Result<Vec<_>, _>>()?;
    let mut store = RootCertStore::empty();
    store.add_parsable_certificates(roots.iter().cloned());
    let chain =
        WebPkiServerVerifier::builder_with_provider(Arc::new(store), crate::crypto::provider())
            .build()?;
    Ok(Verifier::Database { chain, roots, checks_name })
}

/// Leaves it to the server to check that the key matches the certificate, because rustls cannot parse a version 1
/// certificate.
fn identity(own: &ClientCertificate) -> Result<CertifiedKey, BoxError> {
    let key =
        crate::crypto::provider().key_provider.load_private_key(certificate::key(&own.key)?)?;
    Ok(CertifiedKey::new(certificate::chain(&own.cert)?, key))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[tokio::test]
    async fn the_default_encrypts_what_leaves_this_host() {
        for host in ["127.0.0.1", "127.3.2.1", "::1", "localhost", "/run/postgresql"] {
            assert_eq!(mode_at(&TlsMode::Auto, host).await, TlsMode::Disabled, "{host}");
            assert_eq!(mode_at(&TlsMode::Preferred, host).await, TlsMode::Preferred, "{host}");
        }
    }
}
