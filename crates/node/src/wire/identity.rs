//! The identities of this process and its peers.

use std::net::SocketAddr;
use std::sync::atomic::{AtomicBool, Ordering};
use std::sync::{Arc, OnceLock, PoisonError, RwLock};

use super::{Error, PeerRole, TlsMaterial};
use crate::certificate::Expiry;
use crate::cluster::MemberName;
use crate::cluster_ca::CaSeeds;
use crate::config::{ClusterConfig, Encryption, Secret};

/// This process's identity and credentials. Cheap to clone.
#[derive(Debug, Clone)]
pub struct Identity {
    pub(super) cluster: String,
    pub(super) role: PeerRole,
    pub(super) name: String,
    keys: Arc<RwLock<Arc<Keys>>>,
    /// Whether this process requires TLS. If not, it still agrees when a peer does.
    pub(super) encrypts: Arc<AtomicBool>,
}

/// The secrets and certificates for handshakes, as of the start or the last reload.
#[derive(Debug)]
pub struct Keys {
    /// At least one. The first is proven, each is accepted.
    pub(super) secrets: Vec<Secret>,
    /// From `[cluster] tls`.
    pub(super) tls: Option<TlsMaterial>,
    cluster: ClusterConfig,
    own_tls: OnceLock<TlsMaterial>,
}

impl Keys {
    fn load(cluster: &ClusterConfig) -> Result<Keys, Error> {
        let tls = cluster.tls.as_ref().map(TlsMaterial::load).transpose()?;
        let secrets = cluster.handshake_secrets();
        Ok(Keys { secrets, tls, cluster: cluster.clone(), own_tls: OnceLock::new() })
    }

    /// From the cluster's own CA, issued at the first use.
    pub(super) fn own_tls(&self) -> Result<&TlsMaterial, Error> {
        if let Some(known) = self.own_tls.get() {
            return Ok(known);
        }
        let new = TlsMaterial::issue(&CaSeeds::of(&self.cluster))?;
        Ok(self.own_tls.get_or_init(|| new))
    }
}

impl Identity {
    /// `name` distinguishes processes of one role: a member's name, or `coordinator`. It must be a valid
    /// [`MemberName`].
    ///
    /// # Errors
    /// An invalid name, or unusable TLS files. They are read here, and at each reload.
    pub fn new(cluster: &ClusterConfig, role: PeerRole, name: &str) -> Result<Identity, Error> {
        for text in [cluster.name.as_str(), name] {
            MemberName::new(text).map_err(|_| Error::Name(text.to_owned()))?;
        }
        Ok(Identity {
            cluster: cluster.name.clone(),
            role,
            name: name.to_owned(),
            keys: Arc::new(RwLock::new(Arc::new(Keys::load(cluster)?))),
            encrypts: Arc::default(),
        })
    }

    /// Applies `cluster.encryption` to every clone. Turning it on ends each unencrypted connection at its next
    /// message, and its owner connects again.
    pub fn set_encryption(&self, encryption: Encryption) {
        self.encrypts.store(encryption != Encryption::Off, Ordering::Relaxed);
    }

    pub(super) fn insists_on_tls(&self) -> bool {
        self.encrypts.load(Ordering::Relaxed)
    }

    /// The same process in another role. Both identities share their keys, also after a reload.
    #[must_use]
    pub fn in_role(&self, role: PeerRole) -> Identity {
        Identity { role, ..self.clone() }
    }

    /// For passing on the messages of a peer that has authenticated here.
    #[must_use]
    pub fn on_behalf_of(&self, peer: &Peer) -> Identity {
        Identity { role: peer.role, name: peer.name.clone(), ..self.clone() }
    }

    /// Reads new secrets and certificates, for [`Identity::put`].
    ///
    /// # Errors
    /// TLS files that cannot be used; TLS cannot be switched on or off.
    pub fn prepare(&self, cluster: &ClusterConfig) -> Result<Keys, Error> {
        let keys = Keys::load(cluster)?;
        let switched = keys.tls.is_some() != self.keys().tls.is_some();
        if switched { Err(Error::TlsSwitched) } else { Ok(keys) }
    }

    /// Makes every clone use `keys` for future handshakes. Existing connections stay open.
    pub fn put(&self, keys: Keys) {
        *self.keys.write().unwrap_or_else(PoisonError::into_inner) = Arc::new(keys);
    }

    /// When the certificates of `[cluster] tls` expire. Empty without that table.
    pub(crate) fn expiries(&self) -> Vec<Expiry> {
        self.keys().tls.as_ref().map(|tls| tls.expiries.clone()).unwrap_or_default()
    }

    /// For the managed etcd, which must not accept the certificates of other connections.
    pub fn etcd_ca(&self) -> CaSeeds {
        CaSeeds::with_purpose(&self.keys().cluster, "etcd CA")
    }

    pub(super) fn keys(&self) -> Arc<Keys> {
        self.keys.read().unwrap_or_else(PoisonError::into_inner).clone()
    }

    pub fn cluster(&self) -> &str {
        &self.cluster
    }

    pub fn role(&self) -> PeerRole {
        self.role
    }

    pub fn name(&self) -> &str {
        &self.name
    }
}

/// A peer that has proven the cluster's secret.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Peer {
    /// As claimed by the peer. Any holder of the secret can claim any role.
    pub role: PeerRole,
    /// Also as claimed. A valid [`MemberName`].
    pub name: String,
    /// Highest version that both sides speak.
    pub version: u16,
    /// The remote address.
    pub address: SocketAddr,
}
