//! A joining host's own certificates, and whether the cluster will accept them.

use std::fmt::Write;
use std::path::{Path, PathBuf};
use std::sync::Arc;

use anyhow::Context;
use base64::Engine;
use base64::engine::general_purpose::STANDARD;
use rustls::RootCertStore;
use rustls::client::{verify_server_cert_signed_by_trust_anchor, verify_server_name};
use rustls::pki_types::pem::PemObject;
use rustls::pki_types::{CertificateDer, ServerName, UnixTime};
use rustls::server::{ParsedCertificate, WebPkiClientVerifier};
use rustls::sign::CertifiedKey;

use crate::certificate;
use crate::setup::invitation_refused;

/// Only for a cluster with the user's own CA, whose key Plimsoll does not have.
#[derive(Debug, clap::Args)]
pub(crate) struct CertificateArgs {
    /// This host's certificate chain (PEM), if the cluster uses your own certificates. It is
    /// copied to the configuration's directory.
    #[arg(long, value_name = "FILE", requires = "key")]
    cert: Option<PathBuf>,
    /// The private key of --cert.
    #[arg(long, value_name = "FILE", requires = "cert")]
    key: Option<PathBuf>,
    /// Another certificate chain for HTTPS. Default: --cert.
    #[arg(long, value_name = "FILE", requires = "http_key")]
    http_cert: Option<PathBuf>,
    /// The private key of --http-cert.
    #[arg(long, value_name = "FILE", requires = "http_cert")]
    http_key: Option<PathBuf>,
}

/// A certificate chain and its key, as PEM text.
pub(crate) struct Identity {
    pub cert: String,
    pub key: String,
    file: PathBuf,
    chain: Vec<CertificateDer<'static>>,
}

impl CertificateArgs {
    /// Refuses a certificate that would not be used: its owner expects encryption.
    pub fn check_needed(&self, cluster_tls: bool, https: bool) -> anyhow::Result<()> {
        let cert_is_used = cluster_tls || https && self.http_cert.is_none();
        let flag = match (&self.cert, &self.http_cert) {
            (Some(_), _) if !cert_is_used => "--cert",
            (_, Some(_)) if !https => "--http-cert",
            _ => return Ok(()),
        };
        let text = format!(
            "the cluster has no certificate files, so {flag} would not be used; leave it out, or configure them first (docs/operate/security.md)"
        );
        Err(invitation_refused(text).into())
    }

    /// For connections between members, whose certificates `ca` has signed.
    pub fn for_cluster(&self, ca: &str) -> anyhow::Result<Identity> {
        let own = Identity::read(self.cert.as_deref().zip(self.key.as_deref()))?;
        own.check_server(ca).and_then(|()| own.check_client(ca)).with_context(|| {
            invitation_refused(format!(
                "{} must be signed by the CA of [cluster] tls, for server and client authentication",
                own.file.display()
            ))
        })?;
        Ok(own)
    }

    /// For HTTPS at `host`. `ca` is the one that subcommands trust.
    pub fn for_https(&self, ca: Option<&str>, host: &str) -> anyhow::Result<Identity> {
        let files = self.http_cert.as_deref().zip(self.http_key.as_deref());
        let own = Identity::read(files.or(self.cert.as_deref().zip(self.key.as_deref())))?;
        let signed = ca.map_or(Ok(()), |ca| own.check_server(ca));
        signed.and_then(|()| own.check_name(host)).with_context(|| {
            invitation_refused(format!(
                "for HTTPS, {} must be signed by the CA of [http] tls and name {host}; pass another \
                 --http-cert or --address",
                own.file.display()
            ))
        })?;
        Ok(own)
    }
}

impl Identity {
    fn read(files: Option<(&Path, &Path)>) -> anyhow::Result<Identity> {
        let (file, key_file) = files.context(invitation_refused(
            "the cluster uses TLS: pass --cert and --key with a certificate for this host",
        ))?;
        let (chain, key) = (certificate::chain(file)?, certificate::key(key_file)?);
        CertifiedKey::from_der(chain.clone(), key, &plimsoll_node::crypto::provider())
            .with_context(|| {
                let (key, cert) = (key_file.display(), file.display());
                invitation_refused(format!("{key} is not a usable key for {cert}"))
            })?;
        let key = String::from_utf8_lossy(&certificate::read_pem(key_file)?).into_owned();
        Ok(Identity { cert: to_pem(&chain), key, file: file.to_owned(), chain })
    }

    fn split(&self) -> anyhow::Result<(&CertificateDer<'static>, &[CertificateDer<'static>])> {
        self.chain.split_first().context("no certificate")
    }

    fn check_server(&self, ca: &str) -> anyhow::Result<()> {
        let (own, rest) = self.split()?;
        let algorithms = plimsoll_node::crypto::provider().signature_verification_algorithms.all;
        let (own, now) = (ParsedCertificate::try_from(own)?, UnixTime::now());
        Ok(verify_server_cert_signed_by_trust_anchor(&own, &roots(ca)?, rest, now, algorithms)?)
    }

    fn check_client(&self, ca: &str) -> anyhow::Result<()> {
        let ((own, rest), provider) = (self.split()?, plimsoll_node::crypto::provider());
        let verifier = WebPkiClientVerifier::builder_with_provider(Arc::new(roots(ca)?), provider);
        verifier.build()?.verify_client_cert(own, rest, UnixTime::now())?;
        Ok(())
    }

    fn check_name(&self, host: &str) -> anyhow::Result<()> {
        let name = ServerName::try_from(host.trim_matches(['[', ']']))?;
        Ok(verify_server_name(&ParsedCertificate::try_from(self.split()?.0)?, &name)?)
    }
}

fn roots(pem: &str) -> anyhow::Result<RootCertStore> {
    let mut roots = RootCertStore::empty();
    for certificate in CertificateDer::pem_slice_iter(pem.as_bytes()) {
        roots.add(certificate?)?;
    }
    Ok(roots)
}

/// The certificates in a CA's file, and never a key that is in it too.
pub(crate) fn read_ca(file: &Path) -> anyhow::Result<String> {
    Ok(to_pem(&certificate::chain(file)?))
}

fn to_pem(chain: &[CertificateDer<'_>]) -> String {
    chain.iter().fold(String::new(), |mut text, der| {
        // 64 characters a line.
        let lines: Vec<String> = der.chunks(48).map(|part| STANDARD.encode(part)).collect();
        let lines = lines.join("\n");
        let _ = writeln!(text, "-----BEGIN CERTIFICATE-----\n{lines}\n-----END CERTIFICATE-----");
        text
    })
}
