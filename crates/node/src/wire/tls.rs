//! Mutual TLS between the processes of a cluster.

use std::io;
use std::pin::{Pin, pin};
use std::sync::Arc;
use std::task::{Context, Poll, Waker};

use rustls::client::WebPkiServerVerifier;
use rustls::pki_types::{CertificateDer, PrivateKeyDer};
use rustls::server::{VerifierBuilderError, WebPkiClientVerifier};
use rustls::{ClientConfig, RootCertStore, ServerConfig};
use tokio::io::{AsyncRead, AsyncWrite, AsyncWriteExt, ReadBuf, ReadHalf, WriteHalf};
use tokio::net::TcpStream;
use tokio_rustls::TlsStream;

use super::Error;
use crate::certificate::{self, Expiry};
use crate::cluster_ca::{self, CaSeeds, ClusterCa};
use crate::config::TlsFiles;
use crate::verifier::Verifier;

/// TLS settings for both ends, built from the cluster's files. Cheap to clone.
///
/// Each side requires a certificate signed by the cluster's CA. Its names are not compared with addresses: the CA and
/// the secret vouch for membership in the cluster, and addresses change. So the CA must sign nothing else.
#[derive(Debug, Clone)]
pub struct TlsMaterial {
    pub(super) client: Arc<ClientConfig>,
    pub(super) server: Arc<ServerConfig>,
    pub(super) expiries: Vec<Expiry>,
}

impl TlsMaterial {
    /// Fails if a file is unusable, or the certificate and key do not match.
    pub fn load(files: &TlsFiles) -> Result<TlsMaterial, Error> {
        let roots = certificate::authorities(&files.ca)?;
        let (chain, key) = (certificate::chain(&files.cert)?, certificate::key(&files.key)?);
        let expiries = vec![
            certificate::expiry("cluster.tls.cert", &files.cert)?,
            certificate::expiry("cluster.tls.ca", &files.ca)?,
        ];
        Ok(TlsMaterial { expiries, ..TlsMaterial::new(roots, chain, key)? })
    }

    /// With a new certificate from the cluster's own CA.
    pub(super) fn issue(seeds: &CaSeeds) -> Result<TlsMaterial, Error> {
        let failed = |error: cluster_ca::Error| Error::TlsCa(error.to_string());
        let ca = ClusterCa::derive(seeds).map_err(failed)?;
        let own = ca.issue([]).map_err(failed)?;
        let mut roots = RootCertStore::empty();
        roots.add_parsable_certificates(ca.roots().cloned());
        TlsMaterial::new(roots, own.chain(), own.key())
    }

    fn new(
        roots: RootCertStore,
        chain: Vec<CertificateDer<'static>>,
        key: PrivateKeyDer<'static>,
    ) -> Result<TlsMaterial, Error> {
        let (provider, roots) = (crate::crypto::provider(), Arc::new(roots));
        let authority = |error: VerifierBuilderError| Error::TlsCa(error.to_string());
        let clients = WebPkiClientVerifier::builder_with_provider(roots.clone(), provider.clone())
            .build()
            .map_err(authority)?;
        let server = ServerConfig::builder_with_provider(provider.clone())
            .with_safe_default_protocol_versions()
            .map_err(Error::TlsSetup)?
            .with_client_cert_verifier(clients)
            .with_single_cert(chain.clone(), key.clone_key())
            .map_err(Error::TlsSetup)?;
        let servers = WebPkiServerVerifier::builder_with_provider(roots, provider.clone())
            .build()
            .map_err(authority)?;
        let client = ClientConfig::builder_with_provider(provider)
            .with_safe_default_protocol_versions()
            .map_err(Error::TlsSetup)?
            .dangerous()
            .with_custom_certificate_verifier(Arc::new(Verifier::Chain(servers)))
            .with_client_auth_cert(chain, key)
            .map_err(Error::TlsSetup)?;
        Ok(TlsMaterial { client: Arc::new(client), server: Arc::new(server), expiries: Vec::new() })
    }
}

/// Halves that end as those of a TCP stream do.
pub(super) fn split(stream: TlsStream<TcpStream>) -> (Reader, Writer) {
    let (reader, writer) = tokio::io::split(stream);
    (Reader(reader), Writer(writer))
}

/// A peer that dies sends no `close_notify`. That counts as a normal end: messages carry their length, so a truncated
/// one is still detected.
pub(super) struct Reader(ReadHalf<TlsStream<TcpStream>>);

impl AsyncRead for Reader {
    fn poll_read(
        mut self: Pin<&mut Self>,
        context: &mut Context<'_>,
        buffer: &mut ReadBuf<'_>,
    ) -> Poll<io::Result<()>> {
        Pin::new(&mut self.0).poll_read(context, buffer).map(|read| match read {
            Err(error) if error.kind() == io::ErrorKind::UnexpectedEof => Ok(()),
            read => read,
        })
    }
}

/// Closes its direction when it is dropped.
pub(super) struct Writer(WriteHalf<TlsStream<TcpStream>>);

impl Drop for Writer {
    fn drop(&mut self) {
        // With a full socket buffer, the peer sees the end when the reader is dropped too.
        let closing = pin!(tokio::task::coop::unconstrained(self.0.shutdown()));
        let _ = closing.poll(&mut Context::from_waker(Waker::noop()));
    }
}

impl AsyncWrite for Writer {
    fn poll_write(
        mut self: Pin<&mut Self>,
        context: &mut Context<'_>,
        bytes: &[u8],
    ) -> Poll<io::Result<usize>> {
        Pin::new(&mut self.0).poll_write(context, bytes)
    }

    fn poll_write_vectored(
        mut self: Pin<&mut Self>,
        context: &mut Context<'_>,
        slices: &[io::IoSlice<'_>],
    ) -> Poll<io::Result<usize>> {
        Pin::new(&mut self.0).poll_write_vectored(context, slices)
    }

    fn poll_flush(mut self: Pin<&mut Self>, context: &mut Context<'_>) -> Poll<io::Result<()>> {
        Pin::new(&mut self.0).poll_flush(context)
    }

    fn poll_shutdown(mut self: Pin<&mut Self>, context: &mut Context<'_>) -> Poll<io::Result<()>> {
        Pin::new(&mut self.0).poll_shutdown(context)
    }
}
