//! Connections to the servers: a bounded pool for each.

use std::collections::HashMap;
use std::sync::{Mutex, PoisonError};
use std::time::Duration;

use mysql_async::{Conn, Pool, PoolConstraints, PoolOpts};
use plimsoll_mysql::server::{options, session_state};
use plimsoll_node::config::QueryConfig;
use tokio::time::{Instant, timeout_at};

use super::Error;
use super::limits::ROW_MAX;
use crate::fleet::Target;

/// A connection that nobody has used for so long is closed.
const IDLE: Duration = Duration::from_secs(60);
/// Prepared statements that each connection keeps: an application has about so many.
const STATEMENTS: usize = 64;
/// Longer than any connection is idle here, so that no server closes one under a statement.
const SERVER_IDLE: usize = 600;

/// What a connection is for.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Hash)]
pub enum Access {
    /// Its session can only read, whatever its account may: a view may call a function that writes. So what was
    /// lost with it can be read again.
    Read,
    /// It may write, too.
    Write,
}

/// Two pools at most for each server that was ever needed: as many as the cluster has had members.
pub struct Pools {
    config: QueryConfig,
    pools: Mutex<HashMap<(Target, Access), Pool>>,
}

impl Pools {
    pub fn new(config: QueryConfig) -> Pools {
        Pools { config, pools: Mutex::default() }
    }

    /// A connection in the state that every request finds: UTC, utf8mb4, a strict `sql_mode` that does not
    /// depend on the server, autocommit, no transaction.
    ///
    /// # Errors
    /// [`Error::Connection`], [`Error::Server`]; [`Error::Full`] at `deadline`.
    pub async fn get(
        &self,
        target: &Target,
        access: Access,
        deadline: Instant,
    ) -> Result<Conn, Error> {
        let pool = self.pool(target, access);
        match timeout_at(deadline, pool.get_conn()).await {
            Ok(conn) => conn.map_err(Error::driver),
            Err(_) => {
                let server = target.name.to_string();
                Err(Error::Full { server, most: self.config.connections })
            }
        }
    }

    fn pool(&self, target: &Target, access: Access) -> Pool {
        let mut pools = self.pools.lock().unwrap_or_else(PoisonError::into_inner);
        pools.entry((target.clone(), access)).or_insert_with(|| self.open(target, access)).clone()
    }

    fn open(&self, target: &Target, access: Access) -> Pool {
        let most = PoolConstraints::new(0, self.config.connections).unwrap_or_default();
        let pool = PoolOpts::new()
            .with_constraints(most)
            .with_inactive_connection_ttl(IDLE)
            .with_ttl_check_interval(IDLE)
            // Only what a statement may have left is reset: `Conn::reset_connection`.
            .with_reset_connection(false);
        let server = self.config.server(target.host.clone(), target.port);
        let setup = session_state::application(
            access == Access::Read,
            self.config.max_statement,
            SERVER_IDLE,
        );
        let options = options(&server, target.port)
            .db_name(self.config.database.clone())
            .pool_opts(pool)
            .stmt_cache_size(STATEMENTS)
            .max_allowed_packet(Some(ROW_MAX))
            .wait_timeout(Some(SERVER_IDLE))
            .setup(vec![setup]);
        Pool::new(options)
    }
}
