//! TLS towards clients: the configured certificate, or a self-signed one made at startup.
//!
//! MariaDB's clients since 11.4 require TLS and a certificate that they can verify. They accept a self-signed one if
//! the login's OK packet proves that whoever presented it knows the password.

use std::fmt::Write;
use std::sync::Arc;

use anyhow::anyhow;
use plimsoll_node::certificate;
use plimsoll_node::config::RouterTls;
use ring::digest::{Digest, SHA1_FOR_LEGACY_USE_ONLY, SHA256, digest};
use ring::rand::SystemRandom;
use ring::signature::{ECDSA_P256_SHA256_ASN1_SIGNING, EcdsaKeyPair, KeyPair};
use rustls::ServerConfig;
use rustls::crypto::ring::default_provider;
use rustls::pki_types::{CertificateDer, PrivateKeyDer};
use tokio_rustls::TlsAcceptor;

/// The router's side of TLS.
pub struct Tls {
    pub acceptor: TlsAcceptor,
    /// Of its own certificate, the first of the chain.
    fingerprint: Digest,
}

impl Tls {
    /// # Errors
    /// A file cannot be used.
    pub fn new(files: Option<&RouterTls>) -> anyhow::Result<Tls> {
        let (chain, key) = match files {
            Some(files) => (certificate::chain(&files.cert)?, certificate::key(&files.key)?),
            None => self_signed()
                .ok_or_else(|| anyhow!("cannot generate a TLS certificate; set router.tls"))?,
        };
        let fingerprint = digest(&SHA256, chain.first().map_or(&[][..], |own| own));
        let config = ServerConfig::builder_with_provider(Arc::new(default_provider()))
            .with_safe_default_protocol_versions()?
            .with_no_client_auth()
            .with_single_cert(chain, key)
            .map_err(plimsoll_node::http::Error::Tls)?;
        Ok(Tls { acceptor: TlsAcceptor::from(Arc::new(config)), fingerprint })
    }

    /// The message of the OK packet that binds the certificate to a `mysql_native_password` login.
    pub fn proof(&self, password: &[u8], nonce: &[u8]) -> String {
        let sha1 = |bytes: &[u8]| digest(&SHA1_FOR_LEGACY_USE_ONLY, bytes);
        let stored = sha1(sha1(password).as_ref());
        let proof = digest(&SHA256, &[stored.as_ref(), nonce, self.fingerprint.as_ref()].concat());
        proof.as_ref().iter().fold("\x01".to_owned(), |mut text, byte| {
            let _ = write!(text, "{byte:02X}");
            text
        })
    }
}

const INTEGER: u8 = 0x02;
const BIT_STRING: u8 = 0x03;
const OID: u8 = 0x06;
const UTF8_STRING: u8 = 0x0c;
const UTC_TIME: u8 = 0x17;
const GENERALIZED_TIME: u8 = 0x18;
const SEQUENCE: u8 = 0x30;
const SET: u8 = 0x31;
const VERSION: u8 = 0xa0;

const COMMON_NAME: &[u8] = b"\x55\x04\x03";
const EC_PUBLIC_KEY: &[u8] = b"\x2a\x86\x48\xce\x3d\x02\x01";
const P256: &[u8] = b"\x2a\x86\x48\xce\x3d\x03\x01\x07";
const ECDSA_WITH_SHA256: &[u8] = b"\x2a\x86\x48\xce\x3d\x04\x03\x02";

/// An X.509 v3 certificate (RFC 5280) that never expires, and its key, which stays in memory.
fn self_signed() -> Option<(Vec<CertificateDer<'static>>, PrivateKeyDer<'static>)> {
    let (random, algorithm) = (SystemRandom::new(), &ECDSA_P256_SHA256_ASN1_SIGNING);
    let pkcs8 = EcdsaKeyPair::generate_pkcs8(algorithm, &random).ok()?;
    let key = EcdsaKeyPair::from_pkcs8(algorithm, pkcs8.as_ref(), &random).ok()?;

    let oid = |id| der(OID, &[id]);
    let bits = |bytes: &[u8]| der(BIT_STRING, &[&[0], bytes]);
    let signed_with = der(SEQUENCE, &[&oid(ECDSA_WITH_SHA256)]);
    let common_name = der(SEQUENCE, &[&oid(COMMON_NAME), &der(UTF8_STRING, &[b"Plimsoll router"])]);
    let name = der(SEQUENCE, &[&der(SET, &[&common_name])]);
    let from = der(UTC_TIME, &[b"200101000000Z"]);
    let validity = der(SEQUENCE, &[&from, &der(GENERALIZED_TIME, &[b"99991231235959Z"])]);
    let key_type = der(SEQUENCE, &[&oid(EC_PUBLIC_KEY), &oid(P256)]);
    let public_key = der(SEQUENCE, &[&key_type, &bits(key.public_key().as_ref())]);
    let version = der(VERSION, &[&der(INTEGER, &[&[2]])]);
    let serial = der(INTEGER, &[&[1], &rand::random::<[u8; 8]>()]);
    let body =
        der(SEQUENCE, &[&version, &serial, &signed_with, &name, &validity, &name, &public_key]);

    let signature = key.sign(&random, &body).ok()?;
    let certificate = der(SEQUENCE, &[&body, &signed_with, &bits(signature.as_ref())]);
    Some((vec![certificate.into()], PrivateKeyDer::Pkcs8(pkcs8.as_ref().to_vec().into())))
}

/// One DER value of less than 64 KiB.
fn der(tag: u8, parts: &[&[u8]]) -> Vec<u8> {
    let content = parts.concat();
    let header = match (content.len() as u16).to_be_bytes() {
        [0, len @ ..0x80] => vec![tag, len],
        [0, len] => vec![tag, 0x81, len],
        [high, low] => vec![tag, 0x82, high, low],
    };
    [header, content].concat()
}
