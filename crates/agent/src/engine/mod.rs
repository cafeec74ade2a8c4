//! All that depends on the database engine. No other folder imports an engine's crates.
//!
//! `mysql`, `postgres` and `postgres_replica` each serve one kind of local server. [`Engine`] starts their roles and
//! background tasks. `http`, `peers` and `retention` pass the rest of the agent's requests to them.

pub(crate) mod http;
pub(crate) mod mysql;
pub(crate) mod native;
mod peers;
pub(crate) mod postgres;
pub(crate) mod postgres_replica;
pub(crate) mod reach;
pub(crate) mod retention;
mod thread;

use std::sync::Arc;

use plimsoll_node::Error;
use plimsoll_node::config::{AgentServer, PostgresConfig, ServerConfig};
use plimsoll_replication::report::MemberRole;
use tokio::task::JoinHandle;
use tokio_util::sync::CancellationToken;
use tokio_util::task::TaskTracker;

use self::mysql::feed::own::OwnFeeds;
use self::mysql::parts::MysqlParts;
use self::mysql::source::confirm::Confirming;
use self::native::NativeParts;
use self::thread::on_own_thread;
use crate::health::rehearsal;
use crate::parts::Parts;

/// This member's database server.
#[derive(Clone)]
enum Backend {
    Witness,
    Mysql(Arc<AgentServer>),
    Postgres(postgres::server::Server),
    PostgresReplica(Arc<PostgresConfig>),
}

/// Clones share everything.
#[derive(Clone)]
pub(crate) struct Engine {
    backend: Backend,
    /// With every backend: a member needs no MySQL server to serve the change feed.
    parts: MysqlParts,
    confirming: Confirming,
}

impl Engine {
    pub fn open(parts: &Parts, stop: &CancellationToken) -> anyhow::Result<Engine> {
        let config = &parts.config;
        let backend = match (config.postgres(), config.postgres_server(), config.server()) {
            (Some(replica), ..) => Backend::PostgresReplica(Arc::new(replica.clone())),
            (_, Some(server), _) => {
                Backend::Postgres(postgres::server::Server::open(config, server)?)
            }
            (.., Some(server)) => Backend::Mysql(Arc::new(server.clone())),
            _ => Backend::Witness,
        };
        Ok(Engine {
            backend,
            parts: MysqlParts::new(parts.clone(), stop),
            confirming: Confirming::default(),
        })
    }

    pub fn own_feeds(&self) -> OwnFeeds {
        OwnFeeds::new(self.parts.clone())
    }

    /// Starts the tasks that run in every role.
    pub async fn start_tasks(
        &self,
        tasks: &TaskTracker,
        stop: &CancellationToken,
    ) -> anyhow::Result<()> {
        let parts = &self.parts;
        tasks.spawn(reach::reach(parts.health(), stop.clone()));
        match &self.backend {
            Backend::Mysql(server) if server.connection.external => {
                mysql::start_reading_tasks(parts, tasks, stop);
            }
            Backend::Mysql(server) => {
                mysql::start_tasks(parts, tasks, stop).await?;
                let logins = mysql::health::rehearsal::MysqlLogins::default();
                let rehearsing = rehearsal::run(parts.health(), server.connection.clone(), logins);
                tasks.spawn(stop.clone().run_until_cancelled_owned(Box::pin(rehearsing)));
                tasks.spawn(
                    stop.clone()
                        .run_until_cancelled_owned(self.confirming.clone().close_when_idle()),
                );
            }
            Backend::Postgres(server) => {
                tasks.spawn(postgres::probe::run(parts.health(), server.clone(), stop.clone()));
                let reporting = postgres::discarded::report(parts.shared.clone(), server.clone());
                tasks.spawn(stop.clone().run_until_cancelled_owned(reporting));
                let unblocking = postgres::shutdown::unblock(parts.shared.clone(), server.clone());
                tasks.spawn(stop.clone().run_until_cancelled_owned(Box::pin(unblocking)));
                let own = server.config();
                let logins = postgres::rehearsal::PostgresLogins {
                    session: None,
                    data_directory: own.data_directory.clone(),
                    database: own.database.clone(),
                    shared: parts.shared.clone(),
                };
                let rehearsing = rehearsal::run(parts.health(), own.connection.clone(), logins);
                tasks.spawn(stop.clone().run_until_cancelled_owned(Box::pin(rehearsing)));
                let feed =
                    postgres::replica::feed::run(parts.replica(), server.clone(), stop.clone());
                tasks.spawn(on_own_thread(feed));
            }
            Backend::Witness | Backend::PostgresReplica(_) => {}
        }
        Ok(())
    }

    /// Runs until `cancellation` ends, while no coordinator has assigned a role.
    pub fn await_role(&self, cancellation: CancellationToken) -> JoinHandle<Result<(), Error>> {
        let backend = self.backend.clone();
        tokio::spawn(async move {
            if let Backend::Postgres(server) = backend {
                cancellation
                    .run_until_cancelled(postgres::source::fence::close_without_role(server))
                    .await;
            }
            cancellation.cancelled().await;
            Ok(())
        })
    }

    /// Starts a role, which runs until `cancellation` ends.
    pub fn start_role(
        &self,
        is_source: bool,
        cancellation: CancellationToken,
    ) -> JoinHandle<Result<(), Error>> {
        let parts = self.parts.clone();
        match (self.backend.clone(), is_source) {
            (Backend::Mysql(server), true) => {
                on_own_thread(mysql::source::server::run(parts, (*server).clone(), cancellation))
            }
            (Backend::Mysql(server), false) if !server.connection.external => {
                on_own_thread(mysql::replica::role::run(parts, (*server).clone(), cancellation))
            }
            (Backend::Postgres(server), true) => {
                on_own_thread(postgres::source::primary::run(parts.source(), server, cancellation))
            }
            (Backend::Postgres(server), false) => on_own_thread(postgres::replica::standby::run(
                parts.replica(),
                server,
                cancellation,
            )),
            (Backend::PostgresReplica(config), _) => on_own_thread(postgres_replica::role::run(
                parts.replica(),
                (*config).clone(),
                mysql::definitions::asker(&parts),
                cancellation,
            )),
            (Backend::Witness | Backend::Mysql(_), _) => tokio::spawn(async move {
                parts.shared.phase(MemberRole::Witness, "keeping the log");
                cancellation.cancelled().await;
                Ok(())
            }),
        }
    }

    /// Releases what a role that has ended still holds. A working applier goes on if only the `source_changed`.
    pub async fn clear_role(&self, source_changed: bool) {
        self.parts.verifications.end_all(&self.parts.hold);
        if !source_changed || self.parts.applier.working().is_none() {
            self.parts.applier.stop().await;
        }
    }

    /// Returns when the agent of a protected source may exit.
    pub async fn before_exit(self) {
        // PostgreSQL reports no success to waiting COMMITs when it shuts down.
        if let Some(server) = self.mysql_server() {
            mysql::source::shutdown::before_exit(&self.parts.source(), server).await;
        }
    }

    pub fn native(&self) -> NativeParts {
        let parts = &self.parts;
        NativeParts {
            config: parts.config.clone(),
            log: parts.log.clone(),
            link: parts.link.clone(),
            view: parts.view.clone(),
            shared: parts.shared.clone(),
            applied: parts.applied.clone(),
            restart_applier: parts.restart_applier.clone(),
            attachment: parts.attachment.clone(),
        }
    }

    fn mysql_server(&self) -> Option<&ServerConfig> {
        match &self.backend {
            Backend::Mysql(server) => Some(&server.connection),
            _ => None,
        }
    }
}
