//! The RSA key under which a `caching_sha2_password` client without TLS sends its password.

use std::sync::Arc;

use rsa::PrivateKey;
use rsa::pkcs8::{EncodePublicKey, LineEnding};
use tokio::sync::OnceCell;
use tokio::task::spawn_blocking;

/// As the servers' own.
const BITS: usize = 2048;

/// Generated for the first client that needs it, and kept only in memory.
#[derive(Default)]
pub struct LazyRsaKey(OnceCell<Option<Arc<RsaKey>>>);

pub struct RsaKey {
    key: PrivateKey,
    pub public_pem: String,
}

impl LazyRsaKey {
    pub async fn get(&self) -> Option<Arc<RsaKey>> {
        let generate = || {
            let key = PrivateKey::new(&mut rand::rng(), BITS).ok()?;
            let public_pem = key.to_public_key().to_public_key_pem(LineEnding::LF).ok()?;
            Some(Arc::new(RsaKey { key, public_pem }))
        };
        self.0.get_or_init(|| async { spawn_blocking(generate).await.ok()? }).await.clone()
    }
}

impl RsaKey {
    pub async fn decrypt(self: Arc<Self>, ciphertext: Vec<u8>) -> Option<Vec<u8>> {
        // The random numbers blind the operation against timing attacks.
        let decrypt = move || {
            self.key.oaep_decrypt_with_rng::<sha1::Sha1, _>(&mut rand::rng(), &ciphertext).ok()
        };
        spawn_blocking(decrypt).await.ok()?
    }
}
