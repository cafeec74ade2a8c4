//! The configuration structs of the public API, frozen as they were released.
//!
//! Programs construct and destructure these, so they cannot gain fields. The product works with those of
//! [`crate::config`], and a new setting needs no change here. `settings()` converts a frozen struct: its public
//! fields are copied over the settings that it was loaded with, or over the defaults for a struct literal.

mod convert;
mod original;

use std::path::{Path, PathBuf};
use std::time::Duration;

pub(crate) use self::original::Original;
use crate::cluster::{AckWhen, MemberName, Rule};
use crate::config::{
    self, ArchiveConfig, ClusterConfig, Error, HttpTls, Keep, MemberConfig, Promote, RouterTls,
    Secret, StartAt, StoreConfig, TlsMode,
};
use crate::http::{self, Door, Keys};

/// Defines frozen copies of structs. The `converted` fields have another type in the working struct.
#[macro_export]
macro_rules! frozen {
    ($(
        $(#[$attribute:meta])+ $module:ident::$name:ident { $($field:ident: $type:ty,)* }
        $(converted { $(#[$doc:meta] $other:ident: $other_type:ty,)* })?
    )*) => {$(
        $(#[$attribute])+
        #[derive(Debug, Clone)]
        pub struct $name {
            $(
                #[doc = concat!("See [`", stringify!($module), "::", stringify!($name), "::", stringify!($field), "`].")]
                pub $field: $type,
            )*
            $($(#[$doc] pub $other: $other_type,)*)?
        }

        impl $name {
            fn copy_of(working: &$module::$name $($(, $other: $other_type)*)?) -> $name {
                $name { $($field: Clone::clone(&working.$field),)* $($($other,)*)? }
            }

            /// `base` with this struct's fields, except the converted ones.
            fn over(&self, mut base: $module::$name) -> $module::$name {
                $(base.$field.clone_from(&self.$field);)*
                base
            }
        }
    )*};
}

frozen! {
    /// A validated file: the roles that it has a table for. Keys that have no field here are honored too.
    config::Config {
        path: PathBuf,
        cluster: ClusterConfig,
    } converted {
        /// `[http]`
        http: Option<HttpAccess>,
        /// `[agent]`
        agent: Option<AgentConfig>,
        /// `[coordinator]`
        coordinator: Option<CoordinatorConfig>,
        /// `[router]`
        router: Option<RouterConfig>,
    }

    /// `[http]`: the credentials of the HTTP API.
    #[derive(PartialEq, Eq, Default)]
    config::HttpAccess {
        tokens: Vec<Secret>,
        tls: Option<HttpTls>,
    }

    /// A server, and the account to log in with.
    #[derive(PartialEq, Eq)]
    config::ServerConfig {
        host: String,
        port: u16,
        fallback_port: Option<u16>,
        user: String,
        password: Secret,
        tls: TlsMode,
    }

    /// `[agent]`: a member of the cluster.
    config::AgentConfig {
        cluster: ClusterConfig,
        name: MemberName,
        data_dir: PathBuf,
        listen: String,
        http: String,
        coordinators: Vec<String>,
        segment_bytes: u64,
        recompress_after: Option<Duration>,
        keep: Keep,
        archive: Option<ArchiveConfig>,
    } converted {
        /// Who may use its HTTP API.
        access: HttpAccess,
        /// Its MySQL or MariaDB server; `None` for a witness, and with PostgreSQL.
        server: Option<AgentServer>,
    }

    /// `[agent.server]`
    config::AgentServer {
        server_id: u32,
        replica_binlog: bool,
        start: StartAt,
        heartbeat: Duration,
        max_transaction_bytes: u64,
        on_fenced: Option<String>,
    } converted {
        /// How to reach it.
        connection: ServerConfig,
    }

    /// `[coordinator]`
    config::CoordinatorConfig {
        cluster: ClusterConfig,
        store: StoreConfig,
        listen: String,
        http: String,
        source: MemberName,
        tolerate: usize,
        domains: usize,
        ack: AckWhen,
        timestamps: usize,
        members: Vec<MemberConfig>,
        promote: Promote,
        silence: Duration,
        agent_grace: Duration,
        promote_pause: Duration,
        rebalance: bool,
        on_promoted: Option<String>,
    } converted {
        /// Who may use its HTTP API.
        access: HttpAccess,
    }

    /// `[router]`
    config::RouterConfig {
        cluster: ClusterConfig,
        listen: String,
        coordinators: Vec<String>,
        connections: usize,
        idle: Duration,
        max_wait: Duration,
        tls: Option<RouterTls>,
        server_tls: TlsMode,
    } converted {
        /// The accounts that may log in.
        users: Vec<RouterUser>,
        /// SQL over HTTP.
        query: Option<QueryConfig>,
    }

    /// An application's account at the router.
    #[derive(PartialEq, Eq)]
    config::RouterUser {
        name: String,
        password: Secret,
        server_user: String,
        server_password: Secret,
    }

    /// `[router.query]`: SQL over HTTP.
    config::QueryConfig {
        http: String,
        user: String,
        password: Secret,
        tls: TlsMode,
        database: Option<String>,
        connections: usize,
        max_wait: Duration,
        max_statement: Duration,
        transaction_idle: Duration,
        keep_answers: Duration,
    } converted {
        /// Who may use its HTTP API.
        access: HttpAccess,
    }
}

impl Config {
    /// Reads and checks the file and the secrets it names. An [`Error`] names the file, the key and the fix.
    pub fn load(path: &Path) -> Result<Config, Error> {
        config::Config::load(path).inspect(original::remember).map(|file| Config::freeze(&file))
    }

    /// The agent's table, or an error if the file has none.
    pub fn into_agent(self) -> Result<AgentConfig, Error> {
        self.agent.ok_or(Error::NoTable { file: self.path, table: "agent" })
    }

    /// The coordinator's table, or an error if the file has none.
    pub fn into_coordinator(self) -> Result<CoordinatorConfig, Error> {
        self.coordinator.ok_or(Error::NoTable { file: self.path, table: "coordinator" })
    }

    /// The router's table, or an error if the file has none.
    pub fn into_router(self) -> Result<RouterConfig, Error> {
        self.router.ok_or(Error::NoTable { file: self.path, table: "router" })
    }
}

impl AgentConfig {
    /// The directory of its log.
    pub fn log_dir(&self) -> PathBuf {
        self.settings().log_dir()
    }
}

impl CoordinatorConfig {
    /// The quorum policy: `tolerate` + 1 members, in `domains` failure domains.
    pub fn rule(&self) -> Rule {
        self.settings().rule()
    }
}

impl QueryConfig {
    /// A server, with the account of the requests.
    pub fn server(&self, host: String, port: u16) -> ServerConfig {
        ServerConfig::freeze(&self.settings().server(host, port))
    }
}

impl Door {
    /// Reads the certificates. An error names the file that cannot be used.
    pub fn new(access: &HttpAccess) -> Result<Door, http::Error> {
        Door::open(&access.settings())
    }

    /// Reads new tokens and certificates, for [`Door::put`]. HTTPS cannot be switched on or off.
    pub fn prepare(&self, access: &HttpAccess) -> Result<Keys, http::Error> {
        self.reload(&access.settings())
    }
}
