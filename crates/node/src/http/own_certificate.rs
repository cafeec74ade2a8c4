//! HTTPS with certificates from the cluster's own CA.
//!
//! A process does not know under which name or address it is reached, so it issues a certificate for those of each
//! connection. That proves membership of the cluster, as on the wire, and passes a client's host name check.

use std::collections::HashMap;
use std::net::IpAddr;
use std::sync::{Arc, Mutex, OnceLock, PoisonError};

use rustls::ServerConfig;
use rustls::server::{ClientHello, ResolvesServerCert};
use rustls::sign::CertifiedKey;

use crate::cluster_ca::{CaSeeds, ClusterCa};

/// Certificates are kept because a browser's exception is for one certificate. Clients choose the names.
const KEPT_MAX: usize = 64;

pub(super) struct OwnCertificates {
    seeds: CaSeeds,
    /// Derived for the first HTTPS client.
    ca: OnceLock<Option<ClusterCa>>,
    kept: Mutex<HashMap<Vec<String>, Arc<CertifiedKey>>>,
}

impl OwnCertificates {
    pub fn new(seeds: CaSeeds) -> OwnCertificates {
        OwnCertificates { seeds, ca: OnceLock::new(), kept: Mutex::default() }
    }

    /// For one connection, which came to the address `local`.
    pub fn server_config(self: Arc<Self>, local: IpAddr) -> Result<ServerConfig, rustls::Error> {
        let mut config = ServerConfig::builder_with_provider(crate::crypto::provider())
            .with_safe_default_protocol_versions()?
            .with_no_client_auth()
            .with_cert_resolver(Arc::new(Resolver { certificates: self, local }));
        config.alpn_protocols = vec![b"http/1.1".to_vec()];
        // The next connection has another configuration, and could not resume a session.
        config.send_tls13_tickets = 0;
        Ok(config)
    }

    fn certificate(&self, names: Vec<String>) -> Option<Arc<CertifiedKey>> {
        let mut kept = self.kept.lock().unwrap_or_else(PoisonError::into_inner);
        if let Some(known) = kept.get(&names) {
            return Some(known.clone());
        }
        let ca = self.ca.get_or_init(|| ClusterCa::derive(&self.seeds).ok()).as_ref()?;
        let issued = ca.issue(names.clone()).ok()?;
        let new = CertifiedKey::from_der(issued.chain(), issued.key(), &crate::crypto::provider())
            .ok()?;
        if kept.len() >= KEPT_MAX {
            kept.clear();
        }
        Some(kept.entry(names).or_insert(Arc::new(new)).clone())
    }
}

struct Resolver {
    certificates: Arc<OwnCertificates>,
    local: IpAddr,
}

impl std::fmt::Debug for Resolver {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        f.debug_struct("Resolver").field("local", &self.local).finish_non_exhaustive()
    }
}

impl ResolvesServerCert for Resolver {
    fn resolve(&self, hello: ClientHello<'_>) -> Option<Arc<CertifiedKey>> {
        // Loopback is for forwarded ports.
        let names = ["127.0.0.1", "::1"].into_iter().chain(hello.server_name()).map(str::to_owned);
        self.certificates.certificate(names.chain([self.local.to_string()]).collect())
    }
}
