//! The names of the secrets and certificates that set-up writes beside the configuration.

use plimsoll_node::config::TlsMode;
use plimsoll_node::server_tls::system_roots;

pub(crate) const SECRET: &str = "secret";
pub(crate) const TOKEN: &str = "http-token";
pub(crate) const PASSWORD: &str = "password";
/// Holds the hash of an invitation's secret, and the key that lets this host present it again.
pub(crate) const JOIN_KEY: &str = "join-key";

pub(crate) const SERVER_CA: &str = "tls-server-ca.pem";
/// The client certificate, and its key.
pub(super) const CLIENT: &str = "tls-server-client.pem";

pub(super) const CLUSTER_FILES: [&str; 2] = ["tls-cluster.pem", "tls-cluster.key"];
pub(super) const HTTP_FILES: [&str; 2] = ["tls-http.pem", "tls-http.key"];
pub(super) const CLUSTER_CA: &str = "tls-cluster-ca.pem";
pub(super) const HTTP_CA: &str = "tls-http-ca.pem";
pub(super) const CLIENT_CA: &str = "tls-http-client-ca.pem";
pub(crate) const READ_TOKEN: &str = "http-read-token";
pub(super) const ARCHIVE_CREDENTIALS: &str = "archive-credentials";
/// All that may be written beside the configuration.
pub(crate) const FILES: [&str; 11] = [
    CLUSTER_FILES[0],
    CLUSTER_FILES[1],
    HTTP_FILES[0],
    HTTP_FILES[1],
    CLUSTER_CA,
    HTTP_CA,
    CLIENT_CA,
    SERVER_CA,
    CLIENT,
    READ_TOKEN,
    ARCHIVE_CREDENTIALS,
];

/// The system's CAs are not copied, so that their updates count.
pub(super) fn trusts_the_system(mode: &TlsMode) -> bool {
    let is_named = std::env::var_os("SSL_CERT_FILE").is_some();
    !is_named && matches!(mode, TlsMode::VerifyFull { ca } if *ca == system_roots())
}
