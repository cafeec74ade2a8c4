//! The configuration: one TOML file with a table for each role. Unknown keys are refused.
//!
//! Loading reads the file, and the secret files and variables that it names. The result is validated options for each
//! role ([`AgentConfig`], [`CoordinatorConfig`], [`RouterConfig`]), with defaults filled in and relations between keys
//! checked, so other code need not check them again. Loading does not connect, bind or create directories.
//!
//! A secret comes from a file or the environment, never from the TOML itself, and is never printed. No error shows a
//! line of the file, which might contain a password. Relative paths are relative to the file's directory. Every
//! [`Error`] names the file, the key, the problem and the fix.

mod address;
mod agent;
mod archive;
mod binlog;
pub(crate) mod ca_seeds;
mod choices;
mod connection;
mod coordinator;
mod error;
mod etcd;
mod files;
mod http;
mod load;
mod origin;
mod postgres;
mod postgres_server;
mod query;
mod raw;
mod reference;
mod router;
mod router_user;
mod secret;
mod server;
mod spool;
mod start;
mod units;
mod warnings;

#[cfg(test)]
mod tests;

use std::path::PathBuf;

use schemars::JsonSchema;
use serde::{Deserialize, Serialize};

pub use address::check as check_address;
pub use agent::{AgentConfig, AgentServer, Backend, Keep};
pub use archive::{ArchiveConfig, ArchiveStore};
pub use binlog::BinlogConfig;
pub use choices::{DefaultLevel, Promote, Promotion};
pub use coordinator::{CoordinatorConfig, JoinConfig, ManagedEtcd, MemberConfig, StoreConfig};
pub use error::{Error, Problem};
pub use etcd::EtcdConfig;
pub(crate) use http::HttpTls;
pub use http::{HttpAccess, OwnHttps};
pub use load::managed_marker::role_dir;
pub use load::partial::{Addresses, AgentPart, ConfigFile, Listeners};
pub use origin::Origin;
pub use postgres::{
    LastTransaction, MaskedColumns, PostgresConfig, Takeover, TypeOverride, UnfitValues,
};
pub use postgres_server::PostgresServerConfig;
pub use query::QueryConfig;
pub use raw::schema;
pub use reference::reference;
pub use router::{RouterConfig, RouterTls};
pub use router_user::RouterUser;
pub use secret::Secret;
pub use server::{ClientCertificate, PasswordSha1, ServerConfig, TlsMode};
pub use spool::Spool;
pub use start::StartAt;
pub use units::size;
pub use units::{duration, duration_text};

/// The commented example: what `plimsoll config example` prints and docs/reference/configuration.md shows.
pub const EXAMPLE: &str = include_str!("example.toml");

/// In a role's `data_dir`, this file makes `cluster.encryption` "required". `plimsoll encrypt` has the service create
/// it, since that cannot write the configuration.
pub(crate) const ENCRYPTION_MARKER: &str = "encryption-required";

/// A validated file: the roles that it has a table for.
#[derive(Debug, Clone)]
pub struct Config {
    /// Where it was read from.
    pub path: PathBuf,
    /// `[cluster]`
    pub cluster: ClusterConfig,
    /// `cluster.encryption`
    pub encryption: Encryption,
    /// `[http]`
    pub http: Option<HttpAccess>,
    /// `[agent]`
    pub agent: Option<AgentConfig>,
    /// `[coordinator]`
    pub coordinator: Option<CoordinatorConfig>,
    /// `[router]`
    pub router: Option<RouterConfig>,
}

/// `[cluster]`: what every process of a cluster agrees on.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct ClusterConfig {
    /// Name, in every handshake. 1 to 63 of `[A-Za-z0-9_.-]`.
    pub name: String,
    /// Shared secrets, at least one, each of at least 16 bytes. Handshakes prove the first, and accept any. There are
    /// several only during a rotation.
    pub secrets: Vec<Secret>,
    /// Mutual TLS with the operator's own certificates. Without it, `cluster.encryption` decides.
    pub tls: Option<TlsFiles>,
}

/// TLS with the cluster's own CA.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Default, Serialize, Deserialize, JsonSchema)]
#[serde(rename_all = "lowercase")]
pub enum Encryption {
    #[default]
    Off,
    On,
    Required,
}

/// PEM files for mutual TLS between the processes of a cluster.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct TlsFiles {
    /// The CA that signed every process's certificate.
    pub ca: PathBuf,
    /// This process's certificate chain.
    pub cert: PathBuf,
    /// Its private key.
    pub key: PathBuf,
}
