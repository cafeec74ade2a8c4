//! Ways to accept a TLS server's certificate without checking its name.

use std::sync::Arc;

use ring::digest::{SHA256, digest};
use rustls::client::WebPkiServerVerifier;
use rustls::client::danger::{HandshakeSignatureValid, ServerCertVerified, ServerCertVerifier};
use rustls::crypto::{WebPkiSupportedAlgorithms, verify_tls12_signature, verify_tls13_signature};
use rustls::pki_types::{CertificateDer, ServerName, UnixTime};
use rustls::{CertificateError, DigitallySignedStruct, SignatureScheme};

#[derive(Debug)]
pub(crate) enum Verifier {
    /// verify-ca: the chain must be valid, and the name may differ. The certificates that MySQL makes for itself have
    /// none, and between our own processes the name is not the identity (`schemas/wire.md`).
    Chain(Arc<WebPkiServerVerifier>),
    /// Only the certificate with this SHA-256.
    Pinned([u8; 32]),
    /// Signatures are not checked either: they prove nothing then, and rustls cannot parse a version 1 certificate.
    Any,
}

fn algorithms() -> WebPkiSupportedAlgorithms {
    rustls::crypto::ring::default_provider().signature_verification_algorithms
}

impl ServerCertVerifier for Verifier {
    fn verify_server_cert(
        &self,
        certificate: &CertificateDer<'_>,
        intermediates: &[CertificateDer<'_>],
        name: &ServerName<'_>,
        ocsp: &[u8],
        now: UnixTime,
    ) -> Result<ServerCertVerified, rustls::Error> {
        use CertificateError::{NotValidForName, NotValidForNameContext};
        match self {
            Verifier::Chain(chain) => {
                match chain.verify_server_cert(certificate, intermediates, name, ocsp, now) {
                    // The name is checked last, so the chain is valid.
                    Err(rustls::Error::InvalidCertificate(
                        NotValidForName | NotValidForNameContext { .. },
                    )) => Ok(ServerCertVerified::assertion()),
                    other => other,
                }
            }
            Verifier::Pinned(pinned) if pinned != digest(&SHA256, certificate).as_ref() => {
                Err(CertificateError::ApplicationVerificationFailure.into())
            }
            Verifier::Pinned(_) | Verifier::Any => Ok(ServerCertVerified::assertion()),
        }
    }

    fn verify_tls12_signature(
        &self,
        message: &[u8],
        certificate: &CertificateDer<'_>,
        signature: &DigitallySignedStruct,
    ) -> Result<HandshakeSignatureValid, rustls::Error> {
        match self {
            Verifier::Any => Ok(HandshakeSignatureValid::assertion()),
            _ => verify_tls12_signature(message, certificate, signature, &algorithms()),
        }
    }

    fn verify_tls13_signature(
        &self,
        message: &[u8],
        certificate: &CertificateDer<'_>,
        signature: &DigitallySignedStruct,
    ) -> Result<HandshakeSignatureValid, rustls::Error> {
        match self {
            Verifier::Any => Ok(HandshakeSignatureValid::assertion()),
            _ => verify_tls13_signature(message, certificate, signature, &algorithms()),
        }
    }

    fn supported_verify_schemes(&self) -> Vec<SignatureScheme> {
        algorithms().supported_schemes()
    }
}
