//! TLS to a database server of any engine: verify-ca, verify-full, one pinned certificate, or unverified.

use std::path::{Path, PathBuf};
use std::sync::Arc;

use rustls::client::WebPkiServerVerifier;
use rustls::pki_types::CertificateDer;
use rustls::pki_types::pem::PemObject;
use rustls::{ClientConfig, RootCertStore};
use tokio_rustls::TlsConnector;

use crate::certificate::read_pem;
use crate::config::TlsMode;
use crate::verifier::Verifier;

/// The file of certificate authorities cannot be used.
#[derive(Debug, thiserror::Error)]
#[error("{}: no usable CA certificate", .path.display())]
pub struct BadCaFile {
    pub path: PathBuf,
    pub source: BoxError,
}

/// How to speak TLS as `mode` says; `None` for not at all.
pub fn connector(mode: &TlsMode) -> Result<Option<TlsConnector>, BadCaFile> {
    let (path, check_name) = match mode {
        TlsMode::Disabled => return Ok(None),
        TlsMode::VerifyCa { ca } => (ca, false),
        TlsMode::VerifyFull { ca } => (ca, true),
    };
    let config =
        config(path, check_name).map_err(|source| BadCaFile { path: path.clone(), source })?;
    Ok(Some(TlsConnector::from(Arc::new(config))))
}

/// Accepts only the certificate with this SHA-256, or without one any.
pub fn pinned_connector(pinned: Option<[u8; 32]>) -> Result<TlsConnector, rustls::Error> {
    let provider = Arc::new(rustls::crypto::ring::default_provider());
    let verifier = Arc::new(pinned.map_or(Verifier::Any, Verifier::Pinned));
    let builder =
        ClientConfig::builder_with_provider(provider).with_safe_default_protocol_versions()?;
    let config = builder.dangerous().with_custom_certificate_verifier(verifier);
    Ok(TlsConnector::from(Arc::new(config.with_no_client_auth())))
}

type BoxError = Box<dyn std::error::Error + Send + Sync>;

fn config(path: &Path, check_name: bool) -> Result<ClientConfig, BoxError> {
    let mut roots = RootCertStore::empty();
    for certificate in CertificateDer::pem_slice_iter(&read_pem(path)?) {
        roots.add(certificate?)?;
    }
    // Named, since two providers in the tree would make the default a panic.
    let provider = Arc::new(rustls::crypto::ring::default_provider());
    let verifier =
        WebPkiServerVerifier::builder_with_provider(Arc::new(roots), Arc::clone(&provider))
            .build()?;
    let builder =
        ClientConfig::builder_with_provider(provider).with_safe_default_protocol_versions()?;
    let builder = match check_name {
        true => builder.with_webpki_verifier(verifier),
        false => builder
            .dangerous()
            .with_custom_certificate_verifier(Arc::new(Verifier::Chain(verifier))),
    };
    Ok(builder.with_no_client_auth())
}
