//! Connections to the servers: a bounded pool for each.

use std::collections::HashMap;
use std::net::IpAddr;
use std::sync::{Arc, Mutex, MutexGuard};
use std::time::Duration;

use mysql_async::{Conn, OptsBuilder, Pool, PoolConstraints, PoolOpts};
use plimsoll_mysql::server::{Tunnel, driver_options, session_state};
use plimsoll_node::config::QueryConfig;
use tokio::time::{Instant, timeout_at};

use super::Error;
use super::error::ROW_MAX;
use crate::defaults::Variables;
use crate::fleet::Target;
use crate::mutex::lock;

/// A connection that is unused for this long is closed.
const IDLE: Duration = Duration::from_secs(60);
/// Prepared statements that each connection keeps. A typical application has about this many.
const STATEMENTS: usize = 64;
/// Longer than any connection is idle here, so that no server closes one under a statement.
const SERVER_IDLE: usize = 600;

/// What a connection is for.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Hash)]
pub enum Access {
    /// Its session can only read, whatever its account may: a view may call a function that writes. So a read that
    /// loses its connection can be retried.
    Read,
    /// It may write, too.
    Write,
    /// It reads the global variables.
    Defaults,
}

/// The SET that a server's connections for reads need, and the source's values.
pub type Defaults = (Option<String>, Variables);

/// A pool connects to fixed addresses. They are compared with the name's after this long.
const RESOLVE_AFTER: Duration = Duration::from_secs(1);

/// With the tunnel that it connects through, if it may use TLS.
type Routed = (Pool, Option<Arc<Tunnel>>);

struct Resolved {
    pool: Routed,
    addresses: Vec<IpAddr>,
    at: Instant,
}

/// Three pools at most for each server that was ever needed: as many as the cluster has had members.
pub struct Pools {
    config: QueryConfig,
    pools: Mutex<HashMap<(Target, Access), Resolved>>,
    /// With the time of the server's last read.
    defaults: Mutex<HashMap<Target, (Instant, Defaults)>>,
}

impl Pools {
    pub fn new(config: QueryConfig) -> Pools {
        Pools { config, pools: Mutex::default(), defaults: Mutex::default() }
    }

    fn defaults(&self) -> MutexGuard<'_, HashMap<Target, (Instant, Defaults)>> {
        lock(&self.defaults)
    }

    /// Notes a read. Returns whether the server's defaults are being followed.
    pub(crate) fn note_read(&self, target: &Target) -> bool {
        self.defaults().get_mut(target).map(|(read, _)| *read = Instant::now()).is_some()
    }

    /// The servers whose defaults are being followed.
    pub(crate) fn read_lately(&self) -> Vec<Target> {
        let mut all = self.defaults();
        all.retain(|_, (read, _)| read.elapsed() < IDLE);
        all.keys().cloned().collect()
    }

    /// Replaces the server's connections for reads if their defaults have changed.
    pub(crate) fn set_defaults(&self, target: &Target, defaults: Option<Defaults>) {
        let mut pools = lock(&self.pools);
        let mut all = self.defaults();
        let (_, known) =
            all.entry(target.clone()).or_insert_with(|| (Instant::now(), Defaults::default()));
        if let Some(defaults) = defaults.filter(|defaults| defaults != known) {
            *known = defaults;
            pools.remove(&(target.clone(), Access::Read));
        }
    }

    /// A connection in the state that every request finds: UTC, utf8mb4, a strict `sql_mode` that does not depend on
    /// the server, autocommit, no transaction. Fails with [`Error::Full`] at `deadline`.
    pub async fn get(
        &self,
        target: &Target,
        access: Access,
        deadline: Instant,
    ) -> Result<Conn, Error> {
        let connect = async {
            match Box::pin(self.pool(target, access)).await? {
                (pool, Some(tunnel)) => {
                    pool.get_conn().await.map_err(|error| tunnel.explain(error))
                }
                (pool, None) => pool.get_conn().await,
            }
        };
        match timeout_at(deadline, connect).await {
            Ok(conn) => conn.map_err(Error::driver),
            Err(_) => {
                let server = target.name.to_string();
                Err(Error::Full { server, most: self.config.connections })
            }
        }
    }

    async fn pool(&self, target: &Target, access: Access) -> std::io::Result<Routed> {
        let pools = || lock(&self.pools);
        let key = (target.clone(), access);
        if let Some(known) = pools().get(&key).filter(|known| known.at.elapsed() < RESOLVE_AFTER) {
            return Ok(known.pool.clone());
        }
        let addresses = plimsoll_node::dns::resolve(&target.host).await?;
        let is_same = |known: &&mut Resolved| {
            known.addresses.len() == addresses.len()
                && addresses.iter().all(|one| known.addresses.contains(one))
        };
        let kept = |pools: &mut HashMap<_, Resolved>| {
            let known = pools.get_mut(&key).filter(is_same)?;
            known.at = Instant::now();
            Some(known.pool.clone())
        };
        if let Some(pool) = kept(&mut pools()) {
            return Ok(pool);
        }
        let server = self.config.server(target.host.clone(), target.port);
        let (options, tunnel) = driver_options(&server, target.port).await?;
        let mut pools = pools();
        // Another request may have been faster.
        if let Some(pool) = kept(&mut pools) {
            return Ok(pool);
        }
        let pool = (self.open(options, target, access), tunnel.map(Arc::new));
        pools.insert(key, Resolved { pool: pool.clone(), addresses, at: Instant::now() });
        Ok(pool)
    }

    fn open(&self, options: OptsBuilder, target: &Target, access: Access) -> Pool {
        let most = if access == Access::Defaults { 1 } else { self.config.connections };
        let most = PoolConstraints::new(0, most).unwrap_or_default();
        let pool = PoolOpts::new()
            .with_constraints(most)
            .with_inactive_connection_ttl(IDLE)
            .with_ttl_check_interval(IDLE)
            // A connection is reset only if a statement may have left state: see `Conn::reset_connection`.
            .with_reset_connection(false);
        let setup = session_state::application(
            access != Access::Write,
            self.config.max_statement,
            SERVER_IDLE,
        );
        let defaults = self.defaults().get(target).and_then(|(_, (set, _))| set.clone());
        let options = options
            .db_name(self.config.database.clone())
            .pool_opts(pool)
            .stmt_cache_size(STATEMENTS)
            .max_allowed_packet(Some(ROW_MAX))
            .wait_timeout(Some(SERVER_IDLE))
            .setup(
                [setup].into_iter().chain(defaults.filter(|_| access == Access::Read)).collect(),
            );
        Pool::new(options)
    }
}
