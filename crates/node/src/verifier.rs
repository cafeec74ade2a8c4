//! Ways to accept a TLS server's certificate.

mod x509;

use std::sync::Arc;

use ring::digest::{SHA256, digest};
use rustls::client::WebPkiServerVerifier;
use rustls::client::danger::{HandshakeSignatureValid, ServerCertVerified, ServerCertVerifier};
use rustls::crypto::{WebPkiSupportedAlgorithms, verify_tls12_signature, verify_tls13_signature};
use rustls::pki_types::{CertificateDer, ServerName, UnixTime};
use rustls::{CertificateError, DigitallySignedStruct, SignatureScheme};

#[derive(Debug)]
pub(crate) enum Verifier {
    /// The chain must be valid. Between our own processes, the name is not the identity (`schemas/wire.md`).
    Chain(Arc<WebPkiServerVerifier>),
    /// A database server's, as its stock client verifies it.
    Database {
        chain: Arc<WebPkiServerVerifier>,
        roots: Vec<CertificateDer<'static>>,
        checks_name: bool,
    },
    /// Only the certificate with this SHA-256.
    Pinned([u8; 32]),
    /// Any certificate whose key the server holds, as channel binding needs.
    AnyOwned,
    /// Signatures are not checked either: they prove nothing then.
    Any,
}

fn algorithms() -> WebPkiSupportedAlgorithms {
    crate::crypto::provider().signature_verification_algorithms
}

/// Whether only the name check has failed. The name is checked last, so the chain is then valid.
fn is_only_the_name(error: &rustls::Error) -> bool {
    use CertificateError::{NotValidForName, NotValidForNameContext};
    matches!(
        error,
        rustls::Error::InvalidCertificate(NotValidForName | NotValidForNameContext { .. })
    )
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
        let accepted = Ok(ServerCertVerified::assertion());
        match self {
            Verifier::Chain(chain) => {
                match chain.verify_server_cert(certificate, intermediates, name, ocsp, now) {
                    Err(error) if is_only_the_name(&error) => accepted,
                    other => other,
                }
            }
            Verifier::Database { chain, roots, checks_name } => {
                match chain.verify_server_cert(certificate, intermediates, name, ocsp, now) {
                    Ok(verified) => return Ok(verified),
                    Err(error) if is_only_the_name(&error) => {}
                    Err(_) if x509::is_version_1_or_ca(certificate) => {
                        x509::verify_chain(certificate, intermediates, roots, now)?;
                    }
                    Err(error) => return Err(error),
                }
                if *checks_name {
                    x509::verify_name(certificate, intermediates.iter().chain(roots), name)?;
                }
                accepted
            }
            Verifier::Pinned(pinned) if pinned != digest(&SHA256, certificate).as_ref() => {
                Err(CertificateError::ApplicationVerificationFailure.into())
            }
            Verifier::Pinned(_) | Verifier::AnyOwned | Verifier::Any => accepted,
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
            Verifier::Database { .. } | Verifier::AnyOwned
                if x509::is_version_1_or_ca(certificate) =>
            {
                x509::verify_tls12_signature(message, certificate, signature)
            }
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
            Verifier::Database { .. } | Verifier::AnyOwned
                if x509::is_version_1_or_ca(certificate) =>
            {
                x509::verify_tls13_signature(message, certificate, signature)
            }
            _ => verify_tls13_signature(message, certificate, signature, &algorithms()),
        }
    }

    fn supported_verify_schemes(&self) -> Vec<SignatureScheme> {
        algorithms().supported_schemes()
    }
}
