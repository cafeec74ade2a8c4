//! The cryptography of every TLS connection.

use std::sync::Arc;

use rustls::crypto::CryptoProvider;

/// Always named, because rustls panics over a default when a build has two providers.
#[expect(
    deprecated,
    reason = "ring lacks post-quantum key exchange; the other provider is a large C build"
)]
pub fn provider() -> Arc<CryptoProvider> {
    Arc::new(rustls::crypto::ring::default_provider())
}
