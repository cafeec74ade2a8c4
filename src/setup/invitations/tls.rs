//! TLS for `plimsoll join`: a self-signed certificate, which the invitation identifies by its hash.

use std::sync::Arc;

use anyhow::Context;
use rustls::ServerConfig;
use rustls::pki_types::pem::PemObject;
use rustls::pki_types::{CertificateDer, PrivateKeyDer};
use rustls::version::TLS13;
use tokio_rustls::TlsAcceptor;

use crate::setup::sha256;

/// Nothing checks it: the pin is the identity.
pub(crate) const NAME: &str = "plimsoll";

/// A new certificate and its key, as one PEM text.
pub(crate) fn generate() -> anyhow::Result<String> {
    let made = rcgen::generate_simple_self_signed([NAME.to_owned()]);
    let made = made.context("cannot create a certificate")?;
    Ok(made.cert.pem() + &made.signing_key.serialize_pem())
}

pub(crate) fn pin(pem: &str) -> anyhow::Result<[u8; 32]> {
    Ok(sha256(&CertificateDer::from_pem_slice(pem.as_bytes())?))
}

pub(crate) fn acceptor(pem: &str) -> anyhow::Result<TlsAcceptor> {
    let certificate = CertificateDer::from_pem_slice(pem.as_bytes())?;
    let config = ServerConfig::builder_with_provider(plimsoll_node::crypto::provider())
        .with_protocol_versions(&[&TLS13])?
        .with_no_client_auth()
        .with_single_cert(vec![certificate], PrivateKeyDer::from_pem_slice(pem.as_bytes())?)?;
    Ok(Arc::new(config).into())
}
