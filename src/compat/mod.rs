//! The public modules in which an item takes the frozen configuration of [`plimsoll_node::compat`].
//! Each such item shadows the working one, and converts its arguments.

pub mod coordinator;

/// The configuration file: one TOML table for each role.
pub mod config {
    pub use plimsoll_node::compat::{
        AgentConfig, AgentServer, Config, CoordinatorConfig, HttpAccess, QueryConfig, RouterConfig,
        RouterUser, ServerConfig,
    };
    pub use plimsoll_node::config::{
        ArchiveConfig, ArchivePlace, ClusterConfig, EXAMPLE, Error, EtcdConfig, HttpTls, Keep,
        MemberConfig, Problem, Promote, RouterTls, Secret, StartAt, StoreConfig, TlsFiles, TlsMode,
        check_address, duration, duration_text, schema,
    };
}

/// A member of the cluster: the source, a replica or a witness.
pub mod agent {
    pub use plimsoll_agent::*;
    use tokio_util::sync::CancellationToken;

    use crate::config::AgentConfig;
    use crate::renewal::Renewals;

    /// Runs a member until `stop`. Ends with an error only where going on would risk data.
    pub async fn run(
        config: AgentConfig,
        renewals: Renewals,
        stop: CancellationToken,
    ) -> anyhow::Result<()> {
        plimsoll_agent::run(config.settings(), renewals, stop).await
    }
}

/// Sends writes to the source, and reads to a server that is fresh enough.
pub mod router {
    pub use plimsoll_router::*;
    use tokio_util::sync::CancellationToken;

    use crate::config::RouterConfig;
    use crate::renewal::Renewals;

    /// Runs a router until `stop`. Fails if a port is taken, a certificate is unusable, or the source is PostgreSQL.
    pub async fn run(
        config: RouterConfig,
        renewals: Renewals,
        stop: CancellationToken,
    ) -> anyhow::Result<()> {
        plimsoll_router::run(config.settings(), renewals, stop).await
    }
}

/// SQL sessions on a MySQL or MariaDB server.
pub mod server {
    pub use plimsoll_mysql::server::*;
}

/// Reads a server's binlog as a replica.
pub mod tail {
    pub use plimsoll_mysql::compat::TailOptions;
    pub use plimsoll_mysql::tail::*;
}

/// Applies the log to a MySQL or MariaDB replica.
pub mod apply {
    use plimsoll_mysql_backend::apply as working;
    pub use plimsoll_mysql_backend::apply::*;
    pub use plimsoll_mysql_backend::compat::ApplierOptions;
    use wal::{LogReader, Lsn};

    use crate::cluster::MemberName;
    use crate::config::ServerConfig;

    /// See [`working::adopt`].
    pub async fn adopt(
        reader: &LogReader,
        server: &ServerConfig,
        member: &MemberName,
        visible: Option<Lsn>,
        at: At,
    ) -> Result<Lsn, Error> {
        working::adopt(reader, &server.settings(), member, visible, at).await
    }

    /// See [`working::prepare_parked`].
    pub async fn prepare_parked(reader: &LogReader, config: &ServerConfig) -> Result<usize, Error> {
        working::prepare_parked(reader, &config.settings()).await
    }

    /// See [`working::needs`].
    pub async fn needs(config: &ServerConfig) -> Result<Needs, Error> {
        working::needs(&config.settings()).await
    }

    /// See [`working::finish_undo`].
    pub async fn finish_undo(server: &ServerConfig) -> Result<(), Error> {
        working::finish_undo(&server.settings()).await
    }
}

/// Checks the settings of a MySQL or MariaDB server.
pub mod doctor {
    use plimsoll_mysql_backend::doctor as working;
    pub use plimsoll_mysql_backend::doctor::*;

    use crate::config::ServerConfig;
    use crate::server::{self, Session};

    /// See [`working::facts`].
    pub async fn facts(
        session: &mut Session,
        server: &ServerConfig,
        role: Role,
    ) -> Result<Facts, server::Error> {
        working::facts(session, &server.settings(), role).await
    }

    /// See [`working::inventory`].
    pub async fn inventory(
        session: &mut Session,
        server: &ServerConfig,
    ) -> Result<Inventory, server::Error> {
        working::inventory(session, &server.settings()).await
    }
}
