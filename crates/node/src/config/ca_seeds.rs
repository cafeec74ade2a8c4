//! Derives the keys of the cluster's own CAs from the cluster secrets. [pure]

use ring::hmac;

use super::ClusterConfig;

/// The secret input of a CA: a key for each cluster secret, the first secret's first.
#[derive(Clone, PartialEq, Eq)]
pub struct CaSeeds(pub(crate) Vec<Vec<u8>>);

impl std::fmt::Debug for CaSeeds {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        f.write_str("<secret>")
    }
}

impl CaSeeds {
    /// For connections between the cluster's processes, and for HTTPS.
    pub fn of(cluster: &ClusterConfig) -> CaSeeds {
        CaSeeds::with_purpose(cluster, "cluster CA")
    }

    /// Each `purpose` has a CA of its own.
    pub(crate) fn with_purpose(cluster: &ClusterConfig, purpose: &str) -> CaSeeds {
        let text = format!("plimsoll {purpose} of {}", cluster.name);
        let mut seeds = Vec::new();
        for secret in &cluster.secrets {
            let secret = hmac::Key::new(hmac::HMAC_SHA256, secret.cleaned().reveal().as_bytes());
            let seed = hmac::sign(&secret, text.as_bytes()).as_ref().to_vec();
            if !seeds.contains(&seed) {
                seeds.push(seed);
            }
        }
        CaSeeds(seeds)
    }
}
