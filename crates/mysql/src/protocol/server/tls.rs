//! TLS towards clients: the configured certificate, or a self-signed one made at startup.
//!
//! MariaDB's clients since 11.4 require TLS and a certificate that they can verify. They accept a self-signed one if
//! the login's OK packet proves that its presenter knows the password.

use std::fmt::Write;
use std::sync::Arc;

use anyhow::Context;
use plimsoll_node::certificate;
use plimsoll_node::config::{PasswordSha1, RouterTls};
use ring::digest::{Digest, SHA256, digest};
use rustls::ServerConfig;
use rustls::pki_types::{CertificateDer, PrivateKeyDer};
use tokio_rustls::TlsAcceptor;

use crate::protocol::login::sha1;

/// The server's side of TLS.
pub struct Tls {
    pub acceptor: TlsAcceptor,
    /// Of its own certificate, the first of the chain.
    fingerprint: Digest,
}

impl Tls {
    pub fn new(files: Option<&RouterTls>) -> anyhow::Result<Tls> {
        let (chain, key) = match files {
            Some(files) => (certificate::chain(&files.cert)?, certificate::key(&files.key)?),
            None => self_signed()
                .context("cannot generate a TLS certificate; configure one with `tls`")?,
        };
        let fingerprint = digest(&SHA256, chain.first().map_or(&[][..], |own| own));
        let config = ServerConfig::builder_with_provider(plimsoll_node::crypto::provider())
            .with_safe_default_protocol_versions()?
            .with_no_client_auth()
            .with_single_cert(chain, key)
            .map_err(plimsoll_node::http::tls_error)?;
        Ok(Tls { acceptor: TlsAcceptor::from(Arc::new(config)), fingerprint })
    }

    /// The SHA-256 of the certificate.
    pub fn fingerprint(&self) -> [u8; 32] {
        std::array::from_fn(|index| self.fingerprint.as_ref()[index])
    }

    /// The message of the OK packet that binds the certificate to a `mysql_native_password` login.
    pub fn proof(&self, password: PasswordSha1, nonce: &[u8]) -> String {
        let stored = sha1(&password.0);
        let proof = digest(&SHA256, &[&stored[..], nonce, self.fingerprint.as_ref()].concat());
        proof.as_ref().iter().fold("\x01".to_owned(), |mut text, byte| {
            let _ = write!(text, "{byte:02X}");
            text
        })
    }
}

/// A certificate that does not expire, and its key, which stays in memory.
fn self_signed() -> Result<(Vec<CertificateDer<'static>>, PrivateKeyDer<'static>), rcgen::Error> {
    let key = rcgen::KeyPair::generate()?;
    let mut parameters = rcgen::CertificateParams::default();
    parameters.distinguished_name.push(rcgen::DnType::CommonName, "Plimsoll");
    let certificate = parameters.self_signed(&key)?;
    Ok((vec![certificate.into()], PrivateKeyDer::Pkcs8(key.serialize_der().into())))
}
